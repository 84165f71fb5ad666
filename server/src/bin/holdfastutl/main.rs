//! `holdfastutl`: works on the files of a member that is not running. It behaves the same when it is called as
//! `etcdutl`.
//!
//! Commands, flags, texts and exit codes are those of etcdutl 3.7.4, as far as they are supported.

mod accept_loss;
mod archive_restore;
mod archive_status;
mod directory;
mod etcd_flags;
mod hashkv;
mod incident;
mod rescue;
mod snapshot;
mod snapshot_file;
mod snapshot_restore;
mod split;
mod table;
mod to_etcd;

fn main() -> std::process::ExitCode {
    holdfast_ctl::main(&table::ROOT)
}

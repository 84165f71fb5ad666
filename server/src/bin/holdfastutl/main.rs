//! `holdfastutl`: works on the files of a member that is not running. It behaves the same when it is called as
//! `etcdutl`.
//!
//! Commands, flags, texts and exit codes are those of etcdutl 3.7.4, as far as they are supported.

#[cfg(not(madsim))]
mod directory;
#[cfg(not(madsim))]
mod hashkv;
#[cfg(not(madsim))]
mod incident;
#[cfg(not(madsim))]
mod rescue;
#[cfg(not(madsim))]
mod snapshot;
#[cfg(not(madsim))]
mod snapshot_file;
#[cfg(not(madsim))]
mod snapshot_restore;
#[cfg(not(madsim))]
mod table;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    holdfast_ctl::main(&table::ROOT)
}

/// There is no command line in the simulation.
#[cfg(madsim)]
fn main() {}

//! `holdfastctl`: the command line client of an etcd v3 cluster. It can be installed under the name `etcdctl`.

fn main() -> std::process::ExitCode {
    holdfast_ctl::main(&holdfast_ctl::cli::table::ROOT)
}

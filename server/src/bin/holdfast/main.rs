//! The `holdfast` program: parses the flags and runs a member. It behaves in the same way if its file name is `etcd`.

#[cfg(not(madsim))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    holdfast_server::command::main()
}

/// In the simulation, `holdfast_server::member::run` is called instead.
#[cfg(madsim)]
fn main() {}

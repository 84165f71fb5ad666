//! The `holdfast` program: parses the flags and runs a member. It behaves in the same way if its file name is `etcd`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    holdfast_server::command::main()
}

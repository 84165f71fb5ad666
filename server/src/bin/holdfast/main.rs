//! The `holdfast` program: parses the flags and runs a member. It behaves in the same way if its file name is `etcd`.

mod allocator;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> std::process::ExitCode {
    holdfast_server::command::main()
}

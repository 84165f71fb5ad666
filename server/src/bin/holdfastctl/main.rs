//! `holdfastctl`: the command line client of an etcd v3 cluster. It can be installed under the name `etcdctl`.

fn main() -> std::process::ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    share_one_heap();

    holdfast_ctl::main(&holdfast_ctl::command::table::ROOT)
}

/// By default, glibc spreads threads over up to eight heaps per processor, and each heap keeps what is freed in it. A
/// continuous backup checks each base on new threads, so its memory would grow until every heap had served a check.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn share_one_heap() {
    #[expect(unsafe_code, reason = "a C function that sets a global option")]
    // SAFETY: no other thread exists yet.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

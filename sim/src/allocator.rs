//! The allocator of all programs and tests that run seeds. A build for madsim cannot use it, because madsim replaces
//! the clock that it reads.

use std::sync::Once;

use libmimalloc_sys::{mi_option_set_default, mi_option_t};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc's `mi_option_purge_delay`, for which its crate has no name. A test of the server checks the number.
const PURGE_DELAY: mi_option_t = 15;

/// Keeps the memory of finished runs for the next ones, which saves a tenth of their time. The variable
/// `MIMALLOC_PURGE_DELAY` would also reach the servers that tests start.
pub fn keep_freed_memory() {
    static ONCE: Once = Once::new();
    #[expect(unsafe_code, reason = "a C function that sets a global option")]
    // SAFETY: it stores one aligned word, and a thread that allocates meanwhile may use either delay.
    ONCE.call_once(|| unsafe { mi_option_set_default(PURGE_DELAY, -1) });
}

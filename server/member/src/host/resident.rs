//! The memory that this process really has, and the end of a start that would exceed its limit.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// A lower limit is not compared with the process, because the program itself would take too much of it.
pub const LIMIT_BYTES_MIN: u64 = 32 << 20;

/// The figures of this process, if it runs exactly one member on Linux.
static FIGURES: OnceLock<File> = OnceLock::new();
static IS_STARTING: AtomicBool = AtomicBool::new(true);

/// Makes `bytes` return something. A process with several members does not call this.
#[cfg(not(madsim))]
pub fn measure() {
    if let Ok(file) = File::open("/proc/self/status") {
        FIGURES.get_or_init(|| file);
    }
}

/// The resident memory that the kernel cannot take back without swap.
pub fn bytes() -> Option<u64> {
    let mut text = [0; 2048];
    let len = FIGURES.get()?.read_at(&mut text, 0).ok()?;
    let text = String::from_utf8_lossy(&text[..len]);
    let kilobytes: u64 = text.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes << 10)
}

/// Like `bytes`. A process with more than `bytes_max` first returns its freed pages: a burst would reach the limit
/// before the allocator does that by itself.
pub fn bytes_trimmed_to(bytes_max: u64) -> Option<u64> {
    let untrimmed = bytes()?;
    if untrimmed <= bytes_max {
        return Some(untrimmed);
    }

    #[cfg(not(madsim))]
    super::memory::collect(true);
    bytes()
}

/// Whether the process needs more memory than this.
pub fn exceeds(bytes_max: u64) -> bool {
    bytes_trimmed_to(bytes_max).is_some_and(|bytes| bytes > bytes_max)
}

/// The member has all of its data, and can refuse further growth by itself.
pub fn end_start() {
    IS_STARTING.store(false, Ordering::Relaxed);
}

/// Blocks until the start has ended, or the process is about to exceed its limit. Returns whether it is.
#[cfg(not(madsim))]
pub fn start_exceeds(limit_bytes: u64) -> bool {
    /// No start fills memory faster than this.
    const BYTES_PER_MS: u64 = 4 << 20;
    // The kernel counts its own tables against the limit too.
    let bytes_max = limit_bytes - (limit_bytes / 128).max(2 << 20);
    let left_bytes = || Some(bytes_max.saturating_sub(bytes()?));
    while let Some(left) = left_bytes().filter(|_| IS_STARTING.load(Ordering::Relaxed)) {
        if left < limit_bytes / 16 {
            super::memory::collect(true);
        }
        if left == 0 && left_bytes() == Some(0) {
            return true;
        }
        std::thread::sleep(std::time::Duration::from_millis((left / BYTES_PER_MS).clamp(1, 100)));
    }
    false
}

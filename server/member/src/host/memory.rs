//! Memory limits, and the return of freed memory to the operating system.
//!
//! By itself, mimalloc returns freed memory on whichever thread allocates next. An idle server would then never return
//! what a compaction has freed, and a busy one would stop its core loop for it: 45 ms after a compaction of 1M
//! revisions. So one thread does nothing else, and the others only pass it the pages that they have emptied.

use std::ffi::c_long;
use std::path::Path;
use std::sync::OnceLock;
use std::thread::Thread;
use std::time::Duration;

use libmimalloc_sys::{mi_collect, mi_option_set_default, mi_option_t};
use rustix::io::Errno;
use tokio::runtime::Runtime;

use crate::config::MemorySettings;

/// Interval at which freed memory is returned.
const INTERVAL: Duration = Duration::from_secs(1);

/// mimalloc's `mi_option_purge_delay`, for which its crate has no name: the time after which any thread returns memory.
const PURGE_DELAY: mi_option_t = 15;
const PURGE_DELAY_MS: c_long = 24 * 3600 * 1000;

/// The memory of a machine is rounded down to this, so that machines of one type have the same quota.
const MACHINE_STEP_BYTES: u64 = 64 << 20;

/// The thread of `start_releasing`.
static RELEASING: OnceLock<Thread> = OnceLock::new();

/// The system does not allow the process to lock its memory.
#[derive(Debug, thiserror::Error)]
#[error("--memory-mlock: cannot lock memory: {0}{hint}", hint = self.hint())]
pub struct LockError(std::io::Error);

impl LockError {
    fn hint(&self) -> &'static str {
        match Errno::from_io_error(&self.0) {
            Some(Errno::NOMEM | Errno::PERM | Errno::AGAIN) => "; `ulimit -l` prints the limit",
            _ => "",
        }
    }
}

/// Locks the memory of this process, each page from its first use on, so that it is not swapped out (`--memory-mlock`).
pub fn lock() -> Result<(), LockError> {
    super::system::lock_memory().map_err(LockError)
}

/// Applies the memory limit of this process, which only Linux has, and warns if it lowers the quota.
pub fn apply_limit(memory: &mut MemorySettings) {
    match (own_limit_bytes(), machine_bytes()) {
        (own, Some(machine_bytes)) if own.is_none_or(|bytes| bytes > machine_bytes) => {
            memory.set_machine_limit(
                machine_bytes.max(MACHINE_STEP_BYTES) / MACHINE_STEP_BYTES * MACHINE_STEP_BYTES,
            );
        }
        (own, _) => memory.set_system_limit(own),
    }

    let quota_bytes = memory.quota_bytes();
    if quota_bytes != memory.quota_backend_bytes {
        tracing::warn!(
            "memory-limit-bytes" = memory.limit_bytes(),
            "quota-backend-bytes" = memory.quota_backend_bytes.unwrap_or(0),
            "quota-size-bytes" = quota_bytes,
            "lowered the quota to two thirds of the memory limit, because all data is kept in memory"
        );
    }
}

/// The memory limit of this process, or else the memory of the machine. Both are known only on Linux.
pub fn available_bytes() -> Option<u64> {
    own_limit_bytes().or_else(machine_bytes)
}

fn machine_bytes() -> Option<u64> {
    let figures = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kilobytes: u64 = figures.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

fn own_limit_bytes() -> Option<u64> {
    limit_bytes(&std::fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// The smallest memory limit of the process's control groups; `None` if there is no limit.
/// `group`: the contents of the process's `/proc/PID/cgroup`. Source: cgroups(7), Linux
/// Documentation/admin-guide/cgroup-v2.rst.
fn limit_bytes(group: &str, root: &Path) -> Option<u64> {
    let limits = group.lines().flat_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next().unwrap_or_default();
        let path = fields.next().unwrap_or_default();
        let (root, file) = match controllers {
            "" => (root.to_path_buf(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return Vec::new(),
        };
        let group = root.join(path.trim_start_matches('/'));
        let groups = group.ancestors().take_while(|group| group.starts_with(&root));
        // "max", which is not a number, means no limit.
        groups
            .filter_map(|group| std::fs::read_to_string(group.join(file)).ok()?.trim().parse().ok())
            .collect()
    });
    // In version 1, a number above the memory size of any machine means no limit.
    limits.min().filter(|limit| *limit < 1 << 60)
}

/// Starts the thread that returns freed memory to the operating system, and keeps the others from doing so.
pub fn start_releasing() {
    let release = || {
        loop {
            std::thread::park_timeout(INTERVAL);
            collect(true);
        }
    };
    let started = std::thread::Builder::new().name("memory".into()).spawn(release);
    if let Err(error) = started.map(|handle| RELEASING.set(handle.thread().clone())) {
        return tracing::warn!(
            error = error.to_string(),
            "cannot start the thread that returns freed memory; it will be returned later"
        );
    }
    #[expect(unsafe_code, reason = "a C function that sets a global option")]
    // SAFETY: the only other thread sleeps, so none reads the option meanwhile.
    unsafe {
        mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
    }
}

/// Returns freed memory without waiting for the interval. Otherwise the allocator would use it for pages of up to 4
/// MiB, each of which then stays resident as a whole for a single block.
pub(crate) fn release_soon() {
    RELEASING.get().into_iter().for_each(Thread::unpark);
}

/// Makes the thread of `runtime` pass its empty pages to the thread of `start_releasing`. Otherwise it would keep
/// several megabytes after its last work.
pub fn pass_empty_pages(runtime: &Runtime) {
    if RELEASING.get().is_some() {
        runtime.spawn(async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                collect(false);
            }
        });
    }
}

/// Frees the empty pages of this thread. `returns_memory`: also returns the freed pages of all threads to the system.
pub(crate) fn collect(returns_memory: bool) {
    #[expect(unsafe_code, reason = "a C function without preconditions")]
    // SAFETY: may be called at any time on any thread.
    unsafe {
        mi_collect(returns_memory);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Another release of mimalloc may number its options differently.
    #[test]
    fn purge_delay_is_the_option_whose_default_is_a_second() {
        #[expect(unsafe_code, reason = "a C function that reads a global option")]
        // SAFETY: no test sets an option.
        let default_ms = unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(default_ms, 1000);
    }

    #[test]
    fn smallest_limit_of_all_parent_groups_applies() {
        let root = tempfile::tempdir().expect("a temporary directory is created");
        let write = |group: &str, file: &str, limit: &str| {
            fs::create_dir_all(root.path().join(group)).expect("the directory is writable");
            fs::write(root.path().join(group).join(file), format!("{limit}\n"))
                .expect("the directory is writable");
        };
        let limit = |group: &str| limit_bytes(group, root.path());
        assert_eq!(limit(""), None);
        write("a/b", "memory.max", "max");
        assert_eq!(limit("0::/a/b\n"), None);
        write("a", "memory.max", "1000");
        assert_eq!(limit("0::/a/b\n"), Some(1000), "the limit of a parent group applies");
        write("memory/c", "memory.limit_in_bytes", "9223372036854771712");
        assert_eq!(limit("5:cpu,cpuacct:/c\n4:memory:/c\n"), None);
        write("memory/c", "memory.limit_in_bytes", "2000");
        assert_eq!(limit("5:cpu,cpuacct:/c\n4:memory:/c\n"), Some(2000));
    }
}

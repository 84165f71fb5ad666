//! A memory limit at which a server is killed: by the kernel if this process may make a control group below its own,
//! and otherwise by a thread that watches it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::process::Server;

/// The limit of one server, for all of its starts. It must be dropped after the server.
pub struct MemoryGroup {
    directory: Option<PathBuf>,
    peak_bytes: Arc<AtomicU64>,
}

impl MemoryGroup {
    pub fn around(server: &mut Server, limit_bytes: u64) -> MemoryGroup {
        let directory = create(&format!("holdfast-{}", server.client_port), limit_bytes);
        if let Some(directory) = &directory {
            let processes = directory.join("cgroup.procs");
            server.set_launcher(&[
                "sh",
                "-c",
                r#"echo $$ > "$0" && exec "$@""#,
                &processes.to_string_lossy(),
            ]);
        } else {
            server.set_variable("ETCD_MEMORY_LIMIT_BYTES", &limit_bytes.to_string());
        }
        let peak_bytes = Arc::new(AtomicU64::new(0));
        let peak = Arc::downgrade(&peak_bytes);
        let pid = server.shared_pid();
        std::thread::spawn(move || {
            while let Some(peak) = peak.upgrade() {
                let pid = pid.load(Ordering::Relaxed);
                let bytes = anonymous_bytes(pid).unwrap_or(0);
                peak.fetch_max(bytes, Ordering::Relaxed);
                if let Some(pid) = Pid::from_raw(pid.cast_signed()).filter(|_| bytes > limit_bytes) {
                    // It may have ended by itself.
                    kill_process(pid, Signal::KILL).ok();
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        MemoryGroup { directory, peak_bytes }
    }

    pub fn is_control_group(&self) -> bool {
        self.directory.is_some()
    }

    /// The most memory that the server has had since the last call.
    pub fn take_peak_bytes(&self) -> u64 {
        self.peak_bytes.swap(0, Ordering::Relaxed)
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        // A group that still has a process stays.
        self.directory.iter().for_each(|directory| drop(fs::remove_dir(directory)));
    }
}

/// The resident memory of a process that the kernel cannot take back.
pub fn anonymous_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kilobytes: u64 = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes << 10)
}

/// Only version 1 of control groups allows limits below a group that has processes.
fn create(name: &str, limit_bytes: u64) -> Option<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:/"))?;
    let directory = Path::new("/sys/fs/cgroup/memory").join(own).join(name);
    fs::create_dir(&directory).ok()?;
    fs::write(directory.join("memory.limit_in_bytes"), limit_bytes.to_string()).ok()?;
    Some(directory)
}

//! Metrics of this process from the operating system, under Prometheus' usual names.
//!
//! The collector of the `prometheus` crate is not used, because it would add a second version of four crates.

use prometheus::core::{Collector, Desc};
use prometheus::{Counter, Gauge, proto::MetricFamily};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::{Metrics, Registrar};
use crate::host::system::OPEN_FILES;

/// Reads the values at each scrape. Those of processor time, memory and the network need the `/proc` of Linux.
#[derive(Clone, Debug)]
pub struct ProcessStats {
    cpu_seconds: Counter,
    open_fds: Gauge,
    max_fds: Gauge,
    virtual_bytes: Gauge,
    virtual_max_bytes: Gauge,
    resident_bytes: Gauge,
    start_seconds: Gauge,
    os_fd_used: Gauge,
    os_fd_limit: Gauge,
    received_bytes: Counter,
    sent_bytes: Counter,
}

impl Metrics {
    /// Adds the number of replacements, which the data directory records beyond the end of a process.
    pub fn register_replacements(&self, count: u64) {
        let help =
            "The number of members in this data directory that were replaced automatically after damage.";
        Registrar(&self.registry).counter("holdfast_disk_replacements_total", help).inc_by(count);
    }
}

impl ProcessStats {
    pub fn new() -> prometheus::Result<ProcessStats> {
        Ok(ProcessStats {
            cpu_seconds: Counter::new(
                "process_cpu_seconds_total",
                "Total user and system CPU time spent in seconds.",
            )?,
            open_fds: Gauge::new("process_open_fds", "Number of open file descriptors.")?,
            max_fds: Gauge::new("process_max_fds", "Maximum number of open file descriptors.")?,
            virtual_bytes: Gauge::new("process_virtual_memory_bytes", "Virtual memory size in bytes.")?,
            virtual_max_bytes: Gauge::new(
                "process_virtual_memory_max_bytes",
                "Maximum amount of virtual memory available in bytes.",
            )?,
            resident_bytes: Gauge::new("process_resident_memory_bytes", "Resident memory size in bytes.")?,
            start_seconds: Gauge::new(
                "process_start_time_seconds",
                "Start time of the process since unix epoch in seconds.",
            )?,
            os_fd_used: Gauge::new("os_fd_used", "The number of used file descriptors.")?,
            os_fd_limit: Gauge::new("os_fd_limit", "The file descriptor limit.")?,
            received_bytes: Counter::new(
                "process_network_receive_bytes_total",
                "Number of bytes received by the process over the network.",
            )?,
            sent_bytes: Counter::new(
                "process_network_transmit_bytes_total",
                "Number of bytes sent by the process over the network.",
            )?,
        })
    }

    /// The metrics that `read_descriptors` sets.
    fn of_descriptors(&self) -> [&dyn Collector; 4] {
        [&self.open_fds, &self.max_fds, &self.os_fd_used, &self.os_fd_limit]
    }

    /// The metrics that `read_proc` sets.
    fn of_proc(&self) -> [&dyn Collector; 7] {
        [
            &self.cpu_seconds,
            &self.virtual_bytes,
            &self.virtual_max_bytes,
            &self.resident_bytes,
            &self.start_seconds,
            &self.received_bytes,
            &self.sent_bytes,
        ]
    }

    fn read_descriptors(&self) {
        let Some((used, limit)) = file_descriptors() else { return };
        self.open_fds.set(used as f64);
        self.os_fd_used.set(used as f64);
        self.max_fds.set(limit as f64);
        self.os_fd_limit.set(limit as f64);
    }

    fn read_proc(&self) -> Option<()> {
        self.virtual_max_bytes.set(limit_of(Resource::As) as f64);
        if let Some((received, sent)) = network_bytes() {
            self.received_bytes.inc_by((received - self.received_bytes.get()).max(0.0));
            self.sent_bytes.inc_by((sent - self.sent_bytes.get()).max(0.0));
        }

        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The command's name may contain any character, so fields are counted from the last `)` (man 5 proc).
        let (_, after_name) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
        let ticks = clock_ticks_per_second() as f64;
        let cpu_seconds = (field(14)? + field(15)?) / ticks;
        self.cpu_seconds.inc_by((cpu_seconds - self.cpu_seconds.get()).max(0.0));
        self.virtual_bytes.set(field(23)?);
        self.resident_bytes.set(field(24)? * page_size() as f64);
        let since_boot = field(22)? / ticks;
        let system = std::fs::read_to_string("/proc/stat").ok()?;
        let boot = system.lines().find_map(|line| line.strip_prefix("btime "))?.parse::<f64>().ok()?;
        self.start_seconds.set(boot + since_boot);
        Some(())
    }
}

impl Collector for ProcessStats {
    fn desc(&self) -> Vec<&Desc> {
        self.of_descriptors().into_iter().chain(self.of_proc()).flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Values that cannot be read stay as they are.
        self.read_descriptors();
        self.read_proc();
        let mut metrics = self.of_descriptors().to_vec();
        // Values that were never read are left out, because zeros would look like measurements.
        if self.start_seconds.get() > 0.0 {
            metrics.extend(self.of_proc());
        }
        metrics.into_iter().flat_map(Collector::collect).collect()
    }
}

/// Reads the number of open file descriptors of this process, and its limit; `None` if they cannot be listed.
pub fn file_descriptors() -> Option<(u64, u64)> {
    let used = std::fs::read_dir(OPEN_FILES).ok()?.count() as u64;
    Some((used, limit_of(Resource::Nofile)))
}

/// Reads a limit of this process; `u64::MAX` if it is unlimited.
fn limit_of(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

/// Reads the number of bytes received and sent over IP in this process's network namespace, which Prometheus' own
/// clients report.
fn network_bytes() -> Option<(f64, f64)> {
    let counters = std::fs::read_to_string("/proc/self/net/netstat").ok()?;
    let mut lines = counters.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let names = lines.next()?.split_whitespace();
    let values = lines.next()?.split_whitespace();
    let counters: Vec<_> = names.zip(values).collect();
    let counter = |name| counters.iter().find(|(other, _)| *other == name)?.1.parse().ok();
    Some((counter("InOctets")?, counter("OutOctets")?))
}

//! The memory limit of a member, and the settings that follow from it. `holdfast_core::internal::memory` has the
//! shares.

use holdfast_core::boundary::Limits;
use holdfast_core::internal::memory::Shares;

use super::value::GivenFlags;

const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;

const CLIENT_BYTES_DEFAULT: u64 = 1 << 30;

/// Even a small limit has room for a few of the largest messages between members.
const PEER_QUEUE_BYTES_MIN: u64 = 4 << 20;

/// Settings about memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySettings {
    /// `--quota-backend-bytes`: 2 GiB if it was 0, `None` (no quota) if it was negative.
    pub quota_backend_bytes: Option<u64>,
    /// `--auto-free-space`
    pub frees_space: bool,
    limit: Limit,
    /// `--client-memory-bytes`; `None` if it was 0.
    client_bytes: Option<u64>,
}

/// `--memory-limit-bytes`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    /// That of the control group, which has not been read.
    OfSystem,
    Unlimited,
    Bytes(u64),
    /// The memory of the machine, since nothing else sets a limit.
    OfMachine(u64),
}

impl MemorySettings {
    pub(super) fn read(settings: &GivenFlags) -> MemorySettings {
        let limit = match settings.int("memory-limit-bytes") {
            ..0 => Limit::Unlimited,
            0 => Limit::OfSystem,
            bytes => Limit::Bytes(bytes.cast_unsigned()),
        };
        MemorySettings {
            quota_backend_bytes: match settings.int("quota-backend-bytes") {
                0 => Some(QUOTA_BYTES_DEFAULT),
                bytes => u64::try_from(bytes).ok(),
            },
            frees_space: settings.bool("auto-free-space"),
            limit,
            client_bytes: Some(settings.uint("client-memory-bytes")).filter(|bytes| *bytes > 0),
        }
    }

    /// Uses the limit that the system has set for this process, unless the flag names one.
    pub fn set_system_limit(&mut self, limit_bytes: Option<u64>) {
        if self.limit == Limit::OfSystem {
            self.limit = limit_bytes.map_or(Limit::Unlimited, Limit::Bytes);
        }
    }

    /// Uses the memory of the machine, unless the flag names a limit.
    #[cfg(not(madsim))]
    pub(crate) fn set_machine_limit(&mut self, limit_bytes: u64) {
        if self.limit == Limit::OfSystem {
            self.limit = Limit::OfMachine(limit_bytes);
        }
    }

    /// The limit, if an operator has set it. A machine may have swap, so its memory stops no start.
    pub(crate) fn strict_limit_bytes(&self) -> Option<u64> {
        self.limit_bytes().filter(|bytes| self.limit != Limit::OfMachine(*bytes))
    }

    pub fn limit_bytes(&self) -> Option<u64> {
        match self.limit {
            Limit::Bytes(bytes) | Limit::OfMachine(bytes) => Some(bytes),
            Limit::OfSystem | Limit::Unlimited => None,
        }
    }

    /// The most that requests, responses and watch events may take, even if the memory limit leaves them more.
    pub fn client_bytes(&self) -> u64 {
        self.client_bytes.unwrap_or(CLIENT_BYTES_DEFAULT)
    }

    pub fn response_bytes(&self) -> u64 {
        self.client_bytes() / 2
    }

    pub fn request_bytes(&self) -> u64 {
        self.client_bytes() / 4
    }

    pub fn event_bytes(&self) -> u64 {
        self.client_bytes() / 4
    }

    /// The memory for the messages that wait to be sent to one member, and for those that wait for the node.
    pub(crate) fn peer_queue_bytes(&self) -> usize {
        let shares = Shares::at_start(self.limit_bytes().unwrap_or(u64::MAX));
        usize::try_from(shares.queue_bytes.max(PEER_QUEUE_BYTES_MIN)).unwrap_or(usize::MAX)
    }

    /// The quota with which the data fits into the memory.
    pub fn quota_bytes(&self) -> Option<u64> {
        if self.quota_backend_bytes.is_none() && self.strict_limit_bytes().is_none() {
            return None;
        }
        [self.quota_backend_bytes, self.fitting_bytes()].into_iter().flatten().min()
    }

    /// How much data fits into the memory.
    pub fn fitting_bytes(&self) -> Option<u64> {
        self.limit_bytes().map(|limit_bytes| Shares::at_start(limit_bytes).data_bytes)
    }

    /// Lowers the limits for the log in memory, so that it fits beside the data.
    pub fn fit_log(&self, limits: Limits) -> Limits {
        limits.within_memory(self.limit_bytes().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;

    const GIB: u64 = 1 << 30;

    /// The quota and the budget for clients with these flags, in a control group with a limit.
    fn parts(flags: &[&str], system_bytes: Option<u64>) -> (Option<u64>, u64) {
        let mut config = config(flags);
        config.memory.set_system_limit(system_bytes);
        (config.memory.quota_bytes(), config.memory.client_bytes())
    }

    #[test]
    fn limit_of_the_flag_or_else_of_the_system_lowers_the_defaults() {
        assert_eq!(parts(&[], None), (Some(2 * GIB), GIB));
        assert_eq!(parts(&[], Some(64 * GIB)), (Some(2 * GIB), GIB));
        assert_eq!(parts(&[], Some(3 * GIB)), (Some(2 * GIB), GIB));
        assert_eq!(parts(&["--memory-limit-bytes=1.5GiB"], Some(64 * GIB)), (Some(GIB), GIB));
        assert_eq!(parts(&["--memory-limit-bytes=-1"], Some(GIB)), (Some(2 * GIB), GIB));
        let without_quota = ["--quota-backend-bytes=-1", "--client-memory-bytes=1GiB"];
        assert_eq!(parts(&without_quota, None), (None, GIB));
        assert_eq!(parts(&without_quota, Some(6 * GIB)), (Some(4 * GIB), GIB));
    }

    #[test]
    fn memory_of_the_machine_is_a_limit_that_stops_no_start() {
        let limits = |flags| {
            let mut memory = config(flags).memory;
            memory.set_machine_limit(3 * GIB / 2);
            [memory.limit_bytes(), memory.quota_bytes(), memory.strict_limit_bytes()]
        };
        assert_eq!(limits(&[]), [Some(3 * GIB / 2), Some(GIB), None]);
        assert_eq!(limits(&["--memory-limit-bytes=-1"]), [None, Some(2 * GIB), None]);
    }
}

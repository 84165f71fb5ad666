//! Divides the memory of a member among its data, its log and its clients.
//!
//! These are the fixed shares. `holdfast_core::memory` divides the rest while the member runs.

use holdfast_core::boundary::Limits;

use super::value::Settings;

const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;

/// The budget for clients, unless the limit is small.
const CLIENT_BYTES_DEFAULT: u64 = 1 << 30;

/// Even a small limit has room for 2,000 calls, and for a few of the largest messages between members.
const BUFFER_BYTES_MIN: u64 = 8 << 20;
const PEER_QUEUE_BYTES_MIN: u64 = 4 << 20;

/// Settings about memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
}

impl MemorySettings {
    pub(super) fn read(settings: &Settings) -> MemorySettings {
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

    pub fn limit_bytes(&self) -> Option<u64> {
        match self.limit {
            Limit::Bytes(bytes) => Some(bytes),
            Limit::OfSystem | Limit::Unlimited => None,
        }
    }

    /// The budget for requests, responses and watch events. Each has a fixed share, so that none can stop the others.
    pub fn client_bytes(&self) -> u64 {
        self.client_bytes.unwrap_or_else(|| self.at_most(CLIENT_BYTES_DEFAULT, 8))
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

    /// The memory for the calls in progress, and for responses that connections have not sent.
    pub(crate) fn buffer_bytes(&self) -> u64 {
        self.at_most(u64::MAX, 12).max(BUFFER_BYTES_MIN)
    }

    /// The memory for the messages that wait to be sent to one member, and for those that wait for the node.
    pub(crate) fn peer_queue_bytes(&self) -> usize {
        usize::try_from(self.at_most(u64::MAX, 32).max(PEER_QUEUE_BYTES_MIN)).unwrap_or(usize::MAX)
    }

    /// The quota with which the data fits into the memory.
    pub fn quota_bytes(&self) -> Option<u64> {
        [self.quota_backend_bytes, self.fitting_bytes()].into_iter().flatten().min()
    }

    /// How much data fits into the memory.
    pub fn fitting_bytes(&self) -> Option<u64> {
        self.limit_bytes().map(|limit_bytes| limit_bytes / 3 * 2)
    }

    /// Lowers the limits for the log in memory, so that it fits beside the data.
    pub fn fit_log(&self, limits: Limits) -> Limits {
        Limits {
            log_tail_bytes_max: self.at_most(limits.log_tail_bytes_max, 32),
            log_lag_bytes_max: self.at_most(limits.log_lag_bytes_max, 20),
            // raft-rs needs room for one message to a follower.
            proposals_bytes_max: self.at_most(limits.proposals_bytes_max, 32).max(limits.append_bytes_max),
            ..limits
        }
    }

    /// `bytes`, or the limit divided by `divisor` if that is less.
    fn at_most(&self, bytes: u64, divisor: u64) -> u64 {
        self.limit_bytes().map_or(bytes, |limit_bytes| bytes.min(limit_bytes / divisor))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;
    use super::*;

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
        assert_eq!(parts(&[], Some(3 * GIB)), (Some(2 * GIB), 3 * GIB / 8));
        assert_eq!(parts(&["--memory-limit-bytes=1.5GiB"], Some(64 * GIB)), (Some(GIB), 3 * GIB / 16));
        assert_eq!(parts(&["--memory-limit-bytes=-1"], Some(GIB)), (Some(2 * GIB), GIB));
        let without_quota = ["--quota-backend-bytes=-1", "--client-memory-bytes=1GiB"];
        assert_eq!(parts(&without_quota, None), (None, GIB));
        assert_eq!(parts(&without_quota, Some(6 * GIB)), (Some(4 * GIB), GIB));
    }

    #[test]
    fn parts_leave_an_eighth_of_the_limit() {
        let memory = config(&["--memory-limit-bytes=1GiB", "--quota-backend-bytes=-1"]).memory;
        let log = memory.fit_log(Limits::default());
        let data_bytes = memory.quota_bytes().expect("there is a limit");
        let sum = data_bytes + memory.client_bytes() + log.log_lag_bytes_max + log.proposals_bytes_max;
        assert!(sum <= GIB / 8 * 7, "{sum}");
    }
}

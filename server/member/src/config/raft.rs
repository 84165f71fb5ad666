//! The timing of heartbeats and elections.

use std::time::Duration;

use super::report::ConfigReport;
use super::value::GivenFlags;

const ELECTION_MS_MAX: u64 = 50_000;

/// The timing of heartbeats and elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    /// `--heartbeat-interval`, which is also the length of a tick.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`, from 5 heartbeats to 50 s.
    pub election_timeout: Duration,
    /// `--pre-vote`
    pub pre_vote: bool,
}

impl RaftSettings {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> RaftSettings {
        let heartbeat_ms = settings.uint("heartbeat-interval");
        let election_ms = settings.uint("election-timeout");
        for (name, ms) in [("heartbeat-interval", heartbeat_ms), ("election-timeout", election_ms)] {
            if ms == 0 {
                report.refuse(format!("--{name} must be >0 (set to 0ms)"));
            }
        }
        if election_ms > 0 && heartbeat_ms.saturating_mul(5) > election_ms {
            report.refuse(format!(
                "--election-timeout[{election_ms}ms] should be at least as 5 times as \
                 --heartbeat-interval[{heartbeat_ms}ms]"
            ));
        }
        if election_ms > ELECTION_MS_MAX {
            report.refuse(format!(
            "--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
        ));
        }
        RaftSettings {
            heartbeat_interval: Duration::from_millis(heartbeat_ms),
            election_timeout: Duration::from_millis(election_ms),
            pre_vote: settings.bool("pre-vote"),
        }
    }

    /// Number of heartbeats in an election timeout, at least 5.
    pub fn election_ticks(&self) -> u32 {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis();
        u32::try_from(ticks).expect("the timeout is at most 50,000 ms")
    }

    /// The timeout for the reads of health checks.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }
}

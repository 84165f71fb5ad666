//! Decides whether a batch of spans that has failed is sent again, and when.
//!
//! Source: the specification of OTLP, "Failures" and "OTLP/gRPC Throttling".

use std::time::Duration;

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// The pauses double up to this length, unless the collector asks for a longer one.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A batch is dropped when its pauses add up to this time, so that it cannot hold back the others for ever. No pause
/// that the collector asks for is longer.
const PATIENCE: Duration = Duration::from_mins(5);

/// What follows a failure.
#[derive(Debug, PartialEq, Eq)]
pub struct Advice {
    /// Whether the batch is sent again. Otherwise it is dropped.
    pub retries: bool,
    /// For how long nothing is sent.
    pub pause: Duration,
    /// Whether the collector has asked for a pause, so that a shutdown may not shorten it.
    pub is_throttled: bool,
}

/// The failures of one batch.
#[derive(Debug, Default)]
pub struct Retries {
    last_pause: Duration,
    all_pauses: Duration,
}

impl Retries {
    pub fn after_failure(&mut self, status: &Status) -> Advice {
        let retry_info = status.get_details_retry_info();
        let is_transient = is_transient(status.code(), retry_info.is_some());
        let asked_pause = retry_info.and_then(|info| info.retry_delay).unwrap_or_default().min(PATIENCE);

        let backoff = (2 * self.last_pause).clamp(FIRST_PAUSE, PAUSE_MAX);
        let pause = backoff.max(asked_pause);
        let retries = is_transient && self.all_pauses < PATIENCE;

        self.last_pause = pause;
        self.all_pauses += pause;
        Advice { retries, pause, is_throttled: !asked_pause.is_zero() }
    }
}

fn is_transient(code: Code, has_retry_info: bool) -> bool {
    match code {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => has_retry_info,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    fn throttled(code: Code, seconds: u64) -> Status {
        let details = ErrorDetails::with_retry_info(Some(Duration::from_secs(seconds)));
        Status::with_error_details(code, "too fast", details)
    }

    fn is_retried(status: &Status) -> bool {
        Retries::default().after_failure(status).retries
    }

    /// The pauses before each retry, in milliseconds, if every attempt fails with this status.
    fn pauses_ms(status: &Status) -> Vec<u128> {
        let mut retries = Retries::default();
        let advice = std::iter::repeat_with(|| retries.after_failure(status));
        advice.take_while(|advice| advice.retries).map(|advice| advice.pause.as_millis()).collect()
    }

    #[test]
    fn only_the_codes_that_otlp_names_are_retried() {
        let retried: Vec<i32> =
            (1..=16).filter(|code| is_retried(&Status::new((*code).into(), ""))).collect();
        assert_eq!(retried, [1, 4, 10, 11, 14, 15]);

        assert!(is_retried(&throttled(Code::ResourceExhausted, 0)));
        assert!(!is_retried(&throttled(Code::InvalidArgument, 1)));
    }

    #[test]
    fn pauses_double_and_end_after_five_minutes() {
        let pauses = pauses_ms(&Status::unavailable(""));
        assert_eq!(pauses[..7], [500, 1000, 2000, 4000, 8000, 16_000, 30_000]);
        assert_eq!(pauses.iter().sum::<u128>(), 301_500);
    }

    #[test]
    fn pause_is_at_least_what_the_collector_asks_for() {
        assert_eq!(pauses_ms(&throttled(Code::Unavailable, 3))[..3], [3000, 6000, 12_000]);
        assert_eq!(pauses_ms(&throttled(Code::ResourceExhausted, 100)), [100_000; 3]);
        assert_eq!(pauses_ms(&throttled(Code::Unavailable, 1_000_000_000)), [300_000]);
    }
}

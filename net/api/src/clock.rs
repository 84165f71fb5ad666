//! The wall clock that services read.

use std::time::{SystemTime, UNIX_EPOCH};

/// The wall clock of the machine that a member runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClock {
    /// How far the clock of a simulated machine is ahead of the true time.
    #[cfg(madsim)]
    pub ahead_s: i64,
}

impl WallClock {
    /// A clock that is correct.
    pub const TRUE: WallClock = WallClock {
        #[cfg(madsim)]
        ahead_s: 0,
    };

    /// Seconds since 1970.
    pub fn unix_s(self) -> u64 {
        // The time only makes the id of an added member unique, so any number is sufficient. A time before 1970 counts
        // as 0.
        self.unix_ms().max(0).cast_unsigned() / 1000
    }

    /// Milliseconds since 1970.
    pub fn unix_ms(self) -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let true_ms = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
        #[cfg(madsim)]
        let true_ms = true_ms.saturating_add(self.ahead_s * 1000);
        true_ms
    }
}

/// A time in RFC 3339, in UTC and with milliseconds.
pub fn time_text(unix_ms: i64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(unix_ms).unwrap_or_default();
    time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

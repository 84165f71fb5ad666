//! Times as users write them.

use chrono::{DateTime, Utc};
use holdfast_api::go::duration::{self, DurationError};

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum TimeError {
    #[error(transparent)]
    Ago(#[from] DurationError),
    #[error("{text:?} is no time ({why}): write 2026-12-24T18:00:00Z, or -10m for ten minutes ago")]
    Absolute { text: String, why: chrono::ParseError },
}

/// Parses a time: RFC 3339, or a duration before `now`. Returns milliseconds since 1970.
pub fn parse_time(text: &str, now: DateTime<Utc>) -> Result<i64, TimeError> {
    if let Some(ago) = text.strip_prefix('-') {
        let ago = duration::parse(ago)?;
        return Ok(now.timestamp_millis().saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX)));
    }
    match DateTime::parse_from_rfc3339(text) {
        Ok(time) => Ok(time.timestamp_millis()),
        Err(why) => Err(TimeError::Absolute { text: text.to_owned(), why }),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::clock::time_text;

    use super::*;

    #[test]
    fn times_are_absolute_or_a_while_ago() {
        let now = DateTime::from_timestamp_millis(1_800_000_000_000).expect("a time");
        assert_eq!(parse_time("-10m", now), Ok(1_800_000_000_000 - 600_000));
        assert_eq!(parse_time("2027-01-15T08:00:00Z", now), Ok(1_800_000_000_000));
        assert_eq!(parse_time("2027-01-15T09:00:00.5+01:00", now), Ok(1_800_000_000_500));
        assert_eq!(time_text(1_800_000_000_500), "2027-01-15T08:00:00.500Z");
        for wrong in ["", "yesterday", "10m", "-x", "2027-01-15"] {
            assert!(parse_time(wrong, now).is_err(), "{wrong:?}");
        }
    }
}

//! Durations in Go's text format.
//! Source: Go's `time.ParseDuration` and `Duration.String`, documented at pkg.go.dev/time.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use super::quote::quoted;

/// Nanoseconds that are formatted as by Go: `0s`, `1.5ms`, `100ms`, `1m0s`, `2h0m0s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub i64);

impl From<Duration> for GoDuration {
    fn from(duration: Duration) -> GoDuration {
        GoDuration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Why a text is no duration, in Go's words.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DurationError {
    #[error("time: invalid duration {}", quoted(.0.as_bytes()))]
    Invalid(String),
    #[error("time: missing unit in duration {}", quoted(.0.as_bytes()))]
    MissingUnit(String),
    #[error("time: unknown unit {} in duration {}", quoted(.unit.as_bytes()), quoted(.text.as_bytes()))]
    UnknownUnit { unit: String, text: String },
}

/// Like `parse_ns`. A negative duration becomes 0, since etcd's client treats it as none.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    parse_ns(text).map(|ns| Duration::from_nanos(ns.max(0).cast_unsigned()))
}

/// Like `time.Duration.String`.
pub fn format(duration: Duration) -> String {
    GoDuration::from(duration).to_string()
}

/// Parses a duration such as `10m`, `1h30m`, `-1.5s` or `0` to nanoseconds, which must fit into 64 bits.
pub fn parse_ns(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let (negative, mut rest) = match text.as_bytes().first().ok_or_else(invalid)? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (nanoseconds, after) = parse_term(rest, text)?;
        total += nanoseconds;
        if total > i128::from(i64::MAX) + 1 {
            return Err(invalid());
        }
        rest = after;
    }
    i64::try_from(if negative { -total } else { total }).map_err(|_| invalid())
}

/// Parses one number with its unit. Also returns the text after it. `duration`: the whole text, for errors.
fn parse_term<'a>(text: &'a str, duration: &str) -> Result<(i128, &'a str), DurationError> {
    let invalid = || DurationError::Invalid(duration.to_owned());
    let whole_end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (whole, mut rest) = text.split_at(whole_end);
    let mut fraction = "";
    if let Some(after) = rest.strip_prefix('.') {
        let end = after.find(|c: char| !c.is_ascii_digit()).unwrap_or(after.len());
        (fraction, rest) = after.split_at(end);
    }
    if whole.is_empty() && fraction.is_empty() {
        return Err(invalid());
    }
    let unit_end = rest.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(unit_end);
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
    if unit.is_empty() {
        return Err(DurationError::MissingUnit(duration.to_owned()));
    }
    let Some((_, scale)) = UNITS.iter().find(|(name, _)| *name == unit) else {
        return Err(DurationError::UnknownUnit { unit: unit.to_owned(), text: duration.to_owned() });
    };
    let mut nanoseconds = i128::from(whole) * i128::from(*scale);
    // Fractions of a nanosecond are dropped, so the first 15 digits are sufficient for every unit.
    let mut numerator = 0_i128;
    let mut denominator = 1_i128;
    for digit in fraction.bytes().take(15) {
        numerator = numerator * 10 + i128::from(digit - b'0');
        denominator *= 10;
    }
    nanoseconds += numerator * i128::from(*scale) / denominator;
    Ok((nanoseconds, rest))
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.0.unsigned_abs();
        if total == 0 {
            return f.write_str("0s");
        }
        if self.0 < 0 {
            f.write_str("-")?;
        }
        match total {
            1..1_000 => write!(f, "{total}ns"),
            1_000..1_000_000 => write!(f, "{}\u{b5}s", decimal(total, 1_000)),
            1_000_000..1_000_000_000 => write!(f, "{}ms", decimal(total, 1_000_000)),
            _ => {
                let minutes = total / 60_000_000_000;
                if minutes >= 60 {
                    write!(f, "{}h", minutes / 60)?;
                }
                if minutes > 0 {
                    write!(f, "{}m", minutes % 60)?;
                }
                write!(f, "{}s", decimal(total % 60_000_000_000, 1_000_000_000))
            }
        }
    }
}

/// `value / unit` with as many decimals as needed.
fn decimal(value: u64, unit: u64) -> String {
    let fraction = value % unit;
    if fraction == 0 {
        return (value / unit).to_string();
    }
    let width = unit.ilog10() as usize;
    let digits = format!("{fraction:0width$}");
    format!("{}.{}", value / unit, digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_as_by_go() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("+0", 0),
            ("5s", 5_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("-1.5s", -1_500_000_000),
            (".5ms", 500_000),
            ("1.s", 1_000_000_000),
            ("3\u{b5}s4ns", 3_004),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ] {
            assert_eq!(parse_ns(text), Ok(nanoseconds), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused_as_by_go() {
        for text in
            ["", "-", "10", ".s", "1d", "1 s", "s", "1m2", "9223372036854775808ns", "3000000h", "1..5s"]
        {
            assert!(parse_ns(text).is_err(), "{text}");
        }
        let error = |text| parse(text).expect_err("it is no duration").to_string();
        assert_eq!(error("x"), "time: invalid duration \"x\"");
        assert_eq!(error("5"), "time: missing unit in duration \"5\"");
        assert_eq!(error("5d"), "time: unknown unit \"d\" in duration \"5d\"");
    }

    #[test]
    fn durations_are_formatted_as_by_go() {
        for (nanoseconds, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1\u{b5}s"),
            (2_200_000, "2.2ms"),
            (3_300_000_000, "3.3s"),
            (60_000_000_000, "1m0s"),
            (7_200_000_000_000, "2h0m0s"),
            (-1_500_000_000, "-1.5s"),
            (i64::MAX, "2562047h47m16.854775807s"),
        ] {
            assert_eq!(GoDuration(nanoseconds).to_string(), text);
        }
    }
}

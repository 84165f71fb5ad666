//! The dates of certificates.
//!
//! Source: Go crypto/x509/parser.go (parseTime), golang.org/x/crypto/cryptobyte/asn1.go.

use std::fmt;

use chrono::{DateTime, NaiveDate, SecondsFormat};

use super::reader::DerReader;

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// A time in seconds since 1970, negative before. It is displayed as in RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub i64);

impl Time {
    /// Shape: the digits of year, month, day, hour, minute and second, then the zone. A UTC time lacks the century, and
    /// may lack the second.
    pub(in crate::tls) fn read(reader: &mut DerReader<'_>) -> Option<Time> {
        let (tag, text) = reader.any()?;
        let (digits, zone) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
        let mut fields = pairs(digits)?;
        match (tag, fields.len()) {
            (UTC_TIME, 5 | 6) => fields.insert(0, if fields[0] < 50 { 20 } else { 19 }),
            (GENERALIZED_TIME, 7) => {}
            _ => return None,
        }
        fields.resize(7, 0);
        let [century, year, month, day, hour, minute, second] = fields[..] else { return None };
        let date = NaiveDate::from_ymd_opt(i32::try_from(century * 100 + year).ok()?, month, day)?;
        Some(Time(date.and_hms_opt(hour, minute, second)?.and_utc().timestamp() - offset_seconds(zone)?))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match DateTime::from_timestamp(self.0, 0) {
            Some(time) => f.write_str(&time.to_rfc3339_opts(SecondsFormat::Secs, true)),
            None => write!(f, "{} seconds since 1970", self.0),
        }
    }
}

/// Shape of a zone: `Z`, or a sign with hours and minutes that are not both zero.
fn offset_seconds(zone: &[u8]) -> Option<i64> {
    let (sign, digits) = match zone {
        b"Z" => return Some(0),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let [hours @ 0..=24, minutes @ 0..=59] = pairs(digits)?[..] else { return None };
    Some(sign * i64::from(hours * 3600 + minutes * 60)).filter(|offset| *offset != 0)
}

/// Reads numbers of two decimal digits each.
fn pairs(digits: &[u8]) -> Option<Vec<u32>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(10);
    digits.chunks(2).map(|pair| Some(digit(&pair[0])? * 10 + digit(pair.get(1)?)?)).collect()
}

//! Parses numbers of bytes with a unit: `8GiB`, `500MB`, `1.5G`.
//!
//! The units are those of SI and IEC, as in Kubernetes: `GB` and `G` are 10^9 bytes, `GiB` and `Gi` are
//! 2^30. etcd accepts only numbers without a unit.

use holdfast_api::go::number::NumberFault;

/// Prefixes of units, for ascending powers of 1000 or 1024.
const PREFIXES: [char; 5] = ['k', 'm', 'g', 't', 'p'];

/// Parses a number with a unit. `None`: there is no unit, so the caller must parse the number as etcd does.
pub fn with_unit(text: &str) -> Option<Result<u64, NumberFault>> {
    let lower = text.to_ascii_lowercase();
    let has_unit = !lower.starts_with("0x") && lower.ends_with(|c: char| c.is_ascii_alphabetic());
    has_unit.then(|| parse(&lower))
}

fn parse(lower: &str) -> Result<u64, NumberFault> {
    let number_end = lower.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(lower.len());
    let (number, unit) = lower.split_at(number_end);
    let unit = unit_bytes(unit.trim_start()).ok_or(NumberFault::Syntax)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || number.ends_with('.') || fraction.contains('.') || fraction.len() > 9 {
        return Err(NumberFault::Syntax);
    }
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| NumberFault::Range)?;
    let bytes = digits.checked_mul(unit).ok_or(NumberFault::Range)? / 10u128.pow(fraction.len() as u32);
    u64::try_from(bytes).map_err(|_| NumberFault::Range)
}

fn unit_bytes(unit: &str) -> Option<u128> {
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let mut letters = unit.chars();
    let Some(prefix) = letters.next() else { return Some(1) };
    let power = PREFIXES.iter().position(|known| *known == prefix)? as u32 + 1;
    match letters.as_str() {
        "" => Some(1000u128.pow(power)),
        "i" => Some(1024u128.pow(power)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_may_have_a_unit() {
        for (text, bytes) in [
            ("5b", 5),
            ("2GB", 2_000_000_000),
            ("2G", 2_000_000_000),
            ("8GiB", 8 << 30),
            ("8Gi", 8 << 30),
            ("8 gib", 8 << 30),
            ("1.5GiB", 3 << 29),
            ("100MB", 100_000_000),
        ] {
            assert_eq!(with_unit(text), Some(Ok(bytes)), "{text}");
        }
        for text in ["GB", " 2GB", "2 5GB", "1.GB", ".5G", "1..5G", "2GiBs", "2XB", "-2GB", "x"] {
            assert_eq!(with_unit(text), Some(Err(NumberFault::Syntax)), "{text}");
        }
        for text in ["99999999TB", "99999999999999999999999999999999999999999GB"] {
            assert_eq!(with_unit(text), Some(Err(NumberFault::Range)), "{text}");
        }
        for text in ["", "0", "-1", "0x1f", "1e3", "9223372036854775808"] {
            assert_eq!(with_unit(text), None, "{text}");
        }
    }
}

//! Advice on what to write instead of a value that cannot be parsed.

use holdfast_api::go::duration;

use super::size;
use super::table::{FlagSyntax, ServerFlag};
use super::value::ParsedValue;

/// Flags whose value is a number without its unit. Users often write the unit by mistake. Shape: name, unit,
/// nanoseconds per unit.
const WITHOUT_UNIT: [(&str, &str, i64); 4] = [
    ("heartbeat-interval", "milliseconds", 1_000_000),
    ("election-timeout", "milliseconds", 1_000_000),
    ("auth-token-ttl", "seconds", 1_000_000_000),
    ("self-signed-cert-validity", "years", 365 * 24 * 3_600_000_000_000),
];

/// Returns advice to append to the error, such as `; write 10s`, or an empty text.
pub fn hint(flag: &ServerFlag, text: &str) -> String {
    advice(flag, text).map_or(String::new(), |advice| format!("; {advice}"))
}

fn advice(flag: &ServerFlag, text: &str) -> Option<String> {
    let trimmed = text.trim().trim_matches(['"', '\'']).trim();
    if trimmed != text && !trimmed.is_empty() && ParsedValue::parse(flag.kind, trimmed).is_ok() {
        return Some(format!("write {trimmed}, without spaces or quotes around it"));
    }
    match flag.kind {
        FlagSyntax::Bool => bool_word(trimmed).map(|word| format!("write {word}")),
        FlagSyntax::Duration => duration_text(trimmed),
        FlagSyntax::Int | FlagSyntax::Uint | FlagSyntax::Uint32 => number(flag, trimmed),
        FlagSyntax::Bytes | FlagSyntax::UnsignedBytes => {
            Some("write a number of bytes, or one with a unit, such as 8GiB".to_owned())
        }
        FlagSyntax::Urls | FlagSyntax::Origins => url(flag.kind, trimmed),
        FlagSyntax::OneOf(words) | FlagSyntax::SomeOf(words) => {
            Some(format!("write one of {}", words.join(", ")))
        }
        FlagSyntax::Gates => Some("write Name=true or Name=false, separated by commas".to_owned()),
        FlagSyntax::Text | FlagSyntax::Set | FlagSyntax::List => None,
    }
}

fn bool_word(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "on" | "y" | "enable" | "enabled" => Some(true),
        "false" | "no" | "off" | "n" | "disable" | "disabled" => Some(false),
        _ => None,
    }
}

/// Returns advice for an invalid duration. Go's parser accepts neither days nor numbers without a unit.
fn duration_text(text: &str) -> Option<String> {
    if text.is_empty() {
        return Some("write a time such as 10s".to_owned());
    }
    if text.parse::<u64>().is_ok() {
        return Some(format!("it needs a unit: {text}s, {text}m or {text}ms"));
    }
    let days: Option<u64> = text.strip_suffix(['d', 'D']).and_then(|days| days.parse().ok());
    match days.and_then(|days| days.checked_mul(24)) {
        Some(hours) => Some(format!("write {hours}h")),
        None => Some("write a number with one of the units ns, us, ms, s, m, h, such as 1h30m".to_owned()),
    }
}

fn number(flag: &ServerFlag, text: &str) -> Option<String> {
    if let Some((_, unit, unit_ns)) = WITHOUT_UNIT.iter().find(|(name, ..)| *name == flag.name) {
        let ns = duration::parse_ns(text).ok().filter(|ns| ns % unit_ns == 0);
        return Some(match ns {
            Some(ns) => format!("it is a number of {unit}: write {}", ns / unit_ns),
            None => format!("write a number of {unit}"),
        });
    }
    if flag.name.ends_with("-megabytes") {
        let megabytes = size::with_unit(text)
            .and_then(Result::ok)
            .map(|bytes| bytes >> 20)
            .filter(|megabytes| *megabytes > 0);
        return Some(megabytes.map_or("write a number of megabytes".to_owned(), |megabytes| {
            format!("it is a number of megabytes: write {megabytes}")
        }));
    }
    let may_be_negative = flag.kind == FlagSyntax::Int;
    Some(if may_be_negative { "write a whole number" } else { "write a whole number, 0 or more" }.to_owned())
}

fn url(kind: FlagSyntax, text: &str) -> Option<String> {
    let with_scheme: Vec<String> = text.split(',').map(|part| format!("http://{}", part.trim())).collect();
    let with_scheme = with_scheme.join(",");
    let is_missing = !text.contains("://") && ParsedValue::parse(kind, &with_scheme).is_ok();
    is_missing.then(|| format!("write {with_scheme}, or https://"))
}

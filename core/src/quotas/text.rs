//! The text of the rules.

use std::fmt;
use std::str::FromStr;

use super::{QuotaRules, Rule, Size};

const RULES_MAX: usize = 1024;
/// This leaves room for the name of a group.
const PREFIX_BYTES_MAX: usize = 192;

const UNITS: [(&str, u64); 10] = [
    ("", 1),
    ("B", 1),
    ("kB", 1000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];
const MILLIONTHS_PER_PERCENT: u64 = 10_000;

/// Why a text is not a list of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// From 1.
    pub line: usize,
    /// What is wrong there.
    pub what: String,
}

impl FromStr for QuotaRules {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<QuotaRules, RuleError> {
        let mut rules: Vec<Rule> = Vec::new();
        for (words, line) in text.lines().zip(1..) {
            let words: Vec<&str> =
                words.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            if !words.is_empty() {
                rules.push(read_rule(&words, &rules).map_err(|what| RuleError { line, what })?);
            }
        }

        rules.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        for at in 0..rules.len() {
            rules[at].parent =
                rules[..at].iter().rposition(|other| rules[at].prefix.starts_with(&other.prefix));
        }
        Ok(QuotaRules { rules })
    }
}

fn read_rule(words: &[&str], earlier: &[Rule]) -> Result<Rule, String> {
    let (pattern, size, is_enforced) = match words {
        [pattern, size] => (*pattern, *size, true),
        [pattern, size, "warn"] => (*pattern, *size, false),
        _ => {
            return Err("a rule is a prefix, a size, and optionally `warn`, as in `/jobs/ 100MiB`".to_owned());
        }
    };

    let has_star = pattern.ends_with("*/");
    let prefix = read_prefix(pattern.strip_suffix("*/").unwrap_or(pattern))?;
    if earlier.iter().any(|rule| rule.prefix == prefix && rule.has_star == has_star) {
        return Err(format!("an earlier line has the prefix {pattern:?} too"));
    }
    if earlier.len() == RULES_MAX {
        return Err(format!(
            "there are more than {RULES_MAX} rules; one that ends in `*/` covers many prefixes"
        ));
    }

    let size = read_size(size).ok_or_else(|| {
        format!("{size:?} is not a size above 0 such as 100MiB, a percentage up to 100%, or `none`")
    })?;
    Ok(Rule { prefix, has_star, size, is_enforced, number: earlier.len() as u32 + 1, parent: None })
}

fn read_prefix(text: &str) -> Result<Vec<u8>, String> {
    if text.contains('*') {
        return Err("`*` may only stand at the end of a prefix, as `*/`".to_owned());
    }
    if text.starts_with(['"', '\'']) {
        return Err("a prefix has no quotes, and cannot be empty; write a space as \\x20".to_owned());
    }

    let mut parts = text.split('\\');
    let mut prefix = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.strip_prefix('x').and_then(|rest| rest.get(..2));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        prefix.push(byte.ok_or("a backslash must begin a byte such as \\x20")?);
        prefix.extend(&part.as_bytes()[3..]);
    }

    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(format!("the prefix is longer than {PREFIX_BYTES_MAX} bytes"));
    }
    Ok(prefix)
}

fn read_size(text: &str) -> Option<Size> {
    if text == "none" {
        return Some(Size::Unlimited);
    }
    if let Some(percent) = text.strip_suffix('%') {
        let parts = multiply(percent, MILLIONTHS_PER_PERCENT)?;
        return (parts <= 100 * MILLIONTHS_PER_PERCENT).then_some(Size::Millionths(parts));
    }

    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let is_meant = |name: &str| name.eq_ignore_ascii_case(unit) || name.strip_suffix('B') == Some(unit);
    let (_, unit_bytes) = UNITS.iter().find(|(name, _)| is_meant(name))?;
    multiply(number, *unit_bytes).map(Size::Bytes)
}

/// `None`: it is not a decimal number, or the product is 0 or too large.
fn multiply(decimal: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    Some(digits.checked_mul(factor)? / divisor).filter(|product| *product > 0)
}

/// Reading this text gives equal rules.
impl fmt::Display for QuotaRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rules: Vec<&Rule> = self.rules.iter().collect();
        rules.sort_by_key(|rule| rule.number);
        rules.iter().try_for_each(|rule| writeln!(f, "{rule}"))
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in &self.prefix {
            if byte.is_ascii_graphic() && !b"*#\\\"'".contains(byte) {
                write!(f, "{}", char::from(*byte))?;
            } else {
                write!(f, "\\x{byte:02x}")?;
            }
        }

        f.write_str(if self.has_star { "*/ " } else { " " })?;
        match self.size {
            Size::Unlimited => f.write_str("none")?,
            Size::Bytes(bytes) => write!(f, "{bytes}")?,
            Size::Millionths(parts) => {
                write!(f, "{}.{:04}%", parts / MILLIONTHS_PER_PERCENT, parts % MILLIONTHS_PER_PERCENT)?
            }
        }
        f.write_str(if self.is_enforced { "" } else { " warn" })
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.what)
    }
}

impl std::error::Error for RuleError {}

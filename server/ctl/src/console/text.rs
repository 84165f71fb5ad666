//! Keys and values as text that shows each of their bytes.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Deref;

use holdfast_api::go::quote::unquote_prefix;
use serde::Deserialize;

use crate::screen::plain;

/// Length of the part of a value that a list shows.
const EXCERPT_BYTES: usize = 160;
/// How much of an excerpt comes before the first difference.
const CONTEXT_BYTES: usize = 40;

/// The bytes of a key or a name, which the page sends in the form of `escaped`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct EscapedName(pub Vec<u8>);

impl TryFrom<String> for EscapedName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<EscapedName, Self::Error> {
        match unquote_prefix(&format!("\"{}\"", text.replace('"', "\\\""))) {
            Some((bytes, "")) => Ok(EscapedName(bytes)),
            _ => Err(r"a backslash starts an escape such as \n or \xff; write \\ for the backslash itself"),
        }
    }
}

impl Deref for EscapedName {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Escapes backslashes, invisible characters and invalid UTF-8 as Go does. Different bytes have different texts.
pub fn escaped(bytes: &[u8]) -> String {
    plain(bytes).replace("\\\"", "\"")
}

/// A short text by which this process recognizes what it has shown.
pub fn digest_of(shown: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    shown.hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// The part of a value around its first difference from `other`.
pub fn excerpt(value: &[u8], other: &[u8]) -> String {
    let equal_bytes = value.iter().zip(other).take_while(|(own, other)| own == other).count();
    let is_far = equal_bytes > EXCERPT_BYTES - CONTEXT_BYTES && value != other;
    let start = if is_far { character_start(value, equal_bytes - CONTEXT_BYTES) } else { 0 };
    let end = character_start(value, value.len().min(start + EXCERPT_BYTES));
    let dots = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{}{}", dots(start > 0), escaped(&value[start..end]), dots(end < value.len()))
}

/// Moves an index back to the start of its character, if the value is UTF-8 there.
fn character_start(value: &[u8], index: usize) -> usize {
    let is_start = |index: &usize| !matches!(value.get(*index), Some(0x80..0xc0));
    (index.saturating_sub(3)..=index).rev().find(is_start).unwrap_or(index)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;

    use super::*;

    #[test]
    fn each_key_returns_from_the_page_unchanged() {
        let parts: [&[u8]; 10] =
            [b"\\", b"\"", b"'", b"x41", b"n", b"\n", b"\0", b"\xff", "é".as_bytes(), "\u{202e}".as_bytes()];
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let key = [(); 5].map(|()| *parts.choose(&mut rng).expect("there are parts")).concat();
            assert_eq!(EscapedName::try_from(escaped(&key)).map(|name| name.0), Ok(key));
        }
        assert_eq!(escaped("\"a\"\u{202e}\\".as_bytes()), r#""a"\u202e\\"#);
        assert!(EscapedName::try_from(r"C:\dir".to_owned()).is_err());
    }

    #[test]
    fn an_excerpt_shows_the_first_difference_in_whole_characters() {
        let value = |middle: &str| format!("{0}{middle}{0}", "€".repeat(200)).into_bytes();
        assert_eq!(excerpt(&value("a"), &value("b")), format!("…{}a{}…", "€".repeat(14), "€".repeat(39)));
        assert_eq!(excerpt(&value("a"), b""), format!("{}…", "€".repeat(53)));
        assert_eq!(excerpt(b"short", b"shore"), "short");
    }
}

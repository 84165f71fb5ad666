//! Reads text files that people write, in the encodings in which editors and shells save them.
//!
//! Source: YAML 1.2 §5.2, which recognizes UTF-16 by a byte order mark, or by the zero byte of a first ASCII character.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::go::system::error_text;
use thiserror::Error;

/// Longer files are refused. They are a mistake, such as the path of a backup or of a device.
const FILE_MIB_MAX: u64 = 16;

/// Why a file cannot be read as text.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TextFileError {
    #[error("open {path}: {}", error_text(error))]
    Open { path: String, error: std::io::Error },
    #[error("{path}:{line}: the file is not UTF-8 or UTF-16; save it as UTF-8")]
    Encoding { path: String, line: usize },
    #[error("{path}: the file is longer than {FILE_MIB_MAX} MiB")]
    TooLong { path: String },
    #[error("{path}: {reason}")]
    Refused { path: String, reason: &'static str },
}

/// Returns the text of a file in UTF-8 or UTF-16, without a byte order mark.
pub fn read(file: &Path) -> Result<String, TextFileError> {
    let path = || file.display().to_string();
    let bytes_max = FILE_MIB_MAX << 20;
    let mut bytes = Vec::new();
    let length = File::open(file).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    if length.map_err(|error| TextFileError::Open { path: path(), error })? as u64 > bytes_max {
        return Err(TextFileError::TooLong { path: path() });
    }
    decode(&bytes).map_err(|line| TextFileError::Encoding { path: path(), line })
}

/// Errors: the line of the first invalid character, counted from 1.
fn decode(bytes: &[u8]) -> Result<String, usize> {
    let (mut text, is_whole) = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16_prefix(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16_prefix(bytes, u16::from_be_bytes),
        _ => {
            let prefix = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            (prefix.to_owned(), prefix.len() == bytes.len())
        }
    };
    // Zeros are valid characters, but they show a file in UTF-32 or one that is no text.
    if let Some(end) = text.find('\0').or((!is_whole).then_some(text.len())) {
        return Err(1 + text[..end].matches('\n').count());
    }
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

/// Returns the text before the first invalid character, and whether that is the whole text.
fn utf16_prefix(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (String, bool) {
    let units = bytes.as_chunks().0.iter().copied().map(unit);
    let prefix: String = char::decode_utf16(units).map_while(Result::ok).collect();
    let is_whole = 2 * prefix.encode_utf16().count() == bytes.len();
    (prefix, is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name: m1\r\n# Zürich 🗄\r\n";

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn all_encodings_give_the_same_text() {
        for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            for bytes in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
            }
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn endless_file_is_refused() {
        let error = read(Path::new("/dev/zero")).expect_err("it has no end");
        assert_eq!(error.to_string(), "/dev/zero: the file is longer than 16 MiB");
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        assert_eq!(decode(b"name: m1\n# Z\xfcrich\n"), Err(2), "Latin-1");
        assert_eq!(decode(b"\xff\xfe\0\0n\0\0\0"), Err(1), "UTF-32");
        assert_eq!(decode(b"\0\0\xfe\xff\0\0\0n"), Err(1), "UTF-32");
        let whole = utf16(TEXT, u16::to_le_bytes);
        assert_eq!(decode(&whole[..whole.len() - 1]), Err(2), "half of a unit");
        assert_eq!(decode(&whole[..whole.len() - 6]), Err(2), "half of a surrogate pair");
    }
}

//! Reads text in the encodings in which editors and shells save it: UTF-8, or UTF-16 with a byte order mark.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use thiserror::Error;

use crate::go::system::error_text;

/// Longer files are refused. They are a mistake, such as the path of a backup or of a device.
const FILE_MIB_MAX: u64 = 16;

/// Why a file cannot be read as text.
#[derive(Debug, Error)]
pub enum TextFileError {
    #[error("open {path}: {}", error_text(error))]
    Open { path: String, error: io::Error },
    #[error("{path}:{line}: the file is not UTF-8, or UTF-16 with a byte order mark; save it as UTF-8")]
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
    let (text, _, has_errors) = UTF_8.decode(bytes);

    // Zeros are valid characters, but they show a file in another encoding, or one that is no text.
    let is_invalid = |it| it == '\0' || (has_errors && it == char::REPLACEMENT_CHARACTER);
    match text.split_once(is_invalid) {
        Some((before, _)) => Err(1 + before.matches('\n').count()),
        None => Ok(text.into_owned()),
    }
}

/// Decodes input that is read line by line, because it is long or is still being typed.
pub struct LineDecoder {
    /// `None`: the input has ended, or is no text.
    decoder: Option<Decoder>,
    /// What is decoded, and has not been returned.
    text: String,
}

impl Default for LineDecoder {
    fn default() -> LineDecoder {
        LineDecoder { decoder: Some(UTF_8.new_decoder()), text: String::new() }
    }
}

impl LineDecoder {
    /// Returns the next line with its line break, or an empty text at the end. Of UTF-8, it takes no later byte.
    ///
    /// Errors: `InvalidData` if the input is no text, or those of the input.
    pub fn read_line(&mut self, mut input: impl BufRead) -> io::Result<String> {
        while !self.text.contains('\n')
            && let Some(mut decoder) = self.decoder.take()
        {
            let mut bytes = Vec::new();
            input.read_until(b'\n', &mut bytes)?;
            let is_last = !bytes.ends_with(b"\n");

            let length_max = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
            self.text.reserve(length_max.expect("the bytes fit into memory"));
            let (result, _) = decoder.decode_to_string_without_replacement(&bytes, &mut self.text, is_last);
            if result != DecoderResult::InputEmpty {
                self.text.clear();
                let why = "the input is not UTF-8, or UTF-16 with a byte order mark; save it as UTF-8";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }

            if !is_last {
                self.decoder = Some(decoder);
            }
        }

        let end = self.text.find('\n').map_or(self.text.len(), |at| at + 1);
        let rest = self.text.split_off(end);
        Ok(std::mem::replace(&mut self.text, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In UTF-16, one byte of `Ċ` is that of a line break.
    const TEXT: &str = "name: m1\r\n\n# Ċ \u{fffd} 🗄\r\n";

    fn utf16(bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{TEXT}").encode_utf16().flat_map(bytes_of).collect()
    }

    fn lines(mut bytes: &[u8]) -> io::Result<Vec<String>> {
        let mut decoder = LineDecoder::default();
        (0..5).map(|_| decoder.read_line(&mut bytes)).collect()
    }

    #[test]
    fn all_encodings_give_the_same_text() {
        let marked = format!("\u{feff}{TEXT}").into_bytes();
        let expected: Vec<&str> = TEXT.split_inclusive('\n').chain(["", ""]).collect();

        for bytes in [TEXT.into(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
            assert_eq!(lines(&bytes).expect("it is text"), expected, "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn line_leaves_the_following_bytes_to_other_readers() {
        let mut input = &b"\n\xff value"[..];

        assert_eq!(LineDecoder::default().read_line(&mut input).expect("it is text"), "\n");
        assert_eq!(input, b"\xff value");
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
        assert_eq!(decode(b"n\0"), Err(1), "UTF-16 without a mark");

        let whole = utf16(u16::to_le_bytes);
        assert_eq!(decode(&whole[..whole.len() - 6]), Err(3), "half of a surrogate pair");
        assert_eq!(decode(&whole[..whole.len() - 1]), Err(3), "half of a unit");
        for bytes in [b"Z\xfcrich\n", &whole[..whole.len() - 6], &whole[..whole.len() - 1]] {
            assert_eq!(lines(bytes).expect_err("it is no text").kind(), io::ErrorKind::InvalidData);
        }
    }
}

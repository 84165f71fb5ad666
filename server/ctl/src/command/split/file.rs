//! The file with the changes of the side that goes.
//!
//! Shape: lines of JSON. The first is the header, and the last has the SHA-256 of all others. Between them is a line
//! for each key, in the order of the keys.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::go::system::error_text;
use holdfast_api::text_file::LineDecoder;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::log::Digest;

const FORMAT: u32 = 1;

/// No line is read beyond this, so that another kind of file does not fill the memory.
const LINE_BYTES_MAX: u64 = 1 << 28;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    HoldfastSplit { format: u32 },
    Sides(ChangesHeader),
    Change(SavedChange),
    Sha256(String),
}

/// What identifies the side that stays, and what the changes do not include.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChangesHeader {
    pub description: String,
    pub cluster_id: u64,
    pub member_ids: Vec<u64>,
    pub going_member_ids: Vec<u64>,
    pub revision: i64,
    /// Its last change. `None`: it has none.
    pub mark: Option<SideMark>,
    /// Sentences about users and roles, and about what the comparison may lack.
    pub notes: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SideMark {
    pub key: Text,
    pub revision: i64,
    /// `None`: a deletion.
    pub digest: Option<Digest>,
}

/// The last change of a key on the side that goes.
#[derive(Serialize, Deserialize)]
pub struct SavedChange {
    pub key: Text,
    /// `None`: a deletion.
    pub value: Option<Text>,
    /// The lease that the key has, or had before its deletion.
    pub lease: i64,
    pub is_conflict: bool,
    /// A compaction hides whether the side that goes has made this change at all.
    pub is_in_doubt: bool,
}

/// Bytes, which are written as they are if they are UTF-8.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Encoded", try_from = "Encoded")]
pub struct Text(pub Vec<u8>);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Encoded {
    Plain(String),
    Binary { base64: String },
}

impl From<Text> for Encoded {
    fn from(text: Text) -> Encoded {
        let binary =
            |error: std::string::FromUtf8Error| Encoded::Binary { base64: STANDARD.encode(error.as_bytes()) };
        String::from_utf8(text.0).map_or_else(binary, Encoded::Plain)
    }
}

impl TryFrom<Encoded> for Text {
    type Error = base64::DecodeError;

    fn try_from(encoded: Encoded) -> Result<Text, Self::Error> {
        match encoded {
            Encoded::Plain(text) => Ok(Text(text.into_bytes())),
            Encoded::Binary { base64 } => STANDARD.decode(base64).map(Text),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ChangesFileError {
    #[error("{}", error_text(.0))]
    Io(#[from] io::Error),
    #[error("it is not a file of `split save`")]
    NoHeader,
    #[error("it has the format {0} of a later release; use that release")]
    LaterFormat(u32),
    #[error("line {0} is damaged")]
    Line(usize),
    #[error("the file is incomplete")]
    Cut,
    #[error("the file is damaged or was edited: its checksum is wrong")]
    Checksum,
}

/// A file that only its owner can read, and that gets its name when it is complete.
pub struct ChangesWriter {
    file: BufWriter<NamedTempFile>,
    hash: Context,
}

impl ChangesWriter {
    pub fn create(path: &Path, header: ChangesHeader) -> io::Result<ChangesWriter> {
        let file = BufWriter::new(NamedTempFile::new_in(directory_of(path))?);
        let mut writer = ChangesWriter { file, hash: Context::new(&SHA256) };
        writer.write(&Line::HoldfastSplit { format: FORMAT })?;
        writer.write(&Line::Sides(header))?;
        Ok(writer)
    }

    pub fn add(&mut self, change: SavedChange) -> io::Result<()> {
        self.write(&Line::Change(change))
    }

    pub fn finish(mut self, path: &Path) -> io::Result<()> {
        self.write(&Line::Sha256(hex(&self.hash)))?;
        let file = self.file.into_inner()?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        File::open(directory_of(path))?.sync_all()
    }

    fn write(&mut self, line: &Line) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(line)?;
        bytes.push(b'\n');
        self.hash.update(&bytes);
        self.file.write_all(&bytes)
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn hex(hash: &Context) -> String {
    hash.clone().finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads and checks a whole file.
pub fn read(path: &Path) -> Result<(ChangesHeader, Vec<SavedChange>), ChangesFileError> {
    let mut file = BufReader::new(File::open(path)?);
    let mut hash = Context::new(&SHA256);
    let mut header = None;
    let mut changes: Vec<SavedChange> = Vec::new();

    let mut decoder = LineDecoder::default();
    let mut number = 0;
    loop {
        number += 1;
        let line = match decoder.read_line(file.by_ref().take(LINE_BYTES_MAX)) {
            Ok(line) => line,
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error.into()),
            Err(_) if number == 1 => return Err(ChangesFileError::NoHeader),
            Err(_) if file.fill_buf()?.is_empty() => return Err(ChangesFileError::Cut),
            Err(_) => return Err(ChangesFileError::Line(number)),
        };
        let follows =
            |change: &SavedChange| changes.last().map_or(&[][..], |last| &last.key.0) < &change.key.0[..];

        match (number, serde_json::from_str(&line)) {
            (1, Ok(Line::HoldfastSplit { format: FORMAT })) => {}
            (1, Ok(Line::HoldfastSplit { format })) => return Err(ChangesFileError::LaterFormat(format)),
            (1, _) => return Err(ChangesFileError::NoHeader),
            (2, Ok(Line::Sides(sides))) => header = Some(sides),
            (3.., Ok(Line::Change(change))) if follows(&change) => changes.push(change),
            (3.., Ok(Line::Sha256(sum))) => {
                let is_intact =
                    sum == hex(&hash) && decoder.read_line(file.take(1)).is_ok_and(|rest| rest.is_empty());
                return Ok((header.filter(|_| is_intact).ok_or(ChangesFileError::Checksum)?, changes));
            }
            _ if !line.ends_with('\n') => return Err(ChangesFileError::Cut),
            _ => return Err(ChangesFileError::Line(number)),
        }
        hash.update(line.as_bytes());
    }
}

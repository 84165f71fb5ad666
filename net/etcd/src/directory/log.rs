//! Reads the records of etcd's log.
//!
//! Shape: each record has a length of eight bytes, little endian, whose top byte gives the padding, and a `LogRecord`.
//! Its CRC-32C covers the data of all records so far, also in earlier segments. The rest of a segment is filled with
//! zeros.
//!
//! Source: etcd 3.7.4 server/storage/wal/decoder.go, wal.go (ReadAll).

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;

use super::Unusable;
use super::messages::{Entry, HardState, LogRecord, Metadata, SnapshotMark};
use crate::is_position;

pub(super) const LENGTH_BYTES: u64 = 8;

/// Is added to the number of padding bytes in the top byte of a length.
pub(super) const PADDED: u8 = 0x80;

/// A longer record cannot be a request to etcd.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// A disk writes a sector completely or not at all.
const SECTOR_BYTES: u64 = 512;

pub(super) mod kind {
    pub const METADATA: i64 = 1;
    pub const ENTRY: i64 = 2;
    pub const HARD_STATE: i64 = 3;
    /// Repeats the checksum at the beginning of a segment.
    pub const CRC: i64 = 4;
    pub const SNAPSHOT: i64 = 5;
}

pub enum EtcdLogRecord {
    Metadata(Metadata),
    /// It replaces all earlier entries from its index on.
    Entry(Entry),
    HardState(HardState),
    Snapshot(SnapshotMark),
}

/// Whether a file with this name is a segment of etcd's log: it has two numbers of 16 hexadecimal digits each.
pub fn is_segment(name: &str) -> bool {
    let is_number = |part: &str| part.len() == 16 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let numbers = name.strip_suffix(".wal").and_then(|stem| stem.split_once('-'));
    numbers.is_some_and(|(sequence, index)| is_number(sequence) && is_number(index))
}

/// Visits all records in order. As in etcd, an incomplete write at the end of the last segment ends the log.
pub fn for_each(
    dir: &Path,
    visit: &mut dyn FnMut(EtcdLogRecord) -> Result<(), Unusable>,
) -> Result<(), Unusable> {
    let paths = segments(dir).map_err(Unusable::read(dir))?;
    // The first segment that remains supplies the checksum of those that etcd has removed.
    let mut crc = None;
    for path in &paths {
        let mut segment = Segment::open(path).map_err(Unusable::read(path))?;
        loop {
            let offset = segment.offset;
            match segment.next(&mut crc).map_err(Unusable::read(path))? {
                Next::Record(record) => visit(record)?,
                Next::Checksum => {}
                Next::End => break,
                Next::Torn if Some(path) == paths.last() => break,
                Next::Torn | Next::Damaged => {
                    return Err(Unusable::DamagedLog { path: path.clone(), offset });
                }
            }
        }
    }
    Ok(())
}

fn segments(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.file_name().is_some_and(|name| is_segment(&name.to_string_lossy())));
    paths.sort();
    Ok(paths)
}

struct Segment {
    file: BufReader<File>,
    /// That of the next record.
    offset: u64,
    len: u64,
}

enum Next {
    Record(EtcdLogRecord),
    Checksum,
    End,
    /// A part of the record has not been written.
    Torn,
    Damaged,
}

impl Segment {
    fn open(path: &Path) -> io::Result<Segment> {
        let file = File::open(path)?;
        Ok(Segment { len: file.metadata()?.len(), file: BufReader::with_capacity(1 << 20, file), offset: 0 })
    }

    fn next(&mut self, crc: &mut Option<u32>) -> io::Result<Next> {
        if self.len - self.offset < LENGTH_BYTES {
            return Ok(if self.offset == self.len { Next::End } else { Next::Torn });
        }
        let mut length = [0; LENGTH_BYTES as usize];
        self.file.read_exact(&mut length)?;
        if length == [0; LENGTH_BYTES as usize] {
            return Ok(Next::End);
        }
        let top_byte = std::mem::take(&mut length[7]);
        let padding_bytes = if top_byte >= PADDED { u64::from(top_byte % 8) } else { 0 };
        let record_bytes = u64::from_le_bytes(length);
        let start = self.offset + LENGTH_BYTES;
        if record_bytes + padding_bytes > self.len - start {
            return Ok(if record_bytes > RECORD_BYTES_MAX { Next::Damaged } else { Next::Torn });
        }
        let mut bytes = vec![0; (record_bytes + padding_bytes) as usize];
        self.file.read_exact(&mut bytes)?;
        self.offset = start + bytes.len() as u64;
        let bytes = Bytes::from(bytes);
        Ok(match decode(bytes.slice(..record_bytes as usize), crc) {
            Some(next) => next,
            None if has_empty_sector(&bytes, start) => Next::Torn,
            None => Next::Damaged,
        })
    }
}

/// `None`: the record is not valid.
fn decode(bytes: Bytes, crc: &mut Option<u32>) -> Option<Next> {
    let LogRecord { kind, crc: recorded, data } = LogRecord::decode(bytes).ok()?;
    if kind == kind::CRC {
        return (*crc.get_or_insert(recorded) == recorded).then_some(Next::Checksum);
    }
    if crc32c::crc32c_append(crc.replace(recorded)?, &data) != recorded {
        return None;
    }
    let record = match kind {
        kind::METADATA => EtcdLogRecord::Metadata(Message::decode(data).ok()?),
        kind::ENTRY => EtcdLogRecord::Entry(Message::decode(data).ok()?),
        kind::HARD_STATE => EtcdLogRecord::HardState(Message::decode(data).ok()?),
        kind::SNAPSHOT => EtcdLogRecord::Snapshot(Message::decode(data).ok()?),
        _ => return None,
    };
    let positions = match &record {
        EtcdLogRecord::Metadata(_) => [0; 2],
        EtcdLogRecord::Entry(Entry { index, term, .. })
        | EtcdLogRecord::HardState(HardState { commit: index, term, .. })
        | EtcdLogRecord::Snapshot(SnapshotMark { index, term, .. }) => [*index, *term],
    };
    positions.iter().all(is_position).then_some(Next::Record(record))
}

/// Whether the part of `bytes` in some sector contains only zeros. `offset`: that of the first byte in its file.
fn has_empty_sector(bytes: &[u8], offset: u64) -> bool {
    let (first, rest) = bytes.split_at(bytes.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize));
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES as usize));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

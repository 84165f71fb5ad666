//! The format of a checkpoint file.
//!
//! Shape (little-endian): header `magic 8 | version u32 | features u32 | cluster u64 | member u64 | index u64 | term
//! u64 | crc u32`; records `len u32 | kind u8 | crc u32 | bytes`, whose crc covers length, kind and bytes; at the end a
//! record of kind 255, `records u64 | index u64 | crc u32`, with the CRC32C of everything before it.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::base::{ClusterId, LogIndex, MemberId, Term};
use crate::byte_queue::ByteQueue;
use crate::wal::Identity;

const MAGIC: &[u8; 8] = b"HFASTCKP";
/// Version of this format. Files with a higher version are refused.
const VERSION: u32 = 1;
const HEADER_LEN: usize = 52;
pub(super) const RECORD_HEADER_LEN: usize = 9;
/// Longest valid record. A longer length means damage.
const RECORD_LEN_MAX: u32 = 1 << 30;
/// Kind of the footer. `snapshot` defines the other kinds.
const FOOTER: u8 = 255;
const FOOTER_LEN: usize = 20;

/// The member whose state this is, and the last log entry that it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointHeader {
    pub identity: Identity,
    pub index: LogIndex,
    pub term: Term,
}

/// A record whose checksum is correct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointRecord {
    pub kind: u8,
    pub bytes: Bytes,
}

/// Why a file is not a valid checkpoint, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Foreign,
    NewerVersion {
        version: u32,
    },
    UnknownFeatures {
        features: u32,
    },
    HeaderDamaged,
    RecordDamaged {
        offset: u64,
    },
    FooterDamaged {
        offset: u64,
    },
    /// The file ends before its footer.
    Shortened {
        offset: u64,
    },
    /// A record has a correct checksum, but invalid contents.
    Content {
        what: &'static str,
        offset: u64,
    },
    /// There are bytes after the footer.
    TooLong {
        offset: u64,
    },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Foreign => write!(f, "not a checkpoint of this program (no magic)"),
            Fault::NewerVersion { version } => {
                write!(
                    f,
                    "its version {version} is newer than {VERSION}, the newest that this program supports"
                )
            }
            Fault::UnknownFeatures { features } => {
                write!(f, "it needs features {features:#x} that this program does not support")
            }
            Fault::HeaderDamaged => write!(f, "its header is damaged (checksum)"),
            Fault::RecordDamaged { offset } => {
                write!(f, "the record at offset {offset} is damaged (checksum)")
            }
            Fault::FooterDamaged { offset } => {
                write!(f, "the footer at offset {offset} does not match the file")
            }
            Fault::Shortened { offset } => write!(f, "the file ends inside the record at offset {offset}"),
            Fault::Content { what, offset } => {
                write!(f, "the record at offset {offset} cannot be read: {what}")
            }
            Fault::TooLong { offset } => write!(f, "bytes follow the footer at offset {offset}"),
        }
    }
}

/// Encodes a checkpoint in chunks.
#[derive(Debug)]
pub struct CheckpointEncoder {
    index: LogIndex,
    records: u64,
    crc: u32,
}

impl CheckpointEncoder {
    /// Starts a checkpoint in `out`.
    pub fn begin(header: &CheckpointHeader, out: &mut BytesMut) -> CheckpointEncoder {
        let start = out.len();
        out.put_slice(MAGIC);
        out.put_u32_le(VERSION);
        out.put_u32_le(0);
        out.put_u64_le(header.identity.cluster_id.0);
        out.put_u64_le(header.identity.member_id.0);
        out.put_u64_le(header.index.0);
        out.put_u64_le(header.term.0);
        let crc = crc32c::crc32c(&out[start..]);
        out.put_u32_le(crc);
        assert_eq!(out.len() - start, HEADER_LEN);
        CheckpointEncoder { index: header.index, records: 0, crc: crc32c::crc32c(&out[start..]) }
    }

    /// Adds a record.
    pub fn record(&mut self, kind: u8, bytes: &[u8], out: &mut BytesMut) {
        assert_ne!(kind, FOOTER, "the footer is written by `finish`");
        self.put(kind, bytes, out);
        self.records += 1;
    }

    /// Adds the footer.
    pub fn finish(&mut self, out: &mut BytesMut) {
        let mut footer = [0; FOOTER_LEN];
        let mut fields = &mut footer[..];
        fields.put_u64_le(self.records);
        fields.put_u64_le(self.index.0);
        fields.put_u32_le(self.crc);
        self.put(FOOTER, &footer, out);
    }

    fn put(&mut self, kind: u8, bytes: &[u8], out: &mut BytesMut) {
        let len = u32::try_from(bytes.len()).expect("records are much shorter than 4 GiB");
        assert!(len <= RECORD_LEN_MAX);
        let start = out.len();
        out.put_u32_le(len);
        out.put_u8(kind);
        out.put_u32_le(record_crc(len, kind, bytes));
        out.put_slice(bytes);
        self.crc = crc32c::crc32c_append(self.crc, &out[start..]);
    }
}

fn record_crc(len: u32, kind: u8, bytes: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&len.to_le_bytes()), &[kind]);
    crc32c::crc32c_append(crc, bytes)
}

/// Decodes a checkpoint that is read in chunks of any size.
#[derive(Debug, Default)]
pub struct CheckpointDecoder {
    pending: ByteQueue,
    header: Option<CheckpointHeader>,
    offset: u64,
    records: u64,
    crc: u32,
    is_finished: bool,
}

impl CheckpointDecoder {
    pub fn new() -> CheckpointDecoder {
        CheckpointDecoder::default()
    }

    /// Reads the next bytes of the file. `take` receives each complete record, in order.
    pub fn feed(
        &mut self,
        bytes: &[u8],
        take: &mut dyn FnMut(CheckpointRecord) -> Result<(), &'static str>,
    ) -> Result<(), Fault> {
        self.feed_at(Bytes::copy_from_slice(bytes), &mut |record, _| take(record))
    }

    /// Reads the next bytes of the file without copying them. `take` receives each complete record with its offset.
    pub fn feed_at(
        &mut self,
        bytes: Bytes,
        take: &mut dyn FnMut(CheckpointRecord, u64) -> Result<(), &'static str>,
    ) -> Result<(), Fault> {
        self.pending.push(bytes);
        if self.header.is_none() {
            let Some(head) = self.pending.peek(HEADER_LEN) else { return Ok(()) };
            self.pending.skip(HEADER_LEN);
            self.header = Some(decode_header(&head)?);
            self.crc = crc32c::crc32c(&head);
            self.offset = HEADER_LEN as u64;
        }
        while let Some(record) = self.next_record()? {
            let at = self.offset;
            self.offset += (RECORD_HEADER_LEN + record.bytes.len()) as u64;
            if self.is_finished {
                return Err(Fault::TooLong { offset: at });
            }
            if record.kind == FOOTER {
                self.check_footer(&record.bytes, at)?;
                self.is_finished = true;
            } else {
                self.records += 1;
                take(record, at).map_err(|what| Fault::Content { what, offset: at })?;
            }
        }
        Ok(())
    }

    /// The header, once it has been read and its checksum is correct.
    pub fn header(&self) -> Option<CheckpointHeader> {
        self.header
    }

    /// The header of a file that was read completely. Errors: the file is not complete.
    pub fn finish(self) -> Result<CheckpointHeader, Fault> {
        match self.header {
            Some(_) if self.is_finished && !self.pending.is_empty() => {
                Err(Fault::TooLong { offset: self.offset })
            }
            Some(header) if self.is_finished => Ok(header),
            _ => Err(Fault::Shortened { offset: self.offset }),
        }
    }

    fn next_record(&mut self) -> Result<Option<CheckpointRecord>, Fault> {
        let Some(mut head) = self.pending.peek(RECORD_HEADER_LEN) else { return Ok(None) };
        let len = head.get_u32_le();
        let kind = head.get_u8();
        let crc = head.get_u32_le();
        let damaged = Fault::RecordDamaged { offset: self.offset };
        if len > RECORD_LEN_MAX {
            return Err(damaged);
        }
        let Some(mut record) = self.pending.peek(RECORD_HEADER_LEN + len as usize) else { return Ok(None) };
        if record_crc(len, kind, &record[RECORD_HEADER_LEN..]) != crc {
            return Err(damaged);
        }
        if kind != FOOTER {
            self.crc = crc32c::crc32c_append(self.crc, &record);
        }
        self.pending.skip(record.len());
        record.advance(RECORD_HEADER_LEN);
        Ok(Some(CheckpointRecord { kind, bytes: record }))
    }

    fn check_footer(&self, mut footer: &[u8], offset: u64) -> Result<(), Fault> {
        let header = self.header.expect("read before any record");
        let matches = footer.len() == FOOTER_LEN
            && footer.get_u64_le() == self.records
            && footer.get_u64_le() == header.index.0
            && footer.get_u32_le() == self.crc;
        if matches { Ok(()) } else { Err(Fault::FooterDamaged { offset }) }
    }
}

fn decode_header(bytes: &[u8]) -> Result<CheckpointHeader, Fault> {
    let (checked, mut crc) = bytes.split_at(HEADER_LEN - 4);
    let mut fields = checked;
    let mut magic = [0; 8];
    fields.copy_to_slice(&mut magic);
    if &magic != MAGIC {
        return Err(Fault::Foreign);
    }
    if crc32c::crc32c(checked) != crc.get_u32_le() {
        return Err(Fault::HeaderDamaged);
    }
    let version = fields.get_u32_le();
    let features = fields.get_u32_le();
    if version > VERSION {
        return Err(Fault::NewerVersion { version });
    }
    if features != 0 {
        return Err(Fault::UnknownFeatures { features });
    }
    let cluster_id = ClusterId(fields.get_u64_le());
    let member_id = MemberId(fields.get_u64_le());
    let (index, term) = (LogIndex(fields.get_u64_le()), Term(fields.get_u64_le()));
    Ok(CheckpointHeader { identity: Identity { cluster_id, member_id }, index, term })
}

//! The stamps of up to 128 revisions, in a few bytes each.
//!
//! A block depends on no other data, so authors need no table that would have to be kept small.
//!
//! Shape: one row for each revision, ascending. A row begins with a short number: its *source* and three flags. A
//! source is a cause, a user and a host. The first row that has it defines it. Then follow the parts that differ from
//! the previous row: the number of skipped revisions, the milliseconds since, and the port. A lease ends the row.

use std::ops::Range;

use super::author::{put_text, take_name};
use super::{Author, Cause, ClientAddress, StampedClient};
use crate::base::{LeaseId, Revision};
use crate::codec::{DecodeError, put_short, take, take_short};

pub(super) const ROWS_MAX: u32 = 128;

mod flag {
    pub const SKIPS_REVISIONS: u64 = 1;
    pub const HAS_TIME: u64 = 2;
    pub const HAS_PORT: u64 = 4;
    pub const BITS: u32 = 3;
}

/// Numbers on disk. They are never reused.
mod cause {
    pub const REQUEST: u8 = 0;
    pub const REVOCATION: u8 = 1;
    pub const EXPIRY: u8 = 2;
}

/// The stamp of a revision, as it was logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub revision: Revision,
    pub unix_ms: i64,
    pub author: Author,
}

impl Row {
    /// A block with only this row.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = BlockWriter::default();
        writer.push(self.revision, self.unix_ms, &self.author);
        writer.bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Source<Name> {
    /// An address with port 0.
    host: Option<ClientAddress>,
    cause: u8,
    user: Name,
}

/// What a row takes from the previous one.
#[derive(Clone, Copy, Debug, Default)]
struct Previous {
    revision: Revision,
    unix_ms: i64,
    port: u16,
}

/// A block that receives rows.
#[derive(Debug, Default)]
pub(super) struct BlockWriter {
    pub bytes: Vec<u8>,
    pub row_count: u32,
    /// The revision of the first row.
    pub first: Revision,
    /// Each name is a range of `bytes`.
    sources: Vec<Source<Range<usize>>>,
    previous: Previous,
}

impl BlockWriter {
    pub fn push(&mut self, revision: Revision, unix_ms: i64, Author { cause, client }: &Author) {
        assert!(revision > self.previous.revision, "revisions ascend");
        if self.row_count == 0 {
            self.first = revision;
        }
        self.row_count += 1;

        let (cause, lease) = match *cause {
            Cause::Request => (cause::REQUEST, None),
            Cause::Revocation(lease) => (cause::REVOCATION, Some(lease)),
            Cause::Expiry(lease) => (cause::EXPIRY, Some(lease)),
        };
        let port = client.address.map_or(self.previous.port, ClientAddress::port);
        let previous = std::mem::replace(&mut self.previous, Previous { revision, unix_ms, port });
        let skipped_count = revision.since(previous.revision) - 1;

        let flags = (u64::from(skipped_count > 0) * flag::SKIPS_REVISIONS)
            | (u64::from(unix_ms != previous.unix_ms) * flag::HAS_TIME)
            | (u64::from(port != previous.port) * flag::HAS_PORT);
        self.begin_row(cause, client, flags);

        if flags & flag::SKIPS_REVISIONS != 0 {
            put_short(&mut self.bytes, skipped_count.cast_unsigned());
        }
        if flags & flag::HAS_TIME != 0 {
            put_short(&mut self.bytes, unix_ms.wrapping_sub(previous.unix_ms).cast_unsigned());
        }
        if flags & flag::HAS_PORT != 0 {
            self.bytes.extend_from_slice(&port.to_le_bytes());
        }
        if let Some(lease) = lease {
            self.bytes.extend_from_slice(&lease.0.to_le_bytes());
        }
    }

    fn begin_row(&mut self, cause: u8, StampedClient { user, address }: &StampedClient, flags: u64) {
        let known = self.sources.iter().position(|source| {
            let is_same_user = source.user.len() == user.len()
                && (user.is_empty() || self.bytes[source.user.clone()] == *user.as_bytes());
            source.cause == cause && ClientAddress::is_same_host(&source.host, address) && is_same_user
        });
        let number = known.unwrap_or(self.sources.len()) as u64;
        put_short(&mut self.bytes, (number << flag::BITS) | flags);

        if known.is_none() {
            self.define_source(Source { host: address.map(|address| address.with_port(0)), cause, user });
        }
    }

    #[cold]
    fn define_source(&mut self, Source { host, cause, user }: Source<&str>) {
        self.bytes.push(cause);
        ClientAddress::encode(host, &mut self.bytes);
        put_text(&mut self.bytes, user.as_bytes());
        self.sources.push(Source { host, cause, user: self.bytes.len() - user.len()..self.bytes.len() });
    }

    pub fn allocated_bytes(&self) -> u64 {
        (self.bytes.capacity() + self.sources.capacity() * size_of::<Source<Range<usize>>>()) as u64
    }
}

/// Reads the rows of a block. Only `row` allocates for a name.
pub(super) struct BlockReader<'a> {
    bytes: &'a [u8],
    sources: Vec<Source<&'a str>>,
    current: Previous,
    source_number: usize,
    lease: LeaseId,
}

impl<'a> BlockReader<'a> {
    pub fn new(bytes: &'a [u8]) -> BlockReader<'a> {
        let current = Previous::default();
        BlockReader { bytes, sources: Vec::new(), current, source_number: 0, lease: LeaseId(0) }
    }

    /// Moves to the next row, and returns its revision.
    pub fn advance(&mut self) -> Result<Option<Revision>, DecodeError> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let bytes = &mut self.bytes;
        let head = take_short(bytes)?;

        self.source_number = usize::try_from(head >> flag::BITS).unwrap_or(usize::MAX);
        if self.source_number == self.sources.len() {
            let [cause] = take(bytes)?;
            self.sources.push(Source { cause, host: ClientAddress::decode(bytes)?, user: take_name(bytes)? });
        }
        let source = self.sources.get(self.source_number).filter(|source| source.cause <= cause::EXPIRY);
        let source = source.ok_or(DecodeError("a stamp has an unknown author"))?;

        let skipped_count = if head & flag::SKIPS_REVISIONS != 0 { take_short(bytes)? } else { 0 };
        let revision = self.current.revision.0.checked_add_unsigned(skipped_count.saturating_add(1));
        self.current.revision = Revision(revision.ok_or(DecodeError("a stamp has an invalid revision"))?);
        if head & flag::HAS_TIME != 0 {
            self.current.unix_ms = self.current.unix_ms.wrapping_add_unsigned(take_short(bytes)?);
        }
        if head & flag::HAS_PORT != 0 {
            self.current.port = u16::from_le_bytes(take(bytes)?);
        }
        if source.cause != cause::REQUEST {
            self.lease = LeaseId(i64::from_le_bytes(take(bytes)?));
        }
        Ok(Some(self.current.revision))
    }

    /// The row to which it has moved.
    pub fn row(&self) -> Row {
        let Previous { revision, unix_ms, port } = self.current;
        let Source { host, cause, user } = self.sources[self.source_number];
        let cause = match cause {
            cause::REQUEST => Cause::Request,
            cause::REVOCATION => Cause::Revocation(self.lease),
            _ => Cause::Expiry(self.lease),
        };

        let client = StampedClient { user: user.to_owned(), address: host.map(|host| host.with_port(port)) };
        Row { revision, unix_ms, author: Author { cause, client } }
    }
}

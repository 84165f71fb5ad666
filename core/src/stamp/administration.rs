//! The newest changes of users, roles and members. They have no revision, so they are numbered.
//!
//! Compactions do not concern them. The oldest are dropped when all take more than half a mebibyte.

use std::collections::VecDeque;

use super::author::{NAME_BYTES_MAX, SHORTENED, put_text, take_name, take_text};
use super::clock::Reading;
use super::{Author, Cause, LogClock, Stamp, StampedClient};
use crate::base::Revision;
use crate::codec::{DecodeError, Decoder, Encoder, put_short, take_short};
use crate::footprint::block_bytes;

/// Part of the rules for the state: all members must drop the same changes.
const KEPT_BYTES_MAX: usize = 512 << 10;

const WAS_CHECKED: &str = "it was checked or written by this process";

/// A change of users, roles or members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminChange {
    /// The last revision before it.
    pub revision: Revision,
    pub stamp: Stamp,
    /// As the command of etcdctl, such as `user add`.
    pub operation: String,
    pub details: Vec<Detail>,
}

/// Something that a change concerns, such as a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detail {
    pub name: String,
    pub value: Vec<u8>,
}

impl Detail {
    /// Shortens a long value.
    pub(crate) fn new(name: &str, value: impl AsRef<[u8]>) -> Detail {
        let value = value.as_ref();
        let value = if value.len() <= NAME_BYTES_MAX {
            value.to_vec()
        } else {
            let end =
                str::from_utf8(value).map_or(NAME_BYTES_MAX, |it| it.floor_char_boundary(NAME_BYTES_MAX));
            [&value[..end], SHORTENED.as_bytes()].concat()
        };
        Detail { name: name.to_owned(), value }
    }
}

/// The changes that are kept, oldest first.
#[derive(Debug, Default)]
pub struct Administration {
    dropped_count: u64,
    encoded: VecDeque<Box<[u8]>>,
    /// The sum of their lengths, and of their memory.
    len: usize,
    block_bytes: u64,
}

impl Administration {
    /// The numbers of the changes that are kept. The first change of a cluster has the number 0.
    pub fn numbers(&self) -> std::ops::Range<u64> {
        self.dropped_count..self.dropped_count + self.encoded.len() as u64
    }

    pub fn get(&self, number: u64, clock: &LogClock) -> Option<AdminChange> {
        Some(decode_change(self.bytes_of(number)?, clock).expect(WAS_CHECKED))
    }

    /// The time with which a change was logged, whether or not it counts.
    pub(crate) fn logged_ms(&self, number: u64) -> Option<i64> {
        let (_, reading) = decode_moment(&mut self.bytes_of(number)?).expect(WAS_CHECKED);
        Some(reading.unix_ms)
    }

    fn bytes_of(&self, number: u64) -> Option<&[u8]> {
        let index = usize::try_from(number.checked_sub(self.dropped_count)?).ok()?;
        self.encoded.get(index).map(Box::as_ref)
    }

    pub(super) fn push(
        &mut self,
        revision: Revision,
        Reading { era, unix_ms }: Reading,
        client: &StampedClient,
        operation: &str,
        details: &[Detail],
    ) {
        let mut bytes = Vec::new();
        for number in [revision.0.cast_unsigned(), era, unix_ms.cast_unsigned()] {
            put_short(&mut bytes, number);
        }
        client.encode(&mut bytes);
        put_text(&mut bytes, operation.as_bytes());
        for Detail { name, value } in details {
            put_text(&mut bytes, name.as_bytes());
            put_text(&mut bytes, value);
        }
        self.add(bytes[..].into());
    }

    fn add(&mut self, bytes: Box<[u8]>) {
        self.len += bytes.len();
        self.block_bytes += block_bytes(bytes.len());
        self.encoded.push_back(bytes);

        while self.len > KEPT_BYTES_MAX
            && let Some(oldest) = self.encoded.pop_front()
        {
            self.len -= oldest.len();
            self.block_bytes -= block_bytes(oldest.len());
            self.dropped_count += 1;
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.block_bytes + (self.encoded.capacity() * size_of::<Box<[u8]>>()) as u64
    }

    pub(crate) fn encode(&self, e: &mut Encoder<'_>) {
        e.u64(self.dropped_count).list_len(self.encoded.len());
        for bytes in &self.encoded {
            e.bytes(bytes);
        }
    }

    pub(crate) fn decode(d: &mut Decoder) -> Result<Administration, DecodeError> {
        let dropped_count = u64::try_from(d.i64()?).map_err(|_| DecodeError("a count is too large"))?;
        let mut administration = Administration { dropped_count, ..Administration::default() };
        for _ in 0..d.list_len()? {
            let bytes: Box<[u8]> = d.copied()?;
            decode_change(&bytes, &LogClock::default())?;
            administration.add(bytes);
        }
        Ok(administration)
    }
}

/// Takes the first fields of a change: the revision before it, and its time.
fn decode_moment(bytes: &mut &[u8]) -> Result<(Revision, Reading), DecodeError> {
    let revision = Revision(take_short(bytes)?.cast_signed());
    Ok((revision, Reading { era: take_short(bytes)?, unix_ms: take_short(bytes)?.cast_signed() }))
}

fn decode_change(mut bytes: &[u8], clock: &LogClock) -> Result<AdminChange, DecodeError> {
    let bytes = &mut bytes;
    let (revision, reading) = decode_moment(bytes)?;
    let author = Author { cause: Cause::Request, client: StampedClient::decode(bytes)? };
    let operation = take_name(bytes)?.to_owned();

    let mut details = Vec::new();
    while !bytes.is_empty() {
        details.push(Detail { name: take_name(bytes)?.to_owned(), value: take_text(bytes)?.to_vec() });
    }

    let stamp = Stamp { unix_ms: clock.counts(reading).then_some(reading.unix_ms), author };
    Ok(AdminChange { revision, stamp, operation, details })
}

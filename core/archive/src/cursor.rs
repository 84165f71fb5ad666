//! The position in a stream of changes.

use holdfast_core::base::KeyValue;

/// How many revisions a cluster must deliver again to show that it has the history of an archive. A single one could be
/// equal by chance, for example the deletion of a lock.
const RECENT_COUNT: usize = 32;

/// The end of the changes so far, with checksums of the last revisions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cursor {
    /// The revision of the last change.
    #[prost(int64, tag = 1)]
    pub revision: i64,
    /// The number of changes of that revision so far.
    #[prost(uint32, tag = 2)]
    count: u32,
    /// That revision may have more changes.
    #[prost(bool, tag = 3)]
    pub is_open: bool,
    /// A CRC-32C for each of the last revisions, oldest first.
    #[prost(fixed32, repeated, tag = 4)]
    recent: Vec<u32>,
}

/// A change does not follow those before it, or differs from the one in the archive.
#[derive(Debug)]
pub(crate) struct Unexpected;

impl Cursor {
    pub(crate) fn after(revision: i64) -> Cursor {
        Cursor { revision, ..Cursor::default() }
    }

    /// The last revision of which no change is missing.
    pub fn complete_revision(&self) -> i64 {
        self.revision - i64::from(self.is_open)
    }

    /// Moves past a change, and returns its number within its revision.
    pub(crate) fn advance(&mut self, kv: &KeyValue) -> Result<u32, Unexpected> {
        if kv.mod_revision == self.revision + 1 {
            self.revision += 1;
            self.count = 0;
            self.is_open = true;
            self.recent.drain(..self.recent.len().saturating_sub(RECENT_COUNT - 1));
            self.recent.push(0);
        } else if kv.mod_revision != self.revision || !self.is_open {
            return Err(Unexpected);
        }
        let numbers = [kv.key.len() as i64, kv.create_revision, kv.version, kv.lease.0].map(i64::to_le_bytes);
        let checksum = self.recent.last_mut().ok_or(Unexpected)?;
        for bytes in [numbers.as_flattened(), &kv.key, &kv.value] {
            *checksum = crc32c::crc32c_append(*checksum, bytes);
        }
        self.count += 1;
        Ok(self.count - 1)
    }

    /// The cursor before the last revisions. `None`: they are too few to recognize a history by them.
    pub(crate) fn rewound(&self) -> Option<Cursor> {
        (self.recent.len() == RECENT_COUNT).then(|| Cursor::after(self.revision - RECENT_COUNT as i64))
    }

    /// Whether this rewound cursor has arrived at `end` again. Errors: it has passed other changes.
    pub(crate) fn has_reached(&self, end: &Cursor) -> Result<bool, Unexpected> {
        if (self.revision, self.count) == (end.revision, end.count) && self.recent == end.recent {
            Ok(true)
        } else if self.complete_revision() < end.revision {
            Ok(false)
        } else {
            Err(Unexpected)
        }
    }
}

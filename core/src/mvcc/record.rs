//! One change of a key, and its position among all changes.

use std::ops::Deref;

use crate::base::{Key, KeyValue, LeaseId, Revision, Value};

/// The revision of a change: the main revision, and the number of the change within it, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rev {
    pub main: Revision,
    pub sub: u32,
}

/// A position in the history, from which a reader sees all earlier changes. It may be inside a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    /// The first change that is not seen.
    pub(super) next: Rev,
}

impl Point {
    /// The end of a main revision.
    pub fn after(revision: Revision) -> Point {
        Point { next: Rev { main: Revision(revision.0.saturating_add(1)), sub: 0 } }
    }

    /// The last revision whose changes are all seen. A reader needs the history from there on.
    pub fn revision(self) -> Revision {
        self.next.main.previous()
    }
}

/// One change of a key: a put or a tombstone. In a tombstone, `version`, `create` and `lease` are 0, and `value` is
/// empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Main revision, which clients see as `mod_revision`.
    pub main: i64,
    /// Number of the change within its main revision, from 0.
    pub sub: u32,
    pub key: Key,
    pub value: Value,
    /// Main revision of the first put since the key was created.
    pub create: i64,
    /// Number of puts since the key was created, including this one.
    pub version: i64,
    pub lease: LeaseId,
}

/// A `Record` whose key and value are stored elsewhere, mostly in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRef<'a> {
    pub main: i64,
    pub sub: u32,
    pub key: &'a [u8],
    pub value: ValueRef<'a>,
    pub create: i64,
    pub version: i64,
    pub lease: LeaseId,
}

/// The value of a `RecordRef`.
#[derive(Clone, Copy, Debug)]
pub enum ValueRef<'a> {
    /// A value that readers copy.
    Copied(&'a [u8]),
    /// A long value, whose allocation readers share.
    Shared(&'a Value),
}

impl Record {
    /// Whether the change was a deletion.
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// The record without allocations of its own.
    pub fn as_ref(&self) -> RecordRef<'_> {
        RecordRef {
            main: self.main,
            sub: self.sub,
            key: &self.key,
            value: ValueRef::Copied(&self.value),
            create: self.create,
            version: self.version,
            lease: self.lease,
        }
    }
}

impl<'a> RecordRef<'a> {
    pub(super) fn tombstone(Rev { main, sub }: Rev, key: &'a [u8]) -> RecordRef<'a> {
        RecordRef { main: main.0, sub, key, value: ValueRef::EMPTY, create: 0, version: 0, lease: LeaseId(0) }
    }

    /// Whether the change was a deletion.
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// The length of its key and its value.
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }

    /// The key as clients see it. A tombstone has only its key and `mod_revision`.
    pub fn to_kv(self) -> KeyValue {
        KeyValue {
            key: Key::from(self.key),
            value: self.value.to_value(),
            create_revision: self.create,
            mod_revision: self.main,
            version: self.version,
            lease: self.lease,
        }
    }

    /// The record with allocations of its own.
    pub fn to_record(self) -> Record {
        Record {
            main: self.main,
            sub: self.sub,
            key: Key::from(self.key),
            value: self.value.to_value(),
            create: self.create,
            version: self.version,
            lease: self.lease,
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision(self.main)
    }

    pub(super) fn rev(&self) -> Rev {
        Rev { main: self.revision(), sub: self.sub }
    }
}

impl<'a> ValueRef<'a> {
    pub const EMPTY: ValueRef<'static> = ValueRef::Copied(&[]);

    /// Its bytes, for as long as the record is stored.
    pub fn as_slice(self) -> &'a [u8] {
        match self {
            ValueRef::Copied(bytes) => bytes,
            ValueRef::Shared(value) => value,
        }
    }

    /// The value for a reader.
    pub fn to_value(self) -> Value {
        match self {
            ValueRef::Copied(bytes) => Value::copy_from_slice(bytes),
            ValueRef::Shared(value) => value.clone(),
        }
    }
}

impl Deref for ValueRef<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl PartialEq for ValueRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for ValueRef<'_> {}

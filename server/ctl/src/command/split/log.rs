//! The changes that one side still has, without their values.
//!
//! Cost: about 100 bytes and the key for each change.

use std::collections::{BTreeMap, HashMap};

use holdfast_core::base::{Key, KeyValue};
use ring::digest::{SHA256, digest};

use crate::undo::lock_name;

/// The first half of the SHA-256 of a value.
pub type Digest = [u8; 16];

/// A put or a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SideChange {
    pub key: Key,
    /// 0: a deletion that a compaction has removed.
    pub revision: i64,
    /// `None`: a deletion.
    pub put: Option<SidePut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SidePut {
    pub create_revision: i64,
    pub lease: i64,
    pub digest: Digest,
}

/// The puts that a compaction has kept, and all changes after it.
#[derive(Debug, Default)]
pub struct Log {
    pub revision: i64,
    /// 0: never compacted.
    pub compact_revision: i64,
    /// Shape: sorted by revision, then by key.
    pub changes: Vec<SideChange>,
}

/// The last change of each key.
pub type Keys<'a> = HashMap<&'a [u8], &'a SideChange>;

pub fn digest_of(value: &[u8]) -> Digest {
    *digest(&SHA256, value).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

impl SideChange {
    pub fn of(kv: &KeyValue) -> SideChange {
        let put = (kv.create_revision != 0).then(|| SidePut {
            create_revision: kv.create_revision,
            lease: kv.lease.0,
            digest: digest_of(&kv.value),
        });
        SideChange { key: kv.key.clone(), revision: kv.mod_revision, put }
    }

    /// The value and the lease that the key has afterwards.
    pub fn content(&self) -> Option<(Digest, i64)> {
        self.put.map(|put| (put.digest, put.lease))
    }

    pub fn lease(&self) -> i64 {
        self.put.map_or(0, |put| put.lease)
    }
}

impl Log {
    pub fn new(revision: i64, compact_revision: i64, mut changes: Vec<SideChange>) -> Log {
        changes.sort_by(|one, other| (one.revision, &one.key).cmp(&(other.revision, &other.key)));
        Log { revision, compact_revision, changes }
    }

    pub fn until(&self, revision: i64) -> &[SideChange] {
        &self.changes[..self.changes.partition_point(|change| change.revision <= revision)]
    }

    pub fn after(&self, revision: i64) -> &[SideChange] {
        &self.changes[self.until(revision).len()..]
    }

    pub fn keys_at(&self, revision: i64) -> Keys<'_> {
        self.until(revision).iter().map(|change| (&*change.key, change)).collect()
    }

    pub fn contains(&self, change: &SideChange) -> bool {
        let start =
            self.changes.partition_point(|it| (it.revision, &it.key) < (change.revision, &change.key));
        let same_place = |it: &&SideChange| it.revision == change.revision && it.key == change.key;
        self.changes[start..].iter().take_while(same_place).any(|it| it == change)
    }
}

/// The holder of each lock and the leader of each election, by its name: the oldest key of its queue.
pub fn holders<'a>(keys: &Keys<'a>) -> BTreeMap<&'a [u8], &'a SideChange> {
    let created = |change: &SideChange| change.put.map(|put| put.create_revision);
    let mut holders = BTreeMap::new();
    for (key, change) in keys {
        let Some(name) = lock_name(key, change.lease()) else { continue };
        let holder = holders.entry(name).or_insert(*change);
        if created(change) < created(holder) {
            *holder = *change;
        }
    }
    holders
}

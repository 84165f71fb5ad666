//! The model of the store: every change ever made, by key and by revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::base::{Key, KeyRange, KeyValue, LeaseId};
use holdfast_core::boundary::EventKind;

/// A change of one key. `kv` is as in a watch event: a deletion has only key and mod_revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub sub: u32,
    pub kind: EventKind,
    pub kv: KeyValue,
}

/// All changes of all keys. Nothing is ever removed: code that reads the store checks the compact revision itself.
#[derive(Default, Clone, Debug)]
pub struct Store {
    /// Changes of each key, oldest first.
    by_key: BTreeMap<Key, Vec<Change>>,
    /// Changes of each revision, in the order they were made.
    by_revision: BTreeMap<i64, Vec<Change>>,
    /// The revision to which the last restore or forced start has skipped, or 0.
    skipped_to: i64,
    /// Changes of the revision in progress.
    open: Vec<Change>,
}

impl Store {
    /// The newest finished revision; an empty store has revision 1.
    pub fn revision(&self) -> i64 {
        self.by_revision.last_key_value().map_or(1, |(revision, _)| *revision).max(self.skipped_to)
    }

    pub fn skip_to(&mut self, revision: i64) {
        self.skipped_to = revision;
    }

    /// If a revision before `current` was skipped: the one from which the store has continued.
    pub fn end_of_skip(&self, revision: i64, current: i64) -> Option<i64> {
        let next = self.by_revision.range(revision..).next().map_or(i64::MAX, |(next, _)| *next);
        let end = current.min(next - 1);
        (2..end).contains(&revision).then_some(end)
    }

    /// The changes of all finished revisions from `first` to `last`.
    pub fn changes_within(&self, first: i64, last: i64) -> impl Iterator<Item = &Change> {
        let revisions = self.by_revision.range(first..).take_while(move |(revision, _)| **revision <= last);
        revisions.flat_map(|(_, changes)| changes)
    }

    /// The revision at which a read includes the changes of the revision in progress.
    pub fn open_revision(&self) -> i64 {
        self.revision() + i64::from(!self.open.is_empty())
    }

    /// Writes a key; returns its previous record.
    pub fn put(&mut self, key: &[u8], value: Bytes, lease: LeaseId) -> Option<KeyValue> {
        let main = self.revision() + 1;
        let before = self.get(key, main).cloned();
        let (create_revision, version) =
            before.as_ref().map_or((main, 1), |kv| (kv.create_revision, kv.version + 1));
        let kv = KeyValue { key: Key::from(key), value, create_revision, mod_revision: main, version, lease };
        self.record(EventKind::Put, kv);
        before
    }

    /// Deletes every live key of the range in ascending order; returns their previous records.
    pub fn delete(&mut self, range: &KeyRange) -> Vec<KeyValue> {
        let main = self.revision() + 1;
        let deleted: Vec<KeyValue> = self.live(range, main).cloned().collect();
        for kv in &deleted {
            self.record(EventKind::Delete, tombstone(kv.key.clone(), main));
        }
        deleted
    }

    fn record(&mut self, kind: EventKind, kv: KeyValue) {
        let change = Change { sub: self.open.len() as u32, kind, kv };
        self.by_key.entry(change.kv.key.clone()).or_default().push(change.clone());
        self.open.push(change);
    }

    /// Finishes the revision in progress. Without a change there is no new revision.
    pub fn finish(&mut self) {
        if !self.open.is_empty() {
            self.by_revision.insert(self.revision() + 1, std::mem::take(&mut self.open));
        }
    }

    /// Removes the newest finished revision.
    pub fn remove_last(&mut self) {
        assert!(self.open.is_empty(), "only finished revisions can be removed");
        for change in self.by_revision.pop_last().expect("there is a revision to remove").1 {
            let changes = self.by_key.get_mut(&change.kv.key).expect("its key has changes");
            changes.pop();
            if changes.is_empty() {
                self.by_key.remove(&change.kv.key);
            }
        }
    }

    /// The live record of one key at `revision`.
    pub fn get(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        newest(self.by_key.get(key)?, revision)
    }

    /// Live records of a range at `revision`, in key order.
    pub fn live<'a>(&'a self, range: &'a KeyRange, revision: i64) -> impl Iterator<Item = &'a KeyValue> {
        self.by_key
            .range::<[u8], _>((std::ops::Bound::Included(&range.start[..]), std::ops::Bound::Unbounded))
            .take_while(|(key, _)| range.is_before_end(key))
            .filter_map(move |(_, changes)| newest(changes, revision))
    }

    /// Changes of one finished revision, in the order they were made; none if there is no such revision.
    pub fn changes(&self, revision: i64) -> &[Change] {
        self.by_revision.get(&revision).map_or(&[], |changes| changes)
    }
}

/// The record of a deletion in a watch event.
pub fn tombstone(key: Key, main: i64) -> KeyValue {
    KeyValue {
        key,
        value: Bytes::new(),
        create_revision: 0,
        mod_revision: main,
        version: 0,
        lease: LeaseId(0),
    }
}

fn newest(changes: &[Change], revision: i64) -> Option<&KeyValue> {
    let end = changes.partition_point(|c| c.kv.mod_revision <= revision);
    let change = &changes[end.checked_sub(1)?];
    (change.kind == EventKind::Put).then_some(&change.kv)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(store: &mut Store, key: &str, value: &str) {
        store.put(key.as_bytes(), Bytes::copy_from_slice(value.as_bytes()), LeaseId(0));
        store.finish();
    }

    #[test]
    fn first_put_is_revision_two_and_starts_a_generation() {
        let mut store = Store::default();
        assert_eq!(store.revision(), 1);
        put(&mut store, "a", "1");
        put(&mut store, "a", "1");
        let kv = store.get(b"a", 3).expect("written");
        assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (2, 3, 2));
        assert_eq!(store.get(b"a", 2).map(|kv| kv.version), Some(1));
    }

    #[test]
    fn removed_revision_restores_the_previous_state() {
        let mut store = Store::default();
        put(&mut store, "a", "1");
        put(&mut store, "a", "2");
        put(&mut store, "b", "3");
        store.remove_last();
        store.remove_last();
        assert_eq!((store.revision(), store.get(b"b", 9)), (2, None));
        assert_eq!(store.get(b"a", 9).map(|kv| kv.version), Some(1));
    }

    #[test]
    fn empty_deletion_has_no_revision_and_a_put_after_a_deletion_restarts_the_version() {
        let mut store = Store::default();
        assert!(store.delete(&KeyRange::all()).is_empty());
        store.finish();
        assert_eq!(store.revision(), 1);
        put(&mut store, "a", "1");
        assert_eq!(store.delete(&KeyRange::all()).len(), 1);
        store.put(b"a", Bytes::new(), LeaseId(0));
        assert_eq!(store.open_revision(), 3);
        store.finish();
        let kv = store.get(b"a", 3).expect("put again");
        assert_eq!((kv.create_revision, kv.version), (3, 1));
        assert_eq!(store.changes(3).len(), 2);
        assert_eq!(store.changes(4).len(), 0);
    }
}

//! Compares the store with a model that keeps every record, and searches by visiting all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::base::{Key, KeyRange, LeaseId, Value};
use crate::mvcc::invariants::check_index;
use crate::mvcc::{HashRun, Mvcc, Record, RecordRef, Resume};

/// All records that were ever made, oldest first.
#[derive(Default)]
struct Model {
    records: Vec<Record>,
    /// Positions in `records`, by key.
    keys: BTreeMap<Key, Vec<usize>>,
}

impl Model {
    fn newest(&self, key: &[u8], rev: i64) -> Option<&Record> {
        let mut positions = self.keys.get(key)?.iter().rev().map(|&position| &self.records[position]);
        positions.find(|record| record.main <= rev)
    }

    fn get(&self, key: &[u8], rev: i64) -> Option<&Record> {
        self.newest(key, rev).filter(|record| !record.is_tombstone())
    }

    fn add(&mut self, record: Record) {
        self.keys.entry(record.key.clone()).or_default().push(self.records.len());
        self.records.push(record);
    }

    fn put(&mut self, key: &[u8], value: Value, lease: LeaseId, rev: (i64, u32)) -> Option<Record> {
        let (main, sub) = rev;
        let before = self.get(key, i64::MAX).cloned();
        let (create, version) = before.as_ref().map_or((main, 1), |old| (old.create, old.version + 1));
        self.add(Record { main, sub, key: Key::from(key), value, create, version, lease });
        before
    }

    fn delete(&mut self, key: &[u8], rev: (i64, u32)) -> Option<Record> {
        let (main, sub) = rev;
        let before = self.get(key, i64::MAX).cloned()?;
        let key = Key::from(key);
        self.add(Record { main, sub, key, value: Value::new(), create: 0, version: 0, lease: LeaseId(0) });
        Some(before)
    }

    fn range(&self, range: &KeyRange, rev: i64) -> Vec<Record> {
        let live = self.keys.keys().filter(|key| range.contains(key)).filter_map(|key| self.get(key, rev));
        live.cloned().collect()
    }

    /// The records that are left after a complete compaction at `rev`.
    fn after_compaction(&self, rev: i64) -> Vec<Record> {
        let is_kept = |record: &&Record| {
            let is_newest = self.newest(&record.key, rev).is_some_and(|newest| newest == *record);
            record.main > rev
                || (record.is_tombstone() && record.main == rev)
                || (!record.is_tombstone() && is_newest)
        };
        self.records.iter().filter(is_kept).cloned().collect()
    }
}

/// A read at a fixed revision, in slices, while the store changes.
struct Reader {
    range: KeyRange,
    rev: i64,
    expected: Vec<Record>,
    resume: Option<Resume>,
    /// `None`: the read only counts.
    read_records: Option<Vec<Record>>,
    counted: i64,
}

impl Reader {
    /// Continues with one slice. When the read is complete, checks the result and returns true.
    fn step(&mut self, mvcc: &Mvcc, rng: &mut ChaCha8Rng) -> bool {
        let mut work = rng.random_range(1..20);
        let break_at = rng.random_range(1..10);
        let from = self.resume.take();
        self.resume = match &mut self.read_records {
            None => mvcc.count(&self.range, self.rev, from.as_ref(), &mut work, &mut self.counted),
            Some(read_records) => {
                let mut visited = 0;
                mvcc.scan(&self.range, self.rev, from.as_ref(), &mut work, &mut |record| {
                    read_records.push(record.to_record());
                    visited += 1;
                    if visited == break_at { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })
            }
        };
        if self.resume.is_some() {
            return false;
        }
        match &self.read_records {
            None => assert_eq!(self.counted, self.expected.len() as i64),
            Some(read_records) => assert_eq!(*read_records, self.expected),
        }
        true
    }
}

struct World {
    rng: ChaCha8Rng,
    mvcc: Mvcc,
    /// The same store, from which no compacted records are removed.
    unremoved: Mvcc,
    model: Model,
    readers: Vec<Reader>,
    keys: u32,
}

fn hash(mvcc: &Mvcc, rev: i64, compact: i64, slice: u32) -> u32 {
    let mut run = HashRun::new(rev, compact);
    loop {
        if let Some(hash) = run.step(mvcc, &mut slice.clone()) {
            return hash;
        }
    }
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let keys = [5, 40, 400, 3000][rng.random_range(0..4)];
        let mvcc = Mvcc::new();
        let unremoved = Mvcc::new();
        let model = Model::default();
        World { rng, mvcc, unremoved, model, readers: Vec::new(), keys }
    }

    fn key(&mut self) -> Bytes {
        let number = self.rng.random_range(0..self.keys);
        Bytes::from(format!("key/{}/{number}", number % 7))
    }

    fn key_range(&mut self) -> KeyRange {
        let (start, end) = (self.key(), self.key());
        match self.rng.random_range(0..6) {
            0 => KeyRange::single(start),
            1 => KeyRange::all(),
            2 => KeyRange::new(start, Bytes::from_static(b"\0")),
            3 => KeyRange::new(Bytes::from_static(b"key/3/"), Bytes::from_static(b"key/30")),
            _ => KeyRange::new(start, end),
        }
    }

    /// A readable revision. With `open`, it may be the open one.
    fn revision(&mut self, open: bool) -> i64 {
        let last = self.mvcc.revision() + i64::from(open);
        let first = self.mvcc.compact_revision().max(0);
        // Mostly the first or the last one, where mistakes are likely.
        match self.rng.random_range(0..4) {
            0 => last,
            1 => first,
            _ => self.rng.random_range(first..=last),
        }
    }

    /// Deletes a range at once in the store, and key by key in the model.
    fn delete_range(&mut self) {
        let range = self.key_range();
        let main = self.mvcc.revision() + 1;
        let sub = self.mvcc.changes();
        let Some(count) = self.mvcc.delete_large_range(&range, 0) else { return };
        let records = self.model.range(&range, main);
        assert_eq!(count as usize, records.len());
        for (record, sub) in records.iter().zip(sub..) {
            self.model.delete(&record.key, (main, sub));
            self.unremoved.delete(&record.key);
        }
    }

    fn write_tombstones(&mut self, mut work: u32) {
        self.mvcc.write_tombstones(&mut work, &mut |before| assert!(!before.is_tombstone()));
    }

    fn change(&mut self) {
        // The more keys there are, the rarer this is, so that the index grows to several leaves.
        if self.rng.random_ratio(1, 10 + self.keys / 4) {
            return self.delete_range();
        }
        let key = self.key();
        let rev = (self.mvcc.revision() + 1, self.mvcc.changes());
        if self.rng.random_bool(0.65) && self.mvcc.is_writable(&key) {
            // Some values are long enough that readers share them.
            let length = [20, 20, 20, 1000][self.rng.random_range(0..4)];
            let value = Value::from(vec![b'v'; self.rng.random_range(0..length)]);
            let lease = LeaseId(self.rng.random_range(-1..3));
            let before = self.model.put(&key, value.clone(), lease, rev);
            let before = before.as_ref().map(Record::as_ref);
            assert_eq!(self.mvcc.put(&key, &value, lease), before);
            assert_eq!(self.unremoved.put(&key, &value, lease), before);
        } else {
            let before = self.model.delete(&key, rev);
            let before = before.as_ref().map(Record::as_ref);
            assert_eq!(self.mvcc.delete(&key), before);
            assert_eq!(self.unremoved.delete(&key), before);
        }
    }

    /// A main revision with several changes, and with other operations between them.
    fn write(&mut self) {
        let before = self.mvcc.revision();
        self.mvcc.begin();
        self.unremoved.begin();
        for _ in 0..[0, 1, 1, 1, 3, 12][self.rng.random_range(0..6)] {
            self.change();
            self.read(true);
            self.continue_reads();
        }
        let changes = self.mvcc.changes();
        assert_eq!(self.mvcc.end(), changes > 0);
        assert_eq!(self.unremoved.end(), changes > 0);
        assert_eq!(self.mvcc.revision(), before + i64::from(changes > 0));
    }

    fn read(&mut self, open: bool) {
        let key = self.key();
        let range = self.key_range();
        let rev = self.revision(open);
        assert_eq!(self.mvcc.get(&key, rev), self.model.get(&key, rev).map(Record::as_ref));
        // What the open revision contains may still change, so such a read is completed immediately.
        if open || self.readers.len() < 5 {
            let read_records = self.rng.random_bool(0.5).then(Vec::new);
            let expected = self.model.range(&range, rev);
            let mut reader = Reader { range, rev, expected, resume: None, read_records, counted: 0 };
            if open {
                while !reader.step(&self.mvcc, &mut self.rng) {}
            } else {
                self.readers.push(reader);
            }
        }
    }

    /// Continues the reads, a deletion, and the removal of compacted records.
    fn continue_reads(&mut self) {
        let mvcc = &self.mvcc;
        let rng = &mut self.rng;
        self.readers.retain_mut(|reader| !reader.step(mvcc, rng));
        let slice = self.rng.random_range(0..20);
        self.write_tombstones(slice / 8);
        let mut work = slice;
        let done = self.mvcc.compact_step(&mut work);
        assert!(done || work == 0 || self.mvcc.is_deleting(), "the removal stops without a reason");
        assert_eq!(done, !self.mvcc.is_compacting());
    }

    fn compact(&mut self) {
        let last = self.mvcc.compact_revision();
        let rev = self.revision(false);
        if rev > last {
            // Reads before the new compact revision are canceled.
            self.readers.retain(|reader| reader.rev >= rev);
            self.mvcc.compact(rev);
            self.unremoved.compact(rev);
            assert_eq!(self.mvcc.compact_revision(), rev);
        }
    }

    fn check_hash(&mut self) {
        let rev = self.revision(false);
        let compact = self.mvcc.compact_revision();
        let expected = hash(&self.unremoved, rev, compact, u32::MAX);
        let slice = self.rng.random_range(1..20);
        assert_eq!(hash(&self.mvcc, rev, compact, slice), expected);
    }

    fn check_history(&mut self) {
        let from = (self.revision(false), self.rng.random_range(0..3));
        let last = self.mvcc.revision();
        let physical: Vec<_> = self.mvcc.history(from.0, from.1).map(RecordRef::to_record).collect();
        let required = self.model.after_compaction(self.mvcc.compact_revision());
        let in_range = |record: &&Record| (record.main, record.sub) >= from && record.main <= last;
        let mut rest = physical.iter();
        let has_all = required.iter().filter(in_range).all(|record| rest.any(|other| other == record));
        assert!(has_all, "a compaction removed records that must be kept");
        let unremoved: Vec<_> = self.model.records.iter().filter(in_range).cloned().collect();
        let mut rest = unremoved.iter();
        assert!(physical.iter().all(|record| rest.any(|other| other == record)), "history is in order");
    }

    fn check_sums(&self) {
        check_index(&self.mvcc.index, &self.mvcc.history, self.mvcc.compact_revision());
        if !self.mvcc.is_deleting() {
            self.mvcc.history.check();
        }
        let live = self.model.range(&KeyRange::all(), i64::MAX);
        assert_eq!(self.mvcc.live_keys(), live.len() as u64);
    }

    fn restored(&self) -> Mvcc {
        let mut restored = Mvcc::restore(self.mvcc.revision(), self.mvcc.compact_revision());
        self.mvcc.history(0, 0).for_each(|record| restored.restore_record(&record));
        restored
    }

    /// After the removal is complete, exactly the expected records are left, here and in a restored store.
    fn check_finished(&mut self) {
        let restored = self.restored();
        self.write_tombstones(u32::MAX);
        while !self.mvcc.compact_step(&mut 7) {}
        let expected = self.model.after_compaction(self.mvcc.compact_revision());
        assert!(!restored.is_compacting());
        for mvcc in [&self.mvcc, &restored] {
            assert_eq!(mvcc.history(0, 0).map(RecordRef::to_record).collect::<Vec<_>>(), expected);
            mvcc.history.check();
            let keys = expected.iter().map(|record| &record.key).collect::<BTreeSet<_>>().len();
            assert_eq!(check_index(&mvcc.index, &mvcc.history, mvcc.compact_revision()), keys);
        }
        self.check_hash();
        self.mvcc = restored;
        self.check_hash();
    }
}

#[test]
fn store_and_model_agree_over_random_histories() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        for _ in 0..1000 {
            world.write();
            world.read(false);
            world.continue_reads();
            match world.rng.random_range(0..200) {
                0..4 => world.compact(),
                4..8 => world.check_hash(),
                8..12 => world.check_history(),
                12..16 => world.check_sums(),
                16 => world.check_finished(),
                _ => {}
            }
        }
        world.check_finished();
        world.check_sums();
        while !world.readers.is_empty() {
            world.continue_reads();
        }
    }
}

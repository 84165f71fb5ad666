//! The model of a cluster, from its start or its restore until its loss.

use std::collections::BTreeMap;

use holdfast_archive::restore::Restored;
use holdfast_archive::tables::Tables;
use holdfast_core::base::{Key, LeaseId, LogIndex};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::request::Member;
use holdfast_sim::rng::Rng;

use super::store::Snapshot;

#[derive(Clone, Default)]
pub struct Cluster {
    pub id: u64,
    pub revision: i64,
    pub compact_revision: i64,
    index: u64,
    /// All changes in their order, also the compacted ones.
    pub records: Vec<Record>,
    live: BTreeMap<Key, Record>,
    /// When each revision was created.
    pub created_ms: BTreeMap<i64, i64>,
    pub tables: Tables,
    /// The tables after each write, with its revision.
    pub past_tables: Vec<(i64, Tables)>,
}

impl Cluster {
    pub fn empty(id: u64, unix_ms: i64) -> Cluster {
        let tables = Tables { accounts: Some(Vec::new()), ..Tables::default() };
        let mut cluster = Cluster { id, revision: 1, compact_revision: -1, tables, ..Cluster::default() };
        cluster.finish_entry(unix_ms);
        cluster
    }

    pub fn restored(id: u64, unix_ms: i64, restored: Restored, revision: i64) -> Cluster {
        let leases = restored.backup.leases.iter().map(|lease| (lease.id.0, lease.ttl_s)).collect();
        let mut cluster = Cluster {
            id,
            revision,
            compact_revision: revision,
            index: restored.backup.index.0,
            live: restored.records.iter().map(|record| (record.key.clone(), record.clone())).collect(),
            records: restored.records,
            tables: Tables { leases, accounts: restored.accounts.or(Some(Vec::new())) },
            ..Cluster::default()
        };
        cluster.finish_entry(unix_ms);
        cluster
    }

    /// Few keys and values make different histories look alike.
    pub fn write(&mut self, rng: &mut Rng, unix_ms: i64) {
        let leases: Vec<i64> = self.tables.leases.keys().copied().chain([0, 0]).collect();
        let lease = LeaseId(*rng.pick(&leases));
        let first = rng.below(12) as u8;
        let keys = first..first + rng.log_between(1, 8) as u8;
        match rng.weighted(&[20, 6, 2, 3, 1]) {
            // Like real clusters, this one has a key that never changes.
            _ if self.records.is_empty() => self.put(u8::MAX, 0, LeaseId(0)),
            0 => keys.for_each(|key| self.put(key, rng.below(4) as u8, lease)),
            1 => self.delete(|record| keys.contains(&record.key[0])),
            2 => drop(self.tables.leases.insert(rng.next() as i64, rng.between(100, 999) as i64)),
            3 if self.tables.leases.remove(&lease.0).is_some() => self.delete(|record| record.lease == lease),
            _ => self.tables.accounts = Some(rng.next().to_le_bytes().into()),
        }
        self.finish_entry(unix_ms);
    }

    /// Changes a value without a revision, as a bug or faulty memory would.
    pub fn corrupt(&mut self) {
        self.records[0].value = "corrupt".into();
    }

    fn put(&mut self, key: u8, value: u8, lease: LeaseId) {
        let key = Key::from([key]);
        let main = self.revision + 1;
        let (create, version) = self.live.get(&key).map_or((main, 1), |last| (last.create, last.version + 1));
        let sub = self.records.last().filter(|last| last.main == main).map_or(0, |last| last.sub + 1);
        let record =
            Record { main, sub, key: key.clone(), value: vec![value].into(), create, version, lease };
        self.records.push(record.clone());
        self.live.insert(key, record);
    }

    fn delete(&mut self, is_deleted: impl Fn(&Record) -> bool) {
        let main = self.revision + 1;
        for (sub, (key, _)) in (0..).zip(self.live.extract_if(.., |_, record| is_deleted(record))) {
            self.records.push(Record {
                main,
                sub,
                key,
                value: "".into(),
                create: 0,
                version: 0,
                lease: LeaseId(0),
            });
        }
    }

    fn finish_entry(&mut self, unix_ms: i64) {
        self.index += 1;
        self.revision = self.revision.max(self.records.last().map_or(0, |last| last.main));
        self.created_ms.entry(self.revision).or_insert(unix_ms);
        self.past_tables.push((self.revision, self.tables.clone()));
    }

    /// The last put of each key, in the order of revisions.
    pub fn keys_at(&self, revision: i64) -> Vec<Record> {
        let mut is_seen = [false; 256];
        let newest_first = self.records[..self.position_of(revision + 1)].iter().rev();
        let last =
            newest_first.filter(|record| !std::mem::replace(&mut is_seen[usize::from(record.key[0])], true));
        let mut records: Vec<Record> = last.filter(|record| !record.is_tombstone()).cloned().collect();
        records.reverse();
        records
    }

    /// Where a revision begins in `records`.
    pub fn position_of(&self, revision: i64) -> usize {
        self.records.partition_point(|record| record.main < revision)
    }

    pub fn snapshot(&self) -> Snapshot {
        let lease =
            |(&id, &ttl_s)| LeaseRecord { id: LeaseId(id), ttl_s, remaining_s: 0, granted: LogIndex(0) };
        let backup = Backup {
            index: LogIndex(self.index),
            revision: self.revision,
            compact_revision: self.compact_revision,
            members: vec![Member::default()],
            leases: self.tables.leases.iter().map(lease).collect(),
            ..Backup::default()
        };
        let mut records = self.keys_at(self.compact_revision);
        records.extend_from_slice(&self.records[self.position_of(self.compact_revision + 1)..]);
        Snapshot { backup, records }
    }
}

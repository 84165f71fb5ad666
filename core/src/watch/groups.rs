//! Matches changes with many watchers at once. Watchers with the same range and options share a batch of events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::interval::Intervals;
use crate::base::{KeyRange, KeyValue, Revision};
use crate::boundary::{EventKind, WatchEvent};
use crate::holdings::Holdings;
use crate::mvcc::{Mvcc, RecordRef, copy_bytes};
use crate::work::spend_bytes;

/// Adding an event to so many batches takes a unit of work.
const EVENTS_PER_WORK: usize = 4;

/// What watchers must have in common to share batches of events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKey {
    pub start: Bytes,
    pub range_end: Bytes,
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
}

/// Watchers at the same position in the history, and the events that have been found for them.
#[derive(Default)]
pub(super) struct Groups {
    groups: BTreeMap<u64, Group>,
    ids: BTreeMap<GroupKey, u64>,
    last_id: u64,
    intervals: Intervals,
    /// The groups that contain the current key. Kept for its allocation.
    hits: Vec<u64>,
    /// By group. None is empty.
    batches: BTreeMap<u64, Batch>,
    /// The sum of all batches.
    size: Size,
    /// The group that may go on collecting while there are too many events.
    exempt: Option<u64>,
    /// The groups whose batches have become full.
    full: BTreeSet<u64>,
}

struct Group {
    key: GroupKey,
    watchers: BTreeSet<u64>,
}

#[derive(Default)]
struct Batch {
    events: Vec<WatchEvent>,
    credit_bytes: u64,
    allocated_bytes: u64,
    revisions: u32,
    /// The events of the last revision, and those of the one with the most.
    revision_events: u32,
    revision_events_max: u32,
}

#[derive(Clone, Copy, Default)]
struct Size {
    events: u64,
    credit_bytes: u64,
    allocated_bytes: u64,
}

/// Bounds for batches. A batch contains whole revisions, so it can exceed them by one revision.
#[derive(Clone, Copy)]
pub(super) struct BatchLimits {
    /// A batch is full with so many revisions, events, or bytes.
    pub revisions_max: u32,
    pub events_max: u32,
    pub bytes_max: u64,
    /// Events in all batches. Beyond, all groups but one have to give up theirs.
    pub total_events_max: u64,
    /// Bytes in all batches, with which all of them count as full.
    pub total_bytes_max: u64,
    /// The memory of all batches. Beyond half of it, only one group goes on, and beyond all of it, none.
    pub allocated_bytes_max: u64,
}

/// A watcher whose batch was dropped to make room.
pub(super) struct Evicted {
    pub id: u64,
    /// The first revision of the batch.
    pub next: Revision,
    /// If even the last group had no room: the memory that its batch had reached, and the revision that was too much.
    pub overflow: Option<(u64, Revision)>,
}

/// A batch that has left the groups, with its watchers.
pub(super) struct Delivery {
    pub watchers: Vec<u64>,
    pub events: Arc<Vec<WatchEvent>>,
    pub credit_bytes: u64,
    pub allocated_bytes: u64,
    /// The events of the revision that has the most.
    pub revision_events_max: u32,
}

impl GroupKey {
    fn range(&self) -> KeyRange {
        KeyRange::new(self.start.clone(), self.range_end.clone())
    }

    fn accepts(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

impl Groups {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn watchers(&self) -> impl Iterator<Item = u64> {
        self.groups.values().flat_map(|group| group.watchers.iter().copied())
    }

    /// Adds a watcher. Its group must have no batch, since the watcher may have received those events.
    pub fn join(&mut self, watcher: u64, key: &GroupKey) {
        let id = *self.ids.entry(key.clone()).or_insert_with(|| {
            self.last_id += 1;
            self.intervals.insert(&key.range(), self.last_id);
            self.groups.insert(self.last_id, Group { key: key.clone(), watchers: BTreeSet::new() });
            self.last_id
        });
        assert!(!self.batches.contains_key(&id), "a watcher joins between two batches");
        self.groups.get_mut(&id).expect("the group was added above").watchers.insert(watcher);
    }

    /// Removes a watcher if it is in a group, and the group after its last watcher.
    pub fn leave(&mut self, watcher: u64, key: &GroupKey) {
        let Some(&id) = self.ids.get(key) else { return };
        let group = self.groups.get_mut(&id).expect("the group exists");
        group.watchers.remove(&watcher);
        if group.watchers.is_empty() {
            self.remove_batch(id);
            self.groups.remove(&id);
            self.ids.remove(key);
            self.intervals.remove(&key.range(), id);
        }
    }

    /// Adds a change to the batches of the groups that watch it. Returns the watchers for whose events there is no
    /// room. The caller has to remove them.
    pub fn collect(
        &mut self,
        record: RecordRef,
        store: &Mvcc,
        limits: BatchLimits,
        work: &mut u32,
    ) -> Vec<Evicted> {
        let kind = if record.is_tombstone() { EventKind::Delete } else { EventKind::Put };
        let mut hits = std::mem::take(&mut self.hits);
        self.intervals.find_containing(record.key, &mut hits);
        *work = work.saturating_sub((hits.len() / EVENTS_PER_WORK) as u32);
        hits.retain(|id| self.groups[id].key.accepts(kind));
        let mut evicted = Vec::new();
        if !hits.is_empty() {
            let wants_prev_kv = hits.iter().any(|id| self.groups[id].key.prev_kv);
            let previous = wants_prev_kv.then(|| previous_record(record, store)).flatten();
            let mut copied_bytes = 0;
            let prev_kv = previous.map(|previous| store.detached_kv(previous, &mut copied_bytes));
            let event = WatchEvent { kind, kv: store.detached_kv(record, &mut copied_bytes), prev_kv };
            spend_bytes(work, event.credit_bytes());
            // The copies share their keys and values.
            for (id, event) in hits.iter().zip(std::iter::repeat_n(event, hits.len())) {
                let has_room = self.size.events < limits.total_events_max
                    && self.size.allocated_bytes < limits.allocated_bytes_max / 2;
                let may_go_on = has_room || self.exempt.get_or_insert(*id) == id;
                if may_go_on {
                    let has_all = self.groups[id].key.prev_kv == wants_prev_kv;
                    let copied_bytes = if has_all { std::mem::take(&mut copied_bytes) } else { 0 };
                    self.add_event(*id, event, copied_bytes, limits);
                }
                if !may_go_on || self.size.allocated_bytes > limits.allocated_bytes_max {
                    let batch = self.remove_batch(*id).unwrap_or_default();
                    let next =
                        Revision(batch.events.first().map_or(record.main, |first| first.kv.mod_revision));
                    let overflow = may_go_on.then_some((batch.allocated_bytes, record.revision()));
                    evicted.extend(self.groups[id].watchers.iter().map(|&id| Evicted { id, next, overflow }));
                }
            }
        }
        hits.clear();
        self.hits = hits;
        evicted
    }

    /// `copied_bytes`: its long values, unless they count for the store or for another batch.
    fn add_event(&mut self, id: u64, mut event: WatchEvent, copied_bytes: u64, limits: BatchLimits) {
        event.prev_kv.take_if(|_| !self.groups[&id].key.prev_kv);
        let batch = self.batches.entry(id).or_default();
        let is_new_revision =
            batch.events.last().is_none_or(|last| last.kv.mod_revision < event.kv.mod_revision);
        batch.revisions += u32::from(is_new_revision);
        batch.revision_events = if is_new_revision { 1 } else { batch.revision_events + 1 };
        batch.revision_events_max = batch.revision_events_max.max(batch.revision_events);
        batch.credit_bytes += event.credit_bytes();
        self.size.credit_bytes += event.credit_bytes();
        self.size.events += 1;
        let allocated_bytes = allocated_bytes(&event) + copied_bytes;
        batch.allocated_bytes += allocated_bytes;
        self.size.allocated_bytes += allocated_bytes;
        batch.events.push(event);
        if batch.revisions >= limits.revisions_max
            || batch.events.len() >= limits.events_max as usize
            || batch.credit_bytes >= limits.bytes_max
        {
            self.full.insert(id);
        }
    }

    fn remove_batch(&mut self, id: u64) -> Option<Batch> {
        let batch = self.batches.remove(&id)?;
        self.size.events -= batch.events.len() as u64;
        self.size.credit_bytes -= batch.credit_bytes;
        self.size.allocated_bytes -= batch.allocated_bytes;
        self.exempt.take_if(|exempt| *exempt == id);
        self.full.remove(&id);
        Some(batch)
    }

    /// Whether all batches together have reached a limit.
    fn is_full(&self, limits: BatchLimits) -> bool {
        self.size.events >= limits.total_events_max / 2
            || self.size.credit_bytes >= limits.total_bytes_max
            || self.size.allocated_bytes >= limits.allocated_bytes_max / 8
    }

    /// The memory of all batches.
    pub fn allocated_bytes(&self) -> u64 {
        self.size.allocated_bytes
    }

    /// Whether `take_full` would return a batch.
    pub fn has_full(&self, limits: BatchLimits) -> bool {
        !self.full.is_empty() || self.is_full(limits)
    }

    /// Takes the batches that are full. Like the other ways to take batches, it must be called between two revisions.
    pub fn take_full(&mut self, limits: BatchLimits) -> Vec<Delivery> {
        if self.is_full(limits) {
            return std::iter::from_fn(|| self.take_any()).collect();
        }
        std::mem::take(&mut self.full).into_iter().filter_map(|id| self.take(id)).collect()
    }

    /// Takes the batch of the oldest group that has one.
    pub fn take_any(&mut self) -> Option<Delivery> {
        self.take(*self.batches.keys().next()?)
    }

    /// Takes the batch of the group with this key.
    pub fn take_of(&mut self, key: &GroupKey) -> Option<Delivery> {
        self.take(*self.ids.get(key)?)
    }

    fn take(&mut self, id: u64) -> Option<Delivery> {
        let Batch { events, credit_bytes, allocated_bytes, revision_events_max, .. } =
            self.remove_batch(id)?;
        let watchers = self.groups[&id].watchers.iter().copied().collect();
        Some(Delivery {
            watchers,
            events: Arc::new(events),
            credit_bytes,
            allocated_bytes,
            revision_events_max,
        })
    }

    pub fn watcher_count(&self) -> usize {
        self.groups.values().map(|group| group.watchers.len()).sum()
    }

    pub fn assert_invariants(&self) {
        assert_eq!(self.ids.len(), self.groups.len(), "each group has one key");
        self.intervals.assert_invariants();
        let events: usize = self.batches.values().map(|batch| batch.events.len()).sum();
        assert_eq!(self.size.events, events as u64, "the total counts the events of all batches");
        let credit_bytes: u64 = self.batches.values().map(|batch| batch.credit_bytes).sum();
        assert_eq!(self.size.credit_bytes, credit_bytes, "the total counts the bytes of all batches");
        assert!(self.exempt.is_none_or(|id| self.batches.contains_key(&id)), "the exempt group has a batch");
        assert!(self.full.iter().all(|id| self.batches.contains_key(id)), "only existing batches are full");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        // The invariants tie the fields that are left out to the groups and their batches.
        let Groups { groups, intervals, batches, hits, ids: _, size: _, exempt: _, full: _, last_id: _ } =
            self;
        held.count("groups of watchers", groups.len() + hits.len());
        held.count("watched ranges", intervals.count());
        held.count("batches of events", batches.len());
    }
}

/// The memory of an event. A batch that grows has its old and its new allocation for a moment.
fn allocated_bytes(event: &WatchEvent) -> u64 {
    let copied = |kv: &KeyValue| copy_bytes(&kv.key, &kv.value);
    2 * size_of::<WatchEvent>() as u64 + copied(&event.kv) + event.prev_kv.as_ref().map_or(0, copied)
}

/// The key before a change; `None` if it did not exist, or that revision is compacted.
fn previous_record<'a>(record: RecordRef, store: &'a Mvcc) -> Option<RecordRef<'a>> {
    let is_create = !record.is_tombstone() && record.create == record.main;
    let before = record.main - 1;
    (!is_create && before >= store.compact_revision()).then(|| store.get(record.key, before)).flatten()
}

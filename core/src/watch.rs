//! Watch streams: deliver the changes in ranges of keys, in order, each exactly once.
//!
//! A watcher consists of a range, a filter and a position. It has no queue. After entries are applied, the hub reads
//! the new history once and finds the watchers of each changed key (`Intervals`). Watchers with the same range and
//! options form a group and share one batch of events. These watchers are *synced*: their position is that of the hub.
//! A watcher that starts in the past is *lagging*, and so is one whose stream has no credit when events arrive. Such
//! watchers share a second pass over the history, and join the hub when they have caught up. A watcher with a future
//! start revision waits.
//!
//! Cost: a put without a watcher on its key takes one look-up in O(log groups). With n watchers of one group, it takes
//! one batch, and n deliveries of an `Arc`. If a revision has too many events for all groups together, some of their
//! watchers become lagging, and receive it one after the other.
//!
//! Source: etcd 3.7.4 `server/storage/mvcc/watchable_store.go`, `server/etcdserver/api/v3rpc/watch.go`.

mod create;
mod groups;
mod interval;
mod invariants;
mod lagging;
mod memory;
mod progress;

pub use create::WATCHER_WITHOUT_MEMORY;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::base::{Instant, Revision, StreamId, Term, WatchId};
use crate::boundary::{StreamOp, WatchEvent, WatchResponse};
use crate::mvcc::Mvcc;
use crate::sizes::Sizes;
use groups::{BatchLimits, Delivery, GroupKey, Groups};
use lagging::Pass;
use memory::EventMemory;

/// The batches that are being collected may always contain so many events, however small the credit of a stream is.
const COLLECTED_EVENTS_MIN: u64 = 8;

/// Passing so many events of a batch to a stream takes a unit of work.
const SENT_EVENTS_PER_WORK: usize = 64;

/// Settings of a member for watches.
#[derive(Clone, Copy, Debug)]
pub struct WatchConfig {
    /// Initial credit of a stream.
    pub credit_bytes: u64,
    /// Revisions in one response to a lagging watcher.
    pub revisions_max: u32,
    /// `--watch-progress-notify-interval`.
    pub progress_interval_ns: u64,
}

/// All watch streams of a member. Not replicated.
pub struct WatchHub {
    config: WatchConfig,
    pub(crate) sizes: Sizes,
    memory: EventMemory,
    rng: ChaCha8Rng,
    streams: BTreeMap<StreamId, Stream>,
    watchers: BTreeMap<u64, Watcher>,
    next_watcher: u64,
    /// The memory of the watchers, and that beyond which new ones are refused.
    watcher_bytes: u64,
    watcher_bytes_max: u64,
    /// What the streams of smaller clients may take beyond that.
    watcher_overdraft_bytes: u64,
    /// The synced watchers, and the events of the revision at `position` that have been found so far.
    groups: Groups,
    /// The next change that has to be matched with the synced watchers.
    position: (Revision, u32),
    /// Watchers with a start revision in the future.
    future: BTreeSet<(Revision, u64)>,
    /// Lagging watchers that are neither in the pass nor known to wait for credit or memory. Some may have been
    /// removed; `catch_up` skips them.
    runnable: VecDeque<u64>,
    pass: Pass,
    /// Number of lagging watchers.
    lagging: u64,
    /// Responses that the next step returns, in order.
    outgoing: Vec<(StreamId, WatchResponse)>,
    /// Streams that have requested progress in this turn.
    progress_requested: Vec<StreamId>,
    /// Streams with periodic progress notifications, by their time.
    next_progress: BTreeSet<(Instant, StreamId)>,
}

struct Stream {
    /// The last response can make this negative.
    credit_bytes: i64,
    /// The events whose credit has not been returned.
    unread_bytes: u64,
    /// The first tick with little memory at which it had unread events, unless it has returned credit since.
    unread_since: Option<Instant>,
    /// Internal ids of the watchers, by the client's ids.
    ids: BTreeMap<i64, u64>,
    /// The memory of these watchers.
    watcher_bytes: u64,
    next_auto_id: i64,
    /// Lagging watchers that wait for credit.
    blocked: BTreeSet<u64>,
    progress_at: Option<Instant>,
}

struct Watcher {
    stream: StreamId,
    watch_id: WatchId,
    key: GroupKey,
    start_revision: Revision,
    fragment: bool,
    progress_notify: bool,
    /// Events have been sent since the last progress notification.
    was_active: bool,
    /// The size of a batch that has just been dropped for lack of memory.
    dropped_bytes: Option<u64>,
    state: WatcherState,
}

/// The state of a watcher.
enum WatcherState {
    /// Receives events from the hub.
    Synced,
    /// Starts at this revision, which does not exist yet.
    Future(Revision),
    /// Has received all events before this revision, and no later one.
    Lagging(Revision),
    /// Canceled because its next revision was compacted. As in etcd, its id stays in use, and the stream gets no
    /// manual progress responses, until the client cancels the watcher too.
    Compacted,
}

impl WatchHub {
    /// `seed` determines the random delay of progress notifications.
    pub fn new(config: WatchConfig, seed: u64) -> WatchHub {
        WatchHub {
            config,
            sizes: Sizes::default(),
            memory: EventMemory::unlimited(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            streams: BTreeMap::new(),
            watchers: BTreeMap::new(),
            next_watcher: 0,
            watcher_bytes: 0,
            watcher_bytes_max: u64::MAX,
            watcher_overdraft_bytes: 0,
            groups: Groups::default(),
            position: (Revision(0), 0),
            future: BTreeSet::new(),
            runnable: VecDeque::new(),
            pass: Pass::default(),
            lagging: 0,
            outgoing: Vec::new(),
            progress_requested: Vec::new(),
            next_progress: BTreeSet::new(),
        }
    }

    /// Handles an operation of a client. The first one opens the stream.
    pub fn on_op(&mut self, id: StreamId, op: StreamOp, now: Instant, store: &Mvcc, raft_term: u64) {
        let term = Term(raft_term);
        self.skip_unwatched(store);
        self.open_stream(id);
        match op {
            // The node has checked and stored the credentials.
            StreamOp::Open { .. } => {}
            StreamOp::Create(create) => self.create(id, create, now, store, term),
            StreamOp::Cancel { watch_id } => self.cancel(id, watch_id, store, term),
            StreamOp::Progress => self.progress_requested.push(id),
            StreamOp::Credit { bytes } => {
                self.release(id, bytes);
                let stream = self.streams.get_mut(&id).expect("opened above");
                stream.credit_bytes = stream.credit_bytes.saturating_add_unsigned(bytes);
                if stream.credit_bytes > 0 {
                    self.runnable.extend(std::mem::take(&mut stream.blocked));
                }
            }
            StreamOp::Close => self.close(id),
        }
    }

    /// Creates the stream if it does not exist.
    fn open_stream(&mut self, id: StreamId) {
        let credit_bytes = i64::try_from(self.config.credit_bytes).unwrap_or(i64::MAX);
        self.streams.entry(id).or_insert_with(|| Stream {
            credit_bytes,
            unread_bytes: 0,
            unread_since: None,
            ids: BTreeMap::new(),
            watcher_bytes: 0,
            next_auto_id: 0,
            blocked: BTreeSet::new(),
            progress_at: None,
        });
    }

    /// Continues within the limit of `work`: matches new changes, lets lagging watchers catch up, and returns all
    /// responses.
    pub fn step(
        &mut self,
        now: Instant,
        store: &Mvcc,
        raft_term: u64,
        work: &mut u32,
        out: &mut Vec<(StreamId, WatchResponse)>,
    ) {
        let term = Term(raft_term);
        self.skip_unwatched(store);
        self.match_changes(store, term, work);
        self.catch_up(store, term, work);
        self.send_progress(now, store, term);
        out.append(&mut self.outgoing);
    }

    /// The store was replaced by a later one, received from a leader. Its history may start after the last events that
    /// watchers received. Each watcher continues from its own next revision, and is canceled if that is compacted.
    /// Source: etcd #15271, where watchers continued from a much older revision.
    pub fn on_store_replaced(&mut self, store: &Mvcc) {
        let next = self.position.0;
        let synced: Vec<u64> = self.groups.watchers().collect();
        for id in synced {
            self.make_lagging(id, next);
            self.runnable.push_back(id);
        }
        while let Some((start, id)) = self.future.pop_first() {
            if start > store.current() {
                self.future.insert((start, id));
                break;
            }
            let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
            watcher.set_state(WatcherState::Lagging(start), &mut self.lagging);
            self.runnable.push_back(id);
        }

        // If this member or its leader has wrong data, the new store may have fewer revisions.
        self.position.0 = next.min(store.current().next());
        self.skip_unwatched(store);
    }

    /// Whether `step` would make progress now.
    pub fn has_work(&self, store: &Mvcc) -> bool {
        !self.outgoing.is_empty()
            || !self.runnable.is_empty()
            || !self.pass.is_idle()
            || (!self.groups.is_empty() && self.position.0 <= store.current())
            || self.future.first().is_some_and(|(start, _)| *start <= store.current())
    }

    /// The revision from which on the hub still needs history. Compactions must not remove it.
    pub fn pinned_revision(&self, store: &Mvcc) -> Option<i64> {
        let (next, _) = self.position;
        (!self.groups.is_empty() && next <= store.current()).then_some(next.0)
    }

    /// Numbers of streams, of watchers, and of lagging watchers.
    pub fn counts(&self) -> (u64, u64, u64) {
        (self.streams.len() as u64, self.watchers.len() as u64, self.lagging)
    }

    /// The ranges that are watched, one for each watcher: its stream, key and range end.
    pub fn ranges(&self) -> impl Iterator<Item = (StreamId, &bytes::Bytes, &bytes::Bytes)> {
        self.watchers.values().map(|watcher| (watcher.stream, &watcher.key.start, &watcher.key.range_end))
    }

    /// Without synced watchers there is nothing to match, so the hub skips the history up to the next watcher's start.
    fn skip_unwatched(&mut self, store: &Mvcc) {
        if self.groups.is_empty() {
            let end = store.current().next();
            let next = self.future.first().map_or(end, |(start, _)| end.min(*start));
            self.position = (next.max(self.position.0), 0);
            self.start_future_watchers();
        }
    }

    /// Matches changes from `position` on with the synced watchers, revision by revision.
    fn match_changes(&mut self, store: &Mvcc, term: Term, work: &mut u32) {
        let limits = self.batch_limits(u32::MAX, &self.pass.groups);
        while self.position.0 <= store.current() && *work > 0 && !self.groups.is_empty() {
            let (main, sub) = self.position;
            let mut is_complete = true;
            let mut next_sub = sub;
            for record in store.history(main.0, sub).take_while(|record| record.main == main.0) {
                if *work == 0 {
                    is_complete = false;
                    break;
                }
                *work -= 1;
                next_sub = record.sub + 1;
                for evicted in self.groups.collect(record, store, limits, work) {
                    self.make_lagging(evicted.id, main);
                    self.on_evicted(&evicted, term);
                }
            }
            self.position = (main, next_sub);
            if is_complete {
                *work = work.saturating_sub(1);
                self.deliver(main, term, work);
                self.position = (main.next(), 0);
                self.start_future_watchers();
            }
        }
        self.skip_unwatched(store);
    }

    /// Delivers the events of revision `main`, in one response for each watcher.
    fn deliver(&mut self, main: Revision, term: Term, work: &mut u32) {
        while let Some(delivery) = self.groups.take_any() {
            for &id in &delivery.watchers {
                if !self.send_events(id, &delivery, main, term, work) {
                    self.make_lagging(id, main);
                    self.runnable.push_back(id);
                }
            }
        }
    }

    /// Sends a batch to a watcher, with `revision` in its header. Returns false if there is no credit or no memory.
    fn send_events(
        &mut self,
        id: u64,
        delivery: &Delivery,
        revision: Revision,
        term: Term,
        work: &mut u32,
    ) -> bool {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        let stream = self.streams.get_mut(&watcher.stream).expect("each watcher has a stream");
        if !self.memory.is_ready(stream) {
            return false;
        }
        if !self.memory.try_hold(watcher.stream, stream, delivery, &self.sizes) {
            watcher.dropped_bytes = Some(delivery.credit_bytes);
            return false;
        }
        stream.credit_bytes = stream.credit_bytes.saturating_sub_unsigned(delivery.credit_bytes);
        watcher.was_active = true;
        self.outgoing.push((watcher.stream, watcher.response(revision, term, Arc::clone(&delivery.events))));
        *work = work.saturating_sub(1 + (delivery.events.len() / SENT_EVENTS_PER_WORK) as u32);
        true
    }

    /// `others`: the groups that collect events beside those that receive these limits.
    fn batch_limits(&self, revisions_max: u32, others: &Groups) -> BatchLimits {
        let total_bytes_max =
            self.config.credit_bytes.saturating_mul(self.sizes.collected_credits_max.into());
        let total_events_max = COLLECTED_EVENTS_MIN.max(total_bytes_max / size_of::<WatchEvent>() as u64);
        let events_max = if self.memory.is_short() { self.sizes.revision_events_max } else { u32::MAX };
        let bytes_max = self.sizes.batch_bytes_max.into();
        let allocated_bytes_max = self.memory.collectable_bytes(others.allocated_bytes());
        BatchLimits {
            revisions_max,
            events_max,
            bytes_max,
            total_events_max,
            total_bytes_max,
            allocated_bytes_max,
        }
    }

    /// Makes watchers synced whose start revision the hub has reached.
    fn start_future_watchers(&mut self) {
        while let Some(&(start, id)) = self.future.first()
            && start <= self.position.0
        {
            self.future.pop_first();
            self.make_synced(id);
        }
    }

    /// Makes a watcher synced that has received everything before `position`.
    fn make_synced(&mut self, id: u64) {
        assert_eq!(self.position.1, 0, "watchers join between two revisions");
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        watcher.set_state(WatcherState::Synced, &mut self.lagging);
        self.groups.join(id, &watcher.key);
    }

    /// Makes a synced watcher lagging, because it could not receive revision `next`.
    fn make_lagging(&mut self, id: u64, next: Revision) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        self.groups.leave(id, &watcher.key);
        watcher.set_state(WatcherState::Lagging(next), &mut self.lagging);
    }

    /// Removes a watcher everywhere.
    fn forget(&mut self, id: u64) {
        let watcher = self.watchers.remove(&id).expect("the watcher exists");
        let bytes = memory::watcher_bytes(&watcher.key.start, &watcher.key.range_end);
        self.watcher_bytes -= bytes;
        self.streams.entry(watcher.stream).and_modify(|stream| stream.watcher_bytes -= bytes);
        match watcher.state {
            WatcherState::Synced => self.groups.leave(id, &watcher.key),
            WatcherState::Compacted => {}
            WatcherState::Future(start) => {
                self.future.remove(&(start, id));
            }
            WatcherState::Lagging(next) => {
                self.lagging -= 1;
                self.pass.waiting.remove(&(next, id));
                self.pass.groups.leave(id, &watcher.key);
                if let Some(stream) = self.streams.get_mut(&watcher.stream) {
                    stream.blocked.remove(&id);
                }
            }
        }
    }
}

impl Watcher {
    /// Changes the state of a watcher. `lagging` is the hub's number of lagging watchers.
    fn set_state(&mut self, state: WatcherState, lagging: &mut u64) {
        *lagging += u64::from(matches!(state, WatcherState::Lagging(_)));
        *lagging -= u64::from(matches!(self.state, WatcherState::Lagging(_)));
        self.state = state;
    }

    /// The next revision of a lagging watcher.
    fn lagging_at(&self) -> Revision {
        let WatcherState::Lagging(next) = self.state else { unreachable!("the watcher is lagging") };
        next
    }

    fn response(&self, revision: Revision, term: Term, events: Arc<Vec<WatchEvent>>) -> WatchResponse {
        WatchResponse {
            revision: revision.0,
            raft_term: term.0,
            watch_id: self.watch_id,
            created: false,
            canceled: false,
            compact_revision: 0,
            cancel_reason: "",
            fragment: self.fragment,
            events,
        }
    }
}

#[cfg(test)]
mod tests;

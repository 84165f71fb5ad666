//! Lagging watchers share one pass over the history.
//!
//! The pass moves towards the hub. It picks up each watcher at its next revision, and drops one whose stream has no
//! credit left. Without watchers, it jumps to the next one ahead, or else back to the oldest.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::groups::{Delivery, Groups};
use super::{WatchHub, WatcherState};
use crate::base::{Revision, Term};
use crate::boundary::WatchResponse;
use crate::mvcc::Mvcc;

/// The lagging watchers whose streams have credit.
#[derive(Default)]
pub(super) struct Pass {
    /// The watchers that have been picked up.
    pub groups: Groups,
    /// The next change that has to be matched with them.
    position: (Revision, u32),
    /// The other watchers, by their next revision.
    pub waiting: BTreeSet<(Revision, u64)>,
    /// No watcher has a next revision before this one.
    compact_revision: Revision,
}

impl Pass {
    pub fn is_idle(&self) -> bool {
        self.groups.is_empty() && self.waiting.is_empty()
    }

    /// The first watcher that waits at or after a revision.
    fn waiting_from(&self, revision: Revision) -> Option<(Revision, u64)> {
        self.waiting.range((revision, 0)..).next().copied()
    }
}

impl WatchHub {
    /// Continues the lagging watchers whose streams have credit, within the limit of `work`.
    pub(super) fn catch_up(&mut self, store: &Mvcc, term: Term, work: &mut u32) {
        self.cancel_compacted_in_pass(store, term);
        // Each watcher is placed at most once in a call, since one that waits for the hub would repeat endlessly. Half
        // of the work is left for the pass.
        for _ in 0..self.runnable.len().min(work.div_ceil(2) as usize) {
            *work -= 1;
            let id = self.runnable.pop_front().expect("it was counted above");
            self.place(id, store, term);
        }
        while *work > 0 && !self.pass.is_idle() {
            if self.pass.groups.is_empty() {
                let ahead = self.pass.waiting_from(self.pass.position.0);
                let (next, _) = ahead.or(self.pass.waiting_from(Revision(0))).expect("the pass is not idle");
                self.pass.position = (next, 0);
            }
            let (main, sub) = self.pass.position;
            match self.pass.waiting_from(main) {
                Some((next, id)) if (next, 0) == (main, sub) => self.pick_up(id, store, term, work),
                _ if main == self.position.0 => self.end_pass(store, term, work),
                _ => self.scan(store, term, work),
            }
        }
    }

    /// Decides how a runnable watcher continues.
    fn place(&mut self, id: u64, store: &Mvcc, term: Term) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if let Some(bytes) = watcher.dropped_bytes.take() {
            return self.memory.waiting.push_back((id, bytes));
        }
        let next = watcher.lagging_at();
        let stream = self.streams.get_mut(&watcher.stream).expect("each watcher has a stream");
        if next < store.compacted() {
            self.cancel_compacted(id, store.revision_to_resume_at(), "", term);
        } else if let Some(end) = store.end_of_skip(next) {
            self.cancel_compacted(id, end, "", term);
        } else if next >= self.position.0 {
            self.try_sync(id, next);
        } else if !self.memory.is_ready(stream) {
            stream.blocked.insert(id);
        } else {
            self.pass.waiting.insert((next, id));
        }
    }

    /// Adds a watcher whose next revision the pass has reached. It shares the later batches of its group.
    fn pick_up(&mut self, id: u64, store: &Mvcc, term: Term, work: &mut u32) {
        *work -= 1;
        self.pass.waiting.remove(&(self.pass.position.0, id));
        if let Some(delivery) = self.pass.groups.take_of(&self.watchers[&id].key) {
            self.send_batch(&delivery, store, term, work);
        }
        let watcher = &self.watchers[&id];
        let stream = self.streams.get_mut(&watcher.stream).expect("each watcher has a stream");
        if self.memory.is_ready(stream) {
            self.pass.groups.join(id, &watcher.key);
        } else {
            stream.blocked.insert(id);
        }
    }

    /// Matches changes until a batch is full, a watcher has to be picked up, or the pass reaches the hub.
    fn scan(&mut self, store: &Mvcc, term: Term, work: &mut u32) {
        let (main, sub) = self.pass.position;
        let end = self.pass.waiting_from(main.next()).map_or(self.position.0, |(next, _)| next);
        let limits = self.batch_limits(self.config.revisions_max, &self.groups);
        let mut stop = end;
        for record in store.history(main.0, sub).take_while(|record| record.main < end.0) {
            // A batch must contain whole revisions.
            if record.revision() > self.pass.position.0 && self.pass.groups.has_full(limits) {
                stop = record.revision();
                break;
            }
            if *work == 0 {
                return;
            }
            *work -= 1;
            self.pass.position = (record.revision(), record.sub + 1);
            for evicted in self.pass.groups.collect(record, store, limits, work) {
                self.drop_from_pass(evicted.id, evicted.next);
                self.on_evicted(&evicted, term);
            }
        }
        self.pass.position = (stop, 0);
        for delivery in self.pass.groups.take_full(limits) {
            self.send_batch(&delivery, store, term, work);
        }
    }

    /// Sends one of the last batches, or else passes one watcher to the hub.
    fn end_pass(&mut self, store: &Mvcc, term: Term, work: &mut u32) {
        if let Some(delivery) = self.pass.groups.take_any() {
            return self.send_batch(&delivery, store, term, work);
        }
        *work -= 1;
        let id = self.pass.groups.watchers().next().expect("a pass without watchers jumps to one");
        self.drop_from_pass(id, self.position.0);
        self.try_sync(id, self.position.0);
    }

    /// Sends all events before the position of the pass to those watchers of a group whose streams have credit.
    fn send_batch(&mut self, delivery: &Delivery, store: &Mvcc, term: Term, work: &mut u32) {
        for &id in &delivery.watchers {
            let is_sent = self.send_events(id, delivery, store.current(), term, work);
            let next =
                if is_sent { self.pass.position.0 } else { Revision(delivery.events[0].kv.mod_revision) };
            let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
            watcher.state = WatcherState::Lagging(next);
            if !is_sent || !self.memory.is_ready(&self.streams[&watcher.stream]) {
                self.drop_from_pass(id, next);
                self.runnable.push_back(id);
            }
        }
    }

    /// Removes a watcher from its group. It has received all events before revision `next`.
    fn drop_from_pass(&mut self, id: u64, next: Revision) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        assert!(watcher.lagging_at() <= next, "a watcher never goes back");
        watcher.state = WatcherState::Lagging(next);
        self.pass.groups.leave(id, &watcher.key);
    }

    /// Makes a watcher synced that has reached the hub's position, unless the hub is in the middle of that revision.
    fn try_sync(&mut self, id: u64, next: Revision) {
        if (next, 0) == self.position {
            self.make_synced(id);
        } else if next > self.position.0 {
            let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
            watcher.set_state(WatcherState::Future(next), &mut self.lagging);
            self.future.insert((next, id));
        } else {
            self.runnable.push_back(id);
        }
    }

    /// After a compaction, cancels the watchers whose next revision it has removed, unless they wait for credit.
    fn cancel_compacted_in_pass(&mut self, store: &Mvcc, term: Term) {
        let compact_revision = store.compacted();
        if std::mem::replace(&mut self.pass.compact_revision, compact_revision) == compact_revision {
            return;
        }
        self.memory.waiting.retain(|(id, _)| {
            let is_compacted =
                self.watchers.get(id).is_some_and(|watcher| watcher.lagging_at() < compact_revision);
            self.runnable.extend(is_compacted.then_some(*id));
            !is_compacted
        });
        let waiting = self.pass.waiting.extract_if(..(compact_revision, 0), |_| true).map(|(_, id)| id);
        let picked_up =
            self.pass.groups.watchers().filter(|id| self.watchers[id].lagging_at() < compact_revision);
        for id in waiting.chain(picked_up).collect::<Vec<_>>() {
            self.pass.groups.leave(id, &self.watchers[&id].key);
            self.cancel_compacted(id, store.revision_to_resume_at(), "", term);
        }
    }

    /// Cancels a watcher that cannot receive the revisions before `first`. As in etcd, the response does not contain
    /// the current revision, and it has no reason if they are compacted.
    pub(super) fn cancel_compacted(&mut self, id: u64, first: Revision, reason: &'static str, term: Term) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher exists");
        watcher.set_state(WatcherState::Compacted, &mut self.lagging);
        let response = WatchResponse {
            canceled: true,
            compact_revision: first.0,
            cancel_reason: reason,
            fragment: false,
            ..watcher.response(Revision(0), term, Arc::default())
        };
        self.outgoing.push((watcher.stream, response));
    }
}

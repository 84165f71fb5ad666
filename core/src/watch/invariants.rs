//! What must hold for watch streams between two turns, and what the hub holds.

use super::{Stream, WatchHub, WatcherState};
use crate::holdings::Holdings;
use crate::mvcc::Mvcc;

impl WatchHub {
    pub(crate) fn assert_invariants(&self, store: &Mvcc) {
        assert!(self.position.0 <= store.current().next(), "the hub is not ahead of the store");
        self.assert_watchers_are_placed();
        self.groups.assert_invariants();
        self.pass.groups.assert_invariants();
        self.memory.assert_invariants(&self.streams);
        let mut id_count = 0;
        let mut timer_count = 0;
        for stream in self.streams.values() {
            stream.assert_invariants(self.config.credit_bytes);
            id_count += stream.ids.len();
            timer_count += usize::from(stream.progress_at.is_some());
        }
        let watcher_bytes: u64 = self.streams.values().map(|stream| stream.watcher_bytes).sum();
        assert_eq!(self.watcher_bytes, watcher_bytes, "the total counts the watchers of each stream");
        assert_eq!(id_count, self.watchers.len(), "each watcher belongs to one stream");
        assert_eq!(timer_count, self.next_progress.len(), "each timer belongs to one stream");
    }

    fn assert_watchers_are_placed(&self) {
        let mut synced_count = 0;
        let mut future_count = 0;
        let mut lagging_count = 0;
        for watcher in self.watchers.values() {
            match watcher.state {
                WatcherState::Synced => synced_count += 1,
                WatcherState::Future(_) => future_count += 1,
                WatcherState::Lagging(_) => lagging_count += 1,
                WatcherState::Compacted => {}
            }
        }
        assert_eq!(self.groups.watcher_count(), synced_count, "the groups have the synced watchers");
        assert_eq!(self.future.len(), future_count, "each future watcher waits for its revision");
        assert_eq!(self.lagging, lagging_count as u64, "each lagging watcher is counted");
        let blocked_count: usize = self.streams.values().map(|stream| stream.blocked.len()).sum();
        let placed_count = blocked_count + self.pass.waiting.len() + self.pass.groups.watcher_count();
        // The two queues may also contain watchers that were removed.
        let queued_count = self.runnable.len() + self.memory.waiting.len();
        assert!(placed_count <= lagging_count, "only lagging watchers wait, each in one place");
        assert!(lagging_count <= placed_count + queued_count, "each lagging watcher will continue");
    }

    pub(crate) fn add_holdings(&self, held: &mut Holdings) {
        let WatchHub {
            memory,
            streams,
            watchers,
            watcher_bytes,
            groups,
            future,
            runnable,
            pass,
            lagging,
            outgoing,
            progress_requested,
            next_progress,
            config: _,
            sizes: _,
            rng: _,
            next_watcher: _,
            watcher_bytes_max: _,
            watcher_overdraft_bytes: _,
            position: _,
        } = self;
        held.count("watch streams", streams.len());
        held.count("watchers", watchers.len());
        held.add("bytes of watchers", *watcher_bytes);
        held.count("future watchers", future.len());
        held.count("runnable watchers", runnable.len());
        held.add("lagging watchers", *lagging);
        held.count("watch responses", outgoing.len());
        held.count("progress requests", progress_requested.len());
        held.count("progress timers", next_progress.len());
        held.count("watchers that wait for the pass", pass.waiting.len());
        memory.add_holdings(held);
        groups.add_holdings(held);
        pass.groups.add_holdings(held);
    }
}

impl Stream {
    fn assert_invariants(&self, initial_bytes: u64) {
        // A client may return more credit than it has received.
        let total_bytes = self.credit_bytes.saturating_add_unsigned(self.unread_bytes);
        assert!(total_bytes >= i64::try_from(initial_bytes).unwrap_or(i64::MAX), "no credit is lost");
        let expects_credit = self.credit_bytes <= 0 || self.unread_bytes > 0;
        assert!(self.blocked.is_empty() || expects_credit, "watchers wait only for credit that is due");
    }
}

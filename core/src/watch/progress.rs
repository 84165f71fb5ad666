//! Progress responses: tell a client that it has received all events up to a revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::Rng;

use super::{WatchHub, WatcherState};
use crate::base::{Instant, StreamId, Term, WatchId};
use crate::boundary::WatchResponse;
use crate::mvcc::Mvcc;

impl WatchHub {
    /// Starts the periodic notifications of a stream with its first watcher that requests them. As in etcd, the
    /// interval is extended by a random time of up to a tenth.
    pub(super) fn schedule_progress(&mut self, stream_id: StreamId, now: Instant) {
        let interval_ns = self.config.progress_interval_ns;
        let jitter_ns = self.rng.random_range(0..=interval_ns / 10);
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        if stream.progress_at.is_none() {
            let at = now.plus_ns(interval_ns + jitter_ns);
            stream.progress_at = Some(at);
            self.next_progress.insert((at, stream_id));
        }
    }

    /// Sends requested and periodic progress responses. Called after events are matched, so that no progress response
    /// overtakes them.
    pub(super) fn send_progress(&mut self, now: Instant, store: &Mvcc, term: Term) {
        let is_current = self.groups.is_empty() || self.position == (store.current().next(), 0);
        // A stream may have many watchers and many requests, so it is examined only once.
        let mut synced = BTreeMap::new();
        for stream_id in std::mem::take(&mut self.progress_requested) {
            if is_current
                && *synced.entry(stream_id).or_insert_with(|| self.is_stream_synced(stream_id, store))
            {
                let response = progress(WatchId(-1), store, term);
                self.outgoing.push((stream_id, response));
            }
        }
        while let Some(&(at, stream_id)) = self.next_progress.first()
            && at <= now
        {
            self.next_progress.pop_first();
            self.notify(stream_id, is_current, store, term);
            if let Some(stream) = self.streams.get_mut(&stream_id) {
                stream.progress_at = None;
                self.schedule_progress(stream_id, now);
            }
        }
    }

    /// Whether all watchers of the stream have received everything. As in etcd, false for a stream without watchers.
    fn is_stream_synced(&self, stream_id: StreamId, store: &Mvcc) -> bool {
        let Some(stream) = self.streams.get(&stream_id) else { return false };
        let mut ids = stream.ids.values();
        !stream.ids.is_empty()
            && ids.all(|id| {
                let watcher = &self.watchers[id];
                matches!(watcher.state, WatcherState::Synced) && watcher.start_revision <= store.current()
            })
    }

    /// Notifies the watchers that request it, are synced, and have received no event since the last notification.
    fn notify(&mut self, stream_id: StreamId, is_current: bool, store: &Mvcc, term: Term) {
        let Some(stream) = self.streams.get(&stream_id) else { return };
        for id in stream.ids.values() {
            let watcher = self.watchers.get_mut(id).expect("the watcher exists");
            let was_active = std::mem::take(&mut watcher.was_active);
            let is_due = watcher.progress_notify && !was_active && is_current;
            if is_due && matches!(watcher.state, WatcherState::Synced) {
                self.outgoing.push((stream_id, progress(watcher.watch_id, store, term)));
            }
        }
    }
}

fn progress(watch_id: WatchId, store: &Mvcc, term: Term) -> WatchResponse {
    WatchResponse {
        revision: store.revision(),
        raft_term: term.0,
        watch_id,
        created: false,
        canceled: false,
        compact_revision: 0,
        cancel_reason: "",
        fragment: false,
        events: Arc::default(),
    }
}

//! Creates and cancels watchers.

use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use super::memory::watcher_bytes;
use super::{GroupKey, WatchHub, Watcher, WatcherState};
use crate::base::{Instant, KeyRange, Revision, StreamId, Term, WatchId};
use crate::boundary::{WatchCreate, WatchResponse};
use crate::mvcc::Mvcc;
use crate::status::Status;

/// Reasons for refusing a watcher. Source: etcd 3.7.4 server/storage/mvcc/watcher.go.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// etcd has no such reason. It has the form of those about permissions.
pub const WATCHER_WITHOUT_MEMORY: &str = "rpc error: code = ResourceExhausted desc = holdfast: the member has no \
    memory for more watchers (--memory-limit-bytes); cancel some, or use another member";

impl WatchHub {
    /// Creates a watcher and confirms it, or responds that it is canceled, with the reason.
    pub(super) fn create(
        &mut self,
        stream_id: StreamId,
        create: WatchCreate,
        now: Instant,
        store: &Mvcc,
        term: Term,
    ) {
        let watch_id = match self.check_create(stream_id, &create) {
            Ok(watch_id) => watch_id,
            Err(reason) => return self.push_refusal(stream_id, reason, store, term),
        };
        self.next_watcher += 1;
        let id = self.next_watcher;
        let wants_progress = create.progress_notify;
        let watcher = Watcher {
            stream: stream_id,
            watch_id,
            start_revision: Revision(create.start_revision),
            fragment: create.fragment,
            progress_notify: create.progress_notify,
            was_active: false,
            dropped_bytes: None,
            state: WatcherState::Future(Revision(0)),
            key: GroupKey {
                // As slices, they would keep the buffer in which the request has arrived.
                start: Bytes::copy_from_slice(if create.key.is_empty() { b"\0" } else { &create.key }),
                range_end: Bytes::copy_from_slice(&create.range_end),
                no_put: create.no_put,
                no_delete: create.no_delete,
                prev_kv: create.prev_kv,
            },
        };
        let bytes = watcher_bytes(&watcher.key.start, &watcher.key.range_end);
        self.watcher_bytes += bytes;
        self.watchers.insert(id, watcher);
        let stream = self.streams.get_mut(&stream_id).expect("the first operation opens the stream");
        stream.ids.insert(watch_id.0, id);
        stream.watcher_bytes += bytes;
        self.outgoing.push((stream_id, created(watch_id, store, term)));
        let next = match create.start_revision {
            0 => store.current().next(),
            start => Revision(start),
        };
        self.start_watcher(id, next, store);
        if wants_progress {
            self.schedule_progress(stream_id, now);
        }
    }

    /// Refuses a watcher because its user may not read the range. As in etcd, a negative start revision is reported
    /// first.
    pub fn refuse(
        &mut self,
        stream_id: StreamId,
        create: &WatchCreate,
        status: Status,
        store: &Mvcc,
        raft_term: u64,
    ) {
        let term = Term(raft_term);
        self.open_stream(stream_id);
        let reason = if create.start_revision < 0 { Status::Compacted.text() } else { reason_of(status) };
        self.push_refusal(stream_id, reason, store, term);
    }

    fn push_refusal(&mut self, stream_id: StreamId, reason: &'static str, store: &Mvcc, term: Term) {
        let canceled = created(WatchId(-1), store, term);
        let refused = WatchResponse { canceled: true, cancel_reason: reason, ..canceled };
        self.outgoing.push((stream_id, refused));
    }

    /// Checks a request in the order of etcd's checks. Returns the id of the new watcher.
    fn check_create(&mut self, stream_id: StreamId, create: &WatchCreate) -> Result<WatchId, &'static str> {
        if create.start_revision < 0 {
            return Err(Status::Compacted.text());
        }
        let start = if create.key.is_empty() { Bytes::from_static(b"\0") } else { create.key.clone() };
        if KeyRange::new(start, create.range_end.clone()).is_empty() {
            return Err(EMPTY_RANGE);
        }
        if !self
            .has_room_for_watcher(&self.streams[&stream_id], watcher_bytes(&create.key, &create.range_end))
        {
            return Err(WATCHER_WITHOUT_MEMORY);
        }
        let stream = self.streams.get_mut(&stream_id).expect("the first operation opens the stream");
        if create.watch_id.0 == 0 {
            while stream.ids.contains_key(&stream.next_auto_id) {
                stream.next_auto_id += 1;
            }
            stream.next_auto_id += 1;
            return Ok(WatchId(stream.next_auto_id - 1));
        }
        match stream.ids.entry(create.watch_id.0) {
            Entry::Occupied(_) => Err(DUPLICATE_ID),
            Entry::Vacant(_) => Ok(create.watch_id),
        }
    }

    /// Sets the state of a watcher by its next revision: lagging, synced, or in the future.
    fn start_watcher(&mut self, id: u64, next: Revision, store: &Mvcc) {
        let watcher = self.watchers.get_mut(&id).expect("the watcher was added above");
        if next <= store.current() {
            watcher.set_state(WatcherState::Lagging(next), &mut self.lagging);
            let stream = self.streams.get_mut(&watcher.stream).expect("each watcher has a stream");
            if stream.credit_bytes > 0 {
                self.runnable.push_back(id)
            } else {
                stream.blocked.insert(id);
            }
        } else if next == self.position.0 && self.position.1 == 0 {
            self.make_synced(id);
        } else {
            watcher.set_state(WatcherState::Future(next), &mut self.lagging);
            self.future.insert((next, id));
        }
    }

    /// Cancels a watcher. As in etcd, the response contains no reason, and there is no response for an unknown id.
    pub(super) fn cancel(&mut self, stream_id: StreamId, watch_id: WatchId, store: &Mvcc, term: Term) {
        let stream = self.streams.get_mut(&stream_id).expect("the first operation opens the stream");
        let Some(id) = stream.ids.remove(&watch_id.0) else { return };
        let response = WatchResponse { created: false, canceled: true, ..created(watch_id, store, term) };
        self.forget(id);
        self.outgoing.push((stream_id, response));
    }

    /// Removes a stream and its watchers. Nothing more is delivered to it.
    pub(super) fn close(&mut self, stream_id: StreamId) {
        let ids: Vec<u64> = self.streams[&stream_id].ids.values().copied().collect();
        for id in ids {
            self.forget(id);
        }
        self.release(stream_id, u64::MAX);
        if let Some(at) = self.streams.remove(&stream_id).and_then(|stream| stream.progress_at) {
            self.next_progress.remove(&(at, stream_id));
        }
        self.outgoing.retain(|(stream, _)| *stream != stream_id);
        self.progress_requested.retain(|stream| *stream != stream_id);
    }
}

/// The reason that a client receives. etcd sends the text of its gRPC error, including what Go adds to it.
/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/watch.go (recvLoop).
fn reason_of(status: Status) -> &'static str {
    match status {
        Status::InvalidAuthToken => "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
        Status::AuthOldRevision => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        Status::UserEmpty => "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// The response that confirms a new watcher.
fn created(watch_id: WatchId, store: &Mvcc, term: Term) -> WatchResponse {
    WatchResponse {
        revision: store.revision(),
        raft_term: term.0,
        watch_id,
        created: true,
        canceled: false,
        compact_revision: 0,
        cancel_reason: "",
        fragment: false,
        events: Arc::default(),
    }
}

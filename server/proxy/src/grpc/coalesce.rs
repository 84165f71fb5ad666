//! Serves many watchers of the same range with one watch of the cluster.
//!
//! A *feed* is a watch of the cluster, a *watcher* is a watch of a client. A watcher consists of a filter and the first
//! revision that it has not received yet. It can be attached to any feed of its topic that has not passed that
//! revision, and skips the events that it has already received. So a watcher can change feeds at any time. If its
//! client reads too slowly, the watcher leaves its feed and is attached again later, if necessary to a feed of its own.
//! Feeds that have caught up with each other are merged.
//!
//! This module uses neither sockets nor tasks: it returns `FeedEffect`s, to be performed in order.
//! Source: etcd 3.7.4 server/proxy/grpcproxy (`watch_broadcast.go`, `watcher.go`). There, watchers depend on the
//! revision in the header, and slow ones lose their stream.

mod batch;
mod feeds;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::watch::WatchUpdate;
use holdfast_core::boundary::{EventKind, WatchEvent};
use pb::watch_create_request::FilterType;

use self::batch::EventBatch;
use self::feeds::Feed;
use super::caller::CallerMetadata;

/// Limit for the unread bytes of a client. Above it, the client's watchers leave their feeds.
const UNREAD_BYTES_MAX: u64 = 1 << 20;
/// Bytes that a response counts in addition to its events.
const ENVELOPE_BYTES: u64 = 64;
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

pub type StreamId = u64;
pub type FeedId = u64;

/// A range that is watched, and the caller on whose behalf.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Topic {
    pub caller: CallerMetadata,
    pub key: Bytes,
    pub range_end: Bytes,
}

#[derive(Clone, Debug, PartialEq)]
/// An operation that the caller must perform.
pub enum FeedEffect {
    /// Open a watch of a topic from a revision on, with previous values and progress notifications.
    Open {
        feed: FeedId,
        topic: Arc<Topic>,
        start_revision: i64,
    },
    /// Request the current progress of a feed.
    RequestProgress(FeedId),
    /// The feed has ended, or has no watchers any more.
    Close(FeedId),
    Send {
        stream: StreamId,
        response: pb::WatchResponse,
    },
    /// End the stream. The client has to open it again, and receives an error then if it still cannot watch.
    End {
        stream: StreamId,
        why: String,
    },
}

/// The result of a read of the range that a client wants to watch: the cluster's header, and the reason if the watch is
/// refused.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeCheck {
    pub header: pb::ResponseHeader,
    pub refusal: Option<String>,
}

#[derive(Debug)]
struct Watcher {
    topic: Arc<Topic>,
    /// The first revision that the watcher has not received yet.
    next: i64,
    filtered_kinds: Vec<EventKind>,
    with_prev_kv: bool,
    with_progress: bool,
    /// `None` while the client is slow.
    feed: Option<FeedId>,
}

#[derive(Debug, Default)]
struct Stream {
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    unread_bytes: u64,
}

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Number of watchers that share a feed with another one.
    pub watchers_shared: i64,
    /// Number of responses that were delivered to additional watchers, since the start.
    pub events_shared: u64,
}

#[derive(Debug, Default)]
/// Assigns the watchers of all clients to feeds.
pub struct Coalescer {
    streams: BTreeMap<StreamId, Stream>,
    feeds: BTreeMap<FeedId, Feed>,
    topics: HashMap<Arc<Topic>, BTreeSet<FeedId>>,
    feeds_created: FeedId,
    /// Clients that requested progress, with the revision that all of their watchers must reach first.
    progress_requests: BTreeMap<StreamId, pb::ResponseHeader>,
    /// The header with the highest revision in any response of the cluster.
    latest: pb::ResponseHeader,
    counts: WatchCounts,
}

/// Number of bytes that a response counts until the client has read it.
pub fn unread_bytes(response: &pb::WatchResponse) -> u64 {
    ENVELOPE_BYTES + response.events.iter().map(WatchEvent::credit_bytes).sum::<u64>()
}

impl Coalescer {
    pub fn counts(&self) -> WatchCounts {
        self.counts
    }

    /// Adds a client's stream. Calls for unknown streams have no effect.
    pub fn open(&mut self, stream: StreamId) {
        self.streams.insert(stream, Stream::default());
    }

    /// Creates a watcher, unless the cluster refused it or its id is in use.
    pub fn create(
        &mut self,
        stream: StreamId,
        caller: CallerMetadata,
        create: pb::WatchCreateRequest,
        range_check: RangeCheck,
        effects: &mut Vec<FeedEffect>,
    ) {
        let Some(client) = self.streams.get_mut(&stream) else { return };
        let is_used = create.watch_id != 0 && client.watchers.contains_key(&create.watch_id);
        let RangeCheck { header, refusal } = range_check;
        if let Some(why) = refusal.or_else(|| is_used.then(|| DUPLICATE_ID.to_owned())) {
            self.observe(header);
            return self.send(stream, refused(self.latest, why), effects);
        }
        let id = client.allocate_id(create.watch_id);
        self.observe(header);
        let filtered_kinds = create.filters().map(|filter| match filter {
            FilterType::Noput => EventKind::Put,
            FilterType::Nodelete => EventKind::Delete,
        });
        let filtered_kinds = filtered_kinds.collect();
        let topic = Arc::new(Topic { caller, key: create.key, range_end: create.range_end });
        let next = match create.start_revision {
            // The watch begins at some moment between request and response, which may be the position of a feed that is
            // further ahead.
            0 => self.best_feed(&topic, i64::MAX).map_or(0, |(_, next)| next).max(header.revision + 1),
            start => start,
        };
        let with_prev_kv = create.prev_kv;
        let with_progress = create.progress_notify;
        let watcher = Watcher { topic, next, filtered_kinds, with_prev_kv, with_progress, feed: None };
        self.streams.get_mut(&stream).expect("the stream was just found").watchers.insert(id, watcher);
        let created =
            pb::WatchResponse { header: Some(header), watch_id: id, created: true, ..Default::default() };
        self.send(stream, created, effects);
        self.attach((stream, id), effects);
    }

    /// Cancels a watcher. There is no response if the id is unknown.
    pub fn cancel(&mut self, stream: StreamId, id: i64, effects: &mut Vec<FeedEffect>) {
        if self.remove((stream, id), effects) {
            let header = Some(self.latest);
            let canceled = pb::WatchResponse { header, watch_id: id, canceled: true, ..Default::default() };
            self.send(stream, canceled, effects);
        }
    }

    /// Requests a progress notification for a client, to be sent when all of its watchers have reached the revision in
    /// `header`.
    pub fn request_progress(
        &mut self,
        stream: StreamId,
        header: pb::ResponseHeader,
        effects: &mut Vec<FeedEffect>,
    ) {
        self.observe(header);
        let Some(client) = self.streams.get(&stream).filter(|client| !client.watchers.is_empty()) else {
            return;
        };
        let lagging_feeds = client.watchers.values().filter(|watcher| watcher.next <= header.revision);
        let lagging_feeds: BTreeSet<FeedId> = lagging_feeds.filter_map(|watcher| watcher.feed).collect();
        effects.extend(lagging_feeds.into_iter().map(FeedEffect::RequestProgress));
        self.progress_requests.insert(stream, header);
        self.send_requested_progress(stream, effects);
    }

    /// Records that a client has read this many bytes.
    pub fn read(&mut self, stream: StreamId, bytes: u64, effects: &mut Vec<FeedEffect>) {
        let Some(client) = self.streams.get_mut(&stream) else { return };
        client.unread_bytes =
            client.unread_bytes.checked_sub(bytes).expect("a client reads only bytes that were sent");
        if client.unread_bytes > UNREAD_BYTES_MAX / 2 {
            return;
        }
        let slow = client.watchers.iter().filter(|(_, watcher)| watcher.feed.is_none());
        for id in slow.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.attach((stream, id), effects);
        }
    }

    /// Removes a client's stream and its watchers.
    pub fn remove_stream(&mut self, stream: StreamId, effects: &mut Vec<FeedEffect>) {
        let Some(client) = self.streams.get(&stream) else { return };
        for id in client.watchers.keys().copied().collect::<Vec<_>>() {
            self.remove((stream, id), effects);
        }
        self.streams.remove(&stream);
        self.progress_requests.remove(&stream);
    }

    /// Handles a response for a feed. Responses for closed feeds are ignored.
    pub fn on_response(&mut self, id: FeedId, update: WatchUpdate, effects: &mut Vec<FeedEffect>) {
        if !self.feeds.contains_key(&id) {
            return;
        }
        let header = update.header.unwrap_or_default();
        self.observe(header);
        if let Some(why) = update.closed {
            return self.on_refusal(id, &why, effects);
        }
        if update.compact_revision > 0 {
            return self.on_compaction(id, update.compact_revision, effects);
        }
        match update.events.last().map(|event| event.kv.mod_revision) {
            Some(last) => self.deliver_events(id, header, EventBatch::new(update.events), last, effects),
            None => self.on_progress(id, header, effects),
        }
        self.merge(id, effects);
        for stream in self.progress_requests.keys().copied().collect::<Vec<_>>() {
            self.send_requested_progress(stream, effects);
        }
    }

    /// Sends the events of a feed to its watchers. `last`: revision of the last event.
    fn deliver_events(
        &mut self,
        id: FeedId,
        header: pb::ResponseHeader,
        mut batch: EventBatch,
        last: i64,
        effects: &mut Vec<FeedEffect>,
    ) {
        let keys = self.feed(id).advance(last + 1, header.revision == last);
        self.counts.events_shared += keys.len().saturating_sub(1) as u64;
        for key in keys {
            let watcher = self.watcher(key);
            let events = batch.for_watcher(watcher.next, &watcher.filtered_kinds, watcher.with_prev_kv);
            watcher.next = watcher.next.max(last + 1);
            if events.is_empty() {
                continue;
            }
            let response =
                pb::WatchResponse { header: Some(header), watch_id: key.1, events, ..Default::default() };
            self.send(key.0, response, effects);
            if self.streams[&key.0].unread_bytes > UNREAD_BYTES_MAX {
                self.detach(key, effects);
            }
        }
    }

    /// Handles a progress notification: all events up to the header's revision have been delivered.
    fn on_progress(&mut self, id: FeedId, header: pb::ResponseHeader, effects: &mut Vec<FeedEffect>) {
        let next = header.revision + 1;
        for key in self.feed(id).advance(next, true) {
            let watcher = self.watcher(key);
            // A watcher that waits for a future revision makes no progress.
            if watcher.next > next {
                continue;
            }
            watcher.next = next;
            if watcher.with_progress {
                let header = Some(header);
                let response = pb::WatchResponse { header, watch_id: key.1, ..Default::default() };
                self.send(key.0, response, effects);
            }
        }
    }

    /// Handles the end of a feed whose next events have been compacted. Watchers that do not need these events are
    /// attached to another feed.
    fn on_compaction(&mut self, id: FeedId, compact_revision: i64, effects: &mut Vec<FeedEffect>) {
        for key in self.end_feed(id, effects) {
            if self.watcher(key).next >= compact_revision {
                self.attach(key, effects);
                continue;
            }
            self.remove(key, effects);
            let response = pb::WatchResponse {
                header: Some(pb::ResponseHeader { revision: 0, ..self.latest }),
                watch_id: key.1,
                canceled: true,
                compact_revision,
                ..Default::default()
            };
            self.send(key.0, response, effects);
        }
    }

    /// Handles a feed that the cluster refuses, because there is no leader or the token is invalid.
    fn on_refusal(&mut self, id: FeedId, why: &str, effects: &mut Vec<FeedEffect>) {
        let streams: BTreeSet<StreamId> =
            self.end_feed(id, effects).into_iter().map(|(stream, _)| stream).collect();
        for stream in streams {
            effects.push(FeedEffect::End { stream, why: why.to_owned() });
            self.remove_stream(stream, effects);
        }
    }

    /// Sends the requested progress notification if all watchers of the client have reached the revision.
    fn send_requested_progress(&mut self, stream: StreamId, effects: &mut Vec<FeedEffect>) {
        let Some(header) = self.progress_requests.get(&stream).copied() else { return };
        let latest = self.latest.revision;
        // Watchers that wait for a future revision prevent the notification, as in a member.
        let has_reached = |watcher: &Watcher| watcher.next > header.revision && watcher.next <= latest + 1;
        if self.streams[&stream].watchers.values().all(has_reached) {
            self.progress_requests.remove(&stream);
            let response = pb::WatchResponse { header: Some(header), watch_id: -1, ..Default::default() };
            self.send(stream, response, effects);
        }
    }

    fn send(&mut self, stream: StreamId, response: pb::WatchResponse, effects: &mut Vec<FeedEffect>) {
        let client = self.streams.get_mut(&stream).expect("the stream exists");
        client.unread_bytes += unread_bytes(&response);
        effects.push(FeedEffect::Send { stream, response });
    }

    /// Records the header if its revision is the highest.
    fn observe(&mut self, header: pb::ResponseHeader) {
        if header.revision > self.latest.revision {
            self.latest = header;
        }
    }
}

impl Stream {
    /// Returns the requested id. If it is 0, the next number that the client does not use is returned.
    fn allocate_id(&mut self, requested: i64) -> i64 {
        if requested != 0 {
            return requested;
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }
}

/// Returns the response to a refused watch.
fn refused(latest: pb::ResponseHeader, why: String) -> pb::WatchResponse {
    pb::WatchResponse {
        header: Some(latest),
        watch_id: -1,
        created: true,
        canceled: true,
        cancel_reason: why.into(),
        ..Default::default()
    }
}

//! Runs random clients on a small simulated cluster. Each watcher must receive exactly what a watch of its own would
//! deliver.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::base::{KeyValue, LeaseId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::feeds::WatcherKey;
use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// All events, and the feeds that deliver them.
#[derive(Default)]
struct FakeCluster {
    events: Vec<WatchEvent>,
    revision: i64,
    feeds: BTreeMap<FeedId, (Arc<Topic>, i64)>,
}

/// The request of a watcher, and the events that it has received.
struct ExpectedWatch {
    key: Bytes,
    from: i64,
    filtered_kinds: Vec<EventKind>,
    received: Vec<(i64, EventKind)>,
    is_canceled: bool,
}

struct Simulation {
    rng: StdRng,
    cluster: FakeCluster,
    coalescer: Coalescer,
    watches: BTreeMap<WatcherKey, ExpectedWatch>,
    /// Responses that a client has not read yet.
    unread: BTreeMap<StreamId, VecDeque<pb::WatchResponse>>,
}

impl FakeCluster {
    fn header(&self) -> pb::ResponseHeader {
        pb::ResponseHeader { revision: self.revision, ..Default::default() }
    }

    /// Writes a transaction.
    fn write(&mut self, rng: &mut StdRng) {
        self.revision += 1;
        for key in KEYS {
            if rng.random_bool(0.5) {
                continue;
            }
            let kind = if rng.random_bool(0.3) { EventKind::Delete } else { EventKind::Put };
            let kv = KeyValue {
                key: Arc::from(key.as_bytes()),
                // A few values of this size exceed the limit for unread bytes.
                value: Bytes::from(vec![0; if rng.random_bool(0.1) { 300_000 } else { 1 }]),
                create_revision: 1,
                mod_revision: self.revision,
                version: 1,
                lease: LeaseId(0),
            };
            self.events.push(WatchEvent { kind, prev_kv: Some(kv.clone()), kv });
        }
    }

    /// Returns the next response for a feed: the events of some revisions, or a progress notification.
    fn respond(&mut self, feed: FeedId, rng: &mut StdRng) -> Option<WatchUpdate> {
        let header = Some(self.header());
        let (topic, next) = self.feeds.get_mut(&feed)?;
        // A resumed watch may repeat events.
        let from = if rng.random_bool(0.1) { (*next - 2).max(1) } else { *next };
        let to = from + rng.random_range(1..6);
        let is_delivered = |event: &&WatchEvent| {
            (from..to).contains(&event.kv.mod_revision) && event.kv.key[..] == topic.key[..]
        };
        let events: Vec<WatchEvent> = self.events.iter().filter(is_delivered).cloned().collect();
        *next = to.min(self.revision + 1).max(*next);
        let has_caught_up = *next == self.revision + 1;
        (has_caught_up || !events.is_empty()).then(|| WatchUpdate {
            header,
            events,
            ..WatchUpdate::default()
        })
    }
}

impl Simulation {
    fn perform(&mut self, effects: Vec<FeedEffect>) {
        for effect in effects {
            match effect {
                FeedEffect::Open { feed, topic, start_revision } => {
                    assert!(start_revision <= self.cluster.revision + 1);
                    self.cluster.feeds.insert(feed, (topic, start_revision));
                }
                FeedEffect::Close(feed) => drop(self.cluster.feeds.remove(&feed).expect("the feed is open")),
                FeedEffect::Send { stream, response } => {
                    self.unread.entry(stream).or_default().push_back(response)
                }
                FeedEffect::RequestProgress(_) => {}
                FeedEffect::End { .. } => panic!("the cluster refuses no feed"),
            }
        }
    }

    /// Lets a client read one response.
    fn read(&mut self, stream: StreamId) {
        let Some(response) = self.unread.get_mut(&stream).and_then(VecDeque::pop_front) else { return };
        if let Some(watch) = self.watches.get_mut(&(stream, response.watch_id)) {
            assert!(response.events.is_empty() || !watch.is_canceled, "a canceled watch receives no events");
            watch.is_canceled |= response.canceled;
            if response.created && watch.from == 0 {
                watch.from = response.header.expect("the response has a header").revision + 1;
            }
            watch.received.extend(response.events.iter().map(|event| (event.kv.mod_revision, event.kind)));
        }
        let mut effects = Vec::new();
        self.coalescer.read(stream, unread_bytes(&response), &mut effects);
        self.perform(effects);
    }

    fn watch(&mut self, stream: StreamId, id: i64) {
        let (rng, revision) = (&mut self.rng, self.cluster.revision);
        let key = Bytes::from(KEYS[rng.random_range(0..KEYS.len())]);
        let from = if rng.random_bool(0.4) { 0 } else { rng.random_range(1..revision + 5) };
        let filters = if rng.random_bool(0.3) { vec![FilterType::Noput as i32] } else { Vec::new() };
        let filtered_kinds = if filters.is_empty() { Vec::new() } else { vec![EventKind::Put] };
        let create = pb::WatchCreateRequest {
            key: key.clone(),
            start_revision: from,
            watch_id: id,
            filters,
            ..Default::default()
        };
        let watch = ExpectedWatch { key, from, filtered_kinds, received: Vec::new(), is_canceled: false };
        self.watches.insert((stream, id), watch);
        let (header, mut effects) = (self.cluster.header(), Vec::new());
        self.coalescer.create(
            stream,
            CallerMetadata::default(),
            create,
            RangeCheck { header, refusal: None },
            &mut effects,
        );
        self.perform(effects);
    }

    fn respond(&mut self) {
        let feeds: Vec<FeedId> = self.cluster.feeds.keys().copied().collect();
        let Some(feed) = feeds.get(self.rng.random_range(0..feeds.len().max(1))) else { return };
        if let Some(received) = self.cluster.respond(*feed, &mut self.rng) {
            let mut effects = Vec::new();
            self.coalescer.on_response(*feed, received, &mut effects);
            self.perform(effects);
        }
    }

    fn step(&mut self, ids: &mut i64) {
        let stream = self.rng.random_range(0..4);
        match self.rng.random_range(0..20) {
            0..5 => self.cluster.write(&mut self.rng),
            5..10 => self.respond(),
            // The last client rarely reads.
            10..16 if stream < 3 || self.rng.random_bool(0.1) => self.read(stream),
            16..18 => {
                *ids += 1;
                self.watch(stream, *ids);
            }
            18 => {
                let id = self.rng.random_range(1..*ids + 2);
                let mut effects = Vec::new();
                self.coalescer.cancel(stream, id, &mut effects);
                self.perform(effects);
            }
            _ => {}
        }
    }

    /// Clients read everything, and feeds deliver all events. One feed per key is sufficient then.
    fn deliver_everything(&mut self) {
        for _ in 0..20_000 {
            (0..4).for_each(|stream| self.read(stream));
            self.respond();
            let has_delivered_all = |(_, next): &(Arc<Topic>, i64)| *next == self.cluster.revision + 1;
            let feeds = &self.cluster.feeds;
            let has_no_unread = self.unread.values().all(VecDeque::is_empty);
            if has_no_unread && feeds.len() <= KEYS.len() && feeds.values().all(has_delivered_all) {
                return;
            }
        }
        panic!("events remain undelivered: {:?}", self.cluster.feeds);
    }

    fn check(&self) {
        for (key, watch) in &self.watches {
            let is_delivered = |event: &&WatchEvent| {
                event.kv.key[..] == watch.key[..]
                    && event.kv.mod_revision >= watch.from
                    && !watch.filtered_kinds.contains(&event.kind)
            };
            let all = self.cluster.events.iter().filter(is_delivered);
            let all: Vec<_> = all.map(|event| (event.kv.mod_revision, event.kind)).collect();
            let expected =
                if watch.is_canceled { &all[..watch.received.len().min(all.len())] } else { &all[..] };
            assert_eq!(watch.received, expected, "{key:?} from {}", watch.from);
        }
    }
}

#[test]
fn each_watcher_receives_its_events_once_and_in_order() {
    for seed in 0..60 {
        let mut simulation = Simulation {
            rng: StdRng::seed_from_u64(seed),
            cluster: FakeCluster { revision: 1, ..FakeCluster::default() },
            coalescer: Coalescer::default(),
            watches: BTreeMap::new(),
            unread: BTreeMap::new(),
        };
        (0..4).for_each(|stream| simulation.coalescer.open(stream));
        let mut ids = 0;
        (0..600).for_each(|_| simulation.step(&mut ids));
        simulation.deliver_everything();
        simulation.check();
        let mut effects = Vec::new();
        (0..4).for_each(|stream| simulation.coalescer.remove_stream(stream, &mut effects));
        simulation.perform(effects);
        assert!(simulation.cluster.feeds.is_empty() && simulation.coalescer.counts().watchers_shared == 0);
    }
}

fn created(
    coalescer: &mut Coalescer,
    stream: StreamId,
    start_revision: i64,
    revision: i64,
) -> Vec<FeedEffect> {
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    let header = pb::ResponseHeader { revision, ..Default::default() };
    let mut effects = Vec::new();
    coalescer.open(stream);
    coalescer.create(
        stream,
        CallerMetadata::default(),
        create,
        RangeCheck { header, refusal: None },
        &mut effects,
    );
    effects
}

fn opened(effects: &[FeedEffect]) -> Vec<i64> {
    let start = |effect: &FeedEffect| match effect {
        FeedEffect::Open { start_revision, .. } => Some(*start_revision),
        _ => None,
    };
    effects.iter().filter_map(start).collect()
}

#[test]
fn watchers_share_the_live_feed_unless_they_start_in_the_past() {
    let mut coalescer = Coalescer::default();
    assert_eq!(opened(&created(&mut coalescer, 1, 0, 7)), [8]);
    assert!(opened(&created(&mut coalescer, 2, 0, 9)).is_empty());
    assert!(
        opened(&created(&mut coalescer, 3, 100, 9)).is_empty(),
        "a watch of a future revision shares the live feed"
    );
    assert_eq!(coalescer.counts().watchers_shared, 2);
    assert_eq!(opened(&created(&mut coalescer, 4, 3, 9)), [3]);
    assert_eq!(coalescer.counts().watchers_shared, 2);
}

#[test]
fn compaction_cancels_only_watchers_of_compacted_revisions() {
    let mut coalescer = Coalescer::default();
    created(&mut coalescer, 1, 3, 9);
    let mut effects = Vec::new();
    let received = WatchUpdate { compact_revision: 5, canceled: true, ..WatchUpdate::default() };
    coalescer.on_response(1, received, &mut effects);
    assert_eq!(effects[0], FeedEffect::Close(1));
    let FeedEffect::Send { response, .. } = &effects[1] else { panic!("{effects:?}") };
    assert!(response.canceled && response.compact_revision == 5);
}

#[test]
fn progress_is_reported_after_all_earlier_events() {
    let mut coalescer = Coalescer::default();
    created(&mut coalescer, 1, 0, 7);
    let (mut effects, header) =
        (Vec::new(), |revision| pb::ResponseHeader { revision, ..Default::default() });
    coalescer.request_progress(1, header(9), &mut effects);
    assert_eq!(effects, [FeedEffect::RequestProgress(1)]);
    effects.clear();
    coalescer.on_response(1, WatchUpdate { header: Some(header(8)), ..WatchUpdate::default() }, &mut effects);
    assert_eq!(effects, []);
    coalescer.on_response(1, WatchUpdate { header: Some(header(9)), ..WatchUpdate::default() }, &mut effects);
    let response = pb::WatchResponse { header: Some(header(9)), watch_id: -1, ..Default::default() };
    assert_eq!(effects, [FeedEffect::Send { stream: 1, response }]);
}

#[test]
fn refused_feed_ends_the_streams_of_its_watchers() {
    let mut coalescer = Coalescer::default();
    created(&mut coalescer, 1, 0, 7);
    let mut effects = Vec::new();
    coalescer.on_response(
        1,
        WatchUpdate { closed: Some("etcdserver: no leader".into()), ..WatchUpdate::default() },
        &mut effects,
    );
    let end = FeedEffect::End { stream: 1, why: "etcdserver: no leader".into() };
    assert_eq!(effects, [FeedEffect::Close(1), end]);
}

//! What a client receives on one stream, including unexpected behavior of etcd.

mod model;

use bytes::Bytes;

use super::*;
use crate::base::LeaseId;
use crate::boundary::{EventKind, WatchCreate};

const STREAM: StreamId = StreamId(1);

/// A store, and a hub with one stream.
struct World {
    store: Mvcc,
    hub: WatchHub,
    now: Instant,
}

fn config() -> WatchConfig {
    WatchConfig { credit_bytes: 1 << 20, revisions_max: 1000, progress_interval_ns: 600_000_000_000 }
}

impl World {
    fn new() -> World {
        World { store: Mvcc::new(), hub: WatchHub::new(config(), 1), now: Instant(0) }
    }

    fn put(&mut self, keys: &[&str]) -> i64 {
        self.store.begin();
        for key in keys {
            self.store.put(key.as_bytes(), b"v", LeaseId(0));
        }
        self.store.end();
        self.store.revision()
    }

    fn delete(&mut self, key: &str) -> i64 {
        self.store.begin();
        self.store.delete(key.as_bytes());
        self.store.end();
        self.store.revision()
    }

    fn op(&mut self, op: StreamOp) {
        self.hub.on_op(STREAM, op, self.now, &self.store, 1);
    }

    fn create(&mut self, create: WatchCreate) {
        self.op(StreamOp::Create(create));
    }

    /// All responses until the hub has nothing left to do.
    fn take(&mut self) -> Vec<WatchResponse> {
        let mut out = Vec::new();
        loop {
            let mut work = 7;
            self.hub.step(self.now, &self.store, 1, &mut work, &mut out);
            if !self.hub.has_work(&self.store) {
                return out.into_iter().map(|(_, response)| response).collect();
            }
        }
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(revision);
        while !self.store.compact_step(&mut 100) {}
    }
}

fn watch_key(key: &'static str) -> WatchCreate {
    WatchCreate { key: Bytes::from_static(key.as_bytes()), ..WatchCreate::default() }
}

fn watch_all() -> WatchCreate {
    let all = Bytes::from_static(b"\0");
    WatchCreate { key: all.clone(), range_end: all, ..WatchCreate::default() }
}

fn revisions(responses: &[WatchResponse]) -> Vec<i64> {
    responses.iter().flat_map(|r| r.events.iter().map(|event| event.kv.mod_revision)).collect()
}

#[test]
fn q33_auto_ids_count_up_from_zero_and_never_go_back() {
    let mut world = World::new();
    world.create(watch_key("a"));
    world.create(watch_key("b"));
    world.op(StreamOp::Cancel { watch_id: WatchId(0) });
    world.create(watch_key("c"));
    let ids: Vec<_> = world.take().iter().map(|r| (r.watch_id.0, r.created, r.canceled)).collect();
    assert_eq!(ids, [(0, true, false), (1, true, false), (0, false, true), (2, true, false)]);
}

#[test]
fn watch_id_in_use_is_refused_and_can_be_reused_after_cancel() {
    let mut world = World::new();
    let seven = || WatchCreate { watch_id: WatchId(7), ..watch_key("a") };
    world.create(seven());
    world.create(seven());
    world.op(StreamOp::Cancel { watch_id: WatchId(7) });
    world.create(seven());
    let responses = world.take();
    let fields: Vec<_> = responses.iter().map(|r| (r.watch_id.0, r.canceled, r.cancel_reason)).collect();
    let refused = (-1, true, "mvcc: duplicate watch ID provided on the WatchStream");
    assert_eq!(fields, [(7, false, ""), refused, (7, true, ""), (7, false, "")]);
}

#[test]
fn q34_compacted_start_is_created_then_canceled_with_the_compact_revision() {
    let mut world = World::new();
    for _ in 0..5 {
        world.put(&["a"]);
    }
    world.compact(5);
    world.create(WatchCreate { start_revision: 3, ..watch_key("a") });
    world.create(WatchCreate { start_revision: 5, ..watch_key("a") });
    let responses = world.take();
    let canceled = responses.iter().find(|r| r.canceled).expect("the first start revision is compacted");
    assert_eq!((canceled.watch_id.0, canceled.compact_revision, canceled.revision), (0, 5, 0));
    assert_eq!(canceled.cancel_reason, "");
    assert!(responses[0].created && responses[0].watch_id.0 == 0);
    assert_eq!(revisions(&responses), [5, 6], "a start at the compact revision is served");
}

#[test]
fn q35_and_q23_negative_start_and_empty_range_are_created_and_canceled() {
    let mut world = World::new();
    world.create(WatchCreate { start_revision: -1, ..watch_key("a") });
    world.create(WatchCreate { range_end: Bytes::from_static(b"a"), ..watch_key("b") });
    let responses = world.take();
    let fields: Vec<_> =
        responses.iter().map(|r| (r.created, r.canceled, r.watch_id.0, r.cancel_reason)).collect();
    assert_eq!(fields[0], (true, true, -1, "etcdserver: mvcc: required revision has been compacted"));
    assert_eq!(fields[1], (true, true, -1, "mvcc: watcher range is empty"));
}

#[test]
fn q36_cancel_of_an_unknown_id_has_no_response() {
    let mut world = World::new();
    world.create(watch_key("a"));
    world.op(StreamOp::Cancel { watch_id: WatchId(42) });
    world.op(StreamOp::Progress);
    let responses = world.take();
    assert_eq!(responses.len(), 2);
    assert_eq!((responses[1].watch_id.0, responses[1].revision, responses[1].events.len()), (-1, 1, 0));
}

#[test]
fn q38_manual_progress_requires_that_all_watchers_are_synced() {
    let mut world = World::new();
    world.op(StreamOp::Progress);
    assert!(world.take().is_empty(), "no response without watchers");
    world.create(watch_key("a"));
    world.create(watch_key("b"));
    world.take();
    world.op(StreamOp::Progress);
    assert_eq!(world.take().len(), 1);
    world.create(WatchCreate { start_revision: 100, ..watch_key("c") });
    world.take();
    world.op(StreamOp::Progress);
    assert!(world.take().is_empty());
}

#[test]
fn q39_events_of_a_txn_come_in_one_response_in_order() {
    let mut world = World::new();
    world.create(watch_all());
    world.take();
    let revision = world.put(&["c", "a", "b"]);
    let responses = world.take();
    let [response] = &responses[..] else { panic!("{responses:?}") };
    let keys: Vec<_> = response.events.iter().map(|event| event.kv.key.to_vec()).collect();
    assert_eq!(keys, [b"c", b"a", b"b"]);
    assert_eq!(response.revision, revision);
}

#[test]
fn q40_delete_event_has_key_and_revision_only() {
    let mut world = World::new();
    world.create(WatchCreate { prev_kv: true, ..watch_key("a") });
    world.put(&["a"]);
    let revision = world.delete("a");
    let responses = world.take();
    let event = &responses.last().expect("delivered").events[0];
    assert_eq!((event.kind, event.kv.mod_revision), (EventKind::Delete, revision));
    assert_eq!((event.kv.version, event.kv.create_revision, event.kv.value.len()), (0, 0, 0));
    assert_eq!(event.prev_kv.as_ref().map(|kv| kv.mod_revision), Some(revision - 1));
    assert!(responses[1].events[0].prev_kv.is_none(), "a new key has no previous value");
}

#[test]
fn q41_previous_value_is_missing_after_its_compaction() {
    let mut world = World::new();
    for _ in 0..3 {
        world.put(&["a"]);
    }
    world.compact(4);
    world.create(WatchCreate { prev_kv: true, start_revision: 4, ..watch_key("a") });
    let responses = world.take();
    assert_eq!(revisions(&responses), [4]);
    assert!(responses[1].events[0].prev_kv.is_none());
}

#[test]
fn q42_catch_up_batch_has_a_thousand_revisions_and_the_store_revision() {
    let mut world = World::new();
    for _ in 0..2500 {
        world.put(&["a"]);
    }
    world.create(WatchCreate { start_revision: 2, ..watch_key("a") });
    let responses = world.take();
    let lens: Vec<_> = responses.iter().map(|r| (r.revision, r.events.len())).collect();
    assert_eq!(lens, [(2501, 0), (2501, 1000), (2501, 1000), (2501, 500)]);
    assert_eq!(revisions(&responses), (2..=2501).collect::<Vec<_>>());
}

#[test]
fn q45_watcher_that_filters_all_events_still_receives_progress() {
    let mut world = World::new();
    world.create(WatchCreate { no_put: true, no_delete: true, progress_notify: true, ..watch_key("a") });
    world.put(&["a"]);
    assert_eq!(world.take().len(), 1);
    world.now = Instant(700_000_000_000);
    let responses = world.take();
    assert_eq!(responses.iter().map(|r| (r.watch_id.0, r.revision)).collect::<Vec<_>>(), [(0, 2)]);
}

#[test]
fn idle_watchers_get_progress_notifications_even_before_their_first_event() {
    let mut world = World::new();
    world.create(WatchCreate { progress_notify: true, ..watch_key("a") });
    world.create(WatchCreate { progress_notify: true, ..watch_key("b") });
    world.create(watch_key("c"));
    world.put(&["b"]);
    world.take();
    world.now = Instant(660_000_000_001);
    let responses = world.take();
    assert_eq!(
        responses.iter().map(|r| r.watch_id.0).collect::<Vec<_>>(),
        [0],
        "b had an event, and c did not request progress"
    );
    world.now = Instant(2 * 660_000_000_002);
    assert_eq!(world.take().len(), 2);
}

#[test]
fn watch_from_a_future_revision_gets_no_events_before_it() {
    let mut world = World::new();
    world.create(WatchCreate { start_revision: 4, ..watch_key("a") });
    world.create(WatchCreate { start_revision: i64::MAX - 2, ..watch_key("a") });
    for _ in 0..4 {
        world.put(&["a"]);
    }
    assert_eq!(revisions(&world.take()), [4, 5]);
}

#[test]
fn stream_without_credit_lags_and_loses_nothing() {
    let mut world = World::new();
    world.hub.config.credit_bytes = 1;
    world.create(watch_key("a"));
    for _ in 0..5 {
        world.put(&["a"]);
    }
    let first = world.take();
    assert_eq!(revisions(&first), [2], "one response may overdraw the credit");
    world.put(&["a"]);
    assert!(world.take().is_empty());
    world.op(StreamOp::Credit { bytes: 1 << 20 });
    assert_eq!(revisions(&world.take()), [3, 4, 5, 6, 7]);
    world.put(&["a"]);
    assert_eq!(revisions(&world.take()), [8]);
}

#[test]
fn slow_watcher_is_canceled_if_its_next_revision_is_compacted() {
    let mut world = World::new();
    world.hub.config.credit_bytes = 1;
    world.create(watch_key("a"));
    for _ in 0..5 {
        world.put(&["a"]);
    }
    world.take();
    world.compact(5);
    world.op(StreamOp::Credit { bytes: 1 << 20 });
    let responses = world.take();
    assert_eq!(responses.iter().map(|r| (r.canceled, r.compact_revision)).collect::<Vec<_>>(), [(true, 5)]);
}

#[test]
fn id_of_a_compacted_watcher_is_in_use_until_the_client_cancels_it() {
    let mut world = World::new();
    for _ in 0..5 {
        world.put(&["a"]);
    }
    world.compact(5);
    let seven = || WatchCreate { watch_id: WatchId(7), start_revision: 3, ..watch_key("a") };
    world.create(seven());
    world.take();
    world.create(seven());
    world.op(StreamOp::Progress);
    world.op(StreamOp::Cancel { watch_id: WatchId(7) });
    let fields: Vec<_> =
        world.take().iter().map(|r| (r.watch_id.0, r.canceled, r.compact_revision)).collect();
    assert_eq!(fields, [(-1, true, 0), (7, true, 0)]);
}

#[test]
fn closed_stream_receives_nothing() {
    let mut world = World::new();
    world.create(WatchCreate { progress_notify: true, ..watch_key("a") });
    world.op(StreamOp::Close);
    world.put(&["a"]);
    assert!(world.take().is_empty());
    assert_eq!(world.hub.counts(), (0, 0, 0));
}

/// Removing each of so many watchers from long lists would take seconds.
#[test]
fn stream_with_many_lagging_watchers_is_closed_quickly() {
    let mut world = World::new();
    world.put(&["a"]);
    for _ in 0..100_000 {
        world.create(WatchCreate { start_revision: 1, key: "a".into(), ..WatchCreate::default() });
    }
    world.op(StreamOp::Close);
    assert_eq!((world.take(), world.hub.counts()), (Vec::new(), (0, 0, 0)));
}

#[test]
fn resumed_watchers_share_one_pass_over_the_history() {
    let mut world = World::new();
    for n in 0..5_000 {
        world.put(&[&format!("k{n}")]);
    }
    for n in 0..500 {
        let key = format!("k{}", 10 * n).into();
        world.create(WatchCreate { key, start_revision: 1 + n, ..WatchCreate::default() });
    }
    let mut out = Vec::new();
    let mut work = 8_000;
    world.hub.step(world.now, &world.store, 1, &mut work, &mut out);
    assert_eq!(world.hub.counts(), (1, 500, 0), "separate passes would take 2.4 million units of work");
    let responses: Vec<_> = out.into_iter().map(|(_, response)| response).collect();
    assert_eq!(revisions(&responses), (0..500).map(|n| 2 + 10 * n).collect::<Vec<_>>());
}

#[test]
fn lagging_watchers_share_their_events_from_the_later_start_on() {
    let mut world = World::new();
    for _ in 0..100 {
        world.put(&["a"]);
    }
    world.create(WatchCreate { start_revision: 2, ..watch_key("a") });
    world.create(WatchCreate { start_revision: 52, ..watch_key("a") });
    let responses = world.take();
    let [_, _, early, first, second] = &responses[..] else { panic!("{responses:?}") };
    assert_eq!([early, first, second].map(|r| (r.watch_id.0, r.events.len())), [(0, 50), (0, 50), (1, 50)]);
    assert!(Arc::ptr_eq(&first.events, &second.events));
}

#[test]
fn large_revision_is_not_collected_for_all_overlapping_watchers_at_once() {
    let mut world = World::new();
    world.hub.config.credit_bytes = 10_000;
    let keys: Vec<String> = (0..1_000).map(|n| format!("k{n:03}")).collect();
    for key in &keys[..50] {
        world.create(WatchCreate {
            key: key.clone().into(),
            range_end: "l".into(),
            ..WatchCreate::default()
        });
    }
    world.take();
    world.put(&keys.iter().map(String::as_str).collect::<Vec<_>>());
    world.hub.step(world.now, &world.store, 1, &mut 900, &mut Vec::new());
    assert!(world.hub.counts().2 > 25, "most watchers have given up their events");
    let mut lengths = Vec::new();
    while let [response] = &world.take()[..] {
        lengths.push(response.events.len());
        world.op(StreamOp::Credit { bytes: response.credit_bytes() });
    }
    lengths.sort_unstable();
    assert_eq!(lengths, (951..=1_000).collect::<Vec<_>>());
}

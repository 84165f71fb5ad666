//! Streams that are not read, and the others meanwhile.

use std::ops::Range;

use bytes::Bytes;

use crate::base::LeaseId;
use crate::boundary::WatchCreate;
use crate::watch::*;

/// The credit that one event takes.
const EVENT_BYTES: u64 = 64 + 5 + 31;

const READER: u64 = 1000;

/// A store, and a hub whose streams all watch every key.
struct World {
    store: Mvcc,
    hub: WatchHub,
    /// The events that each stream has received.
    received: BTreeMap<u64, u64>,
}

impl World {
    /// `READER` is the only stream that returns credit.
    fn new(budget_events: u64, stuck: Range<u64>) -> World {
        let config = WatchConfig { credit_bytes: 1 << 20, revisions_max: 1000, progress_interval_ns: 1 };
        let mut world =
            World { store: Mvcc::new(), hub: WatchHub::new(config, 1), received: BTreeMap::new() };
        world.hub.limit_memory(budget_events * EVENT_BYTES);
        let all = Bytes::from_static(b"\0");
        for stream in stuck.chain([READER]) {
            let create = WatchCreate { key: all.clone(), range_end: all.clone(), ..WatchCreate::default() };
            world.send(stream, StreamOp::Create(create));
        }
        world
    }

    fn send(&mut self, stream: u64, op: StreamOp) {
        self.hub.on_op(StreamId(stream), op, Instant(0), &self.store, 1);
    }

    /// Writes one revision, and lets the hub deliver it.
    fn put(&mut self, count: usize) {
        self.store.begin();
        for n in 0..count {
            self.store.put(format!("k{n:04}").as_bytes(), &[b'v'; 31], LeaseId(0));
        }
        self.store.end();
        self.run();
    }

    fn run(&mut self) -> Vec<WatchResponse> {
        let mut without_events = Vec::new();
        self.hub.resume_waiting();
        loop {
            let mut out = Vec::new();
            self.hub.step(Instant(0), &self.store, 1, &mut 100, &mut out);
            for (stream, response) in out {
                *self.received.entry(stream.0).or_default() += response.events.len() as u64;
                if stream.0 == READER {
                    self.send(READER, StreamOp::Credit { bytes: response.credit_bytes() });
                }
                without_events.extend(response.events.is_empty().then_some(response));
            }
            if !self.hub.has_work(&self.store) {
                return without_events;
            }
        }
    }

    fn held_events(&self) -> u64 {
        self.hub.memory_use().held_bytes / EVENT_BYTES
    }
}

#[test]
fn stuck_streams_stop_at_half_of_the_budget_and_a_reader_continues() {
    let mut world = World::new(1000, 0..50);
    (0..200).for_each(|_| world.put(1));
    assert_eq!((world.held_events(), world.received[&READER]), (500, 200));
    world.put(128);
    assert_eq!((world.held_events(), world.received[&READER]), (500, 328));
    (0..50).for_each(|stream| world.send(stream, StreamOp::Close));
    assert_eq!(world.hub.memory_use(), Default::default());
}

#[test]
fn large_revision_exceeds_the_budget_for_one_stream_at_a_time() {
    let mut world = World::new(1000, 0..5);
    world.put(400);
    assert_eq!((world.held_events(), world.hub.memory_use().waiting_count), (1200, 3));
    for stream in 0..5 {
        assert_eq!(world.received[&stream], 400);
        world.send(stream, StreamOp::Credit { bytes: 400 * EVENT_BYTES });
        world.run();
        assert!(world.held_events() <= 1200);
    }
    assert_eq!((world.received[&READER], world.hub.memory_use()), (400, Default::default()));
}

#[test]
fn watcher_that_waits_for_memory_is_canceled_by_a_compaction() {
    let mut world = World::new(100, 0..1);
    world.put(400);
    world.put(1);
    assert_eq!(world.received[&READER], 0);
    world.store.compact(3);
    let responses = world.run();
    assert!(
        matches!(responses[..], [WatchResponse { canceled: true, compact_revision: 3, .. }]),
        "{responses:?}"
    );
}

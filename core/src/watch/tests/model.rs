//! Random changes, streams, credits and slices: each watcher receives exactly its events.

use bytes::Bytes;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

use crate::base::{KeyRange, LeaseId};
use crate::boundary::{EventKind, WatchCreate};
use crate::watch::*;

/// What a watcher has to receive.
struct Expected {
    range: KeyRange,
    no_put: bool,
    no_delete: bool,
    next: i64,
    is_canceled: bool,
}

/// All changes: revision, key, and whether it is a put.
type Changes = Vec<(i64, Vec<u8>, bool)>;

struct World {
    rng: ChaCha8Rng,
    store: Mvcc,
    hub: WatchHub,
    changes: Changes,
    watchers: BTreeMap<(u64, i64), Expected>,
    next_id: BTreeMap<u64, i64>,
    now: u64,
    delivered: u64,
    canceled: u64,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let config = WatchConfig {
            credit_bytes: rng.random_range(1..2000),
            revisions_max: rng.random_range(1..5),
            progress_interval_ns: 100,
        };
        World {
            rng,
            store: Mvcc::new(),
            hub: WatchHub::new(config, seed),
            changes: Vec::new(),
            watchers: BTreeMap::new(),
            next_id: BTreeMap::new(),
            now: 0,
            delivered: 0,
            canceled: 0,
        }
    }

    fn key(&mut self) -> Bytes {
        vec![self.rng.random_range(b'a'..b'h')].into()
    }

    fn write(&mut self) {
        self.store.begin();
        let revision = self.store.revision() + 1;
        for _ in 0..self.rng.random_range(1..6) {
            let key = self.key();
            if self.changes.iter().rev().any(|(at, changed_key, _)| *at == revision && *changed_key == key) {
                // A compaction at this revision would correctly keep only the later change.
                continue;
            }
            let is_put = self.rng.random_bool(0.7);
            let changed = if is_put {
                self.store.put(&key, b"value", LeaseId(0));
                true
            } else {
                self.store.delete(&key).is_some()
            };
            if changed {
                self.changes.push((revision, key.to_vec(), is_put));
            }
        }
        self.store.end();
    }

    fn create(&mut self) {
        let stream = self.rng.random_range(0..4);
        let current = self.store.revision();
        let start_revision = match self.rng.random_range(0..3) {
            0 => 0,
            1 => self.rng.random_range(1..=current),
            _ => current + self.rng.random_range(1..4),
        };
        let range_end = match self.rng.random_range(0..3) {
            0 => Bytes::new(),
            1 => Bytes::from_static(b"\0"),
            _ => Bytes::from_static(b"z"),
        };
        let create = WatchCreate {
            key: self.key(),
            range_end,
            start_revision,
            no_put: self.rng.random_bool(0.2),
            no_delete: self.rng.random_bool(0.2),
            prev_kv: self.rng.random_bool(0.5),
            progress_notify: self.rng.random_bool(0.3),
            ..WatchCreate::default()
        };
        let id = self.next_id.entry(stream).or_insert(0);
        let expected = Expected {
            range: KeyRange::new(create.key.clone(), create.range_end.clone()),
            no_put: create.no_put,
            no_delete: create.no_delete,
            next: if start_revision == 0 { current + 1 } else { start_revision },
            is_canceled: false,
        };
        self.watchers.insert((stream, *id), expected);
        *id += 1;
        self.op(stream, StreamOp::Create(create));
    }

    fn op(&mut self, stream: u64, op: StreamOp) {
        self.hub.on_op(StreamId(stream), op, Instant(self.now), &self.store, 1);
    }

    fn step(&mut self, work: u32) {
        let mut out = Vec::new();
        let mut work = work;
        self.now += 1;
        self.hub.step(Instant(self.now), &self.store, 1, &mut work, &mut out);
        for (stream, response) in out {
            self.check(stream.0, response);
        }
    }

    /// Checks that a response contains exactly the next events of its watcher.
    fn check(&mut self, stream: u64, response: WatchResponse) {
        let changes = &self.changes;
        let compacted = self.store.compact_revision();
        if response.watch_id.0 == -1 {
            for ((_, id), watcher) in self.watchers.iter().filter(|((s, _), _)| *s == stream) {
                let missing_events = watcher.missing_events(changes, response.revision);
                assert!(
                    watcher.is_canceled || missing_events.is_empty(),
                    "progress before {missing_events:?} of {id}"
                );
            }
            return;
        }
        let watcher = self.watchers.get_mut(&(stream, response.watch_id.0)).expect("the watcher was created");
        assert!(!watcher.is_canceled, "no response after a cancellation");
        if response.canceled {
            assert!(watcher.next < compacted, "canceled at {} though {compacted} is compacted", watcher.next);
            watcher.is_canceled = true;
            self.canceled += 1;
        } else if response.events.is_empty() {
            if !response.created {
                assert!(
                    watcher.missing_events(changes, response.revision).is_empty(),
                    "progress before events"
                );
            }
        } else {
            let received: Changes = response
                .events
                .iter()
                .map(|e| (e.kv.mod_revision, e.kv.key.to_vec(), e.kind == EventKind::Put))
                .collect();
            let last = received.last().expect("not empty").0;
            assert_eq!(
                received,
                watcher.missing_events(changes, last),
                "all events of whole revisions, in order"
            );
            watcher.next = last + 1;
            self.delivered += received.len() as u64;
        }
    }

    /// Removes compacted records under the same conditions as the node.
    fn compact_step(&mut self) {
        let compacted = self.store.compact_revision();
        if self.hub.pinned_revision(&self.store).is_none_or(|revision| revision > compacted) {
            self.store.compact_step(&mut 20);
        }
    }
}

impl Expected {
    /// The events from `next` to `through`.
    fn missing_events(&self, changes: &Changes, through: i64) -> Changes {
        let is_expected = |(revision, key, is_put): &&(i64, Vec<u8>, bool)| {
            (self.next..=through).contains(revision)
                && self.range.contains(key)
                && !(if *is_put { self.no_put } else { self.no_delete })
        };
        changes.iter().filter(is_expected).cloned().collect()
    }
}

#[test]
fn every_watcher_receives_its_events_in_order_or_is_canceled() {
    let mut delivered = 0;
    let mut canceled = 0;
    for seed in 0..60 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            match world.rng.random_range(0..20) {
                0..8 => world.write(),
                8 => world.create(),
                9 => {
                    let current = world.store.revision();
                    let low = world.store.compact_revision().max(0);
                    if low < current && world.rng.random_bool(0.3) {
                        let revision = world.rng.random_range(low + 1..=current);
                        world.store.compact(revision);
                    }
                }
                10 => {
                    let stream = world.rng.random_range(0..4);
                    world.op(stream, StreamOp::Progress);
                }
                11 | 12 => {
                    let stream = world.rng.random_range(0..4);
                    let bytes = world.rng.random_range(1..1000);
                    world.op(stream, StreamOp::Credit { bytes });
                }
                _ => {
                    let work = world.rng.random_range(1..12);
                    world.step(work);
                    world.compact_step();
                }
            }
            let watchers = world.hub.watchers.values();
            let lagging =
                watchers.filter(|watcher| matches!(watcher.state, WatcherState::Lagging(_))).count();
            assert_eq!(world.hub.counts().2, lagging as u64, "seed {seed}");
        }
        for stream in 0..4 {
            world.op(stream, StreamOp::Credit { bytes: 1 << 40 });
        }
        while world.hub.has_work(&world.store) {
            world.step(1000);
        }
        let current = world.store.revision();
        for (id, watcher) in world.watchers.iter().filter(|(_, watcher)| !watcher.is_canceled) {
            assert!(
                watcher.missing_events(&world.changes, current).is_empty(),
                "seed {seed}: {id:?} has not received all events"
            );
        }
        delivered += world.delivered;
        canceled += world.canceled;
    }
    assert!(delivered > 10_000, "{delivered}");
    assert!(canceled > 20, "{canceled}");
}

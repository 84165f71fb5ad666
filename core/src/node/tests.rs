//! A single node on a disk without faults: its turns and its restarts.

use bytes::Bytes;

use std::collections::BTreeMap;

mod auth;
mod cluster;
mod damaged_checkpoints;
mod greedy_readers;
mod leases;
mod quirks;
mod replay;

use super::*;
use crate::base::{LeaseId, StreamId, WaiterId};
use crate::boundary::{Limits, Note, WatchResponse};
use crate::members::Bootstrap;
use crate::memory_disk::MemoryDisk;
use crate::options::Options;
use crate::recover;
use crate::request::{
    CompactRequest, Credentials, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, Request,
    RequestOp, Response, Secret, TxnRequest,
};
use crate::status::Status;
use crate::wal::{Layout, LayoutConfig};

const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 1 };

/// A node with its disk. Each turn takes a millisecond.
struct World {
    disk: MemoryDisk,
    node: Node,
    layout: Layout,
    checkpoints: crate::checkpoint::Checkpoints,
    now: Instant,
    waiter: u64,
    effects: Effects,
    notes: Vec<Note>,
    replies: BTreeMap<WaiterId, Result<Response, Status>>,
    /// Responses on all watch streams.
    delivered: Vec<WatchResponse>,
    /// Number of checked passwords.
    entropy: u128,
}

/// The hash of a password in these tests.
fn hash_of(password: &Secret) -> Secret {
    Secret([b"hash of ", &password.0[..]].concat().into())
}

fn config(limits: Limits) -> Config {
    let mut config = Config::new(&bootstrap()).expect("this member is in the list");
    config.admit.quota_bytes = None;
    Config { limits, ..config }
}

fn bootstrap() -> Bootstrap {
    Bootstrap {
        token: "etcd-cluster".into(),
        members: vec![("default".into(), vec!["http://localhost:2380".into()])],
        name: "default".into(),
    }
}

impl World {
    fn open(disk: MemoryDisk, now: Instant, limits: Limits) -> World {
        World::open_with(disk, now, limits, &Options::minimal())
    }

    fn open_with(disk: MemoryDisk, now: Instant, limits: Limits, options: &Options) -> World {
        let recovered = disk.recover().expect("undamaged");
        let config = config(limits);
        let layout = recover::layout(config.identity, LAYOUT, recovered.found.as_ref());
        let boot = match recovered.found {
            Some(found) => Boot::Existing(Box::new(found), Start::New(bootstrap())),
            None => Boot::Fresh(Start::New(bootstrap())),
        };
        let node = Node::open_with(config, options, boot, 7, now).expect("a valid directory");
        World {
            disk,
            node,
            layout,
            checkpoints: recovered.checkpoints,
            now,
            waiter: 0,
            effects: Effects::default(),
            notes: Vec::new(),
            replies: BTreeMap::new(),
            delivered: Vec::new(),
            entropy: 0,
        }
    }

    fn new() -> World {
        let mut world = World::open(MemoryDisk::default(), Instant(0), Limits::default());
        world.serve();
        world
    }

    /// Ticks until the member has published itself.
    fn serve(&mut self) {
        for _ in 0..10 {
            self.run(vec![Input::Tick]);
            if self.notes.iter().any(|note| matches!(note, Note::Published { .. })) {
                return;
            }
        }
        panic!("not published: {:?}", self.notes);
    }

    /// Runs turns until nothing is left to do.
    fn run(&mut self, mut inputs: Vec<Input>) {
        loop {
            self.now = self.now.plus_ns(1_000_000);
            self.node.step(self.now, &mut inputs, &mut self.effects);
            self.node.assert_invariants();
            self.perform(&mut inputs);
            if inputs.is_empty() && self.effects.wake_at.is_none() {
                return;
            }
        }
    }

    /// Performs the effects of a turn. Their completions are the inputs of the next turn.
    fn perform(&mut self, inputs: &mut Vec<Input>) {
        for effect in self.effects.list.drain(..) {
            match effect {
                Effect::Append { frames, through } => {
                    self.disk.perform(self.layout.append(&frames, through));
                    inputs.push(Input::Persisted { through });
                }
                Effect::Checkpoint(step) => {
                    self.disk.perform(self.checkpoints.plan(step));
                    inputs.push(Input::Checkpointed { ok: true });
                }
                Effect::Reclaim { through } => self.disk.perform(self.layout.reclaim(through)),
                Effect::Reply { waiter, result, .. } => {
                    assert!(self.replies.insert(waiter, result).is_none(), "one reply for each caller");
                }
                Effect::Note(note) => self.notes.push(note),
                Effect::Deliver { response, .. } => self.delivered.push(response),
                Effect::Send { .. }
                | Effect::Connect { .. }
                | Effect::Disconnect { .. }
                | Effect::Evict(_) => {}
                Effect::ReadCheckpoint { .. } | Effect::StoreLedger(_) => unreachable!("the options are off"),
                Effect::HashPassword { job, password } => {
                    inputs.push(Input::PasswordHashed { job, hash: hash_of(&password) });
                }
                Effect::CheckPassword { job, password, hash } => {
                    self.entropy += 1;
                    let fits = hash == hash_of(&password);
                    inputs.push(Input::PasswordChecked { job, fits, entropy: self.entropy });
                }
                Effect::Halt(why) => panic!("halted: {why}"),
            }
        }
    }

    fn call(&mut self, request: Request) -> Result<Response, Status> {
        self.call_as(Credentials::None, request)
    }

    fn call_as(&mut self, credentials: Credentials, request: Request) -> Result<Response, Status> {
        self.waiter += 1;
        let waiter = WaiterId(self.waiter);
        self.run(vec![Input::client(waiter, credentials, request)]);
        self.replies.remove(&waiter).expect("a response")
    }

    fn put(&mut self, key: &str, value: &[u8]) -> i64 {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let value = Bytes::copy_from_slice(value);
        match self.call(Request::Put(PutRequest { key, value, ..PutRequest::default() })) {
            Ok(Response::Put(put)) => put.header.revision,
            other => panic!("{other:?}"),
        }
    }

    fn get(&mut self, key: &str) -> Option<Vec<u8>> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        match self.call(Request::Range(RangeRequest { key, ..RangeRequest::default() })) {
            Ok(Response::Range(range)) => range.kvs.first().map(|kv| kv.value.to_vec()),
            other => panic!("{other:?}"),
        }
    }

    /// Attaches 100 keys to a lease. Returns the request that revokes it, whose entry takes several turns.
    fn long_revocation(&mut self) -> Request {
        let lease = LeaseId(100);
        self.call(Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl: 60 })).expect("the id is new");
        for i in 0..100 {
            let put = PutRequest { key: format!("key-{i:02}").into(), lease, ..PutRequest::default() };
            self.call(Request::Put(put)).expect("the lease exists");
        }
        Request::LeaseRevoke { id: lease }
    }

    /// Restarts the process on the same disk.
    fn restart(self, limits: Limits) -> World {
        let mut world = World::open(self.disk, self.now, limits);
        world.serve();
        world
    }

    /// Starts another process on a copy of the disk, and applies the log. The process does not lead, because its first
    /// append never becomes durable.
    fn replay(&self, limits: Limits) -> World {
        let mut copy = World::open(self.disk.clone(), self.now, limits);
        loop {
            copy.node.step(copy.now, &mut Vec::new(), &mut copy.effects);
            if copy.effects.wake_at.is_none() {
                return copy;
            }
        }
    }
}

#[test]
fn new_member_is_at_revision_one_and_each_put_adds_one() {
    let mut world = World::new();
    assert_eq!(world.node.state().kv.revision(), 1);
    assert_eq!(world.put("a", b"1"), 2);
    assert_eq!(world.put("a", b"2"), 3);
    assert_eq!(world.get("a"), Some(b"2".to_vec()));
    assert!(world.node.consensus.is_settled());
}

#[test]
fn sole_member_leads_as_soon_as_its_log_is_durable() {
    let mut world = World::open(MemoryDisk::default(), Instant(0), Limits::default());
    world.run(vec![]);
    assert!(world.node.consensus.is_leader());
    world.serve();
    world.put("a", b"1");
    let mut world = World::open(world.disk, world.now, Limits::default());
    world.run(vec![]);
    assert!(world.node.consensus.is_leader());
    assert_eq!(world.get("a"), Some(b"1".to_vec()));
}

#[test]
fn restarted_member_has_the_state_of_its_previous_run() {
    let mut world = World::new();
    for i in 0..50 {
        world.put(&format!("key-{}", i % 7), &[i; 100]);
    }
    world.call(Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(5), ttl: 60 })).expect("granted");
    let revision = world.node.state().kv.revision();
    let term = world.node.state().applied_term;
    let mut world = world.restart(Limits::default());
    assert_eq!(world.node.state().kv.revision(), revision);
    assert!(world.node.state().applied_term > term, "a restart begins a new term");
    assert_eq!(world.get("key-0"), Some(vec![49; 100]));
    assert!(world.node.state().leases.exists(LeaseId(5)));
    assert_eq!(world.put("key-0", b""), revision + 1);
}

#[test]
fn state_is_restored_from_checkpoint_and_log() {
    let limits =
        Limits { checkpoint_log_bytes_min: 20_000, checkpoint_piece_bytes_max: 3000, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits.clone());
    world.serve();
    for round in 0..6 {
        for i in 0..200u16 {
            world.put(&format!("key-{}", i % 37), &i.to_le_bytes().repeat(100));
            if i % 10 == 0 {
                world.run(vec![Input::Tick]);
            }
        }
        let revision = world.node.state().kv.revision();
        world.call(Request::Compact(CompactRequest { revision, physical: true })).expect("compacted");
        let hash = world.node.state().hash();
        let applied = world.node.state().applied;
        // The frame of this put records that everything before it is committed.
        world.put("key-0", b"");
        let copy = world.replay(limits.clone());
        assert_eq!((copy.node.state().hash(), copy.node.state().applied), (hash, applied), "round {round}");
        world = world.restart(limits.clone());
    }
    let files: Vec<_> = world.disk.0.keys().collect();
    assert_eq!(files.iter().filter(|file| file.ends_with(".ckpt")).count(), 2, "{files:?}");
    assert!(files.iter().filter(|file| file.ends_with(".wal")).count() < 40, "{files:?}");
    assert!(!files.iter().any(|file| file.ends_with("wal/0000000000000001.wal")), "{files:?}");
}

/// Each small put that is written separately takes a whole block on disk, which a restart has to read.
#[test]
fn checkpoint_is_due_by_the_size_of_the_log_on_disk() {
    let limits = Limits { checkpoint_log_bytes_min: 400_000, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits.clone());
    world.serve();
    for _ in 0..90 {
        world.put("k", b"v");
    }
    let is_written = |world: &World| world.disk.0.keys().any(|file| file.ends_with(".ckpt"));
    world.run(vec![Input::Tick]);
    assert!(!is_written(&world));
    // After a restart, the bytes that were read count too.
    let mut world = world.restart(limits);
    for _ in 0..10 {
        world.put("k", b"v");
    }
    world.run(vec![Input::Tick]);
    assert!(is_written(&world));
}

#[test]
fn undecodable_entry_halts_the_member() {
    let mut world = World::new();
    world.node.consensus.propose([Bytes::from_static(b"\xffnonsense")]).expect("leads");
    let mut inputs = Vec::new();
    world.node.step(world.now, &mut inputs, &mut world.effects);
    let Some(Effect::Append { through, .. }) = world.effects.list.pop() else { panic!("appended") };
    inputs.push(Input::Persisted { through });
    world.node.step(world.now, &mut inputs, &mut world.effects);
    let halt = world.effects.list.iter().find_map(|effect| match effect {
        Effect::Halt(why) => Some(why.to_string()),
        _ => None,
    });
    assert_eq!(halt.as_deref(), Some("log entry 6 cannot be applied: unknown command format"));
}

#[test]
fn sole_member_keeps_leadership() {
    let mut world = World::new();
    let target = world.node.id();
    assert_eq!(world.call(Request::MoveLeader { target }), Ok(Response::MoveLeader));
    let unknown = Request::MoveLeader { target: MemberId(1) };
    assert_eq!(world.call(unknown), Err(Status::BadLeaderTransferee));
}

#[test]
fn response_waits_until_its_frame_is_durable() {
    let mut world = World::new();
    let request = Request::Put(PutRequest { key: Bytes::from_static(b"k"), ..PutRequest::default() });
    let mut inputs = vec![Input::client(WaiterId(1), Credentials::None, request)];
    world.node.step(world.now, &mut inputs, &mut world.effects);
    let [Effect::Append { through, .. }] = &world.effects.list[..] else {
        panic!("{:?}", world.effects.list)
    };
    let through = *through;
    world.node.step(world.now, &mut inputs, &mut world.effects);
    assert!(world.effects.list.is_empty());
    inputs.push(Input::Persisted { through });
    world.node.step(world.now, &mut inputs, &mut world.effects);
    assert!(matches!(&world.effects.list[..], [Effect::Reply { waiter: WaiterId(1), result: Ok(_), .. }]));
}

#[test]
fn reads_do_not_wait_for_a_long_revocation() {
    let limits = Limits { work_max: 10, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits);
    world.serve();
    let request = world.long_revocation();
    let mut inputs = vec![Input::client(WaiterId(1000), Credentials::None, request)];
    for _ in 0..3 {
        world.node.step(world.now, &mut inputs, &mut world.effects);
        world.perform(&mut inputs);
    }
    assert!(world.node.is_applying());
    // The read is linearizable, but the revocation has not been acknowledged yet.
    let request = Request::Range(crate::kv_fixture::range_of("key-0", "key-1"));
    inputs.push(Input::client(WaiterId(1001), Credentials::None, Request::clone(&request)));
    let mut turns = 0;
    while !world.replies.contains_key(&WaiterId(1001)) {
        turns += 1;
        world.node.step(world.now, &mut inputs, &mut world.effects);
        world.perform(&mut inputs);
        assert!(turns < 100, "expected a response");
    }
    let Some(Ok(Response::Range(found))) = world.replies.remove(&WaiterId(1001)) else {
        panic!("expected a range")
    };
    assert_eq!((found.header.revision, found.kvs.len()), (101, 10));
    assert!(!world.replies.contains_key(&WaiterId(1000)));
    world.run(inputs);
    assert!(world.replies.contains_key(&WaiterId(1000)));
    let Ok(Response::Range(found)) = world.call(request) else { panic!("expected a range") };
    assert_eq!((found.header.revision, found.kvs.len()), (102, 0));
}

#[test]
fn queued_membership_change_requests_no_further_turn() {
    let mut world = World::new();
    let add = |waiter: u64, host: &str| {
        Input::client(
            WaiterId(waiter),
            Credentials::None,
            Request::MemberAdd { peer_urls: vec![format!("http://{host}")], is_learner: true, unix_s: 5 },
        )
    };
    let mut inputs = vec![add(1000, "a:1"), add(1001, "b:1")];
    world.node.step(world.now, &mut inputs, &mut world.effects);
    assert!(matches!(&world.effects.list[..], [Effect::Append { .. }]));
    assert_eq!(world.effects.wake_at, None);
    world.perform(&mut inputs);
    world.run(inputs);
    assert!(matches!(world.replies[&WaiterId(1000)], Ok(Response::MemberAdd { .. })));
    assert_eq!(world.replies[&WaiterId(1001)], Err(Status::TooManyLearners));
}

#[test]
fn request_abandoned_before_the_member_serves_is_not_proposed() {
    let mut world = World::open(MemoryDisk::default(), Instant(0), Limits::default());
    let put = |waiter: u64, key: &'static [u8]| {
        Input::client(
            WaiterId(waiter),
            Credentials::None,
            Request::Put(PutRequest { key: Bytes::from_static(key), ..PutRequest::default() }),
        )
    };
    let mut inputs = vec![put(1, b"left"), put(2, b"waits"), Input::Abandon { waiter: WaiterId(1) }];
    world.node.step(world.now, &mut inputs, &mut world.effects);
    world.perform(&mut inputs);
    world.run(inputs);
    world.serve();
    assert!(world.replies.remove(&WaiterId(2)).is_some_and(|result| result.is_ok()));
    assert_eq!((world.get("left"), world.get("waits")), (None, Some(Vec::new())));
}

#[test]
fn checkpoint_that_a_compaction_makes_due_starts_after_it() {
    let limits = Limits { work_max: 10, checkpoint_log_bytes_min: 50_000, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits);
    world.serve();
    let put = |n| RequestOp::Put(PutRequest { key: format!("key-{n}").into(), ..PutRequest::default() });
    for _ in 0..40 {
        let txn = TxnRequest { success: (0..100).map(put).collect(), ..TxnRequest::default() };
        world.call(Request::Txn(txn)).expect("a valid transaction");
    }
    world.run(vec![Input::Tick]);
    world.call(Request::Compact(CompactRequest { revision: 41, physical: true })).expect("a valid revision");
    world.notes.retain(|note| matches!(note, Note::Compacted { .. } | Note::CheckpointWritten { .. }));
    let notes = &world.notes[..];
    assert!(matches!(notes, [Note::Compacted { .. }, Note::CheckpointWritten { .. }]), "{notes:?}");
}

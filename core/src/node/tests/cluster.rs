//! Clusters of several members. Their disks have no faults, and the tests interrupt the network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

mod changes;
mod disks;
mod downgrade;
mod handovers;
mod integrity;
mod late_introductions;
mod long_entries;
mod no_quorum;
mod removals;
mod transfers;

use crate::base::{LeaseId, LogIndex, StreamId, WaiterId, WatchId};
use crate::boundary::{Halt, Input, Limits, Note, StreamOp, WatchCreate, WatchResponse};
use crate::driver::{Driver, Setup};
use crate::members::Bootstrap;
use crate::memory_disk::MemoryDisk;
use crate::node::*;
use crate::request::{
    CompactRequest, Credentials, LeaseGrantRequest, PutRequest, RangeRequest, Request, Response,
};
use crate::status::Status;

const TICK_NS: u64 = 100_000_000;

/// One member with its disk.
struct Machine {
    disk: MemoryDisk,
    driver: Driver,
    notes: Vec<Note>,
    delivered: Vec<WatchResponse>,
    halted: Option<Halt>,
}

/// Members by id. Each round takes a millisecond.
struct TestCluster {
    bootstrap: Vec<(String, Vec<String>)>,
    machines: BTreeMap<MemberId, Machine>,
    now: Instant,
    waiter: u64,
    replies: BTreeMap<WaiterId, Result<Response, Status>>,
    /// Members whose connections are all interrupted.
    disconnected: BTreeSet<MemberId>,
    /// Whether two processes have accepted each other, by their ids and epochs.
    meetings: BTreeMap<[(MemberId, u64); 2], bool>,
    limits: Limits,
}

impl TestCluster {
    fn new(voters: usize, limits: Limits) -> TestCluster {
        TestCluster::with_late_voters(voters, 0, limits)
    }

    /// The last voters are disconnected from the start.
    fn with_late_voters(voters: usize, late_count: usize, limits: Limits) -> TestCluster {
        let urls = |n: usize| vec![format!("http://m{n}:2380")];
        let bootstrap: Vec<_> = (0..voters).map(|n| (format!("m{n}"), urls(n))).collect();
        let mut cluster = TestCluster {
            bootstrap,
            machines: BTreeMap::new(),
            now: Instant(0),
            waiter: 0,
            replies: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            meetings: BTreeMap::new(),
            limits,
        };
        for n in 0..voters {
            let bootstrap = cluster.bootstrap_of(n);
            let id = bootstrap.member_id().expect("the name is in the list");
            let machine = cluster.open(MemoryDisk::default(), id, Start::New(bootstrap), n as u64);
            cluster.machines.insert(id, machine);
            cluster.disconnected.extend((n >= voters - late_count).then_some(id));
        }
        cluster.until("the connected members serve clients", |cluster| {
            cluster.machines.iter().all(|(id, it)| it.driver.is_serving || cluster.disconnected.contains(id))
        });
        cluster
    }

    fn bootstrap_of(&self, n: usize) -> Bootstrap {
        let token = "t".to_owned();
        let members = self.bootstrap.clone();
        Bootstrap { token, members, name: format!("m{n}") }
    }

    fn open(&self, disk: MemoryDisk, id: MemberId, start: Start, seed: u64) -> Machine {
        let bootstrap = match start {
            Start::New(bootstrap) => Some(bootstrap),
            Start::Join => None,
        };
        self.open_with(disk, &Setup { bootstrap, ..self.setup(id) }, seed)
    }

    fn setup(&self, id: MemberId) -> Setup {
        let mut setup = Setup::new(self.bootstrap_of(0));
        setup.config.name = format!("{id:x}");
        setup.config.identity.member_id = id;
        setup.config.limits = self.limits.clone();
        setup.config.admit.quota_bytes = None;
        setup
    }

    fn open_with(&self, disk: MemoryDisk, setup: &Setup, seed: u64) -> Machine {
        let driver = Driver::start(&disk, setup, seed, self.now).expect("a valid directory");
        Machine { disk, driver, notes: Vec::new(), delivered: Vec::new(), halted: None }
    }

    /// Runs one turn of every member. Messages arrive in the next round.
    fn round(&mut self) {
        self.now = self.now.plus_ns(1_000_000);
        self.introduce();

        let mut messages = VecDeque::new();
        for (&id, machine) in &mut self.machines {
            machine.driver.inputs.push(Input::WallClock(1 + (self.now.0 / 1_000_000).cast_signed()));
            machine.driver.take_turn(&mut machine.disk, self.now, self.now.0.is_multiple_of(TICK_NS));
            machine.driver.finish_writes(&mut machine.disk);
            for effect in machine.driver.effects.list.drain(..) {
                match effect {
                    Effect::Reply { waiter, result, .. } => {
                        assert!(self.replies.insert(waiter, result).is_none(), "one reply a caller");
                    }
                    Effect::Note(note) => machine.notes.push(note),
                    Effect::Deliver { response, .. } => machine.delivered.push(response),
                    Effect::Send { to, message } => messages.push_back((id, to, message)),
                    Effect::Halt(why) => machine.halted = Some(why),
                    _ => {}
                }
            }
        }

        self.machines.retain(|_, machine| machine.halted.is_none() || machine.was_removed());
        for (from, to, message) in messages {
            if self.is_connected(from, to) {
                let message = PeerMessage::decode(message.encode()).expect("encoded by PeerMessage");
                let machine = self.machines.get_mut(&to).expect("it is connected");
                machine.driver.inputs.push(Input::Peer { from, message });
            }
        }
    }

    /// Two processes meet as soon as they can, and then once a second.
    fn introduce(&mut self) {
        let is_due = self.now.0.is_multiple_of(10 * TICK_NS);
        let connected = self.machines.iter_mut().filter(|(id, _)| !self.disconnected.contains(id));
        let mut drivers: Vec<&mut Driver> = connected.map(|(_, machine)| &mut machine.driver).collect();

        while let Some(other) = drivers.pop() {
            for one in &mut drivers {
                let pair = [&one.node, &other.node].map(|node| (node.id(), node.epoch()));
                if is_due || !self.meetings.contains_key(&pair) {
                    self.meetings.insert(pair, one.meet(other));
                }
            }
        }
    }

    /// The last messages of a member that has halted still arrive.
    fn is_connected(&self, from: MemberId, to: MemberId) -> bool {
        let process = |id| self.machines.get(&id).map(|machine| (id, machine.driver.node.epoch()));
        let has_refused = process(from.min(to))
            .zip(process(from.max(to)))
            .is_some_and(|(one, other)| self.meetings.get(&[one, other]) == Some(&false));
        self.machines.contains_key(&to)
            && !has_refused
            && [from, to].iter().all(|id| !self.disconnected.contains(id))
    }

    fn until(&mut self, what: &str, mut condition: impl FnMut(&mut TestCluster) -> bool) {
        for _ in 0..60_000 {
            if condition(self) {
                return;
            }
            self.round();
        }
        panic!("timeout: {what}");
    }

    fn rounds(&mut self, rounds: u64) {
        for _ in 0..rounds {
            self.round();
        }
    }

    fn leader(&mut self) -> MemberId {
        let mut leader = MemberId(0);
        self.until("one connected leader", |cluster| {
            let connected = cluster.machines.iter().filter(|(id, _)| !cluster.disconnected.contains(id));
            let mut leaders = connected.filter(|(_, machine)| machine.driver.node.consensus.is_leader());
            let Some((&id, machine)) = leaders.next() else { return false };
            leader = id;
            leaders.next().is_none() && machine.driver.node.consensus.is_settled()
        });
        leader
    }

    fn others(&self, than: MemberId) -> Vec<MemberId> {
        self.machines.keys().copied().filter(|id| *id != than).collect()
    }

    fn send(&mut self, to: MemberId, request: Request) -> WaiterId {
        self.waiter += 1;
        let waiter = WaiterId(self.waiter);
        let machine = self.machines.get_mut(&to).expect("a running member");
        machine.driver.inputs.push(Input::client(waiter, Credentials::None, request));
        waiter
    }

    fn call(&mut self, to: MemberId, request: Request) -> Result<Response, Status> {
        let waiter = self.send(to, request);
        self.until("a response", |cluster| cluster.replies.contains_key(&waiter));
        self.replies.remove(&waiter).expect("the reply has arrived")
    }

    fn put(&mut self, to: MemberId, key: &str, value: &[u8]) -> i64 {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let value = Bytes::copy_from_slice(value);
        match self.call(to, Request::Put(PutRequest { key, value, ..PutRequest::default() })) {
            Ok(Response::Put(put)) => put.header.revision,
            other => panic!("{other:?}"),
        }
    }

    fn get(&mut self, from: MemberId, key: &str) -> Option<Vec<u8>> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        match self.call(from, Request::Range(RangeRequest { key, ..RangeRequest::default() })) {
            Ok(Response::Range(range)) => range.kvs.first().map(|kv| kv.value.to_vec()),
            other => panic!("{other:?}"),
        }
    }

    fn converge(&mut self) {
        self.until("equal applied indexes", |cluster| {
            let mut applied = cluster.machines.values().map(|machine| machine.driver.node.state().applied);
            let first = applied.next();
            applied.all(|other| Some(other) == first)
        });
        let hashes: BTreeSet<u64> =
            self.machines.values().map(|machine| machine.driver.node.state().hash()).collect();
        assert_eq!(hashes.len(), 1, "equal states after equal logs");
    }

    fn state(&self, id: MemberId) -> &State {
        self.machines[&id].driver.node.state()
    }
}

impl Machine {
    /// A halted member is kept if a test will check the reason.
    fn was_removed(&self) -> bool {
        self.halted == Some(Halt::Removed)
    }
}

#[test]
fn every_member_serves_clients_and_all_states_are_equal() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let members: Vec<MemberId> = cluster.machines.keys().copied().collect();
    for (n, &member) in members.iter().enumerate() {
        let revision = cluster.put(member, "k", &[n as u8]);
        assert_eq!(revision, n as i64 + 2);
        for &reader in &members {
            assert_eq!(cluster.get(reader, "k"), Some(vec![n as u8]), "read at {reader:x}");
        }
    }
    let follower = cluster.others(leader)[0];
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(7), ttl: 10 });
    cluster.call(follower, grant).expect("granted through a follower");
    for &member in &members {
        let kept = cluster.call(member, Request::LeaseKeepAlive { id: LeaseId(7) });
        assert!(matches!(kept, Ok(Response::LeaseKeepAlive { ttl: 10, .. })), "{kept:?}");
        let left = cluster.call(member, Request::LeaseTimeToLive { id: LeaseId(7), keys: true });
        let Ok(Response::LeaseTimeToLive { ttl, granted_ttl: 10, .. }) = left else { panic!("{left:?}") };
        assert!((8..=10).contains(&ttl), "{ttl}");
    }
    cluster.converge();
}

#[test]
fn requests_to_a_leader_without_quorum_are_served_by_the_next_leader() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let old = cluster.leader();
    cluster.put(old, "k", b"1");
    cluster.disconnected.insert(old);
    let key = Bytes::from_static(b"k");
    let stale = cluster.send(old, Request::Range(RangeRequest { key, ..RangeRequest::default() }));
    let lost = cluster
        .send(old, Request::Put(PutRequest { key: Bytes::from_static(b"lost"), ..PutRequest::default() }));
    let new = cluster.leader();
    assert_ne!(new, old);
    cluster.put(new, "k", b"2");
    assert!(!cluster.replies.contains_key(&stale), "no quorum confirmed the read");
    assert!(!cluster.replies.contains_key(&lost));
    cluster.disconnected.clear();
    cluster.until("the new leader serves the read", |c| c.replies.contains_key(&stale));
    let Some(Ok(Response::Range(range))) = cluster.replies.remove(&stale) else { panic!("expected a range") };
    assert_eq!(&range.kvs[0].value[..], b"2");
    cluster.until("a response to the write", |c| c.replies.contains_key(&lost));
    assert!(matches!(cluster.replies[&lost], Ok(Response::Put(_))), "{:?}", cluster.replies[&lost]);
    assert_eq!(cluster.get(old, "lost"), Some(Vec::new()));
    cluster.converge();
}

fn tight() -> Limits {
    Limits {
        log_tail_bytes_max: 2_000,
        log_lag_bytes_max: 20_000,
        checkpoint_piece_bytes_max: 1_000,
        checkpoint_log_bytes_min: 40_000,
        work_max: 50,
        ..Limits::default()
    }
}

#[test]
fn lagging_follower_receives_a_snapshot_and_its_watchers_miss_no_event() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    let stream = StreamId(1);
    let watch = WatchCreate { key: Bytes::from_static(b"key-3"), watch_id: WatchId(1), ..Default::default() };
    let machine = cluster.machines.get_mut(&lagging).expect("a running member");
    machine.driver.inputs.push(Input::Stream { stream, op: StreamOp::Create(watch) });
    cluster.rounds(10);
    cluster.disconnected.insert(lagging);
    for n in 0..200u32 {
        cluster.put(leader, &format!("key-{}", n % 7), &n.to_le_bytes().repeat(20));
    }
    cluster.disconnected.clear();
    cluster.put(leader, "key-3", b"last");
    cluster.converge();
    let machine = &cluster.machines[&lagging];
    assert!(machine.notes.iter().any(|note| matches!(note, Note::SnapshotInstalled { .. })));
    cluster.rounds(100);
    let events = cluster.machines[&lagging].delivered.iter().flat_map(|response| response.events.iter());
    let revisions: Vec<i64> = events.map(|event| event.kv.mod_revision).collect();
    let expected: Vec<i64> = (0..200).filter(|n| n % 7 == 3).map(|n| n + 2).chain([202]).collect();
    assert_eq!(revisions, expected);
}

#[test]
fn watcher_is_canceled_if_its_revisions_were_compacted_before_a_snapshot() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    let watch = WatchCreate { key: Bytes::from_static(b"k"), watch_id: WatchId(1), ..Default::default() };
    let machine = cluster.machines.get_mut(&lagging).expect("a running member");
    machine.driver.inputs.push(Input::Stream { stream: StreamId(1), op: StreamOp::Create(watch) });
    cluster.rounds(10);
    cluster.disconnected.insert(lagging);
    for n in 0..100u32 {
        cluster.put(leader, "k", &n.to_le_bytes().repeat(20));
    }
    cluster
        .call(leader, Request::Compact(CompactRequest { revision: 90, physical: true }))
        .expect("compacted");
    cluster.disconnected.clear();
    cluster.put(leader, "k", b"last");
    cluster.converge();
    cluster.rounds(100);
    let delivered = &cluster.machines[&lagging].delivered;
    let canceled = delivered.last().expect("a response");
    assert!(canceled.canceled, "{canceled:?}");
    assert_eq!(canceled.compact_revision, 90);
    assert!(delivered.iter().all(|response| response.events.is_empty()), "no events after the gap");
}

#[test]
fn learner_is_promoted_and_the_leader_removes_itself() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    for n in 0..100u32 {
        cluster.put(leader, &format!("key-{}", n % 7), &n.to_le_bytes().repeat(20));
    }
    let follower = cluster.others(leader)[0];
    cluster.rounds(6_000);
    let peer_urls = vec!["http://m9:2380".to_owned()];
    let add = Request::MemberAdd { peer_urls, is_learner: true, unix_s: 1 };
    let Ok(Response::MemberAdd { member, members, .. }) = cluster.call(follower, add) else {
        panic!("added")
    };
    assert_eq!(members.len(), 4);
    let early = cluster.call(follower, Request::MemberPromote { id: member.id });
    assert_eq!(early, Err(Status::LearnerNotReady), "the learner has not started");
    let machine = cluster.open(MemoryDisk::default(), member.id, Start::Join, 99);
    cluster.machines.insert(member.id, machine);
    cluster.converge();
    let refused = cluster.call(member.id, Request::Put(PutRequest::default()));
    assert_eq!(refused, Err(Status::NotSupportedForLearner));
    cluster.call(follower, Request::MemberPromote { id: member.id }).expect("promoted");
    cluster.rounds(6_000);
    cluster.call(leader, Request::MemberRemove { id: leader }).expect("the leader removes itself");
    cluster.until("the removed member halts", |cluster| cluster.machines[&leader].halted.is_some());
    cluster.machines.remove(&leader);
    let next = cluster.leader();
    cluster.put(next, "after", b"1");
    assert_eq!(cluster.get(member.id, "after"), Some(b"1".to_vec()));
    cluster.converge();
    assert!(cluster.state(next).members.is_removed(leader));
    assert_eq!(cluster.state(next).members.iter().count(), 3);
}

/// Stops a member, and returns its disk as a power loss leaves it.
fn lose_power(cluster: &mut TestCluster, member: MemberId) -> MemoryDisk {
    cluster.machines.remove(&member).expect("a running member").disk
}

#[test]
fn leadership_is_transferred_on_request() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let target = cluster.others(leader)[1];
    let refused = cluster.call(target, Request::MoveLeader { target });
    assert_eq!(refused, Err(Status::NotLeader));
    assert_eq!(cluster.call(leader, Request::MoveLeader { target }), Ok(Response::MoveLeader));
    assert_eq!(cluster.leader(), target);
}

#[test]
fn only_a_leader_transfers_leadership_before_it_stops() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let term = cluster.machines[&leader].driver.node.consensus.term();
    for follower in cluster.others(leader) {
        assert_eq!(cluster.call(follower, Request::HandOver), Ok(Response::MoveLeader));
    }
    assert_eq!(cluster.leader(), leader);
    assert_eq!(cluster.call(leader, Request::HandOver), Ok(Response::MoveLeader));
    let next = cluster.leader();
    assert_ne!(next, leader);
    assert_eq!(cluster.machines[&next].driver.node.consensus.term().0, term.0 + 1);
    let mut sole = TestCluster::new(1, Limits::default());
    let sole_leader = sole.leader();
    assert_eq!(sole.call(sole_leader, Request::HandOver), Ok(Response::MoveLeader));
}

#[test]
fn writes_are_not_forwarded_to_an_unreachable_leader() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let old = cluster.leader();
    cluster.disconnected.insert(old);
    let follower = cluster.others(old)[0];
    let machine = cluster.machines.get_mut(&follower).expect("a running member");
    machine.driver.inputs.push(Input::Unreachable { member: old });
    // Only the new leader can respond to this request.
    cluster.put(follower, "k", b"1");
    assert_ne!(cluster.leader(), old);
    // After a later message, the member counts as connected again.
    cluster.disconnected.clear();
    cluster.converge();
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    let machine = cluster.machines.get_mut(&follower).expect("a running member");
    machine.driver.inputs.push(Input::Unreachable { member: leader });
    cluster.put(follower, "k", b"2");
    assert_eq!(cluster.leader(), leader);
}

/// A member can be removed only after it has been connected for five seconds. Both ends of a connection must count from
/// the same ping.
#[test]
fn members_count_their_connection_from_the_same_ping() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let one = cluster.others(leader)[0];
    let other = cluster.others(leader)[1];
    let since = |cluster: &TestCluster, of: MemberId, member| {
        let node = &cluster.machines[&of].driver.node;
        node.cluster.connected_since(member, cluster.now)
    };
    cluster.disconnected.insert(one);
    cluster.until("silence", |cluster| {
        since(cluster, one, other).is_none() && since(cluster, other, one).is_none()
    });
    cluster.disconnected.clear();
    let machine = cluster.machines.get_mut(&one).expect("a running member");
    machine.driver.inputs.push(Input::Peer { from: other, message: PeerMessage::Ping });
    cluster.rounds(2);
    let start = since(&cluster, one, other).expect("connected by the ping");
    assert_eq!(since(&cluster, other, one), Some(start.plus_ns(1_000_000)), "by the response");
}

/// With and without checkpoints before the log. Entries that the other members never received are kept, too.
#[test]
fn force_new_cluster_keeps_all_entries_of_the_member() {
    for limits in [Limits::default(), tight()] {
        let mut cluster = TestCluster::new(3, limits);
        let leader = cluster.leader();
        for n in 0..60u8 {
            cluster.put(leader, &format!("key-{}", n % 7), &[n].repeat(200));
        }
        cluster.disconnected.insert(leader);
        let waiter = cluster.send(
            leader,
            Request::Put(PutRequest { key: Bytes::from_static(b"mine"), ..PutRequest::default() }),
        );
        cluster.rounds(50);
        assert!(!cluster.replies.contains_key(&waiter));
        let others = cluster.others(leader);
        let disk = cluster.machines[&leader].disk.clone();
        cluster.machines.clear();
        cluster.disconnected.clear();
        for run in 0..2 {
            let setup = Setup { is_forced: true, ..cluster.setup(leader) };
            let machine = cluster.open_with(disk.clone(), &setup, 70 + run);
            cluster.machines.insert(leader, machine);
            assert_eq!(cluster.get(leader, "key-3"), Some([59].repeat(200)));
            assert_eq!(cluster.get(leader, "mine"), Some(Vec::new()));
            let members = &cluster.state(leader).members;
            assert_eq!(members.iter().map(|member| member.id).collect::<Vec<_>>(), [leader]);
            assert!(others.iter().all(|id| members.is_removed(*id)));
        }
        cluster.put(leader, "after", b"1");
        let disk = cluster.machines[&leader].disk.clone();
        let machine = cluster.open(disk, leader, Start::Join, 80);
        cluster.machines.insert(leader, machine);
        assert_eq!(cluster.get(leader, "after"), Some(b"1".to_vec()));
        assert_eq!(cluster.state(leader).members.iter().count(), 1);
    }
}

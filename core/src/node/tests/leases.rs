//! Leases on a leader: when they expire, and which commands are ignored.

use super::*;
use crate::base::{LogIndex, Term};

use crate::command::{Action, Command, CommandHeader, LeaseCheckpoint, RequestId};

const SECOND: u64 = 1_000_000_000;

impl World {
    fn grant(&mut self, id: i64, ttl: i64) {
        let grant = LeaseGrantRequest { id: LeaseId(id), ttl };
        self.call(Request::LeaseGrant(grant)).expect("a fresh id");
    }

    /// Time passes without a turn, followed by a tick.
    fn advance(&mut self, ns: u64) {
        self.now = self.now.plus_ns(ns);
        self.run(vec![Input::Tick]);
    }

    /// The entry that granted a lease.
    fn granted(&self, id: i64) -> LogIndex {
        self.node.state().leases.granted(LeaseId(id)).expect("the lease exists")
    }

    fn has_lease(&self, id: i64) -> bool {
        self.node.state().leases.exists(LeaseId(id))
    }

    /// Adds an action to the log as if another member had proposed it.
    fn commit_as_other(&mut self, counter: u64, action: Action) {
        let id = RequestId { member: MemberId(99), epoch: 1, counter };
        let header = CommandHeader { id, ..CommandHeader::default() };
        self.node.consensus.propose([Command { header, action }.encode()]).expect("leads");
        self.run(vec![]);
    }
}

#[test]
fn expired_lease_is_removed_with_its_keys() {
    let mut world = World::new();
    world.grant(7, 60);
    let key = Bytes::from_static(b"k");
    let put = PutRequest { key, lease: LeaseId(7), ..PutRequest::default() };
    world.call(Request::Put(put)).expect("the lease exists");
    world.advance(59 * SECOND);
    assert!(world.has_lease(7));
    world.advance(SECOND);
    assert!(!world.has_lease(7));
    assert_eq!(world.get("k"), None);
}

/// A revocation by a former leader may be delayed, or forwarded to the new leader.
#[test]
fn lease_expiry_by_a_deposed_leader_is_ignored() {
    let mut world = World::new();
    world.grant(7, 60);
    let term = world.node.consensus.term();
    assert!(term > Term(1));
    let id = LeaseId(7);
    let granted = world.granted(7);
    world.commit_as_other(1, Action::LeaseExpire { id, granted, term: Term(term.0 - 1) });
    assert!(world.has_lease(7));
    world.commit_as_other(2, Action::LeaseExpire { id, granted, term });
    assert!(!world.has_lease(7));
}

/// A client revokes a lease and grants the same id again, while the leader's command for the first lease is in flight.
#[test]
fn commands_for_an_earlier_lease_with_the_same_id_are_ignored() {
    let mut world = World::new();
    world.grant(7, 60);
    let id = LeaseId(7);
    let granted = world.granted(7);
    let term = world.node.consensus.term();
    world.call(Request::LeaseRevoke { id }).expect("the lease exists");
    world.grant(7, 600);
    assert!(world.granted(7) > granted);
    world.commit_as_other(1, Action::LeaseExpire { id, granted, term });
    assert!(world.has_lease(7));
    world.commit_as_other(
        2,
        Action::LeaseCheckpoint { term, items: vec![LeaseCheckpoint { id, granted, left_s: 5 }] },
    );
    assert_eq!(world.node.state().leases.remaining_at_checkpoint(id), Some(0));
}

#[test]
fn checkpoint_file_contains_the_entry_that_granted_a_lease() {
    let limits = Limits { checkpoint_log_bytes_min: 4096, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits.clone());
    world.serve();
    for id in 1..100 {
        world.grant(id, 60 + id);
    }
    world.run(vec![Input::Tick]);
    assert!(world.disk.0.keys().any(|file| file.ends_with(".ckpt")), "{:?}", world.disk.0.keys());
    let granted = world.granted(7);
    let hash = world.node.state().hash();
    assert!(granted > LogIndex(7));
    let copy = world.replay(limits);
    assert_eq!((copy.granted(7), copy.node.state().hash()), (granted, hash));
}

/// A member that records the remaining time of leases at this interval.
fn with_checkpoints(disk: MemoryDisk, now: Instant, interval_ns: u64) -> World {
    let mut world = World::open(disk, now, Limits::default());
    world.node.config.lease_checkpoint_ns = Some(interval_ns);
    world.serve();
    world
}

fn keep_alive(id: i64) -> Request {
    Request::LeaseKeepAlive { id: LeaseId(id) }
}

fn time_to_live(world: &mut World, id: i64) -> i64 {
    match world.call(Request::LeaseTimeToLive { id: LeaseId(id), keys: false }) {
        Ok(Response::LeaseTimeToLive { ttl, .. }) => ttl,
        other => panic!("{other:?}"),
    }
}

#[test]
fn new_leader_continues_with_the_remaining_time_in_the_log() {
    let mut world = with_checkpoints(MemoryDisk::default(), Instant(0), 300 * SECOND);
    world.grant(7, 900);
    world.grant(8, 300);
    world.advance(299 * SECOND);
    let leases = |world: &World, id| world.node.state().leases.remaining_at_checkpoint(LeaseId(id));
    assert_eq!(leases(&world, 7), Some(0));
    world.advance(SECOND);
    assert_eq!(leases(&world, 7), Some(600));
    assert!(!world.has_lease(8), "its TTL is not longer than the interval, and it has expired");
    let mut world = with_checkpoints(world.disk, world.now, 300 * SECOND);
    // A new leader adds an election timeout.
    assert_eq!(time_to_live(&mut world, 7), 600);
    world.advance(601 * SECOND);
    assert!(!world.has_lease(7));
}

#[test]
fn renewal_waits_until_the_recorded_time_is_reset() {
    let mut world = with_checkpoints(MemoryDisk::default(), Instant(0), 300 * SECOND);
    world.grant(7, 900);
    world.advance(300 * SECOND);
    let waiter = WaiterId(1000);
    let mut inputs = vec![Input::client(waiter, Credentials::None, keep_alive(7))];
    // The disk does not report the append that contains the reset, so the response has to wait.
    let mut last = None;
    for _ in 0..5 {
        world.node.step(world.now, &mut inputs, &mut world.effects);
        for effect in world.effects.list.drain(..) {
            match effect {
                Effect::Append { frames, through } => {
                    world.disk.perform(world.layout.append(&frames, through));
                    assert_eq!(last.replace(through), None, "one append at a time");
                }
                Effect::Reply { .. } => panic!("the response did not wait for the disk"),
                _ => {}
            }
        }
    }
    assert_eq!(world.node.state().leases.remaining_at_checkpoint(LeaseId(7)), Some(600));
    let through = last.expect("the reset is in the log");
    world.run(vec![Input::Persisted { through }]);
    assert_eq!(world.node.state().leases.remaining_at_checkpoint(LeaseId(7)), Some(0));
    let response = world.replies.remove(&waiter).expect("a response");
    assert!(matches!(response, Ok(Response::LeaseKeepAlive { ttl: 900, .. })), "{response:?}");
    let mut world = with_checkpoints(world.disk, world.now, 300 * SECOND);
    assert!(time_to_live(&mut world, 7) >= 899, "a new leader gives the full time");
}

#[test]
fn lease_checkpoint_by_a_deposed_leader_is_ignored() {
    let mut world = World::new();
    world.grant(7, 900);
    let term = world.node.consensus.term();
    let granted = world.granted(7);
    let items = [7, 8].map(|id| LeaseCheckpoint { id: LeaseId(id), granted, left_s: 5 }).to_vec();
    world.commit_as_other(1, Action::LeaseCheckpoint { term: Term(term.0 - 1), items: items.clone() });
    assert_eq!(world.node.state().leases.remaining_at_checkpoint(LeaseId(7)), Some(0));
    world.commit_as_other(2, Action::LeaseCheckpoint { term, items });
    assert_eq!(world.node.state().leases.remaining_at_checkpoint(LeaseId(7)), Some(5));
    assert!(!world.has_lease(8));
}

#[test]
fn renewal_that_arrives_during_a_long_turn_comes_before_the_expiry() {
    let mut world = World::new();
    world.grant(7, 60);
    world.grant(8, 60);
    world.advance(59 * SECOND);
    world.now = world.now.plus_ns(2 * SECOND);
    assert!(matches!(world.call(keep_alive(7)), Ok(Response::LeaseKeepAlive { ttl: 60, .. })));
    assert_eq!((world.has_lease(7), world.has_lease(8)), (true, false));
}

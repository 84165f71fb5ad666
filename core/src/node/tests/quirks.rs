//! Unexpected behavior of etcd that involves a whole node. A name like `q30_...` contains the number of a rule in
//! docs/reference/quirks.md.

use super::*;
use crate::boundary::{EventKind, StreamOp, WatchCreate};

const NS_PER_S: u64 = 1_000_000_000;

fn leased(key: &'static str, lease: i64) -> Request {
    let key = Bytes::from_static(key.as_bytes());
    Request::Put(PutRequest { key, lease: LeaseId(lease), ..PutRequest::default() })
}

fn grant(id: i64, ttl: i64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(id), ttl })
}

fn compact(revision: i64) -> Request {
    Request::Compact(CompactRequest { revision, physical: true })
}

impl World {
    fn revision(&self) -> i64 {
        self.node.state().kv.revision()
    }

    fn granted_ttl(&mut self, id: i64, ttl: i64) -> i64 {
        match self.call(grant(id, ttl)) {
            Ok(Response::LeaseGrant { ttl, .. }) => ttl,
            other => panic!("{other:?}"),
        }
    }

    fn remaining_ttl(&mut self, id: i64) -> i64 {
        match self.call(Request::LeaseTimeToLive { id: LeaseId(id), keys: false }) {
            Ok(Response::LeaseTimeToLive { ttl, .. }) => ttl,
            other => panic!("{other:?}"),
        }
    }

    /// Hash, compact revision and hash revision.
    fn hash_kv(&mut self, revision: i64) -> (u32, i64, i64) {
        match self.call(Request::HashKv { revision }) {
            Ok(Response::HashKv { hash, compact_revision, hash_revision, .. }) => {
                (hash, compact_revision, hash_revision)
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn q25_compacting_twice_at_one_revision_fails() {
    let mut world = World::new();
    for _ in 0..6 {
        world.put("a", b"");
    }
    assert!(world.call(compact(5)).is_ok());
    assert_eq!(world.call(compact(5)), Err(Status::Compacted));
    assert_eq!(world.call(compact(4)), Err(Status::Compacted));
    let current = world.revision();
    assert_eq!(world.call(compact(current + 1)), Err(Status::FutureRev));
    assert!(world.call(compact(current)).is_ok());
    assert_eq!(world.revision(), current, "a compaction takes no revision");
}

#[test]
fn q30_hash_kv_at_a_revision_does_not_depend_on_compaction_progress() {
    let mut worlds = [World::new(), World::new()];
    for world in &mut worlds {
        for i in 0..40u8 {
            world.put(&format!("k{}", i % 5), &[i]);
        }
        let key = Bytes::from_static(b"k3");
        world.call(Request::DeleteRange(DeleteRangeRequest { key, ..Default::default() })).expect("deleted");
    }
    let [ahead, behind] = &mut worlds;
    ahead.call(compact(30)).expect("compacted");
    ahead.call(Request::Defragment).expect("nothing to do");
    // The other member has just started to compact, so its old revisions still exist.
    behind.waiter += 1;
    let request = Request::Compact(CompactRequest { revision: 30, physical: false });
    let mut inputs = vec![Input::client(WaiterId(behind.waiter), Credentials::None, request)];
    behind.node.config.limits.work_max = 3;
    behind.node.step(behind.now, &mut inputs, &mut behind.effects);
    behind.perform(&mut inputs);
    behind.node.step(behind.now, &mut inputs, &mut behind.effects);
    assert!(behind.node.state().kv.is_compacting());
    assert_eq!(ahead.hash_kv(35), behind.hash_kv(35));
    assert_eq!(ahead.hash_kv(0), behind.hash_kv(0));
    assert_eq!(ahead.hash_kv(35).1, 30);
}

#[test]
fn q30_compaction_does_not_change_hash_kv_at_its_revision() {
    let mut world = World::new();
    for i in 0..40u8 {
        world.put(&format!("k{}", i % 5), &[i]);
    }
    world.call(compact(0)).expect("nothing is removed");
    assert_eq!(world.hash_kv(0), (world.hash_kv(41).0, 0, 41), "0 means the current revision");
    let before = world.hash_kv(30);
    assert_eq!((before.1, before.2), (0, 30));
    world.waiter += 1;
    let request = Request::Compact(CompactRequest { revision: 30, physical: false });
    let waiter = WaiterId(world.waiter);
    let credentials = Credentials::None;
    let mut inputs = vec![Input::client(waiter, credentials, request)];
    world.node.config.limits.work_max = 3;
    world.node.step(world.now, &mut inputs, &mut world.effects);
    world.perform(&mut inputs);
    world.node.step(world.now, &mut inputs, &mut world.effects);
    assert!(world.node.state().kv.is_compacting());
    assert_eq!(world.hash_kv(30), before, "while the old revisions still exist");
    world.call(Request::Defragment).expect("waits until they are removed");
    assert_eq!(world.hash_kv(30), before);
    world.call(compact(35)).expect("compacted");
    assert_eq!(world.hash_kv(30), before, "the hash is kept after the revision was compacted");
    assert_eq!(world.call(Request::HashKv { revision: 31 }), Err(Status::Compacted));
    assert_eq!(world.hash_kv(0).1, 35);
}

#[test]
fn q31_first_hash_kv_has_a_compact_revision_of_minus_one() {
    let mut world = World::new();
    world.put("a", b"");
    let (hash, compact_revision, hash_revision) = world.hash_kv(0);
    assert_ne!(hash, 0);
    assert_eq!((compact_revision, hash_revision), (-1, 2));
}

#[test]
fn q32_size_limit_applies_to_etcds_encoding() {
    let mut world = World::new();
    let bytes_max = 1_572_864;
    let mut put = |value_bytes: usize| {
        let value = Bytes::from(vec![0; value_bytes]);
        world.call(Request::Put(PutRequest { key: Bytes::from_static(b"k"), value, ..Default::default() }))
    };
    // 24 bytes are taken by the header, by tags and lengths, and by the key.
    assert_eq!(put(bytes_max - 23), Err(Status::RequestTooLarge));
    assert!(put(bytes_max - 24).is_ok());
}

#[test]
fn q46_ttl_of_zero_or_less_is_granted_as_the_minimum() {
    let mut world = World::new();
    assert_eq!(world.granted_ttl(1, 0), 2);
    assert_eq!(world.granted_ttl(2, -5), 2);
    assert_eq!(world.granted_ttl(3, 3), 3);
}

#[test]
fn q47_ttl_above_nine_billion_is_refused_before_the_id_is_checked() {
    let mut world = World::new();
    assert_eq!(world.granted_ttl(1, 9_000_000_000), 9_000_000_000);
    assert_eq!(world.call(grant(1, 9_000_000_001)), Err(Status::LeaseTtlTooLarge));
    assert_eq!(world.call(grant(1, 60)), Err(Status::LeaseExist));
}

#[test]
fn q48_each_request_responds_differently_to_an_unknown_lease() {
    let mut world = World::new();
    let id = LeaseId(9);
    assert_eq!(world.call(Request::LeaseRevoke { id }), Err(Status::LeaseNotFound));
    assert_eq!(world.call(leased("a", 9)), Err(Status::LeaseNotFound));
    assert_eq!(world.remaining_ttl(9), -1);
    let Ok(Response::LeaseKeepAlive { ttl, .. }) = world.call(Request::LeaseKeepAlive { id }) else {
        panic!("expected a response")
    };
    assert_eq!(ttl, 0);
    assert_eq!(world.revision(), 1);
}

#[test]
fn q49_revoke_takes_one_revision_with_keys_and_none_without() {
    let mut world = World::new();
    world.granted_ttl(1, 60);
    world.granted_ttl(2, 60);
    world.call(Request::LeaseRevoke { id: LeaseId(1) }).expect("revoked");
    assert_eq!(world.revision(), 1);
    for key in ["c", "a", "b"] {
        world.call(leased(key, 2)).expect("attached");
    }
    let all = Bytes::from_static(b"\0");
    let create = WatchCreate { key: all.clone(), range_end: all, ..WatchCreate::default() };
    world.run(vec![Input::Stream { stream: StreamId(1), op: StreamOp::Create(create) }]);
    world.delivered.clear();
    world.call(Request::LeaseRevoke { id: LeaseId(2) }).expect("revoked");
    assert_eq!(world.revision(), 5);
    let [response] = &world.delivered[..] else { panic!("{:?}", world.delivered) };
    let events: Vec<_> = response.events.iter().map(|e| (e.kind, &e.kv.key[..], e.kv.mod_revision)).collect();
    let deleted = |key: &'static [u8]| (EventKind::Delete, key, 5);
    assert_eq!(events, [deleted(b"a"), deleted(b"b"), deleted(b"c")]);
}

#[test]
fn q50_new_leader_gives_leases_their_full_time() {
    let mut world = World::new();
    world.granted_ttl(1, 60);
    world.now = world.now.plus_ns(30 * NS_PER_S);
    let remaining = world.remaining_ttl(1);
    assert!((28..=30).contains(&remaining), "{remaining}");
    let mut world = world.restart(Limits::default());
    let remaining = world.remaining_ttl(1);
    assert!((60..=61).contains(&remaining), "{remaining}");
}

#[test]
fn q52_list_of_leases_needs_no_quorum() {
    let mut world = World::new();
    world.granted_ttl(7, 60);
    // This member is the quorum, and its disk does not complete the write.
    let mut inputs = vec![Input::client(WaiterId(100), Credentials::None, leased("a", 7))];
    world.node.step(world.now, &mut inputs, &mut world.effects);
    assert!(matches!(&world.effects.list[..], [Effect::Append { .. }]));
    let Ok(Response::LeaseLeases { ids, .. }) = world.call(Request::LeaseLeases) else {
        panic!("expected a response")
    };
    assert_eq!(ids, [LeaseId(7)]);
    assert!(world.replies.is_empty());
}

/// A member with more committed entries than may wait to be applied. The response to `WaiterId(0)` shows that all are
/// applied.
fn overloaded(revokes_max: usize) -> World {
    let limits = Limits { work_max: 10, proposals_max: 0, revokes_max, ..Limits::default() };
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits);
    world.serve();
    let request = world.long_revocation();
    let mut inputs = vec![Input::client(WaiterId(0), Credentials::None, request)];
    while world.node.consensus.committed() == world.node.state().applied {
        world.node.step(world.now, &mut inputs, &mut world.effects);
        world.perform(&mut inputs);
    }
    world
}

#[test]
fn q53_requests_are_refused_while_too_many_entries_wait_to_be_applied() {
    let mut world = overloaded(0);
    let put = Request::Put(PutRequest { key: Bytes::from_static(b"a"), ..PutRequest::default() });
    assert_eq!(world.call(put.clone()), Err(Status::TooManyRequests));
    assert!(world.replies.remove(&WaiterId(0)).expect("the revocation has finished").is_ok());
    assert!(world.call(put.clone()).is_ok());
    assert_eq!(overloaded(1).call(put), Err(Status::TooManyRequests));
}

#[test]
fn lease_revocations_may_exceed_the_backlog_limit() {
    let revoke = Request::LeaseRevoke { id: LeaseId(7) };
    assert_eq!(overloaded(0).call(revoke.clone()), Err(Status::TooManyRequests));
    assert_eq!(
        overloaded(1).call(revoke),
        Err(Status::LeaseNotFound),
        "the revocation is applied, but there is no such lease"
    );
}

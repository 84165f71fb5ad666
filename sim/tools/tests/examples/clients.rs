//! What clients see without the log: `blackbox/constraints.rs`, `blackbox/response.rs`, `blackbox/steps.rs`.

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{Request, RequestOp, Response};
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let all = [
        real_time(),
        lagging_members(),
        revisions(),
        refusals(),
        unanswered(),
        leases(),
        lease_times(),
        lease_keys(),
        hashes(),
    ];
    play(Checker::Clients, || ModelCluster::new(2), all)
}

fn real_time() -> Vec<Steps> {
    vec![
        valid("clients write and read", |c| {
            c.call(put("a", "1"));
            c.call(range("a"));
            c.call(delete("a", ""));
            c.call(delete("a", ""));
            c.call(range("a"));
        }),
        refused("blackbox_real_time", "a write makes a revision that a client saw before", |c| {
            c.call(put("a", "1"));
            let op = c.send_and_commit(put("b", "1"));
            c.call(range("b"));
            c.respond(op);
            let late = c.moment();
            (c.history.ops[op].call, c.history.ops[op].arrived) = (late, Some(late));
            let at = c.moment();
            c.recorded(op).at = at;
        }),
    ]
}

fn lagging_members() -> Vec<Steps> {
    vec![
        refused("blackbox_local", "a serializable read misses a key", |c| {
            let before = c.result_of(local_range("a"));
            c.call(put("a", "1"));
            let op = c.answer(local_range("a"), before);
            c.header(op).revision = 2;
        }),
        refused(
            "blackbox_real_time",
            "a member renews a lease at an older revision than it returned before",
            |c| {
                c.call(grant(5, 60));
                c.call(put("a", "1"));
                let op = c.call(keep_alive(5));
                c.header(op).revision = 1;
            },
        ),
        valid("a lagging member forwards the renewal of a lease", |c| {
            c.call(grant(5, 60));
            c.call(put("a", "1"));
            c.run = 1;
            let op = c.call(keep_alive(5));
            c.header(op).revision = 1;
        }),
        refused("blackbox_real_time", "the list of alarms is older than what another client saw", |c| {
            c.call(put("a", "1"));
            c.run = 1;
            let op = c.call(Request::AlarmList { alarm: Default::default() });
            c.header(op).revision = 1;
        }),
        refused("blackbox_local", "a member reads a revision that it does not have", |c| {
            c.call(put("a", "1"));
            c.call(put("a", "2"));
            c.run = 1;
            let request = Request::Range(holdfast_core::request::RangeRequest {
                serializable: true,
                revision: 3,
                ..range_op("a")
            });
            let op = c.call(request);
            c.header(op).revision = 2;
        }),
    ]
}

fn revisions() -> Vec<Steps> {
    vec![
        refused("blackbox_twice", "two transactions made one revision", |c| {
            let request = || txn(vec![RequestOp::Put(put_op("a", "1"))]);
            let (one, two) = (c.send(request()), c.send(request()));
            c.commit(one);
            c.commit(two);
            c.respond(one);
            c.respond(two);
            c.header(two).revision = 2;
        }),
        refused("blackbox_unexplained_revision", "no write made a revision", |c| {
            let op = c.call(range("a"));
            c.header(op).revision = 2;
        }),
        refused("blackbox_twice", "two writes made one revision", |c| {
            let (one, two) = (c.send(put("a", "1")), c.send(put("b", "1")));
            c.commit(one);
            c.commit(two);
            c.respond(one);
            c.respond(two);
            c.header(two).revision = 2;
        }),
    ]
}

fn refusals() -> Vec<Steps> {
    vec![
        valid("malformed requests are refused, and overloaded members refuse others", |c| {
            c.refuse(put("", "1"), Status::EmptyKey);
            c.refuse(put("", "1"), Status::TooManyRequests);
            c.refuse(put("a", "1"), Status::TooManyRequests);
            c.refuse(put("a", "1"), Status::NotSupportedForLearner);
        }),
        refused("blackbox_read", "a serializable read is refused for no reason", |c| {
            c.refuse(local_range("a"), Status::Compacted);
        }),
        refused("blackbox_read", "a hash of a revision is refused for no reason", |c| {
            c.refuse(Request::HashKv { revision: 1 }, Status::KeyNotFound);
        }),
        refused("blackbox_read", "the list of members is refused for no reason", |c| {
            c.refuse(Request::MemberList { linearizable: true }, Status::FutureRev);
        }),
        valid("a hash of a later revision is refused", |c| {
            c.refuse(Request::HashKv { revision: 5 }, Status::FutureRev);
        }),
        refused("blackbox_form", "a deletion is refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            c.refuse(delete("a", ""), Status::NoSpace);
        }),
        refused("blackbox_lease", "a put is refused because its lease does not exist, but it does", |c| {
            c.call(grant(5, 60));
            c.refuse(put_with("a", 5), Status::LeaseNotFound);
        }),
        refused("blackbox_read", "a read is refused for no reason", |c| {
            c.refuse(range("a"), Status::Compacted);
        }),
        valid("a read of a compacted revision is refused", |c| {
            c.call(put("a", "1"));
            c.call(put("a", "2"));
            c.call(compact(3));
            c.call(range_at("a", 2));
        }),
    ]
}

fn unanswered() -> Vec<Steps> {
    vec![
        valid("a write without a response took effect, another did not", |c| {
            c.send_and_commit(put("a", "1"));
            c.send(put("a", "2"));
            c.call(range("a"));
        }),
        valid("a write took effect although it timed out", |c| {
            c.commit_and_refuse(put("a", "1"), Status::Timeout);
            c.call(range("a"));
        }),
        refused("blackbox_unexplained_revision", "a write took effect although it was refused", |c| {
            c.history.bounds.has_quota = true;
            c.commit_and_refuse(put("a", "1"), Status::NoSpace);
            c.call(range("a"));
        }),
        refused("blackbox_unexplained_revision", "an overloaded member carried out a write", |c| {
            c.commit_and_refuse(put("a", "1"), Status::TooManyRequests);
            c.call(range("a"));
        }),
        refused(
            "blackbox_unexplained_revision",
            "a write without a response took effect before it was sent",
            |c| {
                let op = c.send_and_commit(put("a", "1"));
                c.call(range("a"));
                let late = c.moment();
                c.history.ops[op].call = late;
            },
        ),
        valid("a grant without a response is needed by a later transaction", |c| {
            c.send_and_commit(grant(5, 60));
            let Request::Put(put) = put_with("a", 5) else { return };
            c.call(txn(vec![RequestOp::Put(put)]));
            c.call(range("a"));
        }),
        valid("a revoke without a response deletes a key", |c| {
            c.call(grant(5, 60));
            c.call(put_with("a", 5));
            c.send_and_commit(revoke(5));
            c.call(range("a"));
        }),
        valid("a compaction without a response took effect", |c| {
            c.call(put("a", "1"));
            c.call(put("a", "2"));
            c.send_and_commit(compact(3));
            c.call(range_at("a", 2));
        }),
    ]
}

fn leases() -> Vec<Steps> {
    vec![
        valid("clients grant, renew and revoke leases", |c| {
            c.call(grant(0, 1));
            c.call(grant(5, 10));
            c.call(grant(5, 10));
            c.call(keep_alive(5));
            c.call(revoke(5));
            c.call(revoke(5));
            c.call(keep_alive(5));
        }),
        refused("blackbox_write", "a lease has another id than requested", |c| {
            changed!(c, grant(5, 10), Response::LeaseGrant { id, .. } => *id = LeaseId(6));
        }),
        refused("blackbox_write", "a member chooses a negative id for a lease", |c| {
            changed!(c, grant(0, 10), Response::LeaseGrant { id, .. } => *id = LeaseId(-6));
        }),
        refused("blackbox_lease", "a revoked lease is renewed", |c| {
            c.call(grant(5, 10));
            let before = c.result_of(keep_alive(5));
            c.call(revoke(5));
            c.answer(keep_alive(5), before);
        }),
    ]
}

/// A lease ends when its TTL has passed since its last renewal, or later.
fn lease_times() -> Vec<Steps> {
    vec![
        valid("a lease with a key expires after its TTL", |c| {
            c.call(grant(5, 10));
            c.call(put_with("a", 5));
            c.wait(10.0);
            c.entry(ModelCommand::Request(revoke(5)));
            c.call(range("a"));
        }),
        refused("blackbox_lease", "a key disappears before the TTL of its lease has passed", |c| {
            c.call(grant(5, 10));
            c.call(put_with("a", 5));
            c.wait(9.0);
            c.entry(ModelCommand::Request(revoke(5)));
            c.call(range("a"));
        }),
        refused("blackbox_lease", "a key disappears before the TTL has passed since the last renewal", |c| {
            c.call(grant(5, 10));
            c.call(put_with("a", 5));
            c.wait(9.0);
            c.call(keep_alive(5));
            c.wait(9.0);
            c.entry(ModelCommand::Request(revoke(5)));
            c.call(range("a"));
        }),
        refused("blackbox_lease", "a lease without keys is gone before its TTL has passed", |c| {
            c.call(grant(5, 10));
            c.entry(ModelCommand::Request(revoke(5)));
            c.call(keep_alive(5));
        }),
        valid("a shorter lease with the same id expires", |c| {
            c.call(grant(5, 60));
            c.call(revoke(5));
            c.call(grant(5, 2));
            c.call(put_with("a", 5));
            c.wait(2.0);
            c.entry(ModelCommand::Request(revoke(5)));
            c.call(range("a"));
        }),
    ]
}

/// A client receives the TTL and the keys of a lease with a change.
fn change_lease(c: &mut ModelCluster, change: fn(&mut LeaseId, &mut i64, &mut Vec<bytes::Bytes>)) {
    c.call(grant(5, 60));
    c.call(put_with("a", 5));
    changed!(c, time_to_live(5),
        Response::LeaseTimeToLive { id, granted_ttl, keys, .. } => change(id, granted_ttl, keys));
}

fn lease_keys() -> Vec<Steps> {
    vec![
        valid("a client reads the keys of a lease, and of one that does not exist", |c| {
            change_lease(c, |_, _, _| {});
            c.call(time_to_live(6));
            c.call(Request::LeaseTimeToLive { id: LeaseId(5), keys: false });
        }),
        refused("blackbox_lease", "the response contains another lease", |c| {
            change_lease(c, |id, _, _| *id = LeaseId(6));
        }),
        refused("blackbox_read", "the response contains another TTL", |c| {
            change_lease(c, |_, granted_ttl, _| *granted_ttl += 1);
        }),
        refused("blackbox_read", "a lease lacks a key", |c| change_lease(c, |_, _, keys| keys.clear())),
        refused("blackbox_read", "a lease lacks a key, which only a later write detaches", |c| {
            change_lease(c, |_, _, keys| keys.clear());
            c.call(put("a", "1"));
        }),
    ]
}

fn hashes() -> Vec<Steps> {
    vec![
        valid("two revisions have different hashes", |c| {
            c.call(Request::HashKv { revision: 0 });
            c.call(put("a", "1"));
            c.call(Request::HashKv { revision: 0 });
        }),
        valid("a hash is computed after a compaction", |c| {
            c.call(put("a", "1"));
            c.call(put("a", "2"));
            c.call(compact(2));
            c.call(Request::HashKv { revision: 0 });
            c.call(Request::HashKv { revision: 2 });
        }),
        refused("blackbox_hash", "a hash is of another revision", |c| {
            changed!(c, Request::HashKv { revision: 0 },
                Response::HashKv { hash_revision, .. } => *hash_revision += 1);
        }),
        refused("blackbox_hash", "a hash names a compaction that no client requested", |c| {
            changed!(c, Request::HashKv { revision: 0 },
                Response::HashKv { compact_revision, .. } => *compact_revision = 1);
        }),
    ]
}

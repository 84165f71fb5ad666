//! Real time, and the contents of reads: `checks/history/order.rs`.

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::request::{LeaseGrantRequest, RangeRequest, Request, RequestOp, Response};
use holdfast_sim::oracle::auth::EntryUser;
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let all = [real_time(), stale_members(), malformed(), refusals(), responses(), hashes()];
    play(Checker::Log, || ModelCluster::new(2), all)
}

fn read_txn(serializable: bool) -> Request {
    txn(vec![RequestOp::Range(RangeRequest { serializable, ..range_op("a") })])
}

fn real_time() -> Vec<Steps> {
    vec![
        refused("real_time", "a write precedes one that was acknowledged before it was sent", |c| {
            let command = ModelCommand::Request(put("b", "1"));
            let early = c.append(command, EntryUser::default(), 1);
            c.call(put_with("a", 5));
            c.run = 1;
            let op = c.send(put("b", "1"));
            c.history.log[early].seen = c.moment();
            c.respond_from(op, early);
        }),
        refused("real_time", "a write without a response precedes one that was acknowledged earlier", |c| {
            let op = c.send_and_commit(put("a", "1"));
            c.call(put("b", "1"));
            c.history.ops[op].call = c.moment();
        }),
        refused("read", "a read misses an acknowledged write", |c| {
            let before = c.result_of(range("a"));
            c.call(put("a", "1"));
            c.answer(range("a"), before);
        })
        .for_clients(Some("blackbox_real_time")),
        refused("read", "a read misses what a watch has delivered", |c| {
            c.call(put("a", "1"));
            let before = c.result_of(range("a"));
            let stream = c.watch(watch("a", ALL));
            c.send_and_commit(put("a", "2"));
            c.deliver_events(stream, 0, 3..=3);
            c.answer(range("a"), before);
        })
        .for_clients(Some("blackbox_real_time")),
        valid("after a timeout, a write may be missing in later reads", |c| {
            let before = c.result_of(range("a"));
            let write = c.send(put("a", "1"));
            c.respond_with(write, Err(Status::Timeout));
            c.answer(range("a"), before);
            c.commit(write);
        }),
    ]
}

/// The second member lags behind the first.
fn stale_members() -> Vec<Steps> {
    vec![
        valid("a lagging member returns an old state to a serializable read", |c| {
            c.run = 1;
            let before = c.result_of(local_range("a"));
            c.run = 0;
            c.call(put("a", "1"));
            c.run = 1;
            c.answer(local_range("a"), before);
        })
        .for_clients(None),
        refused("read", "a member returns an older state to a serializable read than before", |c| {
            c.run = 1;
            let before = c.result_of(local_range("a"));
            c.call(put("a", "1"));
            c.answer(local_range("a"), before);
        })
        .for_clients(Some("blackbox_local")),
        refused("read", "a member forgets a lease that it granted", |c| {
            let before = c.result_of(Request::LeaseLeases);
            c.call(grant(5, 10));
            c.answer(Request::LeaseLeases, before);
        }),
        refused("read", "a lagging member returns an old state to a transaction", |c| {
            c.run = 1;
            let before = c.result_of(read_txn(false));
            c.run = 0;
            c.call(put("a", "1"));
            c.run = 1;
            c.answer(read_txn(false), before);
        }),
        valid("a lagging member returns an old state to a serializable transaction", |c| {
            c.run = 1;
            let before = c.result_of(read_txn(true));
            c.run = 0;
            c.call(put("a", "1"));
            c.run = 1;
            c.answer(read_txn(true), before);
        }),
        valid("a lagging member forwards the leader's response about a lease", |c| {
            c.run = 1;
            let before = c.result_of(local_range("a"));
            c.run = 0;
            c.call(put("a", "1"));
            c.call(grant(5, 10));
            c.run = 1;
            let op = c.call(keep_alive(5));
            // The header is from its own state.
            c.header(op).revision = 1;
            c.answer(local_range("a"), before);
        }),
        refused("read", "a member returns a revision that it has not applied", |c| {
            c.call(put("a", "1"));
            c.run = 1;
            let op = c.call(range("a"));
            c.recorded(op).applied = 3;
        }),
    ]
}

/// Requests that must be refused by their form.
fn malformed() -> Vec<Steps> {
    vec![
        valid("a put without a key is refused", |c| c.refuse(put("", "1"), Status::EmptyKey)),
        refused("refusal", "a put without a key is refused for another reason", |c| {
            c.refuse(put("", "1"), Status::KeyNotFound);
        })
        .for_clients(Some("blackbox_form")),
        refused("refusal", "a put without a key is refused for missing permission", |c| {
            c.refuse(put("", "1"), Status::PermissionDenied);
        }),
        refused("refusal", "a put without a key is refused for missing space, but there is no quota", |c| {
            c.refuse(put("", "1"), Status::NoSpace);
        }),
        valid("a put without a key is refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            c.refuse(put("", "1"), Status::NoSpace);
        }),
        refused("refusal", "a TTL that is too large is refused for another reason", |c| {
            let request = Request::LeaseGrant(LeaseGrantRequest { ttl: 1 << 40, ..Default::default() });
            c.refuse(request, Status::KeyNotFound);
        }),
        refused("permission", "a TTL that is too large is refused for missing permission", |c| {
            let request = Request::LeaseGrant(LeaseGrantRequest { ttl: 1 << 40, ..Default::default() });
            c.refuse(request, Status::UserEmpty);
        }),
    ]
}

fn refusals() -> Vec<Steps> {
    vec![
        valid("an overloaded member refuses a read", |c| c.refuse(range("a"), Status::TooManyRequests)),
        refused("read", "a read is refused for no reason", |c| c.refuse(range("a"), Status::KeyNotFound)),
        refused("read", "a compacted revision is refused as a later one", |c| {
            c.put_and_compact(3);
            c.refuse(range_at("a", 2), Status::FutureRev);
        }),
        refused("read", "a read is refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            c.refuse(range("a"), Status::NoSpace);
        }),
        refused("read", "a put is refused for missing space, but there is no quota", |c| {
            c.refuse(put("a", "1"), Status::NoSpace);
        })
        .for_clients(Some("blackbox_form")),
        refused("permission", "a read is refused for missing permission without users", |c| {
            c.refuse(range("a"), Status::PermissionDenied);
        }),
    ]
}

fn responses() -> Vec<Steps> {
    vec![
        refused("read", "a key has an earlier revision than its last change", |c| {
            c.call(put("a", "1"));
            changed!(c, range("a"), Response::Range(range) => range.kvs[0].mod_revision -= 1);
        }),
        refused("read", "a key has another value", |c| {
            c.call(put("a", "1"));
            changed!(c, range("a"), Response::Range(range) => range.kvs[0].value = bytes("9"));
        })
        .for_clients(Some("blackbox_read")),
        refused("read", "a transaction without writes names the other branch", |c| {
            changed!(c, read_txn(false), Response::Txn(txn) => txn.succeeded = false);
        }),
        refused("read", "the list of members is from another term", |c| {
            c.in_later_term(Request::MemberList { linearizable: true });
        }),
        refused("read", "the list of members is incomplete", |c| {
            changed!(c, Request::MemberList { linearizable: true },
                Response::MemberList { members, .. } => members.pop());
        }),
        refused("read", "the list of alarms is from another term", |c| {
            c.in_later_term(Request::AlarmList { alarm: Default::default() });
        }),
        refused("read", "an alarm is missing", |c| {
            c.entry(ModelCommand::NoSpace(MemberId(1)));
            c.call(delete("a", ""));
            changed!(c, Request::AlarmList { alarm: Default::default() },
                Response::AlarmList { alarms, .. } => alarms.clear());
        }),
        refused("read", "a status is from another term", |c| {
            c.in_later_term(Request::Status);
        }),
        refused("read", "a status has a wrong applied index", |c| {
            changed!(c, Request::Status, Response::Status(status) => status.raft_applied_index += 1);
        }),
        refused("read", "the list of leases is from another term", |c| {
            c.in_later_term(Request::LeaseLeases);
        }),
        refused("read", "a lease is missing", |c| {
            c.call(grant(5, 10));
            changed!(c, Request::LeaseLeases, Response::LeaseLeases { ids, .. } => ids.clear());
        }),
        refused("read", "a defragmentation fails", |c| c.refuse(Request::Defragment, Status::KeyNotFound)),
    ]
}

fn hashes() -> Vec<Steps> {
    vec![
        valid("hashes can be computed from the compact revision on", |c| {
            c.put_and_compact(3);
            c.call(Request::HashKv { revision: 0 });
            c.call(Request::HashKv { revision: 3 });
            c.refuse(Request::HashKv { revision: 2 }, Status::Compacted);
            c.refuse(Request::HashKv { revision: 5 }, Status::FutureRev);
        }),
        refused("read", "the hash of a later revision is refused as compacted", |c| {
            c.refuse(Request::HashKv { revision: 5 }, Status::Compacted);
        }),
        refused("read", "the hash of a revision that exists is refused as a later one", |c| {
            c.put_and_compact(3);
            c.refuse(Request::HashKv { revision: 3 }, Status::FutureRev);
        }),
        refused("read", "the hash of a revision that is not compacted is refused", |c| {
            c.put_and_compact(3);
            c.refuse(Request::HashKv { revision: 3 }, Status::Compacted);
        }),
        refused("read", "a member returns the hash of a compacted revision", |c| {
            c.put_and_compact(3);
            c.call(Request::HashKv { revision: 2 });
        }),
        refused("read", "a hash is from another term", |c| {
            c.in_later_term(Request::HashKv { revision: 0 });
        }),
        refused("read", "a hash is of another revision", |c| {
            c.put_and_compact(3);
            changed!(c, Request::HashKv { revision: 0 },
                Response::HashKv { hash_revision, .. } => *hash_revision -= 1);
        }),
        refused("read", "a hash is of another requested revision", |c| {
            c.put_and_compact(3);
            changed!(c, Request::HashKv { revision: 3 },
                Response::HashKv { hash_revision, .. } => *hash_revision += 1);
        }),
        refused("read", "a hash names a compaction that never happened", |c| {
            c.put_and_compact(3);
            changed!(c, Request::HashKv { revision: 0 },
                Response::HashKv { compact_revision, .. } => *compact_revision -= 1);
        }),
        refused("hash_kv", "a revision has two hashes", |c| {
            c.call(Request::HashKv { revision: 0 });
            changed!(c, Request::HashKv { revision: 0 }, Response::HashKv { hash, .. } => *hash += 1);
        })
        .for_clients(Some("blackbox_hash")),
        refused("read", "a hash of the whole state is from another term", |c| {
            c.in_later_term(Request::Hash);
        }),
    ]
}

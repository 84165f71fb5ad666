//! Writes and their log entries: `checks/history/matching.rs`,  `checks/history.rs`.

use holdfast_core::Status;
use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::request::{PutRequest, Request, RequestOp, Response};
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let all = [entries(), responses(), ids(), unanswered(), repeats(), leases(), digests()];
    let mut examples = play(Checker::Log, || ModelCluster::new(1), all);
    examples.extend(play(Checker::Log, ModelCluster::with_users, [logins()]));
    examples
}

fn entry(request: Request) -> ModelCommand {
    ModelCommand::Request(request)
}

fn entries() -> Vec<Steps> {
    vec![
        refused("write", "an acknowledged write has no entry", |c| {
            let before = c.model.now().header();
            let op = c.call(put("a", "1"));
            c.history.log.pop();
            c.header(op).revision = before.revision;
        }),
        refused("write", "the entry contains another value than the request", |c| {
            let op = c.call(put("a", "1"));
            c.history.ops[op].request = put("a", "2");
        }),
        refused("write", "an entry precedes the request that it must belong to", |c| {
            let early = c.entry(entry(put("a", "1")));
            let op = c.send(put("a", "1"));
            c.respond_from(op, early);
        }),
        refused("write", "the member responds before it has applied the entry", |c| {
            let op = c.call(put("a", "1"));
            c.recorded(op).applied -= 1;
        }),
        refused("write", "the response contains a later revision than the entry made", |c| {
            let op = c.call(put("a", "1"));
            c.header(op).revision += 1;
        }),
        refused("write", "an entry belongs to no request", |c| {
            c.entry(entry(put("a", "1")));
        }),
        refused("write", "a refused entry belongs to no request", |c| {
            c.entry(entry(put_with("a", 5)));
        }),
        refused("write", "two acknowledged writes have one entry", |c| {
            let result = c.result_of(put("a", "1"));
            c.answer(put("a", "1"), result);
        }),
        refused("write", "a write is refused although its entry took effect", |c| {
            let op = c.call(put("a", "1"));
            c.recorded(op).result = Err(Status::LeaseNotFound);
        }),
        refused("write", "a put is refused for missing permission, but has no entry", |c| {
            c.refuse(put("a", "1"), Status::PermissionDenied);
        }),
        refused("write", "a malformed write is refused, but has an entry", |c| {
            c.commit_and_refuse(put("", "1"), Status::EmptyKey);
        }),
        valid("a write has an entry that was refused", |c| {
            c.call(put_with("a", 5));
        }),
    ]
}

fn responses() -> Vec<Steps> {
    vec![
        refused("write", "the response is from a later term than the entry", |c| {
            c.in_later_term(put("a", "1"));
        }),
        refused("write", "the response to a put lacks the previous value", |c| {
            c.call(put("a", "1"));
            let request = Request::Put(PutRequest { prev_kv: true, ..put_op("a", "2") });
            changed!(c, request, Response::Put(put) => put.prev_kv = None);
        })
        .for_clients(Some("blackbox_write")),
        refused("write", "the response to a transaction names the other branch", |c| {
            let request = txn(vec![RequestOp::Put(put_op("a", "1"))]);
            changed!(c, request, Response::Txn(txn) => txn.succeeded = false);
        }),
        refused("write", "an acknowledged write takes effect again", |c| {
            let op = c.call(put("a", "1"));
            c.commit(op);
        }),
    ]
}

/// Equal requests are told apart by the ids of their entries.
fn ids() -> Vec<Steps> {
    vec![
        valid("the later of two equal requests has the first entry", |c| {
            let (one, two) = (c.send(put("a", "1")), c.send(put("a", "1")));
            c.commit(two);
            c.commit(one);
            c.respond(one);
            c.respond(two);
        }),
        refused("write", "a request receives the result of an equal one", |c| {
            let (one, two) = (c.send(put("a", "1")), c.send(put("a", "1")));
            c.commit(one);
            let second = c.commit(two);
            c.respond_with(one, c.predicted(second));
        }),
        refused("write", "a write is refused for overload, but has an entry", |c| {
            c.commit_and_refuse(put("a", "1"), Status::TooManyRequests);
        }),
    ]
}

fn unanswered() -> Vec<Steps> {
    vec![
        valid("a write without a response took effect", |c| {
            c.send_and_commit(put("a", "1"));
        }),
        valid("the entry of a write without a response was refused", |c| {
            c.send_and_commit(put_with("a", 5));
        }),
        refused("write", "the entry of a write without a response precedes it", |c| {
            let early = c.entry(entry(put("a", "1")));
            let op = c.send(put("a", "1"));
            c.assign(op, early);
        }),
        refused("write", "the entry contains another value than the write without a response", |c| {
            let op = c.send(put("a", "1"));
            let other = c.entry(entry(put("a", "2")));
            c.assign(op, other);
        }),
        refused("write", "a write without a response took effect twice", |c| {
            let op = c.send_and_commit(put("a", "1"));
            c.commit(op);
        }),
        valid("a grant that names its id gets the entry with this id", |c| {
            let chosen = c.send(grant(0, 10));
            let named = c.send(grant(5, 10));
            c.commit(named);
            c.commit(chosen);
        }),
        valid("after a timeout, a write may have taken effect or not", |c| {
            c.commit_and_refuse(put("a", "1"), Status::Timeout);
            c.refuse(put("b", "1"), Status::Timeout);
        }),
        refused("write", "a write took effect although it was refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            c.commit_and_refuse(put("a", "1"), Status::NoSpace);
        }),
        valid("the entry of a write is refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            c.entry(ModelCommand::NoSpace(MemberId(1)));
            c.call(put("a", "1"));
        }),
    ]
}

fn logins() -> Vec<Steps> {
    vec![
        valid("a login is proposed again after a change of users", |c| {
            c.send(login("ann", "ann"));
            c.login_entry("ann", 1);
            c.login_entry("ann", 8);
        }),
        refused("write", "an entry creates a token without a login", |c| {
            c.login_entry("ann", 8);
        }),
        refused("write", "one login creates two tokens", |c| {
            c.send(login("ann", "ann"));
            c.login_entry("ann", 8);
            c.login_entry("ann", 8);
        }),
        refused("write", "the entry of a login names another user", |c| {
            c.send(login("root", "root"));
            c.login_entry("ann", 8);
        }),
    ]
}

/// An entry has no effect if its id is known, or if the same member has proposed an entry in a later run.
fn repeats() -> Vec<Steps> {
    vec![
        valid("an entry is repeated, and an equal write without a response took effect", |c| {
            c.call(put("a", "1"));
            let id = c.history.log.last().and_then(|entry| entry.id);
            let again = c.entry(ModelCommand::Nothing);
            (c.history.log[again].id, c.history.log[again].command) = (id, entry(put("a", "1")));
            c.send_and_commit(put("a", "1"));
        }),
        refused("write", "a repeated entry is acknowledged as another write", |c| {
            let first = c.send(put("a", "1"));
            let again = c.send(put("a", "1"));
            let first = c.commit(first);
            let repeat = c.commit(again);
            c.history.log[repeat].id = c.history.log[first].id;
            c.respond(again);
        }),
        refused("write", "an entry of an earlier run is acknowledged after one of a later run", |c| {
            c.start_run(0);
            c.call(put("a", "1"));
            c.run = 0;
            c.call(put("b", "1"));
        }),
    ]
}

fn leases() -> Vec<Steps> {
    vec![
        valid("a member chooses the id of a lease, and raises its TTL", |c| {
            c.call(grant(0, 1));
        }),
        refused("write", "a member chooses a negative id for a lease", |c| {
            let op = c.send(grant(0, 10));
            let granted = c.entry(entry(grant(-5, 10)));
            c.respond_from(op, granted);
        }),
        refused("write", "a lease has another id than requested", |c| {
            let op = c.send(grant(5, 10));
            let granted = c.entry(entry(grant(6, 10)));
            c.respond_from(op, granted);
        }),
        refused("write", "a lease has another TTL than requested", |c| {
            let op = c.send(grant(5, 10));
            let granted = c.entry(entry(grant(5, 11)));
            c.respond_from(op, granted);
        }),
        refused("write", "the response to a grant contains another id", |c| {
            let op = c.call(grant(5, 10));
            if let Response::LeaseGrant { id, .. } = c.response(op) {
                *id = LeaseId(6);
            }
        }),
    ]
}

fn digests() -> Vec<Steps> {
    vec![
        valid("the states after two entries have different hashes", |c| {
            c.digest(1, 1);
            c.digest(2, 2);
        }),
        refused("state_hash", "the state after one entry has two hashes", |c| {
            c.digest(1, 1);
            c.digest(1, 2);
        }),
    ]
}

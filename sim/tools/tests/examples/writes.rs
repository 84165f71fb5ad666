//! Writes and their log entries: `checks/history/matching.rs`, `checks/history/entry_matcher.rs`, `checks/history.rs`.

use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::request::{Credentials, PutRequest, Request, RequestOp, Response, Secret};
use holdfast_core::status::Status;
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let all = [entries(), responses(), order(), unanswered(), repeats(), leases(), digests()];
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
            c.answer(put("a", "1"), c.predicted(early));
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
            let op = c.call(put("a", "1"));
            let result = c.recorded(op).result.clone();
            c.answer(put("a", "1"), result);
        }),
        refused("write", "a write is refused although its entry took effect", |c| {
            let op = c.call(put("a", "1"));
            c.recorded(op).result = Err(Status::LeaseNotFound);
        }),
        refused("write", "a put is refused for missing permission, but has no entry", |c| {
            c.answer(put("a", "1"), Err(Status::PermissionDenied));
        }),
        refused("write", "a malformed write is refused, but has an entry", |c| {
            let op = c.send(put("", "1"));
            c.commit(op);
            c.respond_with(op, Err(Status::EmptyKey));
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

/// Without passwords and tokens, a member proposes requests in the order in which they arrive.
fn order() -> Vec<Steps> {
    vec![
        refused("write", "a member proposes a later request first", |c| {
            let (one, two) = (c.send(put("a", "1")), c.send(put("b", "1")));
            c.commit(two);
            c.commit(one);
            c.respond(one);
            c.respond(two);
        }),
        valid("a user with a password is proposed after a later request", |c| {
            let (one, two) = (c.send(add_user("bob")), c.send(put("b", "1")));
            c.commit(two);
            c.commit(one);
            c.respond(one);
            c.respond(two);
        }),
        valid("a request with a token is proposed after a later one", |c| {
            c.credentials = Credentials::Token(Secret::new("old"));
            let one = c.send(put("a", "1"));
            c.credentials = Credentials::None;
            let two = c.send(put("b", "1"));
            c.commit(two);
            c.commit(one);
            c.respond(one);
            c.respond(two);
        }),
        refused("write", "with passwords, two acknowledged writes have one entry", |c| {
            let op = c.call(add_user("bob"));
            let result = c.recorded(op).result.clone();
            c.answer(add_user("bob"), result);
        }),
        refused("write", "with passwords, an entry that took effect belongs to no request", |c| {
            c.call(add_user("bob"));
            c.entry(entry(put("a", "1")));
        }),
        valid("with passwords, a refused grant fits any refused entry", |c| {
            c.call(add_user("bob"));
            c.call(grant(5, 10));
            let chosen = c.send(grant(0, 10));
            let named = c.send(grant(5, 10));
            c.commit(named);
            c.entry(entry(grant(5, 10)));
            c.respond_with(chosen, Err(Status::LeaseExist));
            c.respond(named);
        }),
    ]
}

fn unanswered() -> Vec<Steps> {
    vec![
        valid("a write without a response took effect", |c| {
            let op = c.send(put("a", "1"));
            c.commit(op);
        }),
        valid("the entry of a write without a response was refused", |c| {
            let op = c.send(put_with("a", 5));
            c.commit(op);
        }),
        refused("write", "the entry of a write without a response precedes it", |c| {
            c.entry(entry(put("a", "1")));
            c.send(put("a", "1"));
        }),
        refused("write", "the entry contains another value than the write without a response", |c| {
            c.send(put("a", "1"));
            c.entry(entry(put("a", "2")));
        }),
        refused("write", "a write without a response took effect twice", |c| {
            let op = c.send(put("a", "1"));
            c.commit(op);
            c.commit(op);
        }),
        valid("a grant that names its id gets the entry with this id", |c| {
            let chosen = c.send(grant(0, 10));
            let named = c.send(grant(5, 10));
            c.commit(named);
            c.commit(chosen);
        }),
        valid("after a timeout, a write may have taken effect or not", |c| {
            let op = c.send(put("a", "1"));
            c.commit(op);
            c.respond_with(op, Err(Status::Timeout));
            c.answer(put("b", "1"), Err(Status::Timeout));
        }),
        refused("write", "a write took effect although it was refused for missing space", |c| {
            c.history.bounds.has_quota = true;
            let op = c.send(put("a", "1"));
            c.commit(op);
            c.respond_with(op, Err(Status::NoSpace));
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
            let op = c.send(put("a", "1"));
            c.commit(op);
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
            c.respond_with(op, c.predicted(granted));
        }),
        refused("write", "a lease has another id than requested", |c| {
            let op = c.send(grant(5, 10));
            let granted = c.entry(entry(grant(6, 10)));
            c.respond_with(op, c.predicted(granted));
        }),
        refused("write", "a lease has another TTL than requested", |c| {
            let op = c.send(grant(5, 10));
            let granted = c.entry(entry(grant(5, 11)));
            c.respond_with(op, c.predicted(granted));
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

//! Membership changes and leadership transfers: `checks/history/members.rs`.

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::request::{Request, Response};
use holdfast_sim::oracle::members::Change;
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let all = [changes(), unanswered(), promotions(), strict_checks(), refusals(), transfers()];
    play(Checker::Log, || ModelCluster::new(3), all)
}

const URL: &str = "http://new:2380";

fn add(url: &str, is_learner: bool) -> Request {
    Request::MemberAdd { peer_urls: vec![url.to_owned()], is_learner, unix_s: 1 }
}

fn update(id: u64, url: &str) -> Request {
    Request::MemberUpdate { id: MemberId(id), peer_urls: vec![url.to_owned()] }
}

fn remove(id: u64) -> Request {
    Request::MemberRemove { id: MemberId(id) }
}

fn promote(id: MemberId) -> Request {
    Request::MemberPromote { id }
}

/// Adds a learner. Returns its id.
fn learner(c: &mut ModelCluster) -> MemberId {
    let op = c.call(add(URL, true));
    match c.response(op) {
        Response::MemberAdd { member, .. } => member.id,
        other => panic!("{other:?} adds no member"),
    }
}

fn changes() -> Vec<Steps> {
    vec![
        valid("members are added, updated and removed", |c| {
            learner(c);
            c.call(update(2, "http://two:2380"));
            c.call(remove(3));
            c.call(remove(3));
        }),
        refused("members", "an acknowledged change has no entry", |c| {
            let op = c.call(update(2, URL));
            c.history.log.last_mut().expect("just added").command = ModelCommand::Nothing;
            c.history.proposals.retain(|_, known| *known != op);
        }),
        refused("members", "a change was not requested", |c| {
            c.entry(ModelCommand::Member(Change::Remove(MemberId(3))));
        }),
        refused("members", "a change was requested later", |c| {
            let entry = c.entry(ModelCommand::Member(Change::Remove(MemberId(3))));
            c.answer(remove(3), c.predicted(entry));
        }),
        refused("members", "two acknowledged changes have one entry", |c| {
            let result = c.result_of(update(2, URL));
            c.answer(update(2, URL), result);
        }),
        refused("members", "the entry contains another change than its request", |c| {
            let op = c.send_and_commit(update(2, URL));
            c.history.ops[op].request = update(3, URL);
        }),
        refused("members", "the member responds before it has applied the change", |c| {
            let op = c.call(update(2, URL));
            c.recorded(op).applied -= 1;
        }),
        valid("the entry of a change is repeated, and the change is requested again", |c| {
            c.call(update(2, URL));
            let last = c.history.log.last().expect("just added").clone();
            let again = c.entry(ModelCommand::Nothing);
            (c.history.log[again].id, c.history.log[again].command) = (last.id, last.command);
            c.call(update(2, URL));
        }),
    ]
}

fn unanswered() -> Vec<Steps> {
    vec![
        valid("a change without a response took effect", |c| {
            c.send_and_commit(remove(3));
        }),
        valid("after a timeout, a change may have taken effect", |c| {
            c.commit_and_refuse(remove(3), Status::Timeout);
        }),
        refused("members", "a change took effect although it was refused", |c| {
            c.commit_and_refuse(remove(3), Status::Unhealthy);
        }),
        refused("members", "a change took effect although the request is malformed", |c| {
            c.commit_and_refuse(update(2, "http://two"), Status::MemberBadUrls);
        }),
    ]
}

fn promotions() -> Vec<Steps> {
    vec![
        valid("a member forwards a promotion, and responds before it has applied the entry", |c| {
            let id = learner(c);
            c.run = 1;
            let op = c.send(promote(id));
            c.run = 0;
            let entry = c.entry(ModelCommand::Member(Change::Promote(id)));
            c.respond_with(op, c.predicted(entry));
            c.recorded(op).applied -= 1;
            c.header(op).raft_term = 0;
        }),
        valid("a forwarded promotion has two entries", |c| {
            let id = learner(c);
            c.call(promote(id));
            c.entry(ModelCommand::Member(Change::Promote(id)));
        }),
        refused("members", "a promotion was not requested", |c| {
            let id = learner(c);
            c.entry(ModelCommand::Member(Change::Promote(id)));
        }),
        refused("members", "only the promotion of another member was requested", |c| {
            let id = learner(c);
            c.call(promote(MemberId(2)));
            c.entry(ModelCommand::Member(Change::Promote(id)));
        }),
        refused("members", "a promotion was requested later", |c| {
            let id = learner(c);
            c.entry(ModelCommand::Member(Change::Promote(id)));
            c.send(promote(id));
        }),
        refused("members", "a removal has two entries", |c| {
            c.call(remove(3));
            c.entry(ModelCommand::Member(Change::Remove(MemberId(3))));
        }),
        refused("members", "the response to a promotion lacks a member", |c| {
            let id = learner(c);
            changed!(c, promote(id), Response::MemberPromote { members, .. } => members.pop());
        }),
        refused("members", "an initial member is not found", |c| {
            c.refuse(promote(MemberId(2)), Status::MemberNotFound);
        }),
        valid("a learner is not ready, or does not exist", |c| {
            let id = learner(c);
            c.refuse(promote(id), Status::LearnerNotReady);
            c.refuse(promote(MemberId(99)), Status::MemberNotFound);
        }),
    ]
}

fn add_two_voters(c: &mut ModelCluster) {
    c.call(add("http://d:2380", false));
    c.call(add("http://e:2380", false));
}

/// With the strict check, a voter is added only if enough voters have started. A new voter has not.
fn strict_checks() -> Vec<Steps> {
    vec![
        refused("strict", "a voter is removed although too few others have started", |c| {
            add_two_voters(c);
            c.call(remove(1));
        }),
        refused("strict", "a voter is added although too few others have started", |c| {
            for url in ["http://d:2380", "http://e:2380", "http://f:2380"] {
                c.call(add(url, false));
            }
        }),
        valid("without the strict check, any voter may be removed", |c| {
            c.history.bounds.strict_reconfig = false;
            add_two_voters(c);
            c.call(remove(1));
        }),
        valid("the strict check refuses a removal", |c| {
            add_two_voters(c);
            c.refuse(remove(1), Status::MemberNotEnoughStarted);
        }),
        refused("members", "the strict check refuses a removal although all voters have started", |c| {
            c.call(range("a"));
            c.refuse(remove(1), Status::MemberNotEnoughStarted);
        }),
        refused("members", "the strict check refuses a removal although it is off", |c| {
            c.history.bounds.strict_reconfig = false;
            add_two_voters(c);
            c.refuse(remove(1), Status::MemberNotEnoughStarted);
        }),
        refused("members", "a removal is refused for voters that started before the request", |c| {
            c.call(add("http://d:2380", false));
            let op = c.call(add("http://e:2380", false));
            let Response::MemberAdd { member, .. } = c.response(op) else { return };
            let id = member.id;
            c.publish(id);
            c.call(range("a"));
            c.refuse(remove(1), Status::MemberNotEnoughStarted);
        }),
        refused("members", "a removal is refused for voters that its member does not know yet", |c| {
            c.run = 1;
            c.call(range("a"));
            let applied = c.history.log.len() as u64;
            c.run = 0;
            add_two_voters(c);
            c.run = 1;
            let op = c.answer(remove(1), Err(Status::MemberNotEnoughStarted));
            c.recorded(op).applied = applied;
        }),
        valid("voters are disconnected", |c| c.refuse(remove(1), Status::Unhealthy)),
        refused("members", "voters are disconnected, but the strict check is off", |c| {
            c.history.bounds.strict_reconfig = false;
            c.refuse(remove(1), Status::Unhealthy);
        }),
        refused("members", "an update is refused for disconnected voters", |c| {
            c.refuse(update(2, URL), Status::Unhealthy);
        }),
    ]
}

fn refusals() -> Vec<Steps> {
    vec![
        valid("a peer URL is malformed", |c| {
            for url in ["two:2380", "http://two", "http://two:2380/x", "http://a:b:c"] {
                c.refuse(update(2, url), Status::MemberBadUrls);
            }
            c.refuse(Request::MemberUpdate { id: MemberId(2), peer_urls: vec![] }, Status::MemberBadUrls);
        }),
        refused("members", "a right peer URL is refused", |c| {
            c.refuse(update(2, URL), Status::MemberBadUrls);
        }),
        refused("members", "a malformed peer URL is refused for disconnected voters", |c| {
            c.refuse(add("http://two", false), Status::Unhealthy);
        }),
        refused(
            "members",
            "a member that does not exist is not found, but the log does not have the request",
            |c| {
                c.refuse(remove(99), Status::MemberNotFound);
            },
        ),
        refused("members", "a removal is refused because a learner is not ready", |c| {
            c.refuse(remove(3), Status::LearnerNotReady);
        }),
        refused("members", "a change is refused for missing space", |c| c.refuse(remove(3), Status::NoSpace)),
    ]
}

fn transfer(target: u64) -> Request {
    Request::MoveLeader { target: MemberId(target) }
}

fn transfers() -> Vec<Steps> {
    vec![
        valid("leadership is transferred", |c| {
            let op = c.send(transfer(2));
            c.elect_next(1);
            c.respond(op);
        }),
        refused("handover", "no other member became leader", |c| {
            c.call(transfer(2));
        }),
        refused("handover", "another member became leader", |c| {
            let op = c.send(transfer(2));
            c.elect_next(2);
            c.respond(op);
        }),
        refused("handover", "the target led only in an earlier term", |c| {
            c.elect_next(1);
            c.elect_next(0);
            c.call(transfer(2));
        }),
        refused("handover", "the target became leader after the response", |c| {
            c.call(transfer(2));
            c.elect_next(1);
        }),
        valid("the target leads already", |c| {
            c.call(transfer(1));
        }),
        valid("the target becomes leader in the turn of its own response", |c| {
            c.run = 1;
            let op = c.call(transfer(2));
            c.elect_next(1);
            let turn = c.history.ops[op].response.as_ref().map_or(0, |response| response.at.turn);
            c.history.leaderships.last_mut().expect("just elected").at.turn = turn;
        }),
        refused("handover", "the target becomes leader in a later turn than the response", |c| {
            c.run = 1;
            c.call(transfer(2));
            c.elect_next(1);
        }),
        refused("handover", "the target becomes leader in a turn of its own, after the response", |c| {
            let op = c.call(transfer(2));
            c.elect_next(1);
            let turn = c.history.ops[op].response.as_ref().map_or(0, |response| response.at.turn);
            c.history.leaderships.last_mut().expect("just elected").at.turn = turn;
        }),
        valid("the target is a learner", |c| {
            let id = learner(c);
            c.refuse(Request::MoveLeader { target: id }, Status::BadLeaderTransferee);
        }),
        refused("handover", "a voter is refused as the target", |c| {
            c.refuse(transfer(2), Status::BadLeaderTransferee);
        }),
        refused("handover", "a transfer is refused for no reason", |c| {
            c.refuse(transfer(2), Status::KeyNotFound);
        }),
        valid("a transfer is refused by a member without a leader", |c| {
            c.refuse(transfer(2), Status::Unhealthy);
            c.refuse(transfer(2), Status::NoLeader);
        }),
    ]
}

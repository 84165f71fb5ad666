//! Finds membership changes and leadership transfers in the log, and checks their refusals.
//!
//! Whether a proposer refuses a change depends on the members that it is connected to, which the history does not
//! contain. So a refusal is correct if it follows from some state that the proposer can have had, with some members
//! unreachable. A change that was proposed must be allowed in at least one of these states. The leader decides about
//! promotions, so their entries can come from another member than the one that received the request.

use std::collections::BTreeSet;

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::request::{Header, Request, Response};
use holdfast_scenarios::is_unknown;

use super::matching::{LogPositions, is_overload};
use super::progress::RunProgress;
use super::{AppliedLog, Checked, auth};
use crate::checks::Violation;
use crate::history::{History, LogEntry, Op, RecordedResponse};
use crate::oracle::members::{Change, MemberTable, change_of};
use crate::oracle::model::ModelCommand;

/// Whether a request changes the membership or transfers leadership. Reads of the member list do not count.
pub fn is_about_members(request: &Request) -> bool {
    matches!(request, Request::MoveLeader { .. } | Request::HandOver) || change_of(request, 0).is_some()
}

/// A request for a membership change.
struct MembershipRequest<'a> {
    /// Index into `History::ops`.
    op_index: usize,
    op: &'a Op,
    change: Change,
    /// Lower bound of what the member that checks the change had applied when the request arrived. For a promotion
    /// this is the leader, and it is unknown which member that was.
    floor: usize,
}

/// Finds the log position of each change that was carried out, or refused when its entry was applied.
pub fn find(
    history: &History,
    applied_log: &AppliedLog,
    positions: &mut LogPositions,
    checked: &mut Checked,
) -> Result<(), Violation> {
    let progress = RunProgress::of(history);
    let floor_of = |op: &Op| progress.applied_before(op.run, op.arrived.unwrap_or(op.call));
    let requests: Vec<MembershipRequest> = history
        .ops
        .iter()
        .enumerate()
        .filter_map(|(op_index, op)| {
            let change = change_of(&op.request, history.bounds.learners_max)?;
            let is_promotion = matches!(change, Change::Promote(_));
            let floor = if is_promotion { progress.initial } else { floor_of(op) };
            Some(MembershipRequest { op_index, op, change, floor })
        })
        .collect();
    check_owners(history, applied_log, &requests)?;

    for request in &requests {
        let own = own_entry(history, applied_log, request);
        positions[request.op_index] = own.map(|i| i + 1);
        let Some(response) = &request.op.response else { continue };
        if response
            .result
            .as_ref()
            .is_err_and(|status| leaves_result_open(*status) || (is_overload(*status) && own.is_none()))
        {
            continue;
        }

        checked.changes += 1;
        match entry_of_response(history, applied_log, request, response, own) {
            Some(i) => {
                // Several forwarded promotions may have the same refusal, but only one succeeds.
                if response.result.is_ok() {
                    positions[request.op_index] = Some(i + 1);
                }
                check_allowed(history, applied_log, request, response, i)?;
            }
            None => check_refusal(history, applied_log, request, response, own)?,
        }
    }

    history.ops.iter().try_for_each(|op| check_handover(history, applied_log, floor_of(op), op))
}

/// Whether a refusal leaves open if the change happened. `Unhealthy` and `NoSpace` are given before anything is
/// proposed.
fn leaves_result_open(status: Status) -> bool {
    is_unknown(status) && ![Status::Unhealthy, Status::NoSpace].contains(&status)
}

/// The entries (from 0) of requested changes, without repeats.
fn changes<'a>(
    history: &'a History,
    applied_log: &'a AppliedLog,
) -> impl Iterator<Item = (usize, &'a LogEntry)> {
    history.log.iter().enumerate().filter(|(i, entry)| {
        matches!(entry.command, ModelCommand::Member(_)) && entry.id.is_some() && !applied_log.repeats[*i]
    })
}

/// The entry that the member has proposed for this request of its client.
fn own_entry(history: &History, applied_log: &AppliedLog, request: &MembershipRequest<'_>) -> Option<usize> {
    changes(history, applied_log)
        .find(|(_, entry)| history.request_of(entry) == Some(request.op_index))
        .map(|(i, _)| i)
}

/// Whether an entry is that of this request. A leader does not know the client of a forwarded promotion, and may
/// receive it twice. So an entry without a client belongs to each equal promotion that has preceded it.
fn belongs_to(
    history: &History,
    applied_log: &AppliedLog,
    entry: &LogEntry,
    request: &MembershipRequest<'_>,
) -> bool {
    let is_promotion = matches!(request.change, Change::Promote(_));
    history.request_of(entry).map_or(is_promotion, |o| o == request.op_index)
        && matches!(&entry.command, ModelCommand::Member(change) if *change == request.change)
        && auth::may_be_from(&applied_log.model, request.op, entry)
}

/// The entry that explains the response. It must be `own` if there is one.
fn entry_of_response(
    history: &History,
    applied_log: &AppliedLog,
    request: &MembershipRequest<'_>,
    response: &RecordedResponse,
    own: Option<usize>,
) -> Option<usize> {
    let is_promotion = matches!(request.change, Change::Promote(_));
    // A member that forwards the leader's response need not have applied the entry.
    let applied_max = if is_promotion { response.committed } else { response.applied };
    let got = comparable(&response.result);

    let entries = changes(history, applied_log).filter(|(i, entry)| {
        own.is_none_or(|own| own == *i) && belongs_to(history, applied_log, entry, request)
    });
    entries.map(|(i, _)| i).take_while(|i| (*i as u64) < applied_max).find(|i| {
        let expected =
            applied_log.expected[*i].as_ref().expect("the model predicts a response for each change");
        comparable(&expected.result) == got
    })
}

/// A result without what the model cannot predict: a member that forwards the leader's response to a promotion replaces
/// the header by its own.
fn comparable(result: &Result<Response, Status>) -> Result<Response, Status> {
    match result {
        Ok(Response::MemberPromote { members, .. }) => {
            Ok(Response::MemberPromote { header: Header::default(), members: members.clone() })
        }
        other => other.clone(),
    }
}

/// A change that was proposed passed the strict reconfiguration check in some state that its proposer can have had.
fn check_allowed(
    history: &History,
    applied_log: &AppliedLog,
    request: &MembershipRequest<'_>,
    response: &RecordedResponse,
    i: usize,
) -> Result<(), Violation> {
    let mut member_tables = applied_log.model.member_tables_within(request.floor.min(i)..=i);
    if !history.bounds.strict_reconfig
        || member_tables.any(|member_table| !member_table.lacks_started_voters(&request.change))
    {
        return Ok(());
    }
    let what = format!("{:?} became entry {}, but too few members had started", request.op.request, i + 1);
    Err(Violation { check: "strict", rule: "enough-voters-started", what, at: response.at })
}

/// Checks a refusal that was given before anything was proposed. So the request must have no `own` entry.
fn check_refusal(
    history: &History,
    applied_log: &AppliedLog,
    request: &MembershipRequest<'_>,
    response: &RecordedResponse,
    own: Option<usize>,
) -> Result<(), Violation> {
    let MembershipRequest { change, floor, op, .. } = request;
    let is_promotion = matches!(change, Change::Promote(_));
    let end = (if is_promotion { response.committed } else { response.applied }) as usize;
    let end = end.min(applied_log.model.position());
    let holds_at_some_position = |condition: &dyn Fn(&MemberTable) -> bool| {
        applied_log.model.member_tables_within((*floor).min(end)..=end).any(condition)
    };
    let is_strict = history.bounds.strict_reconfig;
    let is_right = match &response.result {
        Ok(_) => false,
        Err(Status::MemberBadUrls) => has_bad_urls(change),
        Err(Status::MemberNotEnoughStarted) => {
            is_strict && holds_at_some_position(&|member_table| member_table.lacks_started_voters(change))
        }
        Err(Status::Unhealthy) => {
            is_strict && holds_at_some_position(&|member_table| member_table.may_be_unhealthy(change))
        }
        Err(Status::LearnerNotReady) => is_promotion,
        Err(Status::NotCapable) => history.follows_etcd_at((*floor).min(end)),
        Err(Status::MemberNotFound) => {
            is_promotion && holds_at_some_position(&|member_table| member_table.get(change.id()).is_none())
        }
        // The world itself checks whether the member was a learner at that time.
        Err(Status::NotSupportedForLearner) => true,
        Err(_) => false,
    };
    if is_right && own.is_none() && !(has_bad_urls(change) && response.result == Err(Status::Unhealthy)) {
        return Ok(());
    }
    let what = format!(
        "the response to {:?} is {:?}, which neither its entry ({:?}) nor a rule explains",
        op.request,
        response.result,
        own.map(|i| i + 1)
    );
    Err(Violation { check: "members", rule: "change-response", what, at: response.at })
}

/// Whether peer URLs are invalid. They need the scheme http or https, a host and a port, and nothing else. The workload
/// never uses unix sockets.
fn has_bad_urls(change: &Change) -> bool {
    let (Change::Add { peer_urls, .. } | Change::Update { peer_urls, .. }) = change else { return false };
    let is_good = |url: &String| {
        let Some((scheme, rest)) = url.split_once(':') else { return false };
        let address = rest.strip_prefix("//").and_then(|address| address.rsplit_once(':'));
        let is_valid = |(host, port): (&str, &str)| {
            let is_ipv6 = host.starts_with('[') && host.ends_with(']');
            (is_ipv6 || !host.contains([':', '[', ']', ' ', '/'])) && port.parse::<u16>().is_ok()
        };
        matches!(scheme, "unix" | "unixs")
            || (matches!(scheme, "http" | "https") && address.is_some_and(is_valid))
    };
    peer_urls.is_empty() || !peer_urls.iter().all(is_good)
}

/// Every membership change in the log was requested, except for those that the log begins with.
fn check_owners(
    history: &History,
    applied_log: &AppliedLog,
    requests: &[MembershipRequest<'_>],
) -> Result<(), Violation> {
    let mut owners = BTreeSet::new();
    for (i, entry) in changes(history, applied_log) {
        let is_first = history.request_of(entry).is_none_or(|o| owners.insert(o));
        if !is_first || !requests.iter().any(|request| belongs_to(history, applied_log, entry, request)) {
            let what = format!(
                "entry {} belongs to no request, or to one that has another: {:?}",
                i + 1,
                entry.command
            );
            return Err(Violation { check: "members", rule: "change-has-request", what, at: entry.seen });
        }
    }
    Ok(())
}

/// A leadership transfer succeeds only if `target`, a voter, became leader in a later term.
fn check_handover(
    history: &History,
    applied_log: &AppliedLog,
    floor: usize,
    op: &Op,
) -> Result<(), Violation> {
    let (Request::MoveLeader { target }, Some(response)) = (&op.request, &op.response) else { return Ok(()) };
    let end = (response.applied as usize).min(applied_log.model.position());
    let mut member_tables = applied_log.model.member_tables_within(floor.min(end)..=end);
    let is_right = match response.result {
        Ok(Response::MoveLeader) => leads_later(history, *target, op, response),
        Err(Status::BadLeaderTransferee) => {
            member_tables.any(|member_table| !member_table.voters().any(|id| id == *target))
        }
        Err(Status::NotLeader | Status::TimeoutLeaderTransfer | Status::NotSupportedForLearner) => true,
        Err(status) => {
            leaves_result_open(status) || matches!(status, Status::Unhealthy | Status::DiskStalled)
        }
        Ok(_) => false,
    };
    if is_right {
        Ok(())
    } else {
        let what = format!("the response to {:?} is {:?}", op.request, response.result);
        Err(Violation { check: "handover", rule: "transfer-response", what, at: response.at })
    }
}

fn leads_later(history: &History, target: MemberId, op: &Op, response: &RecordedResponse) -> bool {
    let arrived = op.arrived.unwrap_or(op.call);
    let of_run = history.leaderships.iter().filter(|leadership| leadership.run == op.run);
    let own = of_run.filter(|leadership| leadership.at.seq < arrived.seq).map(|l| l.term).max();
    // A member may have known of an election in the same turn, before it sent the response.
    let known = history.leaderships.iter().filter(|leadership| {
        let is_same_turn = leadership.run == op.run && leadership.at.turn == response.at.turn;
        leadership.at.seq < response.at.seq || is_same_turn
    });
    let is_own = history.ids.get(op.member) == Some(&target);
    // A member may win an election and lose its leadership within one turn. That term then has no known leader.
    let terms: BTreeSet<u64> = known.clone().map(|leadership| leadership.term).collect();
    let lacks_leader = terms.last().is_some_and(|last| (2..*last).any(|term| !terms.contains(&term)));
    // A process that is killed in the turn of its election has no known leadership either.
    let is_killed = history.runs[op.run].until.is_some_and(|until| until.turn == response.at.turn);
    (is_own && is_killed)
        || (is_own && lacks_leader && arrived.turn == response.at.turn)
        || known.filter(|leadership| leadership.member == target).any(|l| is_own || Some(l.term) > own)
}

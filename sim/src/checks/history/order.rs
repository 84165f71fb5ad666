//! Checks real time: a request sees everything that was acknowledged before it was sent. Also checks the content of
//! each read.

use std::ops::RangeInclusive;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::internal::changes::ChangesQuery;
use holdfast_core::request::{AuthRequest, Header, RangeRequest, Request, RequestOp, Response};
use holdfast_scenarios::is_unknown;

use super::backup::{backup_fits, history_fits, history_refusal};
use super::hashes::{Formula, Formulas};
use super::matching::{LogPositions, goes_through_log, is_overload};
use super::members::is_about_members;
use super::{AppliedLog, Checked, auth};
use crate::checks::{Violation, broken};
use crate::describe;
use crate::history::{History, Op, RecordedResponse, StreamMessage};
use crate::oracle::auth::EntryUser;
use crate::oracle::hash::hash_of;
use crate::oracle::model::{Model, View, needs_space};
use crate::oracle::refuse::static_refusal;

/// The position of a response that shows nothing of the state.
const NO_POSITION: usize = 0;

/// What happens to a request, in the order of the simulated world.
enum Event {
    Call(usize),
    Return(usize),
    /// A watch stream of a member's run (first field) delivers a message that shows a log position (second field).
    Delivered(usize, usize),
}

/// Visits all calls and responses in order. The *floor* of a request is the latest log position that any response
/// before its call had shown: the request must take effect there or later. Each read gets the first position that fits.
/// That is the best choice for all later requests, because their floors can only rise.
pub fn check(
    history: &History,
    applied_log: &AppliedLog,
    positions: &LogPositions,
    checked: &mut Checked,
) -> Result<Floors, Violation> {
    let mut events = Vec::with_capacity(2 * history.ops.len());
    for (o, op) in history.ops.iter().enumerate() {
        events.push((op.call.seq, Event::Call(o)));
        if let Some(response) = &op.response {
            events.push((response.at.seq, Event::Return(o)));
        }
    }
    for stream in &history.streams {
        for (at, message) in &stream.messages {
            if let StreamMessage::Delivered(response, _) = message
                && let Some((position, _)) = applied_log.model.positions_of(response.revision)
            {
                events.push((at.seq, Event::Delivered(stream.run, position)));
            }
        }
    }
    events.sort_by_key(|(seq, _)| *seq);
    let mut floors = vec![0; history.ops.len()];
    let mut own_floors = vec![0; history.ops.len()];
    let mut latest_shown = 0;
    // A local read need not see what other members responded, but it must see what its own run of the member did.
    let mut reached_by_run = vec![0; history.runs.len()];
    let mut hashes = std::collections::BTreeMap::new();
    let formulas = Formulas::of(history);
    for (_, event) in events {
        match event {
            Event::Call(o) => {
                let op = &history.ops[o];
                own_floors[o] = reached_by_run[op.run];
                floors[o] = if is_local(&op.request) { own_floors[o] } else { latest_shown };
                check_after(history, positions, o, latest_shown)?;
            }
            // What a watch delivered is committed, so every later request must see it.
            Event::Delivered(run, position) => {
                latest_shown = latest_shown.max(position);
                reached_by_run[run] = reached_by_run[run].max(position);
            }
            Event::Return(o) => {
                let op = &history.ops[o];
                let response = op.response.as_ref().expect("the event is a response");
                let position = match positions[o] {
                    // An indefinite response acknowledges nothing.
                    Some(_) if response.result.as_ref().is_err_and(|status| is_unknown(*status)) => {
                        NO_POSITION
                    }
                    Some(position) => position,
                    None => {
                        let floor = Floor { all: floors[o], own: own_floors[o] };
                        position_of_read(history, applied_log, op, response, floor, checked)?
                    }
                };
                let own = position_shown(applied_log, op, response, position);
                latest_shown = latest_shown.max(position).max(own);
                reached_by_run[op.run] = reached_by_run[op.run].max(own);
                check_hash(op, response, formulas.of_response(op), &applied_log.model, &mut hashes)?;
            }
        }
    }
    Ok(Floors { all: floors, own: own_floors })
}

/// For each request, the latest log position that any member had shown when it was sent, and the latest that the
/// receiving run of a member had shown.
pub struct Floors {
    pub all: Vec<usize>,
    pub own: Vec<usize>,
}

/// The log position that a response shows of the member's own state. If the leader responded about a lease or a
/// promotion, the member that forwards the response may not have applied that position: only the header is its own.
fn position_shown(applied_log: &AppliedLog, op: &Op, response: &RecordedResponse, position: usize) -> usize {
    if matches!(op.request, Request::MemberPromote { .. }) {
        return NO_POSITION;
    }
    if !needs_leader(&op.request) {
        return position;
    }
    let own = response.revision().and_then(|revision| applied_log.model.positions_of(revision));
    own.map_or(NO_POSITION, |(first, _)| first)
}

/// The earliest log position at which a request may take effect.
#[derive(Clone, Copy)]
struct Floor {
    /// For the request itself.
    all: usize,
    /// What the responding run of the member had already shown.
    own: usize,
}

/// Whether only the leader can respond, so that other members forward the request.
fn needs_leader(request: &Request) -> bool {
    matches!(request, Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. })
}

/// Whether a member responds from its own state without contacting others: serializable reads, transactions with
/// serializable reads only, and transactions without operations.
pub fn is_local(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => {
            let mut ops = txn.success.iter().chain(&txn.failure);
            ops.all(|op| matches!(op, RequestOp::Range(range) if range.serializable))
        }
        Request::LeaseLeases
        | Request::Status
        | Request::Hash
        | Request::HashKv { .. }
        | Request::Backup
        | Request::BackupHistory(_)
        | Request::Defragment => true,
        Request::MemberList { linearizable } => !linearizable,
        Request::Changes(query) => !matches!(
            **query,
            ChangesQuery::Trail { .. } | ChangesQuery::Stamps { is_linearizable: true, .. }
        ),
        _ => false,
    }
}

/// A write, with or without a response, takes effect after everything that was acknowledged before it was sent.
fn check_after(history: &History, positions: &LogPositions, o: usize, floor: usize) -> Result<(), Violation> {
    match positions[o] {
        Some(position) if position <= floor => {
            let op = &history.ops[o];
            let what = format!(
                "{} executed {} as entry {position}, but entry {floor} had been acknowledged before the request",
                history.names.of(op.member),
                describe::request(&op.request)
            );
            Err(Violation { check: "real_time", rule: "write-after-acknowledged", what, at: op.call })
        }
        _ => Ok(()),
    }
}

/// Finds the position of a request without a log entry. Refusals of invalid requests and for overload have no position.
fn position_of_read(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    response: &RecordedResponse,
    floor: Floor,
    checked: &mut Checked,
) -> Result<usize, Violation> {
    // `cluster/downgrades.rs` checks the responses about downgrades.
    let is_downgrade = matches!(op.request, Request::Downgrade { .. });
    if is_about_members(&op.request) || is_downgrade || response.result == Err(Status::NotSupportedForLearner)
    {
        return Ok(NO_POSITION);
    }
    if let Some(position) = position_of_refused(history, applied_log, op, response, floor, checked) {
        return position;
    }
    checked.reads += 1;
    let last = applied_log.model.position().min(response.applied as usize);
    if needs_leader(&op.request) {
        return position_of_query(applied_log, op, response, floor, last);
    }
    let (low, high) = match response.revision() {
        // A response without a revision in its header may be from any position.
        None | Some(0) => (floor.all, last),
        Some(revision) => match applied_log.model.positions_of(revision) {
            Some((first, end)) => (first.max(floor.all), end.min(last)),
            None => (1, 0),
        },
    };
    let position = (low..=high).find(|position| {
        has_permission(&applied_log.model, *position, op, floor.all)
            && fits(&applied_log.model, *position, op, &response.result)
    });
    position.ok_or_else(|| wrong_read(history, &applied_log.model, op, response, floor.all, low..=high))
}

fn wrong_read(
    history: &History,
    model: &Model,
    op: &Op,
    response: &RecordedResponse,
    floor: usize,
    span: RangeInclusive<usize>,
) -> Violation {
    let request = describe::request(&op.request);
    let actual = describe::response(&response.result);
    let last = model.position().min(response.applied as usize);
    let broken = if floor > last {
        broken!(
            "read-after-acknowledged",
            "{} answers {request} with entry {last} applied, but entry {floor} had been acknowledged",
            history.names.of(op.member)
        )
    } else if span.is_empty() {
        let now = model.at(floor).revision();
        let at = response.revision().unwrap_or_default();
        broken!(
            "revision-of-read",
            "{} answers {request} at revision {at}: {actual}; but revision {now} had been acknowledged",
            history.names.of(op.member)
        )
    } else {
        let expected = expected_response(&model.at(*span.start()), op);
        broken!(
            "read-matches-model",
            "the response to {:?} is {:?}, must be {expected}",
            op.request,
            response.result
        )
    };
    broken.into_violation("read", response.at)
}

/// The position of a request that is, or must be, refused: as invalid, for overload, or for missing permission. `None`:
/// it is none of these.
fn position_of_refused(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    response: &RecordedResponse,
    floor: Floor,
    checked: &mut Checked,
) -> Option<Result<usize, Violation>> {
    if let Some(status) = static_refusal(&op.request, history.bounds.txn_ops_max) {
        checked.refusals += 1;
        return Some(match response.result {
            Err(actual) if actual == status => Ok(NO_POSITION),
            // A client without permission gets that refusal instead of the one for a TTL that is too large.
            Err(actual) if status == Status::LeaseTtlTooLarge && auth::is_refusal(actual) => {
                position_of_refusal(history, applied_log, op, response, floor)
            }
            // The quota is checked before the request is validated.
            Err(Status::NoSpace) if may_be_unknown(history, op, Status::NoSpace) => Ok(NO_POSITION),
            ref actual => {
                let what = format!("{:?} must be refused with {status:?}, not {actual:?}", op.request);
                Err(Violation { check: "refusal", rule: "invalid-request-refused", what, at: response.at })
            }
        });
    }
    let Err(status) = &response.result else { return None };
    if is_overload(*status) || (is_unknown(*status) && may_be_unknown(history, op, *status)) {
        return Some(Ok(NO_POSITION));
    }
    if auth::is_refusal(*status) {
        checked.refusals += 1;
        return Some(position_of_refusal(history, applied_log, op, response, floor));
    }
    None
}

/// Whether the client has permission at a log position. The member has read its credentials at `own_floor` or later.
fn has_permission(model: &Model, position: usize, op: &Op, own_floor: usize) -> bool {
    let is_enabled_at = |position: usize| model.accounts_at(position).is_enabled;
    // Credentials are not checked while auth is off, and some requests need no permission.
    let is_public = || model.at(position).refusal(&EntryUser::default(), &op.request).is_none();
    !is_enabled_at(position)
        || (is_public() && (own_floor..=position).any(|position| !is_enabled_at(position)))
        || (auth::may_be_known(model, &op.credentials, own_floor)
            && auth::refusal_at(model, position, &op.credentials, &op.request).is_none())
}

/// Finds a log position for a refusal for missing permission, between what the member must have seen and what it can
/// have seen.
fn position_of_refusal(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    response: &RecordedResponse,
    floor: Floor,
) -> Result<usize, Violation> {
    let model = &applied_log.model;
    let status = response.result.as_ref().expect_err("a refusal");
    let is_login = matches!(op.request, Request::Auth(AuthRequest::Authenticate { .. }));
    // For requests that it does not propose, and for all tokens, a member checks its own state.
    let is_own = (goes_through_log(&op.request) && !is_login) || *status == Status::InvalidAuthToken;
    // etcd's leader does not learn the user of these, so its followers check their own state too.
    let is_for_lease = matches!(op.request, Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. });
    let is_for_etcd = is_for_lease && history.follows_etcd_at(floor.own);
    let low = if is_own || is_for_etcd { floor.own } else { floor.all };
    let high = if needs_leader(&op.request) {
        model.position().min(response.committed as usize)
    } else {
        model.position().min(response.applied as usize)
    };
    // A member that serves a read itself finds the user after it has caught up.
    let is_identified_late = *status == Status::UserEmpty && !is_own && !needs_leader(&op.request);
    let identified_from = if is_identified_late { floor.all } else { floor.own };
    let position = auth::position_of_refusal(model, op, *status, low..=high, identified_from);
    position.ok_or_else(|| {
        let what = format!(
            "{:?} by {:?} was refused with {status:?}, which is wrong at all entries from {low} to {high}",
            op.request, op.credentials
        );
        Violation { check: "permission", rule: "denial-has-cause", what, at: response.at }
    })
}

/// Finds the position of a read of a lease: between what was acknowledged when it was sent and what was committed at
/// the response. The header is from the member that forwards the response.
fn position_of_query(
    applied_log: &AppliedLog,
    op: &Op,
    response: &RecordedResponse,
    floor: Floor,
    last: usize,
) -> Result<usize, Violation> {
    let model = &applied_log.model;
    let end = model.position().min(response.committed as usize);
    let header_fits = |header: &Header| {
        let positions = model.positions_of(header.revision);
        positions.is_some_and(|(first, end)| {
            (first.max(floor.own)..=end.min(last)).any(|position| model.at(position).header() == *header)
        })
    };
    let position = match (&op.request, &response.result) {
        (Request::LeaseKeepAlive { id }, Ok(Response::LeaseKeepAlive { header, id: answered, ttl })) => {
            let is_correct_at = |position: &usize| {
                *ttl == model.at(*position).lease(*id).unwrap_or(0)
                    && has_permission(model, *position, op, floor.own)
            };
            let is_consistent = id == answered && header_fits(header);
            is_consistent.then(|| (floor.all..=end).find(is_correct_at)).flatten()
        }
        (Request::LeaseTimeToLive { id, .. }, Ok(actual @ Response::LeaseTimeToLive { header, .. })) => {
            let has_permission =
                (floor.all..=end).any(|position| has_permission(model, position, op, floor.own));
            let is_right = header_fits(header)
                && has_permission
                && time_to_live_fits(model, floor.all..=end, *id, op, actual);
            is_right.then_some(floor.all)
        }
        _ => None,
    };
    position.ok_or_else(|| {
        let expected = expected_response(&model.at(floor.all.min(end)), op);
        let what = format!(
            "the response to {:?} is {:?}, must be similar to {expected}",
            op.request, response.result
        );
        Violation { check: "read", rule: "lease-response", what, at: response.at }
    })
}

/// NOSPACE is allowed only as a response to writes, and only if the run has a quota.
fn may_be_unknown(history: &History, op: &Op, status: Status) -> bool {
    status != Status::NoSpace || (history.bounds.has_quota && needs_space(&op.request))
}

/// Whether the response `actual` is correct at this log position.
fn fits(model: &Model, position: usize, op: &Op, actual: &Result<Response, Status>) -> bool {
    let view = &model.at(position);
    match (&op.request, actual) {
        (Request::Range(request), _) => view.range(request).agrees(&op.request, actual),
        (Request::Txn(request), _) => view.read_txn(request).agrees(&op.request, actual),
        (Request::LeaseLeases, Ok(Response::LeaseLeases { header, ids })) => {
            let mut ids = ids.clone();
            ids.sort();
            *header == view.header() && ids == view.leases()
        }
        (Request::HashKv { revision }, Err(status)) => hash_refusal(view, *revision) == Some(*status),
        (
            Request::HashKv { revision },
            Ok(Response::HashKv { header, hash_revision, compact_revision, .. }),
        ) => {
            let expected_revision = if *revision == 0 { view.revision() } else { *revision };
            // A member keeps the hash of a revision that it compacted at, so it can return it after the revision has
            // become unreadable.
            let is_known = hash_refusal(view, *revision).is_none() || view.was_compacted_at(*revision);
            *header == view.header()
                && *hash_revision == expected_revision
                && is_known
                && view.was_compacted_at(*compact_revision)
        }
        (Request::Hash, Ok(Response::Hash { header, .. })) => *header == view.header(),
        (Request::Status, Ok(Response::Status(status))) => {
            status.header == view.header() && status.raft_applied_index == view.position as u64
        }
        (Request::MemberList { .. }, Ok(Response::MemberList { header, members })) => {
            *header == Header { revision: 0, ..view.header() } && *members == view.member_table().list()
        }
        (Request::AlarmList { .. }, Ok(Response::AlarmList { header, alarms })) => {
            *header == view.header() && alarms.iter().eq(view.alarms())
        }
        (Request::Backup, Ok(Response::Backup { header, backup })) => {
            *header == view.header() && backup_fits(view, backup)
        }
        (Request::BackupHistory(request), Err(status)) => history_refusal(view, request) == Some(*status),
        (Request::BackupHistory(request), Ok(Response::BackupHistory(chunk))) => {
            history_refusal(view, request).is_none() && history_fits(model, request, chunk)
        }
        // The model has no times. `small::times` judges the answer.
        (Request::Changes(_), Ok(Response::Changes { header, .. })) => *header == view.header(),
        (Request::Defragment, actual) => actual.is_ok(),
        (Request::Auth(_), Ok(actual)) => auth::query_response_fits(model, position, op, actual),
        _ => false,
    }
}

/// The refusal of a request for the hash of a revision, if it must be refused.
fn hash_refusal(view: &View<'_>, revision: i64) -> Option<Status> {
    if revision > view.revision() {
        Some(Status::FutureRev)
    } else if revision > 0 && revision < view.compact_revision() {
        Some(Status::Compacted)
    } else {
        None
    }
}

/// Checks the keys of a lease. They are collected while other clients write: each key must be attached to the lease at
/// some position of the response's span, and a key that is attached throughout must be included.
fn time_to_live_fits(
    model: &Model,
    span: RangeInclusive<usize>,
    lease_id: LeaseId,
    op: &Op,
    actual: &Response,
) -> bool {
    let Response::LeaseTimeToLive { id, ttl, granted_ttl, keys, .. } = actual else { return false };
    let keys_requested = matches!(op.request, Request::LeaseTimeToLive { keys: true, .. });
    let is_duplicate = |at: usize| keys[..at].contains(&keys[at]);
    if *id != lease_id || (!keys_requested && !keys.is_empty()) || (1..keys.len()).any(is_duplicate) {
        return false;
    }
    let has_expired = |position: usize| model.at(position).lease(lease_id).is_none();
    if (*ttl, *granted_ttl, keys.len()) == (-1, 0, 0) {
        return span.clone().any(has_expired);
    }
    let attached: Vec<Vec<Bytes>> =
        span.clone().map(|position| model.at(position).keys_of_lease(lease_id)).collect();
    let is_attached = |key: &Bytes| attached.iter().any(|at| at.contains(key));
    let is_complete =
        attached[0].iter().all(|key| keys.contains(key) || attached.iter().any(|at| !at.contains(key)));
    // The client may read each key that it received.
    let is_readable = |key: &Bytes| {
        let request = Request::Range(RangeRequest { key: key.clone(), ..RangeRequest::default() });
        span.clone().any(|position| auth::refusal_at(model, position, &op.credentials, &request).is_none())
    };
    keys.iter().all(is_readable)
        && span.clone().any(|position| model.at(position).lease(lease_id) == Some(*granted_ttl))
        && (!keys_requested || (keys.iter().all(is_attached) && is_complete))
}

fn expected_response(view: &View<'_>, op: &Op) -> String {
    match &op.request {
        Request::Range(request) => format!("{:?}", view.range(request).result),
        Request::Txn(request) => format!("{:?}", view.read_txn(request).result),
        Request::LeaseKeepAlive { id } | Request::LeaseTimeToLive { id, .. } => {
            format!(
                "at {:?} with TTL {:?}, keys {:?}",
                view.header(),
                view.lease(*id),
                view.keys_of_lease(*id)
            )
        }
        Request::LeaseLeases => format!("at {:?} {:?}", view.header(), view.leases()),
        Request::MemberList { .. } => format!("at {:?} {:?}", view.header(), view.member_table().list()),
        _ => format!("at {:?}, compacted {}", view.header(), view.compact_revision()),
    }
}

/// HashKV returns the same number for one revision, compact revision and formula, from every member at any time.
/// With the formula of etcd, the model predicts that number.
fn check_hash(
    op: &Op,
    response: &RecordedResponse,
    formula: Formula,
    model: &Model,
    hashes: &mut std::collections::BTreeMap<(i64, i64, Formula), u32>,
) -> Result<(), Violation> {
    let Ok(Response::HashKv { hash, compact_revision, hash_revision, .. }) = &response.result else {
        return Ok(());
    };
    // As in etcd, a compaction at a revision without keys changes the hash of that revision.
    let changes = formula == Formula::Etcd
        && model.now().was_compacted_at(*hash_revision)
        && !model.has_keys_at(*hash_revision);
    let formula = if changes { Formula::Either(op.call) } else { formula };
    // A member keeps the hash of a compaction, which it may have computed with the earlier formula.
    let is_predicted = formula == Formula::Etcd && !model.now().was_compacted_at(*hash_revision);
    let predicted = || is_predicted.then(|| hash_of(&model.store, *hash_revision, *compact_revision))?;
    let known = *hashes
        .entry((*hash_revision, *compact_revision, formula))
        .or_insert_with(|| predicted().unwrap_or(*hash));
    if known == *hash {
        return Ok(());
    }
    let what =
        format!("the response to {:?} is {:?}, but the hash must be {known}", op.request, response.result);
    Err(Violation { check: "hash_kv", rule: "predicted-hash", what, at: response.at })
}

//! What a history implies before the search for an order: the call that made each revision, when each revision was
//! seen, and what must be true of a revision when it is made.

use std::collections::BTreeMap;

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{LeaseGrantRequest, Request, RequestOp, Response, ResponseOp};
use holdfast_scenarios::is_unknown;

use super::Conflict;
use super::facts::Facts;
use super::history::{Call, ClientHistory, StreamMessage, Time};
use super::response::is_wrong_refusal;
use super::watch::{self, ObservedWatch};
use crate::checks::history::matching::{goes_through_log, is_overload};
use crate::checks::history::order::is_local;
use crate::oracle::model::{is_read_only, needs_space};
use crate::oracle::refuse::static_refusal;

/// Precision of a member's clock: a tick, and the turn that handles it.
const CLOCK_PRECISION_NS: f64 = 1e6;
const SECOND_NS: f64 = 1e9;

/// The effect of a call on the database, if its response is correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// No effect: reads, refusals, and writes that found nothing to change.
    NoEffect,
    /// It makes the revision in its response.
    Write,
    /// It changes something that has no revision. A lease revoke may also make the revision in its response.
    Unversioned,
}

/// A call that has a position in the order.
#[derive(Clone, Copy, Debug)]
pub struct Op {
    /// Index into `ClientHistory::calls`.
    pub call: usize,
    pub from: Time,
    /// `Time::NEVER` if the result is unknown. Such a call may be left out of the order.
    pub until: Time,
    /// The revision of the database right after this call.
    pub exact: Option<i64>,
    /// The latest revision that any client had seen before the call was sent.
    pub floor: i64,
    pub class: Class,
}

/// Everything known about the leases with one id.
#[derive(Clone, Debug, Default)]
pub struct Lease {
    /// Required calls that granted a lease, and optional ones that may have done so.
    pub grants: Vec<usize>,
    pub unknown_grants: Vec<usize>,
    /// Required calls that found a lease.
    pub proofs: Vec<usize>,
    /// The latest revision at which a key was seen attached to a lease.
    pub attached: i64,
    /// If there was exactly one grant: required calls that renewed the lease, and the end that each response
    /// guaranteed, in ns.
    pub renewals: Vec<(usize, u64)>,
}

/// A history with its constraints.
pub struct Constraints<'a> {
    pub history: &'a ClientHistory,
    /// Calls with a response that have a position in the order, sorted by `from`.
    pub required: Vec<Op>,
    /// Writes that may or may not have happened, sorted by `from`.
    pub optional: Vec<Op>,
    /// The required call that made each revision. Revisions of unknown calls are missing.
    pub makers: BTreeMap<i64, usize>,
    /// The earliest time at which a client had seen a revision or a later one. The index is the revision.
    pub seen_by: Vec<Time>,
    /// Reads by the revision whose keys they show. They are checked when that revision is made, wherever they are in
    /// the order.
    pub shown: BTreeMap<i64, Vec<usize>>,
    pub facts: Facts,
    /// For each revision, how many required calls leave the database at it.
    pub due: BTreeMap<i64, u64>,
    pub watched: Vec<ObservedWatch>,
    pub leases: BTreeMap<LeaseId, Lease>,
    /// Compactions that may have happened: their revision, and when they were requested.
    pub compactions: Vec<(i64, Time)>,
}

impl<'a> Constraints<'a> {
    /// Derives the constraints of a history. Errors: a contradiction that exists in every order.
    pub fn of(history: &'a ClientHistory) -> Result<Constraints<'a>, Conflict> {
        let compactions = compactions(history);
        let watched = watch::check_streams(history, &compactions)?;
        let observations = Observations::of(history);
        let mut constraints = Constraints {
            history,
            required: Vec::new(),
            optional: Vec::new(),
            makers: BTreeMap::new(),
            seen_by: Vec::new(),
            shown: BTreeMap::new(),
            facts: Facts::default(),
            due: BTreeMap::new(),
            watched,
            leases: BTreeMap::new(),
            compactions,
        };
        for call in 0..history.calls.len() {
            constraints.classify(call, &observations)?;
        }
        constraints.required.sort_by_key(|op| op.from);
        constraints.optional.sort_by_key(|op| op.from);
        constraints.find_makers()?;
        constraints.fill_seen_by(&observations)?;
        constraints.facts = Facts::of(history);
        constraints.find_leases();
        check_hashes(history, &constraints.compactions)?;
        Ok(constraints)
    }

    /// The latest revision that any client saw.
    pub fn newest(&self) -> i64 {
        self.seen_by.len() as i64 - 1
    }

    /// Classifies one call: refused as invalid, local read, required in the order, optional in the order, or
    /// irrelevant.
    fn classify(&mut self, index: usize, observations: &Observations) -> Result<(), Conflict> {
        let call = &self.history.calls[index];
        let bounds = &self.history.bounds;
        let result = call.response.as_ref().map(|response| &response.result);
        if let Some(status) = static_refusal(&call.request, bounds.txn_ops_max) {
            return match result {
                Some(Err(got)) if *got == status || implies_nothing(*got) => Ok(()),
                None => Ok(()),
                Some(got) => {
                    let what = format!("{:?} must be refused {status:?}: {got:?}", call.request);
                    Err(Conflict::of("blackbox_form", what, [index]))
                }
            };
        }
        if result == Some(&Err(Status::NoSpace)) {
            check_space(call, index, bounds.has_quota)?;
        }
        let is_write = goes_through_log(&call.request);
        let response = match &call.response {
            Some(response) if !response.result.as_ref().is_err_and(|status| implies_nothing(*status)) => {
                response
            }
            other => {
                let is_rejected = other.as_ref().is_some_and(|response| {
                    response.result.as_ref().is_err_and(|status| is_definite(*status))
                });
                let names_lease = !matches!(&call.request, Request::LeaseGrant(grant) if grant.id.0 == 0);
                if is_write && names_lease && !is_rejected {
                    let from = call.call;
                    let floor = observations.floor(call.call);
                    let until = Time::NEVER;
                    let class = Class::Unversioned;
                    self.optional.push(Op { call: index, from, until, exact: None, floor, class });
                }
                return Ok(());
            }
        };
        if is_wrong_refusal(call) {
            let what = format!("{:?} must not be refused: {:?}", call.request, response.result);
            return Err(Conflict::of("blackbox_read", what, [index]));
        }
        if is_local(&call.request) {
            return self.add_local_read(index, observations);
        }
        let class = class_of(&call.request, &response.result);
        let floor = observations.floor(call.call);
        let (exact, least) = revisions_of(call, class, observations);
        if call.revision().is_some_and(|revision| revision < least) {
            let what = format!(
                "{:?} returned {:?}, but revision {least} must have been reached before",
                call.request, response.result
            );
            return Err(Conflict::of("blackbox_real_time", what, [index]));
        }
        if !is_write && !has_position(&call.request) {
            return Ok(());
        }
        if let Some(exact) = exact {
            *self.due.entry(exact).or_default() += 1;
            if let (false, Ok(response)) = (is_write, &response.result) {
                let at = shown_at(&call.request, response, exact);
                at.into_iter().for_each(|at| self.shown.entry(at).or_default().push(index));
            }
        }
        self.required.push(Op { call: index, from: call.call, until: response.at, exact, floor, class });
        Ok(())
    }

    /// Records a read of one member's own state. Its content is checked when the revision is made.
    fn add_local_read(&mut self, index: usize, observations: &Observations) -> Result<(), Conflict> {
        let call = &self.history.calls[index];
        let floor = observations.floor_of_run(call.run, call.call);
        let Some(revision) = call.revision() else { return Ok(()) };
        if revision < floor {
            let what = format!(
                "{:?} returned revision {revision}, but the same process run had already shown {floor}",
                call.request
            );
            return Err(Conflict::of("blackbox_local", what, [index]));
        }
        let response = call.response.as_ref().and_then(|response| response.result.as_ref().ok());
        let Some(at) = response.and_then(|response| shown_at(&call.request, response, revision)) else {
            return Ok(());
        };
        if at > revision {
            let what =
                format!("{:?} must be refused, because the member was at revision {revision}", call.request);
            return Err(Conflict::of("blackbox_local", what, [index]));
        }
        self.shown.entry(at).or_default().push(index);
        Ok(())
    }

    fn find_makers(&mut self) -> Result<(), Conflict> {
        for (index, op) in self.required.iter().enumerate().filter(|(_, op)| op.class == Class::Write) {
            let revision = op.exact.expect("a write that changed something names its revision");
            if let Some(other) = self.makers.insert(revision, index) {
                let calls = [self.required[other].call, op.call];
                let [first, second] = calls.map(|call| &self.history.calls[call].request);
                let what = format!("two writes made revision {revision}: {first:?} and {second:?}");
                return Err(Conflict::of("blackbox_twice", what, calls));
            }
        }
        Ok(())
    }

    /// Errors: clients saw more revisions than writes can have made.
    // Shortcut: the search would notice this too, but first `seen_by` would need memory for each revision.
    fn check_newest(&self, newest: i64) -> Result<(), Conflict> {
        let grants =
            self.history.calls.iter().filter(|c| matches!(c.request, Request::LeaseGrant(_))).count();
        let unversioned = self.required.iter().filter(|op| op.class == Class::Unversioned).count();
        let most = 1 + (self.makers.len() + unversioned + self.optional.len() + grants) as i64;
        if newest > most {
            let what =
                format!("revision {newest} was seen, but all writes together can have made only {most}");
            let calls: Vec<usize> = (0..self.history.calls.len())
                .filter(|call| self.history.calls[*call].revision() == Some(newest))
                .collect();
            return Err(Conflict::of("blackbox_unexplained_revision", what, calls));
        }
        Ok(())
    }

    fn fill_seen_by(&mut self, observations: &Observations) -> Result<(), Conflict> {
        let newest = observations.all.iter().map(|(_, revision, _)| *revision).max().unwrap_or(1).max(1);
        self.check_newest(newest)?;
        self.seen_by = vec![Time::NEVER; newest as usize + 1];
        for (at, revision, _) in &observations.all {
            let seen = &mut self.seen_by[*revision as usize];
            *seen = (*seen).min(*at);
        }
        for revision in (1..self.seen_by.len()).rev() {
            self.seen_by[revision - 1] = self.seen_by[revision - 1].min(self.seen_by[revision]);
        }
        for watched in &mut self.watched {
            watched.end_at(newest);
        }
        Ok(())
    }

    fn find_leases(&mut self) {
        let response =
            |op: &Op| self.history.calls[op.call].response.as_ref().map(|response| &response.result);
        let mut leases: BTreeMap<LeaseId, Lease> = BTreeMap::new();
        for (index, op) in self.required.iter().enumerate() {
            let request = &self.history.calls[op.call].request;
            if let (Request::LeaseGrant(_), Some(Ok(Response::LeaseGrant { id, .. }))) =
                (request, response(op))
            {
                leases.entry(*id).or_default().grants.push(index);
            }
            let proved = match (request, response(op)) {
                (Request::Put(put), Some(Ok(_))) => put.lease,
                (Request::LeaseRevoke { id }, Some(Ok(_))) => *id,
                (Request::LeaseGrant(grant), Some(Err(Status::LeaseExist))) => grant.id,
                (_, Some(Ok(Response::LeaseKeepAlive { id, ttl: 1.., .. }))) => *id,
                (_, Some(Ok(Response::LeaseTimeToLive { id, granted_ttl: 1.., .. }))) => *id,
                _ => LeaseId(0),
            };
            if proved != LeaseId(0) {
                leases.entry(proved).or_default().proofs.push(index);
            }
        }
        for (index, op) in self.optional.iter().enumerate() {
            if let Request::LeaseGrant(LeaseGrantRequest { id, .. }) = &self.history.calls[op.call].request {
                leases.entry(*id).or_default().unknown_grants.push(index);
            }
        }
        for (id, revision) in &self.facts.attached {
            leases.entry(*id).or_default().attached = *revision;
        }
        for (index, op) in self.required.iter().enumerate() {
            let (Some(Ok(Response::LeaseGrant { id, ttl, .. }))
            | Some(Ok(Response::LeaseKeepAlive { id, ttl, .. }))) = response(op)
            else {
                continue;
            };
            // A renewal proves nothing if it may have found another lease with the same id.
            let lease = leases.entry(*id).or_default();
            if *ttl > 0 && lease.grants.len() + lease.unknown_grants.len() == 1 {
                let duration_ns =
                    *ttl as f64 * SECOND_NS * (1.0 - self.history.bounds.drift) - CLOCK_PRECISION_NS;
                lease.renewals.push((index, op.from.at_ns.saturating_add(duration_ns.max(0.0) as u64)));
            }
        }
        self.leases = leases;
    }
}

/// The revision of the database right after a call, and the smallest one that its response may contain.
fn revisions_of(call: &Call, class: Class, observations: &Observations) -> (Option<i64>, i64) {
    match call.request {
        // The leader responds, but the header is from the member that received the request.
        Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => {
            (None, observations.floor_of_run(call.run, call.call))
        }
        // A write makes a revision that did not exist when it was sent. A lease revoke may find no keys, and then makes
        // none.
        _ => (call.revision(), observations.floor(call.call) + i64::from(class == Class::Write)),
    }
}

/// The revision whose keys a read shows, if its response contains keys.
pub fn shown_at(request: &Request, response: &Response, revision: i64) -> Option<i64> {
    match (request, response) {
        (Request::Range(range), Response::Range(_)) if range.revision > 0 => Some(range.revision),
        (Request::Range(_), Response::Range(_)) | (Request::Txn(_), Response::Txn(_)) => Some(revision),
        _ => None,
    }
}

/// A refusal for missing space is valid only with a quota, and only for a request that needs space.
fn check_space(call: &Call, index: usize, has_quota: bool) -> Result<(), Conflict> {
    if has_quota && needs_space(&call.request) {
        return Ok(());
    }
    let what = format!("{:?} must not be refused for missing space", call.request);
    Err(Conflict::of("blackbox_form", what, [index]))
}

/// Whether a write with this refusal has no effect.
fn is_definite(status: Status) -> bool {
    !is_unknown(status) || status == Status::NoSpace
}

/// Whether a refusal implies nothing about the state of the database.
fn implies_nothing(status: Status) -> bool {
    is_unknown(status) || is_overload(status) || status == Status::NotSupportedForLearner
}

/// Whether a read has a position in the order. The other reads show nothing that this check orders.
fn has_position(request: &Request) -> bool {
    match request {
        Request::Range(_) | Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => true,
        Request::Txn(txn) => is_read_only(txn),
        _ => false,
    }
}

fn class_of(request: &Request, result: &Result<Response, Status>) -> Class {
    match (request, result) {
        (Request::Put(_), Ok(_)) => Class::Write,
        (_, Ok(Response::DeleteRange(delete))) if delete.deleted > 0 => Class::Write,
        (_, Ok(Response::Txn(txn))) if changes(&txn.responses) => Class::Write,
        (Request::Compact(_) | Request::LeaseGrant(_) | Request::LeaseRevoke { .. }, Ok(_)) => {
            Class::Unversioned
        }
        _ => Class::NoEffect,
    }
}

fn changes(responses: &[ResponseOp]) -> bool {
    responses.iter().any(|response| match response {
        ResponseOp::Put(_) => true,
        ResponseOp::DeleteRange(delete) => delete.deleted > 0,
        ResponseOp::Txn(txn) => changes(&txn.responses),
        ResponseOp::Range(_) => false,
    })
}

fn compactions(history: &ClientHistory) -> Vec<(i64, Time)> {
    let may_be_done = |call: &&Call| match call.response.as_ref().map(|response| &response.result) {
        Some(Err(status)) => is_unknown(*status),
        _ => true,
    };
    history
        .calls
        .iter()
        .filter(may_be_done)
        .filter_map(|call| match &call.request {
            Request::Compact(compact) => Some((compact.revision, call.call)),
            _ => None,
        })
        .collect()
}

/// Whether a request contains the id of this lease. Other requests cannot show whether it exists.
// Shortcut: the search uses this to postpone steps that no request can notice.
pub fn names_lease(request: &Request, lease: LeaseId) -> bool {
    fn ops(list: &[RequestOp], lease: LeaseId) -> bool {
        list.iter().any(|op| match op {
            RequestOp::Put(put) => put.lease == lease,
            RequestOp::Txn(txn) => ops(&txn.success, lease) || ops(&txn.failure, lease),
            _ => false,
        })
    }
    match request {
        Request::Put(put) => put.lease == lease,
        Request::Txn(txn) => ops(&txn.success, lease) || ops(&txn.failure, lease),
        Request::LeaseGrant(grant) => grant.id == lease,
        Request::LeaseRevoke { id }
        | Request::LeaseKeepAlive { id }
        | Request::LeaseTimeToLive { id, .. } => *id == lease,
        _ => false,
    }
}

/// When clients saw revisions.
struct Observations {
    /// Time, revision, and the run of the member that showed it, sorted by time.
    all: Vec<(Time, i64, usize)>,
    /// For each element of `all`, the latest revision seen until then.
    newest: Vec<i64>,
}

impl Observations {
    fn of(history: &ClientHistory) -> Observations {
        let mut all: Vec<(Time, i64, usize)> = Vec::new();
        for call in &history.calls {
            if let (Some(response), Some(revision)) = (&call.response, call.revision()) {
                all.push((response.at, revision, call.run));
            }
        }
        for stream in &history.streams {
            for (at, message) in &stream.messages {
                if let StreamMessage::Received(response) = message
                    && response.revision > 0
                {
                    all.push((*at, response.revision, stream.run));
                }
            }
        }
        all.sort_unstable();
        let mut most = 1;
        let newest = all
            .iter()
            .map(|(_, revision, _)| {
                most = most.max(*revision);
                most
            })
            .collect();
        Observations { all, newest }
    }

    /// The latest revision that any client had seen before `time`.
    fn floor(&self, time: Time) -> i64 {
        let before = self.all.partition_point(|(at, ..)| at.order < time.order);
        before.checked_sub(1).map_or(1, |last| self.newest[last])
    }

    /// The latest revision that one run of a member had shown before `time`.
    fn floor_of_run(&self, run: usize, time: Time) -> i64 {
        let before = self.all.partition_point(|(at, ..)| at.order < time.order);
        let of_run = self.all[..before].iter().filter(|(.., by)| *by == run);
        of_run.map(|(_, revision, _)| *revision).max().unwrap_or(1)
    }
}

/// HashKV returns the same number for one revision and compact revision, from every member at any time. It is the hash
/// of the requested revision, after a compaction that a client requested.
fn check_hashes(history: &ClientHistory, compactions: &[(i64, Time)]) -> Result<(), Conflict> {
    let mut hashes = BTreeMap::new();
    for (index, call) in history.calls.iter().enumerate() {
        let (
            Request::HashKv { revision },
            Some(Ok(Response::HashKv { header, hash, compact_revision, hash_revision })),
        ) = (&call.request, call.response.as_ref().map(|response| &response.result))
        else {
            continue;
        };
        let requested = if *revision == 0 { header.revision } else { *revision };
        let is_compacted = compactions.iter().any(|(to, _)| to == compact_revision);
        if *hash_revision != requested || (*compact_revision != -1 && !is_compacted) {
            let what = format!(
                "the hash of revision {requested} is that of revision {hash_revision} after a compaction \
                 at {compact_revision}"
            );
            return Err(Conflict::of("blackbox_hash", what, [index]));
        }
        // As in etcd, a compaction can change the hash of its own revision, if an earlier one has left records.
        if *compact_revision != -1
            && compactions.iter().any(|(to, _)| to == hash_revision && to != compact_revision)
        {
            continue;
        }
        let (known, first) = *hashes.entry((*hash_revision, *compact_revision)).or_insert((*hash, index));
        if known != *hash {
            let what = format!("the hash of revision {hash_revision} is {known} and {hash}");
            return Err(Conflict::of("blackbox_hash", what, [first, index]));
        }
    }
    Ok(())
}

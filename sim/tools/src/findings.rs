//! Finds what the author of a scenario may want explained: lost leases, requests without a result, and new leaders.

pub mod locks;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use holdfast_core::base::{KeyRange, LeaseId};
use holdfast_core::{Request, Response, Status};
use holdfast_incident::words::printable;
use holdfast_scenarios::{Action, REQUEST_TIMEOUT_NS};
use holdfast_sim::checks::history::{AppliedLog, Checked, matching};
use holdfast_sim::history::{History, Leadership, Op};
use holdfast_sim::oracle::model::{Model, ModelCommand, is_read_only};
use holdfast_sim::plan::SECOND;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedStep;

/// A lease that outlasts its TTL by more than this is late.
const PUNCTUAL_NS: u64 = SECOND;

/// A lease that has expired, or should have.
pub struct Expiry {
    pub id: LeaseId,
    /// Of its entry in the log. `None`: it is still there at the end of the script, which is then `at_ns`.
    pub index: Option<usize>,
    pub ttl_ns: u64,
    pub keys: Vec<Bytes>,
    pub at_ns: u64,
    /// When the client sent the grant, or the last renewal that succeeded.
    pub counted_from_ns: u64,
    pub is_renewed: bool,
    /// The number of renewals between that time and the expiry.
    pub failed_renewals: usize,
}

/// What has become of a write whose client received no result.
#[derive(Clone, Copy)]
pub enum Fate {
    Applied { index: usize, at_ns: u64 },
    Lost,
}

impl Expiry {
    pub fn lasted_ns(&self) -> u64 {
        self.at_ns.saturating_sub(self.counted_from_ns)
    }

    pub fn is_early(&self) -> bool {
        self.lasted_ns() < self.ttl_ns
    }

    pub fn is_late(&self) -> bool {
        self.delay_ns() > PUNCTUAL_NS
    }

    /// How much longer than its TTL it has lasted.
    pub fn delay_ns(&self) -> u64 {
        self.lasted_ns().saturating_sub(self.ttl_ns)
    }

    /// Whether a request names the lease or one of its keys.
    pub fn concerns(&self, request: &Request) -> bool {
        lease_of(request) == Some(self.id) || self.keys.iter().any(|key| reads(request, key))
    }
}

/// The lease that a request needs.
pub fn lease_of(request: &Request) -> Option<LeaseId> {
    match request {
        Request::LeaseKeepAlive { id }
        | Request::LeaseRevoke { id }
        | Request::LeaseTimeToLive { id, .. } => Some(*id),
        Request::Put(put) => Some(put.lease).filter(|id| *id != LeaseId(0)),
        _ => None,
    }
}

/// The entries that have changed the keys or the lease of a request before its response, newest first.
pub fn changes_before(history: &History, op: &Op) -> Vec<usize> {
    let model = AppliedLog::of(history).model;
    let is_change = |index: &usize| {
        let [before, after] = [index - 1, *index].map(|position| model.at(position));
        let changes_lease = lease_of(&op.request).is_some_and(|id| before.lease(id) != after.lease(id));
        let changes_key = after.revision() > before.revision()
            && model.store.changes(after.revision()).iter().any(|change| reads(&op.request, &change.kv.key));

        let entry = &history.log[index - 1];
        let is_own =
            entry.seen > op.call && matches!(&entry.command, ModelCommand::Request(it) if *it == op.request);
        (changes_lease || changes_key) && !is_own
    };

    let applied = op.response.as_ref().map_or(0, |response| response.applied as usize);
    (1..=applied.min(history.log.len())).rev().filter(is_change).collect()
}

/// Whether the response to a request depends on a key.
pub fn reads(request: &Request, key: &[u8]) -> bool {
    let covers = |from: &Bytes, end: &Bytes| KeyRange::new(from.clone(), end.clone()).contains(key);
    match request {
        Request::Range(range) => covers(&range.key, &range.range_end),
        Request::DeleteRange(delete) => covers(&delete.key, &delete.range_end),
        Request::Txn(txn) => txn.compare.iter().any(|compare| covers(&compare.key, &compare.range_end)),
        _ => false,
    }
}

/// The requests that steps have sent.
fn scripted_ops(output: &RunOutput) -> impl DoubleEndedIterator<Item = &Op> {
    output.performed.steps.iter().filter_map(|step| step.op).map(|op| &output.history.ops[op])
}

/// The time of the last step, or of the last response to one.
pub fn end_of_script_ns(output: &RunOutput) -> u64 {
    let responses = scripted_ops(output).filter_map(|op| Some(op.response.as_ref()?.at.at_ns));
    responses.chain(output.performed.steps.last().map(|step| step.at_ns)).max().unwrap_or(0)
}

/// When the entry with this index was committed.
pub fn committed_ns(history: &History, index: usize) -> u64 {
    let entry = &history.log[index - 1];
    entry.led_ns.unwrap_or(entry.seen.at_ns)
}

/// A lease in a sentence.
pub fn lease_name(output: &RunOutput, id: LeaseId) -> String {
    match output.holders.iter().find(|holder| holder.lease == id) {
        Some(record) if locks::successors(output, record).next().is_some() => {
            format!("the earlier lease of {}", printable(&record.holder.name))
        }
        Some(record) => format!("the lease of {}", printable(&record.holder.name)),
        // Ids are hexadecimal in all output, as in etcd, but decimal in a file.
        None if (0..10).contains(&id.0) => format!("lease {:x}", id.0),
        None => format!("lease {:x} (id = {})", id.0, id.0),
    }
}

/// What has happened until `at_ns` to a lease that exists at this position of the log, if a step or a holder has
/// granted it.
fn lease_until(
    output: &RunOutput,
    model: &Model,
    id: LeaseId,
    (position, at_ns): (usize, u64),
) -> Option<Expiry> {
    let holder = output.holders.iter().find(|holder| holder.lease == id);
    let of_holder = || holder.into_iter().flat_map(|holder| &holder.ops).map(|op| &output.history.ops[*op]);
    let earlier = || scripted_ops(output).chain(of_holder()).filter(|op| op.call.at_ns <= at_ns);
    let last = earlier().rfind(|op| extends(op, id))?;
    let renewal = Request::LeaseKeepAlive { id };

    Some(Expiry {
        id,
        index: None,
        ttl_ns: model.at(position).lease(id)?.unsigned_abs().saturating_mul(SECOND),
        keys: model.at(position).keys_of_lease(id),
        at_ns,
        counted_from_ns: last.call.at_ns,
        is_renewed: last.request == renewal,
        failed_renewals: match holder {
            Some(holder) => {
                holder.renewals_ns.iter().filter(|ns| (last.call.at_ns + 1..at_ns).contains(ns)).count()
            }
            None => earlier().filter(|op| op.call > last.call && op.request == renewal).count(),
        },
    })
}

/// The expiries of the leases that steps or holders have granted, oldest first.
pub fn expiries(output: &RunOutput) -> Vec<Expiry> {
    let history = &output.history;
    let model = AppliedLog::of(history).model;

    let expiry = |(id, _, index, _): (LeaseId, usize, usize, i64)| {
        let ModelCommand::Expire { .. } = history.log[index - 1].command else { return None };
        let lease = lease_until(output, &model, id, (index - 1, committed_ns(history, index)))?;
        Some(Expiry { index: Some(index), ..lease })
    };
    let mut all: Vec<Expiry> = model.ended_leases().filter_map(expiry).collect();
    all.sort_by_key(|expiry| expiry.at_ns);
    all
}

/// The leases that are still there at the end of the script, although their TTL has passed.
pub fn overdue_leases(output: &RunOutput) -> Vec<Expiry> {
    let history = &output.history;
    let model = AppliedLog::of(history).model;
    let end_ns = end_of_script_ns(output);
    let position =
        (1..=history.log.len()).take_while(|index| committed_ns(history, *index) <= end_ns).count();

    let remaining = model.at(position).leases().into_iter();
    remaining
        .filter_map(|id| lease_until(output, &model, id, (position, end_ns)))
        .filter(Expiry::is_late)
        .collect()
}

/// The expiries before the last step. All leases expire afterwards, because no step renews them.
pub fn lost_leases(output: &RunOutput) -> Vec<Expiry> {
    let end_ns = end_of_script_ns(output);
    expiries(output).into_iter().filter(|expiry| expiry.at_ns <= end_ns).collect()
}

/// Whether a request has granted or renewed this lease.
pub fn extends(op: &Op, lease: LeaseId) -> bool {
    match op.response.as_ref().map(|response| &response.result) {
        Some(Ok(Response::LeaseGrant { id, ttl, .. } | Response::LeaseKeepAlive { id, ttl, .. })) => {
            *id == lease && *ttl > 0
        }
        _ => false,
    }
}

/// Whether the client does not know what has become of a request.
pub fn lacks_result(output: &RunOutput, op: usize) -> bool {
    let sent = &output.history.ops[op];
    let status = sent.response.as_ref().and_then(|response| response.result.as_ref().err());
    let is_refused = matches!(status, Some(Status::NoSpace | Status::Unhealthy));
    (matching::is_open(sent) && !is_refused) || output.performed.abandoned_ops.contains(&op)
}

/// When the client of a step has had a response, a timeout or a broken connection.
pub fn waited_until_ns(output: &RunOutput, step: &PerformedStep, op: &Op) -> u64 {
    let timeout_ns =
        if let Action::Call { call, .. } = &step.action { call.timeout_ns } else { REQUEST_TIMEOUT_NS };
    // A success that has not reached its client ends no wait.
    let is_abandoned = step.op.is_some_and(|op| output.performed.abandoned_ops.contains(&op));
    let responded = op.response.as_ref().filter(|_| !is_abandoned).map(|response| response.at);
    let ends = [responded, output.history.runs[op.run].until];
    ends.iter().flatten().map(|at| at.at_ns).fold(op.call.at_ns + timeout_ns, u64::min)
}

/// By the number of the request. There are none if the log contradicts the responses.
pub fn fates(output: &RunOutput) -> BTreeMap<usize, Fate> {
    let history = &output.history;
    let applied = AppliedLog::of(history);
    let Ok(matched) = matching::find(history, &applied, &mut Checked::default()) else {
        return BTreeMap::new();
    };

    let has_effect = |index: &usize| {
        let [before, after] = [index - 1, *index].map(|position| applied.model.at(position));
        before.revision() != after.revision() || before.leases() != after.leases()
    };
    let fate = |op: usize| match matched.positions[op].filter(has_effect) {
        Some(index) => Fate::Applied { index, at_ns: committed_ns(history, index) },
        None => Fate::Lost,
    };
    let during_faults = (0..history.ops.len()).filter(|op| history.ops[*op].call < history.recovery_since);
    let unknown = during_faults.filter(|op| is_write(&history.ops[*op].request) && lacks_result(output, *op));
    unknown.map(|op| (op, fate(op))).collect()
}

fn is_write(request: &Request) -> bool {
    match request {
        Request::Put(_) | Request::DeleteRange(_) | Request::LeaseGrant(_) | Request::LeaseRevoke { .. } => {
            true
        }
        Request::Txn(txn) => !is_read_only(txn),
        _ => false,
    }
}

/// The first election during the script that replaces a leader: the old leadership and the new one.
pub fn change_of_leader(output: &RunOutput) -> Option<[Leadership; 2]> {
    let span = output.plan.duration.lead_in_ns..=end_of_script_ns(output);
    let pair = output.history.leaderships.windows(2).find(|pair| span.contains(&pair[1].at.at_ns))?;
    Some([pair[0], pair[1]])
}

/// The member that was elected last before this time, if it still ran then.
pub fn leader_at(history: &History, at_ns: u64) -> Option<usize> {
    let run = &history.runs[history.leaderships.iter().rfind(|it| it.at.at_ns <= at_ns)?.run];
    run.until.is_none_or(|until| until.at_ns >= at_ns).then_some(run.member)
}

/// The first time during the script for which the cluster lacks a leader for longer than an election takes.
pub fn outage(output: &RunOutput) -> Option<Range<u64>> {
    let leaderships = &output.history.leaderships;
    let end_ns = end_of_script_ns(output);
    let mut gaps = leaderships.iter().enumerate().filter_map(|(number, leadership)| {
        let crashed_ns = output.history.runs[leadership.run].until.map(|until| until.at_ns);
        let from_ns = output.performed.step_downs_ns.get(&leadership.term).copied().or(crashed_ns)?;
        Some(from_ns..leaderships.get(number + 1).map_or(end_ns, |next| next.at.at_ns.min(end_ns)))
    });

    let is_long = |gap: &Range<u64>| {
        let timeouts = if gap.end == end_ns { 1 } else { 3 };
        gap.end >= gap.start + timeouts * output.plan.election_ns()
    };
    gaps.find(is_long).filter(|_| output.forks.starts.is_empty())
}

//! Checks `--quota-backend-bytes` and `--max-request-bytes`.
//!
//! No other check detects a write that a member wrongly accepted, since all members apply it alike. Each member has its
//! own quota, and raises an alarm when its data reaches it, even if another member received the write.

use std::collections::BTreeSet;

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::Input;
use holdfast_core::request::{Alarm, Credentials, Request, Response};

use super::Checks;
use crate::checks::history::matching::goes_through_log;
use crate::describe;
use crate::oracle::model::ModelCommand;
use crate::oracle::wire::{entry_bytes, quota_bytes};
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;

/// A member disarms its own alarm below this share of its quota. Source: docs/operate/memory.md.
const DISARMING_PERCENT: u64 = 90;

/// What a process has done with its quota.
#[derive(Debug, Default)]
pub struct QuotaUse {
    /// The writes of the current turn for which the member had no space before it.
    pub turn_writes: Vec<usize>,
    /// Writes that arrived while it had no space, by the number of the request.
    beyond: BTreeSet<usize>,
    /// The revision of its state after the last turn.
    revision: i64,
    /// Since when the data has exceeded the quota without an alarm.
    pub alarm_due_since: Option<u64>,
}

impl Checks {
    /// Records the writes among the inputs of this turn for which the member has no space. Requests with a token are
    /// left out, since checking the token may take more turns.
    pub fn note_writes(&mut self, env: &Environment, machines: &Machines, m: usize, inputs: &[Input]) {
        for input in inputs {
            if let Input::Client {
                waiter,
                request,
                credentials: Credentials::None | Credentials::Certificate(_),
                ..
            } = input
                && exceeds_quota(env, machines, m, request)
            {
                self.runs[m].quota.turn_writes.push(op_of(*waiter));
            }
        }
    }

    /// The writes of this turn must be refused if the member still has no space for them.
    pub fn note_beyond_quota(&mut self, env: &Environment, machines: &Machines, m: usize) {
        let QuotaUse { turn_writes, beyond, .. } = &mut self.runs[m].quota;
        beyond.extend(
            turn_writes.drain(..).filter(|op| exceeds_quota(env, machines, m, &env.history.ops[*op].request)),
        );
    }

    /// Checks the response to a write that the member may have had to refuse.
    pub fn check_limits(
        &mut self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let is_beyond_quota = self.runs[m].quota.beyond.remove(&op);
        if result.is_err() {
            return;
        }

        let plan = env.plan.member(m);
        let request = &env.history.ops[op].request;
        let accepts = || format!("{m} accepts {}", describe::request(request), m = env.plan.names.of(m));
        let bytes = entry_bytes(request, "", 0).filter(|_| goes_through_log(request)).unwrap_or(0);
        if is_beyond_quota {
            let what = format!(
                "{}, whose {} bytes exceed its quota of {:?}",
                accepts(),
                quota_bytes(request),
                plan.quota_bytes
            );
            env.fail("refusal", "write-beyond-quota-refused", what);
        } else if bytes > plan.request_bytes_max {
            let what =
                format!("{}, which has {bytes} bytes; the limit is {}", accepts(), plan.request_bytes_max);
            env.fail("refusal", "large-request-refused", what);
        }
    }

    /// Records after a turn whether the member has to raise its alarm: the only entry of the turn was a put that took
    /// effect, and the data has reached the quota with it. `applied`: the index before the turn.
    pub fn observe_quota(&mut self, env: &Environment, machines: &Machines, m: usize, applied: u64) {
        let Some(quota) = env.plan.member(m).quota_bytes else { return };
        let Some(process) = &machines[m].process else { return };
        let state = process.node.state();
        let quota_use = &mut self.runs[m].quota;
        let revision = state.kv.revision();
        let has_grown = std::mem::replace(&mut quota_use.revision, revision) < revision;
        if state.kv.bytes() < quota || state.alarms.contains(&(machines[m].id, Alarm::NoSpace)) {
            quota_use.alarm_due_since = None;
        } else if has_grown && applied + 1 == state.applied.0 && !process.node.is_replaying() {
            // A snapshot may have advanced the state by just this entry.
            let entry = env.history.log.get(applied as usize).filter(|_| self.logs[m].base().0 <= applied);
            if entry.is_some_and(|entry| matches!(entry.command, ModelCommand::Request(Request::Put(_)))) {
                quota_use.alarm_due_since.get_or_insert(env.clock.now_ns);
            }
        }
    }

    /// Checks at the end of the recovery phase that all alarms from the fault phase were raised.
    pub fn check_alarms(&self, env: &mut Environment, machines: &Machines) {
        let recovery_ns = env.history.recovery_since.at_ns;
        let is_late = |m: &usize| {
            let since_ns = self.runs[*m].quota.alarm_due_since;
            machines[*m].process.is_some() && since_ns.is_some_and(|since_ns| since_ns < recovery_ns)
        };
        let late = self.healthy(machines).find(is_late);
        if let Some(m) = late {
            let what = format!(
                "{m} has been at its quota of {:?} bytes since {:?} ns, but does not raise the alarm",
                env.plan.member(m).quota_bytes,
                self.runs[m].quota.alarm_due_since,
                m = env.plan.names.of(m)
            );
            env.fail("no_progress", "full-member-raises-alarm", what);
        }
    }

    /// Records after a turn whether the member may disarm its own alarm.
    pub fn note_room(&mut self, env: &Environment, machines: &Machines, m: usize) {
        let Some(process) = &machines[m].process else { return };
        let state = process.node.state();
        let has_room = |quota| 100 * state.kv.bytes() < DISARMING_PERCENT * quota;

        self.members[m].has_had_room_in_alarm |= state.alarms.contains(&(machines[m].id, Alarm::NoSpace))
            && env.plan.member(m).quota_bytes.is_none_or(has_room);
    }

    /// Checks a newly committed end of a NOSPACE alarm.
    pub fn check_disarming(&self, env: &mut Environment, machines: &Machines, member: MemberId) {
        let request = Request::AlarmSet { activate: false, member, alarm: Alarm::NoSpace };
        let has_cause = self.configs.is_removed(member)
            || machines.number_of(member).is_none_or(|m| self.members[m].has_had_room_in_alarm)
            || env.history.ops.iter().rev().any(|op| op.request == request);

        if !has_cause {
            let what = format!(
                "the alarm of {member:x} ends unrequested, at {DISARMING_PERCENT} % of its quota or more"
            );
            env.fail("refusal", "disarmed-with-cause", what);
        }
    }

    /// Checks a newly committed NOSPACE alarm.
    pub fn check_space_alarm(&mut self, env: &mut Environment, machines: &Machines, member: MemberId) {
        self.has_had_space_alarm = true;

        let plan = machines.number_of(member).map(|m| env.plan.member(m));
        if plan.and_then(|plan| plan.quota_bytes.or(plan.memory_limit_bytes)).is_none() {
            let what =
                format!("member {member:x} raises NOSPACE, but has neither a quota nor a memory limit");
            env.fail("refusal", "alarm-needs-limit", what);
        }
    }
}

/// A member that still repeats the log of earlier runs does not enforce its quota, because it has not repeated their
/// compactions yet.
fn exceeds_quota(env: &Environment, machines: &Machines, m: usize, request: &Request) -> bool {
    let Some(quota) = env.plan.member(m).quota_bytes else { return false };
    let node = machines[m].process.as_ref().map(|process| &process.node);
    let bytes = quota_bytes(request);
    bytes > 0 && node.is_some_and(|node| !node.is_replaying() && node.state().kv.bytes() + bytes >= quota)
}

//! Checks that a member refuses requests and raises alarms only for a reason. The history alone would allow them at any
//! time.

use holdfast_core::base::MemberId;
use holdfast_core::node::DISK_STALLED;
use holdfast_core::request::{Request, Response};
use holdfast_core::status::Status;

use super::World;
use super::boot::REQUEST_BYTES_MAX;
use super::load::request_bytes;
use super::memory::may_wait_for_memory;
use crate::check::matching::goes_through_log;
use crate::check::members::is_about_members;

/// A request counts against a quota with at most this many times its size.
const COST_PER_BYTE_MAX: u64 = 3;

/// What a command may have in addition to `request_bytes`: a user, compares, and the keys of ranges.
const COMMAND_BYTES_MAX: u64 = 16 << 10;

impl World {
    pub(super) fn check_reason(&mut self, m: usize, op: usize, result: &Result<Response, Status>) {
        let request = &self.history.ops[op].request;
        let has_reason = match result {
            Err(Status::DiskStalled) => self.is_stalled(m),
            Ok(Response::Status(status)) if status.errors.iter().any(|error| error == DISK_STALLED) => {
                self.is_stalled(m)
            }
            Err(Status::RequestTooLarge) => {
                request_bytes(request) + COMMAND_BYTES_MAX > REQUEST_BYTES_MAX as u64
            }
            Err(Status::NoSpace) => self.machines.iter().any(|machine| machine.may_have_been_full),
            Err(Status::TooManyRequests) => self.may_be_overloaded(m, request),
            _ => true,
        };
        if !has_reason {
            let what = format!(
                "m{m} answers {} with {result:?} without a reason",
                crate::describe::request(request)
            );
            self.fail("refusal", what);
        }
    }

    /// Whether the disk of a member had not responded for an election timeout at some moment of its last turn.
    fn is_stalled(&self, m: usize) -> bool {
        let Some(process) = &self.machines[m].process else { return true };
        let ticks = process.last_turn.stalled_ticks.max(process.append_ticks.unwrap_or(0));
        ticks >= self.plan.settings.election_ticks.into()
    }

    fn may_be_overloaded(&self, m: usize, request: &Request) -> bool {
        // `check_memory` checks the refusals of reads. A membership change is also refused while another one is open.
        if (may_wait_for_memory(request) && !goes_through_log(request)) || is_about_members(request) {
            return true;
        }
        let (status, limits) = (self.checker.statuses[m], &self.plan.member(m).limits);
        status.committed - status.applied_before > limits.proposals_max as u64
            || self.load.requested_bytes >= limits.proposals_bytes_max / 2
    }

    /// Records after a turn whether some request may have exceeded the member's quota. A compaction in the same turn may
    /// have removed records since.
    pub(super) fn note_fullness(&mut self, m: usize) {
        let Some(quota) = self.plan.member(m).quota_bytes else { return };
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it has just taken a turn");
        let removed_count = process.node.state().kv.compacted_records();
        let removed_now =
            removed_count.saturating_sub(std::mem::replace(&mut process.removed_count, removed_count));
        let cost_max = COST_PER_BYTE_MAX * self.load.request_bytes_max;
        machine.may_have_been_full |= machine.state_bytes_max + (1 + removed_now) * cost_max >= quota;
    }

    /// Checks a newly committed NOSPACE alarm.
    pub(super) fn check_space_alarm(&mut self, member: MemberId) {
        if !self.number_of(member).is_some_and(|m| self.machines[m].may_have_been_full) {
            self.fail("refusal", format!("member {member:x} raises NOSPACE, but was never close to a quota"));
        }
    }
}

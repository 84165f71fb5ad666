//! Checks that a member refuses requests only for a reason. The history alone would allow refusals at any time.

use holdfast_core::boundary::EtcdDifference;
use holdfast_core::node::DISK_STALLED;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::status::Status;

use super::Checks;
use super::memory::may_wait_for_memory;
use crate::checks::history::matching::goes_through_log;
use crate::checks::history::members::is_about_members;
use crate::checks::process::prefix_quotas::limited_puts;
use crate::exceptions::Exception;
use crate::history::Op;
use crate::oracle::wire::entry_bytes;
use crate::world::environment::Environment;

/// What the user and the auth revision may add to a command.
const USER_BYTES_MAX: usize = 64;

impl Checks {
    pub fn check_reason(
        &self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let request = &env.history.ops[op].request;
        let has_reason = match result {
            Err(Status::DiskStalled) => {
                let is_diagnosis =
                    matches!(request, Request::Status | Request::HashKv { .. } | Request::Backup);
                !is_diagnosis
                    && (self.is_stalled(env, m) || self.runs[m].etcd_difference == Some(EtcdDifference::Data))
            }
            Ok(Response::Status(status)) if status.errors.iter().any(|error| error == DISK_STALLED) => {
                self.is_stalled(env, m)
            }
            Err(Status::RequestTooLarge) => {
                let user_bytes =
                    if env.history.ops[op].credentials == Credentials::None { 0 } else { USER_BYTES_MAX };
                entry_bytes(request, "", 0)
                    .is_some_and(|bytes| bytes + user_bytes > env.plan.member(m).request_bytes_max)
            }
            Err(Status::NoSpace) => self.may_lack_space(env, op),
            Err(Status::TooManyRequests) => {
                is_judged_elsewhere(env, m, request) || {
                    let overloads = self.overloads(env, m, &env.history.ops[op]);
                    env.excuses.accept_any(&overloads)
                }
            }
            Err(Status::Unhealthy) => is_about_members(request) || *request == Request::HandOver,
            Err(Status::NotLeader) => *request != Request::HandOver,
            // `check_memory` checks the rest.
            Err(Status::Canceled) => may_wait_for_memory(request) && goes_through_log(request),
            // No node has a reason for these, although clients must expect them.
            Err(
                Status::Stopped
                | Status::ProposalDropped
                | Status::LeaderChanged
                | Status::TimeoutWaitAppliedIndex,
            ) => false,
            _ => true,
        };
        if !has_reason {
            let what = format!(
                "m{m} answers {} with {result:?} without a reason",
                crate::describe::request(request)
            );
            env.fail("refusal", what);
        }
    }

    /// Whether the disk of a member had not responded for an election timeout at some moment of its last turn.
    pub(super) fn is_stalled(&self, env: &Environment, m: usize) -> bool {
        let run = &self.runs[m];
        let ticks = run.last_turn.stalled_ticks.max(run.append_ticks.unwrap_or(0));
        ticks >= env.plan.election_ticks_of(m).into()
    }

    /// Whether too many entries may have waited to be applied at some moment of a member's last turn.
    pub(super) fn has_backlog(&self, env: &Environment, m: usize) -> bool {
        let status = self.statuses[m];
        status.committed - status.applied_before > env.plan.member(m).limits.proposals_max as u64
    }

    /// The reasons for `too many requests`, and whether each applies.
    fn overloads(&self, env: &Environment, m: usize, op: &Op) -> [(Exception, bool); 4] {
        let request = &op.request;
        let status = self.statuses[m];
        let plan = env.plan.member(m);
        let pressure = &self.runs[m].pressure;
        let lacks_memory = plan.memory_limit_bytes.is_some_and(|bytes| pressure.may_lack_memory(bytes));
        let is_forwarded = matches!(request, Request::MemberPromote { .. }) && !(status.leads && status.led);
        let had_busy_leader = self.troubles.overloaded_ns >= Some(op.call.at_ns);

        [
            (Exception::UnappliedEntries, self.has_backlog(env, m)),
            (Exception::UncommittedBytes, pressure.is_log_full),
            (Exception::PromisedMemory, lacks_memory && goes_through_log(request)),
            (Exception::ForwardedPromotion, is_forwarded && had_busy_leader),
        ]
    }
}

/// `check_memory` judges the refusals of reads, and a monitor those for a prefix.
fn is_judged_elsewhere(env: &Environment, m: usize, request: &Request) -> bool {
    (may_wait_for_memory(request) && !goes_through_log(request))
        || (env.plan.member(m).prefix_quota_bytes.is_some() && !limited_puts(request).is_empty())
}

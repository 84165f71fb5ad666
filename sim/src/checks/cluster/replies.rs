//! A refusal needs a setting or a state that can cause it, and no request times out early.
//!
//! During faults, any timeout is allowed that has waited for its time. A run without faults has none.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::Status;
use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, EtcdDifference, Input, Limits, Note};
use holdfast_core::internal::read::WRITE_WITHOUT_MEMORY;
use holdfast_core::request::{Concern, Credentials, RangeRequest, Request, Response};

use super::memory::may_wait_for_memory;
use super::{Checks, Turn};
use crate::checks::history::matching::goes_through_log;
use crate::checks::history::members::is_about_members;
use crate::checks::process::limited_puts;
use crate::checks::{Broken, broken};
use crate::describe;
use crate::exceptions::Exception;
use crate::history::Op;
use crate::oracle::wire::entry_bytes;
use crate::plan::SECOND;
use crate::world::environment::{Environment, op_of};

/// A request waits for this time and two election timeouts. Source: etcd 3.7.4 server/config/config.go (ReqTimeout).
const REQUEST_NS: u64 = 5 * SECOND;
/// What a user of the workload and the auth revision may add to a command.
const USER_BYTES_MAX: usize = 64;

/// The requests of a process that have no response, by their numbers.
#[derive(Debug, Default)]
pub struct OpenRequests {
    /// When each has arrived, by the clock of the process.
    arrivals: BTreeMap<usize, Instant>,
    /// A client may abandon a request before it arrives.
    abandoned: BTreeSet<usize>,
    /// The turn in which each request was abandoned that the node can drop at once.
    dropped: BTreeMap<usize, u64>,
    /// When the process has last installed a snapshot.
    snapshot_at: Option<Instant>,
}

impl OpenRequests {
    /// The number of those that a client still waits for.
    pub fn count(&self) -> u64 {
        self.arrivals.len() as u64
    }

    pub fn on_input(&mut self, env: &Environment, now: Instant, input: &Input) {
        match input {
            Input::Client { waiter, .. } if !self.abandoned.contains(&op_of(*waiter)) => {
                self.arrivals.insert(op_of(*waiter), now);
            }
            Input::Abandon { waiter } => {
                let number = op_of(*waiter);
                self.arrivals.remove(&number);
                self.abandoned.insert(number);

                // A linearizable read may stay in its round.
                let op = &env.history.ops[number];
                let can_drop = matches!(
                    op.request,
                    Request::Put(_) | Request::Range(RangeRequest { serializable: true, .. })
                );
                let is_open = op.arrived.is_some_and(|arrived| arrived.turn < env.counts.turns)
                    && op.response.is_none();
                if can_drop && is_open {
                    self.dropped.insert(number, env.counts.turns);
                }
            }
            _ => {}
        }
    }
}

impl Checks {
    /// Checks when a member responds.
    pub fn check_reply_times(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let requests = &mut self.runs[m].requests;
        if turn.effects.iter().any(|effect| matches!(effect, Effect::Note(Note::SnapshotInstalled { .. }))) {
            requests.snapshot_at = Some(turn.now);
        }

        for effect in turn.effects {
            let Effect::Reply { waiter, result, .. } = effect else { continue };
            let number = op_of(*waiter);
            if let Some(dropped) =
                requests.dropped.remove(&number).filter(|dropped| *dropped < env.counts.turns)
            {
                let request = describe::request(&env.history.ops[number].request);
                let what = format!(
                    "{m} answers {request}, which was abandoned in turn {dropped}",
                    m = env.plan.names.of(m)
                );
                env.fail("leftover", "abandoned-request-is-dropped", what);
            }

            if let (Some(arrived), Err(status)) = (requests.arrivals.remove(&number), result)
                && is_timeout(*status)
            {
                let timeout = Timeout {
                    op: number,
                    status: *status,
                    waited_ns: turn.now.since_ns(arrived),
                    has_snapshot: requests.snapshot_at >= Some(arrived),
                };
                timeout.check(env, m);
            }
        }
    }

    /// Checks that a refusal has a cause. The history alone would allow refusals at any time.
    pub fn check_refusal(
        &self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let op = &env.history.ops[op];
        let broken = match result {
            Err(status) => self.lack_of_cause(env, m, op, *status),
            Ok(Response::Status(status)) if status.errors.contains(&Concern::DiskStalled) => (!self
                .is_stalled(env, m))
            .then(|| broken!("status-names-only-stalled-disk", "{}", self.describe_disk(env, m))),
            Ok(_) => None,
        };

        if let Some(Broken { rule, what }) = broken {
            let request = describe::request(&op.request);
            env.fail(
                "refusal",
                rule,
                format!("{m} answers {request} with {result:?}, but {what}", m = env.plan.names.of(m)),
            );
        }
    }

    fn lack_of_cause(&self, env: &Environment, m: usize, op: &Op, status: Status) -> Option<Broken> {
        let plan = env.plan.member(m);
        let request = &op.request;
        let is_unfit = match status {
            Status::DiskStalled
                if matches!(request, Request::Status | Request::HashKv { .. } | Request::Backup) =>
            {
                true
            }
            Status::DiskStalled => {
                let has_cause =
                    self.is_stalled(env, m) || self.runs[m].etcd_difference == Some(EtcdDifference::Data);
                return (!has_cause)
                    .then(|| broken!("only-stalled-disk-refuses", "{}", self.describe_disk(env, m)));
            }
            Status::RequestTooLarge => {
                let user_bytes = if op.credentials == Credentials::None { 0 } else { USER_BYTES_MAX };
                let bytes = entry_bytes(request, "", 0).map_or(0, |bytes| bytes + user_bytes);
                let bytes_max = plan.request_bytes_max;
                return (bytes <= bytes_max).then(|| {
                    broken!(
                        "small-request-accepted",
                        "it has at most {bytes} bytes, and the limit is {bytes_max}"
                    )
                });
            }
            Status::NoSpace => {
                let has_cause =
                    plan.quota_bytes.or(plan.memory_limit_bytes).is_some() || self.has_had_space_alarm;
                return (!has_cause)
                    .then(|| broken!("nospace-needs-limit", "there is neither a limit nor an alarm"));
            }
            Status::TooManyRequests => return self.lack_of_overload(env, m, request),
            WRITE_WITHOUT_MEMORY => {
                !(plan.client_memory_bytes.is_some()
                    && may_wait_for_memory(request)
                    && goes_through_log(request))
            }
            Status::Unhealthy => !is_about_members(request),
            Status::NotLeader => *request == Request::HandOver,
            // No node has a cause for these, although clients must expect them.
            Status::Stopped
            | Status::ProposalDropped
            | Status::LeaderChanged
            | Status::TimeoutWaitAppliedIndex => true,
            _ => false,
        };

        is_unfit.then(|| broken!("status-fits-request", "nothing can give this request that status"))
    }

    /// `too many requests` needs a backlog beyond `proposals_max`, or a limit of the plan that concerns the request.
    fn lack_of_overload(&self, env: &Environment, m: usize, request: &Request) -> Option<Broken> {
        let plan = env.plan.member(m);
        if may_wait_for_memory(request) && !goes_through_log(request) {
            return plan
                .client_memory_bytes
                .is_none()
                .then(|| broken!("read-refused-for-budget", "it has no budget for responses"));
        }

        let has_limit = (plan.memory_limit_bytes.is_some() && goes_through_log(request))
            || (plan.prefix_quota_bytes.is_some() && !limited_puts(request).is_empty())
            || (plan.quota_rules.is_some() && matches!(request, Request::Put(_) | Request::Txn(_)))
            || plan.limits.proposals_bytes_max < Limits::default().proposals_bytes_max;
        // The leader decides about a promotion, by its own backlog.
        let may_be_forwarded = matches!(request, Request::MemberPromote { .. });
        let count = self.statuses[m].committed - self.statuses[m].applied_before;
        let count_max = plan.limits.proposals_max as u64;

        let has_cause = has_limit || may_be_forwarded || count > count_max;
        (!has_cause).then(|| {
            broken!(
                "overload-needs-limit",
                "{count} entries are unapplied, and `proposals_max` is {count_max}"
            )
        })
    }

    /// Whether the disk of a member had not responded for an election timeout at some moment of its last turn.
    /// Source: `Gauges::is_stalled`.
    pub fn is_stalled(&self, env: &Environment, m: usize) -> bool {
        self.stalled_ticks(m) >= env.plan.election_ticks_of(m).into()
    }

    fn stalled_ticks(&self, m: usize) -> u64 {
        let run = &self.runs[m];
        run.last_turn.stalled_ticks.max(run.append_ticks.unwrap_or(0))
    }

    fn describe_disk(&self, env: &Environment, m: usize) -> String {
        format!(
            "its disk has taken {} ticks, and an election timeout is {}",
            self.stalled_ticks(m),
            env.plan.election_ticks_of(m)
        )
    }
}

/// A response that leaves the result of a request open.
struct Timeout {
    op: usize,
    status: Status,
    /// By the clock of the process.
    waited_ns: u64,
    /// Whether the process has installed a snapshot meanwhile.
    has_snapshot: bool,
}

impl Timeout {
    fn check(&self, env: &mut Environment, m: usize) {
        let Timeout { op, status, waited_ns, has_snapshot } = *self;
        let request = &env.history.ops[op].request;
        let what = || {
            format!(
                "{m} answers {} with {status:?} after {waited_ns} ns",
                describe::request(request),
                m = env.plan.names.of(m)
            )
        };

        let is_change = is_about_members(request);
        let is_proposed =
            goes_through_log(request) || is_change || matches!(request, Request::Downgrade { .. });
        let may_be_unsafe =
            env.plan.membership.strict_reconfig || matches!(request, Request::MemberPromote { .. });
        let causes = [
            (Exception::SkippedBySnapshot, has_snapshot && is_proposed),
            (Exception::UnsafeChange, is_change && may_be_unsafe),
        ];

        let due_ns = REQUEST_NS + 2 * env.plan.election_ns_of(m);
        if waited_ns < due_ns {
            if !env.excuses.accept_any(&causes) {
                let what = format!("{}; 5 s and two election timeouts are {due_ns}", what());
                env.fail("timeout", "no-early-timeout", what);
            }
        } else if env.is_known_to_be_good() {
            let is_renewal = matches!(request, Request::LeaseKeepAlive { .. });
            if !env.excuses.accept(Exception::LateRevocation, is_renewal && env.history.bounds.backlog_ns > 0)
            {
                let what = format!("{}, although there is no fault", what());
                env.fail("timeout", "no-timeout-without-fault", what);
            }
        }
    }
}

fn is_timeout(status: Status) -> bool {
    matches!(
        status,
        Status::Timeout
            | Status::TimeoutDueToLeaderFail
            | Status::TimeoutDueToConnectionLost
            | Status::TimeoutLeaderTransfer
            | Status::ContextDeadlineExceeded
            | Status::NoLeader
    )
}

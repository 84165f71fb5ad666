//! The recovery phase: all faults stop, and the cluster must make progress again.
//!
//! This phase is long enough for every lease to expire. Then all members lose power once more and restart. Each must
//! answer a lease grant, a write, a linearizable read and a watch, and return all data.

use bytes::Bytes;
use holdfast_core::base::{LeaseId, LogIndex};
use holdfast_core::request::{LeaseGrantRequest, PutRequest, RangeRequest, Request};
use holdfast_scenarios::Action;

use super::event::Event;
use super::machine::Machine;
use super::streams::Slot;
use super::{Phase, World};
use crate::disk::DiskFaults;
use crate::marks::Mark;
use crate::plan::{MS, Plan, Profile, SECOND};
use crate::record::Class;

/// Time limit of the final reads.
const FINAL_READS_NS_MAX: u64 = 60 * SECOND;
/// Time for the watches to receive the last writes.
const SETTLE_NS: u64 = 500 * MS;
/// How often the end is postponed for entries that were committed only a moment ago.
pub const POSTPONEMENTS_MAX: u32 = 8;
/// Time between two checks whether all members are ready.
const PROBE_NS: u64 = 100 * MS;
/// Largest log on disk, as a multiple of the size that makes a checkpoint due.
const LOG_DUE_TIMES_MAX: u64 = 20;
/// How often a clock is suspended while a token lasts, at most.
const SUSPENSIONS_MAX: u64 = 20;
/// Number of election timeouts within which a leader must exist after the faults.
const LEADER_TIMEOUTS_MAX: u64 = 20;

/// Time after its TTL within which a lease must be gone. It covers elections, the time between revokes, turns, and a
/// flush that is stalled when the faults end.
pub fn expiry_slack_ns(plan: &Plan) -> u64 {
    4 * SECOND + 6 * plan.election_ns() + stall_ns(plan) + suspension_ns(plan) + restart_ns(plan)
}

/// Where members are added and removed there may be only two. If one is down, the other cannot lead until it restarts.
fn restart_ns(plan: &Plan) -> u64 {
    if plan.membership.joining.is_empty() { 0 } else { plan.crashes.restart_ns.1 }
}

/// A machine that is suspended when the faults end resumes this much later, and so does its clock.
fn suspension_ns(plan: &Plan) -> u64 {
    plan.clocks.suspend_ns.1
}

/// Longest time between progress notifications on an idle watch. It is three times the interval and a tenth: once for
/// the interval itself, once more if the watch has just received an event, and once more if it was lagging at that
/// moment.
pub fn progress_ns(plan: &Plan) -> u64 {
    (3.3 * plan.settings.watch_progress_ns as f64 / (1.0 - plan.drift)) as u64 + 500 * MS
}

/// Time after the fault phase by which its pauses and stalls have ended.
pub fn progress_slack_ns(plan: &Plan) -> u64 {
    let late_ns = stall_ns(plan) + suspension_ns(plan) + restart_ns(plan) + plan.timing.pause_ns.1;
    SECOND + late_ns + 2 * plan.election_ns()
}

/// A token may last so much longer than its TTL: a suspended clock stands still, and an operation on a stream reaches
/// its member a turn later.
pub fn token_slack_ns(plan: &Plan) -> u64 {
    SECOND + plan.timing.pause_ns.1 + SUSPENSIONS_MAX * suspension_ns(plan)
}

fn stall_ns(plan: &Plan) -> u64 {
    let planned = plan.all_members().map(|member| member.disk.stall_ns.1).max().unwrap_or(0);
    planned.max(plan.duration.stalls_ns_max)
}

impl World {
    fn recovery_ns(&self) -> u64 {
        let ttl_ns = self.plan.duration.ttl_ns_max as f64 / (1.0 - self.plan.drift);
        (ttl_ns as u64 + expiry_slack_ns(&self.plan) + self.history.bounds.backlog_ns)
            .max(self.plan.duration.recovery_ns_min)
    }

    /// Begins the recovery phase: faults and client requests stop, leases expire, and watches catch up.
    pub(super) fn begin_recovery(&mut self) {
        if self.phase != Phase::Faults || !self.may_end_faults() {
            return;
        }
        self.record_action(None, Action::Wait);
        self.phase = Phase::Recovery;
        for machine in &mut self.machines {
            let DiskFaults { ignores_flush, ignores_directory_flush, .. } = machine.disk.faults;
            machine.disk.faults =
                DiskFaults { ignores_flush, ignores_directory_flush, ..DiskFaults::default() };
            machine.disk.cancel_flush_faults();
            machine.pending_crashes.clear();
        }
        let crashes = &mut self.plan.crashes;
        (crashes.at_effect, crashes.at_disk_op) = (0.0, 0.0);
        (crashes.while_dirty, crashes.after_vote, crashes.after_received) = (0.0, 0.0, 0.0);
        self.plan.timing.pause = 0.0;
        self.plan.timing.work_unit_ns = self.plan.timing.work_unit_ns.min(1_000);
        for (low, high) in [&mut self.plan.timing.turn_ns, &mut self.plan.timing.completion_ns] {
            (*low, *high) = ((*low).min(MS), (*high).min(MS));
        }
        self.plan.clients.reply_lost = 0.0;
        self.plan.clocks.merge = 0.0;
        self.plan.streams.credit_ns = (1, 1000);
        self.heal_cuts();
        self.network.heal();
        self.network.end_filters();
        self.restart_machines();
        self.read_all_streams();
        self.settle_members();
        self.upgrade_all_members();
        self.history.recovery_since = self.moment();
        self.log(None, Class::Phase, || "recovery".to_owned());
        let stall_ns = stall_ns(&self.plan)
            + suspension_ns(&self.plan)
            + self.plan.timing.pause_ns.1
            + self.plan.crashes.restart_ns.1;
        let due_ns = LEADER_TIMEOUTS_MAX * self.plan.election_ns() + stall_ns;
        if due_ns < self.recovery_ns() {
            self.schedule_after(due_ns, Event::LeaderDue);
        }
        self.schedule_after(self.recovery_ns(), Event::FinalPowerLoss);
    }

    pub(super) fn check_leader(&mut self) {
        if self.checker.leader().is_none() {
            let statuses = &self.checker.statuses;
            let what = format!(
                "no leader after {LEADER_TIMEOUTS_MAX} election timeouts without faults: {statuses:?}"
            );
            self.fail("no_progress", what);
        }
    }

    /// Postpones the end if an entry was committed that not all members have applied yet. This happens a limited number
    /// of times.
    fn postpone_end(&mut self, event: Event) -> bool {
        let committed = self.history.log.len() as u64;
        let lags = self.healthy().any(|m| self.checker.statuses[m].applied < committed);
        let is_postponed = lags && self.postponements_left > 0;
        if is_postponed {
            self.postponements_left -= 1;
            self.schedule_after(SETTLE_NS, event);
        }
        is_postponed
    }

    /// All members lose power once more. Then the final reads begin.
    pub(super) fn begin_final_power_loss(&mut self) {
        if self.postpone_end(Event::FinalPowerLoss) {
            return;
        }
        if self.expects_divergence() {
            return self.end_without_report();
        }
        self.check_leader();
        self.check_alarms();
        self.check_repaired();
        self.check_cluster_version();
        self.check_converged();
        self.phase = Phase::FinalRestart;
        self.black_out("before the final reads");
        self.final_requests_left = self.final_requests().into();
        self.clients.fill(Default::default());
        if !self.clients.is_empty() {
            self.schedule_after(SECOND, Event::Probe);
        }
        self.schedule_after(FINAL_READS_NS_MAX, Event::End);
    }

    /// Begins the final reads when every member has a leader and has applied the whole log.
    pub(super) fn on_probe(&mut self) {
        // A member that catches up by a snapshot cannot return the results of requests to its callers.
        let committed = self.history.log.len() as u64;
        let is_ready = |m: usize| {
            let status = self.checker.statuses[m];
            let is_booted = self.checker.logs[m].is_booted() && self.machines[m].is_known;
            is_booted && status.has_leader && status.applied == committed
        };
        if !self.healthy().all(is_ready) {
            return self.schedule_after(PROBE_NS, Event::Probe);
        }
        self.phase = Phase::FinalReads;
        self.resume_streams();
        self.log(None, Class::Phase, || "final reads".to_owned());
        self.schedule_at(self.now_ns, Event::FinalRequest);
        let healthy: Vec<usize> = self.healthy().collect();
        for m in healthy {
            let slot = self.slots.len() as u32;
            self.slots.push(Slot::probe(m));
            self.schedule_at(self.now_ns, Event::ResumeStream { slot });
        }
    }

    /// All final requests were answered. The run ends shortly.
    pub(super) fn on_all_final_reads(&mut self) {
        self.phase = Phase::Settling;
        self.schedule_after(SETTLE_NS, Event::End);
    }

    pub(super) fn on_end(&mut self) {
        if self.expects_divergence() {
            self.end_after_restart();
        } else if !self.postpone_end(Event::End) {
            self.phase = Phase::Over;
        }
    }

    /// The final requests to each member: a grant and a write, and reads of all data, now and at revisions that can
    /// still be read.
    fn final_requests(&mut self) -> Vec<(usize, Request)> {
        let all = RangeRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            ..RangeRequest::default()
        };
        let newest = self.workload.revision();
        let oldest = self.workload.compacted().clamp(1, newest);
        let mut requests = Vec::new();
        for m in self.healthy() {
            let grant = LeaseGrantRequest { id: LeaseId(0), ttl: 60 };
            let put = PutRequest {
                key: Bytes::from(format!("last{m}")),
                value: Bytes::from_static(b"look"),
                ..PutRequest::default()
            };
            requests.push((m, Request::LeaseGrant(grant)));
            requests.push((m, Request::Put(put)));
            requests.push((m, Request::Range(all.clone())));
            requests.push((m, Request::LeaseLeases));
            requests.push((m, Request::MemberList { linearizable: true }));
            requests.push((m, Request::Status));
        }
        for part in 0..=4 {
            let revision = oldest + (newest - oldest) * part / 4;
            let m = self.healthy().nth(part as usize % self.healthy().count().max(1)).unwrap_or(0);
            requests.push((m, Request::Range(RangeRequest { revision, ..all.clone() })));
            for m in self.healthy() {
                requests.push((m, Request::HashKv { revision }));
            }
        }
        requests
    }

    /// Checks that every member has applied all committed entries and has the same state.
    pub(super) fn check_converged(&mut self) {
        let committed = self.history.log.len() as u64;
        let healthy: Vec<usize> = self.healthy().collect();
        for m in healthy {
            let Some(process) = &self.machines[m].process else {
                return self.fail("no_progress", format!("m{m} is not running at the end"));
            };
            let LogIndex(applied) = process.node.state().applied;
            if applied < committed {
                let what = format!("m{m} has applied only {applied} of {committed} entries");
                return self.fail("no_progress", what);
            }
            self.take_digest(m);
            self.check_log_space(m);
        }
    }

    /// Records the largest size of a member's state, and the largest number of leases.
    pub(super) fn note_state_size(&mut self, m: usize) {
        let Machine { process, state_bytes_max, .. } = &mut self.machines[m];
        let state = process.as_ref().expect("it has just taken a turn").node.state();
        *state_bytes_max = state.kv.bytes().max(*state_bytes_max);
        if state.leases.len() > self.leases_max {
            self.leases_max = state.leases.len();
            self.history.bounds.backlog_ns = self.leases_max as u64 * self.plan.revocation_ns();
        }
    }

    /// Checks that checkpoints free space of the log, as otherwise restarts take ever longer. Only in runs without
    /// faults, since stalled disks delay checkpoints. A checkpoint is due when the log is as large as the state, which may
    /// have shrunk since the last one.
    fn check_log_space(&mut self, m: usize) {
        if self.plan.profile != Profile::NoFaults {
            return;
        }
        let Machine { disk, state_bytes_max, .. } = &self.machines[m];
        let segments = disk.names().filter(|name| name.ends_with(".wal"));
        let on_disk: u64 = segments.filter_map(|name| disk.length(name)).sum();
        let member = self.plan.member(m);
        let due_bytes = member.limits.checkpoint_log_bytes_min.max(*state_bytes_max);
        let limit = LOG_DUE_TIMES_MAX * due_bytes.max(member.layout.segment_bytes);
        if on_disk > limit {
            self.fail("memory", format!("m{m} keeps {on_disk} bytes of log on disk, more than {limit}"));
        }
    }

    /// Checks that all requests after the last restart were answered successfully, as there were no faults.
    pub(super) fn check_end(&mut self) {
        if self.machines.len() == 1 && self.machines[0].directory.is_refused {
            return;
        }
        self.check_converged();
        self.check_log_matching();
        if let Some((m, request)) = self.final_requests_left.front() {
            let what = format!("{request:?} was not sent to m{m} yet, members {:?}", self.checker.statuses);
            return self.fail("no_progress", what);
        }
        let runs: Vec<usize> = self.healthy().filter_map(|m| self.machines[m].run_number()).collect();
        let ops = self.history.ops.iter().filter(|op| runs.contains(&op.run));
        for op in ops {
            let is_successful = op.response.as_ref().is_some_and(|response| match &response.result {
                Ok(_) => true,
                Err(status) => {
                    use holdfast_scenarios::is_unknown;

                    use crate::check::matching::{goes_through_log, is_overload};
                    // A member that installs a snapshot does not learn the results of requests that it had forwarded.
                    let may_not_know =
                        self.checker.statuses[op.member].snapshots > 0 && goes_through_log(&op.request);
                    (may_not_know && is_unknown(*status))
                        || *status == holdfast_core::status::Status::NoSpace
                        || !(is_unknown(*status) || is_overload(*status))
                }
            });
            if !is_successful {
                let what = format!("m{} responded to {:?} with {:?}", op.member, op.request, op.response);
                return self.fail("no_progress", what);
            }
        }
        let quotas: Vec<bool> = self.plan.all_members().map(|member| member.quota_bytes.is_some()).collect();
        self.marks.hit_if(
            Mark::NoSpaceOnOne,
            quotas.contains(&true) && quotas.contains(&false) && self.has_no_space_refusal(),
        );
        self.check_version();
        self.mark_survivors();
    }

    fn has_no_space_refusal(&self) -> bool {
        self.history
            .log
            .iter()
            .any(|entry| matches!(entry.command, crate::oracle::model::ModelCommand::NoSpace(_)))
    }
}

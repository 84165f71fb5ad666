//! The recovery phase: all faults stop, and the cluster must make progress again.
//!
//! This phase is long enough for every lease to expire. Then the clients close their streams, and nothing may be left
//! over in any member. Then all members lose power once more and restart. Each must answer a lease grant, a write, a
//! linearizable read and a watch, and return all data.

use holdfast_incident::Incident;
use holdfast_scenarios::Action;

use super::World;
use super::clients::leaks;
use super::clients::streams::Slot;
use super::environment::Phase;
use super::event::Event;
use super::majority::HealedMajority;
use crate::checks::cluster::liveness::LEADER_TIMEOUTS_MAX;
use crate::disk::DiskFaults;
use crate::plan::{MS, Plan, SECOND};
use crate::record::Class;

/// Time for the restarted member to compare its data.
const RESTART_NS_MAX: u64 = 20 * SECOND;

/// Time for the leader to compare the hashes of a compaction.
const COMPARISON_NS_MAX: u64 = 5 * SECOND;
/// Time limit of the final reads. They begin with an election, so with a long timeout, that limit is a multiple of it.
const FINAL_READS_NS_MAX: u64 = 60 * SECOND;
const FINAL_READS_ELECTIONS_MAX: u64 = 10;

/// Time for the watches to receive the last writes.
pub const SETTLE_NS: u64 = 500 * MS;

/// How often the end is postponed for entries that were committed only a moment ago.
const POSTPONEMENTS_MAX: u32 = 8;

/// Time between two checks whether all members are ready.
const PROBE_NS: u64 = 100 * MS;

/// How often a clock is suspended while a token lasts, at most.
const SUSPENSIONS_MAX: u64 = 20;

/// How far the end of a run has come.
#[derive(Debug)]
pub struct Ending {
    /// Whether the fault phase would have ended without the script.
    pub faults_are_over: bool,
    /// The timelines at the end of the fault phase, if members keep them.
    pub incident: Option<Incident>,
    pub majority: HealedMajority,
    postponements_left: u32,
}

impl Default for Ending {
    fn default() -> Ending {
        Ending {
            faults_are_over: false,
            incident: None,
            majority: HealedMajority::default(),
            postponements_left: POSTPONEMENTS_MAX,
        }
    }
}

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
        let ttl_ns = self.env.plan.duration.ttl_ns_max as f64 / (1.0 - self.env.plan.drift);
        // If a member is out for good, the quorum may need one that is still down.
        let lacks_member = self.checks.healthy(&self.machines).count() < self.env.plan.members.len();
        let restart_ns = if lacks_member { self.env.plan.crashes.restart_ns.1 } else { 0 };

        (ttl_ns as u64 + expiry_slack_ns(&self.env.plan) + restart_ns + self.env.history.bounds.backlog_ns)
            .max(self.env.plan.duration.recovery_ns_min)
    }

    /// Begins the recovery phase: faults and client requests stop, leases expire, and watches catch up.
    pub(super) fn begin_recovery(&mut self) {
        if self.env.phase != Phase::Faults || !self.may_end_faults() {
            return;
        }
        self.env.record_action(None, Action::Wait);
        self.faults.replies_to_lose = 0;
        self.ending.incident = self.env.has_timelines.then(|| self.machines.incident(&self.env));
        if !self.forks.members.is_empty() {
            // Only an operator can decide which cluster is to continue.
            self.env.phase = Phase::Over;
            return;
        }
        self.env.phase = Phase::Recovery;
        for machine in self.machines.iter_mut() {
            let DiskFaults { ignores_flush, ignores_directory_flush, .. } = machine.disk.faults;
            machine.disk.faults =
                DiskFaults { ignores_flush, ignores_directory_flush, ..DiskFaults::default() };
            machine.disk.cancel_flush_faults();
            machine.pending_crashes.clear();
        }
        let crashes = &mut self.env.plan.crashes;
        (crashes.at_effect, crashes.at_disk_op) = (0.0, 0.0);
        (crashes.while_dirty, crashes.after_vote, crashes.after_received) = (0.0, 0.0, 0.0);
        self.env.plan.timing.pause = 0.0;
        self.env.plan.timing.work_unit_ns = self.env.plan.timing.work_unit_ns.min(1_000);
        self.env.plan.all_members_mut().for_each(|member| member.slowness = 1);
        for (low, high) in [&mut self.env.plan.timing.turn_ns, &mut self.env.plan.timing.completion_ns] {
            (*low, *high) = ((*low).min(MS), (*high).min(MS));
        }
        self.env.plan.clients.reply_lost = 0.0;
        self.env.plan.clocks.merge = 0.0;
        self.env.plan.streams.credit_ns = (1, 1000);
        self.faults.heal_cuts(&mut self.env, &mut self.machines, &mut self.network);
        self.network.heal();
        self.network.end_filters();
        self.env.plan.network.impairments.clear();
        self.machines.restart_machines(&mut self.env);
        self.settle_members();
        self.upgrade_all_members();
        (0..self.machines.len()).for_each(|m| self.set_etcd_difference(m, None));
        if !self.heal_majority() {
            self.heal_all();
        }
    }

    /// The time after the end of the faults within which a majority must have a leader.
    pub(super) fn leader_due_ns(&self) -> u64 {
        let plan = &self.env.plan;
        let stall_ns =
            stall_ns(plan) + suspension_ns(plan) + plan.timing.pause_ns.1 + plan.crashes.restart_ns.1;
        LEADER_TIMEOUTS_MAX * plan.election_ns() + stall_ns
    }

    /// From now on, all members and clients must make progress.
    pub(super) fn heal_all(&mut self) {
        self.clients.read_all_streams(&mut self.env);
        self.env.history.recovery_since = self.env.moment();
        self.env.log(None, Class::Phase, |_| "recovery".to_owned());

        let due_ns = self.leader_due_ns();
        if due_ns < self.recovery_ns() {
            self.env.clock.schedule_after(due_ns, Event::LeaderDue);
        }
        self.env.clock.schedule_after(self.recovery_ns(), Event::FinalPowerLoss);
    }

    /// Postpones the end if an entry was committed that not all members have applied yet. This happens a limited number
    /// of times.
    fn postpone_end(&mut self, event: Event) -> bool {
        let committed = self.env.history.log.len() as u64;
        let lags = self.checks.healthy(&self.machines).any(|m| self.checks.statuses[m].applied < committed);
        let is_postponed = lags && self.ending.postponements_left > 0;
        if is_postponed {
            self.ending.postponements_left -= 1;
            self.env.clock.schedule_after(SETTLE_NS, event);
        }
        is_postponed
    }

    /// Closes the streams. Returns true when the members have freed all that they held.
    fn have_clients_gone(&mut self) -> bool {
        self.clients.close_served_streams(&mut self.env, &mut self.machines);
        // A cluster without a leader is reported as such.
        self.checks.leader().is_none() || self.checks.is_nothing_left(&mut self.env, &self.machines)
    }

    /// All members lose power once more. Then the final reads begin.
    pub(super) fn begin_final_power_loss(&mut self) {
        if !self.env.expects_divergence() && !self.have_clients_gone() {
            return self.env.clock.schedule_after(PROBE_NS, Event::FinalPowerLoss);
        }
        if self.postpone_end(Event::FinalPowerLoss) {
            return;
        }
        if self.env.expects_divergence() {
            return self.end_without_report();
        }
        self.checks.check_members_at_rest(&mut self.env, &self.machines);
        self.env.phase = Phase::FinalRestart;
        self.black_out("before the final reads");
        self.clients.final_requests_left = self.clients.final_requests(&self.machines, &self.checks).into();
        self.clients.final_requests_left.extend(leaks::way_out(&self.env, &self.machines, &self.checks));
        self.clients.list.fill(Default::default());
        if !self.clients.list.is_empty() {
            self.env.clock.schedule_after(SECOND, Event::Probe);
        }
        let limit_ns = FINAL_READS_NS_MAX.max(FINAL_READS_ELECTIONS_MAX * self.env.plan.election_ns());
        self.env.clock.schedule_after(limit_ns, Event::End);
    }

    /// Begins the final reads when every member has a leader and has applied the whole log.
    pub(super) fn on_probe(&mut self) {
        // A member that catches up by a snapshot cannot return the results of requests to its callers.
        let committed = self.env.history.log.len() as u64;
        let is_ready = |m: usize| {
            let status = self.checks.statuses[m];
            let is_booted = self.checks.logs[m].is_booted() && self.machines[m].is_known;
            is_booted && status.has_leader && status.applied == committed
        };
        if !self.checks.healthy(&self.machines).all(is_ready) {
            return self.env.clock.schedule_after(PROBE_NS, Event::Probe);
        }
        self.env.phase = Phase::FinalReads;
        self.clients.resume_streams(&mut self.env);
        self.env.log(None, Class::Phase, |_| "final reads".to_owned());
        self.env.clock.schedule_at(self.env.clock.now_ns, Event::FinalRequest);
        let healthy: Vec<usize> = self.checks.healthy(&self.machines).collect();
        for m in healthy {
            let slot = self.clients.slots.len() as u32;
            self.clients.slots.push(Slot::probe(m));
            self.env.clock.schedule_at(self.env.clock.now_ns, Event::ResumeStream { slot });
        }
    }

    pub(super) fn on_end(&mut self) {
        if self.env.expects_divergence() {
            self.checks.end_after_restart(&mut self.env, &self.machines);
        } else if !self.postpone_end(Event::End) {
            self.env.phase = Phase::Over;
        }
    }

    /// At the end of the recovery phase, nothing has been reported. That is right if a compaction has removed the
    /// difference, or if the checks of this run do not cover it. The check at a start gets its chance now.
    fn end_without_report(&mut self) {
        if self.env.clock.now_ns - self.checks.compactions.differing_ns < COMPARISON_NS_MAX {
            return self.env.clock.schedule_after(COMPARISON_NS_MAX, Event::FinalPowerLoss);
        }
        self.env.phase = Phase::Over;
        let Some(m) = self.checks.divergent_member(&self.machines) else { return };
        let differs = self.checks.differs(&self.machines, m);
        let integrity = self.env.plan.settings.integrity;
        let compact_revision =
            self.machines[m].process.as_ref().map(|process| process.node.state().kv.compact_revision());
        if integrity.initial && differs {
            self.env.phase = Phase::FinalRestart;
            self.end_run(m, false, "to compare its data");
            self.env.clock.schedule_after(RESTART_NS_MAX, Event::End);
        } else if (integrity.periodic_ns.is_some() && differs)
            || (integrity.compaction_ns.is_some() && self.checks.compactions.differing == compact_revision)
        {
            self.checks.fail_without_report(&mut self.env, &self.machines);
        }
    }

    /// After the fault phase, all current members run. Other machines are switched off, except for those of removed
    /// members.
    fn settle_members(&mut self) {
        for m in 0..self.machines.len() {
            if self.machines[m].directory.is_wiped {
                self.switch_off(m, "because its disk was lost");
            } else if self.checks.configs.member_table().get(self.machines[m].id).is_some() {
                self.machines.schedule_first_start(&mut self.env, m, 1);
            } else if self.machines[m].has_started && !self.checks.configs.is_removed(self.machines[m].id) {
                // A removed member may still have to notify the others of its removal.
                self.switch_off(m, "because it is not a member");
            }
        }
    }

    /// Whether the faults are over, and a damaged member cannot recover because another voter is gone for good.
    pub(super) fn waits_for_operator(&self, m: usize) -> bool {
        let machine = &self.machines[m];
        let is_gone = |voter: &usize| !self.checks.healthy(&self.machines).any(|healthy| healthy == *voter);
        self.env.phase != Phase::Faults
            && machine.disk.counts.damaged > 0
            && machine.process.as_ref().is_some_and(|process| process.node.is_in_doubt())
            && self.checks.configs.voters().iter().any(is_gone)
    }

    /// The checks at the end of a run.
    pub fn check_end(&mut self) {
        if !self.forks.members.is_empty()
            || (self.machines.len() == 1 && self.machines[0].directory.is_refused)
        {
            return;
        }
        self.checks.check_converged(&mut self.env, &self.machines);
        self.checks.check_log_matching(&mut self.env, &self.machines);
        if let Some((m, request)) = self.clients.final_requests_left.front() {
            let what = format!(
                "{request:?} was not sent to {m} yet, members {:?}",
                self.checks.statuses,
                m = self.env.plan.names.of(*m)
            );
            return self.env.fail("no_progress", "final-requests-sent", what);
        }
        self.checks.check_final_responses(&mut self.env, &self.machines);
        leaks::check_way_out(&mut self.env);
        self.checks.check_version(&mut self.env, &self.machines);
        self.clients.mark_survivors(&mut self.env, &self.machines, &self.checks);
    }
}

//! Checks that the cluster makes progress after the faults.

use holdfast_core::Status;
use holdfast_core::base::LogIndex;
use holdfast_scenarios::is_unknown;

use super::Checks;
use crate::checks::history::matching::{goes_through_log, is_overload};
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::plan::Profile;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Largest log on disk, as a multiple of the size that makes a checkpoint due.
const LOG_DUE_TIMES_MAX: u64 = 20;

/// Number of election timeouts within which a leader must exist after the faults.
pub const LEADER_TIMEOUTS_MAX: u64 = 20;

impl Checks {
    pub fn check_leader(&self, env: &mut Environment) {
        if self.leader().is_none() {
            let statuses = &self.statuses;
            let what = format!(
                "no leader after {LEADER_TIMEOUTS_MAX} election timeouts without faults: {statuses:?}"
            );
            env.fail("no_progress", "leader-after-faults", what);
        }
    }

    /// Checks that every member has applied all committed entries and has the same state.
    pub fn check_converged(&mut self, env: &mut Environment, machines: &Machines) {
        let committed = env.history.log.len() as u64;
        let healthy: Vec<usize> = self.healthy(machines).collect();
        for m in healthy {
            let Some(process) = &machines[m].process else {
                let what = format!("{m} is not running at the end", m = env.plan.names.of(m));
                return env.fail("no_progress", "running-after-faults", what);
            };
            let LogIndex(applied) = process.node.state().applied;
            if applied < committed {
                let what = format!(
                    "{m} has applied only {applied} of {committed} entries",
                    m = env.plan.names.of(m)
                );
                return env.fail("no_progress", "caught-up-after-faults", what);
            }
            self.take_digest(env, machines, m);
            self.check_log_space(env, machines, m);
        }
    }

    /// Records the largest size of a member's state, and the largest number of leases.
    pub fn note_state_size(&mut self, env: &mut Environment, machines: &Machines, m: usize) {
        let state = machines[m].process.as_ref().expect("it has just taken a turn").node.state();
        let state_bytes_max = &mut self.members[m].state_bytes_max;
        *state_bytes_max = state.kv.bytes().max(*state_bytes_max);
        if state.leases.len() > self.load.leases_max {
            self.load.leases_max = state.leases.len();
            env.history.bounds.backlog_ns = self.load.leases_max as u64 * env.plan.revocation_ns();
        }
    }

    /// Checks that checkpoints free space of the log, as otherwise restarts take ever longer. Only in runs without
    /// faults, since stalled disks delay checkpoints. A checkpoint is due when the log is as large as the state, which
    /// may have shrunk since the last one.
    fn check_log_space(&self, env: &mut Environment, machines: &Machines, m: usize) {
        if env.plan.profile != Profile::NoFaults {
            return;
        }
        let disk = &machines[m].disk;
        let segments = disk.names().filter(|name| name.ends_with(".wal"));
        let on_disk: u64 = segments.filter_map(|name| disk.length(name)).sum();
        let member = env.plan.member(m);
        let due_bytes = member.limits.checkpoint_log_bytes_min.max(self.members[m].state_bytes_max);
        let limit = LOG_DUE_TIMES_MAX * due_bytes.max(member.layout.segment_bytes);
        if on_disk > limit {
            let what = format!(
                "{m} keeps {on_disk} bytes of log on disk, more than {limit}: {LOG_DUE_TIMES_MAX} times a \
                 segment, or the {due_bytes} bytes that make a checkpoint due",
                m = env.plan.names.of(m)
            );
            env.fail("memory", "log-on-disk", what);
        }
    }

    /// Checks that all requests after the last restart were answered successfully, as there were no faults.
    pub fn check_final_responses(&self, env: &mut Environment, machines: &Machines) {
        let runs: Vec<usize> = self.healthy(machines).filter_map(|m| machines[m].run_number()).collect();
        let ops = env.history.ops.iter().filter(|op| runs.contains(&op.run));
        for op in ops {
            let is_successful = op.response.as_ref().is_some_and(|response| match &response.result {
                Ok(_) => true,
                Err(status) => {
                    // A member that installs a snapshot does not learn the results of requests that it had forwarded.
                    let may_not_know =
                        self.statuses[op.member].snapshots > 0 && goes_through_log(&op.request);
                    (may_not_know && is_unknown(*status))
                        || *status == Status::NoSpace
                        || !(is_unknown(*status) || is_overload(*status))
                }
            });
            if !is_successful {
                let what = format!(
                    "{} responded to {:?} with {:?}",
                    env.plan.names.of(op.member),
                    op.request,
                    op.response
                );
                return env.fail("no_progress", "final-requests-served", what);
            }
        }
        let quotas: Vec<bool> = env.plan.all_members().map(|member| member.quota_bytes.is_some()).collect();
        env.marks.hit_if(
            Mark::NoSpaceOnOne,
            quotas.contains(&true) && quotas.contains(&false) && has_no_space_refusal(env),
        );
    }
}

/// Checks that the first leader stays while the world is known to be good.
pub fn check_first_election(env: &mut Environment, m: usize, term: u64) {
    if let Some(first) = env.history.leaderships.first().filter(|_| env.is_known_to_be_good()) {
        let what = format!(
            "there is no fault, but {m} is elected in term {term}, after a leader of term {}",
            first.term,
            m = env.plan.names.of(m)
        );
        env.fail("calm_election", "first-leader-stays", what);
    }
}

fn has_no_space_refusal(env: &Environment) -> bool {
    env.history.log.iter().any(|entry| matches!(entry.command, ModelCommand::NoSpace(_)))
}

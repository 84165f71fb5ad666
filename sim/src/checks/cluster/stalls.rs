//! Disks that do not finish a write of the log. A leader with such a disk must stop leading.

use holdfast_core::boundary::Input;

use super::Checks;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

impl Checks {
    /// Counts the ticks for which a node has waited for its disk.
    pub fn count_append_ticks(&mut self, m: usize, inputs: &[Input]) {
        let run = &mut self.runs[m];
        for input in inputs {
            match input {
                Input::Persisted { .. } => run.append_ticks = None,
                Input::Tick => run.append_ticks = run.append_ticks.map(|ticks| ticks + 1),
                _ => {}
            }
        }
    }

    /// Checks that a leader steps down if its disk does not respond for two election timeouts, unless it is the only
    /// voter. Otherwise the cluster would accept no writes while that disk is full or hangs.
    pub fn check_stalled_leader(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let process = machines[m].process.as_ref().expect("it took a turn");
        let Some(ticks) = self.runs[m].append_ticks else { return };
        if !self.statuses[m].leads || !exceeds_two_timeouts(ticks, env.plan.election_ticks_of(m)) {
            return;
        }
        if process.node.configuration().is_some_and(|(voters, _)| voters.len() > 1) {
            let what = format!(
                "{m} leads although its disk has not returned for {ticks} ticks, more than two \
                 election timeouts of {}",
                env.plan.election_ticks_of(m),
                m = env.plan.names.of(m)
            );
            env.fail("stalled_leader", "stalled-leader-steps-down", what);
        }
    }
}

fn exceeds_two_timeouts(ticks: u64, election_ticks: u32) -> bool {
    ticks > 2 * u64::from(election_ticks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_may_wait_for_its_disk_for_two_election_timeouts() {
        assert!(!exceeds_two_timeouts(20, 10));
        assert!(exceeds_two_timeouts(21, 10));
    }
}

//! Scenarios of version 2, which mean the same in the simulator as in a lab.

use holdfast_core::IntegrityChecks;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::sizes::Sizes;
use holdfast_scenarios::{Action, Condition, ScenarioStep, When};

use super::{MS, Plan, Profile, SECOND};

/// Election timeouts within which a cluster must have a leader, if a step needs one.
const ELECTIONS_MAX: u64 = 30;

/// Election timeouts in which a cluster has reacted to a fault.
const REACTION_ELECTIONS: u64 = 3;

impl Plan {
    pub fn is_like_lab(&self) -> bool {
        self.version >= 2
    }

    pub fn election_wait_ns(&self) -> u64 {
        ELECTIONS_MAX * self.election_ns()
    }

    /// Gives the members the defaults of the server. Without random faults, they are in one data centre.
    pub fn use_server_settings(&mut self) {
        if self.profile == Profile::NoFaults {
            self.use_fixed_values();
            self.network.base_ns = (MS / 5, MS);
            self.network.tail = 0.3;
            self.timing.client_delay_ns = (MS / 5, MS);
            self.clients.cancels_timed_out = 1.0;
            self.all_members_mut().for_each(|member| member.disk.sync_ns = (MS / 2, 3 * MS));
        }

        let settings = &mut self.settings;
        settings.heartbeat_ns = 100 * MS;
        settings.election_ticks = 10;
        settings.orders_elections = true;
        settings.cautious_starts = true;
        settings.lease_checkpoint_ns = None;
        settings.auto_compaction = None;
        settings.integrity = IntegrityChecks::default();
        settings.watch_progress_ns = 600 * SECOND;

        for member in self.all_members_mut() {
            member.limits = Limits::default();
            member.sizes = Sizes::default();
            member.reads_checkpoints = true;
        }
    }

    /// Lets the steps begin when the cluster works, and gives a last fault or holder the time to have its effect.
    pub fn frame_script(&mut self) {
        let wait = |when| ScenarioStep { when, ..ScenarioStep::new(0) };
        let election_ns = self.election_ns();
        let Some(last) = self.script.last() else { return };

        if !matches!(last.action, Action::Wait | Action::Advance(_) | Action::Call { .. }) {
            let ttls_s = self.script.iter().filter_map(|step| match &step.action {
                Action::Holder(holder) => Some(holder.ttl_s),
                _ => None,
            });
            let lasts_ns = last.action.lasts_ns().unwrap_or(0).max(ttls_s.max().unwrap_or(0) * SECOND);
            self.script.push(wait(When::After(lasts_ns + REACTION_ELECTIONS * election_ns)));
        }

        let elected = When::Once { condition: Condition::Leader, within_ns: self.election_wait_ns() };
        let published = When::After(election_ns / 2);
        self.script.splice(0..0, [wait(elected), wait(published)]);
    }
}

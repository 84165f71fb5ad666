//! Checks that the state version rises only when every member supports it, and that it does then.

use holdfast_core::internal::command::Command;
use holdfast_core::internal::state::STATE_VERSION;

use super::Checks;
use crate::marks::Mark;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

impl Checks {
    pub fn observe_release(&mut self, env: &mut Environment, m: usize) {
        let version = env.plan.member(m).state_version;
        let newest = &mut self.members[m].supported_version_max;
        env.marks.hit_if(Mark::MemberDowngraded, version < *newest);
        *newest = version.max(*newest);
    }

    /// Checks an entry that raises the state version: every member must have run a program that supports it.
    pub fn check_raised(&self, env: &mut Environment, machines: &Machines, m: usize, index: u64) {
        let Some(record) = self.logs[m].at(index) else { return };
        let Some(version) = Command::state_version_of(&record.data) else { return };
        let status = self.statuses[m];
        // An entry of another leader is either old or was checked there.
        if !status.leads || record.term != status.term {
            return;
        }
        // The entry may have waited for the disk since `applied_when_written`. When proposing it, the leader could not
        // wait for members that it had not learned about yet, or that it knew to be removed.
        let current = &machines[m].process.as_ref().expect("it is running").node.state().members;
        let mut members = self.configs.members_at(status.applied_when_written).into_iter();
        let lagging = members.find(|id| {
            current.get(*id).is_some()
                && machines.number_of(*id).is_some_and(|m| self.members[m].supported_version_max < version)
        });
        if let Some(lagging) = lagging.and_then(|id| machines.number_of(id)) {
            let what = format!(
                "{m} raises the state version to {version}, which {lagging} never supported",
                m = env.plan.names.of(m),
                lagging = env.plan.names.of(lagging)
            );
            env.fail("version", "raised-when-all-support", what);
        }
    }

    /// Records the version after a turn. A member does not report one that it replays, which a forced start may be the
    /// first to apply.
    pub fn note_state_version(&mut self, machines: &Machines, m: usize) {
        let state = machines[m].process.as_ref().expect("it has just taken a turn").node.state();
        self.versions.state_version = self.versions.state_version.max(state.version);
    }

    /// Records the state version that a member reports.
    pub fn observe_version(&mut self, env: &mut Environment, version: u32) {
        self.versions.state_version = self.versions.state_version.max(version);
        env.marks.hit_if(Mark::StateVersionRaised, self.versions.began_mixed);
    }

    /// Checks that in the end the state has the newest version, if all members run the newest release.
    pub fn check_version(&self, env: &mut Environment, machines: &Machines) {
        let all_healthy = self.configs.member_table().list().len() == self.healthy(machines).count();
        let outdated = self.healthy(machines).find(|m| {
            let process = machines[*m].process.as_ref();
            process.is_some_and(|process| process.node.state().version < STATE_VERSION)
        });
        if let Some(m) = outdated.filter(|_| all_healthy) {
            let what = format!(
                "all members support state version {STATE_VERSION}, but {m} uses {:?}",
                machines[m].process.as_ref().map(|process| process.node.state().version),
                m = env.plan.names.of(m)
            );
            env.fail("no_progress", "state-version-after-faults", what);
        }
    }
}

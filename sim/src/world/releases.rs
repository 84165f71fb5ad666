//! Clusters with programs of two releases, of which the newer one supports a later version of `State`.
//!
//! Operators upgrade and downgrade the members one by one. A member with the previous release must stop at entries that
//! it does not support. Such entries may be committed only after every member has run a program that supports them.

use holdfast_core::internal::command::Command;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::{Action, MemberRef};

use super::World;
use super::environment::Phase;
use super::event::Event;
use crate::marks::Mark;
use crate::plan::{EARLIER, PlantedFault};
use crate::record::Class;

impl World {
    pub(super) fn on_release_due(&mut self) {
        if self.env.phase != Phase::Faults {
            return;
        }
        let in_use = self.machines.in_use();
        let m = *self.env.random.faults.pick(&in_use);
        let version = if self.env.random.faults.chance(self.env.plan.releases.downgrade) {
            EARLIER
        } else {
            STATE_VERSION
        };
        if !self.runs_release(m, version) && !self.checks.is_forced(m) {
            self.change_release(m, version);
        }
        self.env.schedule_fault(self.env.plan.releases.every_ns, Event::Release);
    }

    fn runs_release(&self, m: usize, state_version: u32) -> bool {
        let member = self.env.plan.member(m);
        member.state_version == state_version && !member.runs_etcd
    }

    /// Restarts the member with a release of Holdfast that supports this version of `State`.
    pub(super) fn change_release(&mut self, m: usize, state_version: u32) {
        let member = MemberRef::Number(m);
        self.env.record_action(None, Action::ChangeRelease { member, state_version });
        self.env.log(Some(m), Class::Crash, |names| {
            format!(
                "{m} restarts with a program that supports state version {state_version}",
                m = names.of(m)
            )
        });
        self.env.plan.member_mut(m).state_version = state_version;
        self.env.plan.member_mut(m).runs_etcd = false;
        self.end_run(m, false, "to change its release");
    }

    /// The checks take forced entries as committed before they are flushed, and releases differ in these entries. So a
    /// forced member gets the newest release before its start, and keeps it until its entries are on the disk.
    pub(super) fn upgrade_forced_member(&mut self, m: usize) {
        if !self.env.plan.member(m).runs_etcd && !self.runs_release(m, STATE_VERSION) {
            self.change_release(m, STATE_VERSION);
        }
    }

    /// Upgrades all members to the newest release.
    pub(super) fn upgrade_all_members(&mut self) {
        for m in 0..self.machines.len() {
            if !self.runs_release(m, STATE_VERSION) {
                self.change_release(m, STATE_VERSION);
            }
        }
    }

    /// Handles a member that stops because of an entry that its program does not support: the operator upgrades the
    /// program.
    pub fn on_newer_state(&mut self, m: usize, why: &str) {
        let known = self.env.plan.member(m).state_version;
        let applied = self.checks.statuses[m].applied;
        let next = self.checks.logs[m].at(applied + 1);
        let is_next = next.is_some_and(|record| Command::state_version_of(&record.data) > Some(known));
        if self.checks.versions.state_version <= known && !is_next {
            let what = format!(
                "{m} supports state version {known}, and there is no later one: {why}",
                m = self.env.plan.names.of(m)
            );
            return self.env.fail("version", "stop-for-state-version", what);
        }
        self.env.marks.hit(Mark::EarlierReleaseRefused);
        self.env.log(Some(m), Class::Start, |names| {
            format!("{m} stops at a state version later than {known}", m = names.of(m))
        });
        self.env.plan.member_mut(m).state_version = STATE_VERSION;
        self.upgrade_program(m);
    }

    fn upgrade_program(&mut self, m: usize) {
        if self.machines[m].process.is_some() {
            return self.end_run(m, false, "because it does not support the state version");
        }
        let pause_ns =
            if self.env.phase == Phase::Faults { self.machines.draw_restart(&self.env, m) } else { 1 };
        self.env.clock.schedule_after(pause_ns, Event::Start { member: m as u32 });
    }

    /// A member may stop because of its release only if that is older than the version in its state.
    pub fn on_older_release(&mut self, m: usize, why: &str) {
        let process = self.machines[m].process.as_ref().expect("it is running");
        if process.release >= process.node.state().versions.cluster {
            return self.env.fail(
                "downgrade",
                "stop-for-downgrade",
                format!("{m} stopped: {why}", m = self.env.plan.names.of(m)),
            );
        }
        self.env.log(Some(m), Class::Start, |names| format!("{m} stops: {why}", m = names.of(m)));
        self.end_run(m, false, "because its release is too old");
    }

    /// Planted fault: a member with the previous release reports that it supports the newest version.
    pub(super) fn report_false_version(&mut self, m: usize) {
        if self.env.plan.planted != Some(PlantedFault::FalseVersion)
            || self.env.plan.member(m).state_version == STATE_VERSION
        {
            return;
        }
        if let Some(leader) = self.checks.leader().filter(|leader| *leader != m) {
            self.network.send(
                &mut self.env,
                &self.machines,
                m,
                leader,
                PeerMessage::StateVersion { state_version: STATE_VERSION },
            );
        }
    }
}

//! Runs in which one member stores another value than the others. Its data has to be reported, and no other member's.
//!
//! Such a run ends with the report. No other check applies, since the responses of that member are wrong.

use holdfast_core::base::MemberId;
use holdfast_core::request::{Alarm, Request};

use super::Checks;
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::world::environment::{Environment, Phase};
use crate::world::machines::Machines;

impl Checks {
    /// The member that has received another value.
    pub fn divergent_member(&self, machines: &Machines) -> Option<usize> {
        machines.number_of(self.divergent?)
    }

    /// Whether a report may name this member. Id 0 means an unknown one, if too few members responded for a majority.
    fn may_be_named(&self, machines: &Machines, member: MemberId) -> bool {
        self.divergent_member(machines).is_some_and(|m| [machines[m].id, MemberId(0)].contains(&member))
    }

    /// A member reports that another one's data differs. This is true only if a planted fault changed that data.
    pub fn on_data_differs(&self, env: &mut Environment, machines: &Machines, m: usize, member: MemberId) {
        let is_right = self.may_be_named(machines, member);
        if is_right && env.expects_divergence() {
            return;
        }
        let comment = if is_right { "which is true" } else { "which is wrong" };
        let differing =
            machines.number_of(member).map_or("an unknown member".to_owned(), |m| env.plan.names.of(m));
        let what =
            format!("{m} reports that the data of {differing} differs, {comment}", m = env.plan.names.of(m));
        env.fail("corruption", "only-differing-data-reported", what);
    }

    /// Ends the run if a newly committed entry raises the alarm.
    pub fn observe_corrupt_alarm(&self, env: &mut Environment, machines: &Machines, index: u64) {
        let command = &env.history.log[index as usize - 1].command;
        let ModelCommand::Request(Request::AlarmSet { activate: true, alarm: Alarm::Corrupt, member }) =
            *command
        else {
            return;
        };
        if !env.expects_divergence() || !self.may_be_named(machines, member) {
            let what = format!("entry {index} raises the alarm for member {member:x}, which is wrong");
            return env.fail("corruption", "alarm-names-right-member", what);
        }
        env.marks.hit(Mark::DivergenceReported);
        env.phase = Phase::Over;
    }

    /// Ends the run if the member that has stopped because of its data is the right one.
    pub fn on_inconsistent_start(&self, env: &mut Environment, machines: &Machines, m: usize) {
        if self.divergent_member(machines) != Some(m) {
            let what = format!("{m} stops, but its data is right", m = env.plan.names.of(m));
            return env.fail("corruption", "only-differing-member-stops", what);
        }
        env.marks.hit(Mark::DivergentMemberStopped);
        env.phase = Phase::Over;
    }

    /// Whether the state of a member differs from that of the next one, at the same entry.
    pub fn differs(&self, machines: &Machines, m: usize) -> bool {
        let hash = |m: usize| machines[m].process.as_ref().map(|process| process.node.state().hash());
        let applied = |m: usize| self.statuses[m].applied;
        let other = (m + 1) % machines.len();
        applied(m) == applied(other) && hash(m) != hash(other)
    }

    /// The restarted member has not stopped. That is right only if a compaction has removed the difference since.
    pub fn end_after_restart(&self, env: &mut Environment, machines: &Machines) {
        env.phase = Phase::Over;
        if self.divergent_member(machines).is_some_and(|m| self.differs(machines, m)) {
            self.fail_without_report(env, machines);
        }
    }

    pub fn fail_without_report(&self, env: &mut Environment, machines: &Machines) {
        let m = self.divergent_member(machines).expect("a report is expected only after a change");
        let what = format!(
            "the data of {m} differs, but {:?} reports nothing",
            env.plan.settings.integrity,
            m = env.plan.names.of(m)
        );
        env.fail("corruption", "difference-is-reported", what);
    }
}

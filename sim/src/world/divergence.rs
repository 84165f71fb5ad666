//! Runs in which one member stores another value than the others. Its data has to be reported, and no other member's.
//!
//! Such a run ends with the report. No other check applies, since the responses of that member are wrong.

use holdfast_core::base::MemberId;
use holdfast_core::request::{Alarm, Request};

use super::event::Event;
use super::{Phase, World};
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::plan::{Profile, SECOND};

/// Time for the restarted member to compare its data.
const RESTART_NS_MAX: u64 = 20 * SECOND;

impl World {
    pub(super) fn expects_divergence(&self) -> bool {
        self.plan.profile == Profile::Divergence && self.plan.planted.is_none()
    }

    /// The member that has received another value.
    fn divergent(&self) -> Option<usize> {
        self.number_of(self.injector.changed.as_ref()?.0)
    }

    /// Whether a report may name this member. Id 0 means an unknown one, if too few members responded for a majority.
    fn may_be_named(&self, member: MemberId) -> bool {
        self.divergent().is_some_and(|m| [self.ids[m], MemberId(0)].contains(&member))
    }

    /// A member reports that another one's data differs. This is true only if a planted fault changed that data.
    pub(super) fn on_data_differs(&mut self, m: usize, member: MemberId) {
        let is_right = self.may_be_named(member);
        if is_right && self.expects_divergence() {
            return;
        }
        let comment = if is_right { "which is true" } else { "which is wrong" };
        let differing = self.number_of(member).map_or("an unknown member".to_owned(), |m| format!("m{m}"));
        self.fail("corruption", format!("m{m} reports that the data of {differing} differs, {comment}"));
    }

    /// Ends the run if a newly committed entry raises the alarm.
    pub(super) fn observe_corrupt_alarm(&mut self, index: u64) {
        let command = &self.history.log[index as usize - 1].command;
        let ModelCommand::Request(Request::AlarmSet { activate: true, alarm: Alarm::Corrupt, member }) =
            *command
        else {
            return;
        };
        if !self.expects_divergence() || !self.may_be_named(member) {
            return self.fail(
                "corruption",
                format!("entry {index} raises the alarm for member {member:x}, which is wrong"),
            );
        }
        self.marks.hit(Mark::DivergenceReported);
        self.phase = Phase::Over;
    }

    /// Ends the run if the member that has stopped because of its data is the right one.
    pub(super) fn on_inconsistent_start(&mut self, m: usize) {
        if self.divergent() != Some(m) {
            return self.fail("corruption", format!("m{m} stops, but its data is right"));
        }
        self.marks.hit(Mark::DivergentMemberStopped);
        self.phase = Phase::Over;
    }

    /// At the end of the recovery phase, nothing has been reported. That is right if a compaction has removed the
    /// difference, or if the checks of this run do not cover it. The check at a start gets its chance now.
    pub(super) fn end_without_report(&mut self) {
        self.phase = Phase::Over;
        let Some(m) = self.divergent() else { return };
        let differs = self.differs(m);
        let checks = self.plan.settings.integrity;
        let compact_revision =
            self.machines[m].process.as_ref().map(|process| process.node.state().kv.compact_revision());
        if checks.initial && differs {
            self.phase = Phase::FinalRestart;
            self.end_run(m, false, "to compare its data");
            self.schedule_after(RESTART_NS_MAX, Event::End);
        } else if (checks.periodic_ns.is_some() && differs)
            || (checks.compaction_ns.is_some() && self.checker.differing_compaction == compact_revision)
        {
            self.fail_without_report();
        }
    }

    /// Whether the state of a member differs from that of the next one, at the same entry.
    fn differs(&self, m: usize) -> bool {
        let hash = |m: usize| self.machines[m].process.as_ref().map(|process| process.node.state().hash());
        let applied = |m: usize| self.checker.statuses[m].applied;
        let other = (m + 1) % self.machines.len();
        applied(m) == applied(other) && hash(m) != hash(other)
    }

    /// The restarted member has not stopped. That is right only if a compaction has removed the difference since.
    pub(super) fn end_after_restart(&mut self) {
        self.phase = Phase::Over;
        if self.divergent().is_some_and(|m| self.differs(m)) {
            self.fail_without_report();
        }
    }

    fn fail_without_report(&mut self) {
        let m = self.divergent().expect("a report is expected only after a change");
        self.fail(
            "corruption",
            format!("the data of m{m} differs, but {:?} reports nothing", self.plan.settings.integrity),
        );
    }
}

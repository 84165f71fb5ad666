//! The introductions with which connections begin, and the ledgers in which members remember each other.
//!
//! The network has no connections, so two processes exchange introductions when a message passes between them.

use bytes::Bytes;
use holdfast_core::Input;
use holdfast_core::introduction::Introduction;

use super::World;
use super::environment::Phase;
use super::event::{Event, ProcessEvent};
use super::machines::process::Meeting;
use super::network::MessageInFlight;
use crate::plan::{MS, NetworkPlan};

/// Heartbeat intervals after which the introductions are repeated.
const REPEAT_TICKS: u64 = 10;

/// Introductions are rare, so each is late so many times more often than a message.
const INTRODUCTION_LATENESS: f64 = 10.0;

/// The longest write of a ledger.
const LEDGER_NS_MAX: u64 = 20 * MS;

impl World {
    pub(super) fn store_ledger(&mut self, m: usize, contents: Bytes) {
        let process = self.machines[m].process.as_mut().expect("it is running");
        process.storage.ledger = Some(contents);

        let takes_ns =
            self.env.random.rng_for("ledger", m as u64, self.env.clock.now_ns).between(1, LEDGER_NS_MAX);
        self.env.clock.schedule_after(takes_ns, ProcessEvent::LedgerStored.of(process.run));
    }

    pub(super) fn on_ledger_stored(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        machine.directory.ledger = machine.process.as_mut().expect("it is running").storage.ledger.take();
        self.pass_news(m, Input::LedgerStored);
    }

    /// Whether a connection carries this message to its receiver, which is running.
    pub(super) fn is_carried(&mut self, sent: &MessageInFlight) -> bool {
        let MessageInFlight { from, to, from_run, .. } = *sent;
        let earlier =
            self.machines[to].process.as_ref().expect("it is running").meetings.get(&from_run).copied();
        let repeat_ns = REPEAT_TICKS * self.env.plan.settings.heartbeat_ns;
        let is_recent = earlier.is_some_and(|meeting| self.env.clock.now_ns < meeting.at_ns + repeat_ns);

        if !is_recent && self.machines[from].run_number() == Some(from_run) {
            return self.introduce(from, to);
        }
        // No connection joins two processes that have never met. Between intact members, that must not matter.
        let are_intact = || !self.machines[from].directory.is_wiped && !self.machines[to].directory.is_wiped;
        earlier.map_or_else(are_intact, |meeting| meeting.is_accepted)
    }

    /// Returns whether two running members accept each other.
    fn introduce(&mut self, one: usize, other: usize) -> bool {
        if self.env.plan.member(one).runs_etcd || self.env.plan.member(other).runs_etcd {
            return true;
        }

        let node = |m: usize| &self.machines[m].process.as_ref().expect("it is running").node;
        let to_other = node(one).introduction(self.machines[other].id);
        let to_one = node(other).introduction(self.machines[one].id);
        let verdict = node(other).judge(&to_other).and(node(one).judge(&to_one));

        let meeting = Meeting { at_ns: self.env.clock.now_ns, is_accepted: verdict.is_ok() };
        for (from, to, introduction) in [(one, other, to_other), (other, one, to_one)] {
            self.checks.observe_meeting(&mut self.env, &self.machines, [from, to], verdict);
            let run = self.machines[from].run_number().expect("it is running");
            self.machines[to].process.as_mut().expect("it is running").meetings.insert(run, meeting);
            self.delay_copy([from, to], &introduction);
            self.pass_news(to, Input::Introduced(Box::new(introduction)));
        }
        meeting.is_accepted
    }

    fn delay_copy(&mut self, [from, to]: [usize; 2], introduction: &Introduction) {
        let NetworkPlan { late, late_ns, .. } = self.network.plan;
        let link = (from * self.machines.len() + to) as u64;
        let mut rng = self.env.random.rng_for("late introduction", link, self.env.clock.now_ns);
        if !rng.chance(INTRODUCTION_LATENESS * late) {
            return;
        }

        let run = self.machines[to].run_number().expect("it is running") as u32;
        let number = self.network.late_introductions.len();
        self.network.late_introductions.push(introduction.clone());

        let delay_ns = rng.log_between(late_ns.0, late_ns.1);
        self.env.clock.schedule_after(delay_ns, Event::LateIntroduction { run, number });
    }

    /// Like other late copies, it is dropped when the faults end.
    pub(super) fn on_late_introduction(&mut self, run: u32, number: usize) {
        let introduction = self.network.late_introductions[number].clone();
        if self.env.phase == Phase::Faults {
            self.if_running(run, |world, m| world.pass_news(m, Input::Introduced(Box::new(introduction))));
        }
    }

    /// Only a member in doubt has to act before its next tick.
    pub(super) fn pass_news(&mut self, m: usize, input: Input) {
        let machine = &mut self.machines[m];
        machine.add_news(input);

        if machine.process.as_ref().is_some_and(|process| process.node.is_in_doubt())
            || machine.directory.is_wiped
        {
            self.checks.on_doubt(m);
            self.machines.schedule_turn_now(&mut self.env, m);
        }
    }
}

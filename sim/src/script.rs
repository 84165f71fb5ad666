//! Performs the steps of a script one after the other, on the simulated core (ring 1) and the simulated server (ring
//! 2).
//!
//! A step waits for a time, a condition, or the response to the previous step. `Stage` is what a ring adds: its clock,
//! and what each action does.

use std::collections::BTreeMap;

use holdfast_scenarios::{
    Action, Cluster, Expect, MemberNames, MemberRef, RequestOutcome, ScenarioStep, When,
};

use crate::describe;

/// A script in progress. `N` is what a name in the script refers to.
#[derive(Debug)]
pub struct Script<N> {
    pub steps: Vec<ScenarioStep>,
    next: usize,
    waiting_for: WaitingFor,
    pub names: BTreeMap<String, N>,
    /// Steps whose request has no result yet, by the number of the request.
    pending: BTreeMap<u32, usize>,
    pub expectations: Expectations,
    /// The step whose expectation, condition or action has ended the run.
    pub failed_step: Option<usize>,
    /// The result that this step did not expect.
    pub failed_outcome: Option<RequestOutcome>,
}

/// The steps whose `expect` is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectations {
    All,
    OfStep(usize),
    None,
}

/// What the next step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitingFor {
    /// The scheduled time.
    Time,
    Condition,
    /// An election, because the step names a role.
    Leader,
    /// The result of this request.
    Result(u32),
    Nothing,
}

impl<N> Script<N> {
    pub fn new(steps: Vec<ScenarioStep>) -> Script<N> {
        let steps = steps.into_iter().flat_map(wait_instead_of_advancing).collect();
        let waiting_for = WaitingFor::Nothing;
        Script {
            steps,
            next: 0,
            waiting_for,
            names: BTreeMap::new(),
            pending: BTreeMap::new(),
            expectations: Expectations::All,
            failed_step: None,
            failed_outcome: None,
        }
    }

    pub fn is_done(&self) -> bool {
        self.next == self.steps.len() && self.pending.is_empty()
    }

    /// The number of the next step.
    pub fn next_number(&self) -> u32 {
        self.next as u32
    }

    pub fn waits_for_condition(&self) -> bool {
        matches!(self.waiting_for, WaitingFor::Condition | WaitingFor::Leader)
    }

    /// Records that a step has sent its request, which has this number. The next step may wait for the result.
    pub fn add_request(&mut self, step: usize, request: u32) {
        let Action::Call { call, .. } = &self.steps[step].action else { return };
        if call.waits || call.expect != Expect::Anything {
            self.pending.insert(request, step);
        }
        if call.waits {
            self.waiting_for = WaitingFor::Result(request);
        }
    }
}

/// Time costs nothing in a simulation, so a step that advances the clocks becomes one that waits.
fn wait_instead_of_advancing(step: ScenarioStep) -> Vec<ScenarioStep> {
    let Action::Advance(ns) = step.action else { return vec![step] };
    let waiting = ScenarioStep { when: When::After(ns), ..ScenarioStep::new(step.line) };
    vec![ScenarioStep { action: Action::Wait, ..step }, waiting]
}

/// A simulated cluster on which a script is performed.
pub trait Stage: Cluster + Sized {
    /// What a name in the script refers to.
    type Named;

    fn script(&self) -> &Script<Self::Named>;

    fn script_mut(&mut self) -> &mut Script<Self::Named>;

    /// The time since the beginning of the run.
    fn now_ns(&self) -> u64;

    /// Whether a step may be performed now.
    fn accepts_steps(&self) -> bool;

    /// How long a step that names a role waits for an election. `None`: it fails at once.
    fn election_wait_ns(&self) -> Option<u64> {
        None
    }

    /// Calls `on_step` with this number at this time.
    fn schedule_step(&mut self, number: u32, at_ns: u64);

    /// Calls `on_next_step` with this number, now or as soon as possible.
    fn schedule_next_step(&mut self, number: u32);

    /// Performs a step, and returns what its name refers to. Errors: a name or role to which no member corresponds at
    /// this moment.
    fn perform(&mut self, number: usize, step: &ScenarioStep) -> Result<Option<Self::Named>, String>;

    /// The last step is done, and its result was checked.
    fn on_end_of_script(&mut self) {}

    fn member_names(&self) -> MemberNames {
        MemberNames::default()
    }

    /// The states of all members, for messages.
    fn member_states(&self) -> String;

    /// Ends the run, since a check failed.
    fn fail(&mut self, check: &'static str, rule: &'static str, what: String);

    fn fail_step(&mut self, check: &'static str, rule: &'static str, step: usize, what: String) {
        if self.accepts_steps() {
            self.script_mut().failed_step = Some(step);
        }
        self.fail(check, rule, what);
    }

    /// Prepares the next step.
    fn prepare_next_step(&mut self) {
        if !self.accepts_steps() {
            return;
        }
        let now_ns = self.now_ns();
        let script = self.script_mut();
        let Some(step) = script.steps.get(script.next) else {
            script.waiting_for = WaitingFor::Nothing;
            if script.is_done() {
                self.on_end_of_script();
            }
            return;
        };
        if step.action.is_prepared_early() {
            return self.perform_next_step();
        }
        let number = script.next_number();
        let (waiting_for, at_ns) = match &step.when {
            When::After(pause_ns) => (WaitingFor::Time, now_ns + pause_ns),
            When::At(at_ns) => (WaitingFor::Time, now_ns.max(*at_ns)),
            When::Once { within_ns, .. } => (WaitingFor::Condition, now_ns + within_ns),
        };
        script.waiting_for = waiting_for;
        self.schedule_step(number, at_ns);
        self.check_condition();
    }

    /// The step is due, or the time limit for its condition has passed.
    fn on_step(&mut self, number: u32) {
        if self.script().next != number as usize || !self.accepts_steps() {
            return;
        }
        match self.script().waiting_for {
            WaitingFor::Time => match self.election_wait_ns().filter(|_| self.lacks_leader()) {
                Some(wait_ns) => {
                    self.script_mut().waiting_for = WaitingFor::Leader;
                    self.schedule_step(number, self.now_ns() + wait_ns);
                }
                None => self.perform_next_step(),
            },
            WaitingFor::Leader => self.perform_next_step(),
            WaitingFor::Condition => {
                let step = &self.script().steps[number as usize];
                let When::Once { condition, within_ns } = &step.when else { return };
                let what = format!(
                    "line {}: {} has waited {} s in vain until {}; {}",
                    step.line,
                    if step.line == 0 { "before its first step, the scenario" } else { "the step" },
                    *within_ns as f64 / 1e9,
                    describe::condition(&self.member_names(), condition),
                    self.member_states()
                );
                self.fail_step("no_progress", "condition-of-step", number as usize, what);
            }
            WaitingFor::Result(_) | WaitingFor::Nothing => {}
        }
    }

    /// Performs the next step if its condition holds.
    fn check_condition(&mut self) {
        if !self.script().waits_for_condition() || !self.accepts_steps() {
            return;
        }
        let script = self.script();
        let is_due = match &script.steps[script.next].when {
            When::Once { condition, .. } => condition.holds(self),
            When::After(_) | When::At(_) => !self.lacks_leader(),
        };
        if is_due {
            self.perform_next_step();
        }
    }

    /// Whether the next step names a role that no member has before an election.
    fn lacks_leader(&self) -> bool {
        let members = self.script().steps[self.script().next].action.members();
        let lacks_old_leader = members.contains(&MemberRef::OldLeader) && self.old_leader().is_none();
        self.leader().is_none() && (members.contains(&MemberRef::Leader) || lacks_old_leader)
    }

    fn perform_next_step(&mut self) {
        let script = self.script_mut();
        let number = script.next;
        let step = script.steps[number].clone();
        script.next += 1;
        script.waiting_for = WaitingFor::Nothing;
        match self.perform(number, &step) {
            Ok(named) => {
                if let (Some(name), Some(named)) = (step.name, named) {
                    self.script_mut().names.insert(name, named);
                }
            }
            Err(error) => {
                return self.fail_step(
                    "script",
                    "step-is-possible",
                    number,
                    format!("line {}: {error}", step.line),
                );
            }
        }
        if self.script().waiting_for == WaitingFor::Nothing {
            self.prepare_next_step();
        }
    }

    /// The result of a request is known. Results that no step expects are ignored.
    fn on_request_outcome(&mut self, request: u32, outcome: &RequestOutcome) {
        let Some(step) = self.script_mut().pending.remove(&request) else { return };
        self.check_outcome(step, outcome);
        let script = self.script_mut();
        if script.waiting_for == WaitingFor::Result(request) {
            script.waiting_for = WaitingFor::Nothing;
            let number = script.next_number();
            self.schedule_next_step(number);
        } else if script.is_done() {
            self.on_end_of_script();
        }
    }

    fn on_next_step(&mut self, number: u32) {
        let script = self.script();
        if script.next == number as usize && script.waiting_for == WaitingFor::Nothing {
            self.prepare_next_step();
        }
    }

    /// Checks whether the result of a request is the expected one.
    fn check_outcome(&mut self, step: usize, outcome: &RequestOutcome) {
        let ScenarioStep { line, action, .. } = &self.script().steps[step];
        let Action::Call { call, .. } = action else { return };
        let is_checked =
            [Expectations::All, Expectations::OfStep(step)].contains(&self.script().expectations);
        if is_checked && !call.expect.is_met_by(outcome) {
            let what = format!(
                "line {line}: `{}` {}, but the step expects {}",
                describe::request(&call.request),
                describe::outcome(outcome),
                describe::expectation(&call.expect)
            );
            if self.accepts_steps() {
                self.script_mut().failed_outcome = Some(outcome.clone());
            }
            self.fail_step("expect", "result-of-step", step, what);
        }
    }
}

//! Shrinking: turns a recorded plan that fails a check into a smaller one that fails the same check.
//!
//! First, everything after the failure is removed. Then delta debugging removes consecutive steps, from half of them
//! down to single steps. Then settings become simpler and requests smaller. All of this is repeated until nothing more
//! can be removed, or the effort is used up. A candidate is accepted if it breaks the same rule, and
//! an `expect` for the same reasons.

mod lines;
mod settings;
mod shapes;
mod surprise;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_scenarios::{Action, ScenarioStep, StepRequest, StepUser};
use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::rng::derive;
use holdfast_sim::run::{run_plan, run_world};
use holdfast_sim::threads;
use holdfast_sim::world::World;
pub use lines::shrink_lines;
use surprise::Surprise;

/// Number of seeds that are tried for each candidate once a plan is small. The seed determines what the plan leaves
/// random.
const SEEDS: u64 = 4;
/// Number of steps up to which trying other seeds is worth the time.
const SMALL_PLAN_STEPS: usize = 40;

/// When shrinking ends, even if more could be removed.
#[derive(Clone, Copy, Debug)]
pub enum Effort {
    /// At this moment, so the result depends on the speed of the machine.
    Until(Instant),
    /// After this many runs, so the result is the same on every machine.
    Runs(u64),
}

impl Effort {
    pub fn lasting(takes: Duration) -> Effort {
        Effort::Until(Instant::now() + takes)
    }
}

/// A plan that is being shrunk.
pub struct Shrink<'a> {
    pub plan: Plan,
    /// The check that every candidate must fail.
    pub check: &'static str,
    /// The rule of that check which the plan breaks, and every candidate must. `None`: the plan passes.
    rule: Option<&'static str>,
    surprise: Option<Surprise>,
    pub jobs: usize,
    pub effort: Effort,
    pub tried: u64,
    /// Called with each smaller plan's size and the number of runs so far.
    pub report: &'a mut dyn FnMut(&Size, u64),
}

/// Size of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub ops: usize,
    pub faults: usize,
    pub members: usize,
}

impl Size {
    pub fn of(plan: &Plan) -> Size {
        let is_op = |step: &&ScenarioStep| {
            matches!(step.action, Action::Call { .. } | Action::Open { .. } | Action::Stream { .. })
        };
        let is_fault = |step: &&ScenarioStep| {
            !is_op(step)
                && !matches!(
                    step.action,
                    Action::Wait | Action::Member(_) | Action::Heal(_) | Action::Start(_)
                )
        };
        Size {
            ops: plan.script.iter().filter(is_op).count(),
            faults: plan.script.iter().filter(is_fault).count(),
            members: plan.members.len(),
        }
    }
}

impl<'a> Shrink<'a> {
    pub fn new(
        plan: Plan,
        check: &'static str,
        jobs: usize,
        effort: Effort,
        report: &'a mut dyn FnMut(&Size, u64),
    ) -> Shrink<'a> {
        let (result, output) = run_world(World::new(plan.clone(), false));
        let rule = result.err().map(|failure| failure.violation.rule);
        Shrink { plan, check, rule, surprise: Surprise::of(&output), jobs, effort, tried: 0, report }
    }

    /// Shrinks the plan; returns the smallest one and the number of runs. Errors: the plan does not fail the check.
    pub fn run(mut self) -> Result<(Plan, u64), String> {
        if failure_time(&self.plan, self.check).is_none() {
            return Err(format!("the plan does not fail the check `{}`", self.check));
        }
        loop {
            let before = format!("{:?}", self.plan);
            self.end_after_failure();
            self.remove_steps();
            self.try_each(settings::simpler);
            self.try_each(shapes::smaller);
            if self.is_finished() || format!("{:?}", self.plan) == before {
                return Ok((self.plan, self.tried));
            }
        }
    }

    fn is_finished(&self) -> bool {
        match self.effort {
            Effort::Until(end) => Instant::now() >= end,
            Effort::Runs(runs_max) => self.tried >= runs_max,
        }
    }

    /// Ends the fault phase when the check fails, or a little later.
    fn end_after_failure(&mut self) {
        let Some(at_ns) = failure_time(&self.plan, self.check) else { return };
        let ends = [0, SECOND / 10, SECOND, 5 * SECOND].map(|more_ns| at_ns + more_ns);
        let shorter = ends.into_iter().filter_map(|end_ns| settings::ended_at(&self.plan, end_ns));
        let shorter: Vec<Plan> = shorter.collect();
        for candidates in shorter.chunks(self.jobs.max(1)) {
            if self.keep_first_failing(candidates.to_vec()).is_some() {
                return;
            }
        }
    }

    /// Removes consecutive steps, each pass fewer at a time.
    fn remove_steps(&mut self) {
        let mut length = self.plan.script.len().div_ceil(2);
        while length > 0 {
            let mut from = 0;
            while from < self.plan.script.len() && !self.is_finished() {
                let count = self.plan.script.len();
                let starts = (from..count).step_by(length).take(self.jobs.max(1));
                let mut candidates: Vec<Plan> =
                    starts.map(|start| without(&self.plan, start, (start + length).min(count))).collect();
                candidates.retain(|plan| plan.script.len() < count);
                let tries = candidates.len();
                match self.keep_first_failing(candidates) {
                    // The steps before it are required; they are not tried again at this length.
                    Some(index) => from += index * length,
                    None => from += tries.max(1) * length,
                }
            }
            length /= 2;
        }
    }

    /// Tries changes one by one, and keeps each with which the check still fails.
    fn try_each(&mut self, changes: fn(&Plan) -> Vec<Plan>) {
        let mut index = 0;
        while !self.is_finished() {
            let candidates: Vec<Plan> =
                changes(&self.plan).into_iter().skip(index).take(self.jobs.max(1)).collect();
            if candidates.is_empty() {
                return;
            }
            let tries = candidates.len();
            index += self.keep_first_failing(candidates).unwrap_or(tries);
        }
    }

    /// Runs candidates in parallel and keeps the first that fails the check. Returns its index.
    fn keep_first_failing(&mut self, candidates: Vec<Plan>) -> Option<usize> {
        self.tried += candidates.len() as u64;
        let rule = self.rule?;
        let surprise = self.surprise.as_ref();
        let is_small = self.plan.script.len() <= SMALL_PLAN_STEPS;
        let run = |plan| with_failing_seed(plan, rule, surprise, if is_small { SEEDS } else { 1 });
        let found = threads::map(candidates.len(), candidates.into_iter(), run);
        let index = found.iter().position(Option::is_some)?;
        self.plan = found.into_iter().flatten().next()?;
        (self.report)(&Size::of(&self.plan), self.tried);
        Some(index)
    }
}

/// The plan with the first of a few seeds for which it breaks the rule.
fn with_failing_seed(plan: Plan, rule: &str, surprise: Option<&Surprise>, seeds: u64) -> Option<Plan> {
    let seed = plan.seed;
    (0..seeds).find_map(|n| {
        let candidate = Plan { seed: if n == 0 { seed } else { derive(seed, n) }, ..plan.clone() };
        let (result, output) = run_world(World::new(candidate, false));
        let is_same = result.err()?.violation.rule == rule && Surprise::of(&output).as_ref() == surprise;
        is_same.then_some(*output.plan)
    })
}

/// The moment at which a run of the plan fails a check of this name.
/// Unit: nanoseconds of virtual time.
pub fn failure_time(plan: &Plan, check: &str) -> Option<u64> {
    let violation = run_plan(plan.clone(), false).0.err()?.violation;
    (violation.check == check).then_some(violation.at.at_ns)
}

/// The plan without some steps, and without steps that refer to them.
fn without(plan: &Plan, from: usize, to: usize) -> Plan {
    let last = plan.script.len() - 1;
    let script = plan.script.iter().enumerate();
    // The last step marks the end of the fault phase.
    let remaining = script.filter(|(index, _)| !(from..to).contains(index) || *index == last);
    let mut plan = Plan { script: remaining.map(|(_, step)| step.clone()).collect(), ..plan.clone() };
    remove_dangling_steps(&mut plan);
    plan
}

/// Removes steps that refer to a name which no earlier step defines.
pub fn remove_dangling_steps(plan: &mut Plan) {
    let mut names = BTreeSet::new();
    plan.script.retain(|step| {
        let required_name = match &step.action {
            Action::Heal(Some(name)) | Action::Release { name, .. } | Action::Stream { name, .. } => {
                Some(name)
            }
            Action::Call { call: StepRequest { by: StepUser::TokenOf(name), .. }, .. }
            | Action::Open { by: StepUser::TokenOf(name), .. } => Some(name),
            _ => None,
        };
        let is_valid = required_name.is_none_or(|name| names.contains(name));
        names.extend(step.name.clone().filter(|_| is_valid));
        is_valid
    });
}

//! Finds the cause of what has happened in a run, by running its script again with changes.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_scenarios::{Action, ScenarioStep, When};
use holdfast_sim::plan::{Plan, Profile, SECOND};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::script::{Expectations, Script};
use holdfast_sim::world::{RunOutput, World};

use crate::{faults, findings};

/// The longest TTL that is tried.
const TTL_S_MAX: i64 = 60;

/// What an experiment looks for in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    FailedCheck(&'static str),
    FailedStep(usize),
    /// The lease expires before its TTL has passed.
    EarlyExpiry(LeaseId),
    /// The lease expires before the script ends.
    Expiry(LeaseId),
    /// The client of this step does not learn the result of its request.
    NoResult(usize),
    NewLeader,
}

/// A fault of the script, with all its repetitions.
#[derive(Clone, Debug)]
pub struct Fault {
    /// 0: it is in no file.
    pub line: u32,
    pub at_ns: u64,
    pub text: String,
    /// The numbers of its steps.
    pub steps: Vec<usize>,
}

/// A run that has a symptom, ready to be repeated.
pub struct Experiment<'a> {
    original: &'a RunOutput,
    symptom: Symptom,
    /// All steps, including those that the run has not reached.
    script: Vec<ScenarioStep>,
}

impl Symptom {
    /// The most serious one of a run.
    pub fn of(output: &RunOutput, failure: Option<&Failure>) -> Option<Symptom> {
        if let Some(failure) = failure {
            let failed_step = output.performed.failed_step.map(Symptom::FailedStep);
            return failed_step.or(Some(Symptom::FailedCheck(failure.violation.check)));
        }

        // A lease that its client has tried to keep matters most, and then one with keys.
        let leases = findings::lost_leases(output);
        let lease =
            leases.iter().rev().max_by_key(|it| (it.is_early(), it.failed_renewals > 0, !it.keys.is_empty()));
        let expiry =
            lease.map(|it| if it.is_early() { Symptom::EarlyExpiry(it.id) } else { Symptom::Expiry(it.id) });

        let mut others = (0..output.performed.steps.len()).map(Symptom::NoResult).chain([Symptom::NewLeader]);
        expiry.or_else(|| others.find(|symptom| symptom.is_in(output)))
    }

    fn is_in(self, output: &RunOutput) -> bool {
        let performed = &output.performed;
        match self {
            Symptom::FailedCheck(_) => unreachable!("only the checks at the end of a run show that"),
            Symptom::FailedStep(step) => performed.failed_step == Some(step),
            Symptom::EarlyExpiry(id) => {
                findings::lost_leases(output).iter().any(|it| it.id == id && it.is_early())
            }
            Symptom::Expiry(id) => findings::lost_leases(output).iter().any(|it| it.id == id),
            Symptom::NoResult(step) => performed
                .steps
                .get(step)
                .and_then(|step| step.op)
                .is_some_and(|op| findings::lacks_result(output, op)),
            Symptom::NewLeader => findings::change_of_leader(output).is_some(),
        }
    }

    /// Returns the run of a plan if it has this symptom. Other expectations are ignored, since a change may break them.
    pub fn reproduce(self, plan: Plan) -> Option<RunOutput> {
        let expectations = if let Symptom::FailedStep(step) = self {
            Expectations::OfStep(step)
        } else {
            Expectations::None
        };
        let mut world = World::new(plan, false).with_expectations(expectations);

        if let Symptom::FailedCheck(_) = self {
            let (result, output) = run_world(world);
            return (Symptom::of(&output, Some(&result.err()?)) == Some(self)).then_some(output);
        }

        // Most of a run is its recovery, which only the checks need.
        world.schedule_first_events();
        catch_unwind(AssertUnwindSafe(|| world.process_events_until(World::has_finished_script))).ok()?;
        Some(world.into_outcome()).filter(|output| self.is_in(output))
    }
}

/// Whether the seed draws faults that no step contains.
pub fn has_random_faults(plan: &Plan) -> bool {
    plan.recording.is_none()
        && (plan.has_added_faults || plan.profile != Profile::NoFaults || plan.script.is_empty())
}

impl<'a> Experiment<'a> {
    pub fn new(original: &'a RunOutput, symptom: Symptom) -> Experiment<'a> {
        Experiment { original, symptom, script: Script::<()>::new(original.plan.script.clone()).steps }
    }

    pub fn step(&self, number: usize) -> &ScenarioStep {
        &self.script[number]
    }

    /// The faults of the steps that the run has performed.
    pub fn faults(&self) -> Vec<Fault> {
        let mut all: Vec<Fault> = Vec::new();
        for (number, performed) in self.original.performed.steps.iter().enumerate() {
            let Some(text) = faults::describe(&performed.action, self.original.history.ids.len()) else {
                continue;
            };
            let step = &self.script[number];
            let at_ns =
                if let When::At(at_ns) = step.when { at_ns.max(performed.at_ns) } else { performed.at_ns };

            match all.iter_mut().find(|fault| self.script[fault.steps[0]] == *step) {
                Some(repeated) => repeated.steps.push(number),
                None => all.push(Fault { line: step.line, at_ns, text, steps: vec![number] }),
            }
        }
        all
    }

    /// Faults that together produce the symptom. It removes groups of the others, down to single ones.
    pub fn cause(&self) -> Vec<Fault> {
        let mut kept = self.faults();
        let mut removed = Vec::new();

        let mut length = kept.len();
        while length > 0 {
            // Later faults go first, so that of two sufficient ones, the one that has struck stays.
            let mut end = kept.len();
            while end > 0 {
                let group = end.saturating_sub(length)..end;
                end = group.start;
                if self.persists_without(&[&removed[..], &kept[group.clone()]].concat()) {
                    removed.extend(kept.drain(group));
                }
            }
            length /= 2;
        }
        kept
    }

    pub fn persists_without(&self, faults: &[Fault]) -> bool {
        let removed: BTreeSet<usize> = faults.iter().flat_map(|fault| fault.steps.iter().copied()).collect();
        let mut plan = self.plan();
        let mut removed_names = BTreeSet::new();

        let steps = plan.script.iter_mut().zip(&self.original.performed.steps).enumerate();
        for (number, (step, performed)) in steps.skip(removed.first().copied().unwrap_or(usize::MAX)) {
            // Without the fault, a condition may never hold, and a role may belong to another member or to none.
            if matches!(step.when, When::Once { .. }) {
                step.when = When::At(performed.at_ns);
            }
            step.action = match &performed.action {
                _ if removed.contains(&number) => Action::Wait,
                Action::Heal(Some(name)) | Action::Release { name, .. } if removed_names.contains(name) => {
                    Action::Wait
                }
                action => action.clone(),
            };

            if let Some(name) = &step.name {
                removed_names.remove(name);
                removed_names.extend(removed.contains(&number).then(|| name.clone()));
            }
        }
        self.symptom.reproduce(plan).is_some()
    }

    /// The shortest TTL with which the symptom is gone, if it has to do with a lost lease.
    pub fn sufficient_ttl_s(&self) -> Option<i64> {
        let lost = findings::lost_leases(self.original);
        let shortest_s = lost.iter().map(|expiry| (expiry.ttl_ns / SECOND).cast_signed()).min()?;

        let longer: Vec<i64> = (shortest_s + 1..=TTL_S_MAX).collect();
        longer.get(longer.partition_point(|ttl_s| self.persists_with_ttl(*ttl_s))).copied()
    }

    /// Gives all leases at least this TTL.
    pub fn persists_with_ttl(&self, ttl_s: i64) -> bool {
        let mut plan = self.plan();
        for step in &mut plan.script {
            if let Action::Call { call, .. } = &mut step.action
                && let Request::LeaseGrant(grant) = &mut call.request
            {
                grant.ttl = grant.ttl.max(ttl_s);
            }
        }
        plan.allow_for_script();
        self.symptom.reproduce(plan).is_some()
    }

    /// Continues a run that a step has ended, so that the checks at its end apply too.
    pub fn complete(&self) -> (RunOutput, Option<Failure>) {
        let plan = self.plan_with_steps(self.original.performed.steps.len());
        let (result, output) = run_world(World::new(plan, false).with_expectations(Expectations::None));
        (output, result.err())
    }

    /// The plan as far as the run has come.
    fn plan(&self) -> Plan {
        let performed = &self.original.performed;
        self.plan_with_steps(performed.steps.len().max(performed.failed_step.map_or(0, |step| step + 1)))
    }

    fn plan_with_steps(&self, count: usize) -> Plan {
        let mut script = self.script[..count].to_vec();
        if count < self.script.len() {
            // The faults must not end before the moment of the failure.
            script.push(ScenarioStep {
                when: When::At(self.original.history.end.at_ns + 1),
                ..ScenarioStep::new(0)
            });
        }
        Plan { script, ..(*self.original.plan).clone() }
    }
}

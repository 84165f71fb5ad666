//! Finds the cause of what has happened in a run, by running its script again with changes.

mod manner;
mod rerun;
mod symptom;

use std::cell::OnceCell;

use holdfast_scenarios::{ScenarioStep, When};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::script::{Expectations, Script};
use holdfast_sim::world::{RunOutput, World};

use crate::{faults, findings};
pub use manner::Manner;
pub use rerun::{Delay, Rerun, Trial};
pub use symptom::Symptom;

/// A fault of the script, with all its repetitions.
#[derive(Clone, Debug, PartialEq)]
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
    /// Later steps cannot have caused the symptom.
    horizon_ns: u64,
    rerun: OnceCell<Rerun>,
}

/// Whether the seed draws faults that no step contains.
pub fn has_random_faults(plan: &Plan) -> bool {
    plan.recording.is_none()
        && (plan.has_added_faults || plan.profile != Profile::NoFaults || plan.script.is_empty())
}

impl<'a> Experiment<'a> {
    pub fn new(original: &'a RunOutput, symptom: Symptom) -> Experiment<'a> {
        // Among random faults, a later one would soon bring another new leader.
        let is_first_of_many = symptom == Symptom::NewLeader && original.plan.recording.is_some();
        let election = findings::change_of_leader(original).filter(|_| is_first_of_many);
        let horizon_ns = election.map_or(original.history.end.at_ns, |[_, new]| new.at.at_ns);

        Experiment {
            original,
            symptom,
            script: Script::<()>::new(original.plan.script.clone()).steps,
            horizon_ns,
            rerun: OnceCell::new(),
        }
    }

    pub fn symptom(&self) -> Symptom {
        self.symptom
    }

    pub fn step(&self, number: usize) -> &ScenarioStep {
        &self.script[number]
    }

    /// The faults of the steps that the run has performed.
    pub fn faults(&self) -> Vec<Fault> {
        let mut all: Vec<Fault> = Vec::new();
        for (number, performed) in self.original.performed.steps.iter().enumerate() {
            let is_explained =
                [Symptom::FailedStep(number), Symptom::NoResult(number)].contains(&self.symptom);
            let intervention = faults::describe_intervention(&performed.action, self.original);
            let fault = faults::describe(&performed.action, self.original);
            let Some(text) = fault.or(intervention.filter(|_| !is_explained)) else { continue };

            let step = &self.script[number];
            let at_ns =
                if let When::At(at_ns) = step.when { at_ns.max(performed.at_ns) } else { performed.at_ns };

            // Before the time 0 of an incident, steps of the simulator's own choose the leader.
            let is_lead_in = step.line == 0 && at_ns < self.original.plan.duration.lead_in_ns;
            if is_lead_in || at_ns > self.horizon_ns {
                continue;
            }

            let text = with_role(self.original, &text, at_ns);
            match all.iter_mut().find(|fault| self.script[fault.steps[0]] == *step) {
                Some(repeated) => repeated.steps.push(number),
                None => all.push(Fault { line: step.line, at_ns, text, steps: vec![number] }),
            }
        }
        all
    }

    /// Faults that together produce the symptom. It removes groups of the others, down to single ones.
    pub fn cause(&self) -> Vec<Fault> {
        self.cause_without(Vec::new())
    }

    /// Other faults that would produce the symptom without those of the cause.
    pub fn second_cause(&self, first: &[Fault]) -> Vec<Fault> {
        if !first.is_empty() && self.persists_without(first) {
            self.cause_without(first.to_vec())
        } else {
            Vec::new()
        }
    }

    fn cause_without(&self, mut removed: Vec<Fault>) -> Vec<Fault> {
        let mut kept = self.faults();
        kept.retain(|fault| !removed.contains(fault));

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
        self.rerun().without(faults) == Trial::Same
    }

    pub fn rerun(&self) -> &Rerun {
        self.rerun.get_or_init(|| Rerun::new(self.original, self.symptom, self.plan(), &self.faults()))
    }

    /// Continues a run that a step has ended, so that the checks at its end apply too.
    pub fn complete(&self) -> (RunOutput, Option<Failure>) {
        let plan = self.plan_with_steps(self.original.performed.steps.len());
        let world = World::new(plan, false).with_expectations(Expectations::None);
        let (result, output) =
            run_world(if self.original.record.is_some() { world.with_record() } else { world });
        (output, result.err())
    }

    /// The plan as far as the run has come.
    fn plan(&self) -> Plan {
        let performed = &self.original.performed;
        let count = performed.steps.partition_point(|step| step.at_ns <= self.horizon_ns);
        self.plan_with_steps(count.max(performed.failed_step.map_or(0, |step| step + 1)))
    }

    fn plan_with_steps(&self, count: usize) -> Plan {
        let mut script = self.script[..count].to_vec();
        if count < self.script.len() {
            // The faults must not end before the symptom, and an election may take longer in another run.
            let slack_ns =
                if self.symptom == Symptom::NewLeader { 2 * self.original.plan.election_ns() } else { 1 };
            let end_ns = self.horizon_ns + slack_ns;
            script.push(ScenarioStep { when: When::At(end_ns), ..ScenarioStep::new(0) });
        }
        Plan { script, ..(*self.original.plan).clone() }
    }
}

/// Says so if the first member in a text is the leader at this time.
fn with_role(output: &RunOutput, text: &str, at_ns: u64) -> String {
    let names: Vec<String> = (0..output.history.ids.len()).map(|m| output.plan.names.of(m)).collect();
    let mut words: Vec<&str> = text.split(' ').collect();
    let first =
        words.iter().position(|word| names.iter().any(|name| name == word.trim_matches(['(', ')', ','])));

    if let Some((at, m)) = first.zip(findings::leader_at(&output.history, at_ns))
        && words[at] == names[m]
    {
        words.insert(at, "the leader");
    }
    words.join(" ")
}

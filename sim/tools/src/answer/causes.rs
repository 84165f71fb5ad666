//! The sentences of an answer about what the experiments have found.

use holdfast_scenarios::{Action, MemberRef};
use holdfast_sim::plan::MS;
use holdfast_sim::world::RunOutput;

use super::{Draft, FAST_CLOCK, UNRENEWED, place};
use crate::experiment::{Experiment, Fault, Symptom, Trial};
use crate::faults::duration;
use crate::findings::{self, locks};

/// Limit for the faults that an answer lists.
const FAULTS_MAX: usize = 8;
/// A link or a flush that may take this long is worth a mention.
const SLOW_NS: u64 = 100 * MS;

impl Draft<'_> {
    /// Returns the faults of the cause. `original`: the run of the experiment.
    pub(super) fn add_causes(&mut self, original: &RunOutput, experiment: &Experiment<'_>) -> Vec<Fault> {
        let mut cause = experiment.cause();
        self.add_faults("The cause", &cause);
        self.add_faults("A second cause, enough by itself", &experiment.second_cause(&cause));

        // The write happens with or without faults. The surprise is that its client did not know.
        if let Some(step) = self.unknown_write.filter(|_| cause.is_empty()) {
            cause = Experiment::new(original, Symptom::NoResult(step)).cause();
            self.add_faults("The cause of the missing result", &cause);
        }

        if cause.is_empty() {
            self.add_lack_of_cause(experiment);
        } else {
            self.add_clocks(experiment, &cause);
            self.add_other_failure(experiment, &cause);
        }
        if cause.len() > 1 && self.output.plan.recording.is_some() {
            self.lines.push("Some of them may only set the timing.".to_owned());
        }
        cause
    }

    fn add_faults(&mut self, subject: &str, faults: &[Fault]) {
        match faults {
            [] => {}
            [only] => self.lines.push(format!("{subject}: {}.", self.clause(only))),
            several => {
                self.lines.push(format!("{subject}, in {} parts:", several.len()));
                for fault in several.iter().take(FAULTS_MAX) {
                    self.lines.push(format!("- {}", self.clause(fault)));
                }
                self.lines.extend(
                    (several.len() > FAULTS_MAX).then(|| format!("- {} more", several.len() - FAULTS_MAX)),
                );
            }
        }
    }

    fn clause(&self, fault: &Fault) -> String {
        let times =
            if fault.steps.len() > 1 { format!(", {} times", fault.steps.len()) } else { String::new() };
        format!("at {}, {}{times}{}", self.time(fault.at_ns), fault.text, place(fault.line))
    }

    /// Says so if it is not enough to remove the cause.
    fn add_other_failure(&mut self, experiment: &Experiment<'_>, cause: &[Fault]) {
        let is_of_step = matches!(experiment.symptom(), Symptom::FailedStep(_));
        if is_of_step && experiment.rerun().without(cause) == Trial::OtherFailure {
            self.lines.push("Without that, the run fails too, but in another way.".to_owned());
        }
    }

    fn add_lack_of_cause(&mut self, experiment: &Experiment<'_>) {
        let sentence = if experiment.faults().is_empty() {
            "No step injects a fault."
        } else {
            "The faults are not the cause: this also happens without all of them."
        };
        self.lines.push(sentence.to_owned());

        let plan = &self.output.plan;
        for (what, (_, longest_ns)) in
            [("message", plan.network.base_ns), ("flush", plan.members[0].disk.sync_ns)]
        {
            if longest_ns >= SLOW_NS {
                self.lines.push(format!("By the settings, a {what} may take {}.", duration(longest_ns)));
            }
        }
        if self.allowed_by == Some(FAST_CLOCK) {
            self.lines.push(
                "With a correct clock, the lease expires later, but still before the request.".to_owned(),
            );
            self.allowed_by = Some(UNRENEWED);
        }
    }

    /// Names the wrong clocks that are not needed for the result, but explain its times.
    fn add_clocks(&mut self, experiment: &Experiment<'_>, cause: &[Fault]) {
        let output = self.output;
        let leader = self.at_ns.and_then(|at_ns| findings::leader_at(&output.history, at_ns));
        let believer =
            locks::worst_overlap(output).map(|overlap| &output.holders[overlap.holders[0]].holder.name);

        for fault in experiment.faults().iter().filter(|fault| !cause.contains(fault)) {
            let subject = match &output.performed.steps[fault.steps[0]].action {
                Action::Clock { member: MemberRef::Number(m), rate }
                    if *rate > 1.0 && leader == Some(*m) && self.allowed_by == Some(FAST_CLOCK) =>
                {
                    "What makes it sooner"
                }
                Action::Clock { member: MemberRef::Named(name), rate }
                    if *rate < 1.0 && believer == Some(name) =>
                {
                    "What makes it last longer"
                }
                _ => continue,
            };
            self.add_faults(subject, std::slice::from_ref(fault));
        }
    }
}

//! What a smaller plan must keep of a failed `expect`. Almost any expectation fails on an empty store.

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_scenarios::Action;
use holdfast_sim::describe;
use holdfast_sim::world::RunOutput;

use crate::experiment::{Experiment, Manner, Symptom};
use crate::findings;

/// A request whose result a step did not expect, and the reasons for that result.
#[derive(Debug, PartialEq)]
pub struct Surprise {
    request: Request,
    manner: Manner,
    response: Option<String>,
    /// The lost leases that the request depends on, each with whether it has expired early.
    leases: Vec<(LeaseId, bool)>,
    /// The last changes of what it reads: the one that it sees, and the one before, which the step may expect.
    changes: Vec<String>,
    needs_fault: bool,
    /// The rule that is broken if the run continues.
    later_rule: Option<&'static str>,
}

impl Surprise {
    /// `None`: no request of a step has ended the run.
    pub fn of(output: &RunOutput) -> Option<Surprise> {
        let number = output.performed.failed_step?;
        let step = output.performed.steps.get(number)?;
        let Action::Call { call, .. } = &step.action else { return None };
        let history = &output.history;
        let op = step.op.map(|op| &history.ops[op]);
        let response = op.and_then(|op| op.response.as_ref());
        let changes = op.into_iter().flat_map(|op| findings::changes_before(history, op)).take(2);

        let lost = findings::lost_leases(output).into_iter().filter(|it| it.concerns(&call.request));
        let experiment = Experiment::new(output, Symptom::FailedStep(number));
        let (_, later_failure) = experiment.complete();
        Some(Surprise {
            request: call.request.clone(),
            manner: Manner::of(output, Symptom::FailedStep(number)),
            response: response.map(|response| describe::response(&response.result)),
            leases: lost.map(|it| (it.id, it.is_early())).collect(),
            changes: changes.map(|index| describe::command(&history.log[index - 1].command)).collect(),
            needs_fault: !experiment.persists_without(&experiment.faults()),
            later_rule: later_failure.map(|failure| failure.violation.rule),
        })
    }
}

//! Runs the steps of a scenario in order, and determines whether the scenario has passed.
//!
//! A scenario passes if no step fails and each one is performed at least once. When the program under test has ended,
//! the lab still performs the steps that only check the cluster. Any other step would come too late to affect the
//! program, so it counts as not reached.

use std::future::pending;
use std::sync::Arc;

use holdfast_core::request::Request;
use holdfast_scenarios::{Action, ScenarioStep, When};
use tokio::sync::watch;

use super::cluster::Lab;
use super::error::ActionError;

/// The progress of the scenario of a lab.
#[derive(Debug, Default)]
pub struct ScenarioRun {
    state: watch::Sender<State>,
    /// Whether the program under test has ended while the scenario is running.
    is_stopping: watch::Sender<bool>,
}

#[derive(Clone, Debug, Default)]
enum State {
    #[default]
    NoScenario,
    Running,
    Ended(Result<(), StepError>),
}

/// Why a scenario has not passed.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
"the scenario ends in line {line}: {}",
why.as_ref().map_or("this step was not reached".to_owned(), ToString::to_string)
)]
pub struct StepError {
    pub line: u32,
    /// `None`: the step was not reached.
    pub why: Option<Arc<ActionError>>,
}

impl ScenarioRun {
    pub fn is_running(&self) -> bool {
        matches!(*self.state.borrow(), State::Running)
    }

    /// The state as the control port reports it; empty if there is no scenario.
    pub fn describe(&self) -> String {
        match &*self.state.borrow() {
            State::NoScenario => String::new(),
            State::Running => "running".to_owned(),
            State::Ended(Ok(())) => "the scenario has ended".to_owned(),
            State::Ended(Err(error)) => error.to_string(),
        }
    }

    /// Reports that the program under test has ended, and waits for the result of the scenario.
    pub async fn stop(&self) -> Result<(), StepError> {
        self.is_stopping.send_replace(true);
        let mut states = self.state.subscribe();
        let state = states.wait_for(|state| !matches!(state, State::Running)).await;
        self.is_stopping.send_replace(false);
        match &*state.expect("the sender is a part of `self`") {
            State::Ended(result) => result.clone(),
            State::NoScenario | State::Running => Ok(()),
        }
    }

    /// Waits until `stop` is called.
    pub async fn stopping(&self) {
        // The sender is a part of `self`.
        self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await.ok();
    }
}

/// The number of steps without the repetitions at the end.
pub fn required_count(steps: &[ScenarioStep]) -> usize {
    let is_new = |index: &usize| !steps[..*index].contains(&steps[*index]);
    (0..steps.len()).rfind(is_new).map_or(0, |last| last + 1)
}

/// Whether a step has no delay and changes nothing, so that it needs no running program.
fn only_checks(step: &ScenarioStep) -> bool {
    let only_reads = match &step.action {
        Action::Wait | Action::Member(_) => true,
        Action::Call { call, .. } => matches!(
            call.request,
            Request::Range(_)
                | Request::LeaseTimeToLive { .. }
                | Request::LeaseLeases
                | Request::Hash
                | Request::HashKv { .. }
                | Request::Status
                | Request::MemberList { .. }
                | Request::AlarmList { .. }
        ),
        _ => false,
    };
    only_reads && matches!(step.when, When::After(0) | When::Once { .. })
}

impl Lab {
    /// Begins to perform the steps of a scenario, until one of them fails. `run("end")` returns an error if the
    /// scenario has not passed.
    pub fn start_scenario(self: &Arc<Self>, steps: Vec<ScenarioStep>) {
        let required_count = required_count(&steps);
        self.start_steps(steps, required_count);
    }

    /// `required_count`: the number of steps that must be performed.
    pub(super) fn start_steps(self: &Arc<Self>, steps: Vec<ScenarioStep>, required_count: usize) {
        self.scenario.state.send_replace(State::Running);
        let lab = Arc::clone(self);
        let running = tokio::spawn(async move { lab.run_steps(&steps, required_count).await });
        let lab = Arc::clone(self);
        tokio::spawn(async move {
            // After a panic, callers of `stop` must not wait forever.
            let panicked =
                |error| Err(StepError { line: 0, why: Some(Arc::new(ActionError::Panicked(error))) });
            let result = running.await.unwrap_or_else(panicked);
            lab.scenario.state.send_replace(State::Ended(result));
            lab.history.record(&lab.scenario.describe());
        });
    }

    async fn run_steps(&self, steps: &[ScenarioStep], required_count: usize) -> Result<(), StepError> {
        for (index, step) in steps.iter().enumerate() {
            let failed = |why| StepError { line: step.line, why: Some(Arc::new(why)) };
            let required = steps.get(index..required_count).unwrap_or_default();
            let (mut members, action) = tokio::select! {
                biased;
                result = self.stopped_before(required) => return result,
                due = self.wait_until_due(step) => due.map_err(failed)?,
            };
            let done = self.perform(&mut members, step.name.as_deref(), action).await.map_err(failed)?;
            self.history.record(&done);
        }
        Ok(())
    }

    /// Waits until the program has ended, and returns the result of a scenario in which the steps `required` remain.
    /// Does not return if these steps can still be performed.
    async fn stopped_before(&self, required: &[ScenarioStep]) -> Result<(), StepError> {
        self.scenario.stopping().await;
        match required.iter().find(|step| !only_checks(step)) {
            Some(step) => Err(StepError { line: step.line, why: None }),
            None if required.is_empty() => Ok(()),
            None => pending().await,
        }
    }
}

//! Converts a run into a script, with every request and every fault at its time and on its target.
//!
//! A plan with this script repeats the run exactly, as long as the world keeps three rules:
//!
//! 1. Clients, operators and faults change the cluster only by actions that are recorded. An action happens between two
//!    events of the cluster, or at the very beginning of one, and is repeated at that position. Crashes within an event
//!    and faults of flushes have an `Occurrence` instead.
//! 2. The cluster draws its details (delays, the division of inputs into turns, losses of single messages, what a power
//!    loss preserves) from generators that belong to a link, a member or a time, and that choose no actions. So the
//!    removal of one step also changes little else.
//! 3. After the fault phase, nothing depends on whether an action was drawn or scripted.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::request::{AuthResponse, Credentials, Response, Secret};
use holdfast_scenarios::{
    Action, MemberRef, Occurrence, RequestOutcome, ScenarioStep, StepRequest, StepUser, When,
};

use super::RunOutput;
use crate::history::{History, Moment};
use crate::plan::{DurationPlan, MemberMachine, OperatorPlan, Plan, Recording, ReleasePlan, WipePlan};

/// An action that was performed on the world.
#[derive(Clone, Debug)]
pub struct PerformedAction {
    pub at: Moment,
    /// Number of the cluster's events that preceded it at its instant.
    pub events_before: u64,
    pub name: Option<String>,
    pub action: Action,
}

/// A step of the script that was performed.
#[derive(Clone, Debug)]
pub struct PerformedStep {
    pub at_ns: u64,
    /// It has numbers instead of the names and roles of members.
    pub action: Action,
    /// Its request: an index into `History::ops`.
    pub op: Option<usize>,
    /// Or one into `ForkRecord::requests`.
    pub fork_op: Option<usize>,
}

/// The parts of a run that its script needs besides the history.
#[derive(Clone, Debug, Default)]
pub struct PerformedActions {
    /// All actions in their order. If the fault phase has ended, the last one is `Action::Wait`.
    pub done: Vec<PerformedAction>,
    /// By the number of the step.
    pub steps: Vec<PerformedStep>,
    /// The requests of steps whose clients have timed out, or have lost their connections.
    pub abandoned_ops: BTreeSet<usize>,
    /// When the leader of each term has stepped down, unless its process has ended first.
    pub step_downs_ns: BTreeMap<u64, u64>,
    /// The step that has ended the run.
    pub failed_step: Option<usize>,
    /// The result that this step did not expect.
    pub failed_outcome: Option<RequestOutcome>,
    /// The members that were added during the run, with their machines.
    pub known_members: Vec<MemberMachine>,
}

/// For each token, the number of the request that received it, and the moment of the response.
type Logins<'a> = BTreeMap<&'a Secret, (usize, Moment)>;

/// The plan of a run, with everything that happened in it as a script.
pub fn recorded_plan(output: &RunOutput) -> Plan {
    let mut steps = positioned_steps(output);
    if !steps.iter().any(|(_, step)| step.action == Action::Wait) {
        // The run has ended in the fault phase.
        let end = Occurrence { at_ns: output.history.end.at_ns + 1, nth: 0 };
        steps.push((end, step_at(end.at_ns, None, Action::Wait)));
    }
    let mut recording = Recording { properties: output.plan.properties(), ..Recording::default() };
    for instant in steps.chunk_by(|(one, _), (other, _)| one.at_ns == other.at_ns) {
        if instant.iter().any(|(position, _)| position.nth > 0) {
            let counts = instant.iter().map(|(position, _)| position.nth).collect();
            recording.events_before.insert(instant[0].0.at_ns, counts);
        }
    }
    let fault_phase_ns = steps.last().expect("the last step ends the fault phase").0.at_ns;
    let script = steps.into_iter().map(|(_, step)| step).collect();
    let plan = without_random_faults(&output.plan);
    let membership = plan.membership.scripted(output.performed.known_members.clone());
    let duration = DurationPlan { fault_phase_ns, ..plan.duration };
    Plan { script, recording: Some(recording), duration, membership, ..plan }
}

/// The steps of a run in their order, each with the event of the cluster that it precedes.
fn positioned_steps(output: &RunOutput) -> Vec<(Occurrence, ScenarioStep)> {
    // Faults that have their own occurrence are prepared before everything else at their instant.
    let prepared = |at_ns, action| (Occurrence { at_ns, nth: 0 }, step_at(at_ns, None, action));
    let mut steps = Vec::new();
    let mut others = Vec::new();
    for (m, flush_faults) in output.flush_faults.iter().enumerate() {
        for &(occurrence, fault) in flush_faults {
            let action = Action::DisturbFlush { member: MemberRef::Number(m), occurrence, fault };
            steps.push(prepared(occurrence.at_ns, action));
        }
    }
    let logins = logins(&output.history);
    for PerformedAction { at, events_before, name, action } in &output.performed.done {
        let mut action = action.clone();
        match &mut action {
            Action::CrashAfter { .. } => {
                steps.push(prepared(at.at_ns, action));
                continue;
            }
            Action::Call { call: StepRequest { by, .. }, .. } | Action::Open { by, .. } => {
                refer_to_login(by, *at, &logins);
            }
            _ => {}
        }
        let position = Occurrence { at_ns: at.at_ns, nth: *events_before };
        others.push((position, step_at(at.at_ns, name.clone(), action)));
    }
    steps.append(&mut others);
    steps.sort_by_key(|(position, _)| *position);
    steps
}

fn step_at(at_ns: u64, name: Option<String>, action: Action) -> ScenarioStep {
    ScenarioStep { when: When::At(at_ns), action, name, line: 0 }
}

pub fn login_name(number: usize) -> String {
    format!("login{number}")
}

fn logins(history: &History) -> Logins<'_> {
    let tokens = history.ops.iter().enumerate().filter_map(|(number, op)| {
        let response = op.response.as_ref()?;
        let Ok(Response::Auth { answer: AuthResponse::Token { token, .. }, .. }) = &response.result else {
            return None;
        };
        Some((token, (number, response.at)))
    });
    tokens.collect()
}

/// Replaces a token by the name of its login, since the token changes if steps are removed.
fn refer_to_login(by: &mut StepUser, at: Moment, logins: &Logins<'_>) {
    if let StepUser::Is(Credentials::Token(token)) = &*by
        && let Some((number, _)) = logins.get(token).filter(|(_, answered)| *answered < at)
    {
        *by = StepUser::TokenOf(login_name(*number));
    }
}

/// The plan without random requests and faults.
fn without_random_faults(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    plan.has_added_faults = false;
    (plan.clients.ops_max, plan.clients.count, plan.streams.count, plan.streams.eager_progress) =
        (0, 1, 0, 0.0);
    plan.greed = None;
    plan.leak = None;
    plan.clients.returns_at_deadline = 0.0;
    let crashes = &mut plan.crashes;
    (crashes.every_ns, crashes.blackout_every_ns, crashes.flips_max) = (0, 0, 0);
    (crashes.at_effect, crashes.at_disk_op) = (0.0, 0.0);
    (crashes.while_dirty, crashes.after_vote, crashes.after_received) = (0.0, 0.0, 0.0);
    (plan.timing.pause, plan.timing.pause_every_ns, plan.timing.strike) = (0.0, 0, 0.0);
    plan.network.clog_every_ns = 0;
    plan.partitions.every_ns = 0;
    (plan.wipes, plan.releases) = (WipePlan::none(), ReleasePlan::none());
    plan.operators = OperatorPlan::default();
    plan.clocks.suspend_every_ns = 0;
    for member in plan.all_members_mut() {
        (member.disk.sync_fails, member.disk.stall) = (0.0, 0.0);
    }
    plan
}

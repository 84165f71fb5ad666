//! Determines which scenarios ring 2 can run: those whose settings and steps it supports.

use std::fmt;

use holdfast_core::internal::state::STATE_VERSION;
use holdfast_scenarios::{Action, Condition, Part, ScenarioStep, StepRequest, StepUser, When};

use super::stubs;
use holdfast_sim::plan::Plan;
use holdfast_sim::scenario::Scenario;

/// Why ring 2 cannot run a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    pub line: u32,
    pub what: String,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.what)
    }
}

/// Keys and tables that a scenario for ring 2 must not contain, and why.
const TABLES: [(&str, &str); 6] = [
    ("from_etcd", "all members run this release"),
    ("workload", "ring 2 has its own random workload"),
    ("fault", "ring 2 has its own random faults"),
    ("auth", "ring 2 has no users and roles"),
    ("network", "ring 2 cannot delay single messages"),
    ("slow", "ring 2 cannot slow down single links"),
];

/// The connections of ring 2 are like that anyway.
const ORDERED_NETWORK: &str = "network = { keeps_order = true }";

/// File with the list of `describe_all`, relative to the root of the workspace.
pub const PUBLISHED: &str = "scenarios/ring2.tsv";

/// Lists each scenario, and whether ring 2 runs it or what prevents that.
/// Shape: a line of headings, then one line for each scenario, with its two fields separated by a tab.
pub fn describe_all(scenarios: &[Scenario]) -> String {
    let lines = scenarios.iter().map(|scenario| {
        let name = scenario.path.with_extension("");
        let name = name.strip_prefix("scenarios").unwrap_or(&name).display().to_string();
        let result = check(scenario, &scenario.plan(0));
        format!(
            "{name}\t{}\n",
            result.map_or_else(|unsupported| format!("no, {unsupported}"), |()| "yes".to_owned())
        )
    });
    std::iter::once("scenario\truns in ring 2\n".to_owned()).chain(lines).collect()
}

/// Checks whether ring 2 can run a scenario. Errors: the first thing that it does not support.
pub fn check(scenario: &Scenario, plan: &Plan) -> Result<(), Unsupported> {
    for (at, line) in scenario.text().lines().enumerate().filter(|(_, line)| *line != ORDERED_NETWORK) {
        let key = line.trim_start_matches('[').split([' ', '=', ']']).next().unwrap_or_default();
        if let Some((_, reason)) = TABLES.iter().find(|(table, _)| *table == key) {
            return Err(Unsupported { line: at as u32 + 1, what: format!("`{key}`: {reason}") });
        }
    }
    if plan.all_members().any(|member| member.state_version != STATE_VERSION) {
        return Err(Unsupported {
            line: 1,
            what: "`state_version`: all members run this release".to_owned(),
        });
    }
    if plan.all_members().any(|member| member.memory_limit_bytes.or(member.prefix_quota_bytes).is_some()) {
        let what = "members have no memory limit and no file of quotas in ring 2".to_owned();
        return Err(Unsupported { line: 1, what });
    }
    for step in &plan.script {
        if plan.is_like_lab() && gives_up_early(step) {
            let what = "in ring 2, a member does not learn that a client has given up".to_owned();
            return Err(Unsupported { line: step.line, what });
        }
        check_step(step).map_err(|what| Unsupported { line: step.line, what: what.to_owned() })?;
    }
    Ok(())
}

/// Whether a step leaves a request open beside later ones, with a shorter timeout than usual.
fn gives_up_early(step: &ScenarioStep) -> bool {
    let Action::Call { call, .. } = &step.action else { return false };
    !call.waits && call.timeout_ns < StepRequest::new(call.request.clone()).timeout_ns
}

fn check_step(step: &ScenarioStep) -> Result<(), &'static str> {
    if let When::Once { condition, .. } = &step.when {
        match condition {
            Condition::Messages { .. } => {
                return Err("ring 2 cannot hold, copy or drop single messages");
            }
            Condition::SnapshotAt(_) => {
                return Err("ring 2 cannot observe when a snapshot is installed");
            }
            _ => {}
        }
    }
    match &step.action {
        Action::Filter { .. } | Action::Release { .. } => {
            Err("ring 2 cannot hold, copy or drop single messages")
        }
        Action::CrashAfter { .. } => Err("ring 2 cannot crash a member after a single effect"),
        Action::DamagePart { part: Part::Checkpoint, .. } => Ok(()),
        Action::Damage { .. } | Action::DamagePart { .. } => {
            Err("a member with a damaged file does not start")
        }
        Action::Suspend { .. } => Err("all members share one clock in ring 2, so none can be suspended"),
        Action::Impair { .. } => Err("ring 2 cannot lose or delay the messages of single links"),
        Action::Clock { rate, .. } if *rate >= 2.0 => Err("clocks run less than twice as fast in ring 2"),
        Action::WallClock { .. } => Err("a scenario cannot set a wall clock in ring 2"),
        Action::ChangeRelease { .. } => Err("all members run this release"),
        Action::DisturbFlush { occurrence, .. } if occurrence.at_ns > 0 || occurrence.nth > 0 => {
            Err("ring 2 can only make the next flush fail")
        }
        Action::Open { by: StepUser::Is(_) | StepUser::TokenOf(_), .. } => {
            Err("ring 2 has no users and roles")
        }
        Action::Call { call, .. } => match &call.request {
            _ if call.by != StepUser::Root => Err("ring 2 has no users and roles"),
            request if stubs::is_supported(request) => Ok(()),
            _ => Err("ring 2 does not support this request"),
        },
        action if is_supported(action) => Ok(()),
        _ => Err("ring 2 does not support this step"),
    }
}

/// Whether `ScenarioRun` performs the action.
fn is_supported(action: &Action) -> bool {
    matches!(
        action,
        Action::Wait
            | Action::Member(_)
            | Action::Cut { .. }
            | Action::CutLinks(_)
            | Action::CutClients(_)
            | Action::Firewall { .. }
            | Action::Heal(_)
            | Action::Crash { .. }
            | Action::Start(_)
            | Action::Pause { .. }
            | Action::DisturbFlush { .. }
            | Action::SlowDisk { .. }
            | Action::FillDisk(_)
            | Action::Advance(_)
            | Action::Wipe { .. }
            | Action::Clog { .. }
            | Action::Clock { .. }
            | Action::Open { .. }
            | Action::Stream { .. }
    )
}

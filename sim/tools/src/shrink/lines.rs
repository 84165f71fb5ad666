//! Shrinks a scenario that a person has written, by removing its lines. So the rest stays as readable as it was.

use std::collections::BTreeMap;

use holdfast_scenarios::format::TIME;
use holdfast_scenarios::{Action, When};
use holdfast_sim::plan::Plan;
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::world::World;

use super::surprise::Surprise;
use crate::experiment::{Experiment, Symptom, has_random_faults};

/// A longer script is left to the search in its recorded plan, which removes many steps at once.
const STEPS_MAX: usize = 100;

/// What a shorter file must keep. Removed lines stay empty until the end, so that the others keep their numbers.
#[derive(PartialEq)]
struct Essence {
    rule: &'static str,
    failed_line: u32,
    surprise: Option<Surprise>,
    cause_lines: Vec<u32>,
}

/// Returns the shorter scenario, and the number of files that were tried.
/// `None`: no step fails, or the steps do not each have a line of their own.
pub fn shrink_lines(scenario: &Scenario, plan: &Plan) -> Option<(Scenario, u64)> {
    let is_plain = plan.recording.is_none() && plan.planted.is_none() && scenario.incident.is_none();
    if !is_plain || has_random_faults(plan) || plan.script.len() > STEPS_MAX {
        return None;
    }

    let mut lines: Vec<Option<String>> = scenario.text().lines().map(|line| Some(line.to_owned())).collect();
    let steps: BTreeMap<usize, _> =
        plan.script.iter().filter_map(|step| Some(((step.line as usize).checked_sub(1)?, step))).collect();
    if !steps
        .keys()
        .all(|index| lines[*index].iter().all(|line| line.trim_start().starts_with(['{', '"', '\''])))
    {
        return None;
    }

    let essence_of = |lines: &[Option<String>]| {
        let text: Vec<&str> = lines.iter().map(|line| line.as_deref().unwrap_or_default()).collect();
        Essence::of(Scenario::parse(&scenario.path, text.join("\n")).ok()?.plan(plan.seed))
    };
    let wanted = Some(essence_of(&lines)?);

    let mut tried = 0;
    for (index, step) in steps.into_iter().rev() {
        // Of a needless step, the time may still matter.
        let only_time = match step.when {
            _ if step.action == Action::Wait => None,
            When::After(ns @ 1..) => Some(format!("  {{ after = {} }},", (TIME.1)(&ns))),
            When::At(ns) => Some(format!("  {{ at = {} }},", (TIME.1)(&ns))),
            _ => None,
        };
        for replacement in [None].into_iter().chain(only_time.map(Some)) {
            tried += 1;
            let original = std::mem::replace(&mut lines[index], replacement);
            if essence_of(&lines) == wanted {
                break;
            }
            lines[index] = original;
        }
    }

    let is_seed = |line: &String| line.split('=').next().is_some_and(|key| key.trim() == "seed");
    let kept: String =
        lines.into_iter().flatten().filter(|line| !is_seed(line)).map(|line| line + "\n").collect();
    let text = format!("seed = {:#x}\n{kept}", plan.seed);
    Some((Scenario::parse(&scenario.path, text).ok()?, tried))
}

impl Essence {
    fn of(plan: Plan) -> Option<Essence> {
        let (result, output) = run_world(World::new(plan, false));
        let step = output.performed.failed_step?;
        let experiment = Experiment::new(&output, Symptom::FailedStep(step));
        Some(Essence {
            rule: result.err()?.violation.rule,
            failed_line: experiment.step(step).line,
            surprise: Surprise::of(&output),
            cause_lines: experiment.cause().iter().map(|fault| fault.line).collect(),
        })
    }
}

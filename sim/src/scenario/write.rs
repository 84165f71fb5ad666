//! Writes a recorded plan as a scenario file, so that reading it gives the plan back.

use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::COUNT;
use holdfast_scenarios::table::Read;
use holdfast_scenarios::{Action, Expect, ExpectedResponse, NameList, ScenarioStep};

use super::{Metadata, exact, settings};
use crate::plan::Plan;

/// Information about a recorded plan that the plan itself does not contain.
#[derive(Clone, Debug)]
pub struct Origin {
    pub about: String,
    /// The commit at which it was recorded, and whether the work tree had changes.
    pub commit: String,
    /// The check that failed.
    pub failed_check: &'static str,
}

/// Writes a recorded plan as a file. Errors: a request that files cannot contain.
pub fn write_plan(plan: &Plan, origin: &Origin) -> Result<String, String> {
    write(&mut plan.clone(), origin).map_err(|error| error.what)
}

fn write(plan: &mut Plan, origin: &Origin) -> Read<String> {
    let Origin { about, commit, failed_check } = origin.clone();
    let f = &mut Fields::writer();
    let mut metadata = Metadata {
        about,
        commit: Some(commit),
        seed: Some(plan.seed),
        failed_check: Some(failed_check),
        ..Metadata::default()
    };
    metadata.fields(f)?;
    f.unless(1, "version", COUNT, &mut plan.version)?;
    f.set("nodes", COUNT, &mut plan.members.len())?;
    f.field("names", NameList, &mut plan.names)?;
    settings::settings(plan, f)?;
    exact::exact(plan, f)?;
    if failed_check != "expect" {
        plan.script.iter_mut().for_each(forget_values);
    }
    f.sections("step", &ScenarioStep::new(0), &mut plan.script, ScenarioStep::fields)?;
    Ok(f.lines() + "\n")
}

/// Removes the expected values of a response, since they depend on steps that may have been removed.
fn forget_values(step: &mut ScenarioStep) {
    if let Action::Call { call, .. } = &mut step.action
        && let Expect::Ok(expected) = &mut call.expect
    {
        // A TTL of 0 is no value, but says that the lease is gone. Without it, the step would expect a renewal.
        *expected = ExpectedResponse { ttl: expected.ttl.filter(|ttl| *ttl == 0), ..Default::default() };
    }
}

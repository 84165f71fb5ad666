//! Replays the scenario of an incident, and asks the simulated members what has happened.

use holdfast_incident::why::{self, Answer};
use holdfast_incident::{Event, Incident, scenario};
use holdfast_sim::plan::{MS, Plan, SECOND};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::scenario::incident::{IncidentTable, LEASE};
use holdfast_sim::world::{RunOutput, World};

use crate::experiment::Symptom;
use crate::findings;

/// The time after the faults in which crashed and paused members return.
const RECOVERY_NS: u64 = 6 * SECOND;
/// By how much a member whose clock drifts may misdate an election.
const CLOCK_ERROR_MS: i64 = 100;

/// Runs a plan, and explains the end of its lease or the loss of its first leader. `None`: that has not happened.
/// Errors: a check of the simulator has failed.
pub fn replay(plan: Plan, table: &IncidentTable) -> Result<Option<Answer>, Box<Failure>> {
    let (result, output) = run_world(World::new(plan, false).with_timelines());
    result?;
    let mut incident = output.incident.expect("a run without a failure ends its faults");
    let ids: Vec<u64> = output.history.ids.iter().map(|id| id.0).collect();
    rename(&mut incident, &|id| table.names.get(ids.iter().position(|known| *known == id)?).cloned());
    Ok(scenario::outcome(incident, table.holder.as_ref().map(|_| LEASE.0)))
}

/// Explains the expiry or the new leader of a run as the console does in production: from the members' timelines,
/// without knowing the faults. It asks when they are over, and the members run again.
pub fn ask_members(output: &RunOutput, symptom: Symptom) -> Option<Answer> {
    let incident = || {
        let mut world = World::new((*output.plan).clone(), false).with_timelines();
        world.schedule_first_events();
        world.process_events_until(|world| {
            let recovery_ns = world.env.history.recovery_since.at_ns;
            recovery_ns > 0 && world.env.clock.now_ns > recovery_ns + RECOVERY_NS
        });
        world.machines.incident(&world.env)
    };

    if symptom == Symptom::NewLeader {
        let [_, new] = findings::change_of_leader(output)?;
        let elected_ms = (new.at.at_ns - output.plan.duration.lead_in_ns) / MS;
        return Some(why::leader(&incident(), elected_ms.cast_signed() + CLOCK_ERROR_MS));
    }
    symptom.expiry(output).map(|expiry| why::lease(&incident(), expiry.id.0))
}

/// Gives members the names that `name_of` returns for their ids.
fn rename(incident: &mut Incident, name_of: &dyn Fn(u64) -> Option<String>) {
    let set = |id: u64, name: &mut String| *name = name_of(id).unwrap_or_else(|| std::mem::take(name));
    incident.missing.iter_mut().for_each(|missing| set(missing.member, &mut missing.name));
    for entry in incident.timelines.iter_mut().flat_map(|timeline| &mut timeline.entries) {
        match &mut entry.event {
            Event::Started(run) => set(run.member, &mut run.name),
            Event::Members { members } => members.iter_mut().for_each(|peer| set(peer.id, &mut peer.name)),
            _ => {}
        }
    }
}

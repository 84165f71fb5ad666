//! Replays the scenario of an incident, and asks the simulated members what has happened.

pub mod advice;

use holdfast_incident::scenario::{self, IncidentKind, is_repeated};
use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::words::{printable, time};
use holdfast_scenarios::Action;
use holdfast_sim::describe;
use holdfast_sim::plan::{MS, Plan, SECOND};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::scenario::incident::{IncidentTable, LEASE};
use holdfast_sim::world::holders::Ending;
use holdfast_sim::world::{RunOutput, World};

use crate::experiment::Symptom;
use crate::findings;

/// The time after the faults in which crashed and paused members return.
const RECOVERY_NS: u64 = 6 * SECOND;
/// A lease that expires within this time after its TTL is not late.
const PUNCTUAL_NS: u64 = SECOND;
/// By how much a member whose clock drifts may misdate an election.
const CLOCK_ERROR_MS: i64 = 100;

/// The event of an incident, as it has happened in a replay.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub answer: WhyAnswer,
    /// Whether it has happened in the same way as in the incident.
    pub is_same: bool,
    /// Whether the holder has given up while its lease still existed.
    pub has_given_up: bool,
}

/// Runs a plan, and explains the event of its incident. `None`: that has not happened.
/// Errors: a check of the simulator has failed.
pub fn replay(plan: Plan, table: &IncidentTable) -> Result<Option<Outcome>, Box<Failure>> {
    let (result, mut output) = run_world(World::new(plan, false).with_timelines());
    result?;
    let incident = output.incident.take().expect("a run without a failure ends its faults");
    let judged = |answer: WhyAnswer| Outcome {
        is_same: is_repeated(table.cause, &answer),
        answer,
        has_given_up: false,
    };

    Ok(match table.kind {
        IncidentKind::Leader => scenario::outcome(incident, None).map(judged),
        IncidentKind::LostLock => lost_lock(&output, scenario::outcome(incident, Some(LEASE.0)).map(judged)),
        IncidentKind::LateExpiry => {
            late_expiry(&output, table, scenario::outcome(incident, Some(LEASE.0)).map(judged))
        }
        IncidentKind::SplitBrain => split_brain(&output),
    })
}

/// A lock is lost when its holder gives up, whatever becomes of the lease.
fn lost_lock(output: &RunOutput, expiry: Option<Outcome>) -> Option<Outcome> {
    let Some((at_ns, ending)) = output.holders.first()?.ended.filter(|(_, it)| it.is_timeout()) else {
        return expiry;
    };
    let given_up_ms = time_ms(output, at_ns);
    let mut outcome =
        expiry.unwrap_or(Outcome { answer: WhyAnswer::default(), is_same: false, has_given_up: false });

    outcome.has_given_up = outcome.answer.happened_at_ms().is_none_or(|expired_ms| given_up_ms < expired_ms);
    let reason = match ending {
        Ending::NoFirstRenewal => "since its first renewal had not succeeded within 5 s",
        _ => "after a TTL without a renewal",
    };
    let sentence = format!("The holder gave up at {}, {reason}.", time(given_up_ms));
    outcome.answer.sentences.push(sentence);
    Some(outcome)
}

/// The holder's own renewals decide, since members that restart may be unable to tell that its lease has ended late.
fn late_expiry(output: &RunOutput, table: &IncidentTable, expiry: Option<Outcome>) -> Option<Outcome> {
    let record = output.holders.first()?;
    let due_ns = record.renewals_ns.last()? + record.holder.ttl_s * SECOND;
    let Some(outcome) = expiry else {
        let answer = WhyAnswer::plain("The lease still exists at the end of the run.".to_owned());
        return record.ended.map(|_| Outcome { answer, is_same: false, has_given_up: false });
    };

    let delay_ms = outcome.answer.happened_at_ms()? - time_ms(output, due_ns);
    let delay_ns = delay_ms.max(0).unsigned_abs() * MS;
    let is_as_late =
        table.late_by_ns.is_none_or(|real_ns| (real_ns / 2..=real_ns.saturating_mul(2)).contains(&delay_ns));
    (delay_ns > PUNCTUAL_NS).then_some(Outcome { is_same: outcome.is_same && is_as_late, ..outcome })
}

fn split_brain(output: &RunOutput) -> Option<Outcome> {
    let split = output.forks.splits.first()?;
    let leaders: Vec<String> = split.leaders.iter().map(|m| printable(&output.plan.names.of(*m))).collect();
    let since = time(time_ms(output, split.span_ns.start));
    let answer =
        WhyAnswer::plain(format!("From {since} on, {} lead separate clusters.", leaders.join(" and ")));
    Some(Outcome { answer, is_same: true, has_given_up: false })
}

/// A time of a run as its steps and timelines have it.
fn time_ms(output: &RunOutput, at_ns: u64) -> i64 {
    (at_ns.saturating_sub(output.plan.duration.lead_in_ns) / MS).cast_signed()
}

/// A warning about the answer of `ask_members`, if the clock of a member runs at a wrong speed.
pub fn clock_warning(output: &RunOutput) -> Option<String> {
    let member = output.performed.steps.iter().find_map(|step| match &step.action {
        Action::Clock { member, rate } if *rate != 1.0 && step.action.as_holder_fault().is_none() => {
            Some(member)
        }
        _ => None,
    })?;
    Some(format!(
        "Members measure with their own clocks. That of {} is wrong, so it can misdate events and see pauses that \
         never were.",
        describe::member(&output.plan.names, member)
    ))
}

/// Explains the expiry or the new leader of a run as the console does in production: from the members' timelines,
/// without knowing the faults. It asks when they are over, and the members run again.
pub fn ask_members(output: &RunOutput, symptom: Symptom) -> Option<WhyAnswer> {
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

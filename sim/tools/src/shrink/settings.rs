//! Candidates for shrinking with simpler settings: fewer members, no message losses, short delays, default limits.

use holdfast_core::boundary::Limits;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_scenarios::{Action, MemberGroup, MemberRef, ScenarioStep, When};
use holdfast_sim::disk::DiskFaults;
use holdfast_sim::plan::{Plan, SECOND};

use super::remove_dangling_steps;

/// Candidates in each of which one setting is simpler. Candidates that equal the plan are left out.
pub fn simpler(plan: &Plan) -> Vec<Plan> {
    let changes: [fn(&mut Plan); 26] = [
        |plan| try_fewer_members(plan, 3, usize::MAX),
        |plan| try_fewer_members(plan, 1, usize::MAX),
        |plan| try_fewer_members(plan, usize::MAX, 0),
        |plan| {
            let joining_members = plan.membership.known_members.len();
            try_fewer_members(plan, usize::MAX, joining_members.saturating_sub(1));
        },
        |plan| plan.membership.joining.truncate(plan.membership.known_members.len()),
        |plan| plan.all_members_mut().for_each(|member| member.state_version = STATE_VERSION),
        |plan| plan.recording.iter_mut().for_each(|recording| recording.events_before.clear()),
        |plan| plan.clocks.wall_wrong = 0.0,
        |plan| plan.clocks.merge = 0.0,
        |plan| plan.network.loss = 0.0,
        |plan| plan.network.duplicate = 0.0,
        |plan| (plan.network.late, plan.network.late_chunks) = (0.0, 0.0),
        |plan| (plan.network.tail, plan.network.keeps_order) = (0.0, true),
        |plan| plan.network.reports_loss = 0.0,
        |plan| plan.network.passes_bytes = false,
        |plan| (plan.clients.reply_lost, plan.clients.cancels_timed_out) = (0.0, 0.0),
        |plan| plan.timing.work_unit_ns = 0,
        |plan| plan.all_members_mut().for_each(|member| member.sizes = Default::default()),
        |plan| plan.timing.split = 0.0,
        |plan| plan.timing.turn_ns = (0, 1),
        |plan| plan.timing.completion_ns = (0, 1),
        |plan| plan.timing.client_delay_ns = (10_000, 20_000),
        |plan| {
            plan.drift = 0.0;
            plan.all_members_mut().for_each(|member| member.clock_rate = 1.0);
        },
        |plan| plan.all_members_mut().for_each(|member| member.disk = DiskFaults::default()),
        |plan| {
            let limits = Limits::default();
            plan.all_members_mut().for_each(|member| member.limits = limits.clone());
        },
        try_shorter_fault_phase,
    ];
    let changed = changes.into_iter().map(|change| {
        let mut candidate = plan.clone();
        change(&mut candidate);
        candidate
    });
    changed.filter(|candidate| format!("{candidate:?}") != format!("{plan:?}")).collect()
}

/// Keeps only some of the initial and of the joining members, and removes the steps that refer to the others.
fn try_fewer_members(plan: &mut Plan, first: usize, joining_members: usize) {
    let before = plan.members.len();
    let joining_before = plan.membership.known_members.len();
    let first = first.min(before);
    let joining_members = joining_members.min(joining_before);
    if (first, joining_members) == (before, joining_before) {
        return;
    }
    plan.members.truncate(first);
    plan.membership.joining.drain(joining_members..joining_before);
    plan.membership.known_members.truncate(joining_members);
    // Joining members have the numbers after those of the initial members.
    let number = |m: usize| match m.checked_sub(before) {
        None => (m < first).then_some(m),
        Some(joining_member) => (joining_member < joining_members).then_some(first + joining_member),
    };
    for member in &mut plan.membership.known_members {
        member.takes_address_of = member.takes_address_of.and_then(number);
    }
    plan.script.retain_mut(|step| renumber(&mut step.action, &number));
    remove_dangling_steps(plan);
}

/// Gives members their new numbers. Returns false if a part of the action has no member left.
fn renumber(action: &mut Action, number: &dyn Fn(usize) -> Option<usize>) -> bool {
    let visited = action.visit_members(&mut |group| {
        if let MemberGroup::Of(members) = group {
            members.retain_mut(|member| match member {
                MemberRef::Number(m) => number(*m).map(|new| *m = new).is_some(),
                _ => false,
            });
            if members.is_empty() {
                return Err("no member is left".to_owned().into());
            }
        }
        Ok(())
    });
    visited.is_ok()
}

/// The plan with a fault phase that ends at a given moment. `None`: that would remove no step.
pub fn ended_at(plan: &Plan, end_ns: u64) -> Option<Plan> {
    let [steps @ .., last] = &plan.script[..] else { return None };
    let is_early = |step: &&ScenarioStep| !matches!(step.when, When::At(at_ns) if at_ns > end_ns);
    let mut script: Vec<ScenarioStep> = steps.iter().filter(is_early).cloned().collect();
    if last.action != Action::Wait || script.len() == steps.len() {
        return None;
    }
    script.push(ScenarioStep { when: When::At(end_ns), ..last.clone() });
    let mut plan = Plan { script, ..plan.clone() };
    plan.duration.fault_phase_ns = plan.duration.fault_phase_ns.min(end_ns);
    remove_dangling_steps(&mut plan);
    Some(plan)
}

/// Ends the fault phase soon after its last step.
fn try_shorter_fault_phase(plan: &mut Plan) {
    let [.., before, last] = &mut plan.script[..] else { return };
    let (When::At(before_ns), Action::Wait) = (&before.when, &last.action) else { return };
    let end_ns = (before_ns + SECOND).min(plan.duration.fault_phase_ns);
    last.when = When::At(end_ns);
    plan.duration.fault_phase_ns = end_ns;
}

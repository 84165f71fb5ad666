//! Repeats a run with one change, and tells whether that has helped.

use std::collections::BTreeSet;

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_incident::go_client::renewal_interval_ms;
use holdfast_scenarios::{Action, ScenarioStep, When};
use holdfast_sim::plan::{MS, Plan, SECOND};
use holdfast_sim::scenario::incident::JUST_BEFORE_NS;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedStep;

use super::{Fault, Manner, Symptom};
use crate::findings::{self, locks};
use crate::remedy::PHASES;

/// TTLs are tried up to a minute, or up to a multiple of the original one.
const TTL_S_USUAL_MAX: u64 = 60;
const TTL_FACTOR_MAX: u64 = 4;
const TTL_S_MAX: u64 = 3600;
/// So many faults are each tried just before a renewal.
const ALIGNED_FAULTS_MAX: usize = 10;

/// What is needed to repeat a run. It is much smaller than the run.
#[derive(Clone)]
pub struct Rerun {
    plan: Plan,
    performed: Vec<PerformedStep>,
    symptom: Symptom,
    manner: Manner,
    /// The leases whose clients have lost them against their will.
    losses: BTreeSet<LeaseId>,
    /// The one that the symptom is about.
    subject: Option<LeaseId>,
    /// The shortest TTL that has been too short. `None`: the symptom has nothing to do with one.
    ttl_s: Option<u64>,
    /// When the holder that has lost its lock has begun to renew. `None`: there is no such holder.
    first_renewal_ns: Option<u64>,
    /// The faults that follow the start of that holder, apart from wrong clocks: their steps and their times.
    faults: Vec<(usize, u64)>,
}

/// By how much the faults of a holder, and all steps after the first of them, are postponed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    ns: u64,
}

/// What a change has brought about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    Same,
    /// The step fails in another way, or a lock or a lease is lost all the same.
    OtherFailure,
    Gone,
}

impl Rerun {
    /// `plan`: that of the run, as far as it has come.
    pub(super) fn new(original: &RunOutput, symptom: Symptom, plan: Plan, faults: &[Fault]) -> Rerun {
        let expiry = symptom.expiry(original);
        let (subject, ttl_s) = match symptom {
            Symptom::TwoHolders(holder) | Symptom::LostLock(holder) => {
                let record = &original.holders[holder];
                (Some(record.lease), Some(record.holder.ttl_s))
            }
            Symptom::EarlyExpiry(id) | Symptom::Expiry(id) => (Some(id), expiry.map(|it| it.ttl_ns / SECOND)),
            Symptom::FailedStep(_) => {
                let expired = findings::lost_leases(original).into_iter().map(|it| it.ttl_ns / SECOND);
                let losers = original.holders.iter().filter(|it| locks::has_lost(original, it));
                (None, expired.chain(losers.map(|it| it.holder.ttl_s)).min())
            }
            _ => (None, None),
        };

        let loser = original
            .holders
            .iter()
            .find(|it| subject.map_or_else(|| locks::has_lost(original, it), |lease| it.lease == lease));
        // A wrong clock harms the more the earlier it begins, so it is not postponed for its own sake.
        let is_clock =
            |fault: &Fault| matches!(original.performed.steps[fault.steps[0]].action, Action::Clock { .. });
        let later = faults
            .iter()
            .filter(|fault| loser.is_some_and(|it| it.started_ns <= fault.at_ns) && !is_clock(fault));
        let faults: Vec<(usize, u64)> = later.map(|fault| (fault.steps[0], fault.at_ns)).collect();
        // If a fault has held up the first renewal, that comes at once when the fault is postponed.
        let first_renewal_ns = loser.zip(faults.first()).map(|(loser, (_, fault_ns))| {
            loser.renewals_ns.first().copied().filter(|at_ns| at_ns < fault_ns).unwrap_or(loser.started_ns)
        });

        Rerun {
            plan,
            performed: original.performed.steps.clone(),
            symptom,
            manner: Manner::of(original, symptom),
            losses: losses(original),
            subject,
            ttl_s,
            first_renewal_ns,
            faults,
        }
    }

    /// Whether another run with the symptom has it in the same way.
    pub fn is_like(&self, other: &Rerun) -> bool {
        self.manner == other.manner
    }

    pub fn without(&self, faults: &[Fault]) -> Trial {
        let removed: BTreeSet<usize> = faults.iter().flat_map(|fault| fault.steps.iter().copied()).collect();
        let mut plan = self.plan.clone();
        let mut removed_names = BTreeSet::new();

        let steps = plan.script.iter_mut().zip(&self.performed).enumerate();
        for (number, (step, performed)) in steps.skip(removed.first().copied().unwrap_or(usize::MAX)) {
            // Without the fault, a condition may never hold, and a role may belong to another member or to none.
            // And a request may take less time.
            if matches!(step.when, When::Once { .. }) || self.plan.is_like_lab() {
                step.when = When::At(performed.at_ns);
            }
            step.action = match &performed.action {
                _ if removed.contains(&number) => Action::Wait,
                Action::Heal(Some(name)) | Action::Release { name, .. } if removed_names.contains(name) => {
                    Action::Wait
                }
                action => action.clone(),
            };

            if let Some(name) = &step.name {
                removed_names.remove(name);
                removed_names.extend(removed.contains(&number).then(|| name.clone()));
            }
        }
        self.judge(plan, &self.subject.into_iter().collect())
    }

    /// The times at which the faults must be tried with a TTL: as they are written, each of them just before a renewal,
    /// and the first one at other points between two renewals.
    pub fn delays(&self, ttl_s: u64) -> Vec<Delay> {
        let Some(first_renewal_ns) = self.first_renewal_ns else { return vec![Delay::default()] };
        let interval_ns = renewal_interval_ms(ttl_s.cast_signed()).unsigned_abs() * MS;
        let to_phase = |fault_ns: u64, percent: u64| {
            let wanted_ns = first_renewal_ns + interval_ns * percent / 100 - JUST_BEFORE_NS;
            Delay { ns: (wanted_ns + fault_ns.next_multiple_of(interval_ns) - fault_ns) % interval_ns }
        };

        let aligned =
            self.faults.iter().take(ALIGNED_FAULTS_MAX).map(|(_, at_ns)| to_phase(*at_ns, PHASES[0]));
        let others = PHASES[1..].iter().map(|percent| to_phase(self.faults[0].1, *percent));
        let mut delays: Vec<Delay> = aligned.chain([Delay::default()]).chain(others).collect();
        delays.dedup();
        delays
    }

    fn delayed_plan(&self, delay: Delay) -> Plan {
        let mut plan = self.plan.clone();
        let Some(&(first, at_ns)) = self.faults.first().filter(|_| delay.ns > 0) else { return plan };

        plan.script[first].when = When::At(at_ns);
        for step in &mut plan.script[first..] {
            if let When::At(at_ns) = &mut step.when {
                *at_ns += delay.ns;
            }
        }
        plan
    }

    /// Gives all leases at least this TTL.
    pub fn with_ttl(&self, ttl_s: u64, delay: Delay) -> Trial {
        let mut plan = self.delayed_plan(delay);
        let mut has_holders = false;
        for step in &mut plan.script {
            if let Action::Call { call, .. } = &mut step.action
                && let Request::LeaseGrant(grant) = &mut call.request
            {
                grant.ttl = grant.ttl.max(ttl_s.cast_signed());
            }
            if let Action::Holder(holder) = &mut step.action {
                holder.ttl_s = holder.ttl_s.max(ttl_s);
                has_holders = true;
            }
        }

        // A lock that is only lost after the last step is lost all the same. A failed step has ended the run, so the
        // steps that would end its faults are missing.
        let is_of_step = matches!(self.symptom, Symptom::FailedStep(_));
        if has_holders && !is_of_step {
            plan.script
                .push(ScenarioStep { when: When::After((ttl_s + 1) * SECOND), ..ScenarioStep::new(0) });
        }
        plan.allow_for_script();

        let to_keep = if is_of_step { self.losses.clone() } else { self.subject.into_iter().collect() };
        self.judge(plan, &to_keep)
    }

    /// Makes the writes of all holders conditional on their locks.
    pub fn with_fence(&self) -> Trial {
        let mut plan = self.plan.clone();
        for step in &mut plan.script {
            if let Action::Holder(holder) = &mut step.action {
                holder.is_fenced = true;
            }
        }
        self.judge(plan, &BTreeSet::new())
    }

    /// `to_keep`: the leases of the original losses that the change must save.
    fn judge(&self, plan: Plan, to_keep: &BTreeSet<LeaseId>) -> Trial {
        let Some((output, has_symptom)) = self.symptom.look_for(plan) else {
            return Trial::OtherFailure;
        };
        if has_symptom && Manner::of(&output, self.symptom) == self.manner {
            return Trial::Same;
        }

        let counts = |lease: &LeaseId| to_keep.contains(lease) || !self.losses.contains(lease);
        if has_symptom || output.failed.is_some() || losses(&output).iter().any(counts) {
            Trial::OtherFailure
        } else {
            Trial::Gone
        }
    }

    /// The longest TTL that is tried. `None`: the symptom has nothing to do with a TTL that is too short.
    pub fn ttl_s_max(&self) -> Option<u64> {
        let ttl_s = self.ttl_s.filter(|ttl_s| *ttl_s < TTL_S_MAX)?;
        Some((TTL_FACTOR_MAX * ttl_s).clamp(TTL_S_USUAL_MAX, TTL_S_MAX))
    }

    /// The shortest TTL that has been too short.
    pub fn ttl_s(&self) -> Option<u64> {
        self.ttl_s
    }
}

/// The leases of the holders that have lost their locks, and the others that have ended against their clients' will.
fn losses(output: &RunOutput) -> BTreeSet<LeaseId> {
    let losers = output.holders.iter().filter(|holder| locks::has_lost(output, holder));
    let is_of_holder = |id: LeaseId| output.holders.iter().any(|holder| holder.lease == id);
    let expired = findings::lost_leases(output).into_iter();
    let unwanted = expired.filter(|it| !is_of_holder(it.id) && (it.is_early() || it.failed_renewals > 0));
    losers.map(|holder| holder.lease).chain(unwanted.map(|it| it.id)).collect()
}

//! Repeats a run with one change, and tells whether that has helped.

use std::collections::BTreeSet;

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_scenarios::{Action, ScenarioStep, When};
use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedStep;

use super::{Fault, Manner, Symptom};
use crate::findings::{self, locks};

/// TTLs are tried up to a minute, or up to a multiple of the original one.
const TTL_S_USUAL_MAX: u64 = 60;
const TTL_FACTOR_MAX: u64 = 4;
const TTL_S_MAX: u64 = 3600;
/// The number of TTLs that are tried if the search by halves finds none.
const TTL_SAMPLES: u64 = 12;
/// So many runs try a TTL before it is known whether the others need to. It is fixed, so that the result does not
/// depend on the number of processors.
const TTL_BATCH: usize = 4;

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
    /// With another TTL, the renewals have other times. This share moves them, so that no TTL helps only by luck.
    pub renewal_shift: f64,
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
    pub(super) fn new(original: &RunOutput, symptom: Symptom, plan: Plan) -> Rerun {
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

        Rerun {
            plan,
            performed: original.performed.steps.clone(),
            symptom,
            manner: Manner::of(original, symptom),
            losses: losses(original),
            subject,
            ttl_s,
            renewal_shift: 0.0,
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
        self.judge(plan, 0.0, &self.subject.into_iter().collect())
    }

    /// Gives all leases at least this TTL.
    pub fn with_ttl(&self, ttl_s: u64) -> Trial {
        let mut plan = self.plan.clone();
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
        self.judge(plan, self.renewal_shift, &to_keep)
    }

    /// Makes the writes of all holders conditional on their locks.
    pub fn with_fence(&self) -> Trial {
        let mut plan = self.plan.clone();
        for step in &mut plan.script {
            if let Action::Holder(holder) = &mut step.action {
                holder.is_fenced = true;
            }
        }
        self.judge(plan, 0.0, &BTreeSet::new())
    }

    /// `to_keep`: the leases of the original losses that the change must save.
    fn judge(&self, plan: Plan, renewal_shift: f64, to_keep: &BTreeSet<LeaseId>) -> Trial {
        let Some((output, has_symptom)) = self.symptom.look_for(plan, renewal_shift) else {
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

    /// The shortest TTL with which nothing is lost any more.
    pub fn sufficient_ttl_s(&self) -> Option<u64> {
        self.sufficient_ttl_between(self.ttl_s? + 1, self.ttl_s_max()?)
    }

    fn sufficient_ttl_between(&self, shortest_s: u64, longest_s: u64) -> Option<u64> {
        let helps = |ttl_s: &u64| self.with_ttl(*ttl_s) == Trial::Gone;
        let longer: Vec<u64> = (shortest_s..=longest_s).collect();
        let enough = longer.get(longer.partition_point(|ttl_s| !helps(ttl_s))).copied();

        // A TTL can also be too long, for a step that expects another holder.
        enough.or_else(|| longer.into_iter().step_by((longest_s / TTL_SAMPLES) as usize).find(helps))
    }

    /// A TTL that has been seen to help in each of these runs.
    pub fn sufficient_ttl_for_all(reruns: &[Rerun]) -> Option<u64> {
        let first = reruns.first()?;
        let mut ttl_s = first.sufficient_ttl_s()?;

        // The runs that have passed with a shorter TTL are repeated last.
        let mut passed_count = 0;
        for batch in reruns.chunks(TTL_BATCH).cycle() {
            if passed_count >= reruns.len() {
                break;
            }
            let trials = map(processor_count(), batch.iter(), |rerun| rerun.with_ttl(ttl_s));
            match trials.iter().position(|trial| *trial != Trial::Gone) {
                None => passed_count += batch.len(),
                Some(failed) => {
                    ttl_s = batch[failed].sufficient_ttl_between(ttl_s + 1, first.ttl_s_max()?)?;
                    passed_count = 0;
                }
            }
        }
        Some(ttl_s)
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

//! The environment of all parts of the world: the plan, the time, random numbers, and what is written down about a run.

pub(crate) mod clock;
pub mod counts;
mod random;
mod recording;

use holdfast_core::base::WaiterId;
use holdfast_scenarios::Action;

use super::boot::TTL_MIN_S;
use super::event::Event;
use super::observations::Observation;
use super::recorded_plan::{PerformedAction, PerformedActions};
use super::recovery::{expiry_slack_ns, progress_ns, progress_slack_ns, token_slack_ns};
use crate::checks::Violation;
use crate::coverage::Coverage;
use crate::exceptions::Excuses;
use crate::history::{History, Moment, RunBounds};
use crate::marks::Marks;
use crate::plan::{Plan, PlantedFault, Profile, RunProperties};
use crate::record::Record;
use crate::rng::{Rng, derive, mix};
use crate::trace::Trace;
use clock::Clock;
use counts::Counts;
use random::Random;

/// What every part of the world needs: the plan, the time, random numbers, and what is written down about the run.
pub struct Environment {
    pub plan: Plan,
    pub properties: RunProperties,
    /// `Plan::is_good` at the start. The recovery phase changes the plan.
    pub is_good: bool,
    pub phase: Phase,
    pub clock: Clock,
    pub random: Random,
    pub history: History,
    pub trace: Trace,
    /// `None`, unless the run is to be displayed.
    pub record: Option<Box<Record>>,
    /// Whether members keep timelines.
    pub has_timelines: bool,
    /// Everything that was done to the world.
    pub performed: PerformedActions,
    /// What the script of a small world has not seen yet, with the member that it concerns. `None` in the full mix.
    pub observations: Option<Vec<(usize, Observation)>>,
    pub marks: Marks,
    pub coverage: Coverage,
    pub excuses: Excuses,
    pub counts: Counts,
    pub failed: Option<Violation>,
}

/// Phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Faults,
    Recovery,
    /// All members lost power once more, and restart.
    FinalRestart,
    FinalReads,
    /// All final reads have responses. Watches receive the last writes.
    Settling,
    Over,
}

impl Environment {
    pub fn new(plan: Plan, keeps_lines: bool) -> Environment {
        Environment {
            properties: plan.properties(),
            is_good: plan.is_good(),
            phase: Phase::Faults,
            clock: Clock::default(),
            random: Random::new(plan.seed),
            history: History { names: plan.names.clone(), ..History::new(bounds_of(&plan)) },
            trace: Trace::new(keeps_lines),
            record: None,
            has_timelines: false,
            performed: PerformedActions::default(),
            observations: None,
            marks: Marks::default(),
            coverage: Coverage::default(),
            excuses: Excuses::default(),
            counts: Counts::default(),
            failed: None,
            plan,
        }
    }

    /// The current moment for the history. All moments are different.
    pub fn moment(&mut self) -> Moment {
        self.clock.seq += 1;
        Moment { seq: self.clock.seq, at_ns: self.clock.now_ns, turn: self.counts.turns }
    }

    /// Ends the run, since a guarantee is broken. Only the first failure is kept.
    pub fn fail(&mut self, check: &'static str, rule: &'static str, what: String) {
        if self.planted() == Some(PlantedFault::DivergentValue) && check != "corruption" {
            return;
        }
        let at = self.moment();
        self.failed.get_or_insert(Violation { check, rule, what, at });
    }

    /// The fault that the plan or its profile plants.
    pub fn planted(&self) -> Option<PlantedFault> {
        self.plan.planted.or(self.expects_divergence().then_some(PlantedFault::DivergentValue))
    }

    pub fn expects_divergence(&self) -> bool {
        self.plan.profile == Profile::Divergence && self.plan.planted.is_none()
    }

    /// Whether no request may time out, and no leader be replaced. A tool may add a crash to any plan, and
    /// each run ends with one.
    pub fn is_known_to_be_good(&self) -> bool {
        self.is_good && self.counts.crashes == 0
    }

    pub fn schedule_fault(&mut self, mean_ns: u64, event: Event) {
        if mean_ns > 0 && self.phase == Phase::Faults {
            let pause_ns = self.random.faults.between((mean_ns / 10).max(1), 2 * mean_ns);
            self.clock.schedule_after(pause_ns, event);
        }
    }

    /// Whether a small world decides when processes start, and judges why they stop.
    pub fn is_attended(&self) -> bool {
        self.observations.is_some()
    }

    pub fn observe(&mut self, m: usize, observation: impl FnOnce() -> Observation) {
        if let Some(observations) = &mut self.observations {
            observations.push((m, observation()));
        }
    }

    /// Records an action on the world during the fault phase.
    pub fn record_action(&mut self, name: Option<String>, action: Action) {
        if self.phase == Phase::Faults {
            let at = self.moment();
            let events_before = self.clock.queue.position(self.clock.now_ns).nth;
            self.performed.done.push(PerformedAction { at, events_before, name, action });
        }
    }

    /// Draws whether a harmless irregularity happens to a member now, in the fault phase. The result depends only on
    /// the member and the time, so events elsewhere do not change it.
    pub fn draw_irregularity(&self, m: usize, name: &[u8], probability: f64) -> Option<Rng> {
        if probability == 0.0 || self.phase != Phase::Faults {
            return None;
        }
        let mut rng = Rng::new(derive(mix(self.plan.seed ^ m as u64, name), self.clock.now_ns));
        rng.chance(probability).then_some(rng)
    }
}

/// The number of the request of a waiter: an index into `History::ops`.
pub fn op_of(waiter: WaiterId) -> usize {
    waiter.0 as u32 as usize
}

fn bounds_of(plan: &Plan) -> RunBounds {
    let is_undisturbed = plan.properties().is_undisturbed;
    RunBounds {
        drift: plan.drift,
        clock_rate_max: plan.clock_rate_max,
        ttl_min_s: TTL_MIN_S,
        txn_ops_max: 128,
        // If the leader was down when the faults stopped, another one may follow, on which all leases begin again.
        expiry_slack_ns: expiry_slack_ns(plan) + plan.crashes.restart_ns.1,
        election_ns: u64::from(plan.settings.election_ticks) * plan.settings.heartbeat_ns,
        progress_ns: progress_ns(plan),
        progress_slack_ns: progress_slack_ns(plan),
        token_ttl_ns: plan.settings.auth_token_ttl_ns,
        token_slack_ns: token_slack_ns(plan),
        is_undisturbed,
        is_calm: is_undisturbed && plan.profile == Profile::Greedy,
        lease_checkpoint_ns: plan.settings.lease_checkpoint_ns,
        // It grows with the number of leases.
        backlog_ns: 0,
        frees_space: plan.all_members().any(|member| member.free_space_ns.is_some()),
        has_quota: plan
            .all_members()
            .any(|member| member.quota_bytes.or(member.memory_limit_bytes).is_some()),
        strict_reconfig: plan.membership.strict_reconfig,
        learners_max: plan.membership.learners_max,
    }
}

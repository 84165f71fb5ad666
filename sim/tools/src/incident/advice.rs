//! Searches for a setting with which an incident does not happen, by replaying it.

use holdfast_incident::scenario::Kind;
use holdfast_sim::plan::SECOND;
use holdfast_sim::run::Failure;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::{ELECTION_TICKS, TIME_S_MAX, Variation, first_holder};
use holdfast_sim::threads::{map, processor_count};

use super::replay;

/// The points between two renewals, in percent, at which a fault is tried. Just before a renewal is the worst for the
/// first fault, but not always for later ones.
pub const JUST_BEFORE_RENEWAL: u64 = 100;
const PHASES: [u64; 3] = [JUST_BEFORE_RENEWAL, 66, 33];

/// With a longer election timeout, a cluster may not have a leader within the minute of a run's final reads.
const ELECTION_S_MAX: u64 = 20;

/// Seeds for a value that is only a candidate, and limit for those of a value that is recommended.
const SEARCH_SEEDS: u64 = 2;
const PROOF_SEEDS_MAX: u64 = 12;

/// A setting that has prevented an incident in all runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advice {
    pub variation: Variation,
    pub run_count: u64,
}

struct Search<'a> {
    scenario: &'a Scenario,
    kind: Kind,
    seeds: u64,
}

/// The TTL that keeps the lock of an incident, or the election timeout that keeps its leader. `None`: there is none.
/// Errors: a check of the simulator has failed.
pub fn recommend(scenario: &Scenario, kind: Kind, seeds: u64) -> Result<Option<Advice>, Box<Failure>> {
    let search = Search { scenario, kind, seeds: seeds.min(PROOF_SEEDS_MAX) };
    let plan = scenario.plan(1);
    let ttl_s = first_holder(&plan).map_or(0, |holder| holder.ttl_s);
    let election_s = plan.election_ns() / SECOND;
    let election_s_max = ELECTION_S_MAX.min(ELECTION_TICKS.end() * plan.settings.heartbeat_ns / SECOND);
    let lasts_s = (plan.duration.fault_phase_ns - plan.duration.lead_in_ns) / SECOND;
    // A holder may renew a third of its TTL before the faults, and connect as long after them as they have lasted.
    let outlasting_s = 4 * lasts_s;

    match kind {
        Kind::LostLock => search.between(ttl_s, outlasting_s.min(TIME_S_MAX)),
        Kind::Leader => search.between(election_s, election_s_max.min(with_margin(lasts_s))),
        // A longer timeout would raise the TTL, which is at least one and a half of it.
        Kind::LateExpiry => search.between(election_s, election_s_max.min(ttl_s * 2 / 3)),
        Kind::SplitBrain => Ok(None),
    }
}

/// A real fault is never quite the same twice, so a value that just helps is raised by a fifth.
fn with_margin(seconds: u64) -> u64 {
    seconds + seconds.div_ceil(5)
}

impl Search<'_> {
    /// Tries the values above `failing_s`, up to `largest_s`.
    fn between(&self, mut failing_s: u64, largest_s: u64) -> Result<Option<Advice>, Box<Failure>> {
        if largest_s <= failing_s || self.try_value(largest_s, 1)?.is_none() {
            return Ok(None);
        }

        let mut helping_s = largest_s;
        while helping_s - failing_s > 1.max(failing_s / 10) {
            let middle_s = (failing_s * helping_s).isqrt().max(failing_s + 1);
            match self.try_value(middle_s, SEARCH_SEEDS)? {
                Some(_) => helping_s = middle_s,
                None => failing_s = middle_s,
            }
        }

        loop {
            helping_s = with_margin(helping_s).min(largest_s);
            let advice = self.try_value(helping_s, self.seeds)?;
            if advice.is_some() || helping_s == largest_s {
                return Ok(advice);
            }
        }
    }

    /// `None`: the incident happens with this value in one of the seeds.
    fn try_value(&self, seconds: u64, seeds: u64) -> Result<Option<Advice>, Box<Failure>> {
        let mut variation = Variation::default();
        let mut phases = Vec::new();
        if self.kind == Kind::LostLock {
            variation.ttl_s = Some(seconds);
            phases.extend(PHASES.map(Some));
        } else {
            variation.election_ns = Some(seconds * SECOND);
            phases.push(None);
        }

        for unlucky_at in &phases {
            let varied = self.scenario.clone().with(Variation { unlucky_at: *unlucky_at, ..variation });
            let Some(varied) = varied.ok() else { return Ok(None) };
            let table = varied.incident.as_ref().expect("it is the scenario of an incident");
            for outcome in map(processor_count(), 1..=seeds, |seed| replay(varied.plan(seed), table)) {
                if outcome?.is_some() {
                    return Ok(None);
                }
            }
        }
        Ok(Some(Advice { variation, run_count: seeds * phases.len() as u64 }))
    }
}

//! Searches for a setting with which an incident does not happen, by replaying it.

use holdfast_incident::scenario::IncidentKind;
use holdfast_sim::plan::SECOND;
use holdfast_sim::run::Failure;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::{ELECTION_TICKS, TIME_S_MAX, Variation, first_holder};
use holdfast_sim::threads::{map, processor_count};

use super::replay;
use crate::remedy::{self, PHASES, Test, with_margin};

/// A longer election timeout is no remedy, since a leader that falls silent is replaced only after as long.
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
    kind: IncidentKind,
    seeds: u64,
}

/// The TTL that keeps the lock of an incident, or the election timeout that keeps its leader. `None`: there is none.
/// Errors: a check of the simulator has failed.
pub fn recommend(
    scenario: &Scenario,
    kind: IncidentKind,
    seeds: u64,
) -> Result<Option<Advice>, Box<Failure>> {
    let search = Search { scenario, kind, seeds: seeds.min(PROOF_SEEDS_MAX) };
    let plan = scenario.plan(1);
    let ttl_s = first_holder(&plan).map_or(0, |holder| holder.ttl_s);
    let election_s = plan.election_ns() / SECOND;
    let election_s_max = ELECTION_S_MAX.min(ELECTION_TICKS.end() * plan.settings.heartbeat_ns / SECOND);
    let lasts_s = (plan.duration.fault_phase_ns - plan.duration.lead_in_ns) / SECOND;
    // A holder may renew a third of its TTL before the faults, and connect as long after them as they have lasted.
    let outlasting_s = 4 * lasts_s;

    match kind {
        IncidentKind::LostLock => search.between(ttl_s, outlasting_s.min(TIME_S_MAX)),
        IncidentKind::Leader => search.between(election_s, election_s_max.min(with_margin(lasts_s))),
        // A longer timeout would raise the TTL, which is at least one and a half of it.
        IncidentKind::LateExpiry => search.between(election_s, election_s_max.min(ttl_s * 2 / 3)),
        IncidentKind::SplitBrain => Ok(None),
    }
}

impl Search<'_> {
    /// Tries the values above `failing_s`, up to `largest_s`.
    fn between(&self, failing_s: u64, largest_s: u64) -> Result<Option<Advice>, Box<Failure>> {
        let found_s = remedy::search(failing_s, largest_s, |seconds, test| self.helps(seconds, test))?;
        Ok(found_s.map(|seconds| {
            let variations = self.variations(seconds);
            let variation = Variation { unlucky_at: None, ..variations[0] };
            Advice { variation, run_count: self.seeds * variations.len() as u64 }
        }))
    }

    /// The ways in which a value is tried.
    fn variations(&self, seconds: u64) -> Vec<Variation> {
        if self.kind != IncidentKind::LostLock {
            return vec![Variation { election_ns: Some(seconds * SECOND), ..Variation::default() }];
        }
        let at = |phase| Variation { ttl_s: Some(seconds), unlucky_at: Some(phase), ..Variation::default() };
        PHASES.map(at).into()
    }

    /// Whether the incident happens in none of the runs with this value.
    fn helps(&self, seconds: u64, test: Test) -> Result<bool, Box<Failure>> {
        let seeds = match test {
            Test::Glance => 1,
            Test::Candidate => SEARCH_SEEDS,
            Test::Proof => self.seeds,
        };
        for variation in self.variations(seconds) {
            let Ok(varied) = self.scenario.clone().with(variation) else { return Ok(false) };
            let table = varied.incident.as_ref().expect("it is the scenario of an incident");
            for outcome in map(processor_count(), 1..=seeds, |seed| replay(varied.plan(seed), table)) {
                if outcome?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

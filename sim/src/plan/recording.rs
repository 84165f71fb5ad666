//! What a recorded plan needs besides its steps to repeat a run exactly.

use std::collections::BTreeMap;

use holdfast_scenarios::{Action, When};

use super::{Plan, Profile};

/// The part of a plan that only recorded plans have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The properties of the original plan.
    pub properties: RunProperties,
    /// By time in ns: for each step at this instant, the number of the cluster's events at this instant that precede
    /// it.
    /// At other instants, steps precede all events.
    pub events_before: BTreeMap<u64, Vec<u64>>,
}

/// Properties of a run that follow from its random faults and its script, both of which a recorded plan replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunProperties {
    /// The run has no faults at all, so leases must expire on time from its beginning.
    pub is_undisturbed: bool,
    /// Machines have wall clocks that may be wrong, with which members record their revisions.
    pub has_journals: bool,
    /// All watch streams resume for the final reads. Otherwise only some do.
    pub resumes_all_streams: bool,
}

impl Plan {
    pub fn properties(&self) -> RunProperties {
        if let Some(recording) = &self.recording {
            return recording.properties;
        }
        let has_step =
            |is_wanted: fn(&Action) -> bool| self.script.iter().any(|step| is_wanted(&step.action));
        let has_faults =
            self.profile.faults() != Profile::NoFaults || self.has_added_faults || self.planted.is_some();
        RunProperties {
            is_undisturbed: !has_faults && self.script.is_empty(),
            has_journals: self.clocks.wall_wrong > 0.0
                || has_step(|action| matches!(action, Action::WallClock { .. })),
            resumes_all_streams: has_step(|action| matches!(action, Action::Open { .. })),
        }
    }

    /// Whether the run has no fault and no greedy client, and is fast enough for a stable leader. By guarantees.md,
    /// that needs "round trips and flushes that are much shorter than the election timeout".
    pub fn is_good(&self) -> bool {
        /// The tail of the delays is exponential. One message in 500 million exceeds this multiple of its mean.
        const TAIL_TIMES: f64 = 20.0;

        let message_ns = (self.network.base_ns.1 as f64 * (1.0 + TAIL_TIMES * self.network.tail)) as u64;
        let sync_ns = self.all_members().map(|member| member.disk.sync_ns.1).max().unwrap_or(0);
        let step_ns = message_ns + sync_ns + self.timing.completion_ns.1 + 2 * self.timing.turn_ns.1;
        let is_fast = self.settings.heartbeat_ns + 2 * step_ns < self.election_ns_of(0);
        // The settings of a scenario can add operators and limits.
        let is_drawn = self.scenario.is_none() || self.recording.is_some();

        self.properties().is_undisturbed && self.greed.is_none() && is_fast && is_drawn
    }

    /// The number of the cluster's events that precede a step at its instant. `None`: the plan does not determine it.
    pub fn events_before(&self, step: usize) -> Option<u64> {
        let recording = self.recording.as_ref()?;
        let when @ When::At(at_ns) = &self.script.get(step)?.when else { return None };
        let Some(counts) = recording.events_before.get(at_ns) else { return Some(0) };
        let earlier_steps = self.script[..step].iter().rev().take_while(|earlier| earlier.when == *when);
        Some(counts.get(earlier_steps.count()).copied().unwrap_or(0))
    }
}

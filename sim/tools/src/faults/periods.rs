//! When each fault of a run has begun and ended.

use std::ops::Range;

use holdfast_scenarios::{Action, FilterAction, LinkFault, MemberGroup, MemberRef, MessageFilter, links};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedAction;

use super::{describe, is_healed_by};

pub struct FaultPeriod {
    pub action: Action,
    pub text: String,
    /// Empty if the fault has no duration.
    pub span_ns: Range<u64>,
}

pub fn periods(output: &RunOutput) -> Vec<FaultPeriod> {
    let mut all = Vec::new();
    let mut add = |action: Action, span_ns| {
        all.extend(describe(&action, output).map(|text| FaultPeriod { action, text, span_ns }));
    };

    let done = output.performed.done.iter();
    let done: Vec<&PerformedAction> =
        done.filter(|done| !matches!(done.action, Action::Call { .. })).collect();
    for (number, fault) in done.iter().enumerate() {
        let from_ns = fault.at.at_ns;
        let planned_ns = match fault.action.lasts_ns() {
            Some(lasts_ns) => from_ns + lasts_ns,
            None if is_lasting(&fault.action) => u64::MAX,
            None => from_ns,
        };

        let mut later = done[number + 1..].iter().take_while(|later| later.at.at_ns < planned_ns);
        let end = later.find(|later| ends(output, fault, &later.action));
        add(fault.action.clone(), from_ns..end.map_or(planned_ns, |end| end.at.at_ns));
    }

    for (m, flush_faults) in output.flush_faults.iter().enumerate() {
        for &(occurrence, fault) in flush_faults {
            let action = Action::DisturbFlush { member: MemberRef::Number(m), occurrence, fault };
            let until_ns = occurrence.at_ns + action.lasts_ns().unwrap_or(0);
            add(action, occurrence.at_ns..until_ns);
        }
    }
    all
}

fn is_lasting(action: &Action) -> bool {
    match action {
        Action::Cut { .. } | Action::Impair { .. } | Action::CutLinks(_) | Action::CutClients(_) => true,
        Action::SlowDisk { .. } | Action::FillDisk(_) => true,
        Action::Filter { filter, .. } => filter.count == u64::MAX,
        Action::Clock { rate, .. } => *rate != 1.0,
        Action::WallClock { ahead_s, .. } => *ahead_s != 0,
        _ => false,
    }
}

fn ends(output: &RunOutput, fault: &PerformedAction, later: &Action) -> bool {
    match (&fault.action, later) {
        (Action::Clock { .. }, Action::Clock { .. })
        | (Action::WallClock { .. }, Action::WallClock { .. })
        | (Action::SlowDisk { .. }, Action::SlowDisk { .. })
        | (Action::Pause { .. }, Action::Crash { .. }) => fault.action.members() == later.members(),
        (Action::Clock { .. } | Action::WallClock { .. }, _) => false,
        (Action::SlowDisk { .. } | Action::Pause { .. }, Action::Heal(None)) => output.plan.is_like_lab(),
        (_, Action::Heal(Some(name))) => is_healed_by(fault, name),
        // `Wait` is the end of all faults.
        (action, Action::Heal(None) | Action::Wait) => is_lasting(action),
        _ => false,
    }
}

impl FaultPeriod {
    /// The links on which no message arrives, as sender and receiver.
    pub fn blocked_links(&self, member_count: usize) -> Vec<(usize, usize)> {
        let side = |group: &Option<MemberGroup>| {
            group.as_ref().map_or_else(|| (0..member_count).collect(), MemberGroup::numbers)
        };
        match &self.action {
            Action::CutLinks(links) => links.clone(),
            Action::Impair { from, to, both, fault }
                if *fault == LinkFault::CUT && self.action.holder_link().is_none() =>
            {
                links(&from.numbers(), &to.numbers(), *both)
            }
            Action::Clog { from, to, .. } => vec![(from.number(), to.number())],
            Action::Filter {
                action: FilterAction::Drop | FilterAction::Hold,
                filter: MessageFilter { kind: None, from, to, .. },
            } => links(&side(from), &side(to), false),
            _ => Vec::new(),
        }
    }

    /// Whether it is mainly a fault of this member or holder. That of a partition is one of the smaller side.
    pub fn strikes(&self, victim: &MemberRef) -> bool {
        if let Some(link) = self.action.holder_link() {
            return matches!(victim, MemberRef::Named(name) if name == link.holder);
        }

        let named = self.action.members();
        let count = |member: &MemberRef| named.iter().filter(|other| *other == member).count();
        match named.iter().map(count).max() {
            Some(most) => count(victim) == most,
            None => matches!(victim, MemberRef::Number(_)),
        }
    }
}

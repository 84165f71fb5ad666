//! The steps that disturb single links: between members, or between a holder and members.

use holdfast_scenarios::{Action, links};

use super::Named;
use crate::plan::Impairment;
use crate::world::World;

/// The name that the fault of a step has in a recorded plan.
pub(super) fn recorded_name(step: usize) -> String {
    format!("link{step}")
}

impl World {
    /// Begins a resolved fault of links.
    pub(super) fn impair(&mut self, step: usize, action: Action) -> Named {
        if let Some(link) = action.holder_link() {
            let holder = self.holder_named(link.holder).expect("only holders keep their names");
            self.holders[holder].impair(step, link);
        } else if let Action::Impair { from, to, both, fault } = &action {
            let links = links(&from.numbers(), &to.numbers(), *both);
            self.env.plan.network.impairments.push(Impairment { step, links, fault: *fault });
        }

        self.env.record_action(Some(recorded_name(step)), action);
        Named::Impairment(step)
    }

    pub(super) fn end_impairment(&mut self, step: usize) {
        self.env.plan.network.impairments.retain(|impairment| impairment.step != step);
        self.holders.iter_mut().for_each(|holder| holder.heal(Some(step)));
        self.env.record_action(None, Action::Heal(Some(recorded_name(step))));
    }
}

//! A member answers a read at once if it needs no other member and has work left. It asks for no turn without work.

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::request::Request;

use super::{After, Before, Monitor, Verdict, require};
use crate::describe;

/// Some steps count no work and have no effect, such as the next `Ready` of raft-rs. No more of them follow each other.
const VAIN_TURNS_MAX: u32 = 20;

#[derive(Debug, Default)]
pub struct Promptness {
    /// The reads of this turn that need no other member.
    reads: Vec<WaiterId>,
    /// Whether the member has never had company, and has applied everything that its earlier runs have logged.
    reads_alone: bool,
    /// The number of successive turns that have done nothing but ask for another one.
    vain_count: u32,
}

impl Monitor for Promptness {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Some((waiter, Request::Range(range))) = before.prompt_request(input)
            && (range.serializable || self.reads_alone)
        {
            self.reads.push(waiter);
        } else if let Input::Abandon { waiter } = input {
            self.reads.retain(|read| read != waiter);
        }
    }

    fn on_effect(&mut self, _: &After<'_>, effect: &Effect) -> Verdict {
        if let Effect::Reply { waiter, .. } = effect {
            self.reads.retain(|read| read != waiter);
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let work = turn.node.turn_work();
        let members = &turn.node.state().members;
        let was_alone = self.reads_alone;
        self.reads_alone = after.has_led()
            && (was_alone || turn.gauges.applied == turn.gauges.last_index)
            && members.iter().count() + members.removed().count() == 1;
        if let Some(waiter) = self.reads.drain(..).next() {
            let has_reason = work.reading >= after.plan.limits.work_max.into()
                || turn.node.response_memory().waiting_count > 0
                || turn.gauges.committed - turn.gauges.applied >= after.plan.limits.committed_max as u64
                || was_alone != self.reads_alone;
            require!(
                "no_progress",
                has_reason,
                "lets {} wait without a reason",
                describe::request(after.request(waiter))
            );
        }
        let is_vain = !turn.is_idle && turn.effects.is_empty() && work == Default::default();
        self.vain_count = if is_vain { self.vain_count + 1 } else { 0 };
        require!("busy", self.vain_count <= VAIN_TURNS_MAX, "asks for turns in which it does nothing");
        Ok(())
    }
}

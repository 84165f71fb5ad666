//! A member answers a read at once if it needs no other member and has work left. It asks for no turn without work,
//! and does none for clients that have gone.

use std::collections::BTreeMap;

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::request::{RangeRequest, Request};

use super::{After, Before, Monitor, Verdict, require};
use crate::describe;
use crate::world::environment::op_of;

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
    /// The turn in which each open put or range was abandoned.
    abandoned: BTreeMap<WaiterId, u64>,
}

impl Monitor for Promptness {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Some((waiter, Request::Range(range))) = before.prompt_request(input)
            && (range.serializable || self.reads_alone)
        {
            self.reads.push(waiter);
        } else if let Input::Abandon { waiter } = input {
            let op = &before.env.history.ops[op_of(*waiter)];
            let turn = before.env.counts.turns;
            let is_open = op.arrived.is_some_and(|arrived| arrived.turn < turn) && op.response.is_none();
            // A linearizable read may stay in its round.
            if is_open
                && matches!(
                    op.request,
                    Request::Put(_) | Request::Range(RangeRequest { serializable: true, .. })
                )
            {
                self.abandoned.insert(*waiter, turn);
            }
            self.reads.retain(|read| read != waiter);
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        if let Effect::Reply { waiter, .. } = effect {
            let is_awaited = self.abandoned.get(waiter).is_none_or(|turn| *turn == after.env.counts.turns);
            require!(
                "leftover",
                is_awaited,
                "has kept the abandoned {}",
                describe::request(after.request(*waiter))
            );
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
                || turn.node.is_loading()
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

//! Adds to the span of a request what it has waited for: the queue, the leader, the disk and the majority.
//!
//! The node knows nothing of traces. This module reads how far its log has come after each turn, and learns the index
//! of a write when that is applied. It does nothing while no request is traced.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use holdfast_core::base::{LogIndex, WaiterId};
use holdfast_core::boundary::Note;
use holdfast_core::internal::LogProgress;
use holdfast_core::{Effect, Node, Status};
use holdfast_net::spans::Span;

/// Limit for the turns that are remembered. Only a member that applies nothing reaches it.
const TURNS_MAX: usize = 4096;

#[derive(Default)]
pub struct TracedWaits {
    requests: BTreeMap<WaiterId, TracedRequest>,
    /// The writes among them, by the counters of their proposals.
    proposed: BTreeMap<u64, WaiterId>,
    /// The last proposal that was looked at.
    last_counter: u64,
    /// The turns in which the log has advanced beyond the applied entries, oldest first.
    turns: VecDeque<Turn>,
}

struct TracedRequest {
    span: Box<Span>,
    /// When the core loop took it from its queue.
    taken_at: Instant,
    counter: Option<u64>,
}

struct Turn {
    began_at: Instant,
    log: LogProgress,
}

impl TracedWaits {
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn begin(&mut self, waiter: WaiterId, span: Box<Span>) {
        let taken_at = Instant::now();
        span.add_child("wait_queue", span.began_at(), taken_at);
        self.requests.insert(waiter, TracedRequest { span, taken_at, counter: None });
    }

    pub fn after_turn(&mut self, node: &Node, effects: &[Effect], began_at: Instant) {
        let log = node.log_progress();
        if self.turns.back().is_none_or(|turn| turn.log != log) && self.turns.len() < TURNS_MAX {
            self.turns.push_back(Turn { began_at, log });
        }

        for (counter, waiter) in node.proposals_after(self.last_counter) {
            self.last_counter = self.last_counter.max(counter);
            if let Some(request) = self.requests.get_mut(&waiter) {
                request.counter = Some(counter);
                request.span.add_event("Send raft proposal", began_at);
                self.proposed.insert(counter, waiter);
            }
        }

        for effect in effects {
            if let Effect::Note(Note::EntryApplied(entry)) = effect
                && (entry.header.id.member, entry.header.id.epoch) == (node.id(), node.proposal_epoch())
                && let Some(waiter) = self.proposed.remove(&entry.header.id.counter)
            {
                self.on_applied(waiter, entry.index);
            }
        }

        while self.turns.pop_front_if(|turn| turn.log.last <= node.state().applied).is_some() {}
    }

    /// Ends the span of a request, if it has one.
    pub fn end(&mut self, waiter: WaiterId, error: Option<Status>) {
        let Some(TracedRequest { mut span, counter, .. }) = self.requests.remove(&waiter) else { return };
        if let Some(counter) = counter {
            self.proposed.remove(&counter);
        }
        if let Some(status) = error {
            span.add_error(status.text());
        }
    }

    fn on_applied(&mut self, waiter: WaiterId, index: LogIndex) {
        let TracedRequest { span, taken_at, .. } =
            self.requests.get_mut(&waiter).expect("`end` removes both");
        let applied_at = Instant::now();
        let reached_at = |position: fn(&LogProgress) -> LogIndex| {
            let turn = self.turns.get(self.turns.partition_point(|turn| position(&turn.log) < index));
            turn.map_or(applied_at, |turn| turn.began_at).max(*taken_at)
        };

        let logged_at = reached_at(|log| log.last);
        let persisted_at = reached_at(|log| log.persisted);
        let committed_at = reached_at(|log| log.committed);

        span.add_child("wait_leader", *taken_at, logged_at);
        span.add_child("wait_disk", logged_at, persisted_at);
        span.add_child("wait_majority", logged_at, committed_at);
        span.add_child("apply", persisted_at.max(committed_at), applied_at);
        span.add_event("Receive raft result", applied_at);
    }
}

//! The budget for the events that streams have received, and whose credit they have not returned.
//!
//! Streams that are not read must neither exhaust the memory nor stop the others. So when half of the budget is used,
//! each stream may have only one short batch unread, but that one always. A revision cannot be split. If it has many
//! events, its watcher waits until they fit, or until no other stream exceeds the budget.

use std::collections::{BTreeMap, VecDeque};

use super::groups::Delivery;
use super::{Stream, WatchHub};
use crate::base::StreamId;
use crate::holdings::Holdings;
use crate::read::MemoryUse;

/// The unread events of all streams.
pub(super) struct EventMemory {
    budget_bytes: u64,
    /// The sum of `Stream::unread_bytes`. A batch counts for each stream that has received it.
    held_bytes: u64,
    /// The stream that has received a large revision beyond the budget, until it has read everything.
    exempt: Option<StreamId>,
    /// Lagging watchers with the size of their next batch, oldest first. Some may have been removed.
    pub waiting: VecDeque<(u64, u64)>,
}

impl EventMemory {
    pub fn unlimited() -> EventMemory {
        EventMemory { budget_bytes: u64::MAX, held_bytes: 0, exempt: None, waiting: VecDeque::new() }
    }

    pub fn is_short(&self) -> bool {
        self.held_bytes >= self.budget_bytes / 2
    }

    /// Whether a stream may receive events before it returns credit.
    pub fn is_ready(&self, stream: &Stream) -> bool {
        stream.credit_bytes > 0 && (stream.unread_bytes == 0 || !self.is_short())
    }

    /// Counts a batch for a stream that is ready. Returns false if the batch has to wait.
    pub fn try_hold(
        &mut self,
        id: StreamId,
        stream: &mut Stream,
        delivery: &Delivery,
        events_max: u32,
    ) -> bool {
        let fits = self.held_bytes + delivery.credit_bytes <= self.budget_bytes;
        if !fits && delivery.revision_events_max > events_max {
            if self.exempt.is_some() {
                return false;
            }
            self.exempt = Some(id);
        }
        self.held_bytes += delivery.credit_bytes;
        stream.unread_bytes += delivery.credit_bytes;
        true
    }

    pub fn assert_invariants(&self, streams: &BTreeMap<StreamId, Stream>) {
        let unread_bytes: u64 = streams.values().map(|stream| stream.unread_bytes).sum();
        assert_eq!(self.held_bytes, unread_bytes, "the budget counts all unread events");
        let has_unread = |id| streams.get(&id).is_some_and(|stream| stream.unread_bytes > 0);
        assert!(self.exempt.is_none_or(has_unread), "only a stream with unread events is exempt");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let EventMemory { held_bytes, exempt, waiting, budget_bytes: _ } = self;
        held.add("bytes of unread events", *held_bytes);
        held.flag("exemption of a stream", exempt.is_some());
        held.count("watchers that wait for memory", waiting.len());
    }
}

impl WatchHub {
    pub(crate) fn limit_memory(&mut self, budget_bytes: u64) {
        self.memory.budget_bytes = budget_bytes;
    }

    pub(crate) fn memory_use(&self) -> MemoryUse {
        let waiting_count = self.memory.waiting.len() as u64;
        MemoryUse { held_bytes: self.memory.held_bytes, exempt_bytes: 0, waiting_count }
    }

    /// Frees the memory of events that a stream has read, or will never read.
    pub(super) fn release(&mut self, id: StreamId, bytes: u64) {
        let stream = self.streams.get_mut(&id).expect("the first operation opens the stream");
        let bytes = bytes.min(stream.unread_bytes);
        stream.unread_bytes -= bytes;
        self.memory.held_bytes -= bytes;
        if stream.unread_bytes == 0 && self.memory.exempt.take_if(|exempt| *exempt == id).is_some() {
            self.resume_waiting();
        }
    }

    /// Continues the waiting watchers whose batches would fit, and one more if it can become exempt. Each has to
    /// collect its batch again, so this is not done whenever some memory is freed, but on ticks and when an exemption
    /// ends.
    pub(crate) fn resume_waiting(&mut self) {
        let mut free_bytes = self.memory.budget_bytes.saturating_sub(self.memory.held_bytes);
        let mut may_exempt = self.memory.exempt.is_none();
        self.memory.waiting.retain(|&(id, bytes)| {
            if !self.watchers.contains_key(&id) {
                return false;
            }
            if bytes <= free_bytes {
                free_bytes -= bytes;
            } else if !std::mem::take(&mut may_exempt) {
                return true;
            }
            self.runnable.push_back(id);
            false
        });
    }
}

#[cfg(test)]
mod tests;

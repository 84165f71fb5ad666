//! The budget for the events that streams have received, and whose credit they have not returned.
//!
//! Streams that are not read must neither exhaust the memory nor stop the others. So when half of the budget is used,
//! each stream may have only one short batch unread, but that one always. A revision cannot be split. If it has many
//! events, its watcher waits until they fit, or until no other stream exceeds the budget. The wait is limited:
//! a stream that is not read meanwhile is reported, and the program ends it.

use std::collections::{BTreeMap, VecDeque};

use super::groups::{Delivery, Evicted};
use super::{Stream, WatchHub};
use crate::base::{Instant, StreamId, Term};
use crate::boundary::UNREAD_NS;
use crate::clients::InNode;
use crate::footprint::block_bytes;
use crate::holdings::Holdings;
use crate::memory::Room;
use crate::read::MemoryUse;
use crate::sizes::Sizes;

/// The memory of a watcher besides its keys, with a group of its own.
const WATCHER_BYTES: u64 = 1100;
/// An event is in a batch, in its encoding, and in the buffer of the transport.
const COPIES_PER_EVENT: u64 = 3;
/// Why a watcher is canceled as if its revision was compacted. All clients know how to recover from that.
const REVISION_WITHOUT_MEMORY: &str = "holdfast: the member has no memory for the events of one revision \
    (--memory-limit-bytes); read the keys again";

pub(super) fn watcher_bytes(key: &[u8], range_end: &[u8]) -> u64 {
    WATCHER_BYTES + block_bytes(key.len()) + block_bytes(range_end.len())
}

/// The unread events of all streams.
pub(super) struct EventMemory {
    /// The budget that the program has set, and the one that the room allows in this turn.
    budget_bytes_max: Option<u64>,
    budget_bytes: u64,
    /// The sum of `Stream::unread_bytes`. A batch counts for each stream that has received it.
    held_bytes: u64,
    /// The stream that has received a large revision beyond the budget, until it has read everything.
    exempt: Option<StreamId>,
    /// The credit of that revision, and what it has allocated.
    exempt_credit_bytes: u64,
    exempt_bytes: u64,
    /// The memory that the rest of the member leaves for events and responses, and what the latter have of it.
    room: Room,
    response_bytes: u64,
    /// What a revision without room asks of the largest client.
    claim_bytes: Option<u64>,
    /// Lagging watchers with the size of their next batch, oldest first. Some may have been removed.
    pub waiting: VecDeque<(u64, u64)>,
}

impl EventMemory {
    pub fn unlimited() -> EventMemory {
        EventMemory {
            budget_bytes: u64::MAX,
            held_bytes: 0,
            exempt: None,
            exempt_credit_bytes: 0,
            exempt_bytes: 0,
            budget_bytes_max: None,
            room: Room::UNLIMITED,
            claim_bytes: None,
            response_bytes: 0,
            waiting: VecDeque::new(),
        }
    }

    /// The exempt revision leaves the budget to the others, since its client may read it slowly.
    fn budgeted_bytes(&self) -> u64 {
        self.held_bytes.saturating_sub(self.exempt.map_or(0, |_| self.exempt_credit_bytes))
    }

    /// Beyond the budget, credit mostly counts what streams share with each other and with the store.
    fn allocated_bytes(&self) -> u64 {
        self.budgeted_bytes().min(self.budget_bytes) + self.exempt.map_or(0, |_| self.exempt_bytes)
    }

    /// The memory for new batches, beside `collected_bytes` of others.
    pub fn collectable_bytes(&self, collected_bytes: u64) -> u64 {
        self.room.left_by(self.allocated_bytes() + self.response_bytes + collected_bytes)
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
        sizes: &Sizes,
    ) -> bool {
        assert!(stream.credit_bytes > 0, "a stream receives events only while it has credit");
        let fits = self.budgeted_bytes() + delivery.credit_bytes <= self.budget_bytes;
        if !fits && delivery.revision_events_max > sizes.revision_events_max {
            if self.exempt.is_some() {
                return false;
            }
            self.exempt = Some(id);
            self.exempt_credit_bytes = delivery.credit_bytes;
            self.exempt_bytes = delivery.allocated_bytes;
        } else if !fits
            && delivery.credit_bytes > sizes.floor_batch_bytes.into()
            && self.budgeted_bytes() > self.room.bytes / COPIES_PER_EVENT
        {
            return false;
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
        let EventMemory {
            held_bytes,
            exempt,
            waiting,
            budget_bytes: _,
            exempt_credit_bytes: _,
            exempt_bytes: _,
            budget_bytes_max: _,
            room: _,
            claim_bytes: _,
            response_bytes: _,
        } = self;
        held.add("bytes of unread events", *held_bytes);
        held.flag("exemption of a stream", exempt.is_some());
        held.count("watchers that wait for memory", waiting.len());
    }
}

impl WatchHub {
    pub(crate) fn limit_memory(&mut self, budget_bytes: u64) {
        self.memory.budget_bytes_max = Some(budget_bytes);
        self.memory.budget_bytes = budget_bytes;
    }

    pub(crate) fn set_room(&mut self, room: Room, response_bytes: u64) {
        self.memory.room = room;
        self.memory.response_bytes = response_bytes;
        if let Some(bytes_max) = self.memory.budget_bytes_max {
            self.memory.budget_bytes = bytes_max.min(room.bytes / COPIES_PER_EVENT);
        }
    }

    pub(crate) fn take_claim(&mut self) -> Option<u64> {
        self.memory.claim_bytes.take()
    }

    pub(crate) fn limit_watchers(&mut self, bytes_max: u64, overdraft_bytes: u64) {
        self.watcher_bytes_max = bytes_max;
        self.watcher_overdraft_bytes = overdraft_bytes;
    }

    /// Only the stream of the largest client is refused as soon as the memory is used up.
    pub(super) fn has_room_for_watcher(&self, stream: &Stream, bytes: u64) -> bool {
        let is_largest = stream.watcher_bytes + bytes
            > u64::from(self.sizes.floor_client_bytes).max(self.memory.room.largest_client_bytes / 2);
        let overdraft_bytes = if is_largest { 0 } else { self.watcher_overdraft_bytes };
        self.watcher_bytes + bytes <= self.watcher_bytes_max + overdraft_bytes
    }

    pub(crate) fn stream_memory(&self) -> impl Iterator<Item = (StreamId, InNode)> {
        let in_node = |stream: &Stream| InNode {
            watcher_count: stream.ids.len() as u64,
            watcher_bytes: stream.watcher_bytes,
            response_bytes: stream.unread_bytes,
            waiting_count: 0,
        };
        self.streams.iter().map(move |(id, stream)| (*id, in_node(stream)))
    }

    pub(crate) fn waiting_streams(&self) -> impl Iterator<Item = StreamId> {
        self.memory.waiting.iter().filter_map(|(id, _)| Some(self.watchers.get(id)?.stream))
    }

    pub(crate) fn watcher_bytes(&self) -> u64 {
        self.watcher_bytes
    }

    /// The memory of the events that are being collected, or are unread.
    pub(crate) fn event_bytes(&self) -> u64 {
        self.memory.allocated_bytes() + self.groups.allocated_bytes() + self.pass.groups.allocated_bytes()
    }

    /// Lets a lagging watcher collect its batch again: at once, or when others have freed their memory. If the batch
    /// had most of the spare memory, waiting helps only if a larger client gives way.
    pub(super) fn on_evicted(&mut self, evicted: &Evicted, term: Term) {
        match evicted.overflow {
            None => self.runnable.push_back(evicted.id),
            Some((bytes, revision)) if bytes > self.memory.room.bytes / 4 * 3 => {
                let Some(claim_bytes) = self.memory.room.claim(bytes) else {
                    return self.cancel_compacted(evicted.id, revision.next(), REVISION_WITHOUT_MEMORY, term);
                };
                self.memory.claim_bytes = self.memory.claim_bytes.max(Some(claim_bytes));
                self.memory.waiting.push_back((evicted.id, u64::MAX));
            }
            Some(_) => self.memory.waiting.push_back((evicted.id, u64::MAX)),
        }
    }

    /// On each tick, before `resume_waiting`: the streams that keep others waiting, because they are not read.
    pub(crate) fn unread_streams(&mut self, now: Instant, do_reads_wait: bool) -> Vec<StreamId> {
        let mut unread = Vec::new();
        if !do_reads_wait && self.memory.waiting.is_empty() && !self.memory.is_short() {
            return unread;
        }
        for (id, stream) in &mut self.streams {
            if stream.unread_bytes > 0 && now.since_ns(*stream.unread_since.get_or_insert(now)) >= UNREAD_NS {
                unread.push(*id);
            }
        }
        if do_reads_wait || self.waiting_streams().any(|stream| unread.binary_search(&stream).is_err()) {
            unread
        } else {
            Vec::new()
        }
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
        stream.unread_since = None;
        self.memory.held_bytes -= bytes;
        if stream.unread_bytes == 0 && self.memory.exempt.take_if(|exempt| *exempt == id).is_some() {
            self.resume_waiting();
        }
    }

    /// Continues the waiting watchers whose batches would fit, and one more if it can become exempt. Each has to
    /// collect its batch again, so this is not done whenever some memory is freed, but on ticks and when an exemption
    /// ends.
    pub(crate) fn resume_waiting(&mut self) {
        let mut free_bytes = self.memory.budget_bytes.saturating_sub(self.memory.budgeted_bytes());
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

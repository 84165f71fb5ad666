//! The budget for the memory of large responses, from their first key until the program has sent them.
//!
//! A response may take half of what the others have left, so there is room for smaller ones. One response at a time is
//! exempt from the budget. It is therefore never too small for a list, and readers cannot all wait for each other.
//! But it has to fit into the member's spare memory, and it is lost if its client does not read it while others wait.
//!
//! A response shares long values with the store, and so keeps their blocks when a compaction replaces them. That counts
//! too, and the compaction waits if it becomes too much.

use std::collections::BTreeMap;

use crate::base::{Instant, WaiterId};
use crate::holdings::Holdings;
use crate::memory::Room;
use crate::status::Status;

/// The error for a read that has not received the memory for its response. No other cause gives a read this error.
pub const READ_WITHOUT_MEMORY: Status = Status::TooManyRequests;

/// The error for a write that was applied, but has not received the memory for its response. Nothing else has this
/// error.
pub const WRITE_WITHOUT_MEMORY: Status = Status::Canceled;

/// Responses up to this size are not counted, and never wait. A request costs about as much anyway.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// Under a tiny budget, only responses up to this fraction of it are small.
const SMALL_PER_BUDGET: u64 = 64;

/// A block of the history may be this many times as long as one of its shared values.
const BLOCK_BYTES_PER_SHARED: u64 = 4096;

/// The memory of large responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// What counts against the budget.
    pub held_bytes: u64,
    /// The one response that is exempt from the budget.
    pub exempt_bytes: u64,
    /// Reads that wait for memory.
    pub waiting_count: u64,
}

/// Who holds how much of the budget.
pub(super) struct Memory {
    budget_bytes: u64,
    holds: BTreeMap<WaiterId, Hold>,
    held_bytes: u64,
    /// The sum of `Hold::own_bytes` in `holds`.
    own_bytes: u64,
    exempt: Option<(WaiterId, Hold)>,
    pub room: Room,
    /// The part of the room that watch events leave.
    pub usable_bytes: u64,
    /// The sum of `Hold::retired_bytes`, and how much of it may be different blocks.
    retired_bytes: u64,
    kept_bytes: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Hold {
    pub bytes: u64,
    /// Whether the response is complete. It is then held by the program.
    pub is_returned: bool,
    /// When it has reached this size.
    pub since: Instant,
    /// Unlike `bytes`, this leaves out the values that it shares with the store.
    pub allocated_bytes: u64,
    /// The part that the program encodes at a time.
    pub encoded_bytes: u64,
    /// The memory of the store when it was read, and how much of that compactions have replaced since.
    pub store_bytes: u64,
    pub retired_bytes: u64,
}

impl Hold {
    pub fn own_bytes(&self) -> u64 {
        self.allocated_bytes + self.encoded_bytes
    }
}

impl Memory {
    pub fn new(budget_bytes: u64) -> Memory {
        Memory {
            budget_bytes,
            holds: BTreeMap::new(),
            held_bytes: 0,
            own_bytes: 0,
            exempt: None,
            room: Room::UNLIMITED,
            usable_bytes: u64::MAX,
            retired_bytes: 0,
            kept_bytes: 0,
        }
    }

    pub fn is_small(&self, bytes: u64) -> bool {
        bytes <= SMALL_BYTES_MAX.min(self.budget_bytes / SMALL_PER_BUDGET)
    }

    /// Whether a txn with ranges of this size, besides its largest one, can never be served.
    pub fn is_too_large(&self, bytes: u64) -> bool {
        bytes > self.budget_bytes
    }

    /// Whether a new response would be within the budget and the room, even at `factor` times its size.
    pub fn fits(&self, hold: &Hold, factor: u64) -> bool {
        factor * hold.bytes <= (self.budget_bytes - self.held_bytes) / 2
            && factor * hold.own_bytes() <= self.usable_bytes.saturating_sub(self.allocated_bytes()) / 2
    }

    /// Sets the memory of a response. Returns false if there is not enough; the waiter then holds nothing.
    pub fn try_hold(&mut self, waiter: WaiterId, mut hold: Hold) -> bool {
        // A response that has waited for the exemption keeps it while it grows.
        let stays_exempt = self.is_exempt(waiter) && !hold.is_returned;
        hold.retired_bytes = self.release(waiter).map_or(0, |earlier| earlier.retired_bytes);
        if !stays_exempt && self.is_small(hold.bytes) {
            return true;
        }

        if !stays_exempt && self.fits(&hold, 1) {
            self.held_bytes += hold.bytes;
            self.own_bytes += hold.own_bytes();
            assert!(self.held_bytes <= self.budget_bytes, "responses stay within the budget");
            self.holds.insert(waiter, hold);
        } else if self.exempt.is_none() {
            self.exempt = Some((waiter, hold));
        } else {
            return false;
        }
        self.retired_bytes += hold.retired_bytes;
        true
    }

    /// A compaction has replaced blocks of this size.
    pub fn on_retired(&mut self, bytes: u64) {
        self.kept_bytes = self.kept_bytes() + bytes;
        for hold in self.holds.values_mut().chain(self.exempt.as_mut().map(|(_, hold)| hold)) {
            let bytes_max = hold.store_bytes.min(hold.bytes * BLOCK_BYTES_PER_SHARED);
            let added_bytes = bytes.min(bytes_max.saturating_sub(hold.retired_bytes));
            hold.retired_bytes += added_bytes;
            self.retired_bytes += added_bytes;
        }
    }

    fn kept_bytes(&self) -> u64 {
        self.kept_bytes.min(self.retired_bytes)
    }

    /// Like a response, the replaced blocks may take half of what the others have left.
    pub fn delays_compaction(&self) -> bool {
        self.kept_bytes() > self.usable_bytes.saturating_sub(self.allocated_bytes())
    }

    pub fn has_exempt(&self) -> bool {
        self.exempt.is_some()
    }

    fn is_exempt(&self, waiter: WaiterId) -> bool {
        self.exempt.is_some_and(|(exempt, _)| exempt == waiter)
    }

    /// Exempts a response that is about to start.
    pub fn exempt(&mut self, waiter: WaiterId) {
        assert!(self.exempt.is_none(), "one response at a time is exempt");
        self.exempt = Some((waiter, Hold::default()));
    }

    /// Whether the program holds a large response to this waiter.
    pub fn is_returned(&self, waiter: WaiterId) -> bool {
        let exempt = self.exempt.as_ref().filter(|(exempt, _)| *exempt == waiter).map(|(_, hold)| hold);
        exempt.or_else(|| self.holds.get(&waiter)).is_some_and(|hold| hold.is_returned)
    }

    /// Frees what a waiter holds, if anything.
    pub fn release(&mut self, waiter: WaiterId) -> Option<Hold> {
        let hold = match self.holds.remove(&waiter) {
            Some(hold) => {
                self.held_bytes -= hold.bytes;
                self.own_bytes -= hold.own_bytes();
                hold
            }
            None => self.exempt.take_if(|(exempt, _)| *exempt == waiter)?.1,
        };
        self.retired_bytes -= hold.retired_bytes;
        Some(hold)
    }

    /// The responses that the program holds.
    pub fn returned(&self) -> impl Iterator<Item = (WaiterId, Hold)> {
        let holds = self.holds.iter().map(|(waiter, hold)| (*waiter, *hold)).chain(self.exempt);
        holds.filter(|(_, hold)| hold.is_returned)
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.own_bytes + self.exempt.map_or(0, |(_, hold)| hold.own_bytes()) + self.kept_bytes()
    }

    /// Whether a response does not fit beside the others, even if it is exempt.
    pub fn exceeds_room(&self, waiter: WaiterId, allocated_bytes: u64) -> bool {
        let other_bytes =
            self.own_bytes - self.holds.get(&waiter).map_or(0, Hold::own_bytes) + self.kept_bytes();
        allocated_bytes > self.usable_bytes.saturating_sub(other_bytes).max(SMALL_BYTES_MAX)
    }

    pub fn usage(&self, waiting_count: u64) -> MemoryUse {
        let exempt_bytes = self.exempt.map_or(0, |(_, hold)| hold.bytes);
        MemoryUse { held_bytes: self.held_bytes, exempt_bytes, waiting_count }
    }

    pub fn assert_invariants(&self) {
        let sum: u64 = self.holds.values().map(|hold| hold.bytes).sum();
        assert_eq!(self.held_bytes, sum, "the total counts each hold once");
        let own_bytes: u64 = self.holds.values().map(Hold::own_bytes).sum();
        assert_eq!(self.own_bytes, own_bytes, "the memory of each hold counts once");
        let holds = self.holds.values().chain(self.exempt.as_ref().map(|(_, hold)| hold));
        let retired_bytes: u64 = holds.map(|hold| hold.retired_bytes).sum();
        assert_eq!(self.retired_bytes, retired_bytes, "replaced blocks count as long as their hold");

        assert!(self.held_bytes <= self.budget_bytes, "the holds fit into the budget");
        assert!(self.exempt.is_none_or(|(waiter, _)| !self.holds.contains_key(&waiter)), "one is exempt");
    }

    /// Whether this waiter holds memory or the exemption.
    pub fn is_holder(&self, waiter: WaiterId) -> bool {
        self.is_exempt(waiter) || self.holds.contains_key(&waiter)
    }

    /// The number of holders whose responses are still being read.
    pub fn unfinished_count(&self) -> usize {
        let exempt = self.exempt.iter().map(|(_, hold)| hold);
        self.holds.values().chain(exempt).filter(|hold| !hold.is_returned).count()
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Memory {
            holds,
            held_bytes,
            own_bytes,
            retired_bytes,
            exempt,
            budget_bytes: _,
            room: _,
            usable_bytes: _,
            kept_bytes: _,
        } = self;
        held.count("large responses", holds.len());
        held.add("bytes of responses", held_bytes + own_bytes + retired_bytes);
        held.flag("exemption of a response", exempt.is_some());
    }
}

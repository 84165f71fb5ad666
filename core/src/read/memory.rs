//! The budget for the memory of large responses, from their first key until the program has sent them.
//!
//! A response may take half of what the others have left, so there is room for smaller ones. One response at a time is
//! exempt from the budget. It is therefore never too small for a list, and readers cannot all wait for each other.
//! But it has to fit into the member's spare memory, and it is lost if its client does not read it while others wait.

use std::collections::BTreeMap;

use crate::base::{Instant, WaiterId};
use crate::boundary::UNREAD_NS;
use crate::holdings::Holdings;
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

/// The memory of large responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    exempt: Option<(WaiterId, Hold)>,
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
}

impl Memory {
    pub fn new(budget_bytes: u64) -> Memory {
        Memory { budget_bytes, holds: BTreeMap::new(), held_bytes: 0, exempt: None }
    }

    /// Whether a txn with ranges of this size, besides its largest one, can never be served.
    pub fn is_too_large(&self, bytes: u64) -> bool {
        bytes > self.budget_bytes
    }

    /// Whether a new response of this size would be within the budget.
    pub fn fits(&self, bytes: u64) -> bool {
        bytes <= (self.budget_bytes - self.held_bytes) / 2
    }

    /// Sets the memory of a response. Returns false if there is not enough; the waiter then holds nothing.
    pub fn try_hold(&mut self, waiter: WaiterId, hold: Hold) -> bool {
        // A response that has waited for the exemption keeps it while it grows.
        let stays_exempt = self.is_exempt(waiter) && !hold.is_returned;
        self.release(waiter);
        if !stays_exempt && hold.bytes <= SMALL_BYTES_MAX.min(self.budget_bytes / SMALL_PER_BUDGET) {
            return true;
        }
        if !stays_exempt && self.fits(hold.bytes) {
            self.held_bytes += hold.bytes;
            assert!(self.held_bytes <= self.budget_bytes, "responses stay within the budget");
            self.holds.insert(waiter, hold);
            return true;
        }
        self.exempt.get_or_insert((waiter, hold)).0 == waiter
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
    pub fn release(&mut self, waiter: WaiterId) {
        self.exempt.take_if(|(exempt, _)| *exempt == waiter);
        self.held_bytes -= self.holds.remove(&waiter).map_or(0, |hold| hold.bytes);
    }

    /// The responses that the program has held for too long.
    pub fn unread(&self, now: Instant) -> impl Iterator<Item = WaiterId> {
        let holds = self.holds.iter().map(|(waiter, hold)| (*waiter, *hold)).chain(self.exempt);
        holds
            .filter(move |(_, hold)| hold.is_returned && now.since_ns(hold.since) >= UNREAD_NS)
            .map(|(waiter, _)| waiter)
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.held_bytes + self.exempt.map_or(0, |(_, hold)| hold.allocated_bytes)
    }

    /// Whether a response is larger than the budget could ever allow, and than the spare memory beside the budget.
    pub fn exceeds_spare(&self, allocated_bytes: u64, spare_bytes: u64) -> bool {
        allocated_bytes
            > spare_bytes.saturating_sub(self.held_bytes).max(self.budget_bytes / 2).max(SMALL_BYTES_MAX)
    }

    pub fn usage(&self, waiting_count: u64) -> MemoryUse {
        let exempt_bytes = self.exempt.map_or(0, |(_, hold)| hold.bytes);
        MemoryUse { held_bytes: self.held_bytes, exempt_bytes, waiting_count }
    }

    pub fn assert_invariants(&self) {
        let sum: u64 = self.holds.values().map(|hold| hold.bytes).sum();
        assert_eq!(self.held_bytes, sum, "the total counts each hold once");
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
        let Memory { holds, held_bytes, exempt, budget_bytes: _ } = self;
        held.count("large responses", holds.len());
        held.add("bytes of responses", *held_bytes);
        held.flag("exemption of a response", exempt.is_some());
    }
}

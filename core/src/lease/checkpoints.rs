//! Lease checkpoints: the leader records the remaining time of leases in the log, so that the next leader need not give
//! them their full TTL again. A renewal waits until the log no longer contains a remaining time.
//!
//! For each lease, only the newest command counts. The log keeps the order in which a leader proposes, so when that
//! command is applied, the earlier ones have been applied or never will be.
//!
//! Cost: O(log n) for each recorded, renewed or removed lease, and 24 bytes in the log for each recorded one.
//!
//! Source: etcd 3.7.4 `server/lease/lessor.go` (scheduleCheckpointIfNeeded, findDueScheduledCheckpoints, Renew). Two
//! gaps are closed: a renewal also resets a checkpoint that is still in the log queue, and a lease that was renewed
//! just before its checkpoint stays scheduled.

use std::collections::{BTreeMap, BTreeSet};

use super::NS_PER_S;
use super::deadlines::Deadline;
use crate::base::{Instant, LeaseId};
use crate::holdings::Holdings;

/// A command that is not applied after this time is proposed again, since Raft may have dropped it.
const RETRY_NS: u64 = NS_PER_S;

/// The schedule of a leader. It is dropped when its term ends.
#[derive(Debug)]
pub(super) struct LeaseCheckpoints {
    /// `None`: no remaining times are recorded. Those of earlier leaders are still reset by renewals.
    interval_ns: Option<u64>,
    /// When each lease is checked next.
    queue: BTreeSet<(Instant, LeaseId)>,
    queued_at: BTreeMap<LeaseId, Instant>,
    /// The newest proposed command for each lease that is not applied yet.
    in_flight: BTreeMap<LeaseId, PendingCheckpoint>,
    /// Leases whose recorded time has to be reset, but whose reset is not proposed yet.
    unproposed_resets: BTreeSet<LeaseId>,
}

#[derive(Clone, Copy, Debug)]
struct PendingCheckpoint {
    /// Number of the command, unique for this leader.
    number: u64,
    is_reset: bool,
}

impl LeaseCheckpoints {
    pub(super) fn new(interval_ns: Option<u64>) -> LeaseCheckpoints {
        LeaseCheckpoints {
            interval_ns,
            queue: BTreeSet::new(),
            queued_at: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            unproposed_resets: BTreeSet::new(),
        }
    }

    /// Schedules a checkpoint one interval from `now`, if the log gives the lease more time than that.
    pub(super) fn schedule(&mut self, id: LeaseId, left_s: i64, now: Instant) {
        self.unschedule(id);
        let Some(interval_ns) = self.interval_ns else { return };
        if u64::try_from(left_s).unwrap_or(0).saturating_mul(NS_PER_S) > interval_ns {
            self.enqueue(now.plus_ns(interval_ns), id);
        }
    }

    /// Forgets a lease that no longer exists.
    pub(super) fn forget(&mut self, id: LeaseId) {
        self.unschedule(id);
        self.in_flight.remove(&id);
        self.unproposed_resets.remove(&id);
    }

    /// Whether a command for this lease is not applied yet.
    pub(super) fn is_in_flight(&self, id: LeaseId) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Requests a reset of the recorded time, for which a renewal waits.
    pub(super) fn request_reset(&mut self, id: LeaseId) {
        if self.in_flight.get(&id).is_none_or(|pending| !pending.is_reset) {
            self.unproposed_resets.insert(id);
        }
    }

    /// Whether a requested reset is not applied yet.
    pub(super) fn is_reset_pending(&self, id: LeaseId) -> bool {
        self.unproposed_resets.contains(&id)
            || self.in_flight.get(&id).is_some_and(|pending| pending.is_reset)
    }

    /// Whether `take_due` would return a reset, whatever the time.
    pub(super) fn wants_reset(&self) -> bool {
        !self.unproposed_resets.is_empty()
    }

    /// The leases for the next command, `number`, with their remaining seconds, rounded up. 0 is a reset. Checks at
    /// most `max` leases.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        number: u64,
        leases: &BTreeMap<LeaseId, Deadline>,
        max: usize,
    ) -> Vec<(LeaseId, i64)> {
        let mut items = Vec::new();
        while items.len() < max
            && let Some(id) = self.unproposed_resets.pop_first()
        {
            items.push((id, 0));
            self.set_in_flight(id, PendingCheckpoint { number, is_reset: true }, now);
        }
        for _ in items.len()..max {
            let Some(&(at, id)) = self.queue.first() else { break };
            if at > now {
                break;
            }
            self.unschedule(id);
            let deadline = leases.get(&id).expect("`forget` is called for each removed lease");
            let left_s = i64::try_from(deadline.expires.since_ns(now).div_ceil(NS_PER_S));
            let left_s = left_s.expect("2^64 ns are 1.8e10 s");
            if self.in_flight.get(&id).is_some_and(|pending| pending.is_reset) {
                items.push((id, 0));
                self.set_in_flight(id, PendingCheckpoint { number, is_reset: true }, now);
            } else if left_s >= deadline.ttl_s {
                // Renewed within the last second: it still has its full TTL.
                self.schedule(id, deadline.ttl_s, now);
            } else if left_s > 0 {
                items.push((id, left_s));
                self.set_in_flight(id, PendingCheckpoint { number, is_reset: false }, now);
            }
        }
        items
    }

    /// The command `number` was applied: the log now contains `left_s` for this lease.
    pub(super) fn on_applied(&mut self, number: u64, id: LeaseId, left_s: i64, now: Instant) {
        if self.in_flight.get(&id).is_some_and(|pending| pending.number == number) {
            self.in_flight.remove(&id);
            self.schedule(id, left_s, now);
        }
    }

    fn set_in_flight(&mut self, id: LeaseId, pending: PendingCheckpoint, now: Instant) {
        self.in_flight.insert(id, pending);
        self.unschedule(id);
        self.enqueue(now.plus_ns(RETRY_NS), id);
    }

    fn enqueue(&mut self, at: Instant, id: LeaseId) {
        self.queue.insert((at, id));
        self.queued_at.insert(id, at);
        assert_eq!(self.queue.len(), self.queued_at.len(), "each lease is queued at most once");
    }

    fn unschedule(&mut self, id: LeaseId) {
        if let Some(at) = self.queued_at.remove(&id) {
            self.queue.remove(&(at, id));
        }
    }

    pub(super) fn assert_invariants(&self, lease_count: usize) {
        assert_eq!(self.queue.len(), self.queued_at.len(), "each lease is queued at most once");
        assert!(self.queue.len() <= lease_count, "only existing leases are queued");
        assert!(self.in_flight.len() <= lease_count, "only existing leases are being recorded");
    }

    pub(super) fn add_holdings(&self, held: &mut Holdings) {
        let LeaseCheckpoints { in_flight, unproposed_resets, interval_ns: _, queue: _, queued_at: _ } = self;
        held.count("lease checkpoints in flight", in_flight.len());
        held.count("resets of lease checkpoints", unproposed_resets.len());
    }
}

#[cfg(test)]
mod tests;

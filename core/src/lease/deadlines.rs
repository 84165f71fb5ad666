//! The deadlines of leases, by the clock of the leader.
//!
//! Cost: O(log n) for a grant, a renewal or a revocation. After a change of leader, the new one needs O(n log n) to
//! assign all deadlines, which it does in slices.

use std::collections::{BTreeMap, BTreeSet};

use super::checkpoints::LeaseCheckpoints;
use super::{LeaseCheckpoint, LeaseRecord, Leases, NS_PER_S};
use crate::base::{Instant, LeaseId};
use crate::holdings::Holdings;
use crate::sizes::Sizes;

/// The time in which `Sizes::window_revokes_max` expired leases are revoked.
const WINDOW_NS: u64 = NS_PER_S / 2;
/// A revocation that is not applied after this time is proposed again.
const RETRY_NS: u64 = 7 * NS_PER_S;

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease expires this many seconds from now.
    Ok(i64),
    /// There is no such lease, or this member is not the leader.
    Unknown,
    /// The lease has expired and is being revoked. The caller waits until that is done, or until leadership is lost.
    Expiring,
    /// The lease has its full TTL again, but the log contains a shorter remaining time, or soon will. The caller waits
    /// until that is reset: otherwise the next leader could end the lease too early.
    Resetting,
}

/// The deadlines of all leases while this member leads. Empty otherwise.
/// Not replicated, and never compared with the clock of another member.
#[derive(Debug)]
pub struct Deadlines {
    /// Lower TTLs are raised to this, since a lease may have been granted when other flags were set.
    ttl_min_s: i64,
    /// Time between two checkpoints of a lease. `None`: there are no lease checkpoints.
    checkpoint_ns: Option<u64>,
    sizes: Sizes,
    leadership: Option<Leadership>,
}

#[derive(Debug)]
struct Leadership {
    promotion: Option<Promotion>,
    leases: BTreeMap<LeaseId, Deadline>,
    /// Every lease once, by its `due`.
    queue: BTreeSet<(Instant, LeaseId)>,
    /// Revocations in flight, with the time at which they are proposed again.
    in_flight: BTreeMap<LeaseId, Instant>,
    window_start: Instant,
    window_count: u32,
    checkpoints: LeaseCheckpoints,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub(super) ttl_s: i64,
    pub(super) expires: Instant,
    /// `expires`, or when the revocation in flight is proposed again.
    due: Instant,
}

/// A new leader gives each lease a deadline, ascending by id, in slices.
/// Leases after `after` that are not in the map have not been reached yet, so it is unknown whether they have expired.
#[derive(Debug)]
struct Promotion {
    at: Instant,
    extend_ns: u64,
    after: Option<LeaseId>,
    spread: Option<Spread>,
}

/// Distributes deadlines over the seconds after the promotion.
#[derive(Debug, Default)]
struct Spread {
    per_s_max: u32,
    counts: BTreeMap<u64, u32>,
    /// Ranges of seconds that have their maximum of deadlines: first second, and the one after the last. Ranges neither
    /// touch nor overlap.
    full: BTreeMap<u64, u64>,
}

impl Deadlines {
    /// The deadlines of a member that is not the leader: none.
    pub fn new(ttl_min_s: i64) -> Deadlines {
        Deadlines { ttl_min_s, checkpoint_ns: None, sizes: Sizes::default(), leadership: None }
    }

    /// Sets the interval at which the leader records the remaining time of long leases in the log. `None`: never.
    pub fn with_checkpoints(self, interval_ns: Option<u64>) -> Deadlines {
        Deadlines { checkpoint_ns: interval_ns, ..self }
    }

    pub(crate) fn with_sizes(self, sizes: Sizes) -> Deadlines {
        Deadlines { sizes, ..self }
    }

    /// Whether this member is the leader and has applied the first entry of its term. Only then are there deadlines.
    pub fn is_leader(&self) -> bool {
        self.leadership.is_some()
    }

    /// This member has become the leader. Each lease gets its full TTL, or the remaining time in its last checkpoint,
    /// and `extend_ns` in addition: an election timeout, during which clients could not renew. `expired` assigns the
    /// deadlines in slices.
    pub fn promote(&mut self, now: Instant, leases: &Leases, extend_ns: u64) {
        let spread = (leases.len() >= self.sizes.spread_leases_min as usize)
            .then(|| Spread { per_s_max: self.sizes.spread_leases_per_s, ..Spread::default() });
        self.leadership = Some(Leadership {
            promotion: Some(Promotion { at: now, extend_ns, after: None, spread }),
            leases: BTreeMap::new(),
            queue: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            window_start: now,
            window_count: 0,
            checkpoints: LeaseCheckpoints::new(self.checkpoint_ns),
        });
    }

    /// This member is no longer the leader, so it does not revoke leases.
    pub fn demote(&mut self) {
        self.leadership = None;
    }

    /// A grant has been applied.
    pub fn on_grant(&mut self, id: LeaseId, ttl_s: i64, now: Instant) {
        let ttl_s = ttl_s.max(self.ttl_min_s);
        if let Some(leadership) = &mut self.leadership {
            leadership.set(id, ttl_s, after_s(now, ttl_s));
            leadership.checkpoints.schedule(id, ttl_s, now);
        }
    }

    /// A lease has been removed from `Leases`.
    pub fn on_revoke(&mut self, id: LeaseId) {
        let Some(leadership) = &mut self.leadership else { return };
        if let Some(deadline) = leadership.leases.remove(&id) {
            leadership.queue.remove(&(deadline.due, id));
        }
        leadership.in_flight.remove(&id);
        leadership.checkpoints.forget(id);
    }

    /// Gives a lease its full TTL from `now`. `leases` must be the current state of what was passed to `promote`.
    pub fn renew(&mut self, id: LeaseId, now: Instant, leases: &Leases) -> Renewal {
        let Some(deadline) = self.find(id, leases) else { return Renewal::Unknown };
        if now >= deadline.expires {
            return Renewal::Expiring;
        }
        let leadership = self.leadership.as_mut().expect("`find` requires it");
        leadership.set(id, deadline.ttl_s, after_s(now, deadline.ttl_s));
        let is_recorded = leases.remaining_at_checkpoint(id).is_some_and(|left_s| left_s > 0);
        if is_recorded || leadership.checkpoints.is_in_flight(id) {
            leadership.checkpoints.request_reset(id);
            return Renewal::Resetting;
        }
        Renewal::Ok(deadline.ttl_s)
    }

    /// Gives a lease its full TTL from `now`, because a renewal has arrived that `renew` will confirm later. The
    /// renewal may have arrived at any time after `since`, which must not be before the last call of `expired`.
    pub(crate) fn on_renewal_arrived(&mut self, id: LeaseId, since: Instant, now: Instant, leases: &Leases) {
        if let Some(Deadline { ttl_s, expires, .. }) = self.find(id, leases)
            && since < expires
        {
            self.leadership.as_mut().expect("`find` requires it").set(id, ttl_s, after_s(now, ttl_s));
        }
    }

    /// Whether a renewal that was `Expiring` or `Resetting` has to wait longer.
    pub fn is_held(&self, id: LeaseId, now: Instant) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        let has_expired = leadership.leases.get(&id).is_some_and(|deadline| now >= deadline.expires);
        has_expired || leadership.checkpoints.is_reset_pending(id)
    }

    /// The contents of the `LeaseCheckpoint` command `number`: the remaining seconds of leases, and 0 for those with a
    /// renewal that waits for a reset. At most `max` leases; empty if no command is needed.
    pub fn take_checkpoints(
        &mut self,
        now: Instant,
        number: u64,
        leases: &Leases,
        max: usize,
    ) -> Vec<LeaseCheckpoint> {
        let Some(leadership) = &mut self.leadership else { return Vec::new() };
        let due = leadership.checkpoints.take_due(now, number, &leadership.leases, max);
        let of = |(id, left_s)| {
            let granted = leases.granted(id).expect("only existing leases have deadlines");
            LeaseCheckpoint { id, granted, left_s }
        };
        due.into_iter().map(of).collect()
    }

    /// Whether a renewal waits for a reset that `take_checkpoints` has not returned yet.
    pub fn wants_reset(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.checkpoints.wants_reset())
    }

    /// The `LeaseCheckpoint` command `number` of this leader has been applied. `items`: the leases that it affected.
    pub fn on_checkpoint(&mut self, number: u64, items: &[LeaseCheckpoint], now: Instant) {
        let Some(leadership) = &mut self.leadership else { return };
        for &LeaseCheckpoint { id, left_s, .. } in items {
            let Some(deadline) = leadership.leases.get(&id) else { continue };
            let left_s = if left_s > 0 { left_s } else { deadline.ttl_s };
            leadership.checkpoints.on_applied(number, id, left_s, now);
        }
    }

    /// Time from `now` to the deadline in whole seconds, rounded towards zero. Negative if the lease has expired but is
    /// not revoked yet.
    pub fn remaining_s(&mut self, id: LeaseId, now: Instant, leases: &Leases) -> Option<i64> {
        let expires = self.find(id, leases)?.expires;
        let whole_s = |ns: u64| i64::try_from(ns / NS_PER_S).expect("2^64 ns are 1.8e10 s");
        Some(whole_s(expires.since_ns(now)) - whole_s(now.since_ns(expires)))
    }

    /// Ids of the leases that have a deadline, the next to expire first. Those that are being revoked are sorted by the
    /// time at which their revocation is proposed again.
    pub fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.leadership.iter().flat_map(|leadership| leadership.queue.iter().map(|&(_, id)| id))
    }

    /// The number of leases that have a deadline.
    pub(crate) fn count(&self) -> usize {
        self.leadership.as_ref().map_or(0, |leadership| leadership.leases.len())
    }

    /// When a lease expires, if it has a deadline.
    pub(crate) fn deadline(&self, id: LeaseId) -> Option<Instant> {
        Some(self.leadership.as_ref()?.leases.get(&id)?.expires)
    }

    /// Whether the leader has assigned the deadlines of all leases.
    pub(crate) fn is_complete(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.promotion.is_none())
    }

    /// When the next lease expires, or the next revocation is proposed again; `None` on a follower. Leases without a
    /// deadline yet are not considered.
    pub fn earliest(&self) -> Option<Instant> {
        self.leadership.as_ref()?.queue.first().map(|&(due, _)| due)
    }

    /// At most `max` leases to revoke now, the longest expired first. A lease is returned again if it is not removed
    /// (`on_revoke`) within the retry time. `work` is spent on assigning deadlines after a promotion.
    pub fn expired(&mut self, now: Instant, leases: &Leases, max: usize, work: &mut u32) -> Vec<LeaseId> {
        while *work > 0 && self.assign_next(leases) {
            *work -= 1;
        }
        let Some(leadership) = &mut self.leadership else { return Vec::new() };
        leadership.in_flight.retain(|_, &mut until| until > now);
        if now.since_ns(leadership.window_start) >= WINDOW_NS {
            leadership.window_start = now;
            leadership.window_count = 0;
        }
        let mut ids = Vec::new();
        while ids.len() < max && leadership.may_revoke(&self.sizes) {
            let Some(&(due, id)) = leadership.queue.first() else { break };
            if due > now {
                break;
            }
            leadership.start_revocation(id, now, &self.sizes);
            ids.push(id);
        }
        ids
    }

    /// The next time at which `expired` has something to do, for tests that skip the time until then. The node calls
    /// `expired` in every turn.
    pub fn next_wake(&self) -> Option<Instant> {
        let leadership = self.leadership.as_ref()?;
        if let Some(promotion) = &leadership.promotion {
            return Some(promotion.at);
        }
        let &(due, _) = leadership.queue.first()?;
        let window_opens = if leadership.window_count < self.sizes.window_revokes_max {
            due
        } else {
            leadership.window_start.plus_ns(WINDOW_NS)
        };
        let slot_opens = if leadership.in_flight.len() < self.sizes.pending_revokes_max as usize {
            due
        } else {
            leadership.in_flight.values().copied().min().unwrap_or(due)
        };
        Some(due.max(window_opens).max(slot_opens))
    }

    /// The deadline of a lease. After a promotion it is assigned now, if it has not been yet.
    fn find(&mut self, id: LeaseId, leases: &Leases) -> Option<Deadline> {
        let leadership = self.leadership.as_mut()?;
        if let Some(deadline) = leadership.leases.get(&id) {
            return Some(*deadline);
        }
        leadership.promotion.as_ref()?;
        let ttl_s = leases.ttl(id)?;
        let remaining_s = leases.remaining_at_checkpoint(id)?;
        leadership.assign(id, ttl_s, remaining_s, self.ttl_min_s);
        leadership.leases.get(&id).copied()
    }

    /// After a promotion, assigns the deadline of the next lease. Returns false when all leases have one.
    fn assign_next(&mut self, leases: &Leases) -> bool {
        let Some(leadership) = &mut self.leadership else { return false };
        let Some(promotion) = &mut leadership.promotion else { return false };
        let Some(LeaseRecord { id, ttl_s, remaining_s, .. }) = leases.iter(promotion.after).next() else {
            leadership.promotion = None;
            return false;
        };
        promotion.after = Some(id);
        // Leases that were granted or renewed since the promotion already have a deadline.
        if !leadership.leases.contains_key(&id) {
            leadership.assign(id, ttl_s, remaining_s, self.ttl_min_s);
        }
        true
    }

    pub(crate) fn assert_invariants(&self) {
        let Some(leadership) = &self.leadership else { return };
        assert_eq!(leadership.queue.len(), leadership.leases.len(), "each deadline is queued once");
        if let Some((due, id)) = leadership.queue.first() {
            assert_eq!(leadership.leases[id].due, *due, "the queue is ordered by the current deadlines");
        }
        assert!(leadership.in_flight.len() <= leadership.leases.len(), "only known leases are being revoked");
        leadership.checkpoints.assert_invariants(leadership.leases.len());
    }

    pub(crate) fn add_holdings(&self, held: &mut Holdings) {
        held.flag("unassigned deadlines", !self.is_complete());
        // Deadlines last as long as their leases.
        let Some(Leadership {
            in_flight,
            checkpoints,
            promotion: _,
            leases: _,
            queue: _,
            window_start: _,
            window_count: _,
        }) = &self.leadership
        else {
            return;
        };
        held.count("revocations in flight", in_flight.len());
        checkpoints.add_holdings(held);
    }
}

impl Leadership {
    /// Assigns a lease its deadline after a promotion.
    fn assign(&mut self, id: LeaseId, ttl_s: i64, remaining_s: i64, ttl_min_s: i64) {
        let promotion = self.promotion.as_mut().expect("deadlines are assigned during a promotion");
        let ttl_s = ttl_s.max(ttl_min_s);
        let left_s = if remaining_s > 0 { remaining_s } else { ttl_s };
        let mut expires = after_s(promotion.at, left_s).plus_ns(promotion.extend_ns);
        if let Some(spread) = &mut promotion.spread {
            let second = expires.since_ns(promotion.at) / NS_PER_S;
            let later_s = spread.take_second(second) - second;
            expires = expires.plus_ns(later_s.saturating_mul(NS_PER_S));
        }
        let at = promotion.at;
        self.set(id, ttl_s, expires);
        self.checkpoints.schedule(id, left_s, at);
    }

    fn set(&mut self, id: LeaseId, ttl_s: i64, expires: Instant) {
        if let Some(earlier) = self.leases.insert(id, Deadline { ttl_s, expires, due: expires }) {
            self.queue.remove(&(earlier.due, id));
        }
        self.queue.insert((expires, id));
        assert_eq!(self.queue.len(), self.leases.len(), "each lease is queued once");
    }

    fn may_revoke(&self, sizes: &Sizes) -> bool {
        self.window_count < sizes.window_revokes_max
            && self.in_flight.len() < sizes.pending_revokes_max as usize
    }

    /// Counts a revocation as in flight, and schedules its retry.
    fn start_revocation(&mut self, id: LeaseId, now: Instant, sizes: &Sizes) {
        let retry = now.plus_ns(RETRY_NS);
        let deadline = self.leases.get_mut(&id).expect("each queued lease has a deadline");
        assert!(deadline.expires <= now, "lease {id} would be revoked too early");
        self.queue.remove(&(deadline.due, id));
        deadline.due = retry;
        self.queue.insert((retry, id));
        self.in_flight.insert(id, retry);
        self.window_count += 1;

        assert!(self.window_count <= sizes.window_revokes_max, "leases are revoked at a limited rate");
        assert!(self.in_flight.len() <= sizes.pending_revokes_max as usize, "few revocations are in flight");
    }
}

impl Spread {
    /// Reserves a deadline in the first second at or after `wanted` that is not full, and returns it.
    fn take_second(&mut self, wanted: u64) -> u64 {
        let second = match self.full.range(..=wanted).next_back() {
            Some((_, &end)) if wanted < end => end,
            _ => wanted,
        };
        let count = self.counts.entry(second).or_default();
        *count += 1;
        if *count == self.per_s_max {
            self.counts.remove(&second);
            self.mark_full(second);
        }
        second
    }

    fn mark_full(&mut self, second: u64) {
        let end = self.full.remove(&(second + 1)).unwrap_or(second + 1);
        let first = match self.full.range(..second).next_back() {
            Some((&first, &end_before)) if end_before == second => first,
            _ => second,
        };
        self.full.insert(first, end);
    }
}

fn after_s(now: Instant, seconds: i64) -> Instant {
    now.plus_ns(u64::try_from(seconds).unwrap_or(0).saturating_mul(NS_PER_S))
}

#[cfg(test)]
mod tests;

//! Leases: the replicated part (`Leases`), and the deadlines that only the leader has (`Deadlines`).
//!
//! They never share a struct, because all members have the same leases, while a deadline belongs to the clock of one
//! member.

mod checkpoints;
mod deadlines;

pub use deadlines::{Deadlines, Renewal};

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::base::{Key, KeyRange, LeaseId, LogIndex};
use crate::footprint::{self, entry_bytes};
use crate::stamp::StampedClient;
use crate::status::Status;

/// The longest TTL that a client can request, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// Default time between two checkpoints of a lease, if lease checkpoints are enabled. As in etcd.
pub const CHECKPOINT_INTERVAL_NS: u64 = 300 * NS_PER_S;

/// Renewals of one stream that a program should pass to the node before the first has its response, so that they share
/// a round. With rounds of half a second, these keep 50,000 leases of 10 s alive.
pub const STREAM_RENEWALS_MAX: usize = 8_192;

const NS_PER_S: u64 = 1_000_000_000;

/// The memory of a lease without keys.
pub(crate) const LEASE_BYTES: u64 = entry_bytes::<LeaseId, Lease>();
/// The memory of its deadline on a leader.
pub(crate) const DEADLINE_BYTES: u64 = 104;
/// What any member may need for it later: a deadline, and a copy each for a checkpoint, two snapshots and a backup.
pub(crate) const LEASE_RESERVE_BYTES: u64 =
    DEADLINE_BYTES + HOLDER_BYTES + 4 * size_of::<LeaseRecord>() as u64;
/// What the program keeps about the clients that have granted and renewed a lease.
const HOLDER_BYTES: u64 = 216;
/// The first node of a set of keys, without the entry of its first key.
const KEY_SET_BYTES: u64 = 168;

/// The TTL that a client gets, in seconds. A requested TTL below the minimum, even a negative one, is raised. Errors:
/// `LeaseTtlTooLarge`, the client's fault. As in etcd, this is checked before the lease id.
pub fn effective_ttl(ttl_s: i64, ttl_min_s: i64) -> Result<i64, Status> {
    if ttl_s > TTL_MAX_S {
        return Err(Status::LeaseTtlTooLarge);
    }
    Ok(ttl_s.max(ttl_min_s))
}

/// The minimum TTL, in seconds: one and a half election timeouts, rounded up. As in etcd.
pub fn ttl_min_s(election_ticks: u64, heartbeat_ns: u64) -> i64 {
    let least_ns = (election_ticks.saturating_mul(3) / 2).saturating_mul(heartbeat_ns);
    i64::try_from(least_ns.div_ceil(NS_PER_S)).expect("2^64 ns are 1.8e10 s")
}

/// The memory of a key in the list of its lease.
fn attachment_bytes(key: &[u8]) -> u64 {
    entry_bytes::<Key, ()>() + footprint::key_bytes(key)
}

/// The granted leases, and the keys attached to each. Part of the replicated state.
/// Invariant: a key is attached to at most one lease. Callers detach it before they attach it to another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    by_id: BTreeMap<LeaseId, Lease>,
    /// A deleted range whose keys are being detached. They already count as detached.
    hidden: Option<KeyRange>,
    /// The sum of `attachment_bytes`, and the first nodes of the sets.
    key_bytes: u64,
    /// The memory of the holders.
    holder_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Lease {
    ttl_s: i64,
    /// Remaining time at the last lease checkpoint, in seconds. 0: there was none, or the lease was renewed since.
    remaining_s: i64,
    granted: LogIndex,
    keys: BTreeSet<Key>,
    /// The encoded `StampedClient` that has requested it. Empty if that is unknown.
    holder: Box<[u8]>,
}

/// A lease without its keys, as checkpoint files and backups contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    pub id: LeaseId,
    pub ttl_s: i64,
    /// Remaining time at the last lease checkpoint, in seconds; 0 if there is none.
    pub remaining_s: i64,
    /// Index of the log entry that granted the lease. It distinguishes the lease from an earlier one with the same id,
    /// to which a late command of a leader may refer. 0 if the lease comes from an old checkpoint file without this
    /// field.
    pub granted: LogIndex,
}

/// The remaining time of one lease, as the leader records it in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCheckpoint {
    pub id: LeaseId,
    /// Index of the log entry that granted the lease.
    pub granted: LogIndex,
    /// Seconds. 0: the lease was renewed and has its full TTL again.
    pub left_s: i64,
}

impl Leases {
    pub fn new() -> Leases {
        Leases::default()
    }

    /// Adds a lease that the log entry at `index` grants. `ttl_s` has been raised to the minimum. Errors: `LeaseExist`;
    /// the existing lease does not change.
    pub fn grant(&mut self, id: LeaseId, ttl_s: i64, index: LogIndex) -> Result<(), Status> {
        if self.exists(id) {
            return Err(Status::LeaseExist);
        }
        self.restore(LeaseRecord { id, ttl_s, remaining_s: 0, granted: index });
        Ok(())
    }

    /// Adds a lease that `iter` returned. Its keys are then added with `attach`.
    pub fn restore(&mut self, lease: LeaseRecord) {
        let LeaseRecord { id, ttl_s, remaining_s, granted } = lease;
        let fresh = Lease { ttl_s, remaining_s, granted, keys: BTreeSet::new(), holder: Box::default() };
        let earlier = self.by_id.insert(id, fresh);
        assert!(earlier.is_none(), "lease {id} exists already");
    }

    pub fn exists(&self, id: LeaseId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Granted TTL in seconds.
    pub fn ttl(&self, id: LeaseId) -> Option<i64> {
        self.by_id.get(&id).map(|lease| lease.ttl_s)
    }

    /// Remaining time at the last lease checkpoint, in seconds; 0 if there is none. The time that remains now is only
    /// known to the leader (`Deadlines::remaining_s`).
    pub fn remaining_at_checkpoint(&self, id: LeaseId) -> Option<i64> {
        self.by_id.get(&id).map(|lease| lease.remaining_s)
    }

    /// Index of the log entry that granted a lease.
    pub fn granted(&self, id: LeaseId) -> Option<LogIndex> {
        self.by_id.get(&id).map(|lease| lease.granted)
    }

    /// The client that has requested a lease, as far as that is known.
    pub(crate) fn holder(&self, id: LeaseId) -> StampedClient {
        let holder = self.by_id.get(&id).and_then(|lease| StampedClient::decode(&mut &lease.holder[..]).ok());
        holder.unwrap_or_default()
    }

    /// Does nothing if there is no such lease.
    pub(crate) fn set_holder(&mut self, id: LeaseId, holder: &StampedClient) {
        let Some(lease) = self.by_id.get_mut(&id).filter(|_| *holder != StampedClient::default()) else {
            return;
        };
        let mut bytes = Vec::new();
        holder.encode(&mut bytes);

        self.holder_bytes += footprint::block_bytes(bytes.len());
        self.holder_bytes -= footprint::block_bytes(lease.holder.len());
        lease.holder = bytes[..].into();
    }

    /// The holders that are known, ascending by their lease.
    pub(crate) fn encoded_holders(&self) -> impl Iterator<Item = (LeaseId, &[u8])> {
        self.by_id.iter().map(|(id, lease)| (*id, &lease.holder[..])).filter(|(_, holder)| !holder.is_empty())
    }

    pub(crate) fn holder_bytes(&self) -> u64 {
        self.holder_bytes
    }

    /// Records the remaining time in a lease checkpoint; 0 removes it. Returns false if there is no such lease.
    pub fn checkpoint(&mut self, id: LeaseId, remaining_s: i64) -> bool {
        let Some(lease) = self.by_id.get_mut(&id) else { return false };
        lease.remaining_s = remaining_s;
        true
    }

    /// Attaches a key. Returns false if there is no such lease.
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) -> bool {
        let Some(lease) = self.by_id.get_mut(&id) else { return false };
        if lease.keys.is_empty() {
            self.key_bytes += KEY_SET_BYTES;
        }
        if lease.keys.insert(Key::from(key)) {
            self.key_bytes += attachment_bytes(key);
        }
        true
    }

    /// Detaches a key. Returns false if it was not attached to this lease.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) -> bool {
        self.take_key(id, |keys| keys.take(key)).is_some()
    }

    /// Detaches the key that `take` removes.
    fn take_key(&mut self, id: LeaseId, take: impl FnOnce(&mut BTreeSet<Key>) -> Option<Key>) -> Option<Key> {
        let keys = &mut self.by_id.get_mut(&id)?.keys;
        let key = take(keys)?;
        self.key_bytes -= attachment_bytes(&key);
        if keys.is_empty() {
            // An emptied set keeps its first node.
            *keys = BTreeSet::new();
            self.key_bytes -= KEY_SET_BYTES;
        }
        Some(key)
    }

    /// The memory of the leases and their lists of keys.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.len() as u64 * LEASE_BYTES + self.key_bytes + self.holder_bytes
    }

    /// Leaves the keys of a deleted range out of all listings, until they are detached and the range is `None` again.
    pub(crate) fn set_hidden(&mut self, range: Option<KeyRange>) {
        self.hidden = range;
    }

    pub(crate) fn has_hidden_keys(&self) -> bool {
        self.hidden.is_some()
    }

    /// The keys of a lease, ascending. A revocation deletes them in this order on every member.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        std::iter::successors(self.first_key(id), move |key| self.key_after(id, Some(key)))
    }

    /// Detaches the smallest key of a lease, and returns it.
    pub fn take_first_key(&mut self, id: LeaseId) -> Option<Key> {
        if self.hidden.is_none() {
            // This compares no keys.
            return self.take_key(id, BTreeSet::pop_first);
        }
        let key = self.first_key(id)?.clone();
        self.take_key(id, |keys| keys.take(&key))
    }

    /// The smallest key of a lease.
    pub fn first_key(&self, id: LeaseId) -> Option<&Key> {
        self.next_key(id, Bound::Unbounded)
    }

    /// The next key of a lease after `after`, or its first one. For listings that take many turns.
    pub fn key_after(&self, id: LeaseId, after: Option<&Key>) -> Option<&Key> {
        self.next_key(id, after.map_or(Bound::Unbounded, |after| Bound::Excluded(after)))
    }

    /// The first key of a lease at or after `from`.
    pub fn key_from(&self, id: LeaseId, from: &[u8]) -> Option<&Key> {
        self.next_key(id, Bound::Included(from))
    }

    fn next_key(&self, id: LeaseId, from: Bound<&[u8]>) -> Option<&Key> {
        let keys = &self.by_id.get(&id)?.keys;
        let first_from = |from: Bound<&[u8]>| keys.range::<[u8], _>((from, Bound::Unbounded)).next();
        let key = first_from(from)?;
        match &self.hidden {
            Some(hidden) if hidden.contains(key) => first_from(Bound::Included(hidden.end_key()?)),
            _ => Some(key),
        }
    }

    /// Removes a lease and returns the keys that are still attached, ascending; `None` if there is no such lease.
    pub fn remove(&mut self, id: LeaseId) -> Option<BTreeSet<Key>> {
        let Lease { keys, holder, .. } = self.by_id.remove(&id)?;
        self.holder_bytes -= footprint::block_bytes(holder.len());
        if !keys.is_empty() {
            self.key_bytes -= KEY_SET_BYTES + keys.iter().map(|key| attachment_bytes(key)).sum::<u64>();
        }
        Some(keys)
    }

    /// Ids, ascending (negative ones first).
    pub fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.by_id.keys().copied()
    }

    /// The leases after `after`, ascending by id. Checkpoint files contain no more: the attached keys are restored from
    /// the keys themselves, which contain their lease.
    pub fn iter(&self, after: Option<LeaseId>) -> impl Iterator<Item = LeaseRecord> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, Excluded);
        self.by_id.range((from, Unbounded)).map(|(&id, lease)| LeaseRecord {
            id,
            ttl_s: lease.ttl_s,
            remaining_s: lease.remaining_s,
            granted: lease.granted,
        })
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key::from(text.as_bytes())
    }

    #[test]
    fn ttl_below_the_minimum_is_raised_and_above_the_maximum_refused() {
        assert_eq!(effective_ttl(0, 2), Ok(2));
        assert_eq!(effective_ttl(-5, 2), Ok(2));
        assert_eq!(effective_ttl(60, 2), Ok(60));
        assert_eq!(effective_ttl(TTL_MAX_S, 2), Ok(TTL_MAX_S));
        assert_eq!(effective_ttl(TTL_MAX_S + 1, 2), Err(Status::LeaseTtlTooLarge));
    }

    #[test]
    fn minimum_ttl_is_one_and_a_half_election_timeouts() {
        assert_eq!(ttl_min_s(10, 100_000_000), 2);
        assert_eq!(ttl_min_s(20, 100_000_000), 3);
        assert_eq!(ttl_min_s(5, 10_000_000), 1);
    }

    #[test]
    fn granting_an_existing_id_is_refused() {
        let mut leases = Leases::new();
        assert_eq!(leases.grant(LeaseId(-7), 10, LogIndex(4)), Ok(()));
        assert_eq!(leases.grant(LeaseId(-7), 99, LogIndex(5)), Err(Status::LeaseExist));
        assert_eq!(leases.ttl(LeaseId(-7)), Some(10));
        assert_eq!(leases.granted(LeaseId(-7)), Some(LogIndex(4)));
    }

    #[test]
    fn keys_are_ascending_whatever_the_order_of_attaching() {
        let mut leases = Leases::new();
        leases.grant(LeaseId(1), 10, LogIndex(4)).expect("a fresh id");
        for text in ["c", "a", "b", "a"] {
            assert!(leases.attach(LeaseId(1), &key(text)));
        }
        assert_eq!(leases.keys(LeaseId(1)).cloned().collect::<Vec<_>>(), [key("a"), key("b"), key("c")]);
        assert_eq!(leases.first_key(LeaseId(1)), Some(&key("a")));
        assert!(leases.detach(LeaseId(1), b"a"));
        assert!(!leases.detach(LeaseId(1), b"a"));
        assert_eq!(leases.remove(LeaseId(1)), Some(BTreeSet::from([key("b"), key("c")])));
        assert_eq!(leases.remove(LeaseId(1)), None);
    }

    #[test]
    fn keys_can_be_listed_from_any_key() {
        let mut leases = Leases::new();
        leases.grant(LeaseId(1), 10, LogIndex(4)).expect("a fresh id");
        for text in ["a", "c"] {
            leases.attach(LeaseId(1), &key(text));
        }
        let after = |text: Option<&str>| leases.key_after(LeaseId(1), text.map(key).as_ref()).cloned();
        assert_eq!(
            [None, Some("a"), Some("b"), Some("c")].map(after),
            [Some(key("a")), Some(key("c")), Some(key("c")), None]
        );
        let from = |text: &str| leases.key_from(LeaseId(1), text.as_bytes()).cloned();
        assert_eq!(["", "a", "b", "d"].map(from), [Some(key("a")), Some(key("a")), Some(key("c")), None]);
        assert_eq!(leases.key_after(LeaseId(2), None), None);
    }

    #[test]
    fn attaching_to_an_unknown_lease_changes_nothing() {
        let mut leases = Leases::new();
        assert!(!leases.attach(LeaseId(1), &key("a")));
        assert!(leases.is_empty());
        assert_eq!(leases.keys(LeaseId(1)).count(), 0);
    }

    #[test]
    fn iteration_and_restore_support_all_ids() {
        let mut leases = Leases::new();
        for (i, id) in [i64::MIN, -1, 1, i64::MAX].into_iter().enumerate() {
            leases.grant(LeaseId(id), 10 + i as i64, LogIndex(9 + i as u64)).expect("a fresh id");
        }
        assert!(leases.checkpoint(LeaseId(-1), 4));
        assert!(!leases.checkpoint(LeaseId(2), 4));
        let mut copy = Leases::new();
        let mut after = None;
        while let Some(lease) = leases.iter(after).next() {
            copy.restore(lease);
            after = Some(lease.id);
        }
        assert_eq!(copy, leases);
        assert_eq!(copy.len(), 4);
        assert_eq!(copy.remaining_at_checkpoint(LeaseId(-1)), Some(4));
        assert_eq!(
            copy.ids().collect::<Vec<_>>(),
            [LeaseId(i64::MIN), LeaseId(-1), LeaseId(1), LeaseId(i64::MAX)]
        );
    }
}

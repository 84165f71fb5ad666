//! What a member has seen of the holders of leases.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use ahash::HashMap;
use holdfast_core::base::LeaseId;
use holdfast_core::boundary::EndedLease;
use holdfast_core::{Credentials, Node};

use crate::event::{Event, Id, LeaseEnd, Renewals, shortened};

/// The number of expired leases for which a later renewal is recorded.
const EXPIRED_MAX: usize = 4096;

/// Invariant: each lease in `leases` exists, or is in `expired`. So clients cannot fill it with invented ids.
#[derive(Debug)]
pub struct ObservedHolders {
    /// The boxes keep the table small, because it needs three times its memory at the moment when it grows.
    leases: HashMap<LeaseId, Box<ObservedHolder>>,
    /// The latest leases that have expired, oldest first.
    expired: VecDeque<LeaseId>,
}

impl Default for ObservedHolders {
    fn default() -> ObservedHolders {
        // Clients choose the ids, so the hash needs secret keys.
        let random = RandomState::new();
        let [a, b, c, d] = [0, 1, 2, 3].map(|number| random.hash_one(number));
        let leases = HashMap::with_hasher(ahash::RandomState::with_seeds(a, b, c, d));
        ObservedHolders { leases, expired: VecDeque::new() }
    }
}

/// Times are in milliseconds by the monotonic clock.
#[derive(Debug, Default)]
struct ObservedHolder {
    address: Option<IpAddr>,
    user: Box<str>,
    confirmed_ms: Option<i64>,
    interval_ms: Option<i64>,
    tried_ms: Option<i64>,
    forwarded: Option<(Id, i64)>,
    state: State,
}

const _: () =
    assert!(size_of::<ObservedHolder>() <= 128, "the core's reserve for a lease has room for its holder");

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// No client has sent a renewal to this member.
    #[default]
    Unseen,
    /// A client has, but none of its renewals has succeeded.
    Tried,
    Renewed,
    Expired,
}

impl ObservedHolder {
    fn renewals(&self, lease: LeaseId, now_ms: i64) -> Event {
        Event::Renewals(Renewals {
            lease: lease.0,
            address: self.address.map_or(String::new(), |address| address.to_string()),
            user: self.user.to_string(),
            confirmed_ago_ms: self.confirmed_ms.map(|at_ms| now_ms - at_ms),
            interval_ms: self.interval_ms,
            is_renewed: self.state == State::Renewed || self.interval_ms.is_some(),
            tried_ago_ms: self.tried_ms.map(|at_ms| now_ms - at_ms),
        })
    }

    fn has_client(&self) -> bool {
        self.confirmed_ms.is_some() || self.tried_ms.is_some()
    }
}

impl ObservedHolders {
    /// The holder of a lease that exists.
    fn holder(&mut self, node: &Node, lease: LeaseId) -> Option<&mut ObservedHolder> {
        let holder = match self.leases.entry(lease) {
            Entry::Vacant(_) if !node.state().leases.exists(lease) => return None,
            entry => entry.or_default(),
        };
        if holder.state == State::Expired && node.state().leases.exists(lease) {
            // Its id was granted again.
            **holder = ObservedHolder::default();
        }
        Some(holder)
    }

    pub fn on_grant(&mut self, node: &Node, lease: LeaseId, now_ms: i64, address: Option<IpAddr>) {
        if let Some(holder) = self.holder(node, lease) {
            *holder = ObservedHolder { address, confirmed_ms: Some(now_ms), ..ObservedHolder::default() };
        }
    }

    /// A client has sent a renewal. Returns an event if the lease has expired.
    pub fn on_request(
        &mut self,
        node: &Node,
        lease: LeaseId,
        now_ms: i64,
        address: Option<IpAddr>,
        credentials: &Credentials,
    ) -> Option<Event> {
        let holder = self.holder(node, lease)?;
        holder.tried_ms.get_or_insert(now_ms);
        if holder.state == State::Expired {
            holder.address = address;
            return self.leases.remove(&lease).map(|holder| holder.renewals(lease, now_ms));
        }
        if holder.state == State::Unseen || holder.address != address {
            holder.state = State::Tried;
            holder.address = address;
            holder.user = shortened(node.user_of(credentials).as_bytes()).into();
        }
        None
    }

    /// A renewal has succeeded. Returns an event for the first one of a client, since memory does not survive a crash.
    pub fn on_renewal(&mut self, lease: LeaseId, now_ms: i64) -> Option<Event> {
        let holder = self.leases.get_mut(&lease).filter(|holder| holder.state != State::Expired)?;
        holder.interval_ms = holder.confirmed_ms.replace(now_ms).map(|before_ms| now_ms - before_ms);
        holder.tried_ms = None;
        let is_first = std::mem::replace(&mut holder.state, State::Renewed) != State::Renewed;
        is_first.then(|| holder.renewals(lease, now_ms))
    }

    pub fn on_forwarded(&mut self, node: &Node, lease: LeaseId, now_ms: i64, from: Id) {
        let leads = node.election_status().leader == Some(node.id());
        if leads && let Some(holder) = self.holder(node, lease) {
            holder.forwarded = Some((from, now_ms));
        }
    }

    /// Returns the events for the end of a lease. A revocation that deletes no key has none.
    pub fn on_end(&mut self, ended: &EndedLease, now_ms: i64) -> impl Iterator<Item = Event> + use<> {
        let holder = self.leases.remove(&ended.id).unwrap_or_default();
        if self.leases.capacity() > 8 * self.leases.len().max(EXPIRED_MAX) {
            self.leases.shrink_to_fit();
        }
        if ended.has_expired {
            self.remember_expiry(ended.id);
        }
        let end = (ended.has_expired || ended.key_count > 0).then(|| LeaseEnd {
            lease: ended.id.0,
            ttl_s: ended.ttl_s,
            has_expired: ended.has_expired,
            index: ended.index.0,
            revision: ended.revision.map_or(0, |revision| revision.0),
            keys: ended.keys.iter().map(|key| shortened(key)).collect(),
            key_count: ended.key_count,
            forwarded: holder.forwarded.map(|(member, at_ms)| (member, now_ms - at_ms)),
        });
        let renewals = (ended.has_expired && holder.has_client()).then(|| holder.renewals(ended.id, now_ms));
        renewals.into_iter().chain(end.map(Event::LeaseEnded))
    }

    fn remember_expiry(&mut self, lease: LeaseId) {
        self.leases
            .insert(lease, Box::new(ObservedHolder { state: State::Expired, ..ObservedHolder::default() }));
        self.expired.push_back(lease);
        if self.expired.len() > EXPIRED_MAX
            && let Some(oldest) = self.expired.pop_front()
            && self.leases.get(&oldest).is_some_and(|holder| holder.state == State::Expired)
        {
            self.leases.remove(&oldest);
        }
    }

    /// Forgets the leases that a snapshot has ended, and returns what was seen of their holders, ordered by lease.
    pub fn take_vanished(&mut self, node: &Node, now_ms: i64) -> Vec<Event> {
        let has_vanished = |lease: &LeaseId, holder: &mut Box<ObservedHolder>| {
            holder.state != State::Expired && !node.state().leases.exists(*lease)
        };
        let vanished = self.leases.extract_if(has_vanished).filter(|(_, holder)| holder.has_client());
        let mut events: Vec<Event> = vanished.map(|(lease, holder)| holder.renewals(lease, now_ms)).collect();
        events.sort_by_key(Event::lease);
        events
    }
}

//! Who has requested the leases that this run of the member has granted.
//!
//! A lease can end on any member, or vanish with a snapshot. So a sweep finds the ended ones, a few with each grant.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_core::base::LeaseId;
use holdfast_core::lease::Leases;
use holdfast_net::core_handle::Origin;

/// With this many, at most a third of the known leases have ended.
const SWEPT_PER_GRANT: usize = 3;
/// A connection with no more leases is modest.
const MODEST_COUNT: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct LeaseOwners {
    owners: BTreeMap<LeaseId, Arc<Origin>>,
    by_connection: HashMap<Arc<Origin>, Holding>,
    /// The leases of closed connections, as of the last `note_closed`.
    pub left_behind: BTreeMap<Program, LeftBehind>,
    swept_through: Option<LeaseId>,
}

#[derive(Debug)]
struct Holding {
    user: String,
    count: u64,
}

/// What a client keeps when it connects again.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Program {
    pub address: Option<IpAddr>,
    pub user: String,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeftBehind {
    pub count: u64,
    /// The part of modest connections, such as those of a script's loop.
    modest_count: u64,
}

impl LeaseOwners {
    pub fn on_grant(&mut self, id: LeaseId, origin: Origin, user: String, leases: &Leases) {
        self.forget(id);
        let owner = self.by_connection.entry(Arc::new(origin));
        self.owners.insert(id, Arc::clone(owner.key()));
        owner.or_insert(Holding { user, count: 0 }).count += 1;
        self.sweep(leases, SWEPT_PER_GRANT);
    }

    /// Forgets those of the next `count` leases that have ended.
    pub fn sweep(&mut self, leases: &Leases, count: usize) {
        for _ in 0..count.min(self.owners.len()) {
            let from = self.swept_through.map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.owners.range((from, Bound::Unbounded)).next().or(self.owners.first_key_value());
            self.swept_through = next.map(|(id, _)| *id);
            if let Some(id) = self.swept_through.filter(|id| !leases.exists(*id)) {
                self.forget(id);
            }
        }
    }

    pub fn note_closed(&mut self, open: &HashSet<Origin>) {
        self.left_behind.clear();
        for (origin, Holding { user, count }) in
            self.by_connection.iter().filter(|(origin, _)| !open.contains(&***origin))
        {
            let left = self.left_behind.entry(Program::of(**origin, user)).or_default();
            left.count += count;
            left.modest_count += if *count <= MODEST_COUNT { *count } else { 0 };
        }
    }

    /// The leases of a connection, with those of its likely predecessors.
    pub fn count_of_client(&self, origin: Origin, user: &str) -> u64 {
        let count = self.count_of_connection(origin);
        let left = self.left_behind.get(&Program::of(origin, user)).copied().unwrap_or_default();
        count + if count < MODEST_COUNT { left.modest_count } else { left.count }
    }

    pub fn count_of_connection(&self, origin: Origin) -> u64 {
        self.by_connection.get(&origin).map_or(0, |holding| holding.count)
    }

    fn forget(&mut self, id: LeaseId) {
        let Some(owner) = self.owners.remove(&id) else { return };
        let holding = self.by_connection.get_mut(&owner).expect("each lease counts for its owner");
        holding.count -= 1;
        if holding.count == 0 {
            self.by_connection.remove(&owner);
        }
    }
}

impl Program {
    fn of(origin: Origin, user: &str) -> Program {
        let address = if let Origin::Tcp(address) = origin { Some(address.ip()) } else { None };
        Program { address, user: user.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::base::LogIndex;

    use super::*;

    #[test]
    fn leases_of_closed_connections_count_for_the_next_ones_of_their_user() {
        let from = |port| Origin::Tcp(([10, 0, 0, 7], port).into());
        let mut leases = Leases::new();
        let mut owners = LeaseOwners::default();
        for (id, port) in (1..).map(LeaseId).zip([[1; 100].as_slice(), &[2; 20], &[3, 4, 5]].concat()) {
            leases.grant(id, 60, LogIndex(1)).expect("the id is new");
            owners.on_grant(id, from(port), "app".to_owned(), &leases);
        }

        owners.note_closed(&[from(2)].into());
        let counts =
            [(2, "app"), (9, "app"), (9, "web")].map(|(port, user)| owners.count_of_client(from(port), user));
        assert_eq!(counts, [123, 3, 0]);

        owners.sweep(&Leases::new(), 123);
        assert!(owners.owners.is_empty() && owners.by_connection.is_empty());
    }
}

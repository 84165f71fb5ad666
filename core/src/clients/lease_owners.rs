//! Who has requested the leases that this run of the member has granted.
//!
//! A lease can end on any member, or vanish with a snapshot. So a sweep finds the ended ones, a few with each grant.

// This type is a plain number, and no socket.
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::Requester;
use crate::base::LeaseId;
use crate::lease::Leases;
use crate::stamp::ClientAddress;

/// With this many, at most a third of the known leases have ended.
const SWEPT_PER_GRANT: usize = 3;
/// A connection with no more leases is modest.
const MODEST_COUNT: u64 = 16;

#[derive(Debug, Default)]
pub struct LeaseOwners {
    /// The leases of a connection share its address, which is four times as large as a pointer.
    owners: BTreeMap<LeaseId, Arc<ClientAddress>>,
    by_connection: BTreeMap<Arc<ClientAddress>, Owner>,
    /// The leases of closed connections, as of the last `note_closed`.
    left_behind: BTreeMap<Program, LeftBehind>,
    swept_through: Option<LeaseId>,
}

#[derive(Debug)]
struct Owner {
    user: String,
    count: u64,
}

/// What a client keeps when it connects again.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Program {
    address: Option<IpAddr>,
    user: String,
}

#[derive(Clone, Copy, Debug, Default)]
struct LeftBehind {
    count: u64,
    /// The part of modest connections, such as those of a script's loop.
    modest_count: u64,
}

impl LeaseOwners {
    pub fn on_grant(&mut self, id: LeaseId, requester: Requester<'_>, leases: &Leases) {
        let Some(address) = requester.address else { return };
        self.forget(id);

        let owner = self.by_connection.entry(Arc::new(address));
        self.owners.insert(id, Arc::clone(owner.key()));
        owner.or_insert_with(|| Owner { user: requester.user.to_owned(), count: 0 }).count += 1;
        self.sweep(leases, SWEPT_PER_GRANT);
    }

    /// Forgets those of the next `count` leases that have ended.
    pub(super) fn sweep(&mut self, leases: &Leases, count: usize) {
        for _ in 0..count.min(self.owners.len()) {
            let from = self.swept_through.map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.owners.range((from, Bound::Unbounded)).next().or(self.owners.first_key_value());
            self.swept_through = next.map(|(id, _)| *id);
            if let Some(id) = self.swept_through.filter(|id| !leases.exists(*id)) {
                self.forget(id);
            }
        }
    }

    /// Attributes the leases of all other connections than these to their programs.
    pub fn note_closed(&mut self, open: &BTreeSet<ClientAddress>) {
        self.left_behind.clear();
        for (address, Owner { user, count }) in &self.by_connection {
            if !open.contains(&**address) {
                let left = self.left_behind.entry(Program::of(**address, user)).or_default();
                left.count += count;
                left.modest_count += if *count <= MODEST_COUNT { *count } else { 0 };
            }
        }
    }

    /// The IP address, the user and the number of leases of each program that has left some behind.
    pub fn left_behind(&self) -> impl Iterator<Item = (Option<IpAddr>, &str, u64)> {
        self.left_behind.iter().map(|(program, left)| (program.address, program.user.as_str(), left.count))
    }

    /// The leases of a connection, with those of its likely predecessors.
    pub(super) fn count_of_client(&self, requester: Requester<'_>) -> u64 {
        let Some(address) = requester.address else { return 0 };
        let count = self.count_of_connection(address);
        let left = self.left_behind.get(&Program::of(address, requester.user)).copied().unwrap_or_default();
        count + if count < MODEST_COUNT { left.modest_count } else { left.count }
    }

    pub fn count_of_connection(&self, address: ClientAddress) -> u64 {
        self.by_connection.get(&address).map_or(0, |owner| owner.count)
    }

    fn forget(&mut self, id: LeaseId) {
        let Some(address) = self.owners.remove(&id) else { return };
        let owner = self.by_connection.get_mut(&address).expect("each lease counts for its owner");
        owner.count -= 1;
        if owner.count == 0 {
            self.by_connection.remove(&address);
        }
    }
}

impl Program {
    fn of(address: ClientAddress, user: &str) -> Program {
        let address = if let ClientAddress::Tcp(address) = address { Some(address.ip()) } else { None };
        Program { address, user: user.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::LogIndex;

    #[test]
    fn leases_of_closed_connections_count_for_the_next_ones_of_their_user() {
        let from = |port| ClientAddress::Tcp(([10, 0, 0, 7], port).into());
        let requester = |port, user| Requester { address: Some(from(port)), user };
        let mut leases = Leases::new();
        let mut owners = LeaseOwners::default();
        for (id, port) in (1..).map(LeaseId).zip([[1; 100].as_slice(), &[2; 20], &[3, 4, 5]].concat()) {
            leases.grant(id, 60, LogIndex(1)).expect("the id is new");
            owners.on_grant(id, requester(port, "app"), &leases);
        }

        owners.note_closed(&[from(2)].into());
        let counts = [(2, "app"), (9, "app"), (9, "web")]
            .map(|(port, user)| owners.count_of_client(requester(port, user)));
        assert_eq!(counts, [123, 3, 0]);

        owners.sweep(&Leases::new(), 123);
        assert!(owners.owners.is_empty() && owners.by_connection.is_empty());
    }
}

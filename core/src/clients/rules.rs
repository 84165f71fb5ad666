//! The part of the account that refuses single clients: those that an operator has blocked, and those whose leases fill
//! the member.
//!
//! These rules need the user of a token, and the leases that exist. Only the node knows both, so they are kept by the
//! thread that has the node, and a call takes no lock for them.

use super::blocks::{Block, Blocks};
use super::lease_owners::LeaseOwners;
use crate::base::Instant;
use crate::lease::{LEASE_BYTES, LEASE_RESERVE_BYTES, Leases};
use crate::request::{AuthRequest, Request};
use crate::stamp::ClientAddress;
use crate::status::Status;

/// With twenty updates a second, the leases that have ended are forgotten soon, and no update takes long.
const SWEPT_PER_UPDATE: usize = 1000;

/// What a member holds against single clients. A restart ends all of it.
#[derive(Debug, Default)]
pub struct ClientRules {
    pub blocks: Blocks,
    pub lease_owners: LeaseOwners,
    /// While the data is nearly full, the leases that a client may have.
    lease_count_max: Option<u64>,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// `None`: the member itself, which is never refused.
    pub address: Option<ClientAddress>,
    /// Empty if it has no valid credentials.
    pub user: &'a str,
}

/// Why a request does not reach the node.
#[derive(Debug, PartialEq, Eq)]
pub enum Denial<'a> {
    Blocked(&'a Block),
    TooManyLeases { count: u64 },
}

impl ClientRules {
    pub fn check(&self, now: Instant, requester: Requester<'_>, request: &Request) -> Result<(), Denial<'_>> {
        if let Some(block) = self.blocks.find(now, requester)
            && !is_never_blocked(request)
        {
            return Err(Denial::Blocked(block));
        }

        if let (Request::LeaseGrant(_), Some(count_max)) = (request, self.lease_count_max) {
            let count = self.lease_owners.count_of_client(requester);
            if count > count_max {
                return Err(Denial::TooManyLeases { count });
            }
        }
        Ok(())
    }

    /// Lets time pass. `lease_bytes`: the field of `Shares`.
    pub fn update(&mut self, now: Instant, leases: &Leases, lease_bytes: Option<u64>) {
        self.blocks.expire(now);
        self.lease_owners.sweep(leases, SWEPT_PER_UPDATE);
        self.lease_count_max = lease_bytes.map(|bytes| bytes / (LEASE_BYTES + LEASE_RESERVE_BYTES));
    }

    /// Whether `LeaseOwners::note_closed` makes a difference to `check`.
    pub fn limits_leases(&self) -> bool {
        self.lease_count_max.is_some()
    }
}

impl Denial<'_> {
    pub fn status(&self) -> Status {
        match self {
            Denial::Blocked(_) => Status::PermissionDenied,
            Denial::TooManyLeases { .. } => Status::TooManyRequests,
        }
    }
}

/// An operator needs these requests to end a block of their own address.
fn is_never_blocked(request: &Request) -> bool {
    matches!(
        request,
        Request::Status | Request::MemberList { .. } | Request::Auth(AuthRequest::Authenticate { .. })
    )
}

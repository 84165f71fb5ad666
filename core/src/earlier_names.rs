//! The names under which programs for earlier commits call methods.
//!
//! An earlier name of a type is a hidden `pub use` at the end of its module.

use crate::auth::{Auth, Identity, Principal};
use crate::base::{LeaseId, LogIndex};
use crate::lease::{Deadlines, Leases};
use crate::node::{ElectionStatus, Node};
use crate::raft::Consensus;
use crate::read::Reads;

#[doc(hidden)]
impl Auth {
    pub fn asker<'a>(&self, identity: Option<&'a Identity>) -> Principal<'a> {
        self.principal(identity)
    }
}

#[doc(hidden)]
impl Consensus {
    pub fn bid_farewell(&mut self) {
        self.resend_removal_notice();
    }

    pub fn bytes_behind(&self, index: LogIndex) -> u64 {
        self.bytes_after(index)
    }

    pub fn mail_held(&self) -> usize {
        self.held_messages()
    }
}

#[doc(hidden)]
impl Deadlines {
    pub fn is_primary(&self) -> bool {
        self.is_leader()
    }
}

#[doc(hidden)]
impl Leases {
    pub fn remaining(&self, id: LeaseId) -> Option<i64> {
        self.remaining_at_checkpoint(id)
    }
}

#[doc(hidden)]
impl Node {
    pub fn standing(&self) -> ElectionStatus {
        self.election_status()
    }
}

#[doc(hidden)]
impl Reads {
    pub fn wants_asking(&self) -> bool {
        self.wants_requests()
    }
}

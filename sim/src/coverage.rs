//! Which kinds of inputs, effects, requests and log entries have occurred. A kind that no seed reaches is not tested.

use holdfast_core::internal::command::{Action, AuthChange, Command};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::raft::Payload;
use holdfast_core::request::{AuthRequest, Request};
use holdfast_core::{Effect, Input};

use crate::history::History;

/// Defines the names of the variants of enums. A new variant does not compile until it is listed.
macro_rules! variants {
    ($($type:ident: $($variant:ident)*;)*) => {
        const ALL: &[&str] = &[$($(concat!(stringify!($type), "::", stringify!($variant)),)*)*];

        $(impl Variant for $type {
            fn number(&self) -> usize {
                match self {
                    $($type::$variant { .. } => const {
                        number_of(concat!(stringify!($type), "::", stringify!($variant)))
                    },)*
                }
            }
        })*
    };
}

pub trait Variant {
    /// The position of its name in `ALL`.
    fn number(&self) -> usize;
}

const fn number_of(name: &str) -> usize {
    let mut number = 0;
    while !ALL[number].eq_ignore_ascii_case(name) {
        number += 1;
    }
    number
}

variants! {
    Input: Client Abandon Stream Peer Introduced MistakenForAnother Unreachable PeerEnded PeerDisconnected RoundTrip
        ComparedWithEtcd Persisted Checkpointed CheckpointRead LedgerStored PasswordHashed PasswordChecked
        DamagedCheckpoint DamagedLog ProgramMemory PrefixQuotas LossAccepted WallClock Recalled Tick;
    Effect: Reply Deliver Evict Send Connect Disconnect Append Reclaim Checkpoint ReadCheckpoint StoreLedger
        HashPassword CheckPassword Note Halt;
    Request: Range Put DeleteRange Txn Compact LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases
        MemberList MemberAdd MemberRemove MemberUpdate MemberPromote MoveLeader HandOver AlarmList AlarmSet Status Hash
        HashKv Defragment Downgrade Backup BackupHistory Changes Auth;
    AuthRequest: Enable Disable Status Authenticate UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole
        UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission;
    Action: Put DeleteRange Txn Compact LeaseGrant LeaseRevoke LeaseExpire LeaseCheckpoint Alarm Publish StateVersionSet
        ClusterVersionSet DowngradeSet Auth Authenticate;
    AuthChange: Enable Disable UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleDelete
        RoleGrantPermission RoleRevokePermission;
    ConfChangeKind: Add Remove UpdatePeerUrls Promote;
}

/// The kinds of inputs and effects that have occurred, of requests that have succeeded, and of committed entries.
#[derive(Clone, Copy, Debug)]
pub struct Coverage([bool; ALL.len()]);

impl Default for Coverage {
    fn default() -> Coverage {
        Coverage([false; ALL.len()])
    }
}

impl Coverage {
    pub fn insert(&mut self, variant: &impl Variant) {
        self.0[variant.number()] = true;
    }

    pub fn insert_all(&mut self, variants: &[impl Variant]) {
        variants.iter().for_each(|variant| self.insert(variant));
    }

    pub fn insert_history(&mut self, history: &History) {
        for op in history
            .ops
            .iter()
            .filter(|op| op.response.as_ref().is_some_and(|response| response.result.is_ok()))
        {
            self.insert(&op.request);
            if let Request::Auth(request) = &op.request {
                self.insert(request);
            }
        }
        for entry in &history.log {
            match entry.payload.clone() {
                Payload::Empty | Payload::Claim(_) => {}
                Payload::Conf(bytes) => {
                    let Ok(ConfCommand { change, .. }) = ConfCommand::decode(bytes) else { continue };
                    self.insert(&change);
                }
                Payload::Command(bytes) => {
                    let Ok(Command { action, .. }) = Command::decode(bytes) else { continue };
                    self.insert(&action);
                    if let Action::Auth(change) = &action {
                        self.insert(change);
                    }
                }
            }
        }
    }

    pub fn add(&mut self, other: &Coverage) {
        for (own, others) in self.0.iter_mut().zip(other.0) {
            *own |= others;
        }
    }

    /// The kinds that have not occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        ALL.iter().zip(self.0).filter(|(_, has_occurred)| !has_occurred).map(|(name, _)| *name).collect()
    }
}

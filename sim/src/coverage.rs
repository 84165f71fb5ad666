//! Which kinds of requests and of log entries have occurred in runs. A kind that no seed reaches is not tested at all.

use std::collections::BTreeSet;

use holdfast_core::internal::command::{Action, AuthChange, Command};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::raft::Payload;
use holdfast_core::request::{AuthRequest, Request};

use crate::history::History;

/// Defines the names of the variants of enums. A new variant does not compile until it is listed.
macro_rules! variants {
    ($($type:ident: $($variant:ident)*;)*) => {
        const ALL: &[&str] = &[$($(concat!(stringify!($type), "::", stringify!($variant)),)*)*];

        $(impl Variant for $type {
            fn name(&self) -> &'static str {
                match self {
                    $($type::$variant { .. } => concat!(stringify!($type), "::", stringify!($variant)),)*
                }
            }
        })*
    };
}

trait Variant {
    fn name(&self) -> &'static str;
}

variants! {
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

/// The kinds of requests that have succeeded, and of entries that were committed.
#[derive(Clone, Debug, Default)]
pub struct Coverage(BTreeSet<&'static str>);

impl Coverage {
    pub fn of(history: &History) -> Coverage {
        let mut names = BTreeSet::new();
        for op in history
            .ops
            .iter()
            .filter(|op| op.response.as_ref().is_some_and(|response| response.result.is_ok()))
        {
            names.insert(op.request.name());
            if let Request::Auth(request) = &op.request {
                names.insert(request.name());
            }
        }
        for entry in &history.log {
            match entry.payload.clone() {
                Payload::Empty => {}
                Payload::Conf(bytes) => {
                    names.extend(ConfCommand::decode(bytes).map(|command| command.change.name()))
                }
                Payload::Command(bytes) => {
                    let Ok(Command { action, .. }) = Command::decode(bytes) else { continue };
                    names.insert(action.name());
                    if let Action::Auth(change) = &action {
                        names.insert(change.name());
                    }
                }
            }
        }
        Coverage(names)
    }

    pub fn add(&mut self, other: &Coverage) {
        self.0.extend(&other.0);
    }

    /// The kinds that have not occurred. Questions about changes belong to the small world `stamps`.
    pub fn missing(&self) -> Vec<&'static str> {
        ALL.iter().copied().filter(|name| !self.0.contains(name) && *name != "Request::Changes").collect()
    }
}

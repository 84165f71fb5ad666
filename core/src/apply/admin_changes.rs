//! Records changes of users, roles and members for the trail, in the words of etcdctl's commands.
//!
//! These words are part of the state, so all releases must choose the same ones.

use crate::auth::{AuthChange, Permission, PermissionKind};
use crate::members::ConfChangeKind;
use crate::stamp::{Detail, StampedClient};
use crate::state::State;

/// What a change does. It contains no password.
pub(super) struct Description {
    operation: &'static str,
    details: Vec<Detail>,
}

impl Description {
    pub fn of_auth(change: &AuthChange) -> Description {
        let user = |name: &str| Detail::new("user", name);
        let role = |name: &str| Detail::new("role", name);
        let (operation, details) = match change {
            AuthChange::Enable => ("auth enable", vec![]),
            AuthChange::Disable => ("auth disable", vec![]),
            AuthChange::UserAdd { name, .. } => ("user add", vec![user(name)]),
            AuthChange::UserDelete { name } => ("user delete", vec![user(name)]),
            AuthChange::UserChangePassword { name, .. } => ("user passwd", vec![user(name)]),
            AuthChange::UserGrantRole { name, role: it } => ("user grant-role", vec![user(name), role(it)]),
            AuthChange::UserRevokeRole { name, role: it } => ("user revoke-role", vec![user(name), role(it)]),
            AuthChange::RoleAdd { role: it } => ("role add", vec![role(it)]),
            AuthChange::RoleDelete { role: it } => ("role delete", vec![role(it)]),
            AuthChange::RoleGrantPermission { role: it, permission } => {
                let granted = permission.iter().flat_map(|Permission { kind, key, range_end }| {
                    std::iter::once(Detail::new("permission", name_of(*kind))).chain(range(key, range_end))
                });
                ("role grant-permission", std::iter::once(role(it)).chain(granted).collect())
            }
            AuthChange::RoleRevokePermission { role: it, key, range_end } => {
                ("role revoke-permission", std::iter::once(role(it)).chain(range(key, range_end)).collect())
            }
        };
        Description { operation, details }
    }

    pub fn of_members(change: &ConfChangeKind) -> Description {
        let mut details = vec![Detail::new("member", format!("{:x}", change.member_id()))];
        let operation = match change {
            ConfChangeKind::Add { member, .. } => {
                details.push(Detail::new("peer_urls", member.peer_urls.join(",")));
                details.push(Detail::new("learner", member.is_learner.to_string()));
                "member add"
            }
            ConfChangeKind::UpdatePeerUrls { peer_urls, .. } => {
                details.push(Detail::new("peer_urls", peer_urls.join(",")));
                "member update"
            }
            ConfChangeKind::Remove(_) => "member remove",
            ConfChangeKind::Promote(_) => "member promote",
        };
        Description { operation, details }
    }

    /// Records the change, which has been applied.
    pub fn record(self, state: &mut State, client: &StampedClient) {
        let revision = state.kv.current();
        state.kv.stamps.add_admin_change(revision, client, self.operation, &self.details);
    }
}

fn range(key: &[u8], range_end: &[u8]) -> impl Iterator<Item = Detail> + use<> {
    let end = (!range_end.is_empty()).then(|| Detail::new("range_end", range_end));
    std::iter::once(Detail::new("key", key)).chain(end)
}

fn name_of(kind: PermissionKind) -> &'static str {
    match kind {
        PermissionKind::Read => "read",
        PermissionKind::Write => "write",
        PermissionKind::ReadWrite => "readwrite",
        PermissionKind::Unknown(_) => "unknown",
    }
}

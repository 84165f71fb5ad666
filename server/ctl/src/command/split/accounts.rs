//! The users and roles of a side. Passwords are not compared, because a server does not return their hashes.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_core::internal::auth::{AuthBackup, PermissionKind};

use super::running::Running;

/// The names of the kinds of permission, by their numbers in the API.
const KINDS: [&str; 3] = ["read", "write", "readwrite"];

#[derive(Default)]
pub struct Accounts {
    is_enabled: bool,
    /// The number of changes of users, roles and passwords.
    revision: u64,
    /// What each user and each role has been granted, in words.
    grants: BTreeMap<String, BTreeSet<String>>,
}

impl Accounts {
    pub fn of(backup: AuthBackup) -> Accounts {
        let mut accounts =
            Accounts { is_enabled: backup.is_enabled, revision: backup.revision, ..Accounts::default() };
        for user in &backup.users {
            accounts.add_user(&user.name, user.roles.iter());
        }
        for (role, permissions) in &backup.roles {
            let kinds = [PermissionKind::Read, PermissionKind::Write, PermissionKind::ReadWrite];
            let each = permissions
                .iter()
                .map(|it| permission(kinds.iter().position(|kind| *kind == it.kind), &it.key, &it.range_end));
            accounts.add_role(role, each);
        }
        accounts
    }

    /// Errors: the side has no leader, or the user is not root.
    pub async fn read(running: &Running) -> Result<Accounts, CallError> {
        let status = running.client().auth_status(pb::AuthStatusRequest {}).await?;
        let mut accounts =
            Accounts { is_enabled: status.enabled, revision: status.auth_revision, ..Accounts::default() };

        for name in running.client().user_list(pb::AuthUserListRequest {}).await?.users {
            let user = running.client().user_get(pb::AuthUserGetRequest { name: name.clone() }).await?;
            accounts.add_user(&name, user.roles.iter());
        }
        for role in running.client().role_list(pb::AuthRoleListRequest {}).await?.roles {
            let got = running.client().role_get(pb::AuthRoleGetRequest { role: role.clone() }).await?;
            let each =
                got.perm.iter().map(|it| permission(it.perm_type.try_into().ok(), &it.key, &it.range_end));
            accounts.add_role(&role, each);
        }
        Ok(accounts)
    }

    fn add_user<'a>(&mut self, name: &str, roles: impl Iterator<Item = &'a String>) {
        let roles = roles.map(|role| format!("the role {}", quoted(role.as_bytes())));
        self.grants.insert(format!("user {}", quoted(name.as_bytes())), roles.collect());
    }

    fn add_role(&mut self, name: &str, permissions: impl Iterator<Item = String>) {
        // A server returns a permission for all keys instead of those that root has been granted.
        let permissions = permissions.filter(|_| name != "root");
        self.grants.insert(format!("role {}", quoted(name.as_bytes())), permissions.collect());
    }
}

fn permission(kind: Option<usize>, key: &[u8], range_end: &[u8]) -> String {
    let kind = kind.and_then(|number| KINDS.get(number)).unwrap_or(&"unknown");
    let end = if range_end.is_empty() { String::new() } else { format!(" up to {}", quoted(range_end)) };
    format!("the permission {kind} for {}{end}", quoted(key))
}

/// A sentence for each difference. `names`: what the sides are called.
pub fn differences(sides: &[Accounts; 2], names: [&str; 2]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (side, own) in sides.iter().enumerate() {
        let other = &sides[1 - side];
        let place = names[side];
        if own.is_enabled && !other.is_enabled {
            sentences.push(format!("Authentication is enabled only on {place}."));
        }
        for (subject, grants) in &own.grants {
            let others = other.grants.get(subject);
            if others.is_none() {
                sentences.push(format!("The {subject} exists only on {place}."));
            }
            let only = grants.iter().filter(|grant| others.is_none_or(|others| !others.contains(*grant)));
            sentences.extend(only.map(|grant| format!("The {subject} has {grant} only on {place}.")));
        }
    }

    if sentences.is_empty() && sides[0].revision != sides[1].revision {
        sentences.push("The sides have the same users and roles, but a password may differ.".to_owned());
    }
    sentences
}

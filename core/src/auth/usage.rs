//! The memory of users and roles. Each user has its own union of the permissions of its roles, so one small change can
//! take much memory.

use bytes::Bytes;

use super::{Auth, AuthChange, Permission, User};
use crate::footprint::{SHARING_BYTES, block_bytes, entry_bytes};

/// The first nodes of a user's sets of roles, of readable keys and of writable keys.
const SETS_BYTES: u64 = 320 + 2 * 768;

/// The user or the role that a change concerns.
pub(super) enum Subject {
    None,
    User(String),
    Role(String),
    /// One role of a user, who may have thousands.
    Grant {
        user: String,
        role: String,
    },
}

impl Subject {
    pub fn of(change: &AuthChange) -> Subject {
        match change {
            AuthChange::Enable | AuthChange::Disable => Subject::None,
            AuthChange::UserAdd { name, .. }
            | AuthChange::UserDelete { name }
            | AuthChange::UserChangePassword { name, .. } => Subject::User(name.clone()),
            AuthChange::UserGrantRole { name, role } | AuthChange::UserRevokeRole { name, role } => {
                Subject::Grant { user: name.clone(), role: role.clone() }
            }
            AuthChange::RoleAdd { role }
            | AuthChange::RoleDelete { role }
            | AuthChange::RoleGrantPermission { role, .. }
            | AuthChange::RoleRevokePermission { role, .. } => Subject::Role(role.clone()),
        }
    }
}

impl Auth {
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes
    }

    /// The memory that a change would add.
    pub(crate) fn growth_bytes(&self, change: &AuthChange) -> u64 {
        match change {
            AuthChange::UserAdd { name, password_hash, .. } => user_bytes(name, &password_hash.0),
            AuthChange::UserChangePassword { password_hash, .. } => block_bytes(password_hash.0.len()),
            AuthChange::UserGrantRole { role, .. } => self.grant_bytes(role),
            AuthChange::RoleAdd { role } => role_bytes(role, &[]),
            AuthChange::RoleGrantPermission { role, permission: Some(permission) } => {
                permission_bytes(permission) + self.holder_count(role) * right_bytes(permission)
            }
            _ => 0,
        }
    }

    /// The part of `allocated_bytes` that a change of this subject can affect.
    pub(super) fn bytes_of(&self, subject: &Subject) -> u64 {
        match subject {
            Subject::None => 0,
            Subject::User(name) => self.users.get(name).map_or(0, |user| self.bytes_with_roles(name, user)),
            Subject::Grant { user, role } => {
                let is_granted = self.users.get(user).is_some_and(|user| user.roles.contains(role));
                if is_granted { self.grant_bytes(role) } else { 0 }
            }
            Subject::Role(role) => {
                let own_bytes = self.roles.get(role).map_or(0, |permissions| role_bytes(role, permissions));
                own_bytes + self.holder_count(role) * self.grant_bytes(role)
            }
        }
    }

    /// Counts the memory of restored users and roles.
    pub(super) fn counted(mut self) -> Auth {
        let users = self.users.iter().map(|(name, user)| self.bytes_with_roles(name, user));
        let roles = self.roles.iter().map(|(role, permissions)| role_bytes(role, permissions));
        self.allocated_bytes = users.chain(roles).sum();
        self
    }

    fn bytes_with_roles(&self, name: &str, user: &User) -> u64 {
        user_bytes(name, &user.password_hash.0)
            + user.roles.iter().map(|role| self.grant_bytes(role)).sum::<u64>()
    }

    /// What a role takes in each user that has it.
    fn grant_bytes(&self, role: &str) -> u64 {
        let rights_bytes: u64 = self.roles.get(role).into_iter().flatten().map(right_bytes).sum();
        entry_bytes::<String, ()>() + block_bytes(role.len()) + rights_bytes
    }

    fn holder_count(&self, role: &str) -> u64 {
        self.users.values().filter(|user| user.roles.contains(role)).count() as u64
    }
}

fn user_bytes(name: &str, password_hash: &[u8]) -> u64 {
    entry_bytes::<String, User>() + SETS_BYTES + block_bytes(name.len()) + block_bytes(password_hash.len())
}

fn role_bytes(role: &str, permissions: &[Permission]) -> u64 {
    let permissions_bytes: u64 = permissions.iter().map(permission_bytes).sum();
    entry_bytes::<String, Vec<Permission>>() + block_bytes(role.len()) + permissions_bytes
}

/// A permission in the list of its role, which may be half empty.
fn permission_bytes(permission: &Permission) -> u64 {
    let text_bytes = block_bytes(permission.key.len()) + block_bytes(permission.range_end.len());
    2 * (size_of::<Permission>() as u64 + SHARING_BYTES) + text_bytes
}

/// A permission in both unions of a user. The end of a single key is a copy of that key.
fn right_bytes(permission: &Permission) -> u64 {
    let end_len = if permission.range_end.is_empty() { permission.key.len() + 1 } else { 0 };
    2 * (entry_bytes::<Bytes, Option<Bytes>>() + block_bytes(end_len))
}

//! Users, roles and permissions. They are replicated, and change only through the log.
//!
//! The keys that a user may read and write are stored as a union of intervals, so that a check is one look-up. This
//! union is derived from the user's roles whenever they change, and is not part of checkpoints.
//!
//! Cost: a new permission takes one insertion for each user with the role, and a new role of a user one for each of its
//! permissions. After a revocation, the unions of these users are rebuilt (in etcd, those of all users), which takes a
//! few milliseconds for 10,000 permissions.
//!
//! Source: etcd 3.7.4 `server/auth/store.go`, `range_perm_cache.go`.

mod backup;
mod change;
mod checkpoint;
mod command;
mod permission;
mod rights;
mod tokens;
mod usage;

pub use backup::{AuthBackup, UserBackup};
pub use change::AuthEvent;
pub use checkpoint::{decode_auth, encode_auth};
pub use command::AuthChange;
pub use permission::{
    Permission, PermissionKind, Secret, UserIdentity, decode_permission, encode_permission,
};
pub use rights::Right;
pub use tokens::{TOKEN_PREFIX_LETTERS, Tokens, token_index, token_prefix};

use std::collections::{BTreeMap, BTreeSet};

use crate::base::KeyRange;
use crate::status::Status;
use rights::Rights;

/// The user, and the role, that must exist while auth is enabled. A user with this role may do everything.
pub const ROOT: &str = "root";

/// Users, roles, and whether auth is enabled. Part of the replicated state.
#[derive(Clone, Debug)]
pub struct Auth {
    is_enabled: bool,
    /// Rises with each effective change, except for enabling auth. As in etcd.
    revision: u64,
    users: BTreeMap<String, User>,
    /// Permissions by role, sorted by key.
    roles: BTreeMap<String, Vec<Permission>>,
    /// The memory of both.
    allocated_bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct User {
    /// Empty: no password matches.
    password_hash: Secret,
    no_password: bool,
    roles: BTreeSet<String>,
    /// Derived from the roles.
    rights: Rights,
}

/// The user of a request, with the auth revision at which the user was authenticated.
#[derive(Clone, Copy, Debug)]
pub struct Principal<'a> {
    /// Empty: no user.
    pub user: &'a str,
    /// 0: no user.
    pub auth_revision: u64,
}

impl Auth {
    /// Without users and roles, disabled, at revision 1.
    pub fn new() -> Auth {
        Auth {
            is_enabled: false,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            allocated_bytes: 0,
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// Whether nothing was ever changed, so that checkpoints and backups need not contain this.
    pub fn is_fresh(&self) -> bool {
        // etcd accepts a backup with users and roles that has no auth revision.
        !self.is_enabled && self.revision == 1 && self.users.is_empty() && self.roles.is_empty()
    }

    /// The user of an identity, at the current auth revision unless the identity contains another.
    pub fn principal<'a>(&self, identity: Option<&'a UserIdentity>) -> Principal<'a> {
        match identity {
            Some(identity) => Principal {
                user: &identity.user,
                auth_revision: identity.auth_revision.unwrap_or(self.revision),
            },
            None => Principal { user: "", auth_revision: 0 },
        }
    }

    /// Whether the user has the right to all keys of `range`. Errors: `UserEmpty` without a user; `AuthOldRevision` if
    /// users or roles have changed since authentication (the client then retries); `PermissionDenied`.
    pub fn check(&self, principal: Principal<'_>, range: &KeyRange, right: Right) -> Result<(), Status> {
        if !self.is_enabled {
            return Ok(());
        }
        let user = self.current_user(principal)?;
        if user.is_root() || user.rights.cover(range, right) { Ok(()) } else { Err(Status::PermissionDenied) }
    }

    /// Checks that a user has the role `root`. As in etcd, this ignores the auth revision.
    pub fn check_admin(&self, user: &str) -> Result<(), Status> {
        if !self.is_enabled {
            return Ok(());
        }
        if user.is_empty() {
            return Err(Status::UserEmpty);
        }
        if self.users.get(user).ok_or(Status::UserNotFound)?.is_root() {
            Ok(())
        } else {
            Err(Status::PermissionDenied)
        }
    }

    /// Checks that there is a user, if auth is enabled.
    pub fn check_known(&self, principal: Principal<'_>) -> Result<(), Status> {
        if self.is_enabled && principal.auth_revision == 0 { Err(Status::UserEmpty) } else { Ok(()) }
    }

    /// UserGet: the roles of a user. Allowed for administrators and for the user itself.
    pub fn user(&self, principal: Principal<'_>, name: &str) -> Result<Vec<String>, Status> {
        match self.check_admin(principal.user) {
            Err(status) if name != principal.user => return Err(status),
            _ => {}
        }
        let user = self.users.get(name).ok_or(Status::UserNotFound)?;
        Ok(user.roles.iter().cloned().collect())
    }

    /// UserList. Allowed for administrators.
    pub fn users(&self, principal: Principal<'_>) -> Result<Vec<String>, Status> {
        self.check_admin(principal.user)?;
        Ok(self.users.keys().cloned().collect())
    }

    /// RoleGet: the permissions of a role. Allowed for administrators and for users with the role.
    pub fn role(&self, principal: Principal<'_>, role: &str) -> Result<Vec<Permission>, Status> {
        let has_role = || self.users.get(principal.user).is_some_and(|user| user.roles.contains(role));
        match self.check_admin(principal.user) {
            Err(status) if !has_role() => return Err(status),
            _ => {}
        }
        let permissions = self.roles.get(role).ok_or(Status::RoleNotFound)?;
        Ok(if role == ROOT { vec![rights::everything()] } else { permissions.clone() })
    }

    /// RoleList. Allowed for administrators.
    pub fn roles(&self, principal: Principal<'_>) -> Result<Vec<String>, Status> {
        self.check_admin(principal.user)?;
        Ok(self.roles.keys().cloned().collect())
    }

    /// The hash of a user's password, for a login. Errors: as in etcd.
    pub fn password_hash(&self, user: &str) -> Result<&Secret, Status> {
        if !self.is_enabled {
            return Err(Status::AuthNotEnabled);
        }
        let user = self.users.get(user).ok_or(Status::AuthFailed)?;
        if user.no_password { Err(Status::NoPasswordUser) } else { Ok(&user.password_hash) }
    }

    /// Checks a login in the log. Its password was correct at `checked_revision`. If anything has changed since, it may
    /// have been the password, so the proposing member has to check it again.
    pub fn check_login(&self, user: &str, checked_revision: u64) -> Result<(), Status> {
        if !self.is_enabled {
            return Err(Status::AuthNotEnabled);
        }
        match self.users.get(user) {
            Some(user) if !user.no_password => {}
            _ => return Err(Status::AuthFailed),
        }
        if checked_revision < self.revision { Err(Status::AuthOldRevision) } else { Ok(()) }
    }

    /// The rights of a user; `None` if everything is allowed. Errors: as `check`.
    pub(crate) fn rights(&self, principal: Principal<'_>) -> Result<Option<&Rights>, Status> {
        if !self.is_enabled || self.check_admin(principal.user).is_ok() {
            return Ok(None);
        }
        Ok(Some(&self.current_user(principal)?.rights))
    }

    /// The user, if it was authenticated at the current auth revision.
    fn current_user(&self, principal: Principal<'_>) -> Result<&User, Status> {
        if principal.auth_revision == 0 {
            return Err(Status::UserEmpty);
        }
        if principal.auth_revision < self.revision {
            return Err(Status::AuthOldRevision);
        }
        self.users.get(principal.user).ok_or(Status::PermissionDenied)
    }
}

impl Default for Auth {
    fn default() -> Auth {
        Auth::new()
    }
}

impl User {
    fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }

    /// Derives the user's rights from the roles. The role `root` need not exist, and has no permissions of its own.
    fn refresh_rights(&mut self, roles: &BTreeMap<String, Vec<Permission>>) {
        let permissions = self.roles.iter().filter_map(|role| roles.get(role)).flatten();
        self.rights = Rights::of(permissions);
    }
}

#[cfg(test)]
mod tests;

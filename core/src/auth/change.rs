//! Changes of users and roles. The checks are in etcd's order.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::usage::Subject;
use super::{Auth, AuthChange, Permission, ROOT, Secret, User, rights};
use crate::status::Status;

/// The effect of a change on tokens, which are not replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthEvent {
    None,
    /// The tokens of this user are invalid.
    UserRevoked(String),
    /// All tokens are invalid.
    Disabled,
    Login {
        user: String,
        token: Secret,
    },
}

impl Auth {
    /// Applies a change that `check_admin` has allowed. If it is refused, nothing changes. Errors: the client's fault.
    pub fn apply(&mut self, change: AuthChange) -> Result<AuthEvent, Status> {
        let subject = Subject::of(&change);
        self.allocated_bytes -= self.bytes_of(&subject);
        let result = self.apply_uncounted(change);
        self.allocated_bytes += self.bytes_of(&subject);
        result
    }

    fn apply_uncounted(&mut self, change: AuthChange) -> Result<AuthEvent, Status> {
        match change {
            AuthChange::Enable => self.enable()?,
            AuthChange::Disable => return Ok(self.disable()),
            AuthChange::UserAdd { name, password_hash, no_password } => {
                self.add_user(name, password_hash, no_password)?;
            }
            AuthChange::UserDelete { name } => {
                self.delete_user(&name)?;
                return Ok(AuthEvent::UserRevoked(name));
            }
            AuthChange::UserChangePassword { name, password_hash } => {
                let user = self.users.get_mut(&name).ok_or(Status::UserNotFound)?;
                user.password_hash = if user.no_password { Secret::default() } else { own(&password_hash) };
                self.revision += 1;
                return Ok(AuthEvent::UserRevoked(name));
            }
            AuthChange::UserGrantRole { name, role } => self.grant_role(&name, role)?,
            AuthChange::UserRevokeRole { name, role } => self.revoke_role(&name, &role)?,
            AuthChange::RoleAdd { role } => self.add_role(role)?,
            AuthChange::RoleDelete { role } => self.delete_role(&role)?,
            AuthChange::RoleGrantPermission { role, permission } => self.grant(&role, permission)?,
            AuthChange::RoleRevokePermission { role, key, range_end } => {
                self.revoke(&role, &key, &range_end)?;
            }
        }
        Ok(AuthEvent::None)
    }

    /// Enables auth. As in etcd, the auth revision does not change, since no permission does.
    fn enable(&mut self) -> Result<(), Status> {
        if self.is_enabled {
            return Ok(());
        }
        let root = self.users.get(ROOT).ok_or(Status::RootUserNotExist)?;
        if !root.is_root() {
            return Err(Status::RootRoleNotExist);
        }
        self.is_enabled = true;
        Ok(())
    }

    fn disable(&mut self) -> AuthEvent {
        if !self.is_enabled {
            return AuthEvent::None;
        }
        self.is_enabled = false;
        self.revision += 1;
        AuthEvent::Disabled
    }

    fn add_user(&mut self, name: String, password_hash: Secret, no_password: bool) -> Result<(), Status> {
        if name.is_empty() {
            return Err(Status::UserEmpty);
        }
        if self.users.contains_key(&name) {
            return Err(Status::UserAlreadyExist);
        }
        let password_hash = if no_password { Secret::default() } else { own(&password_hash) };
        self.users.insert(name, User { password_hash, no_password, ..User::default() });
        self.revision += 1;
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), Status> {
        if self.is_enabled && name == ROOT {
            return Err(Status::InvalidAuthMgmt);
        }
        self.users.remove(name).ok_or(Status::UserNotFound)?;
        self.revision += 1;
        Ok(())
    }

    /// As in etcd, granting a role twice is no change, and the role `root` need not exist.
    fn grant_role(&mut self, name: &str, role: String) -> Result<(), Status> {
        let user = self.users.get_mut(name).ok_or(Status::UserNotFound)?;
        if role != ROOT && !self.roles.contains_key(&role) {
            return Err(Status::RoleNotFound);
        }
        let permissions = self.roles.get(&role);
        if user.roles.insert(role) {
            permissions.into_iter().flatten().for_each(|permission| user.rights.add(permission));
            self.revision += 1;
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Status> {
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(Status::InvalidAuthMgmt);
        }
        let user = self.users.get_mut(name).ok_or(Status::UserNotFound)?;
        if !user.roles.remove(role) {
            return Err(Status::RoleNotGranted);
        }
        user.refresh_rights(&self.roles);
        self.revision += 1;
        Ok(())
    }

    fn add_role(&mut self, role: String) -> Result<(), Status> {
        if role.is_empty() {
            return Err(Status::RoleEmpty);
        }
        if self.roles.contains_key(&role) {
            return Err(Status::RoleAlreadyExist);
        }
        self.roles.insert(role, Vec::new());
        self.revision += 1;
        Ok(())
    }

    /// Removes a role, also from all users.
    fn delete_role(&mut self, role: &str) -> Result<(), Status> {
        if self.is_enabled && role == ROOT {
            return Err(Status::InvalidAuthMgmt);
        }
        self.roles.remove(role).ok_or(Status::RoleNotFound)?;
        for user in self.users.values_mut() {
            if user.roles.remove(role) {
                user.refresh_rights(&self.roles);
            }
        }
        self.revision += 1;
        Ok(())
    }

    /// Adds a permission to a role, or changes an existing one. As in etcd, only the first permission with the same key
    /// is compared: if a role has several with this key, the others are duplicated instead of changed.
    fn grant(&mut self, role: &str, permission: Option<Permission>) -> Result<(), Status> {
        let permission = permission.ok_or(Status::PermissionNotGiven)?;
        if !rights::is_legal(&permission) {
            return Err(Status::InvalidAuthMgmt);
        }
        let permissions = self.roles.get_mut(role).ok_or(Status::RoleNotFound)?;
        let first = permissions.partition_point(|existing| existing.key < permission.key);
        match permissions.get_mut(first) {
            Some(existing)
                if existing.key == permission.key && existing.range_end == permission.range_end =>
            {
                existing.kind = permission.kind;
                self.refresh_holders(role);
            }
            _ => {
                let end = permissions.partition_point(|existing| existing.key <= permission.key);
                // Copied, since slices would keep the whole log entry in memory.
                let (key, range_end) = (copy(&permission.key), copy(&permission.range_end));
                let permission = Permission { key, range_end, ..permission };
                let holders = self.users.values_mut().filter(|user| user.roles.contains(role));
                holders.for_each(|user| user.rights.add(&permission));
                permissions.insert(end, permission);
            }
        }
        self.revision += 1;
        Ok(())
    }

    fn revoke(&mut self, role: &str, key: &Bytes, range_end: &Bytes) -> Result<(), Status> {
        let permissions = self.roles.get_mut(role).ok_or(Status::RoleNotFound)?;
        let before = permissions.len();
        permissions.retain(|existing| existing.key != key || existing.range_end != range_end);
        if permissions.len() == before {
            return Err(Status::PermissionNotGranted);
        }
        self.refresh_holders(role);
        self.revision += 1;
        Ok(())
    }

    /// Updates the users with this role after its permissions have changed.
    fn refresh_holders(&mut self, role: &str) {
        for user in self.users.values_mut().filter(|user| user.roles.contains(role)) {
            user.refresh_rights(&self.roles);
        }
    }

    /// Adds a user from a checkpoint, after its roles.
    pub(super) fn restore_user(
        &mut self,
        name: String,
        password_hash: Secret,
        no_password: bool,
        roles: BTreeSet<String>,
    ) {
        let mut user = User { password_hash, no_password, roles, ..User::default() };
        user.refresh_rights(&self.roles);
        self.users.insert(name, user);
    }
}

fn copy(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// A copy in its own allocation.
fn own(secret: &Secret) -> Secret {
    Secret(copy(&secret.0))
}

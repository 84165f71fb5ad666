//! Users and roles in a backup.

use std::collections::BTreeSet;

use super::{Auth, Permission, Principal, Rights, Secret, User};
use crate::status::Status;

/// Users, roles and auth settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthBackup {
    pub is_enabled: bool,
    /// At least 1.
    pub revision: u64,
    /// Ascending by name.
    pub users: Vec<UserBackup>,
    /// Ascending by name.
    pub roles: Vec<(String, Vec<Permission>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserBackup {
    pub name: String,
    /// Empty: no password matches.
    pub password_hash: Secret,
    pub no_password: bool,
    pub roles: BTreeSet<String>,
}

impl Auth {
    /// Copies everything except for derived data.
    pub fn backup(&self) -> AuthBackup {
        let users = self.users.iter().map(|(name, user)| UserBackup {
            name: name.clone(),
            password_hash: user.password_hash.clone(),
            no_password: user.no_password,
            roles: user.roles.clone(),
        });
        AuthBackup {
            is_enabled: self.is_enabled,
            revision: self.revision,
            users: users.collect(),
            roles: self.roles.iter().map(|(role, granted)| (role.clone(), granted.clone())).collect(),
        }
    }

    /// Restores users and roles. If a name occurs twice, the last one counts.
    pub fn restore(backup: AuthBackup) -> Auth {
        let revision = backup.revision.max(1);
        let mut auth = Auth { is_enabled: backup.is_enabled, revision, ..Auth::new() };
        for (role, mut permissions) in backup.roles {
            // Permissions with the same key keep their order, because a grant changes only the first of them.
            permissions.sort_by(|a, b| a.key.cmp(&b.key));
            auth.roles.insert(role, permissions);
        }
        for UserBackup { name, password_hash, no_password, roles } in backup.users {
            auth.restore_user(name, password_hash, no_password, roles);
        }
        auth.counted()
    }

    /// A copy with only the user `name`, whose permissions without a key start at the first key. `None`: the user has
    /// no such permission.
    ///
    /// Earlier releases read these permissions in this way, and a log entry must have the same result in all releases.
    /// Otherwise acknowledged writes would vanish in a replay, and members would diverge during an upgrade. So entries
    /// are applied with these rights, and the member that proposes an entry checks the exact ones (`is_widened`).
    pub(crate) fn widened(&self, name: &str) -> Option<Auth> {
        let user = self.users.get(name).filter(|user| user.rights.has_keyless)?;
        let permissions = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let user =
            User { roles: user.roles.clone(), rights: Rights::widened(permissions), ..User::default() };
        let users = [(name.to_owned(), user)].into();
        Some(Auth { is_enabled: self.is_enabled, revision: self.revision, users, ..Auth::new() })
    }

    /// Whether an entry of this user would be applied with `widened` rights.
    /// Errors: `AuthOldRevision` if that is unknown, because this member has not reached the auth revision of the
    /// token.
    pub(crate) fn is_widened(&self, principal: Principal<'_>) -> Result<bool, Status> {
        if principal.auth_revision > self.revision
            && self.roles.values().any(|granted| begins_keyless(granted))
        {
            return Err(Status::AuthOldRevision);
        }
        Ok(self.users.get(principal.user).is_some_and(|user| user.rights.has_keyless))
    }
}

/// Whether one of the permissions, which are sorted by key, has no key.
fn begins_keyless(permissions: &[Permission]) -> bool {
    permissions.first().is_some_and(|permission| permission.key.is_empty())
}

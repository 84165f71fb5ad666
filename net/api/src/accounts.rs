//! Users and roles as messages, with the hashes of their passwords.

use holdfast_core::internal::auth::{AuthBackup, UserBackup};
use holdfast_core::request::{Permission, Secret};

use crate::convert;
use crate::proto::authpb;
use crate::proto::holdfast::v1::Accounts;

pub fn message(auth: &AuthBackup) -> Accounts {
    Accounts {
        enabled: auth.is_enabled,
        revision: auth.revision,
        users: auth.users.iter().map(user_message).collect(),
        roles: auth.roles.iter().map(|(name, permissions)| role_message(name, permissions)).collect(),
    }
}

/// `None`: a name is not UTF-8.
pub fn read(accounts: Accounts) -> Option<AuthBackup> {
    Some(AuthBackup {
        is_enabled: accounts.enabled,
        revision: accounts.revision,
        users: accounts.users.into_iter().map(user).collect::<Option<_>>()?,
        roles: accounts.roles.into_iter().map(role).collect::<Option<_>>()?,
    })
}

pub fn user_message(user: &UserBackup) -> authpb::User {
    authpb::User {
        name: user.name.clone().into(),
        password: user.password_hash.0.clone(),
        roles: user.roles.iter().cloned().collect(),
        options: Some(authpb::UserAddOptions { no_password: user.no_password }),
    }
}

pub fn user(user: authpb::User) -> Option<UserBackup> {
    Some(UserBackup {
        name: String::from_utf8(user.name.to_vec()).ok()?,
        password_hash: Secret(user.password),
        no_password: user.options.is_some_and(|options| options.no_password),
        roles: user.roles.into_iter().collect(),
    })
}

pub fn role_message(name: &str, permissions: &[Permission]) -> authpb::Role {
    let key_permission = permissions.iter().cloned().map(convert::permission_message).collect();
    authpb::Role { name: name.to_owned().into(), key_permission }
}

pub fn role(role: authpb::Role) -> Option<(String, Vec<Permission>)> {
    let permissions = role.key_permission.into_iter().map(convert::permission).collect();
    Some((String::from_utf8(role.name.to_vec()).ok()?, permissions))
}

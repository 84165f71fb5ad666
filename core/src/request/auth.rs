//! Requests for users and roles, and the credentials of clients.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoded;

pub use crate::auth::{Permission, PermissionKind, Secret, UserIdentity};

/// The credentials that the connection or the metadata of a request contains. Ignored while auth is off. If there are
/// several, the program passes a token rather than a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Credentials {
    /// The client has sent none.
    #[default]
    None,
    /// A simple token as the client sent it, without the prefix `Bearer `.
    Token(Secret),
    /// The common name of a verified client certificate.
    Certificate(String),
    /// The user and auth revision in a signed token (JWT) that the program has verified.
    Signed { user: String, auth_revision: u64 },
}

/// The requests of etcd's Auth service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum AuthRequest {
    /// Turn authentication on.
    Enable,
    /// Turn authentication off.
    Disable,
    /// Whether authentication is on.
    Status,
    /// Log in, and receive a token.
    Authenticate { name: String, password: Secret },
    /// Add a user. With `no_password`, only a certificate identifies it.
    UserAdd { name: String, password: Secret, no_password: bool },
    /// The roles of a user.
    UserGet { name: String },
    /// The names of all users.
    UserList,
    /// Delete a user.
    UserDelete { name: String },
    /// Replace the password of a user.
    UserChangePassword { name: String, password: Secret },
    /// Give a role to a user.
    UserGrantRole { name: String, role: String },
    /// Take a role from a user.
    UserRevokeRole { name: String, role: String },
    /// Add a role without permissions.
    RoleAdd { role: String },
    /// The permissions of a role.
    RoleGet { role: String },
    /// The names of all roles.
    RoleList,
    /// Delete a role, and take it from all users.
    RoleDelete { role: String },
    /// Let a role read or write a range of keys.
    RoleGrantPermission { role: String, permission: Option<Permission> },
    /// Take the permission for exactly this range from a role.
    RoleRevokePermission {
        role: String,
        #[serde(with = "encoded")]
        key: Bytes,
        #[serde(with = "encoded")]
        range_end: Bytes,
    },
}

/// Longest password that bcrypt accepts, in bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

/// Precedes a hash in the place of a password. No password begins like this: it would be too long, and not UTF-8.
const HASH_MARK: [u8; PASSWORD_BYTES_MAX] = [0xff; PASSWORD_BYTES_MAX];

impl AuthRequest {
    /// A request that replaces the password of a user with one of which the client has only the bcrypt hash.
    pub fn user_change_password_hash(name: String, hash: &[u8]) -> AuthRequest {
        AuthRequest::UserChangePassword { name, password: Secret::new([&HASH_MARK, hash].concat()) }
    }
}

/// The hash that `AuthRequest::user_change_password_hash` has put in the place of a password.
pub(crate) fn given_hash(password: &Secret) -> Option<Secret> {
    let hash = password.0.strip_prefix(&HASH_MARK).filter(|hash| !hash.is_empty())?;
    Some(Secret::new(hash.to_vec()))
}

/// The response to an `AuthRequest`, without the header.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum AuthResponse {
    /// The change was made.
    Done,
    /// Whether authentication is on, and the current auth revision.
    Status { is_enabled: bool, auth_revision: u64 },
    /// The new token of a user, and the auth revision at which the password was checked.
    Token { token: Secret, auth_revision: u64 },
    /// The roles of a user, sorted.
    User { roles: Vec<String> },
    /// Sorted.
    Users(Vec<String>),
    /// The permissions of a role.
    Role { permissions: Vec<Permission> },
    /// Sorted.
    Roles(Vec<String>),
}

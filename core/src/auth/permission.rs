//! Users, secrets and permissions, as requests, log entries and checkpoints contain them.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::encoded;

/// A password, its hash, or a token. Debug output hides it.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Secret(#[serde(with = "encoded")] pub Bytes);

impl Secret {
    pub fn new(text: impl Into<Bytes>) -> Secret {
        Secret(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "(empty)" } else { "(secret)" })
    }
}

/// The authenticated user of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserIdentity {
    pub user: String,
    /// The auth revision in a signed token. `None`: the revision at which the request is checked.
    pub auth_revision: Option<u64>,
}

/// What a permission allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermissionKind {
    #[default]
    Read,
    Write,
    ReadWrite,
    /// Allows nothing.
    Unknown(i32),
}

impl From<i32> for PermissionKind {
    fn from(number: i32) -> PermissionKind {
        match number {
            0 => PermissionKind::Read,
            1 => PermissionKind::Write,
            2 => PermissionKind::ReadWrite,
            n => PermissionKind::Unknown(n),
        }
    }
}

impl From<PermissionKind> for i32 {
    fn from(kind: PermissionKind) -> i32 {
        match kind {
            PermissionKind::Read => 0,
            PermissionKind::Write => 1,
            PermissionKind::ReadWrite => 2,
            PermissionKind::Unknown(n) => n,
        }
    }
}

/// A permission for a range of keys. `KeyRange::new` describes `key` and `range_end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    pub kind: PermissionKind,
    #[serde(with = "encoded")]
    pub key: Bytes,
    #[serde(with = "encoded")]
    pub range_end: Bytes,
}

/// Encodes a permission, also for checkpoints.
pub fn encode_permission(e: &mut Encoder<'_>, permission: &Permission) {
    e.i32(permission.kind.into()).bytes(&permission.key).bytes(&permission.range_end);
}

/// Decodes what `encode_permission` wrote.
pub fn decode_permission(d: &mut Decoder) -> Result<Permission, DecodeError> {
    let kind = PermissionKind::from(d.i32()?);
    Ok(Permission { kind, key: d.bytes()?, range_end: d.bytes()? })
}

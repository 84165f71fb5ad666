//! Users, roles and permissions, and what they allow for one key.
//!
//! etcd writes each of these requests to its log, so the page does not repeat them by itself.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_client::keys::prefix_end;
use holdfast_core::Status as Refusal;
use holdfast_core::base::KeyRange;
use holdfast_core::internal::auth::{
    Auth, AuthBackup, Permission, PermissionKind, Right, UserBackup, UserIdentity,
};
use serde_json::{Value, json};

use super::text::escaped;
use super::{Answer, Console, REQUESTS_AT_ONCE};

/// Number of users, of roles, and of the permissions of a role, that are listed.
const LISTED_MAX: usize = 200;

pub async fn all(console: &Console) -> Answer {
    let user_names = console.client().user_list(pb::AuthUserListRequest {}).await?.users;
    let role_names = console.client().role_list(pb::AuthRoleListRequest {}).await?.roles;
    let users = stream::iter(&user_names).take(LISTED_MAX).map(async |user| -> Answer {
        let roles = roles_of(console, user).await?.into_iter().map(|role| escaped(role.as_bytes()));
        Ok(json!({ "name": escaped(user.as_bytes()), "roles": Value::from_iter(roles) }))
    });
    let roles = stream::iter(&role_names).take(LISTED_MAX).map(async |role| -> Answer {
        let permissions = permissions_of(console, role).await?;
        let listed = Value::from_iter(permissions.iter().take(LISTED_MAX).map(describe));
        Ok(json!({ "name": escaped(role.as_bytes()), "permissions": listed, "count": permissions.len() }))
    });
    Ok(json!({
        "is_enabled": is_enabled(console).await?,
        "users": users.buffered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?,
        "roles": roles.buffered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?,
        "user_count": user_names.len(),
        "role_count": role_names.len(),
    }))
}

/// The roles that let a user read a key, and those that let the user write it.
pub async fn rights(console: &Console, user: &[u8], key: &[u8]) -> Answer {
    let mut roles = Vec::new();
    for role in roles_of(console, &String::from_utf8_lossy(user)).await? {
        let permissions = permissions_of(console, &role).await?;
        roles.push((role, permissions));
    }
    let granting = |right| {
        let roles = roles.iter().filter(|role| grants(role, key, right));
        Value::from_iter(roles.map(|(name, _)| escaped(name.as_bytes())))
    };
    Ok(json!({
        "is_enabled": is_enabled(console).await?,
        "read": granting(Right::Read),
        "write": granting(Right::Write),
    }))
}

/// Asks the code of the server about a user who has only this role.
fn grants(role: &(String, Vec<Permission>), key: &[u8], right: Right) -> bool {
    let identity = UserIdentity { user: "user".to_owned(), auth_revision: None };
    let user =
        UserBackup { name: identity.user.clone(), roles: [role.0.clone()].into(), ..UserBackup::default() };
    let auth = Auth::restore(AuthBackup {
        is_enabled: true,
        revision: 1,
        users: vec![user],
        roles: vec![role.clone()],
    });
    auth.check(auth.principal(Some(&identity)), &KeyRange::single(Bytes::copy_from_slice(key)), right).is_ok()
}

async fn is_enabled(console: &Console) -> Result<bool, CallError> {
    match console.client().auth_status(pb::AuthStatusRequest {}).await {
        Err(error) if error.is(Refusal::PermissionDenied) => Ok(true),
        response => Ok(response?.enabled),
    }
}

async fn roles_of(console: &Console, user: &str) -> Result<Vec<String>, CallError> {
    Ok(console.client().user_get(pb::AuthUserGetRequest { name: user.to_owned() }).await?.roles)
}

async fn permissions_of(console: &Console, role: &str) -> Result<Vec<Permission>, CallError> {
    let permissions = match console.client().role_get(pb::AuthRoleGetRequest { role: role.to_owned() }).await
    {
        // A user can have the role root although it was never added.
        Err(error) if error.is(Refusal::RoleNotFound) => Vec::new(),
        response => response?.perm,
    };
    Ok(permissions
        .into_iter()
        .map(|it| Permission { kind: it.perm_type.into(), key: it.key, range_end: it.range_end })
        .collect())
}

fn describe(Permission { kind, key, range_end }: &Permission) -> Value {
    let right = match kind {
        PermissionKind::Read => "read",
        PermissionKind::Write => "write",
        PermissionKind::ReadWrite => "read and write",
        PermissionKind::Unknown(_) => "nothing",
    };
    let (scope, keys) = match (&key[..], &range_end[..]) {
        ([] | [0], [0]) => ("all keys", vec![]),
        (key, []) => ("the key", vec![key]),
        (key, [0]) => ("keys from", vec![key]),
        (key, end) if end == prefix_end(key) => ("the prefix", vec![key]),
        (key, end) => ("keys from", vec![key, end]),
    };
    json!({ "right": right, "scope": scope, "keys": Value::from_iter(keys.into_iter().map(escaped)) })
}

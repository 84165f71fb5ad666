//! Saved states of a cluster: keys, leases, roles and users.
//!
//! A state is loaded with ordinary requests for everything that differs. So connections stay open, watches see the
//! changes, and revisions continue to rise.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use holdfast_core::base::{Key, KeyValue, LeaseId};
use holdfast_core::internal::auth::ROOT;
use holdfast_core::request::{
    AuthRequest, AuthResponse, DeleteRangeRequest, LeaseGrantRequest, Permission, PutRequest, RangeRequest,
    Request, RequestOp, Response, TxnRequest,
};
use holdfast_net::core_handle::CoreHandle;

use super::error::ActionError;

/// Bytes of keys and values after which a transaction is sent. It is below the smallest usual `--max-request-bytes`.
const TXN_BYTES: usize = 256 << 10;

/// Everything that clients have stored. The default is the state of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    keys: BTreeMap<Key, KeyValue>,
    /// The TTL that each lease was granted, in seconds.
    leases: BTreeMap<LeaseId, i64>,
    roles: BTreeMap<String, Vec<Permission>>,
    /// The roles of each user. Passwords cannot be read.
    users: BTreeMap<String, Vec<String>>,
    is_auth_enabled: bool,
}

impl Saved {
    /// Reads the current state from a member.
    pub async fn read(member: &CoreHandle) -> Result<Saved, ActionError> {
        let everything = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
        let Response::Range(range) = call(member, Request::Range(everything)).await? else {
            return Err(ActionError::OtherResponse);
        };
        let Response::LeaseLeases { ids, .. } = call(member, Request::LeaseLeases).await? else {
            return Err(ActionError::OtherResponse);
        };
        let leases = ids.into_iter().map(|id| call(member, Request::LeaseTimeToLive { id, keys: false }));
        let leases = try_join_all(leases).await?.into_iter().filter_map(|response| match response {
            Response::LeaseTimeToLive { id, ttl, granted_ttl, .. } if ttl > 0 => Some((id, granted_ttl)),
            _ => None,
        });
        let mut saved = Saved {
            keys: range.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect(),
            leases: leases.collect(),
            ..Saved::default()
        };
        if let AuthResponse::Status { is_enabled, .. } = auth(member, AuthRequest::Status).await? {
            saved.is_auth_enabled = is_enabled;
        }
        if let AuthResponse::Roles(roles) = auth(member, AuthRequest::RoleList).await? {
            for role in roles {
                let request = AuthRequest::RoleGet { role: role.clone() };
                if let AuthResponse::Role { permissions } = auth(member, request).await? {
                    saved.roles.insert(role, permissions);
                }
            }
        }
        if let AuthResponse::Users(users) = auth(member, AuthRequest::UserList).await? {
            for name in users {
                if let AuthResponse::User { roles } =
                    auth(member, AuthRequest::UserGet { name: name.clone() }).await?
                {
                    saved.users.insert(name, roles);
                }
            }
        }
        Ok(saved)
    }

    /// Describes the contents.
    pub fn describe(&self) -> String {
        format!("{} keys, {} leases, {} users", self.keys.len(), self.leases.len(), self.users.len())
    }

    /// Changes the state of the cluster to this one. `ops_max`: limit of the operations in a transaction.
    /// Errors: a user was deleted since, or a request was refused.
    pub async fn load(&self, member: &CoreHandle, ops_max: usize) -> Result<(), ActionError> {
        let current = Saved::read(member).await?;
        if let Some(user) = self.users.keys().find(|user| !current.users.contains_key(*user)) {
            return Err(ActionError::UserDeleted(user.clone()));
        }
        self.load_leases(&current, member).await?;
        self.load_keys(&current, member, ops_max).await?;
        for request in self.auth_requests(&current) {
            auth(member, request).await?;
        }
        Ok(())
    }

    /// Ends other leases, and gives those of this state their full TTL.
    async fn load_leases(&self, current: &Saved, member: &CoreHandle) -> Result<(), ActionError> {
        let others = current.leases.keys().filter(|id| !self.has_lease_of(current, **id));
        // A lease that has just expired need not be revoked.
        join_all(others.map(|id| member.call_as_root(Request::LeaseRevoke { id: *id }))).await;
        let restored = self.leases.iter().map(|(id, ttl)| {
            if self.has_lease_of(current, *id) {
                Request::LeaseKeepAlive { id: *id }
            } else {
                Request::LeaseGrant(LeaseGrantRequest { id: *id, ttl: *ttl })
            }
        });
        try_join_all(restored.map(|request| call(member, request))).await.map(drop)
    }

    /// Whether a lease is the same in this state and the current one.
    fn has_lease_of(&self, current: &Saved, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|ttl| current.leases.get(&id) == Some(ttl))
    }

    async fn load_keys(
        &self,
        current: &Saved,
        member: &CoreHandle,
        ops_max: usize,
    ) -> Result<(), ActionError> {
        // The keys of revoked leases are gone.
        let is_left = |kv: &&KeyValue| kv.lease == LeaseId(0) || self.has_lease_of(current, kv.lease);
        let left: BTreeMap<&Key, &KeyValue> =
            current.keys.values().filter(is_left).map(|kv| (&kv.key, kv)).collect();
        let deleted = left.keys().filter(|key| !self.keys.contains_key(**key)).map(|key| {
            RequestOp::DeleteRange(DeleteRangeRequest {
                key: Bytes::copy_from_slice(key),
                ..DeleteRangeRequest::default()
            })
        });
        let is_changed = |kv: &&KeyValue| {
            left.get(&kv.key).is_none_or(|now| (&now.value, now.lease) != (&kv.value, kv.lease))
        };
        // The lease of a key may have expired while the state was read.
        let is_restored = |kv: &&KeyValue| kv.lease == LeaseId(0) || self.leases.contains_key(&kv.lease);
        let put = self.keys.values().filter(is_restored).filter(is_changed).map(|kv| {
            let key = Bytes::copy_from_slice(&kv.key);
            let value = kv.value.clone();
            RequestOp::Put(PutRequest { key, value, lease: kv.lease, ..PutRequest::default() })
        });
        let requests = transactions(deleted.chain(put), ops_max);
        try_join_all(requests.into_iter().map(|request| call(member, request))).await.map(drop)
    }

    /// The requests that change roles, users and authentication.
    fn auth_requests(&self, current: &Saved) -> Vec<AuthRequest> {
        let mut requests = Vec::new();
        if (&self.users, &self.roles, self.is_auth_enabled)
            == (&current.users, &current.roles, current.is_auth_enabled)
        {
            return requests;
        }
        // Neither the user nor the role `root` can be deleted before.
        if current.is_auth_enabled {
            requests.push(AuthRequest::Disable);
        }
        let deleted = current.users.keys().filter(|name| !self.users.contains_key(*name));
        requests.extend(deleted.map(|name| AuthRequest::UserDelete { name: name.clone() }));
        let changed = |role: &&String| self.roles.get(*role) != current.roles.get(*role);
        let deleted = current.roles.keys().filter(changed);
        requests.extend(deleted.map(|role| AuthRequest::RoleDelete { role: role.clone() }));
        for role in self.roles.keys().filter(changed) {
            requests.push(AuthRequest::RoleAdd { role: role.clone() });
            // The role `root` has all permissions, which cannot be granted.
            let granted = self.roles[role].iter().filter(|_| role != ROOT);
            requests.extend(granted.map(|permission| {
                let permission = Some(permission.clone());
                AuthRequest::RoleGrantPermission { role: role.clone(), permission }
            }));
        }
        for (name, roles) in &self.users {
            // Users have lost the roles that were deleted.
            let has = |role: &&String| current.users[name].contains(role) && !changed(role);
            let granted = roles.iter().filter(|role| !has(role));
            requests.extend(
                granted.map(|role| AuthRequest::UserGrantRole { name: name.clone(), role: role.clone() }),
            );
            let revoked = current.users[name].iter().filter(|role| !roles.contains(role) && !changed(role));
            requests.extend(
                revoked.map(|role| AuthRequest::UserRevokeRole { name: name.clone(), role: role.clone() }),
            );
        }
        if self.is_auth_enabled {
            requests.push(AuthRequest::Enable);
        }
        requests
    }
}

/// Combines operations to requests of a limited size.
fn transactions(ops: impl Iterator<Item = RequestOp>, ops_max: usize) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut success = Vec::new();
    let mut bytes = 0;
    for op in ops {
        if let RequestOp::Put(put) = &op {
            // A value may be as large as a request can be. It then needs one of its own.
            if put.value.len() > TXN_BYTES {
                requests.push(Request::Put(put.clone()));
                continue;
            }
            bytes += put.key.len() + put.value.len();
        }
        success.push(op);
        if success.len() == ops_max || bytes > TXN_BYTES {
            requests.push(Request::Txn(TxnRequest {
                success: std::mem::take(&mut success),
                ..TxnRequest::default()
            }));
            bytes = 0;
        }
    }
    if !success.is_empty() {
        requests.push(Request::Txn(TxnRequest { success, ..TxnRequest::default() }));
    }
    requests
}

async fn auth(member: &CoreHandle, request: AuthRequest) -> Result<AuthResponse, ActionError> {
    match call(member, Request::Auth(request)).await? {
        Response::Auth { answer, .. } => Ok(answer),
        _ => Err(ActionError::OtherResponse),
    }
}

async fn call(member: &CoreHandle, request: Request) -> Result<Response, ActionError> {
    Ok(member.call_as_root(request).await?)
}

//! Short forms of requests.

use bytes::Bytes;
use holdfast_core::base::LeaseId;
use holdfast_core::boundary::WatchCreate;
use holdfast_core::request::{
    AuthRequest, CompactRequest, DeleteRangeRequest, LeaseGrantRequest, Permission, PermissionKind,
    PutRequest, RangeRequest, Request, RequestOp, Secret, TxnRequest,
};

/// The end of a range of all later keys.
pub const ALL: &str = "\0";

pub fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub fn put_op(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub fn put(key: &'static str, value: &'static str) -> Request {
    Request::Put(put_op(key, value))
}

/// A put that attaches the key to a lease.
pub fn put_with(key: &'static str, lease: i64) -> Request {
    Request::Put(PutRequest { lease: LeaseId(lease), ..put_op(key, "leased") })
}

pub fn range_op(key: &'static str) -> RangeRequest {
    RangeRequest { key: bytes(key), ..RangeRequest::default() }
}

pub fn range(key: &'static str) -> Request {
    Request::Range(range_op(key))
}

/// A read that the member answers from its own state.
pub fn local_range(key: &'static str) -> Request {
    Request::Range(RangeRequest { serializable: true, ..range_op(key) })
}

pub fn range_at(key: &'static str, revision: i64) -> Request {
    Request::Range(RangeRequest { revision, ..range_op(key) })
}

pub fn delete(key: &'static str, range_end: &'static str) -> Request {
    Request::DeleteRange(DeleteRangeRequest { key: bytes(key), range_end: bytes(range_end), prev_kv: false })
}

/// A transaction without conditions.
pub fn txn(success: Vec<RequestOp>) -> Request {
    Request::Txn(TxnRequest { success, ..TxnRequest::default() })
}

pub fn compact(revision: i64) -> Request {
    Request::Compact(CompactRequest { revision, physical: false })
}

pub fn grant(id: i64, ttl: i64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(id), ttl })
}

pub fn revoke(id: i64) -> Request {
    Request::LeaseRevoke { id: LeaseId(id) }
}

pub fn keep_alive(id: i64) -> Request {
    Request::LeaseKeepAlive { id: LeaseId(id) }
}

/// A request for the remaining TTL of a lease and its keys.
pub fn time_to_live(id: i64) -> Request {
    Request::LeaseTimeToLive { id: LeaseId(id), keys: true }
}

/// A watch of a range of keys.
pub fn watch(key: &'static str, range_end: &'static str) -> WatchCreate {
    WatchCreate { key: bytes(key), range_end: bytes(range_end), ..WatchCreate::default() }
}

pub fn login(name: &str, password: &'static str) -> Request {
    Request::Auth(AuthRequest::Authenticate { name: name.to_owned(), password: Secret::new(password) })
}

pub fn change_password(name: &str, password: &'static str) -> Request {
    Request::Auth(AuthRequest::UserChangePassword { name: name.to_owned(), password: Secret::new(password) })
}

/// A user whose password is equal to the name.
pub fn add_user(name: &'static str) -> Request {
    Request::Auth(AuthRequest::UserAdd {
        name: name.to_owned(),
        password: Secret::new(name),
        no_password: false,
    })
}

pub fn grant_role(name: &str, role: &str) -> Request {
    Request::Auth(AuthRequest::UserGrantRole { name: name.to_owned(), role: role.to_owned() })
}

pub fn permit(role: &str, key: &'static str, range_end: &'static str) -> Request {
    let key = bytes(key);
    let range_end = bytes(range_end);
    let permission = Permission { kind: PermissionKind::ReadWrite, key, range_end };
    Request::Auth(AuthRequest::RoleGrantPermission { role: role.to_owned(), permission: Some(permission) })
}

/// The requests that create the users of `ModelCluster::with_users`, and enable auth.
pub fn users() -> [Request; 8] {
    [
        add_user("root"),
        Request::Auth(AuthRequest::RoleAdd { role: "root".to_owned() }),
        grant_role("root", "root"),
        add_user("ann"),
        Request::Auth(AuthRequest::RoleAdd { role: "keys".to_owned() }),
        permit("keys", "a", "m"),
        grant_role("ann", "keys"),
        Request::Auth(AuthRequest::Enable),
    ]
}

//! The size of a write in etcd: that of its protobuf message, and its cost for the quota.
//!
//! Source: etcd 3.7.4 api/etcdserverpb/{rpc,raft_internal}.proto, server/storage/quota.go.

use holdfast_core::request::{
    AuthRequest, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest, PutRequest,
    RangeRequest, Request, RequestOp, SortOrder, SortTarget, TxnRequest,
};

/// One of the shortest ids that etcd gives a request.
const REQUEST_ID: i64 = 1 << 56;
/// It is as long as a bcrypt hash in base64.
const PASSWORD_HASH: [u8; 80] = [0; 80];

/// The length of the `InternalRaftRequest` of a user's request. `None`: no limit applies to this kind.
pub fn entry_bytes(request: &Request, user: &str, auth_revision: u64) -> Option<usize> {
    let header = EMPTY.number(1, REQUEST_ID).text(2, user).number(3, auth_revision.cast_signed());
    let (field, message) = match request {
        Request::Put(request) => (4, put(request)),
        Request::DeleteRange(request) => (5, delete(request)),
        Request::Txn(request) => (6, txn(request)),
        // All of these have numbers with tags of the same length.
        Request::Auth(request) => (1000, auth(request)),
        _ => return None,
    };
    Some(EMPTY.message(100, header).message(field, message).0)
}

/// The space that a request needs below the quota.
pub fn quota_bytes(request: &Request) -> u64 {
    fn of_put(put: &PutRequest) -> u64 {
        (256 + put.key.len() + put.value.len()) as u64
    }
    fn of_txn(txn: &TxnRequest) -> u64 {
        let of_op = |op: &RequestOp| match op {
            RequestOp::Put(put) => of_put(put),
            RequestOp::Txn(nested) => of_txn(nested),
            _ => 0,
        };
        u64::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
    }
    match request {
        Request::Put(put) => of_put(put),
        Request::Txn(txn) => of_txn(txn),
        Request::LeaseGrant(_) => 64,
        _ => 0,
    }
}

/// The length of a message. Each method adds the field with a number.
#[derive(Clone, Copy)]
struct Length(usize);

const EMPTY: Length = Length(0);

impl Length {
    /// A number that is written even if it is 0.
    fn present(self, field: i64, number: i64) -> Length {
        let varint = |number: i64| 1 + number.cast_unsigned().checked_ilog(128).unwrap_or(0) as usize;
        Length(self.0 + varint(8 * field) + varint(number))
    }

    fn number(self, field: i64, number: impl Into<i64>) -> Length {
        match number.into() {
            0 => self,
            number => self.present(field, number),
        }
    }

    fn message(self, field: i64, Length(bytes): Length) -> Length {
        Length(self.present(field, bytes as i64).0 + bytes)
    }

    fn text(self, field: i64, text: impl AsRef<[u8]>) -> Length {
        match text.as_ref().len() {
            0 => self,
            bytes => self.message(field, Length(bytes)),
        }
    }
}

fn put(put: &PutRequest) -> Length {
    let length = EMPTY.text(1, &put.key).text(2, &put.value).number(3, put.lease.0);
    length.number(4, put.prev_kv).number(5, put.ignore_value).number(6, put.ignore_lease)
}

fn delete(delete: &DeleteRangeRequest) -> Length {
    EMPTY.text(1, &delete.key).text(2, &delete.range_end).number(3, delete.prev_kv)
}

fn range(range: &RangeRequest) -> Length {
    EMPTY
        .text(1, &range.key)
        .text(2, &range.range_end)
        .number(3, range.limit)
        .number(4, range.revision)
        .number(5, range.sort_order != SortOrder::None)
        .number(6, range.sort_target != SortTarget::Key)
        .number(7, range.serializable)
        .number(8, range.keys_only)
        .number(9, range.count_only)
        .number(10, range.min_mod_revision)
        .number(11, range.max_mod_revision)
        .number(12, range.min_create_revision)
        .number(13, range.max_create_revision)
}

fn txn(request: &TxnRequest) -> Length {
    let op = |op: &RequestOp| match op {
        RequestOp::Unset => EMPTY,
        RequestOp::Range(request) => EMPTY.message(1, range(request)),
        RequestOp::Put(request) => EMPTY.message(2, put(request)),
        RequestOp::DeleteRange(request) => EMPTY.message(3, delete(request)),
        RequestOp::Txn(request) => EMPTY.message(4, txn(request)),
    };
    let ops = request.success.iter().chain(&request.failure).map(op);
    request.compare.iter().map(compare).chain(ops).fold(EMPTY, |length, item| length.message(1, item))
}

fn compare(compare: &Compare) -> Length {
    let length = EMPTY
        .number(1, compare.result != CompareResult::Equal)
        .number(2, compare.target != CompareTarget::Version)
        .text(3, &compare.key)
        .text(64, &compare.range_end);
    match &compare.union {
        CompareUnion::Unset => length,
        CompareUnion::Version(number) => length.present(4, *number),
        CompareUnion::Create(number) => length.present(5, *number),
        CompareUnion::Mod(number) => length.present(6, *number),
        CompareUnion::Value(value) => length.message(7, Length(value.len())),
        CompareUnion::Lease(number) => length.present(8, *number),
    }
}

fn auth(request: &AuthRequest) -> Length {
    match request {
        AuthRequest::UserAdd { name, no_password: true, .. } => {
            EMPTY.text(1, name).message(3, EMPTY.number(1, true))
        }
        AuthRequest::UserAdd { name, .. } => EMPTY.text(1, name).text(4, PASSWORD_HASH),
        AuthRequest::UserChangePassword { name, password } if password.0.is_empty() => EMPTY.text(1, name),
        AuthRequest::UserChangePassword { name, .. } => EMPTY.text(1, name).text(3, PASSWORD_HASH),
        AuthRequest::UserDelete { name } => EMPTY.text(1, name),
        AuthRequest::UserGrantRole { name, role } | AuthRequest::UserRevokeRole { name, role } => {
            EMPTY.text(1, name).text(2, role)
        }
        AuthRequest::RoleAdd { role }
        | AuthRequest::RoleDelete { role }
        | AuthRequest::RoleGrantPermission { role, permission: None } => EMPTY.text(1, role),
        AuthRequest::RoleGrantPermission { role, permission: Some(granted) } => {
            let permission =
                EMPTY.number(1, i32::from(granted.kind)).text(2, &granted.key).text(3, &granted.range_end);
            EMPTY.text(1, role).message(2, permission)
        }
        AuthRequest::RoleRevokePermission { role, key, range_end } => {
            EMPTY.text(1, role).text(2, key).text(3, range_end)
        }
        _ => EMPTY,
    }
}

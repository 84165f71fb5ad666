//! The requests and responses of clients, with the fields of etcd's v3 API.
//!
//! Enums keep unknown numbers, because etcd's behavior for them is part of its API.

mod auth;
mod backup;
mod concern;
mod response;

pub use auth::{AuthRequest, AuthResponse, Credentials, Permission, PermissionKind, Secret, UserIdentity};
pub(crate) use auth::{PASSWORD_BYTES_MAX, given_hash};
pub use backup::{Backup, HistoryChunk, HistoryRequest};
pub use concern::Concern;
pub use response::{
    DeleteRangeResponse, PutResponse, RangeResponse, Response, ResponseOp, StatusResponse, TxnResponse,
};

// A type alias would warn its users, but programs could not import variants through it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use crate::base::{Alarm, Header};
use crate::base::{LeaseId, MemberId};
use crate::changes::ChangesQuery;
use crate::encoded;
pub use crate::members::Member;

/// The sort order of a range's response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    /// Ascending by key if that is the target, and otherwise as `Ascend`.
    #[default]
    None,
    /// The lowest value first.
    Ascend,
    /// The highest value first.
    Descend,
    /// A number that etcd's API does not define.
    Unknown(i32),
}

impl From<i32> for SortOrder {
    fn from(number: i32) -> SortOrder {
        match number {
            0 => SortOrder::None,
            1 => SortOrder::Ascend,
            2 => SortOrder::Descend,
            n => SortOrder::Unknown(n),
        }
    }
}

/// The field that a range's response is sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The revision at which the key was created.
    Create,
    /// The revision of the last change.
    Mod,
    /// The value.
    Value,
    /// A number that etcd's API does not define.
    Unknown(i32),
}

impl From<i32> for SortTarget {
    fn from(number: i32) -> SortTarget {
        match number {
            0 => SortTarget::Key,
            1 => SortTarget::Version,
            2 => SortTarget::Create,
            3 => SortTarget::Mod,
            4 => SortTarget::Value,
            n => SortTarget::Unknown(n),
        }
    }
}

/// etcd's RangeRequest. `KeyRange::new` describes `key` and `range_end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// The first key of the range.
    #[serde(with = "encoded")]
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    #[serde(with = "encoded")]
    pub range_end: Bytes,
    /// The most keys to return; 0 for all.
    pub limit: i64,
    /// The revision to read at; 0 or less for the current one.
    pub revision: i64,
    /// The order of the keys.
    pub sort_order: SortOrder,
    /// What the keys are sorted by.
    pub sort_target: SortTarget,
    /// Read this member's state without asking the leader, so the result may be outdated.
    pub serializable: bool,
    /// Leave out the values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// Leave out keys whose last change is older; 0 for no bound.
    pub min_mod_revision: i64,
    /// Leave out keys whose last change is newer; 0 for no bound.
    pub max_mod_revision: i64,
    /// Leave out keys that were created earlier; 0 for no bound.
    pub min_create_revision: i64,
    /// Leave out keys that were created later; 0 for no bound.
    pub max_create_revision: i64,
}

/// A request to create or change a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    /// The key, which must not be empty.
    #[serde(with = "encoded")]
    pub key: Bytes,
    /// The new value.
    #[serde(with = "encoded")]
    pub value: Bytes,
    /// The lease with which the key ends; 0 for none.
    pub lease: LeaseId,
    /// Return the key as it was before.
    pub prev_kv: bool,
    /// Keep the value of the existing key.
    pub ignore_value: bool,
    /// Keep the lease of the existing key.
    pub ignore_lease: bool,
}

/// A request to delete the keys in a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRangeRequest {
    /// The first key of the range.
    #[serde(with = "encoded")]
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    #[serde(with = "encoded")]
    pub range_end: Bytes,
    /// Return the deleted keys.
    pub prev_kv: bool,
}

/// Maximum depth of nested txns below the outermost one. It limits every recursion over a txn. Deeper txns are refused
/// with `TooManyOps`. Each level takes at least one operation, so with the default of 128 operations, etcd's own limit
/// is reached first.
pub const TXN_DEPTH_MAX: u32 = 128;

/// A transaction: comparisons, and two lists of operations of which one is executed atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// The operations if all conditions hold.
    pub success: Vec<RequestOp>,
    /// The operations otherwise.
    pub failure: Vec<RequestOp>,
}

/// An operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestOp {
    /// A RequestOp without a request. Refused.
    Unset,
    /// Read keys. The range sees the earlier writes of its transaction.
    Range(RangeRequest),
    /// Create or change a key.
    Put(PutRequest),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest),
    /// A nested transaction.
    Txn(Box<TxnRequest>),
}

/// How the target of a key must relate to the given value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompareResult {
    /// The target equals the value.
    #[default]
    Equal,
    /// The target is greater.
    Greater,
    /// The target is less.
    Less,
    /// The target differs.
    NotEqual,
    /// A number that etcd's API does not define.
    Unknown(i32),
}

impl From<i32> for CompareResult {
    fn from(number: i32) -> CompareResult {
        match number {
            0 => CompareResult::Equal,
            1 => CompareResult::Greater,
            2 => CompareResult::Less,
            3 => CompareResult::NotEqual,
            n => CompareResult::Unknown(n),
        }
    }
}

/// The field of a key that is compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompareTarget {
    /// The version.
    #[default]
    Version,
    /// The revision at which the key was created.
    Create,
    /// The revision of the last change.
    Mod,
    /// The value.
    Value,
    /// The id of the lease.
    Lease,
    /// A number that etcd's API does not define.
    Unknown(i32),
}

impl From<i32> for CompareTarget {
    fn from(number: i32) -> CompareTarget {
        match number {
            0 => CompareTarget::Version,
            1 => CompareTarget::Create,
            2 => CompareTarget::Mod,
            3 => CompareTarget::Value,
            4 => CompareTarget::Lease,
            n => CompareTarget::Unknown(n),
        }
    }
}

/// The given value of a comparison. If it does not belong to the target, it counts as zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CompareUnion {
    /// The request contains no value.
    #[default]
    Unset,
    /// A version.
    Version(i64),
    /// A revision of creation.
    Create(i64),
    /// A revision of a change.
    Mod(i64),
    /// A value.
    Value(Bytes),
    /// The id of a lease.
    Lease(i64),
}

/// A condition of a transaction. It must hold for every key in its range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compare {
    /// The relation that must hold.
    pub result: CompareResult,
    /// The field that is compared.
    pub target: CompareTarget,
    /// The first key of the range.
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    pub range_end: Bytes,
    /// The value that the field is compared with.
    pub union: CompareUnion,
}

/// A request to remove the history before a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactRequest {
    /// The oldest revision that stays readable.
    pub revision: i64,
    /// Respond only when the old revisions are removed.
    pub physical: bool,
}

/// A request for a new lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrantRequest {
    /// 0: the server chooses the id.
    pub id: LeaseId,
    /// Seconds.
    pub ttl: i64,
}

/// A unary request of a client. (Watches are streams: see `StreamOp`.)
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Request {
    /// Read keys.
    Range(RangeRequest),
    /// Create or change a key.
    Put(PutRequest),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest),
    /// Execute a transaction.
    Txn(#[serde(with = "encoded")] TxnRequest),
    /// Remove old revisions.
    Compact(CompactRequest),
    /// Create a lease.
    LeaseGrant(LeaseGrantRequest),
    /// End a lease, and delete its keys.
    LeaseRevoke { id: LeaseId },
    /// Give a lease its whole TTL again.
    LeaseKeepAlive { id: LeaseId },
    /// The remaining time of a lease, and its keys if `keys` is set.
    LeaseTimeToLive { id: LeaseId, keys: bool },
    /// The ids of all leases.
    LeaseLeases,
    /// All members. Unless `linearizable` is set, the list may be outdated.
    MemberList { linearizable: bool },
    /// `unix_s`: the wall clock of the member that receives the request, in seconds. The id of the new member depends
    /// on it.
    MemberAdd { peer_urls: Vec<String>, is_learner: bool, unix_s: u64 },
    /// Remove a member for good.
    MemberRemove { id: MemberId },
    /// Change the peer URLs of a member.
    MemberUpdate { id: MemberId, peer_urls: Vec<String> },
    /// Make a learner a voter.
    MemberPromote { id: MemberId },
    /// The response is sent when `target` leads.
    MoveLeader { target: MemberId },
    /// This member is about to stop: if it leads, it transfers leadership to the voter with the longest connection.
    /// Only the program itself sends this. The response is the one to `MoveLeader`, and comes immediately if there is
    /// nothing to transfer.
    HandOver,
    /// The alarms of one kind, or all of them for `Alarm::None`.
    AlarmList { alarm: Alarm },
    /// Raise an alarm of a member if `activate` is set, and otherwise disarm it.
    AlarmSet { activate: bool, member: MemberId, alarm: Alarm },
    /// The state of this member.
    Status,
    /// A hash of this member's data.
    Hash,
    /// A hash of this member's keys up to a revision; 0 for the current one.
    HashKv { revision: i64 },
    /// Lower the reported size of the database to that of the data.
    Defragment,
    /// `version`: the target, as the client wrote it; empty for a cancellation.
    Downgrade { action: DowngradeAction, version: String },
    /// Everything except the key history, from this member's state, for a backup.
    Backup,
    /// A chunk of a backup's key history.
    BackupHistory(HistoryRequest),
    /// A question about the times and authors of changes.
    Changes(Box<ChangesQuery>),
    /// A request for users and roles.
    Auth(AuthRequest),
}

impl Request {
    /// Whether a learner serves the request. Others are refused with `NotSupportedForLearner`. Streams to a learner,
    /// including RangeStream, are refused in the crate `net`.
    /// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/util.go (isRPCSupportedForLearner).
    pub fn is_served_by_learner(&self) -> bool {
        match self {
            Request::Status | Request::Backup | Request::BackupHistory(_) => true,
            Request::Changes(query) => !query.is_linearizable(),
            Request::Range(range) => range.serializable,
            _ => false,
        }
    }
}

/// What a `Request::Downgrade` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DowngradeAction {
    /// Check whether the cluster can be downgraded to the version.
    Validate,
    /// Start the downgrade.
    Enable,
    /// End the current downgrade.
    Cancel,
}

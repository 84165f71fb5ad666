//! The responses that clients receive.

use bytes::Bytes;

use super::{AuthResponse, Backup, Concern, HistoryChunk};
use crate::base::{Alarm, Header, KeyValue, LeaseId, MemberId};
use crate::changes::ChangesAnswer;
use crate::cluster_version::ClusterVersion;
use crate::members::Member;

/// The keys that a range has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The revision and the term of the response.
    pub header: Header,
    /// The keys, up to the limit.
    pub kvs: Vec<KeyValue>,
    /// The limit has left out further keys.
    pub more: bool,
    /// The number of keys in the range, without regard to limit and filters.
    pub count: i64,
}

/// The result of a put.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutResponse {
    /// The revision and the term of the response.
    pub header: Header,
    /// The key before the put, if it existed and was requested.
    pub prev_kv: Option<KeyValue>,
}

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRangeResponse {
    /// The revision and the term of the response.
    pub header: Header,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted keys, if they were requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The result of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// The revision and the term of the response.
    pub header: Header,
    /// All conditions have held.
    pub succeeded: bool,
    /// A result for each operation that was executed.
    pub responses: Vec<ResponseOp>,
}

/// The result of an operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseOp {
    /// The keys that were read.
    Range(RangeResponse),
    /// The result of a put.
    Put(PutResponse),
    /// The result of a deletion.
    DeleteRange(DeleteRangeResponse),
    /// The result of a nested transaction.
    Txn(TxnResponse),
}

/// The state of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusResponse {
    /// The revision and the term of the response.
    pub header: Header,
    /// The largest size of the data since the last defragmentation.
    pub db_size_bytes: i64,
    /// The current size of the data.
    pub db_size_in_use_bytes: i64,
    /// The leader that the member follows; 0 if it knows none.
    pub leader: MemberId,
    /// The commit index, as in etcd.
    pub raft_index: u64,
    /// The applied index.
    pub raft_applied_index: u64,
    /// The member does not vote.
    pub is_learner: bool,
    /// Its quota; 0 if it has none.
    pub db_size_quota_bytes: i64,
    /// What needs attention.
    pub errors: Vec<Concern>,
    /// The state version that the member has applied.
    pub state_version: u32,
    /// The version at which the cluster operates.
    pub cluster_version: ClusterVersion,
    /// Target of the current downgrade.
    pub downgrade: Option<ClusterVersion>,
}

/// The response to the `Request` of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Response {
    /// The keys that were read.
    Range(RangeResponse),
    /// The key was written.
    Put(PutResponse),
    /// The keys were deleted.
    DeleteRange(DeleteRangeResponse),
    /// The transaction was executed.
    Txn(TxnResponse),
    /// The old revisions can no longer be read.
    Compact { header: Header },
    /// The new lease. `ttl` is in seconds, and may be higher than requested.
    LeaseGrant { header: Header, id: LeaseId, ttl: i64 },
    /// The lease and its keys are gone.
    LeaseRevoke { header: Header },
    /// `ttl`: 0 if there is no such lease.
    LeaseKeepAlive { header: Header, id: LeaseId, ttl: i64 },
    /// `ttl`: -1 if there is no such lease.
    LeaseTimeToLive { header: Header, id: LeaseId, ttl: i64, granted_ttl: i64, keys: Vec<Bytes> },
    /// The ids of all leases.
    LeaseLeases { header: Header, ids: Vec<LeaseId> },
    /// As in etcd, the headers of membership responses have no revision.
    MemberList { header: Header, members: Vec<Member> },
    /// `member`: the added member, boxed to keep `Response` small. `members`: all members after the change, ascending
    /// by id.
    MemberAdd { header: Header, member: Box<Member>, members: Vec<Member> },
    /// The members that remain.
    MemberRemove { header: Header, members: Vec<Member> },
    /// All members after the change.
    MemberUpdate { header: Header, members: Vec<Member> },
    /// All members after the promotion.
    MemberPromote { header: Header, members: Vec<Member> },
    /// Has no header, as in etcd.
    MoveLeader,
    /// The alarms that were listed, raised or disarmed. It also answers `Request::AlarmSet`.
    AlarmList { header: Header, alarms: Vec<(MemberId, Alarm)> },
    /// The state of this member.
    Status(StatusResponse),
    /// The hash of this member's data.
    Hash { header: Header, hash: u32 },
    /// The hash of the keys from `compact_revision` to `hash_revision`.
    HashKv { header: Header, hash: u32, compact_revision: i64, hash_revision: i64 },
    /// The size is that of the data again.
    Defragment,
    /// `version`: the cluster version.
    Downgrade { header: Header, version: ClusterVersion },
    /// Everything except for the key history.
    Backup { header: Header, backup: Box<Backup> },
    /// Has no header, since it belongs to the `Backup` response.
    BackupHistory(HistoryChunk),
    /// The answer to `Request::Changes`.
    Changes { header: Header, answer: Box<ChangesAnswer> },
    /// The result of a request for users and roles.
    Auth { header: Header, answer: AuthResponse },
}

/// The header of a response, borrowed as `$borrow` specifies. `None` for responses without a header.
macro_rules! header_of {
    ($response:expr, $($borrow:tt)+) => {
        match $response {
            Response::Range(r) => Some($($borrow)+ r.header),
            Response::Put(r) => Some($($borrow)+ r.header),
            Response::DeleteRange(r) => Some($($borrow)+ r.header),
            Response::Txn(r) => Some($($borrow)+ r.header),
            Response::Status(r) => Some($($borrow)+ r.header),
            Response::Compact { header }
            | Response::LeaseGrant { header, .. }
            | Response::LeaseRevoke { header }
            | Response::LeaseKeepAlive { header, .. }
            | Response::LeaseTimeToLive { header, .. }
            | Response::LeaseLeases { header, .. }
            | Response::MemberList { header, .. }
            | Response::MemberAdd { header, .. }
            | Response::MemberRemove { header, .. }
            | Response::MemberUpdate { header, .. }
            | Response::MemberPromote { header, .. }
            | Response::AlarmList { header, .. }
            | Response::Hash { header, .. }
            | Response::HashKv { header, .. }
            | Response::Downgrade { header, .. }
            | Response::Backup { header, .. } | Response::Changes { header, .. }
            | Response::Auth { header, .. } => Some(header),
            Response::MoveLeader | Response::Defragment | Response::BackupHistory(_) => None,
        }
    };
}

impl Response {
    /// The header, if this kind of response has one.
    pub fn header(&self) -> Option<&Header> {
        header_of!(self, &)
    }

    /// The header, to be filled in, if this kind of response has one.
    pub fn header_mut(&mut self) -> Option<&mut Header> {
        header_of!(self, &mut)
    }
}

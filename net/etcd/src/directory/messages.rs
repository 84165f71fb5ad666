//! The messages in etcd's files and between its members, with the fields that Holdfast needs. They are declared here
//! because no RPC uses them.
//!
//! Source: etcd 3.7.4 `api/etcdserverpb/raft_internal.proto`, `server/storage/wal/walpb/record.proto`; raft 3.7.0
//! `raftpb/raft.proto`; etcd 3.5.36 `api/etcdserverpb/etcdserver.proto`.

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use prost::{Message, Oneof};

#[derive(Clone, PartialEq, Message)]
pub struct LogRecord {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct Metadata {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// The record of a snapshot in the log.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMark {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(message, optional, tag = "3")]
    pub conf: Option<ConfState>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SnapshotFile {
    #[prost(message, optional, tag = "2")]
    pub snapshot: Option<RaftSnapshot>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RaftSnapshot {
    /// The store of the v2 API, as JSON.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<SnapshotMetadata>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub conf: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct RaftMessage {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    #[prost(message, optional, tag = "9")]
    pub snapshot: Option<RaftSnapshot>,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct LeaseInternalRequest {
    #[prost(message, optional, tag = "1")]
    pub request: Option<pb::LeaseTimeToLiveRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub struct LeaseInternalResponse {
    #[prost(message, optional, tag = "1")]
    pub response: Option<pb::LeaseTimeToLiveResponse>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfChange {
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member_id: u64,
    /// The member, as JSON.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

/// A request of the v2 API. An `InternalRequest` can be decoded as one, and then has no method.
#[derive(Clone, PartialEq, Message)]
pub struct V2Request {
    #[prost(bytes = "bytes", tag = "2")]
    pub method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct InternalRequest {
    #[prost(message, optional, tag = "100")]
    pub header: Option<RequestHeader>,
    /// `None`: it is of a kind that this release does not know.
    #[prost(
        oneof = "Body",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, 1104, 1105, 1106, 1107, \
                1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302"
    )]
    pub body: Option<Body>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RequestHeader {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub user: String,
    #[prost(uint64, tag = "3")]
    pub auth_revision: u64,
    /// etcd does not know this field. It skips it, and passes the entry on as it is.
    #[prost(message, optional, tag = "1866")]
    pub proposer: Option<Proposer>,
}

/// The id by which a member of Holdfast recognizes its own proposal.
#[derive(Clone, PartialEq, Message)]
pub struct Proposer {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(uint64, tag = "3")]
    pub counter: u64,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Body {
    #[prost(message, tag = "3")]
    Range(Unread),
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "7")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(Unread),
    #[prost(message, tag = "1000")]
    AuthEnable(Unread),
    #[prost(message, tag = "1011")]
    AuthDisable(Unread),
    #[prost(message, tag = "1012")]
    Authenticate(Login),
    #[prost(message, tag = "1013")]
    AuthStatus(Unread),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1102")]
    UserGet(Unread),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1106")]
    UserList(Unread),
    #[prost(message, tag = "1107")]
    RoleList(Unread),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1202")]
    RoleGet(Unread),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "1300")]
    ClusterVersion(Version),
    #[prost(message, tag = "1301")]
    Publish(Publication),
    #[prost(message, tag = "1302")]
    Downgrade(Downgrade),
}

#[derive(Clone, PartialEq, Message)]
pub struct Downgrade {
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    #[prost(string, tag = "2")]
    pub target: String,
}

/// A message whose fields do not matter.
#[derive(Clone, PartialEq, Message)]
pub struct Unread {}

#[derive(Clone, PartialEq, Message)]
pub struct Login {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub token_prefix: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct Version {
    #[prost(string, tag = "1")]
    pub text: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Publication {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(message, optional, tag = "2")]
    pub attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Attributes {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub client_urls: Vec<String>,
}

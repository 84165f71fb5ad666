//! Encodes and decodes the records of etcd's database.

use holdfast_api::accounts;
use holdfast_api::proto::{authpb, etcdserverpb as pb};
use holdfast_api::wire;
use holdfast_core::base::{KeyValue, LeaseId, LogIndex, MemberId};
use holdfast_core::internal::auth::{ROOT, UserBackup};
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::request::{Alarm, Member, Permission};
use prost::Message;
use serde_json::{Value, json};

/// Length of an encoded revision: main (8 bytes), `_`, sub (8 bytes); big endian.
const REVISION_BYTES: usize = 17;
/// Follows the revision in the key of a tombstone.
const TOMBSTONE: u8 = b't';

/// The message `leasepb.Lease`. It is declared here because no RPC uses it.
#[derive(Clone, PartialEq, Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    #[prost(int64, tag = "3")]
    remaining_ttl: i64,
}

/// A key of the bucket `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionKey {
    pub main: i64,
    pub sub: u32,
    pub is_tombstone: bool,
}

impl RevisionKey {
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = revision(self.main, self.sub);
        bytes.extend(self.is_tombstone.then_some(TOMBSTONE));
        bytes
    }

    /// Decodes a key. `None`: it does not have etcd's format, or the sub revision exceeds the number of changes that a
    /// revision can have.
    pub fn read(bytes: &[u8]) -> Option<RevisionKey> {
        let is_tombstone = match bytes.get(REVISION_BYTES..)? {
            [] => false,
            [TOMBSTONE] => true,
            _ => return None,
        };
        let (main, sub) = read_revision(&bytes[..REVISION_BYTES])?;
        Some(RevisionKey { main, sub, is_tombstone })
    }
}

/// Encodes a revision as in the compaction records of the bucket `meta`.
pub fn revision(main: i64, sub: u32) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(REVISION_BYTES + 1);
    bytes.extend_from_slice(&main.to_be_bytes());
    bytes.push(b'_');
    bytes.extend_from_slice(&u64::from(sub).to_be_bytes());
    bytes
}

/// Returns the main and the sub revision.
pub fn read_revision(bytes: &[u8]) -> Option<(i64, u32)> {
    let (main, rest) = bytes.split_first_chunk::<8>()?;
    let sub = rest.strip_prefix(b"_")?.try_into().ok()?;
    Some((i64::from_be_bytes(*main), u32::try_from(u64::from_be_bytes(sub)).ok()?))
}

/// Encodes a change as the key and value of its record.
pub fn history(record: &Record) -> (Vec<u8>, Vec<u8>) {
    let is_tombstone = record.is_tombstone();
    let key = RevisionKey { main: record.main, sub: record.sub, is_tombstone }.to_bytes();
    if record.key.is_empty() {
        return (key, Vec::new());
    }
    let kv = if is_tombstone {
        KeyValue { mod_revision: 0, ..record.as_ref().to_kv() }
    } else {
        record.as_ref().to_kv()
    };
    (key, wire::KeyValue(kv).encode_to_vec())
}

/// Decodes a change. etcd's restore can raise the revision with a record whose key is empty.
pub fn read_history(key: RevisionKey, value: &[u8]) -> Option<Record> {
    let RevisionKey { main, sub, is_tombstone } = key;
    let kv = wire::KeyValue::decode(value).ok()?.0;
    let record = Record {
        main,
        sub,
        key: kv.key,
        value: kv.value,
        create: kv.create_revision,
        version: kv.version,
        lease: kv.lease,
    };
    Some(if is_tombstone {
        Record { value: bytes::Bytes::new(), create: 0, version: 0, lease: LeaseId(0), ..record }
    } else {
        record
    })
}

pub fn lease(lease: &LeaseRecord) -> (Vec<u8>, Vec<u8>) {
    let LeaseRecord { id, ttl_s: ttl, remaining_s: remaining_ttl, .. } = *lease;
    (id.0.to_be_bytes().to_vec(), Lease { id: id.0, ttl, remaining_ttl }.encode_to_vec())
}

pub fn read_lease(value: &[u8]) -> Option<LeaseRecord> {
    let Lease { id, ttl: ttl_s, remaining_ttl: remaining_s } = Lease::decode(value).ok()?;
    Some(LeaseRecord { id: LeaseId(id), ttl_s, remaining_s, granted: LogIndex(0) })
}

/// Encodes an alarm as the key of its record; the value is empty.
pub fn alarm(member: MemberId, alarm: Alarm) -> Vec<u8> {
    let alarm = alarm.number().into();
    pb::AlarmMember { member_id: member.0, alarm }.encode_to_vec()
}

pub fn read_alarm(key: &[u8]) -> Option<(MemberId, Alarm)> {
    let alarm = pb::AlarmMember::decode(key).ok()?;
    Some((MemberId(alarm.member_id), Alarm::from_number(alarm.alarm)?))
}

pub fn user(user: &UserBackup) -> Vec<u8> {
    accounts::user_message(user).encode_to_vec()
}

/// Decodes a user. etcd finds users by the key of their record, so the name has to be equal to it.
pub fn read_user(key: &[u8], value: &[u8]) -> Option<UserBackup> {
    let mut user = authpb::User::decode(value).ok().filter(|user| user.name == key)?;
    if !finds_root(&user.roles) {
        user.roles.retain(|role| role != ROOT);
    }
    accounts::user(user)
}

/// Whether etcd finds the role `root` among the roles of a user. Its binary search can miss it if they are not sorted.
/// Source: etcd 3.7.4 server/auth/store.go (hasRootRole).
fn finds_root(roles: &[String]) -> bool {
    let (mut low, mut high) = (0, roles.len());
    while low < high {
        let middle = low.midpoint(high);
        if roles[middle].as_str() < ROOT {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    roles.get(low).is_some_and(|role| role == ROOT)
}

pub fn role(name: &str, permissions: &[Permission]) -> Vec<u8> {
    accounts::role_message(name, permissions).encode_to_vec()
}

/// Decodes a role. etcd finds roles by the key of their record, so the name has to be equal to it.
pub fn read_role(key: &[u8], value: &[u8]) -> Option<(String, Vec<Permission>)> {
    accounts::role(authpb::Role::decode(value).ok().filter(|role| role.name == key)?)
}

/// Encodes a member's id as the key of its record.
pub fn member_key(id: MemberId) -> Vec<u8> {
    format!("{:x}", id.0).into_bytes()
}

pub fn read_member_key(key: &[u8]) -> Option<MemberId> {
    u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok().map(MemberId)
}

/// Encodes a member as JSON. Empty fields are omitted, as by Go's `omitempty`.
pub fn member(member: &Member) -> Vec<u8> {
    let mut fields = json!({ "id": member.id.0, "peerURLs": member.peer_urls });
    if member.is_learner {
        fields["isLearner"] = json!(true);
    }
    if !member.name.is_empty() {
        fields["name"] = json!(member.name);
    }
    if !member.client_urls.is_empty() {
        fields["clientURLs"] = json!(member.client_urls);
    }
    fields.to_string().into_bytes()
}

pub fn read_member(value: &[u8]) -> Option<Member> {
    let fields: Value = serde_json::from_slice(value).ok()?;
    let urls = |name: &str| match &fields[name] {
        Value::Null => Some(Vec::new()),
        urls => urls.as_array()?.iter().map(|url| Some(url.as_str()?.to_owned())).collect(),
    };
    Some(Member {
        id: MemberId(fields["id"].as_u64()?),
        name: fields["name"].as_str().unwrap_or_default().to_owned(),
        peer_urls: urls("peerURLs")?,
        client_urls: urls("clientURLs")?,
        is_learner: fields["isLearner"].as_bool().unwrap_or_default(),
    })
}

/// Encodes the voters and learners as raft's configuration (`raftpb.ConfState` in JSON).
pub fn conf_state<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<u8> {
    let (learners, voters): (Vec<_>, Vec<_>) = members.partition(|member| member.is_learner);
    let ids = |members: Vec<&Member>| members.iter().map(|member| member.id.0).collect::<Vec<_>>();
    let mut fields = json!({ "voters": ids(voters), "auto_leave": false });
    if !learners.is_empty() {
        fields["learners"] = json!(ids(learners));
    }
    fields.to_string().into_bytes()
}

//! Visits the fields of responses by name, so that each can be changed separately.
//!
//! Structs are destructured without `..`, so that a new field does not compile until it is listed here.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::backup::Backup;
use holdfast_core::base::{Key, KeyValue, LeaseId, LogIndex, MemberId, Term, WatchId};
use holdfast_core::boundary::{Event, EventKind, WatchResponse};
use holdfast_core::request::{
    Alarm, AuthResponse, DeleteRangeResponse, Header, Member, Permission, PutResponse, RangeResponse,
    Response, ResponseOp, Secret, StatusResponse, TxnResponse,
};

/// Number of ways to change a field. Some fields have fewer.
pub const VARIANTS: usize = 3;
/// No revision, TTL, id or count of a recorded run is as large.
const IMPOSSIBLE: i64 = 1_000_000;

/// Visits fields, and changes the one with index `target` in the way that `variant` selects.
#[derive(Debug)]
pub struct Changer {
    target: usize,
    variant: usize,
    visited: usize,
    path: Vec<&'static str>,
    /// The field that was changed, and how.
    pub change: Option<String>,
}

impl Changer {
    pub fn new(target: usize, variant: usize) -> Changer {
        Changer { target, variant, visited: 0, path: Vec::new(), change: None }
    }

    /// Whether the field with index `target` exists.
    pub fn has_visited_target(&self) -> bool {
        self.visited > self.target
    }

    /// Counts one more visited field. Returns whether it is the one to change.
    fn is_next_target(&mut self) -> bool {
        self.visited += 1;
        self.visited - 1 == self.target
    }

    fn record(&mut self, name: &str, how: &str) {
        self.change = Some(format!("{}.{name} {how}", self.path.join(".")));
    }

    fn within(&mut self, name: &'static str, visit: impl FnOnce(&mut Changer)) {
        self.path.push(name);
        visit(self);
        self.path.pop();
    }

    fn number(&mut self, name: &str, value: &mut i64) {
        if self.is_next_target() {
            let (by, how) = [(1, "+1"), (-1, "-1"), (IMPOSSIBLE, "too large")][self.variant];
            *value = value.wrapping_add(by);
            self.record(name, how);
        }
    }

    fn count(&mut self, name: &str, value: &mut u64) {
        let mut signed = value.cast_signed();
        self.number(name, &mut signed);
        *value = signed.cast_unsigned();
    }

    fn flag(&mut self, name: &str, value: &mut bool) {
        if self.is_next_target() && self.variant == 0 {
            *value = !*value;
            self.record(name, if *value { "set" } else { "cleared" });
        }
    }

    fn bytes(&mut self, name: &str, value: &mut Bytes) {
        if self.is_next_target() && self.variant == 0 {
            *value = [&value[..], b"?"].concat().into();
            self.record(name, "longer");
        }
    }

    fn text(&mut self, name: &str, value: &mut String) {
        if self.is_next_target() && self.variant == 0 {
            value.push('?');
            self.record(name, "longer");
        }
    }

    /// Removes, repeats or exchanges elements of a list. Then visits the fields of its first element.
    fn list<T: Clone + PartialEq>(
        &mut self,
        name: &'static str,
        list: &mut Vec<T>,
        element: impl FnOnce(&mut Changer, &mut T),
    ) {
        if self.is_next_target() {
            let count = list.len();
            match self.variant {
                0 if list.pop().is_some() => self.record(name, "without the last"),
                1 if count > 0 => {
                    list.push(list[count - 1].clone());
                    self.record(name, "with the last twice");
                }
                2 if count > 1 && list[0] != list[1] => {
                    list.swap(0, 1);
                    self.record(name, "with the first two swapped");
                }
                _ => {}
            }
        }
        if let Some(first) = list.first_mut() {
            self.within(name, |changer| element(changer, first));
        }
    }

    fn ids<T: Clone + PartialEq>(&mut self, name: &'static str, list: &mut Vec<T>) {
        self.list(name, list, |_, _| {});
    }

    fn header(&mut self, header: &mut Header) {
        let Header { revision, raft_term } = header;
        self.number("revision", revision);
        self.count("raft_term", raft_term);
    }

    fn kv(&mut self, kv: &mut KeyValue) {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        let mut bytes = Bytes::copy_from_slice(key);
        self.bytes("key", &mut bytes);
        *key = Key::from(&bytes[..]);
        self.bytes("value", value);
        self.number("create_revision", create_revision);
        self.number("mod_revision", mod_revision);
        self.number("version", version);
        self.number("lease", &mut lease.0);
    }

    fn prev_kv(&mut self, prev_kv: &mut Option<KeyValue>) {
        if self.is_next_target() && self.variant == 0 {
            let how = if prev_kv.is_some() { "missing" } else { "added" };
            *prev_kv = match prev_kv {
                Some(_) => None,
                None => Some(KeyValue {
                    key: Key::from(&b"?"[..]),
                    value: Bytes::new(),
                    create_revision: 2,
                    mod_revision: 2,
                    version: 1,
                    lease: LeaseId(0),
                }),
            };
            return self.record("prev_kv", how);
        }
        if let Some(kv) = prev_kv {
            self.within("prev_kv", |changer| changer.kv(kv));
        }
    }

    fn range(&mut self, response: &mut RangeResponse) {
        let RangeResponse { header, kvs, more, count } = response;
        self.header(header);
        self.list("kvs", kvs, Changer::kv);
        self.flag("more", more);
        self.number("count", count);
    }

    fn put(&mut self, response: &mut PutResponse) {
        let PutResponse { header, prev_kv } = response;
        self.header(header);
        self.prev_kv(prev_kv);
    }

    fn delete(&mut self, response: &mut DeleteRangeResponse) {
        let DeleteRangeResponse { header, deleted, prev_kvs } = response;
        self.header(header);
        self.number("deleted", deleted);
        self.list("prev_kvs", prev_kvs, Changer::kv);
    }

    fn txn(&mut self, response: &mut TxnResponse) {
        let TxnResponse { header, succeeded, responses } = response;
        self.header(header);
        self.flag("succeeded", succeeded);
        self.list("responses", responses, |changer, response| match response {
            ResponseOp::Range(range) => changer.within("range", |changer| changer.range(range)),
            ResponseOp::Put(put) => changer.within("put", |changer| changer.put(put)),
            ResponseOp::DeleteRange(delete) => changer.within("delete", |changer| changer.delete(delete)),
            ResponseOp::Txn(txn) => changer.within("txn", |changer| changer.txn(txn)),
        });
    }

    fn members(&mut self, members: &mut Vec<Member>) {
        self.list("members", members, Changer::member);
    }

    fn member(&mut self, member: &mut Member) {
        let Member { id, name, peer_urls, client_urls, is_learner } = member;
        self.count("id", &mut id.0);
        self.text("name", name);
        self.ids("peer_urls", peer_urls);
        self.ids("client_urls", client_urls);
        self.flag("is_learner", is_learner);
    }

    fn alarms(&mut self, alarms: &mut Vec<(MemberId, Alarm)>) {
        self.list("alarms", alarms, |changer, (member, _)| changer.count("member", &mut member.0));
    }

    fn status(&mut self, status: &mut StatusResponse) {
        let StatusResponse {
            header,
            db_size_bytes,
            db_size_in_use_bytes,
            leader,
            raft_index,
            raft_applied_index,
            is_learner,
            db_size_quota_bytes,
            errors,
            cluster_version: _,
            downgrade: _,
        } = status;
        self.header(header);
        self.number("db_size_bytes", db_size_bytes);
        self.number("db_size_in_use_bytes", db_size_in_use_bytes);
        self.count("leader", &mut leader.0);
        self.count("raft_index", raft_index);
        self.count("raft_applied_index", raft_applied_index);
        self.flag("is_learner", is_learner);
        self.number("db_size_quota_bytes", db_size_quota_bytes);
        self.ids("errors", errors);
    }

    fn backup(&mut self, backup: &mut Backup) {
        let Backup {
            index: LogIndex(index),
            term: Term(term),
            revision,
            compact_revision,
            members,
            removed,
            leases,
            alarms,
            auth: _,
        } = backup;
        self.count("index", index);
        self.count("term", term);
        self.number("revision", revision);
        self.number("compact_revision", compact_revision);
        self.members(members);
        self.ids("removed", removed);
        self.list("leases", leases, |changer, lease| {
            changer.number("id", &mut lease.id.0);
            changer.number("ttl_s", &mut lease.ttl_s);
        });
        self.alarms(alarms);
    }

    fn auth(&mut self, response: &mut AuthResponse) {
        match response {
            AuthResponse::Done => {}
            AuthResponse::Status { is_enabled, auth_revision } => {
                self.flag("is_enabled", is_enabled);
                self.count("auth_revision", auth_revision);
            }
            AuthResponse::Token { token: Secret(token), auth_revision } => {
                self.bytes("token", token);
                self.count("auth_revision", auth_revision);
            }
            AuthResponse::User { roles } => self.ids("roles", roles),
            AuthResponse::Users(users) => self.ids("users", users),
            AuthResponse::Role { permissions } => {
                self.list("permissions", permissions, |changer, permission| {
                    let Permission { kind: _, key, range_end } = permission;
                    changer.bytes("key", key);
                    changer.bytes("range_end", range_end);
                })
            }
            AuthResponse::Roles(roles) => self.ids("roles", roles),
        }
    }

    /// Visits all fields of a response.
    pub fn response(&mut self, response: &mut Response) {
        let name = kind_of(response);
        self.within(name, |changer| changer.fields(response));
    }

    fn fields(&mut self, response: &mut Response) {
        match response {
            Response::Range(range) => self.range(range),
            Response::Put(put) => self.put(put),
            Response::DeleteRange(delete) => self.delete(delete),
            Response::Txn(txn) => self.txn(txn),
            Response::Compact { header } | Response::LeaseRevoke { header } => self.header(header),
            Response::LeaseGrant { header, id, ttl } | Response::LeaseKeepAlive { header, id, ttl } => {
                self.header(header);
                self.number("id", &mut id.0);
                self.number("ttl", ttl);
            }
            Response::LeaseTimeToLive { header, id, ttl, granted_ttl, keys } => {
                self.header(header);
                self.number("id", &mut id.0);
                self.number("ttl", ttl);
                self.number("granted_ttl", granted_ttl);
                self.ids("keys", keys);
            }
            Response::LeaseLeases { header, ids } => {
                self.header(header);
                self.ids("ids", ids);
            }
            Response::MemberList { header, members }
            | Response::MemberRemove { header, members }
            | Response::MemberUpdate { header, members }
            | Response::MemberPromote { header, members } => {
                self.header(header);
                self.members(members);
            }
            Response::MemberAdd { header, member, members } => {
                self.header(header);
                self.within("member", |changer| changer.member(member));
                self.members(members);
            }
            Response::AlarmList { header, alarms } => {
                self.header(header);
                self.alarms(alarms);
            }
            Response::Status(status) => self.status(status),
            Response::Hash { header, hash } => {
                self.header(header);
                self.hash(hash);
            }
            Response::HashKv { header, hash, compact_revision, hash_revision } => {
                self.header(header);
                self.hash(hash);
                self.number("compact_revision", compact_revision);
                self.number("hash_revision", hash_revision);
            }
            Response::Downgrade { header, version: _ } => self.header(header),
            Response::Backup { header, backup } => {
                self.header(header);
                self.backup(backup);
            }
            Response::Auth { header, answer } => {
                self.header(header);
                self.auth(answer);
            }
            Response::MoveLeader | Response::Defragment | Response::BackupHistory(_) => {}
        }
    }

    fn hash(&mut self, hash: &mut u32) {
        let mut number = i64::from(*hash);
        self.number("hash", &mut number);
        *hash = number as u32;
    }

    /// Visits all fields of a delivery on a watch stream.
    pub fn delivery(&mut self, response: &mut WatchResponse) {
        let name = match response {
            WatchResponse { created: true, canceled: true, .. } => "watch refused",
            WatchResponse { created: true, .. } => "watch created",
            WatchResponse { canceled: true, compact_revision: 1.., .. } => "watch compacted",
            WatchResponse { canceled: true, .. } => "watch canceled",
            WatchResponse { events, .. } if events.is_empty() => "watch progress",
            _ => "watch events",
        };
        let WatchResponse {
            revision,
            raft_term,
            watch_id: WatchId(watch_id),
            created,
            canceled,
            compact_revision,
            cancel_reason,
            fragment: _,
            events,
        } = response;
        self.within(name, |changer| {
            changer.number("revision", revision);
            changer.count("raft_term", raft_term);
            changer.number("watch_id", watch_id);
            changer.flag("created", created);
            changer.flag("canceled", canceled);
            changer.number("compact_revision", compact_revision);
            if changer.is_next_target() && changer.variant == 0 {
                *cancel_reason = if cancel_reason.is_empty() { "?" } else { "" };
                changer.record("cancel_reason", "changed");
            }
            let mut changed = events.to_vec();
            changer.list("events", &mut changed, Changer::event);
            *events = Arc::new(changed);
        });
    }

    fn event(&mut self, event: &mut Event) {
        let Event { kind, kv, prev_kv } = event;
        if self.is_next_target() && self.variant == 0 {
            *kind = if *kind == EventKind::Put { EventKind::Delete } else { EventKind::Put };
            self.record("kind", "changed");
        }
        self.kv(kv);
        self.prev_kv(prev_kv);
    }
}

/// The name of a response's kind.
fn kind_of(response: &Response) -> &'static str {
    match response {
        Response::Range(_) => "Range",
        Response::Put(_) => "Put",
        Response::DeleteRange(_) => "DeleteRange",
        Response::Txn(_) => "Txn",
        Response::Compact { .. } => "Compact",
        Response::LeaseGrant { .. } => "LeaseGrant",
        Response::LeaseRevoke { .. } => "LeaseRevoke",
        Response::LeaseKeepAlive { .. } => "LeaseKeepAlive",
        Response::LeaseTimeToLive { .. } => "LeaseTimeToLive",
        Response::LeaseLeases { .. } => "LeaseLeases",
        Response::MemberList { .. } => "MemberList",
        Response::MemberAdd { .. } => "MemberAdd",
        Response::MemberRemove { .. } => "MemberRemove",
        Response::MemberUpdate { .. } => "MemberUpdate",
        Response::MemberPromote { .. } => "MemberPromote",
        Response::MoveLeader => "MoveLeader",
        Response::AlarmList { .. } => "AlarmList",
        Response::Status(_) => "Status",
        Response::Hash { .. } => "Hash",
        Response::HashKv { .. } => "HashKv",
        Response::Defragment => "Defragment",
        Response::Downgrade { .. } => "Downgrade",
        Response::Backup { .. } => "Backup",
        Response::BackupHistory(_) => "BackupHistory",
        Response::Auth { .. } => "Auth",
    }
}

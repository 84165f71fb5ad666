//! Translates an entry of etcd's log into one of Holdfast, with the same index, term and effect.
//!
//! Each member translates its own copy, so the effect of a translated entry on the replicated state must never change
//! between releases. An entry without such an effect becomes an empty one.
//!
//! Source: etcd 3.7.4 server/etcdserver/apply, server.go (applyConfChange); etcd 3.5.36 `apply_v2.go`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::etcdserverpb::alarm_request::AlarmAction;
use holdfast_core::base::{LeaseId, LogIndex, MemberId, Term};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::command::{Action, AuthChange, Command, CommandHeader, RequestId};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::lease::effective_ttl;
use holdfast_core::request::{Alarm, Secret};
use holdfast_core::storage::wal::{Entry, EntryKind};
use prost::Message;
use serde_json::Value;
use thiserror::Error;

use super::Unusable;
use super::messages::{self, Body, ConfChange, InternalRequest, V2Request};
use crate::backup::read_member;

/// The kinds of entries.
pub(super) const NORMAL: i32 = 0;
pub(super) const CONF_CHANGE: i32 = 1;

/// The kinds of changes of members, which etcd numbers differently from raft-rs.
pub(super) const ADD: i32 = 0;
pub(super) const REMOVE: i32 = 1;
pub(super) const UPDATE: i32 = 2;
pub(super) const ADD_LEARNER: i32 = 3;

/// The flags that etcd uses when it applies an entry. They should be equal on all members.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub lease_ttl_min_s: i64,
    pub learners_max: u32,
}

impl Rules {
    pub fn new(lease_ttl_min_s: i64, learners_max: u32) -> Rules {
        Rules { lease_ttl_min_s, learners_max }
    }
}

/// Why an entry cannot be translated. Each text follows "the entry is".
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum UnknownEntry {
    #[error("not a request that etcd 3.5 to 3.7 writes")]
    Unknown,
    #[error("a request of the v2 API, which Holdfast does not have")]
    V2,
    #[error("a transaction that is nested too deeply")]
    TooDeep,
    #[error("a password without a hash, as etcd wrote it before 3.5")]
    PlainPassword,
    #[error("a change to the cluster version {0}, which is not supported")]
    Version(ClusterVersion),
}

impl From<prost::DecodeError> for UnknownEntry {
    fn from(error: prost::DecodeError) -> UnknownEntry {
        if error.to_string().ends_with("recursion limit reached") {
            UnknownEntry::TooDeep
        } else {
            UnknownEntry::Unknown
        }
    }
}

pub fn translate(entry: messages::Entry, rules: Rules) -> Result<Entry, UnknownEntry> {
    let (kind, data) = match entry.kind {
        NORMAL if entry.data.is_empty() => (EntryKind::Normal, Bytes::new()),
        NORMAL => {
            (EntryKind::Normal, command(entry.data, rules)?.map_or(Bytes::new(), |it| it.encode_from_etcd()))
        }
        CONF_CHANGE => {
            let change = conf_change(ConfChange::decode(entry.data)?, rules).ok_or(UnknownEntry::Unknown)?;
            (EntryKind::Conf, ConfCommand { header: CommandHeader::default(), change }.encode())
        }
        _ => return Err(UnknownEntry::Unknown),
    };
    Ok(Entry { index: LogIndex(entry.index), term: Term(entry.term), kind, data })
}

/// Like `translate`, with an error that names the entry.
pub fn translate_or_name(entry: messages::Entry, rules: Rules) -> Result<Entry, Unusable> {
    let index = LogIndex(entry.index);
    translate(entry, rules).map_err(|why| Unusable::Entry { index, why })
}

/// The member that an entry tries to add, change or remove.
pub fn changed_member(entry: &messages::Entry) -> Option<u64> {
    if entry.kind != CONF_CHANGE {
        return None;
    }
    Some(ConfChange::decode(entry.data.clone()).ok()?.member_id)
}

pub fn writes_v2_key(entry: &messages::Entry) -> bool {
    let request = v2_request(&entry.data).filter(|_| entry.kind == NORMAL);
    request.is_some_and(|request| v2_action(&request) == Err(UnknownEntry::V2))
}

fn v2_request(data: &Bytes) -> Option<V2Request> {
    V2Request::decode(data.clone()).ok().filter(|request| !request.method.is_empty())
}

fn command(data: Bytes, rules: Rules) -> Result<Option<Command>, UnknownEntry> {
    if let Some(request) = v2_request(&data) {
        return Ok(v2_action(&request)?.map(|action| Command { header: CommandHeader::default(), action }));
    }
    let InternalRequest { header, body } = InternalRequest::decode(data)?;
    let messages::RequestHeader { user, auth_revision, proposer, .. } = header.unwrap_or_default();
    let messages::Proposer { member, epoch, counter } = proposer.unwrap_or_default();
    let header =
        CommandHeader { id: RequestId { member: MemberId(member), epoch, counter }, user, auth_revision };
    Ok(action(body.ok_or(UnknownEntry::Unknown)?, rules)?.map(|action| Command { header, action }))
}

/// `None`: the request changes nothing that Holdfast replicates, or etcd refuses it in any state.
fn action(body: Body, rules: Rules) -> Result<Option<Action>, UnknownEntry> {
    let auth = Action::Auth;
    Ok(Some(match body {
        Body::Put(put) => Action::Put(convert::put_request(put)),
        Body::DeleteRange(delete) => Action::DeleteRange(convert::delete_range_request(delete)),
        Body::Txn(txn) => Action::Txn(convert::txn_request(txn).map_err(|_| UnknownEntry::TooDeep)?),
        Body::Compaction(compaction) => Action::Compact { revision: compaction.revision },
        Body::LeaseGrant(grant) => match effective_ttl(grant.ttl, rules.lease_ttl_min_s) {
            Ok(ttl) if grant.id != 0 => Action::LeaseGrant { id: LeaseId(grant.id), ttl },
            _ => return Ok(None),
        },
        Body::LeaseRevoke(revoke) => Action::LeaseRevoke { id: LeaseId(revoke.id) },
        Body::Alarm(request) => return alarm(request),
        Body::Authenticate(login) => {
            Action::Authenticate { user: login.user, token_prefix: Secret(login.token_prefix) }
        }
        Body::AuthEnable(_) => auth(AuthChange::Enable),
        Body::AuthDisable(_) => auth(AuthChange::Disable),
        Body::UserAdd(pb::AuthUserAddRequest { name, password, options, hashed_password }) => {
            let no_password = options.is_some_and(|options| options.no_password);
            let hash = if no_password {
                Some(Secret::default())
            } else {
                password_hash(&password, &hashed_password)?
            };
            return Ok(
                hash.map(|password_hash| auth(AuthChange::UserAdd { name, password_hash, no_password }))
            );
        }
        Body::UserChangePassword(pb::AuthUserChangePasswordRequest { name, password, hashed_password }) => {
            let hash = password_hash(&password, &hashed_password)?;
            return Ok(hash.map(|password_hash| auth(AuthChange::UserChangePassword { name, password_hash })));
        }
        Body::UserDelete(it) => auth(AuthChange::UserDelete { name: it.name }),
        Body::UserGrantRole(it) => auth(AuthChange::UserGrantRole { name: it.user, role: it.role }),
        Body::UserRevokeRole(it) => auth(AuthChange::UserRevokeRole { name: it.name, role: it.role }),
        Body::RoleAdd(it) => auth(AuthChange::RoleAdd { role: it.name }),
        Body::RoleDelete(it) => auth(AuthChange::RoleDelete { role: it.role }),
        Body::RoleGrantPermission(it) => auth(AuthChange::RoleGrantPermission {
            role: it.name,
            permission: it.perm.map(convert::permission),
        }),
        Body::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest { role, key, range_end }) => {
            auth(AuthChange::RoleRevokePermission { role, key, range_end })
        }
        Body::ClusterVersion(version) => return cluster_version(&version.text),
        Body::Publish(publication) => {
            let messages::Attributes { name, client_urls } = publication.attributes.unwrap_or_default();
            Action::Publish { member: MemberId(publication.member_id), name, client_urls }
        }
        Body::Downgrade(it) => {
            Action::DowngradeSet { target: super::supported_version(&it.target).filter(|_| it.is_enabled) }
        }
        // `Restore::from_etcd` drops the remaining times in the database too.
        Body::LeaseCheckpoint(_) => return Ok(None),
        Body::Range(_)
        | Body::AuthStatus(_)
        | Body::UserGet(_)
        | Body::UserList(_)
        | Body::RoleGet(_)
        | Body::RoleList(_) => {
            return Ok(None);
        }
    }))
}

fn alarm(request: pb::AlarmRequest) -> Result<Option<Action>, UnknownEntry> {
    let activate = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Activate) => true,
        Ok(AlarmAction::Deactivate) => false,
        Ok(AlarmAction::Get) | Err(_) => return Ok(None),
    };
    let alarm = Alarm::from_number(request.alarm).ok_or(UnknownEntry::Unknown)?;
    Ok(Some(Action::Alarm { activate, member: MemberId(request.member_id), alarm }))
}

/// `None`: the hash is not in base64.
fn password_hash(password: &str, hashed: &str) -> Result<Option<Secret>, UnknownEntry> {
    if hashed.is_empty() && !password.is_empty() {
        return Err(UnknownEntry::PlainPassword);
    }
    Ok(STANDARD.decode(hashed).ok().map(|hash| Secret(hash.into())))
}

fn cluster_version(text: &str) -> Result<Option<Action>, UnknownEntry> {
    match ClusterVersion::parse(text).ok_or(UnknownEntry::Unknown)? {
        version if version > ClusterVersion::OURS => Err(UnknownEntry::Version(version)),
        // A new cluster has the version 3.0 until all its members have reported theirs.
        version => Ok((version >= super::EARLIEST).then_some(Action::ClusterVersionSet { version })),
    }
}

/// etcd 3.5 writes the names of members and the version of the cluster with the v2 API.
fn v2_action(request: &V2Request) -> Result<Option<Action>, UnknownEntry> {
    let path = String::from_utf8_lossy(&request.path);
    let member = path.strip_prefix("/0/members/").and_then(|rest| rest.strip_suffix("/attributes"));
    match (&request.method[..], member) {
        (b"SYNC" | b"QGET", _) => Ok(None),
        (b"PUT", None) if path == "/0/version" => cluster_version(&String::from_utf8_lossy(&request.value)),
        (b"PUT", Some(member)) => publication(member, &request.value).map(Some).ok_or(UnknownEntry::Unknown),
        _ => Err(UnknownEntry::V2),
    }
}

fn publication(member: &str, json: &[u8]) -> Option<Action> {
    let attributes: Value = serde_json::from_slice(json).ok()?;
    let urls = attributes["clientURLs"].as_array().into_iter().flatten();
    Some(Action::Publish {
        member: MemberId(u64::from_str_radix(member, 16).ok()?),
        name: attributes["name"].as_str().unwrap_or_default().to_owned(),
        client_urls: urls.map(|url| Some(url.as_str()?.to_owned())).collect::<Option<_>>()?,
    })
}

fn conf_change(change: ConfChange, rules: Rules) -> Option<ConfChangeKind> {
    let id = MemberId(change.member_id);
    if change.kind == REMOVE {
        return Some(ConfChangeKind::Remove(id));
    }
    let member = read_member(&change.context).filter(|member| member.id == id)?;
    let is_promotion = serde_json::from_slice::<Value>(&change.context).ok()?["isPromote"] == true;
    match change.kind {
        UPDATE => Some(ConfChangeKind::UpdatePeerUrls { id, peer_urls: member.peer_urls }),
        ADD if is_promotion => Some(ConfChangeKind::Promote(id)),
        ADD | ADD_LEARNER => Some(ConfChangeKind::Add { member, learners_max: rules.learners_max }),
        _ => None,
    }
}

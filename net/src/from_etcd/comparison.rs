//! The requests with which a member compares its data with that of other members, and its responses to theirs.
//!
//! Members of Holdfast ask each other below `PATH` on the peer port.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use holdfast_api::convert;
use holdfast_core::Status;
use holdfast_core::base::{LeaseId, LogIndex, MemberId};
use holdfast_core::internal::auth::AuthBackup;
use holdfast_core::internal::backup::Backup;
use holdfast_core::peer::{PeerMessage, PeerResponse};
use holdfast_core::request::{Request, Response};
use holdfast_etcd_files::directory::messages::RaftMessage;
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::client::{CLUSTER_HEADER, HASH_TIMEOUT, TIMEOUT};
use super::{EtcdConnection, EtcdPeers, Hash, RequestError, Translation, leases};
use crate::core_handle::CoreHandle;

pub const PATH: &str = "/holdfast/comparison/";

/// Marks the requests for a read index that are not the node's. No run of a node has this number.
const EPOCH: u64 = u64::MAX;

/// Pause before such a request is repeated, since Raft may lose it.
const REPEAT_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Comparisons {
    /// It is set when this member has caught up.
    core_handle: OnceLock<CoreHandle>,
    is_verified: AtomicBool,
    /// It is locked during a hash for another member, so that requests cannot take all time of the node.
    hashing: Mutex<()>,
    question: watch::Sender<ReadIndexQuestion>,
    /// The last response to a question, with its number.
    response: watch::Sender<Option<(u64, EtcdLeader)>>,
}

/// A request for a read index through a member of etcd.
#[derive(Clone, Copy, Debug)]
pub struct ReadIndexQuestion {
    to: MemberId,
    number: u64,
}

/// The leader of etcd and its commit index, as a majority has confirmed them.
#[derive(Clone, Copy, Debug)]
pub struct EtcdLeader {
    pub leader: MemberId,
    pub commit_index: LogIndex,
}

/// The users, passwords, roles and permissions after an entry.
#[derive(Clone, Copy, Debug)]
pub struct Users {
    pub index: LogIndex,
    /// It covers the auth revision, so it is equal after two entries only if nothing has changed in between.
    pub checksum: u32,
}

/// Why this member does not respond to the request of another.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonRefusal {
    #[error("the member does not compare its data")]
    NotOffered,
    #[error("the member is stopping")]
    Stopping,
    #[error("unknown request")]
    UnknownRequest,
    #[error("the keys of the member have not been found equal to those of etcd")]
    Unverified,
    #[error("the member computes another hash")]
    Busy,
    #[error(transparent)]
    Hash(#[from] Status),
}

impl Comparisons {
    pub fn new() -> Comparisons {
        // etcd could still respond to a question of an earlier run.
        let number = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_micros() as u64);
        Comparisons {
            core_handle: OnceLock::new(),
            is_verified: AtomicBool::new(false),
            hashing: Mutex::new(()),
            question: watch::Sender::new(ReadIndexQuestion { to: MemberId(0), number }),
            response: watch::Sender::new(None),
        }
    }

    pub fn questions(&self) -> watch::Receiver<ReadIndexQuestion> {
        self.question.subscribe()
    }

    /// Returns false if the message is not the response to a question.
    pub fn take_response(&self, from: MemberId, message: &PeerMessage) -> bool {
        let PeerMessage::Response { epoch: EPOCH, number, response: PeerResponse::ReadIndex(index) } =
            message
        else {
            return false;
        };
        self.response.send_replace(Some((*number, EtcdLeader { leader: from, commit_index: *index })));
        true
    }

    /// Responds to a request for a path below `PATH`.
    pub async fn respond(&self, path: &str) -> Result<Value, ComparisonRefusal> {
        let core_handle = self.core_handle.get().ok_or(ComparisonRefusal::NotOffered)?;
        let name = path.strip_prefix(PATH).unwrap_or_default();
        if name == "users" {
            let Ok(Response::Backup { backup, .. }) = core_handle.call_as_root(Request::Backup).await else {
                return Err(ComparisonRefusal::Stopping);
            };
            let Users { index, checksum } = Users::of(&backup);
            return Ok(json!({ "index": index.0, "checksum": checksum }));
        }
        let revision = name
            .strip_prefix("hash/")
            .and_then(|text| text.parse().ok())
            .ok_or(ComparisonRefusal::UnknownRequest)?;
        if !self.is_verified.load(Ordering::Relaxed) {
            return Err(ComparisonRefusal::Unverified);
        }
        let _hashing = self.hashing.try_lock().map_err(|_| ComparisonRefusal::Busy)?;
        let Hash { hash, compact_revision, revision } = Hash::of(core_handle, revision).await?;
        Ok(json!({ "hash": hash, "compact_revision": compact_revision, "header": { "revision": revision } }))
    }
}

impl ReadIndexQuestion {
    /// `None`: it is for another member.
    pub fn message(&self, translation: &Translation, to: MemberId) -> Option<RaftMessage> {
        (self.to == to).then(|| translation.read_index_request(to, EPOCH, self.number))
    }
}

impl EtcdPeers {
    /// Lets other members compare their users with those of this one, and their keys if these are verified.
    pub fn offer_comparisons(&self, core_handle: &CoreHandle, is_verified: bool) {
        self.comparisons.core_handle.get_or_init(|| core_handle.clone());
        self.comparisons.is_verified.store(is_verified, Ordering::Relaxed);
    }

    /// Asks one of `members` who leads now. Unlike a read of the node, this also works on a learner. It must not be
    /// called again before it returns.
    pub async fn leadership(&self, member: MemberId) -> Option<EtcdLeader> {
        let Comparisons { question, response, .. } = &self.comparisons;
        let number = question.borrow().number + 1;
        let mut responses = response.subscribe();
        let ask = async {
            loop {
                question.send_replace(ReadIndexQuestion { to: member, number });
                let arrival = responses.wait_for(|response| response.is_some_and(|(to, _)| to == number));
                if let Ok(Ok(response)) = timeout(REPEAT_AFTER, arrival).await {
                    return response.map(|(_, leadership)| leadership);
                }
            }
        };
        timeout(TIMEOUT, ask).await.ok()?
    }

    /// The other members that have started, and are not known to run etcd.
    pub fn other_members(&self) -> Vec<MemberId> {
        let etcds = self.members();
        let roster = self.shared.roster.borrow();
        let started =
            roster.members.iter().filter(|member| !member.client_urls.is_empty()).map(|member| member.id);
        started.filter(|id| *id != self.shared.identity.member_id && !etcds.contains(id)).collect()
    }

    /// The hash of a member of Holdfast. Errors: its keys are not verified.
    pub async fn verified_hash(&self, member: MemberId, revision: i64) -> Result<Hash, RequestError> {
        let path = format!("hash/{revision}");
        Hash::read(&timeout(HASH_TIMEOUT, self.ask_holdfast(member, &path)).await??, revision)
    }

    /// The users of a member of Holdfast.
    pub async fn users(&self, member: MemberId) -> Result<Users, RequestError> {
        let fields = timeout(TIMEOUT, self.ask_holdfast(member, "users")).await??;
        let read = || {
            let checksum = fields["checksum"].as_u64()?.try_into().ok()?;
            Some(Users { index: LogIndex(fields["index"].as_u64()?), checksum })
        };
        read().ok_or(RequestError::Invalid)
    }

    async fn ask_holdfast(&self, member: MemberId, name: &str) -> Result<Value, RequestError> {
        let known = self.shared.roster.borrow().members.iter().find(|known| known.id == member).cloned();
        for url in known.map_or(Vec::new(), |known| known.peer_urls) {
            let Ok(mut client) = EtcdConnection::connect(&self.shared.transport, &url).await else {
                continue;
            };
            let cluster_id = format!("{:x}", self.shared.identity.cluster_id);
            let request = http::Request::get(format!("{PATH}{name}")).header(CLUSTER_HEADER, cluster_id);
            return client.ask_holdfast(request).await;
        }
        Err(RequestError::NotConnected)
    }
}

impl EtcdConnection {
    /// The TTL of a lease on etcd's leader. `None`: there is no such lease.
    pub async fn granted_ttl(&mut self, id: LeaseId) -> Result<Option<i64>, RequestError> {
        Ok(leases::look_up(self, id, false).await?.map(|lease| lease.granted_ttl))
    }

    /// Waits until etcd has applied all entries that it knows to be committed, as it does before it looks for a lease.
    pub async fn catch_up(&mut self) -> Result<(), RequestError> {
        self.granted_ttl(LeaseId(0)).await.map(drop)
    }
}

impl Hash {
    /// The hash of this member at a revision, or at the current one for 0.
    pub async fn of(core_handle: &CoreHandle, revision: i64) -> Result<Hash, Status> {
        match core_handle.call_as_root(Request::HashKv { revision }).await {
            Ok(Response::HashKv { hash, compact_revision, hash_revision, .. }) => {
                Ok(Hash { hash, compact_revision, revision: hash_revision })
            }
            Ok(other) => unreachable!("{other:?} is not a hash"),
            Err(status) => Err(status),
        }
    }
}

impl Users {
    pub fn of(backup: &Backup) -> Users {
        let unused = AuthBackup { revision: 1, ..AuthBackup::default() };
        let auth = backup.auth.as_ref().unwrap_or(&unused);
        // A hash that no login can use may or may not be stored.
        let users = auth.users.iter().map(|user| {
            json!([user.name, user.roles, (!user.no_password).then_some(&user.password_hash.0[..])])
        });
        // etcd leaves the order of permissions with the same key open, and can list one twice.
        let roles = auth.roles.iter().map(|(name, permissions)| {
            let messages = permissions.iter().cloned().map(convert::permission_message);
            let mut encoded: Vec<_> =
                messages.map(|message| prost::Message::encode_to_vec(&message)).collect();
            encoded.sort();
            encoded.dedup();
            json!([name, encoded])
        });
        let parts = [json!([auth.is_enabled, auth.revision])].into_iter().chain(users).chain(roles);
        let checksum = parts.fold(0, |crc, part| crc32c::crc32c_append(crc, part.to_string().as_bytes()));
        Users { index: backup.index, checksum }
    }
}

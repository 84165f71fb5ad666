//! Compares the hash of the keys with that of other members.
//!
//! An etcd applies no entries while it hashes its database, so its leader never hashes a large one. A large one is
//! compared once, with a member of Holdfast that is *verified*, which means that it was found equal, or else with a
//! follower of etcd. After that, the hashes are compared that both programs record at each compaction anyway.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::request::{RangeRequest, Request, Response, StatusResponse};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::from_etcd::{EtcdPeers, Hash, RequestError};
use tokio::time::{Instant, sleep};

/// Up to these sizes, a follower and the leader of etcd hash the newest data for each comparison.
const FOLLOWER_BYTES_MAX: i64 = 16 << 20;
const LEADER_BYTES_MAX: i64 = 4 << 20;

/// After a follower has hashed more, it is not asked again for this multiple of the time that it took.
const REST_FACTOR: u32 = 300;

/// How often a member is asked that has not applied the revision yet, and the pause in between.
const ATTEMPTS: u32 = 5;
const LAG: Duration = Duration::from_millis(100);

/// How many keys are examined to show that etcd has one.
const KEYS_MAX: i64 = 128;

pub struct Keys {
    peers: Arc<EtcdPeers>,
    core_handle: CoreHandle,
    /// The compact revision at the last comparison.
    compacted: i64,
    rests_until: BTreeMap<MemberId, Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeysOutcome {
    Equal {
        revision: i64,
    },
    Different {
        revision: i64,
    },
    Undecided,
    /// It is undecided, and no etcd except for the leader is there to ask.
    Deferred,
}

/// A member to ask, and what that may cost it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Witness {
    Holdfast(MemberId),
    /// An etcd that has little to hash, or has recorded the hash.
    Etcd(MemberId),
    /// An etcd that is not asked if it leads by then.
    Follower {
        member: MemberId,
        is_large: bool,
    },
}

impl Keys {
    pub fn new(peers: Arc<EtcdPeers>, core_handle: CoreHandle) -> Keys {
        Keys { peers, core_handle, compacted: 0, rests_until: BTreeMap::new() }
    }

    /// `compacted`: the compact revision of this member.
    pub async fn compare(
        &mut self,
        status: &StatusResponse,
        compacted: i64,
        is_verified: bool,
    ) -> KeysOutcome {
        let previous = std::mem::replace(&mut self.compacted, compacted);
        let mut etcds = self.peers.members();
        etcds.sort_by_key(|member| *member == status.leader);
        let witnesses = witnesses(status, &etcds, &self.peers.other_members(), is_verified);
        // For the revision of a compaction, a member returns the hash that it has recorded, if it has not restarted
        // since.
        let revision = if status.header.revision == compacted { 0 } else { status.header.revision };
        let mut outcome = self.poll(&witnesses, revision, true).await;
        // An etcd that has not recorded the hash of the latest compaction would compute it, but it refuses an earlier
        // one.
        if outcome == KeysOutcome::Undecided && 0 < previous && previous < compacted {
            let witnesses: Vec<_> = etcds.iter().copied().map(Witness::Etcd).collect();
            outcome = self.poll(&witnesses, previous, false).await;
        }
        let has_only_leader = etcds == [status.leader] && !may_ask_leader(status);
        if outcome == KeysOutcome::Undecided && has_only_leader { KeysOutcome::Deferred } else { outcome }
    }

    /// Asks one witness, and further ones only while most have another hash. They compute one after the other, so that
    /// they do not slow down a majority.
    async fn poll(&mut self, witnesses: &[Witness], revision: i64, is_newest: bool) -> KeysOutcome {
        let mut own = None;
        let mut balance = 0;
        for witness in witnesses {
            let Some(theirs) = self.ask(*witness, revision).await else { continue };
            if own.is_none() {
                own = Hash::of(&self.core_handle, revision).await.ok();
            }
            let Some(own) = own else { break };
            if theirs == own {
                balance += 1;
            } else if (theirs.revision, theirs.compact_revision) == (own.revision, own.compact_revision)
                && (!is_newest || self.is_definite(own).await)
            {
                balance -= 1;
            }
            if balance > 0 {
                return KeysOutcome::Equal { revision: own.revision };
            }
        }
        own.filter(|_| balance < 0)
            .map_or(KeysOutcome::Undecided, |own| KeysOutcome::Different { revision: own.revision })
    }

    async fn ask(&mut self, witness: Witness, revision: i64) -> Option<Hash> {
        for _ in 0..ATTEMPTS {
            let hash = match witness {
                Witness::Holdfast(member) => self.peers.verified_hash(member, revision).await,
                Witness::Etcd(member) => self.ask_etcd(member, revision, true, false).await?,
                Witness::Follower { member, is_large } => {
                    self.ask_etcd(member, revision, false, is_large).await?
                }
            };
            match hash {
                Err(RequestError::Refused { reason, .. }) if reason.contains("future revision") => {
                    sleep(LAG).await
                }
                hash => return hash.ok(),
            }
        }
        None
    }

    /// `None`: the member must not be asked now.
    async fn ask_etcd(
        &mut self,
        member: MemberId,
        revision: i64,
        may_lead: bool,
        is_large: bool,
    ) -> Option<Result<Hash, RequestError>> {
        if is_large && self.rests_until.get(&member).is_some_and(|until| Instant::now() < *until) {
            return None;
        }
        // After these two steps, a leader has applied all that this member has, and so has its last compaction.
        self.peers.leadership(member).await?;
        let mut client = self.peers.client(member).await.ok()?;
        client.catch_up().await.ok()?;
        if !may_lead && self.peers.leadership(member).await?.leader == member {
            return None;
        }
        let began = Instant::now();
        let hash = client.hash(revision).await;
        if is_large && !matches!(hash, Err(RequestError::Refused { .. })) {
            self.rests_until.insert(member, Instant::now() + began.elapsed() * REST_FACTOR);
        }
        Some(hash)
    }

    /// Whether etcd can have only one hash. If it finds no key at the revision, it also hashes what a compaction has
    /// not removed yet. It may overlook a key that the revision itself creates.
    /// Source: etcd 3.7.4 server/storage/mvcc/hash.go (WriteKeyValue).
    async fn is_definite(&self, own: Hash) -> bool {
        if own.compact_revision <= 0 {
            return true;
        }
        let all = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision: own.revision,
            limit: KEYS_MAX,
            keys_only: true,
            serializable: true,
            ..RangeRequest::default()
        };
        let found = self.core_handle.call_as_root(Request::Range(all)).await;
        matches!(found, Ok(Response::Range(range)) if range.kvs.iter().any(|kv| kv.create_revision < own.revision))
    }
}

/// The size before the last compactions counts too, because etcd can take minutes to complete them.
fn may_ask_leader(status: &StatusResponse) -> bool {
    status.db_size_bytes.max(status.db_size_in_use_bytes) <= LEADER_BYTES_MAX
}

/// The members that may hash the newest data, in the order in which they are asked. The leader is the last of `etcds`.
fn witnesses(
    status: &StatusResponse,
    etcds: &[MemberId],
    others: &[MemberId],
    is_verified: bool,
) -> Vec<Witness> {
    let is_large = status.db_size_in_use_bytes > FOLLOWER_BYTES_MAX;
    if is_large && is_verified {
        return Vec::new();
    }
    let of_etcd = etcds.iter().filter_map(|&member| {
        if may_ask_leader(status) {
            return Some(Witness::Etcd(member));
        }
        (member != status.leader).then_some(Witness::Follower { member, is_large })
    });
    // Two members of Holdfast would agree on the same mistake, so they do not replace the later comparisons with etcd.
    let of_holdfast = others.iter().filter(|_| !is_verified).copied().map(Witness::Holdfast);
    if is_large { of_holdfast.chain(of_etcd).collect() } else { of_etcd.chain(of_holdfast).collect() }
}

//! The connections to the members that still run etcd.
//!
//! A member of etcd *receives* on a stream that it opens, and sends on the one that the other member has opened. So
//! `dial` receives and `send` answers etcd's request, which `routes` accepts. Snapshots, leases and hashes have
//! requests of their own. The node sees only its usual messages, within the limits of
//! `holdfast_core::internal::etcd_peer`.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/rafthttp.

mod client;
mod comparison;
mod dial;
pub mod frames;
mod leases;
mod routes;
mod send;
mod snapshot;
pub mod translation;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

pub use client::{EtcdConnection, Hash, RequestError, is_etcd};
use comparison::Comparisons;
pub use comparison::{EtcdLeader, Users};
use holdfast_core::Node;
use holdfast_core::base::{LogIndex, MemberId};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::etcd_peer::may_come_from_etcd;
use holdfast_core::peer::PeerMessage;
use holdfast_etcd_files::directory::messages::RaftMessage;
pub use holdfast_etcd_files::directory::remedy_for_version;
pub use holdfast_etcd_files::directory::{Checked, EARLIEST, messages, supported_version, write};
pub use holdfast_etcd_files::directory::{DATABASE, EtcdMember, Rules, UnknownEntry, Unusable, is_segment};
use snapshot::EtcdSnapshots;
use tokio::sync::watch;
use translation::Translation;

use crate::peer::{PeerEvent, Shared};

/// How long etcd's members may stay after the takeover. A leader that has handed over stops by itself meanwhile.
const DISMISS_AFTER: Duration = Duration::from_secs(1);

/// What all connections to members of etcd share.
#[derive(Debug)]
pub struct EtcdPeers {
    shared: Shared,
    translation: Translation,
    snapshots: EtcdSnapshots,
    comparisons: Comparisons,
    /// The commit index at the start of this member.
    replay_end: LogIndex,
    stage: watch::Sender<Stage>,
    /// The members from which this one receives.
    connected: Mutex<BTreeMap<MemberId, Connected>>,
}

/// How far the move has come, according to the state of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The log is being replayed, or the data is from a backup. The member may have left etcd's cluster, which its
    /// messages would then disturb.
    Unknown,
    Following {
        cluster: ClusterVersion,
    },
    TakenOver {
        at: Instant,
        has_leader: bool,
    },
}

#[derive(Clone, Debug)]
struct Connected {
    url: String,
    version: ClusterVersion,
}

impl EtcdPeers {
    /// `node` has not taken a turn yet. `directory` is where snapshots are stored while they arrive.
    pub fn new(shared: Shared, node: &Node, rules: Rules, directory: PathBuf) -> Arc<EtcdPeers> {
        Arc::new(EtcdPeers {
            translation: Translation::new(shared.identity.member_id, rules),
            snapshots: EtcdSnapshots::new(directory),
            comparisons: Comparisons::new(),
            replay_end: LogIndex(node.gauges().committed),
            stage: watch::Sender::new(Stage::Unknown),
            connected: Mutex::default(),
            shared,
        })
    }

    /// Follows the state of the node. Call it after the roster has been updated.
    pub fn observe(&self, node: &Node) {
        let state = node.state();
        let is_joining = state.kv.revision() == 1;
        let has_leader = node.gauges().has_leader;

        let stage = match self.stage() {
            Stage::TakenOver { at, .. } => Stage::TakenOver { at, has_leader },
            _ if state.applied < self.replay_end => return,
            _ if !state.seen.is_empty() => Stage::TakenOver { at: Instant::now(), has_leader },
            _ if state.follows_etcd() || is_joining => Stage::Following { cluster: state.versions.cluster },
            _ => return,
        };
        self.stage.send_if_modified(|known| std::mem::replace(known, stage) != stage);
    }

    /// Waits until no etcd can lead any more.
    pub async fn takeover(&self) {
        let mut stage = self.stage.subscribe();
        stage
            .wait_for(|stage| matches!(stage, Stage::TakenOver { .. }))
            .await
            .expect("`self` has the sender");
    }

    pub(crate) fn is_taken_over(&self) -> bool {
        matches!(self.stage(), Stage::TakenOver { .. })
    }

    /// The members of etcd to which this one is connected.
    pub fn members(&self) -> Vec<MemberId> {
        self.connected().keys().copied().collect()
    }

    /// Opens a further connection to one of `members`.
    pub async fn client(&self, member: MemberId) -> Result<EtcdConnection, RequestError> {
        let url = self.connected().get(&member).ok_or(RequestError::NotConnected)?.url.clone();
        EtcdConnection::connect(&self.shared.transport, &url).await
    }

    fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    fn connected(&self) -> MutexGuard<'_, BTreeMap<MemberId, Connected>> {
        self.connected.lock().expect("no thread panics while it holds the lock")
    }

    /// Whether this member exchanges messages with that one, which runs etcd.
    fn follows(&self, member: MemberId) -> bool {
        matches!(self.stage(), Stage::Following { .. }) && !self.shared.is_removed(member)
    }

    /// Whether this etcd must stop, so that its clients use other members. A removed member is never told so: after
    /// `--force-new-cluster` on a learner, the removed ones are a healthy cluster. And without a leader, this member
    /// may be the one that was forgotten when the majority went back to etcd.
    fn dismisses(&self, member: MemberId) -> bool {
        matches!(self.stage(), Stage::TakenOver { at, has_leader: true } if at.elapsed() >= DISMISS_AFTER)
            && self.shared.roster.borrow().members.iter().any(|known| known.id == member)
    }

    /// Translates a message of etcd, and passes it to the node.
    async fn receive(&self, from: MemberId, message: RaftMessage) {
        match self.translation.incoming(message) {
            Ok(Some(message)) if !self.comparisons.take_response(from, &message) => {
                self.deliver(from, message).await
            }
            Ok(_) => {}
            Err(why) => self.give_up(from, &why),
        }
    }

    async fn deliver(&self, from: MemberId, message: PeerMessage) {
        if self.follows(from) && may_come_from_etcd(&message) {
            let permit = self.shared.reserve_bytes(message.size_hint()).await;
            self.shared.report(PeerEvent::Message { from, message, permit });
        }
    }

    /// Stops this member, which must not skip anything that etcd sends.
    fn give_up(&self, from: MemberId, why: &Unusable) {
        if self.follows(from) {
            let why = format!(
                "cannot follow member {from:x}, which runs etcd: {why}; first return this member to etcd with \
                 `holdfastutl to-etcd`, or take it out of the cluster if it has only joined for a trial; {}",
                why.remedy()
            );
            self.shared.report(PeerEvent::Unsupported { why });
        }
    }
}

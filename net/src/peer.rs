//! Connections between members, on the peer port.
//!
//! Each member opens a connection to every other one and sends its messages there, so that two members have a
//! connection in each direction. Where one cannot connect to the other, its messages use the connection that the
//! other one opened (`sending_half`). Chunks of a snapshot have a connection of their own, opened when there are any,
//! so that they never delay a heartbeat. A connection begins with a hello from both sides (`hello`), and
//! carries messages only if both nodes accept the other one (`introductions`).
//!
//! Messages wait in an `Outbox`, whose size in bytes is limited. If it is full or the member cannot be reached, further
//! messages are dropped, and the core is notified. A slow member does not delay the others.
//!
//! Cost of a message: one insertion into a queue with its own lock, one encoding, and two copies on the thread for
//! connections. Messages that are queued while a frame is being sent share the next frame.

mod accept;
mod dial;
mod error;
mod hello;
mod introductions;
mod members;
mod metrics;
mod outbox;
mod presence;
mod receive;
mod round_trips;
mod sending_half;
mod transport;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use accept::{PeerService, REMOVED, ResponseFrames, SENDER_REMOVED};
use bytes::Bytes;
#[cfg(not(madsim))]
pub(crate) use dial::reason;
pub use dial::{Dial, dial};
pub use error::PeerRequestError;
pub use hello::{CLUSTER_MISMATCH, Hello, MEMBER_MISMATCH, PROTOCOL, VERSION_MISMATCH};
use holdfast_api::proto::holdfast::PeerFrame;
use holdfast_core::base::{ClusterId, MemberId};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Member;
pub use introductions::{Greeting, Introductions, Meeting};
pub use members::{MemberList, request_members};
pub use metrics::PeerMetrics;
pub use outbox::{Outbox, Outboxes, PostResult};
pub use presence::{Presence, WaitingHost, probe};
pub use round_trips::RoundTrips;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
#[cfg(madsim)]
pub use transport::Block;
pub use transport::PeerTransport;

/// Received bytes that the core has not processed yet, from all members. At the limit, connections stop reading.
const RECEIVED_BYTES_MAX: usize = 64 << 20;

/// Bytes of messages in one frame. A larger message is sent in a frame of its own.
pub(crate) const FRAME_BYTES_MAX: usize = 1 << 20;

/// Largest frame accepted: an append with one request at its limit, or the commands of one turn.
pub(crate) const RECEIVE_BYTES_MAX: usize = 512 << 20;

/// How long a member may be unreachable before this is logged, and how often the report is repeated, both in the log
/// and to the member itself.
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/probing_status.go (statusErrorInterval), there 5 s.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// This member, as it introduces itself to other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    pub cluster_id: ClusterId,
    pub member_id: MemberId,
    /// The URLs at which others reach this member. Members that do not have it in their state yet receive them in its
    /// hello.
    pub peer_urls: Vec<String>,
}

/// The members of the cluster, according to this member's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// Ascending by id.
    pub members: Vec<Member>,
    /// Members that were removed for good.
    pub removed: BTreeSet<MemberId>,
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// All messages except for chunks of snapshots.
    Messages,
    /// Chunks of snapshots, for followers whose next entries are no longer in the leader's log.
    Snapshots,
}

impl ConnectionKind {
    /// The name in logs.
    pub fn name(self) -> &'static str {
        match self {
            ConnectionKind::Messages => "messages",
            ConnectionKind::Snapshots => "snapshots",
        }
    }
}

/// Why this member cannot connect to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialFailure {
    /// The peer URL that was tried last.
    pub url: String,
    pub why: String,
}

/// What connections report to the core loop.
#[derive(Debug)]
pub enum PeerEvent {
    /// A member has opened a connection to this one, and its hello is valid. `peer_urls` are the URLs of that member.
    /// `outboxes` expects the outboxes whose messages are for that member.
    Hello { from: MemberId, peer_urls: Vec<String>, outboxes: oneshot::Sender<Outboxes> },
    /// A message from a member. Dropping `permit` releases its share of `RECEIVED_BYTES_MAX`.
    Message { from: MemberId, message: PeerMessage, permit: OwnedSemaphorePermit },
    /// Messages that were recently put into the member's outbox may not have reached it.
    Unreachable { member: MemberId },
    /// The member `from` cannot connect to this one, and sends its messages on the connection that this one opened.
    UnreachableFrom { from: MemberId, failure: DialFailure },
    /// Another member reports that this one was removed from the cluster.
    Removed,
    /// An etcd has sent what this release cannot apply, so this member has to stop.
    Unsupported { why: String },
    /// An event for the log.
    Note(PeerNote),
}

/// Events of connections, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerNote {
    /// A connection to a member is established.
    Connected { member: MemberId, url: String, kind: ConnectionKind },
    /// A connection broke, or the first attempt to connect failed.
    Lost { member: MemberId, url: String, kind: ConnectionKind, why: String },
    /// The member has been unreachable for some time. Repeated while that lasts.
    Unreachable { member: MemberId, failure: DialFailure },
    /// This member refused a hello or a message.
    Refused { from: MemberId, why: String },
    /// The other member refused the hello of this one.
    RefusedBy { member: MemberId, url: String, why: String },
    /// The server at the peer URL of a member is an etcd, not a Holdfast member.
    RealEtcd { member: MemberId, url: String },
    /// The member still ran etcd after the takeover, and was told to stop.
    Dismissed { member: MemberId },
}

/// After how long without progress a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerTimeouts {
    /// Time without a frame from the other member: `--raft-read-timeout`.
    pub read: Duration,
    /// Time for which a frame waits to be sent: `--raft-write-timeout`.
    pub write: Duration,
}

impl PeerTimeouts {
    /// etcd's defaults, which are also its minimum.
    /// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/transport.go (DefaultConnReadTimeout).
    pub const MIN: PeerTimeouts =
        PeerTimeouts { read: Duration::from_secs(5), write: Duration::from_secs(5) };
}

/// The state that all connections of this member share.
#[derive(Clone, Debug)]
pub struct Shared {
    pub identity: Arc<PeerIdentity>,
    pub roster: watch::Receiver<Roster>,
    pub events: mpsc::UnboundedSender<PeerEvent>,
    pub metrics: PeerMetrics,
    pub transport: PeerTransport,
    pub timeouts: PeerTimeouts,
    /// `None`: no member may run etcd.
    #[cfg(not(madsim))]
    pub etcd: Option<Arc<crate::from_etcd::EtcdPeers>>,
    pub round_trips: RoundTrips,
    pub introductions: Introductions,
    /// A permit for each byte of `queue_bytes_max`.
    received_bytes: Arc<Semaphore>,
    /// `RECEIVED_BYTES_MAX`, or less under a memory limit.
    queue_bytes_max: usize,
}

impl Shared {
    pub fn new(
        identity: PeerIdentity,
        roster: watch::Receiver<Roster>,
        events: mpsc::UnboundedSender<PeerEvent>,
        metrics: PeerMetrics,
        transport: PeerTransport,
        introductions: Introductions,
    ) -> Shared {
        let received_bytes = Arc::new(Semaphore::new(RECEIVED_BYTES_MAX));
        let identity = Arc::new(identity);
        Shared {
            identity,
            roster,
            events,
            metrics,
            transport,
            timeouts: PeerTimeouts::MIN,
            #[cfg(not(madsim))]
            etcd: None,
            round_trips: RoundTrips::default(),
            introductions,
            received_bytes,
            queue_bytes_max: RECEIVED_BYTES_MAX,
        }
    }

    /// The first frame that this member sends on a connection.
    fn hello(&self, to: MemberId, kind: ConnectionKind, introduction: Bytes) -> PeerFrame {
        let PeerIdentity { cluster_id, member_id, peer_urls } = &*self.identity;
        let hello = Hello {
            protocol: PROTOCOL,
            features: 0,
            cluster_id: *cluster_id,
            from: *member_id,
            to,
            kind,
            peer_urls: peer_urls.clone(),
        };
        let messages = vec![introduction];
        PeerFrame { hello: hello.encode(), messages, reads_responses: true, ..PeerFrame::default() }
    }

    /// Updates the number of connections on which this member sends messages to the member `to`.
    pub(crate) fn count_active(&self, to: MemberId, is_active: bool) {
        let local = format!("{:x}", self.identity.member_id);
        let remote = format!("{to:x}");
        let active = self.metrics.active.with_label_values(&[&local, &remote]);
        if is_active { active.inc() } else { active.dec() }
    }

    /// Counts the end of an active connection.
    pub(crate) fn count_disconnected(&self, to: MemberId) {
        let local = format!("{:x}", self.identity.member_id);
        let remote = format!("{to:x}");
        self.metrics.disconnected.with_label_values(&[&local, &remote]).inc();
    }

    /// Sends an event to the core loop. If the loop has ended, the event is dropped: the connections end as well.
    pub(crate) fn report(&self, event: PeerEvent) {
        self.events.send(event).ok();
    }

    pub(crate) fn is_removed(&self, member: MemberId) -> bool {
        self.roster.borrow().removed.contains(&member)
    }

    /// Lowers the memory for received messages, and for those to each member. It must precede all clones.
    pub fn limit_queues(&mut self, bytes_max: usize) {
        self.queue_bytes_max = bytes_max.clamp(1, RECEIVED_BYTES_MAX);
        self.received_bytes = Arc::new(Semaphore::new(self.queue_bytes_max));
    }

    /// Creates the queues for the messages to one member.
    pub fn new_outboxes(&self) -> Outboxes {
        Outboxes::within(self.queue_bytes_max)
    }

    /// Waits until a message of `bytes` fits beside the other received ones, and reserves its share.
    pub(crate) async fn reserve_bytes(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits =
            u32::try_from(bytes.clamp(1, self.queue_bytes_max)).expect("the limit is less than 4 GiB");
        let permit = Arc::clone(&self.received_bytes).acquire_many_owned(permits).await;
        permit.expect("the semaphore is never closed")
    }
}

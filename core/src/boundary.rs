//! The interface between a node and the program that embeds it: everything that goes in, and everything that comes
//! out.
//!
//! The core does no I/O. The program (here the server or the simulator) owns the clock, the disk and the network, and
//! drives the node in a loop:
//!
//! ```text
//! inputs  <- what has happened since the last turn: requests, messages, finished disk writes, the tick
//! node.step(now, &mut inputs, &mut effects)
//! perform effects.list in order; call step again at effects.wake_at, or as soon as there are new inputs
//! ```
//!
//! The node guarantees:
//!
//! - Each effect may be performed as soon as `step` returns it. What has to wait for the disk is returned only after
//!   the write has been reported as durable (`Input::Persisted`), so the program needs no ordering rules of its own.
//! - After `Effect::Halt`, the node ignores all inputs. Only a new `Node::open` continues from what is on the disk.
//!
//! The program guarantees:
//!
//! - `now` never goes back.
//! - Each effect that names a *completion* below gets exactly one such input, when it has been performed. If that is
//!   impossible, for instance because a flush failed, the program stops the node.
//!
//! Programs may match every variant of [`Input`] and [`Effect`], so these never gain one. The interface grows by
//! [`FurtherInput`] and [`FurtherOutput`] instead, which a program needs only for the [`Options`](crate::Options) that
//! it turns on. The options, the seed, the times and the inputs determine everything that a node does, so a program
//! that records them can replay its run.

use std::sync::Arc;

use bytes::Bytes;

use crate::base::{
    Instant, Key, KeyValue, LeaseId, LogIndex, Lsn, MemberId, Revision, StreamId, WaiterId, WatchId,
};
pub use crate::checkpoint::CheckpointStep;
use crate::cluster_version::{ClusterVersion, Versions};
use crate::entry_report::EntryReport;
use crate::introduction::Introduction;
use crate::memory::ProgramMemory;
use crate::peer::PeerMessage;
use crate::quotas::{GroupUse, QuotaRules};
use crate::request::{Alarm, Credentials, Request, Response, Secret};
use crate::stamp::ClientAddress;
use crate::status::Status;

/// Something that has happened, reported to the node.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// A client's request. The node responds with exactly one `Effect::Reply`, unless `Abandon` comes first.
    Client { waiter: WaiterId, credentials: Credentials, request: Request },
    /// The client no longer waits for a reply, for instance because it disconnected. A reply may still be returned;
    /// ignore it. A write may still take effect, but the node does not propose it again after a change of leader.
    /// After [`FurtherOutput::ResponseHeld`], this frees the memory of the reply.
    Abandon { waiter: WaiterId },
    /// An operation of a client on its watch stream. The first operation with a new `stream` opens it.
    Stream { stream: StreamId, op: StreamOp },
    /// All log frames up to and including `through` are on stable storage. Completes `Effect::Append`.
    Persisted { through: Lsn },
    /// The step of `Effect::Checkpoint` has been carried out, or has failed (`ok: false`), for instance because the
    /// disk is full.
    Checkpointed { ok: bool },
    /// A message from another member, whose identity the connection has verified. Messages may be late, duplicated,
    /// reordered or lost.
    Peer { from: MemberId, message: PeerMessage },
    /// Messages recently sent to `member` were lost, or may have been.
    Unreachable { member: MemberId },
    /// The hash of a password. Completes `Effect::HashPassword`.
    PasswordHashed { job: u64, hash: Secret },
    /// Whether a password matches its hash. Completes `Effect::CheckPassword`. `entropy`: 128 fresh random bits from a
    /// cryptographic generator; the client's token is made from them.
    PasswordChecked { job: u64, fits: bool, entropy: u128 },
    /// Past revisions of this member, oldest first, from a record that survives restarts. Optional and possibly
    /// incomplete: only periodic auto-compaction uses it, to continue its schedule after a restart.
    Recalled { moments: Vec<PastRevision> },
    /// One heartbeat interval (`Config::heartbeat_ns`) has passed. The last input of its turn, at most one in a turn.
    Tick,
}

/// `age_ns` ago, the store of this member was at `revision` or at a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastRevision {
    /// How long ago the moment was.
    pub age_ns: u64,
    /// The revision that the store had reached then.
    pub revision: i64,
}

/// The last size of the database that an earlier run reported, as in `Node::gauges`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastSize {
    /// `Node::epoch` of that run.
    pub epoch: u64,
    /// `Gauges::bytes` at the end of that run.
    pub bytes: u64,
}

/// Something that the node requests from the program.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Effect {
    /// Append `frames` to the log and flush it. Completion: `Input::Persisted` with the same `through`. There is one
    /// append at a time. If the flush fails, the program has to stop: it is unknown what is on the disk.
    Append { frames: Bytes, through: Lsn },
    /// The response to an `Input::Client`.
    Reply { waiter: WaiterId, result: Result<Response, Status> },
    /// A message for a watch stream. Messages of one stream must stay in order.
    Deliver { stream: StreamId, response: WatchResponse },
    /// A step in writing a checkpoint file. Completion: `Input::Checkpointed`. There is one step at a time.
    Checkpoint(CheckpointStep),
    /// Log frames up to and including `through` are no longer needed; their space may be reused. No completion.
    Reclaim { through: Lsn },
    /// Send a message to another member. It may be lost, but appends should stay in order where the transport allows
    /// it. No completion; if the message is known to be lost, report `Input::Unreachable`.
    Send { to: MemberId, message: PeerMessage },
    /// `member` belongs to the cluster and listens on `peer_urls`. Replaces an earlier `Connect` of this member.
    Connect { member: MemberId, peer_urls: Vec<String> },
    /// `member` no longer belongs to the cluster: close its connections and accept none from it.
    Disconnect { member: MemberId },
    /// Hash a password with bcrypt (`--bcrypt-cost`) and a fresh salt, outside of the turn since that is slow.
    /// Completion: `Input::PasswordHashed`.
    HashPassword { job: u64, password: Secret },
    /// Compare a password with a bcrypt hash, outside of the turn. An empty hash matches no password. Completion:
    /// `Input::PasswordChecked`.
    CheckPassword { job: u64, password: Secret, hash: Secret },
    /// An event for the operator's log. No completion.
    Note(Note),
    /// The node has stopped and cannot continue. The program exits and prints `why`.
    Halt { why: String },
}

/// An optional input, which the program passes between two turns with [`Node::pass`](crate::Node::pass). It can change
/// the replicated state only through the log, by making the node propose entries.
///
/// Most variants report an event. Those from `MemoryLimit` on each set one of the [`Options`](crate::Options), and are
/// valid only once, before the first turn. A program that calls [`Node::open_with`](crate::Node::open_with) does not
/// need them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FurtherInput {
    /// The checkpoint file at this index is damaged or missing, so the next turns write a new one.
    /// [`Scrub`](crate::checkpoint::Scrub) finds such files. The input must keep its order with the completions of
    /// [`CheckpointStep::End`].
    DamagedCheckpoint(LogIndex),
    /// The log up to this frame is damaged, and later frames go to other files. The next turns write a checkpoint and
    /// reclaim it. [`LogScrub`](crate::wal::scrub::LogScrub) finds such damage.
    DamagedLog(Lsn),
    /// The bytes that [`FurtherOutput::ReadCheckpoint`] has requested, or why they cannot be read.
    CheckpointRead(Result<Bytes, String>),
    /// The memory outside of the node has changed.
    ProgramMemory(ProgramMemory),
    /// Replaces the [`quotas`](crate::quotas) for prefixes. The next turns count the groups, and until then the earlier
    /// rules apply. A turn should follow.
    PrefixQuotas(Arc<QuotaRules>),
    /// The program has compared this member with those of its cluster that still run etcd. `None`: they are equal.
    ComparedWithEtcd(Option<EtcdDifference>),

    /// The wall clock at the next turn, in milliseconds since 1970. A leader puts it into the log, as the time of the
    /// following changes. A node that never receives it records neither times nor authors.
    WallClock(i64),
    /// Where the request of this waiter has come from, for the author of its change. It precedes the request.
    Sender(WaiterId, ClientAddress),
    /// The log should get the leader's time even without a change, so that the revision at a recent time is certain. A
    /// turn should follow. The wish is lost without a leader, or if it is repeated within 20 ms.
    TimeWanted,

    /// The round trip has changed. Before the first turn, this also sets
    /// [`orders_elections`](crate::Options::orders_elections).
    OrderedElections {
        /// The longest round trip to another member, or 0 if none is known.
        round_trip_ns: u64,
    },
    /// The connections with this member have closed, and it refuses new ones. If it leads after the inputs of the next
    /// turn, an ordered election begins at once. This is a hint, on which no guarantee depends.
    PeerEnded(MemberId),
    /// The connections with this member have closed, and it has not answered a new one within a few round trips. The
    /// node acts as on [`PeerEnded`](FurtherInput::PeerEnded), although only the network may have failed.
    PeerDisconnected(MemberId),

    /// Completes [`FurtherOutput::StoreLedger`]. A turn should follow.
    LedgerStored,
    /// Another member, whose identity the connection has verified, has introduced itself. A turn should follow.
    Introduced(Box<Introduction>),
    /// A member of this cluster has expected another one at this address, and has introduced itself to that one. A turn
    /// should follow.
    MistakenForAnother(Box<Introduction>),
    /// An operator has given up what the [`Doubt`](crate::ledger::Doubt) with this id protects.
    LossAccepted(u64),

    /// Sets [`memory_limit_bytes`](crate::Options::memory_limit_bytes).
    MemoryLimit(u64),
    /// Sets [`response_budget_bytes`](crate::Options::response_budget_bytes).
    ResponseBudget(u64),
    /// Sets [`event_budget_bytes`](crate::Options::event_budget_bytes).
    EventBudget(u64),
    /// Sets [`free_space_retention_ns`](crate::Options::free_space_retention_ns).
    FreeSpace {
        /// History of this age is always kept.
        retention_ns: u64,
    },
    /// Sets [`reads_checkpoints`](crate::Options::reads_checkpoints).
    ReadsCheckpoints,
    /// Sets [`past_size`](crate::Options::past_size).
    PastSize(PastSize),
    /// Sets [`keeps_ledger`](crate::Options::keeps_ledger) and [`ledger`](crate::Options::ledger).
    Ledger(Option<Bytes>),
    /// After [`Ledger`](FurtherInput::Ledger): sets [`objection_wait_ns`](crate::Options::objection_wait_ns).
    AwaitObjections {
        /// It is rounded up to whole ticks.
        wait_ns: u64,
    },
    /// Sets [`reports_ended_leases`](crate::Options::reports_ended_leases).
    ReportEndedLeases,
    /// Sets `Options::reports_applied_entries`.
    #[doc(hidden)]
    ReportAppliedEntries,
}

/// How a member differs from those that run etcd. It still stores entries and votes, but does not try to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EtcdDifference {
    /// It has another list of members.
    Members,
    /// Its keys have another hash. It refuses the requests of clients, and the program should end their watches.
    Data,
}

/// An optional result of a turn, which the program takes with [`Node::next_output`](crate::Node::next_output) before
/// the next turn. A program receives only those that it has asked for with its [`Options`](crate::Options).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FurtherOutput {
    /// This turn's reply to the waiter counts against the budget for responses, until the program passes
    /// [`Input::Abandon`] for it.
    ResponseHeld(WaiterId),
    /// This reply has been held for [`UNREAD_NS`], and other requests wait for memory. Unless its client is still
    /// receiving it, the program should drop it. It is reported on each tick.
    UnreadResponse(WaiterId),
    /// This stream has returned no credit for [`UNREAD_NS`], and other streams or reads wait for memory. Unless its
    /// client is still receiving events, the program should close it. It is reported on each tick.
    UnreadStream(StreamId),
    /// Read a part of a checkpoint file, and pass [`FurtherInput::CheckpointRead`] before the next turn.
    ReadCheckpoint {
        /// [`checkpoint_file`](crate::checkpoint::files::checkpoint_file) makes the name of the file from it.
        index: LogIndex,
        /// The position of the first byte.
        offset: u64,
        /// The number of bytes.
        len: u64,
    },
    /// The node proposes a compaction, because its data nears the quota or the memory limit.
    #[non_exhaustive]
    FreeingSpace {
        /// The new compact revision.
        revision: Revision,
        /// How much the size of the data is expected to fall.
        freed_bytes: u64,
        /// The number of the proposal in this run of the member.
        counter: u64,
    },
    /// This member has applied the end of a lease. Entries that it replays after a restart are not reported, and
    /// neither are leases that a snapshot lacks.
    LeaseEnded(Box<EndedLease>),
    /// This member has applied an entry. Entries that it replays after a restart are not reported.
    #[doc(hidden)]
    EntryApplied(Box<EntryReport>),
    /// The node has given up this leader because of [`FurtherInput::PeerEnded`].
    LeaderEnded(MemberId),
    /// Replace the ledger by these bytes, with [`ledger::plan`](crate::ledger::plan). There is one write at a time.
    /// Completion: [`FurtherInput::LedgerStored`].
    StoreLedger(Bytes),
    /// The member may have forgotten something, and waits as this sentence for the operator says.
    Doubting(String),
    /// The member counts in the cluster again.
    #[non_exhaustive]
    DoubtEnded {
        /// False if it has stopped waiting before the others had shown that nothing is lost.
        is_proved: bool,
    },
    /// The reclaim of this turn removes the damage that [`FurtherInput::DamagedLog`] has reported.
    LogRepaired,
    /// A response or a revision waits for this many bytes. The program should disconnect a client that holds more.
    MemoryWanted(u64),
    /// This reply keeps a compaction waiting, which the data needs. The program should drop it, even if it is being
    /// read.
    ObstructingResponse(WaiterId),
    /// This turn refuses the waiter with [`Status::TooManyRequests`], because of the quota of this group.
    QuotaExceeded(WaiterId, Box<GroupUse>),
    /// The node has given up this leader because of [`FurtherInput::PeerDisconnected`].
    LeaderDisconnected(MemberId),
    /// With ordered elections: this leader hands over, because its disk has been much slower than
    /// those of a majority for seconds.
    #[non_exhaustive]
    SlowDisk {
        /// The member that is asked to lead.
        successor: MemberId,
        /// How long the last entry has taken to reach this disk.
        own_ns: u64,
        /// How long it has taken until a majority had acknowledged it.
        majority_ns: u64,
    },
}

/// How long a client may hold memory without reading while others wait for it. Their requests outlast this time.
pub const UNREAD_NS: u64 = 2_000_000_000;

/// A lease that has expired, or that a client has revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndedLease {
    /// The id of the lease.
    pub id: LeaseId,
    /// The TTL with which it was granted.
    pub ttl_s: i64,
    /// False if a client has revoked it.
    pub has_expired: bool,
    /// The log entry that has ended it.
    pub index: LogIndex,
    /// The revision at which its keys were deleted; `None` if it had none.
    pub revision: Option<Revision>,
    /// Its first keys, at most [`EndedLease::KEYS_MAX`].
    pub keys: Vec<Key>,
    /// The number of its keys, counted up to [`EndedLease::KEY_COUNT_MAX`].
    pub key_count: u64,
}

impl EndedLease {
    /// Limit for `keys`.
    pub const KEYS_MAX: usize = 4;
    /// Limit for `key_count`, so that counting is quick.
    pub const KEY_COUNT_MAX: usize = 1000;
}

/// An operation of a client on its watch stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum StreamOp {
    /// The credentials of the client; if sent at all, the first operation. They are used to authorize each watcher when
    /// it is created.
    Open { credentials: Credentials },
    /// Create a watcher. The response is a `WatchResponse` with `created`.
    Create(WatchCreate),
    /// Cancel a watcher. The response has `canceled`; no events follow it.
    Cancel { watch_id: WatchId },
    /// A manual progress request (etcd's `WatchProgressRequest`). The response contains the current revision. It is
    /// sent only if every watcher of the stream has received all events up to that revision.
    Progress,
    /// The client has received responses that cost `bytes` (`WatchResponse::credit_bytes`). Events are delivered while
    /// the credit of the stream is positive.
    Credit { bytes: u64 },
    /// The stream has ended. Nothing more is delivered to it.
    Close,
}

/// A request for a new watcher: etcd's `WatchCreateRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchCreate {
    /// `KeyRange::new` describes `key` and `range_end`.
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    pub range_end: Bytes,
    /// The first revision whose events are delivered. 0: the next one.
    pub start_revision: i64,
    /// Send a response without events at intervals, while there are none.
    pub progress_notify: bool,
    /// Do not deliver puts.
    pub no_put: bool,
    /// Do not deliver deletions.
    pub no_delete: bool,
    /// Include the previous value of the key in each event, unless it is compacted.
    pub prev_kv: bool,
    /// 0: the node chooses the id.
    pub watch_id: WatchId,
    /// The client accepts large responses in fragments.
    pub fragment: bool,
}

/// A response on a watch stream: etcd's `WatchResponse`. The crate `net` splits large ones into fragments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchResponse {
    /// The revision in the header of the response.
    pub revision: i64,
    /// The term of the last applied entry.
    pub raft_term: u64,
    /// -1 in the response to a manual progress request, and if a watcher was refused.
    pub watch_id: WatchId,
    /// The response confirms or refuses a new watcher.
    pub created: bool,
    /// The watcher has ended, and receives no more events.
    pub canceled: bool,
    /// Not 0 if the watcher was canceled because its next revision is compacted.
    pub compact_revision: i64,
    /// Why a new watcher was refused; empty otherwise.
    pub cancel_reason: &'static str,
    /// The client accepts this response in fragments.
    pub fragment: bool,
    /// Shared by all watchers with the same range and options.
    pub events: Arc<Vec<Event>>,
}

impl WatchResponse {
    /// The credit that delivering this response takes from its stream; the client returns it with `StreamOp::Credit`.
    /// Responses without events cost nothing, since there are no more of them than requests of the client.
    pub fn credit_bytes(&self) -> u64 {
        self.events.iter().map(Event::credit_bytes).sum()
    }
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The key after the change.
    pub kv: KeyValue,
    /// The key before the change, if the watcher has requested it.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    /// The share of one event in `WatchResponse::credit_bytes`: the bytes of its keys and values, and a constant.
    pub fn credit_bytes(&self) -> u64 {
        let kv_bytes = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64;
        64 + kv_bytes(&self.kv) + self.prev_kv.as_ref().map_or(0, kv_bytes)
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or changed.
    Put,
    /// The key was deleted, or its lease has ended.
    Delete,
}

/// An event for the operator's log. The server writes it in the words of etcd's log messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Note {
    /// This member has become the leader of `term`.
    BecameLeader { term: u64 },
    /// This member is no longer the leader.
    LostLeader { term: u64 },
    /// The name and client URLs of this member are in the log. The program starts to serve clients now.
    Published { name: String },
    /// The records of a compaction at `revision` have been removed.
    Compacted { revision: i64 },
    /// Auto-compaction proposes to compact at `revision`. `counter`: the number of the proposal in this run of the
    /// member.
    AutoCompaction { revision: i64, counter: u64 },
    /// A checkpoint of the state at `index` is on the disk.
    CheckpointWritten { index: LogIndex },
    /// A checkpoint could not be written. The node tries again later.
    CheckpointFailed { index: LogIndex },
    /// A lease has expired. This leader proposes to revoke it.
    LeaseExpired { id: i64 },
    /// The leader that this member follows has changed. `leader` can be the member itself; `None`: no leader is known.
    LeaderChanged { before: Option<MemberId>, leader: Option<MemberId>, term: u64 },
    /// A message from another member was dropped because no correct member sends it.
    PeerRefused { from: MemberId, what: &'static str },
    /// The log of member `to` ends before the first entry that this leader still has, so the leader sends its state.
    SnapshotSending { to: MemberId, index: LogIndex },
    /// The leader sends its state, because this member lacks entries that the leader no longer has.
    SnapshotReceiving { from: MemberId, index: LogIndex },
    /// The state received from a leader has replaced the state of this member.
    SnapshotInstalled { index: LogIndex },
    /// Entries after this one are applied by the rules of state version `version`.
    StateVersion { version: u32 },
    /// The cluster version has changed, or a downgrade was started or canceled.
    ClusterVersion { versions: Versions },
    /// All members run the release that the cluster was downgraded to.
    Downgraded { version: ClusterVersion },
    /// An alarm was raised or disarmed.
    Alarm { member: MemberId, alarm: Alarm, is_raised: bool },
    /// The hash of the data at a compaction. It is equal on all members with the same data.
    CompactionHash { revision: i64, compact_revision: i64, hash: u32 },
    /// A comparison of the members' data has started.
    Comparing { check: IntegrityCheck },
    /// A comparison has ended. `count`: the members that were compared, or the compactions if `check` is `Compaction`.
    Compared { check: IntegrityCheck, count: u32 },
    /// `member` has other data at `revision` than the majority. Id 0: there is no majority, so it is unknown which
    /// member is wrong.
    DataDiffers { check: IntegrityCheck, member: MemberId, revision: i64 },
    /// The cluster has removed this member. The node halts shortly after.
    Removed,
}

/// The kinds of comparisons of the members' data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntegrityCheck {
    /// A restarted member compares its data with the others before it serves clients.
    Initial,
    /// The leader compares the newest data of all members at regular intervals (`--corrupt-check-time`).
    Periodic,
    /// The leader compares the hashes that the members recorded at compactions.
    Compaction,
}

/// The result of one turn.
#[derive(Debug, Default)]
pub struct Effects {
    /// The effects, in the order in which they must be performed.
    pub list: Vec<Effect>,
    /// When to call `Node::step` again, even without an input. `None`: nothing to do until the next input.
    pub wake_at: Option<Instant>,
}

/// Bounds for the work of one turn and for memory. They differ between members, so applying an entry must not depend on
/// them.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Units of work in one turn, separately for applying, renewing leases, starting reads, continuing reads, watching
    /// and compacting. A unit is a visited key, or a kibibyte of keys and values. `Node::turn_work` counts them.
    pub work_max: u32,
    /// Bytes in one chunk of a checkpoint file, of a snapshot for another member, or of a file that recovery reads.
    pub checkpoint_piece_bytes_max: usize,
    /// A new checkpoint is written when the log since the last one takes more bytes on disk than this and than the data
    /// itself.
    pub checkpoint_log_bytes_min: u64,
    /// Bytes of applied entries that stay in memory for followers, also after a restart. Beyond 8 MiB, they take at
    /// most twice the size of the data.
    pub log_tail_bytes_max: u64,
    /// Like `log_tail_bytes_max`, but while a connected follower still needs the entries. A follower that lags further
    /// receives the whole state instead. With the lower limit alone, a slow follower would receive the state again and
    /// again during steady writes.
    pub log_lag_bytes_max: u64,
    /// Committed entries waiting in memory to be applied. Further ones stay in the log until then.
    pub committed_max: usize,
    /// Revisions in one response to a watcher that reads history (etcd: 1000).
    pub watch_revisions_max: u32,
    /// Initial credit of a watch stream, see `StreamOp::Credit`.
    pub watch_credit_bytes: u64,
    /// Committed entries that are not yet applied. Beyond, writes are refused with `too many requests` (etcd: 5000).
    pub proposals_max: usize,
    /// How far a lease revocation may exceed `proposals_max` (etcd: 5000 with the feature `PriorityRequest`, otherwise
    /// 0).
    pub revokes_max: usize,
    /// Bytes of entries in the leader's log that are not yet committed. Beyond, proposals are refused.
    pub proposals_bytes_max: u64,
    /// Bytes of entries in one message to a follower. A single larger entry is still sent.
    pub append_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            work_max: 10_000,
            checkpoint_piece_bytes_max: 1 << 20,
            checkpoint_log_bytes_min: 128 << 20,
            log_tail_bytes_max: 64 << 20,
            log_lag_bytes_max: 512 << 20,
            committed_max: 8192,
            watch_revisions_max: 1000,
            watch_credit_bytes: 1 << 20,
            proposals_max: 5000,
            revokes_max: 0,
            proposals_bytes_max: 256 << 20,
            append_bytes_max: 1 << 20,
        }
    }
}

/// How the reason of an `Effect::Halt` ends if the member's data is older than the cluster knows it to be.
pub const OUTDATED_DATA: &str =
    "the data directory was lost or replaced; remove the member and add it again under a new id";

/// How the reason of an `Effect::Halt` ends if another member has forced a new cluster without this one.
pub const FORCED_OUT: &str = "if that was a mistake, stop that member, and start this one again";

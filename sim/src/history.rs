//! The history of a run: everything that clients requested and received, and the log that the members agreed on.
//!
//! The checks read nothing else. `Moment::seq` orders all events of the simulated world, so "before" never depends on
//! two equal times.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_core::Status;
use holdfast_core::base::{MemberId, WaiterId};
use holdfast_core::boundary::{EndedLease, StreamOp, WatchResponse};
use holdfast_core::internal::command::{Command, RequestId};
use holdfast_core::internal::entry_report::EntryReport;
use holdfast_core::internal::raft::Payload;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_scenarios::MemberNames;

use crate::oracle::auth::EntryUser;
use crate::oracle::model::ModelCommand;

/// When something happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Position in the order of all events.
    pub seq: u64,
    /// Virtual time.
    pub at_ns: u64,
    /// Turn of the node in which it happened, for reports.
    pub turn: u64,
}

/// One run of a member's process, from its start to its end.
#[derive(Clone, Debug)]
pub struct ProcessRun {
    /// Number of the member, from 0.
    pub member: usize,
    pub from: Moment,
    pub until: Option<Moment>,
}

/// One request of a client.
#[derive(Clone, Debug)]
pub struct Op {
    pub client: u32,
    /// The id under which the node knows it.
    pub waiter: WaiterId,
    /// The member that received it.
    pub member: usize,
    /// Index into `History::runs`: the process run that received it.
    pub run: usize,
    /// The credentials that the client sent.
    pub credentials: Credentials,
    pub request: Request,
    /// When the client sent it.
    pub call: Moment,
    /// When the node took the request in a turn. `None`: it never arrived.
    pub arrived: Option<Moment>,
    pub response: Option<RecordedResponse>,
}

/// The response to a request.
#[derive(Clone, Debug)]
pub struct RecordedResponse {
    pub at: Moment,
    pub result: Result<Response, Status>,
    /// Last entry that the responding node had applied at the end of that turn. The response cannot depend on later
    /// state of the node.
    pub applied: u64,
    /// Number of entries committed by then. What the leader reported to the node cannot depend on a later one.
    pub committed: u64,
}

impl RecordedResponse {
    /// The revision in the response's header. Refusals and responses without a header have none.
    pub fn revision(&self) -> Option<i64> {
        revision_of(self.result.as_ref().ok()?)
    }
}

/// The revision in a response's header, if it has one.
pub fn revision_of(response: &Response) -> Option<i64> {
    response.header().map(|header| header.revision)
}

/// One committed entry of the log. Its index is its position in `History::log`, counted from 1.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub term: u64,
    /// Id of the request, which contains the proposer. `None` for entries that raft itself adds.
    pub id: Option<RequestId>,
    pub command: ModelCommand,
    /// The user that requested it, as known to the proposer.
    pub by: EntryUser,
    /// The entry as the core reads it, for a replay.
    pub payload: Payload,
    /// The process run that proposed it. For entries that raft itself adds, the one that applied it first.
    pub run: usize,
    /// When a member was first seen to have or to send the entry.
    pub seen: Moment,
    /// Term of the member that applied it first. It was committed in this term or an earlier one.
    pub committed_in: u64,
    /// When a member applied it as leader, in ns. The timers of a lease begin then. `None`: no leader did so far.
    pub led_ns: Option<u64>,
}

impl LogEntry {
    /// Whether it is a command that etcd has logged.
    pub fn is_from_etcd(&self) -> bool {
        matches!(&self.payload, Payload::Command(bytes) if Command::is_from_etcd(bytes))
    }
}

/// One watch stream, from its first operation on.
#[derive(Clone, Debug)]
pub struct Stream {
    pub member: usize,
    pub run: usize,
    /// All messages in both directions, in order.
    pub messages: Vec<(Moment, StreamMessage)>,
    /// Whether it was open until the end of the run and had credit left.
    pub stays_open: bool,
}

/// A message on a stream.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    Op(StreamOp),
    /// A delivery, with the last entry that its node had applied at the end of that turn.
    Delivered(WatchResponse, u64),
}

/// Hash of a node's state at an applied index.
#[derive(Clone, Copy, Debug)]
pub struct Digest {
    pub run: usize,
    pub at: Moment,
    pub applied: u64,
    pub hash: u64,
}

/// A moment at which the node of a stream had no work left and could have sent it events, since it had read all others.
#[derive(Clone, Copy, Debug)]
pub struct Lull {
    pub at: Moment,
    /// The last entry that the node had applied.
    pub applied: u64,
}

/// From `at` on, a process run lacks the tokens of the entries up to `through`. It has found these entries at its
/// start, or has received a snapshot instead.
#[derive(Clone, Copy, Debug)]
pub struct SkippedEntries {
    pub run: usize,
    pub at: Moment,
    pub through: u64,
}

/// What a member has reported about an entry.
#[derive(Clone, Debug)]
pub struct Reported {
    pub entry: Box<EntryReport>,
    pub ended: Option<Box<EndedLease>>,
}

/// The figures behind metrics that depend only on the applied entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    pub keys: u64,
    pub revision: i64,
    pub compact_revision: i64,
    pub auth_revision: u64,
    pub leases: u64,
}

/// Bounds that the run keeps, as far as the checks depend on them.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunBounds {
    /// Largest rate error of the members' clocks.
    pub drift: f64,
    /// The speed of the fastest clock, if that is beyond the drift.
    pub clock_rate_max: f64,
    /// Smallest effective TTL in seconds.
    pub ttl_min_s: i64,
    pub txn_ops_max: usize,
    /// A lease must be gone at most this long after its TTL, in ns of true time.
    pub expiry_slack_ns: u64,
    /// Time that a new leader may add to a lease, in ns of the members' clocks.
    pub election_ns: u64,
    /// Longest time between two progress notifications on an idle watch without faults, in ns of true time.
    pub progress_ns: u64,
    /// Time after the fault phase by which its pauses and stalls have ended, in ns.
    pub progress_slack_ns: u64,
    /// How long a simple token lasts after its last use on a member, by that member's clock.
    pub token_ttl_ns: u64,
    /// How much longer than its TTL a token may be valid, since machines pause.
    pub token_slack_ns: u64,
    /// Whether the run has no faults at all.
    pub is_undisturbed: bool,
    /// Whether it also has timeouts and limits with which modest clients must always be served.
    pub is_calm: bool,
    /// Time between two checkpoints of a lease; `None`: there are none.
    pub lease_checkpoint_ns: Option<u64>,
    /// How much later a lease may end because the leader revokes others first.
    pub backlog_ns: u64,
    /// Whether members disarm their own alarms.
    pub frees_space: bool,
    /// Whether a member may refuse requests for missing space.
    pub has_quota: bool,
    /// Whether members refuse membership changes that could cost the quorum.
    pub strict_reconfig: bool,
    /// Largest number of learners that members allow.
    pub learners_max: u32,
}

impl RunBounds {
    /// No clock of a member runs faster.
    pub fn fastest_rate(&self) -> f64 {
        (1.0 + self.drift).max(self.clock_rate_max)
    }

    /// A time on the clock of a member lasts at least this share of it in true time.
    pub fn shortest_share(&self) -> f64 {
        (1.0 - self.drift).min(1.0 / self.fastest_rate())
    }
}

/// A member that became leader.
#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    pub at: Moment,
    pub term: u64,
    pub member: MemberId,
    pub run: usize,
}

/// Everything that happened in one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// For the messages of the checks.
    pub names: MemberNames,
    pub bounds: RunBounds,
    pub runs: Vec<ProcessRun>,
    pub ops: Vec<Op>,
    /// The committed log: at each index, the entry of the first member that applied it.
    pub log: Vec<LogEntry>,
    /// The request for which a process run has proposed a command, by the run and the counter of its `RequestId`.
    pub proposals: BTreeMap<(usize, u64), usize>,
    pub streams: Vec<Stream>,
    /// By the index of the stream, in order.
    pub lulls: BTreeMap<usize, Vec<Lull>>,
    pub digests: Vec<Digest>,
    pub skipped: Vec<SkippedEntries>,
    /// By log index: the first report of the entry, and the first figures of the state after it.
    pub reports: BTreeMap<u64, Reported>,
    pub figures: BTreeMap<u64, Figures>,
    pub leaderships: Vec<Leadership>,
    /// The spans of true time in which the clock of a machine stood still, in ns.
    pub suspensions: Vec<Range<u64>>,
    /// Ids of the members, by number.
    pub ids: Vec<MemberId>,
    /// When the faults stopped.
    pub recovery_since: Moment,
    /// When a wait after a torn write has last timed out while no member was the leader.
    pub waited_until: Moment,
    pub end: Moment,
}

impl History {
    /// Whether the cluster comes from etcd, and its first `count` entries contain no takeover.
    pub fn follows_etcd_at(&self, count: usize) -> bool {
        let is_own = |entry: &LogEntry| matches!(entry.payload, Payload::Command(_)) && !entry.is_from_etcd();
        self.log.iter().any(LogEntry::is_from_etcd) && !self.log.iter().take(count).any(is_own)
    }

    /// The request for which an entry was proposed, as an index into `ops`. `None`: a member has proposed it for
    /// itself, for a login, or for a promotion that another member has forwarded.
    pub fn request_of(&self, entry: &LogEntry) -> Option<usize> {
        self.proposals.get(&(entry.run, entry.id?.counter)).copied()
    }

    /// From when on no fault has any effect.
    pub fn settled_ns(&self) -> u64 {
        if self.bounds.is_undisturbed { 0 } else { self.recovery_since.at_ns + self.bounds.progress_slack_ns }
    }

    /// For how long clocks have stood still after `since_ns`.
    pub fn suspended_ns(&self, since_ns: u64) -> u64 {
        self.suspensions.iter().map(|span| span.end.saturating_sub(span.start.max(since_ns))).sum()
    }

    /// The empty history of a new run.
    pub fn new(bounds: RunBounds) -> History {
        History { bounds, ..History::default() }
    }
}

//! The interface between a node and the program that embeds it: [`Input`] goes in, and [`Effect`] comes out.
//!
//! The core does no I/O. The program owns the clock, the disk and the network, and drives the node in one loop:
//!
//! ```text
//! inputs  <- what has happened since the last turn: requests, messages, finished disk writes, the tick
//! node.step(now, &mut inputs, &mut effects)
//! perform effects.list; take the next turn when there is an input, or at effects.wake_at
//! ```
//!
//! The node guarantees:
//!
//! - Only [`Node::step`](crate::Node::step) changes it. What it was opened with, the times and the inputs determine
//!   all that it does, so a program that records them can replay its run.
//! - An effect may be performed at once. What has to wait for the disk is returned only after that write is complete.
//! - After [`Effect::Halt`], it ignores all inputs. Only a node that is opened anew continues from what is on the disk.
//!
//! The program guarantees:
//!
//! - `now` never goes back. Once in each heartbeat interval, a turn has [`Input::Tick`] as its last input.
//! - It passes inputs in the order in which they have happened, and performs effects in the order of their list.
//! - Each effect that names a *completion* gets exactly one such input, in any later turn, when it has been performed.
//!   If that is impossible, for instance because a flush has failed, the program stops the node.
//! - Each connection to another member begins with [introductions](crate::introduction).
//!
//! Both enums are exhaustive, so that the compiler shows a program each new duty.

mod halt;
mod limits;
mod note;
mod stream;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::halt::Halt;
pub use self::limits::Limits;
pub use self::note::{EndedLease, IntegrityCheck, Note};
pub use self::stream::{EventKind, StreamOp, WatchCreate, WatchEvent, WatchResponse};
use crate::base::{Instant, LogIndex, Lsn, MemberId, StreamId, WaiterId};
pub use crate::checkpoint::CheckpointStep;
use crate::encoded;
use crate::introduction::Introduction;
#[doc(inline)]
pub use crate::memory::ProgramMemory;
use crate::peer::PeerMessage;
#[doc(inline)]
pub use crate::quotas::{GroupUse, QuotaRules};
use crate::request::{Credentials, Request, Response, Secret};
use crate::stamp::ClientAddress;
use crate::status::Status;

/// Something that has happened, reported to the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// A client's request. The node responds with exactly one `Effect::Reply`, unless `Abandon` comes first. The
    /// `address` becomes a part of the author of a change.
    Client { waiter: WaiterId, credentials: Credentials, address: Option<ClientAddress>, request: Request },
    /// The client no longer waits for a reply, for instance because it disconnected. A reply may still be returned;
    /// ignore it. A write may still take effect, but the node does not propose it again after a change of leader.
    /// This also completes a reply that `is_held`.
    Abandon { waiter: WaiterId },
    /// An operation of a client on its watch stream. The first operation with a new `stream` opens it.
    Stream { stream: StreamId, op: StreamOp },

    /// A message from another member, whose identity the connection has verified. Messages may be late, duplicated,
    /// reordered or lost.
    Peer {
        from: MemberId,
        #[serde(with = "encoded")]
        message: PeerMessage,
    },
    /// Another member, whose identity the connection has verified, has introduced itself.
    Introduced(#[serde(with = "encoded")] Box<Introduction>),
    /// A member of any cluster has expected another one at this address, and has introduced itself to that one.
    MistakenForAnother(#[serde(with = "encoded")] Box<Introduction>),
    /// Messages recently sent to `member` were lost, or may have been.
    Unreachable { member: MemberId },
    /// The connections with this member have closed, and it refuses new ones. If it leads after the inputs of this
    /// turn, an ordered election begins at once. This is a hint, on which no guarantee depends.
    PeerEnded(MemberId),
    /// The connections with this member have closed, and it has not answered a new one within a few round trips. The
    /// node acts as on `PeerEnded`, although only the network may have failed.
    PeerDisconnected(MemberId),
    /// The longest round trip to another member has changed. Ordered elections wait for it.
    RoundTrip { longest_ns: u64 },
    /// The program has compared this member with those of its cluster that still run etcd. `None`: they are equal.
    ComparedWithEtcd(Option<EtcdDifference>),

    /// Completes `Effect::Append`: all log frames up to and including `through` are on stable storage.
    Persisted { through: Lsn },
    /// Completes `Effect::Checkpoint`. Unless `ok`, the step has failed, for instance because the disk is full.
    Checkpointed { ok: bool },
    /// Completes `Effect::ReadCheckpoint`. The node halts if these are not the bytes that it has written.
    CheckpointRead(#[serde(with = "encoded")] Bytes),
    /// Completes `Effect::StoreLedger`.
    LedgerStored,
    /// Completes `Effect::HashPassword`.
    PasswordHashed { job: u64, hash: Secret },
    /// Completes `Effect::CheckPassword`. `entropy`: 128 fresh random bits from a cryptographic generator; the client's
    /// token is made from them.
    PasswordChecked { job: u64, fits: bool, entropy: u128 },

    /// The checkpoint file at this index is damaged or missing, so the node writes a new one.
    /// [`Scrub`](crate::checkpoint::Scrub) finds such files.
    DamagedCheckpoint(LogIndex),
    /// The log up to this frame is damaged, and later frames go to other files. The node writes a checkpoint, and
    /// reclaims that part. [`LogScrub`](crate::wal::scrub::LogScrub) finds such damage.
    DamagedLog(Lsn),
    /// The memory outside of the node has changed.
    ProgramMemory(ProgramMemory),
    /// An operator has replaced the quotas for prefixes. The earlier rules apply until the node has
    /// counted the new groups.
    PrefixQuotas(#[serde(with = "encoded")] Arc<QuotaRules>),
    /// An operator has given up what the [`Doubt`](crate::ledger::Doubt) with this id protects.
    LossAccepted(u64),

    /// The wall clock in this turn and until the next reading, in milliseconds since 1970. A leader logs it as the time
    /// of its changes. A node that never receives it records neither times nor authors.
    WallClock(i64),
    /// Past revisions of this member, oldest first, from a record that survives restarts. Optional and possibly
    /// incomplete: only periodic auto-compaction uses it, to continue its schedule after a restart.
    Recalled { moments: Vec<PastRevision> },
    /// One heartbeat interval (`Config::heartbeat_ns`) has passed.
    Tick,
}

impl Input {
    /// The request of a client whose address is unknown.
    pub fn client(waiter: WaiterId, credentials: Credentials, request: Request) -> Input {
        Input::Client { waiter, credentials, address: None, request }
    }
}

/// Something that the node requests from the program.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Effect {
    /// The response to an `Input::Client`. If it `is_held`, it counts against the budget for responses until it has
    /// been sent. Completion, only in that case: `Input::Abandon`. `full_group`: the prefix whose quota has refused the
    /// request.
    Reply {
        waiter: WaiterId,
        result: Result<Response, Status>,
        is_held: bool,
        full_group: Option<Box<GroupUse>>,
    },
    /// A message for a watch stream.
    Deliver { stream: StreamId, response: WatchResponse },
    /// Take memory away from a client, because others need it.
    Evict(Eviction),

    /// Send a message to another member. It may be lost, but appends should stay in order where the transport allows
    /// it. If the message is known to be lost, report `Input::Unreachable`.
    Send { to: MemberId, message: PeerMessage },
    /// `member` belongs to the cluster and listens on `peer_urls`. Replaces an earlier `Connect` of this member.
    Connect { member: MemberId, peer_urls: Vec<String> },
    /// `member` no longer belongs to the cluster: close its connections and accept none from it.
    Disconnect { member: MemberId },

    /// Append `frames` to the log and flush it. There is one append at a time. Completion: `Input::Persisted` with the
    /// same `through`.
    Append { frames: Bytes, through: Lsn },
    /// Log frames up to and including `through` are no longer needed; their space may be reused.
    Reclaim { through: Lsn },
    /// A step in writing a checkpoint file. There is one step at a time. Completion: `Input::Checkpointed`.
    Checkpoint(CheckpointStep),
    /// Read `len` bytes at `offset` from the [file](crate::checkpoint::files::checkpoint_file) of the checkpoint at
    /// `index`. There is one read at a time. Completion: `Input::CheckpointRead`.
    ReadCheckpoint { index: LogIndex, offset: u64, len: u64 },
    /// Replace the ledger by these bytes, with [`ledger::plan`](crate::ledger::plan). There is one write at a time.
    /// Completion: `Input::LedgerStored`.
    StoreLedger(Bytes),

    /// Hash a password with bcrypt (`--bcrypt-cost`) and a fresh salt, outside of the turn since that is slow.
    /// Completion: `Input::PasswordHashed`.
    HashPassword { job: u64, password: Secret },
    /// Compare a password with a bcrypt hash, outside of the turn. An empty hash matches no password. Completion:
    /// `Input::PasswordChecked`.
    CheckPassword { job: u64, password: Secret, hash: Secret },

    /// A report, which asks for nothing.
    Note(Note),
    /// The node has stopped and cannot continue. The program exits and prints why.
    Halt(Halt),
}

/// The result of one turn.
#[derive(Debug, Default)]
pub struct Effects {
    /// The effects, in the order in which they must be performed.
    pub list: Vec<Effect>,
    /// When to call `Node::step` again, even without an input. `None`: nothing to do until the next input.
    pub wake_at: Option<Instant>,
}

/// Who has to give up memory. The node repeats this on each tick for as long as it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// This reply has been held for [`UNREAD_NS`], and other requests wait for memory. Drop it, unless its client is
    /// still receiving it.
    UnreadResponse(WaiterId),
    /// This stream has returned no credit for [`UNREAD_NS`], and other streams or reads wait for memory. Close it,
    /// unless its client is still receiving events.
    UnreadStream(StreamId),
    /// This reply keeps a compaction waiting, which the data needs. Drop it, even if it is being read.
    ObstructingResponse(WaiterId),
    /// A response or a revision waits for this many bytes. Disconnect a client that holds more.
    MemoryWanted(u64),
}

/// How long a client may hold memory without reading while others wait for it. Their requests outlast this time.
pub const UNREAD_NS: u64 = 2_000_000_000;

/// `age_ns` ago, the store of this member was at `revision` or at a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRevision {
    /// How long ago the moment was.
    pub age_ns: u64,
    /// The revision that the store had reached then.
    pub revision: i64,
}

/// The last size of the database that an earlier run reported, as in `Node::gauges`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastSize {
    /// `Node::epoch` of that run.
    pub epoch: u64,
    /// `Gauges::bytes` at the end of that run.
    pub bytes: u64,
}

/// How a member differs from those that run etcd. It still stores entries and votes, but does not try to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdDifference {
    /// It has another list of members.
    Members,
    /// Its keys have another hash. It refuses the requests of clients, and the program should end their watches.
    Data,
}

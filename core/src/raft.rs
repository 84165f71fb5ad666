//! Consensus: raft-rs, with a tracker of what is durable (`DurabilityTracker`).
//!
//! raft-rs treats everything in `RaftStorage` as persisted, but the tracker records what is on disk: each `Ready` that
//! must be synced becomes one log frame, and raft-rs is notified once that frame is durable. So committed entries, and
//! with them replies, depend on this member's own disk, and a message is sent only when everything that it promises is
//! durable.
//!
//! Source: Raft thesis §3.5, §6.4, §10.2.1; raft-rs 0.7.0 `raw_node.rs` (async ready).

mod changes;
pub mod check;
mod convert;
mod durability;
mod figures;
mod invariants;
mod leaderships;
mod messages;
mod removal_notice;
mod restraint;
mod stall;
mod storage;
mod succession;
mod tail;
mod timeouts;
mod timing;

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, Message, MessageType};
use raft::{RawNode, SnapshotStatus, StateRole};
use slog::{Discard, Logger, o};

pub use self::check::MessageError;
use crate::base::{LogIndex, Lsn, MemberId, Term, mix};
use crate::lineage::{Leadership, Lineage};
use crate::sizes::Sizes;
use crate::wal::{self, EntryFrame, Frame, FrameKind, FrameWriter};
use changes::Changes;
use check::{Receiver, check, check_announcement};
pub use convert::to_raft_entry;
use convert::{committed_of, marker_of, read_of, to_raft_hard, to_wal_entry, to_wal_hard};
use durability::DurabilityTracker;
use removal_notice::RemovalNotice;
pub(crate) use restraint::{Position, Restraint};
use storage::RaftStorage;
pub(crate) use succession::Evidence;
use succession::Succession;

/// Term of the entries that a new cluster starts with. Elections start with the next term.
pub const BOOTSTRAP_TERM: Term = Term(1);

/// Timing and identity of this member's Raft.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub id: MemberId,
    /// Ticks without a leader before an election. Each timeout is random, from this to twice as many.
    pub election_ticks: u32,
    pub pre_vote: bool,
    /// Bytes of uncommitted entries above which Raft drops proposals.
    pub uncommitted_bytes_max: u64,
    /// Bytes of entries in one message.
    pub append_bytes_max: u64,
    /// Committed entries that may wait to be applied. Above this number, only messages are taken from raft-rs.
    pub committed_max: usize,
    /// Log bytes in memory above which a member that lags in applying accepts no further entries.
    pub lag_bytes_max: u64,
}

/// Bytes of applied entries that are kept in memory.
#[derive(Clone, Copy, Debug)]
pub struct Keep {
    /// For followers that may reconnect.
    pub tail_bytes_max: u64,
    /// While a connected follower needs them.
    pub lag_bytes_max: u64,
}

/// What Raft starts with: the contents of the log and the checkpoint.
pub struct RaftBoot {
    /// Index and term of the entry before `entries`: the last one that the state contains, or (0, 0).
    pub truncated: (LogIndex, Term),
    /// Entries up to `truncated` that followers may need.
    pub applied: Vec<wal::Entry>,
    /// Entries after `truncated`.
    pub entries: Vec<wal::Entry>,
    pub hard: wal::HardState,
    pub conf: ConfState,
    /// Frames on disk that contain entries.
    pub frames: VecDeque<EntryFrame>,
    /// The last frame on disk that contains a hard state.
    pub hard_at: Lsn,
    /// Continues the frames of the log.
    pub writer: FrameWriter,
    pub start: LogStart,
    /// The boot nonce: a random number that makes the first frame of this run unique.
    pub life: u64,
}

/// What the first frames of this run have to contain besides its boot record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStart {
    /// Nothing: the log on disk is complete.
    Continues,
    /// `entries` and `hard`: the data directory is empty.
    Fresh,
    /// `entries` and `hard`, after a marker that replaces the old log. That log ends before the checkpoint, or differs
    /// from it there: the checkpoint came from a leader, and the process ended before the log recorded it.
    OlderThanCheckpoint,
    /// `entries` from this position on, and `hard`: the log on disk ends before it.
    Extended { kept: usize },
}

/// A committed entry that is on this member's disk. Returned in log order.
#[derive(Clone, Debug)]
pub struct Committed {
    pub index: LogIndex,
    pub term: Term,
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The first entry of a leader's term, until the cluster has a lineage.
    Empty,
    /// The first entry of a leadership.
    Claim(Bytes),
    Command(Bytes),
    Conf(Bytes),
}

/// What Raft has returned.
#[derive(Default)]
pub struct RaftOutput {
    pub committed: VecDeque<Committed>,
    /// Confirmed read rounds, each with the index that has to be applied before its reads.
    pub reads: Vec<(u64, LogIndex)>,
    /// Members whose log ends before the first entry here. raft-rs waits until they have received a snapshot.
    pub needing_snapshot: Vec<MemberId>,
}

/// Why a proposal was refused. It will not enter the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// There are too many bytes of uncommitted entries.
    Overload,
    /// Leadership is being transferred.
    Transfer,
    /// An earlier membership change is not applied yet.
    PendingConf,
}

/// raft-rs with the tracker of what is durable.
pub struct Consensus {
    /// What the node has not processed yet. `drain` adds to it.
    pub output: RaftOutput,
    sizes: Sizes,
    raw: RawNode<RaftStorage>,
    config: RaftConfig,
    seed: u64,
    /// Number of elections started, so that each gets a different timeout.
    attempt: u64,
    succession: Succession,
    /// On a leader: the followers that it had heard at its last check of the quorum.
    counted_followers: Vec<u64>,
    restraint: Restraint,
    /// Whether this member may be unable to win any election, because of a move from etcd.
    may_lose: bool,
    durability: DurabilityTracker,
    install: Install,
    /// Whether this member has applied its own removal. raft-rs is then no longer called, and only waiting messages are
    /// sent.
    detached: bool,
    /// Whether too many entries wait to be applied, so that no further ones are accepted.
    is_full: bool,
    removal_notice: RemovalNotice,
    /// Membership changes in the log that are not known to be committed, oldest first.
    changes: Changes,
    /// The commit index at the last membership change. Members that were removed then may have acknowledged entries up
    /// to here.
    conf_committed: LogIndex,
    lineage: Lineage,
    /// The program's wall clock, or 0.
    unix_ms: i64,
}

/// Progress of the installation of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Install {
    None,
    /// The log in memory was replaced. The frame that records it, made from `Ready` `number`, is not durable yet.
    Written {
        number: u64,
        index: LogIndex,
        term: Term,
    },
    /// The frame is durable. Next, the state has to be replaced.
    Durable {
        index: LogIndex,
        term: Term,
    },
}

impl Consensus {
    /// Starts Raft with the contents of the log, and buffers the boot record, on which everything else waits.
    /// `lineage`: that of the state.
    pub fn open(config: RaftConfig, boot: RaftBoot, mut lineage: Lineage, seed: u64) -> Consensus {
        let RaftBoot { truncated, applied, entries, hard, conf, frames, hard_at, writer, start, life } = boot;
        let changes = Changes::of(&entries, hard.commit);
        let begun = entries.iter().filter_map(|it| Leadership::begun_by(it.index, it.term, &it.data));
        begun.for_each(|leadership| lineage.push(leadership));
        let (LogIndex(last_applied), Term(its_term)) = truncated;
        let mut storage = RaftStorage::new((last_applied, its_term), to_raft_hard(&hard), conf);
        let mut durability = DurabilityTracker::new(writer, frames, hard_at, life);
        let first = |snapshot, entries| Frame { kind: FrameKind::Ready, hard: Some(hard), snapshot, entries };
        match start {
            LogStart::Continues => {}
            LogStart::Fresh => durability.push(first(None, entries.clone())),
            LogStart::Extended { kept } => durability.push(first(None, entries[kept..].to_vec())),
            LogStart::OlderThanCheckpoint => durability.push(first(Some(truncated), entries.clone())),
        }
        storage.keep_applied(applied.into_iter().map(to_raft_entry));
        storage.append(entries.into_iter().map(to_raft_entry).collect());
        let raft_config = raft::Config {
            id: config.id.0,
            election_tick: config.election_ticks as usize,
            heartbeat_tick: 1,
            applied: last_applied,
            check_quorum: true,
            pre_vote: config.pre_vote,
            // raft-rs 0.7.0 would add entries to a queued append without entries, even if they do not follow it.
            batch_append: false,
            max_size_per_msg: config.append_bytes_max,
            max_inflight_msgs: 256,
            max_uncommitted_size: config.uncommitted_bytes_max,
            max_committed_size_per_ready: Sizes::default().ready_bytes_max.into(),
            ..raft::Config::default()
        };
        let logger = Logger::root(Discard, o!());
        let raw = RawNode::new(&raft_config, storage, &logger).expect("the configuration is valid");
        let mut consensus = Consensus {
            output: RaftOutput::default(),
            sizes: Sizes::default(),
            raw,
            config,
            seed,
            attempt: 0,
            succession: Succession::default(),
            counted_followers: Vec::new(),
            restraint: Restraint::default(),
            may_lose: false,
            durability,
            install: Install::None,
            detached: false,
            is_full: false,
            removal_notice: RemovalNotice::default(),
            changes,
            conf_committed: LogIndex(0),
            lineage,
            unix_ms: 0,
        };
        consensus.redraw_election_timeout();
        consensus
    }

    /// Handles a Raft message from another member. Errors: the message is invalid.
    pub fn step(&mut self, from: MemberId, message: Message) -> Result<(), MessageError> {
        if self.detached {
            self.step_detached(from, &message);
            return Ok(());
        }
        let Some(mut message) = self.admit(from, message)? else { return Ok(()) };
        let offered = leaderships::begun_in(&message.entries);
        let is_untimely = self.needs_durable_log(&message)
            || self.is_outdated_rejection(&message)
            || self.exceeds_backlog(&message)
            || self.exceeds_stalled_disk(&message);
        if is_untimely || !self.take_leadership(&mut message, &offered) {
            return Ok(());
        }

        let has_entries = !message.entries.is_empty();
        self.step_in_order(message);
        if has_entries {
            self.follow_append(offered);
        }
        Ok(())
    }

    /// A snapshot has been received completely and is on this member's disk. Returns true if raft-rs replaces the log
    /// with it; then the state has to be replaced when `take_installed` returns it. `conf` and `lineage` are those of
    /// the received state. Errors: the announcement is invalid.
    pub fn step_snapshot(
        &mut self,
        from: MemberId,
        announcement: Message,
        conf: &ConfState,
        lineage: &Lineage,
    ) -> Result<bool, MessageError> {
        assert!(!self.is_installing(), "one snapshot at a time");
        if self.detached || self.is_absent() {
            return Ok(false);
        }
        check_announcement(&announcement, from.0, self.receiver(), conf)?;
        let (index, term) = marker_of(announcement.get_snapshot());
        if !self.is_continued_by(index, term, lineage) {
            return Ok(false);
        }

        self.step_checked(announcement);
        let replaces_log = self.raw.snap().is_some();
        if replaces_log {
            self.lineage.clone_from(lineage);
        }
        Ok(replaces_log)
    }

    fn step_checked(&mut self, message: Message) {
        // An error means a response from a member that has left the configuration. It is ignored.
        let _unknown_sender = self.raw.step(message);
        self.claim_leadership();
        self.redraw_election_timeout();
    }

    fn receiver(&self) -> Receiver {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        Receiver { id: raft.id, term: raft.term, leads, last_index: raft.raft_log.last_index() }
    }

    /// Messages to `member` were lost. A leader then sends single messages until one is acknowledged.
    pub fn report_unreachable(&mut self, member: MemberId) {
        if !self.detached {
            self.raw.report_unreachable(member.0);
        }
    }

    /// The snapshot transfer to `member` has ended. Reported once for each member in `RaftOutput::needing_snapshot`.
    pub fn report_snapshot(&mut self, member: MemberId, is_complete: bool) {
        if !self.detached {
            let status = if is_complete { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.raw.report_snapshot(member.0, status);
        }
    }

    /// Transfers leadership to another voter. raft-rs cancels this after an election timeout.
    pub fn transfer_leader(&mut self, member: MemberId) {
        assert!(self.is_leader(), "only a leader can transfer leadership");
        self.raw.transfer_leader(member.0);
        self.redraw_election_timeout();
    }

    /// Frames up to and including `through` are durable.
    pub fn on_persisted(&mut self, through: Lsn) {
        self.durability.on_persisted(through);
        self.release_readies();
        if !self.is_leader() && self.is_sole_voter() && !self.detached && !self.is_installing() {
            self.campaign_alone();
        }
    }

    /// Appends commands to the log, all of them or none. Only on the leader.
    pub fn propose(&mut self, commands: impl IntoIterator<Item = Bytes>) -> Result<(), Dropped> {
        assert!(self.is_leader(), "raft-rs would forward the proposal by itself");
        let entries: Vec<Entry> =
            commands.into_iter().map(|data| Entry { data, ..Entry::default() }).collect();
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.id.0;
        message.set_entries(entries.into());
        let result = self.raw.step(message);
        self.redraw_election_timeout();
        result.map_err(|_| match self.raw.raft.lead_transferee {
            Some(_) => Dropped::Transfer,
            None => Dropped::Overload,
        })
    }

    /// Appends a membership change to the log. Only on the leader, and only if the previous change has been applied.
    ///
    /// `MsgPropose` would make raft-rs parse the entry as protobuf. Its other checks are done here: at most one
    /// unapplied change, in a configuration that is not joint (this core never makes joint ones).
    /// Source: raft-rs 0.7.0 `raft.rs`, `step_leader`.
    pub fn propose_conf(&mut self, data: Bytes) -> Result<(), Dropped> {
        assert!(self.is_leader(), "only a leader appends to its log");
        if self.has_open_change() {
            return Err(Dropped::PendingConf);
        }
        let raft = &mut self.raw.raft;
        if raft.lead_transferee.is_some() {
            return Err(Dropped::Transfer);
        }
        let index = raft.raft_log.last_index() + 1;
        let entry = Entry { entry_type: EntryType::EntryConfChange, data, ..Entry::default() };
        if !raft.append_entry(&mut [entry]) {
            return Err(Dropped::Overload);
        }
        raft.pending_conf_index = index;
        raft.bcast_append();
        self.redraw_election_timeout();
        Ok(())
    }

    /// Starts a round that confirms leadership. `RaftOutput::reads` returns its `number`, which must be unique in this
    /// run. Returns false until an entry of this term is committed: raft-rs would drop the round silently.
    pub fn read_round(&mut self, number: u64) -> bool {
        if !self.is_leader() || !self.raw.raft.commit_to_current_term() {
            return false;
        }
        let mut context = Vec::with_capacity(16);
        context.extend_from_slice(&self.raw.raft.term.to_le_bytes());
        context.extend_from_slice(&number.to_le_bytes());
        self.raw.read_index(context);
        true
    }

    pub(crate) fn set_sizes(&mut self, sizes: &Sizes) {
        self.sizes = *sizes;
        self.raw.raft.set_max_committed_size_per_ready(sizes.ready_bytes_max.into());
    }

    /// Takes everything that raft-rs has ready: makes log frames, queues messages, and adds committed entries and
    /// confirmed read rounds to `output`.
    pub fn drain(&mut self) {
        let mut rounds = 0;
        while rounds < self.sizes.readies_max && self.has_ready() {
            rounds += 1;
            let mut ready = self.raw.ready();
            if let Some(hard) = ready.hs() {
                self.raw.mut_store().hard = hard.clone();
                self.durability.request_hard_state();
            }
            let snapshot = (!ready.snapshot().is_empty()).then(|| marker_of(ready.snapshot()));
            let changes_members = self.changes.take_committed(ready.entries(), self.raw.store().hard.commit);
            if ready.must_sync() || changes_members {
                let entries = ready.entries().iter().map(to_wal_entry).collect();
                let hard = self.durability.is_hard_pending().then(|| to_wal_hard(&self.raw.store().hard));
                self.durability.push(Frame { kind: FrameKind::Ready, hard, snapshot, entries });
            }
            if changes_members {
                self.durability.hold_all_messages();
            }
            if let Some((index, term)) = snapshot {
                let conf = ready.snapshot().get_metadata().get_conf_state().clone();
                self.raw.mut_store().replace(index.0, term.0, conf);
                self.install = Install::Written { number: ready.number(), index, term };
                // The snapshot contains these entries. Their membership changes must not be applied after its
                // configuration.
                self.output.committed.clear();
            }
            self.raw.mut_store().append(ready.take_entries());
            self.queue_messages(ready.take_messages(), true);
            self.queue_messages(ready.take_persisted_messages(), false);
            self.output.reads.extend(ready.take_read_states().into_iter().filter_map(read_of));
            self.output.committed.extend(ready.take_committed_entries().into_iter().map(committed_of));
            self.durability.record_ready(ready.number());
            self.raw.advance_append_async(ready);
            self.release_readies();
        }
        self.redraw_election_timeout();
    }

    /// Whether raft-rs has something that `drain` would return.
    pub fn has_ready(&self) -> bool {
        // Heartbeats and responses must not wait for slow entries: followers that receive none elect another leader.
        let may_take =
            self.output.committed.len() < self.config.committed_max || !self.raw.raft.msgs.is_empty();
        may_take && !self.detached && self.raw.has_ready()
    }

    /// Applies a membership change that `drain` returned.
    pub fn apply_conf_change(&mut self, change: &ConfChange) {
        if self.detached {
            return;
        }
        let conf = self.raw.apply_conf_change(change).expect("single steps, in log order, are valid");
        self.raw.mut_store().conf = conf;
        self.conf_committed = self.committed();
        if change.change_type == ConfChangeType::RemoveNode && change.node_id == self.raw.raft.leader_id {
            self.begin_election();
        }
        self.redraw_election_timeout();
    }

    /// Index and term of a snapshot that the log durably records, returned once. The caller replaces the state with the
    /// received one, and then calls `on_applied`.
    pub fn take_installed(&mut self) -> Option<(LogIndex, Term)> {
        let Install::Durable { index, term } = self.install else { return None };
        self.install = Install::None;
        Some((index, term))
    }

    /// Whether a snapshot has replaced the log but not yet the state. Nothing is applied meanwhile.
    pub fn is_installing(&self) -> bool {
        self.install != Install::None || self.raw.snap().is_some()
    }

    /// The next frames to append, if the previous append is durable.
    pub fn take_frames(&mut self) -> Option<(Bytes, Lsn)> {
        self.durability.take_frames()
    }

    /// Whether the boot record of this run is durable, and with it everything that replay found.
    pub fn is_booted(&self) -> bool {
        self.durability.is_booted()
    }

    /// Whether everything that had to be synced is durable. Required before a checkpoint: raft-rs can count an
    /// overwritten entry as persisted before its replacement is.
    pub fn is_settled(&self) -> bool {
        self.durability.is_settled()
    }

    /// Whether this member's current term and vote are durable.
    pub fn is_vote_durable(&self) -> bool {
        self.durability.is_vote_durable()
    }

    /// Includes the hard state in the next frame, so that earlier frames can be reclaimed.
    pub fn refresh_hard_state(&mut self) {
        self.durability.request_hard_state();
    }

    /// Releases the frames that a checkpoint at `index` makes unnecessary, and returns the last of them.
    pub fn reclaim(&mut self, index: LogIndex) -> Lsn {
        self.durability.reclaim(index)
    }

    /// Writes the hard state in a frame of its own, and returns that frame.
    pub(crate) fn write_hard_state(&mut self) -> Lsn {
        let hard = Some(to_wal_hard(&self.raw.store().hard));
        self.durability.push(Frame { kind: FrameKind::Ready, hard, snapshot: None, entries: Vec::new() });
        self.durability.end()
    }

    /// Releases all frames up to `through`, which a checkpoint and a later hard state have replaced.
    pub(crate) fn abandon_frames(&mut self, through: Lsn) {
        self.durability.abandon(through);
    }

    /// The last frame that is known to be on disk.
    pub(crate) fn durable_frame(&self) -> Lsn {
        self.durability.durable()
    }

    /// Bytes on disk of frames with entries after `index`: what a replay from there would read.
    pub fn bytes_after(&self, index: LogIndex) -> u64 {
        self.durability.bytes_after(index)
    }

    pub fn is_leader(&self) -> bool {
        !self.detached && self.raw.raft.state == StateRole::Leader
    }

    /// Whether this leader is transferring its leadership. Until that ends, raft-rs drops proposals.
    pub fn is_transferring(&self) -> bool {
        self.is_leader() && self.raw.raft.lead_transferee.is_some()
    }

    /// Whether this member alone is a quorum, by the configuration applied so far.
    pub fn is_sole_voter(&self) -> bool {
        let voters = self.raw.raft.prs().conf().voters();
        voters.is_singleton() && voters.contains(self.config.id.0)
    }

    /// Whether this member is alone in the cluster, without learners.
    fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.raw.raft.prs().conf().learners().is_empty()
    }

    fn release_readies(&mut self) {
        let Some(last) = self.durability.take_persisted_ready() else { return };
        if self.detached {
            return;
        }
        self.raw.on_persist_ready(last);
        if let Install::Written { number, index, term } = self.install
            && number <= last
        {
            self.install = Install::Durable { index, term };
        }
    }
}

//! A machine: its disk and, while it runs, a process with a node and the queues that write to the disk.
//!
//! It does the same as the server, without threads: the same file operations in the same order, on the simulated disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use holdfast_core::base::{Instant, LogIndex, Lsn, MemberId};
use holdfast_core::boundary::{CheckpointStep, Effects, Input};
use holdfast_core::checkpoint::Checkpoints;
use holdfast_core::cluster_version::ClusterVersion;
use holdfast_core::disk::DiskOp;
use holdfast_core::node::Node;
use holdfast_core::wal::{Layout, Watermark};
use holdfast_scenarios::{CrashTrigger, Occurrence, OccurrenceCounter};

use super::connections::Connections;
use super::damage::{DamagedFile, Scrubbing};
use super::greedy::RenewalStream;
use super::memory::Sending;
use super::past::Journal;
use super::work::LastTurn;
use crate::disk::{DiskError, DiskFaults, SimDisk};
use crate::disk_ops::Flush;
use crate::rng::Rng;

/// The completion to report for a finished plan of file operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    Appended { through: Lsn },
    Checkpointed,
    Prepared,
    Nothing,
}

/// The kind of a disk queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskQueueKind {
    /// Appends and reclaims, in order.
    Log,
    /// Checkpoints.
    Checkpoint,
    /// Spare segments.
    Spare,
}

/// The result of advancing a queue by one operation.
#[derive(Debug)]
pub enum QueueProgress {
    Idle,
    /// An operation that takes no time is done. There may be more.
    Performed,
    /// The operation takes this long, in ns.
    Waits(u64),
    Finished(Done),
    Failed(Done, DiskError),
    /// The disk has no space for the next operation. Another `step` tries it again.
    Full,
}

/// Performs the file operations of a plan, one after the other.
#[derive(Debug, Default)]
pub struct DiskQueue {
    ops: VecDeque<DiskOp>,
    done: Option<Done>,
    flush: Option<Flush>,
}

impl DiskQueue {
    pub fn is_idle(&self) -> bool {
        self.done.is_none()
    }

    pub fn start(&mut self, ops: Vec<DiskOp>, done: Done) {
        assert!(self.is_idle(), "one plan at a time");
        self.ops = ops.into();
        self.done = Some(done);
    }

    /// Skips the rest of the plan and reports it as done: a planted fault for tests.
    pub fn skip_rest(&mut self) {
        self.ops.clear();
    }

    /// Cancels the plan and returns the completion that it would have had.
    pub fn fail(&mut self) -> Done {
        self.ops.clear();
        self.done.take().expect("the queue has a plan")
    }

    /// Completes the operation in progress, if any, and begins the next one.
    pub fn step(&mut self, disk: &mut SimDisk) -> QueueProgress {
        let Some(done) = self.done else { return QueueProgress::Idle };
        let result = match self.flush.take() {
            Some(flush) => disk.end(flush).map(|()| None),
            None => match self.ops.pop_front() {
                Some(op) => match disk.begin(&op) {
                    Err(DiskError::NoSpace) => {
                        self.ops.push_front(op);
                        return QueueProgress::Full;
                    }
                    begun => begun,
                },
                None => {
                    self.done = None;
                    return QueueProgress::Finished(done);
                }
            },
        };
        match result {
            Ok(None) => QueueProgress::Performed,
            Ok(Some(flush)) => {
                let takes_ns = flush.takes_ns;
                self.flush = Some(flush);
                QueueProgress::Waits(takes_ns)
            }
            Err(error) => QueueProgress::Failed(self.fail(), error),
        }
    }
}

/// Work that waits for the log queue.
#[derive(Debug)]
pub enum LogWork {
    Append { frames: Bytes, through: Lsn },
    Reclaim { through: Lsn },
}

/// A crash that will follow a certain event.
#[derive(Clone, Copy, Debug)]
pub struct PendingCrash {
    pub trigger: CrashTrigger,
    /// The first event that may cause the crash.
    pub occurrence: Occurrence,
    /// The number of matching events that still pass without a crash.
    pub skip: u64,
    pub power: bool,
}

/// The machine of a member: everything that outlives its processes, and the process.
pub struct Machine {
    pub disk: SimDisk,
    pub process: Option<Process>,
    pub directory: Directory,
    /// Its member was added to a running cluster.
    pub joins: bool,
    /// Its first process has started, or will start soon.
    pub has_started: bool,
    /// Whether clients send requests to the member.
    pub is_known: bool,
    /// The machine is switched off permanently.
    pub is_off: bool,
    /// Newest state version that any program on this machine supported.
    pub supported_version_max: u32,
    /// Whether a process has had the release to which the cluster is downgraded.
    pub has_run_older_release: bool,
    /// Whether a request may have exceeded its quota.
    pub may_have_been_full: bool,
    /// It stays down until a script starts it, or until the recovery phase.
    pub stays_down: bool,
    /// How often each event happened after which a process can crash, in the order of `CrashTrigger`.
    pub event_counters: [OccurrenceCounter; 5],
    /// Crashes that are still to come.
    pub pending_crashes: Vec<PendingCrash>,
    /// Number of process runs so far.
    pub run_count: u64,
    /// Random generators for the times of its turns, and for those of its completions.
    pub turn_rng: Rng,
    pub completion_rng: Rng,
    /// It takes no turns before this time.
    pub paused_until_ns: u64,
    /// The revisions of its state, over all process runs, with the true time at which it reached each. A process may
    /// receive them when it starts.
    pub revision_history: Vec<(u64, i64)>,
    /// Largest size that the state of its member has had.
    pub state_bytes_max: u64,
    /// When an operator frees space on the disk; `u64::MAX`: when a script does. `None`: the disk was not found to be
    /// full.
    pub space_at_ns: Option<u64>,
    /// Its clocks, and the revisions that the member recorded with them.
    pub journal: Journal,
}

/// What has happened to the data directory of a machine, which decides what its recovery may report.
#[derive(Default)]
pub struct Directory {
    /// File and offset of the last append on disk. Damage to it cannot be distinguished from a torn write.
    pub last_append: (String, u64),
    /// The watermark. It is not among the files of the disk, because it is on another one if the log has its own.
    pub watermark: Option<Watermark>,
    /// A copy of the disk from before the last start, if the script puts it back.
    pub copy: Option<SimDisk>,
    /// Files that were damaged.
    pub damaged: BTreeSet<String>,
    /// The contents of damaged checkpoints, by their names.
    pub damaged_checkpoints: BTreeMap<String, DamagedFile>,
    /// An operator has removed, renamed or replaced files of the log.
    pub is_mishandled: bool,
    /// A process refused the damaged directory, so the machine stays down.
    pub is_refused: bool,
    /// The disk was lost, with entries that the member had acknowledged.
    pub is_wiped: bool,
    /// The index of the snapshot that the member is receiving.
    pub receiving: Option<LogIndex>,
    /// Whether the member has ever received a snapshot.
    pub has_received: bool,
}

impl Machine {
    pub fn new(seed: u64, faults: DiskFaults) -> Machine {
        Machine {
            disk: SimDisk::new(seed, faults),
            process: None,
            directory: Directory::default(),
            joins: false,
            has_started: true,
            is_known: true,
            is_off: false,
            supported_version_max: 0,
            has_run_older_release: false,
            may_have_been_full: false,
            stays_down: false,
            event_counters: [OccurrenceCounter::default(); 5],
            pending_crashes: Vec::new(),
            run_count: 0,
            turn_rng: Rng::named(seed, "turns"),
            completion_rng: Rng::named(seed, "lanes"),
            paused_until_ns: 0,
            revision_history: Vec::new(),
            state_bytes_max: 0,
            space_at_ns: None,
            journal: Journal::default(),
        }
    }

    /// Returns the crash that follows this event, if there is one. True: it is a power loss.
    pub fn take_pending_crash(&mut self, trigger: CrashTrigger, occurrence: Occurrence) -> Option<bool> {
        let is_due = |crash: &PendingCrash| crash.trigger == trigger && crash.occurrence.is_met(occurrence);
        let index = self.pending_crashes.iter().position(is_due)?;
        let pending_crash = &mut self.pending_crashes[index];
        if pending_crash.skip > 0 {
            pending_crash.skip -= 1;
            return None;
        }
        Some(self.pending_crashes.remove(index).power)
    }

    /// Lets all writes fail for lack of space until `free_disk`, also those that overwrite, as a file system does that
    /// copies on write.
    pub fn fill_disk(&mut self) {
        self.disk.faults.capacity_bytes = 0;
        self.space_at_ns = Some(u64::MAX);
    }

    /// Ends `fill_disk`.
    pub fn free_disk(&mut self) {
        if self.space_at_ns.take_if(|at_ns| *at_ns == u64::MAX).is_some() {
            self.disk.faults.capacity_bytes = u64::MAX;
        }
    }

    /// Records the current revision of the state, if it is higher than all before.
    pub fn note_revision(&mut self, now_ns: u64, clock: Instant) {
        let process = self.process.as_mut().expect("it has just taken a turn");
        let revision = process.node.state().kv.revision();
        if process.revisions.last().is_none_or(|(_, earlier)| *earlier < revision) {
            process.revisions.push((clock.0.cast_signed(), revision));
        }
        if self.revision_history.last().is_none_or(|(_, earlier)| *earlier < revision) {
            self.revision_history.push((now_ns, revision));
        }
    }

    /// Index of the current process run, if the process is running.
    pub fn run_number(&self) -> Option<usize> {
        self.process.as_ref().map(|process| process.run)
    }
}

/// A running process.
pub struct Process {
    pub node: Node,
    pub release: ClusterVersion,
    pub last_turn: LastTurn,
    pub connections: Connections,
    pub renewals: RenewalStream,
    pub sending: Sending,
    pub layout: Layout,
    pub checkpoints: Checkpoints,
    pub log_queue: DiskQueue,
    pub log_work: VecDeque<LogWork>,
    pub checkpoint_queue: DiskQueue,
    /// A step that arrived while the queue was still removing incomplete files.
    pub checkpoint_waiting: Option<CheckpointStep>,
    pub scrubbing: Scrubbing,
    pub spare_queue: DiskQueue,
    /// File and offset of the last planned append.
    pub append_at: (String, u64),
    /// The watermark of the last durable append.
    pub watermark: Option<Watermark>,
    pub inbox: Vec<Input>,
    /// An empty vector with the capacity of an earlier inbox.
    pub inbox_spare: Vec<Input>,
    pub tick_is_due: bool,
    /// Ticks that the node has taken since it requested the append that it waits for. `None`: it waits for none.
    pub append_ticks: Option<u64>,
    /// Password hashes and checks, in progress or finished.
    pub passwords: Vec<Option<Input>>,
    /// Time of the scheduled turn. Other turn events are stale.
    pub turn_at_ns: Option<u64>,
    /// Index into `History::runs`.
    pub run: usize,
    pub started_ns: u64,
    /// The time that its clock showed at the start, and the rate of the clock.
    pub clock_offset_ns: u64,
    pub clock_rate: f64,
    /// Revisions of its state by its own clock, if it compacts automatically. Includes those that it received from
    /// earlier runs.
    pub revisions: Vec<(i64, i64)>,
    /// Members to which it must not keep a connection, and since when.
    pub disconnected: Vec<(MemberId, u64)>,
    /// Senders of messages that were addressed to another member. The process may report each once.
    pub misdirected_from: Vec<MemberId>,
    /// The revision of its state after the last turn.
    pub quota_revision: i64,
    /// The records that compactions had removed after the last turn.
    pub removed_count: u64,
    /// Since when the data has exceeded the quota without an alarm.
    pub alarm_due_since: Option<u64>,
    /// It has applied its own removal while it was leader.
    pub is_leaving: bool,
    /// The last entry that the member has acknowledged, according to the leader's messages. Its log must contain it.
    pub required_index: u64,
    pub effects: Effects,
}

impl Process {
    /// Process run number `run`. Its clock shows `clock_offset_ns` at the true time `started_ns`.
    pub fn new(
        node: Node,
        release: ClusterVersion,
        (layout, checkpoints): (Layout, Checkpoints),
        run: usize,
        (started_ns, clock_offset_ns, clock_rate): (u64, u64, f64),
    ) -> Process {
        let revisions = vec![(clock_offset_ns.cast_signed(), node.state().kv.revision())];
        Process {
            node,
            release,
            last_turn: LastTurn::default(),
            connections: Connections::default(),
            renewals: RenewalStream::default(),
            sending: Sending::default(),
            layout,
            checkpoints,
            log_queue: DiskQueue::default(),
            log_work: VecDeque::new(),
            checkpoint_queue: DiskQueue::default(),
            checkpoint_waiting: None,
            scrubbing: Scrubbing::default(),
            append_at: (String::new(), 0),
            watermark: None,
            spare_queue: DiskQueue::default(),
            inbox: Vec::new(),
            inbox_spare: Vec::new(),
            tick_is_due: false,
            append_ticks: None,
            passwords: Vec::new(),
            turn_at_ns: None,
            run,
            started_ns,
            clock_offset_ns,
            clock_rate,
            revisions,
            disconnected: Vec::new(),
            misdirected_from: Vec::new(),
            required_index: 0,
            quota_revision: 0,
            removed_count: 0,
            alarm_due_since: None,
            is_leaving: false,
            effects: Effects::default(),
        }
    }

    /// The time that the node's own clock shows.
    pub fn clock(&self, now_ns: u64) -> Instant {
        Instant(self.clock_offset_ns + ((now_ns - self.started_ns) as f64 * self.clock_rate) as u64)
    }

    /// Whether it has closed its connection to a member.
    pub fn has_disconnected(&self, member: MemberId) -> bool {
        self.disconnected.iter().any(|(closed, _)| *closed == member)
    }

    /// From now on, the clock runs at another rate.
    pub fn set_clock_rate(&mut self, now_ns: u64, rate: f64) {
        self.clock_offset_ns = self.clock(now_ns).0;
        (self.started_ns, self.clock_rate) = (now_ns, rate);
    }

    /// The earliest true time at which the node's clock shows `instant`.
    pub fn when(&self, instant: Instant) -> u64 {
        let since_start = instant.since_ns(Instant(self.clock_offset_ns));
        self.started_ns + (since_start as f64 / self.clock_rate).ceil() as u64
    }

    /// The revision of its state at the time `clock` of its own clock. `None`: before the first one that it knows.
    pub fn revision_at(&self, clock: i64) -> Option<i64> {
        let earlier = self.revisions.partition_point(|(at, _)| *at <= clock);
        Some(self.revisions[earlier.checked_sub(1)?].1)
    }

    /// Starts the next plan of the log queue: an append, or a reclaim.
    pub fn feed_log_queue(&mut self) {
        if !self.log_queue.is_idle() {
            return;
        }
        match self.log_work.pop_front() {
            None => {}
            Some(LogWork::Reclaim { through }) => {
                let ops = self.layout.reclaim(through);
                self.log_queue.start(ops, Done::Nothing);
            }
            Some(LogWork::Append { frames, through }) => {
                let ops = self.layout.append(&frames, through);
                if let [.., DiskOp::Write { file, offset, .. }, DiskOp::Sync { .. }] = &ops[..] {
                    self.append_at = (file.clone(), *offset);
                }
                self.log_queue.start(ops, Done::Appended { through });
            }
        }
    }

    /// Starts the next plan of the checkpoint queue.
    pub fn feed_checkpoint_queue(&mut self) {
        if self.checkpoint_queue.is_idle()
            && let Some(step) = self.checkpoint_waiting.take()
        {
            let ops = self.checkpoints.plan(step);
            self.checkpoint_queue.start(ops, Done::Checkpointed);
        }
    }

    /// Creates the next segment before it is needed.
    pub fn feed_spare_queue(&mut self) {
        if self.spare_queue.is_idle()
            && let Some(ops) = self.layout.prepare()
        {
            self.spare_queue.start(ops, Done::Prepared);
        }
    }

    pub fn queue(&mut self, kind: DiskQueueKind) -> &mut DiskQueue {
        match kind {
            DiskQueueKind::Log => &mut self.log_queue,
            DiskQueueKind::Checkpoint => &mut self.checkpoint_queue,
            DiskQueueKind::Spare => &mut self.spare_queue,
        }
    }
}

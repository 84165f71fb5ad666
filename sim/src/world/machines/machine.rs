//! One machine: its disk and, while it runs, its process.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::base::{ClusterId, LogIndex, MemberId};
use holdfast_core::boundary::PastSize;
use holdfast_core::storage::ledger;
use holdfast_core::storage::wal::watermark;
use holdfast_core::{Effect, Node};
use holdfast_scenarios::{CrashTrigger, Occurrence, OccurrenceCounter};

use super::journal::Journal;
use super::process::Process;
use super::scrubs::DamagedFile;
use super::storage::Append;
use super::timeline::Timeline;
use crate::disk::{DiskFaults, SimDisk, parent};
use crate::rng::Rng;
use crate::world::boot::bootstrap;
use crate::world::faults::accidents::put;
use crate::world::stalls::Writes;

/// The machine of a member: everything that outlives its processes, and the process.
pub struct Machine {
    pub id: MemberId,
    pub disk: SimDisk,
    pub process: Option<Process>,
    pub directory: Directory,
    pub flags: Flags,
    /// Its member was added to a running cluster.
    pub joins: bool,
    /// Its first process has started, or will start soon.
    pub has_started: bool,
    /// Whether clients send requests to the member.
    pub is_known: bool,
    /// The machine is switched off permanently.
    pub is_off: bool,
    /// A disaster has destroyed the machine, so not even an operator can start it.
    pub is_destroyed: bool,
    /// One of its processes has stopped because the member was removed.
    pub has_met_removal: bool,
    /// It stays down until a script starts it, or until the recovery phase.
    pub stays_down: bool,
    /// How often each event happened after which a process can crash, in the order of `CrashTrigger`.
    pub event_counters: [OccurrenceCounter; 5],
    /// Crashes that are still to come.
    pub pending_crashes: Vec<PendingCrash>,
    /// It loses power before it performs the next effect of this kind.
    pub fatal_effect: Option<fn(&Effect) -> bool>,
    pub stalled: BTreeSet<Writes>,
    /// The next steps of checkpoints that fail.
    pub failing_step_count: u32,
    /// What all its processes have appended to the log, in whole blocks.
    pub appended_bytes: u64,
    /// Number of process runs so far.
    pub run_count: u64,
    /// Random generators for the times of its turns, and for those of its completions.
    pub turn_rng: Rng,
    pub completion_rng: Rng,
    /// It takes no turns before this time.
    pub paused_until_ns: u64,
    /// The number of points in the fault phase at which it could have crashed.
    pub crash_point_count: u64,
    /// The number of partitions that cut it off from its clients.
    pub client_cuts: u32,
    /// When an operator frees space on the disk; `u64::MAX`: when a script does. `None`: the disk was not found to be
    /// full.
    pub space_at_ns: Option<u64>,
    /// Its clocks, and the revisions that the member recorded with them.
    pub journal: Journal,
    pub timeline: Timeline,
    pub etcd: Etcd,
}

/// What the command line of a machine says about its member.
#[derive(Clone, Copy, Debug)]
pub struct Flags {
    /// The machines whose name and client URL it has. Only those of a copy are not its own.
    pub name_of: usize,
    pub client_url_of: usize,
    /// The size of the cluster that it founds with an empty directory, unless it joins one.
    pub founder_count: usize,
    /// A directory with data has its own.
    pub cluster_id: ClusterId,
    /// `--force-new-cluster`.
    pub is_forced: bool,
}

impl Flags {
    pub fn new(m: usize, founder_count: usize) -> Flags {
        let cluster_id = bootstrap(0, founder_count).cluster_id();
        Flags { name_of: m, client_url_of: m, founder_count, cluster_id, is_forced: false }
    }
}

impl Machine {
    pub fn new(id: MemberId, flags: Flags, seed: u64, faults: DiskFaults) -> Machine {
        Machine {
            id,
            disk: SimDisk::new(seed, faults),
            process: None,
            directory: Directory::default(),
            flags,
            joins: false,
            has_started: true,
            is_known: true,
            is_off: false,
            is_destroyed: false,
            has_met_removal: false,
            stays_down: false,
            event_counters: [OccurrenceCounter::default(); 5],
            pending_crashes: Vec::new(),
            fatal_effect: None,
            stalled: BTreeSet::new(),
            failing_step_count: 0,
            appended_bytes: 0,
            run_count: 0,
            turn_rng: Rng::named(seed, "turns"),
            completion_rng: Rng::named(seed, "lanes"),
            paused_until_ns: 0,
            crash_point_count: 0,
            client_cuts: 0,
            space_at_ns: None,
            journal: Journal::default(),
            timeline: Timeline::default(),
            etcd: Etcd::default(),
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

    /// Begins or ends a partition between the member and its clients.
    pub fn cut_clients(&mut self, on: bool) {
        self.client_cuts = if on { self.client_cuts + 1 } else { self.client_cuts - 1 };
    }

    pub fn reaches_clients(&self) -> bool {
        self.client_cuts == 0
    }

    /// Records the size of the database for the next process, once the state knows of this one.
    pub fn record_size(&mut self) {
        let node = &self.process.as_ref().expect("it is running").node;
        if node.state().seen.epoch(self.id) == node.epoch() {
            self.directory.past_size = Some(PastSize { epoch: node.epoch(), bytes: node.gauges().bytes });
        }
    }

    pub fn node(&self) -> Option<&Node> {
        self.process.as_ref().map(|process| &process.node)
    }

    pub fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_serving)
    }

    /// The whole data directory, with the ledger and the watermark as files.
    pub fn copy_files(&self) -> SimDisk {
        let mut disk = self.disk.clone();
        let Directory { ledger, watermark, .. } = &self.directory;

        for (name, contents) in [(ledger::FILE, ledger), (watermark::FILE, watermark)] {
            let Some(contents) = contents else { continue };
            put(&mut disk, name, contents).expect("the disk has space");
            disk.sync_dir(parent(name));
        }
        disk
    }

    /// Replaces the whole data directory by one that `copy_files` could have returned.
    pub fn replace_files(&mut self, mut disk: SimDisk) {
        assert!(self.process.is_none(), "no process has the directory open");
        let [ledger, watermark] = [ledger::FILE, watermark::FILE].map(|name| {
            let contents = disk.read(name)?;
            disk.remove(name).expect("it was read");
            disk.sync_dir(parent(name));
            Some(Bytes::from(contents))
        });

        let last_append = std::mem::take(&mut self.directory.last_append);
        self.directory = Directory { ledger, watermark, last_append, ..Directory::default() };
        self.disk.counts.damaged = disk.counts.damaged;
        self.disk.take_files_of(disk);
    }

    /// Index of the current process run, if the process is running.
    pub fn run_number(&self) -> Option<usize> {
        self.process.as_ref().map(|process| process.run)
    }
}

/// The etcd that a machine runs or has run.
#[derive(Default)]
pub struct Etcd {
    /// When Holdfast started instead; `u64::MAX`: not yet. `None`: the machine has never run etcd.
    pub until_ns: Option<u64>,
    /// The proposals that it has received, with the time at which they were sent.
    pub forwards: BTreeSet<(u64, Bytes)>,
}

impl Etcd {
    pub fn has_run_at(&self, at_ns: u64) -> bool {
        self.until_ns.is_some_and(|until_ns| at_ns < until_ns)
    }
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

/// What has happened to the data directory of a machine, which decides what its recovery may report.
#[derive(Default)]
pub struct Directory {
    /// The last append that was flushed.
    pub last_append: Append,
    /// That append, or the space after it, has been damaged.
    pub has_damaged_end: bool,
    /// The ledger, which is replaced as a whole.
    pub ledger: Option<Bytes>,
    /// The watermark. It is not among the files of the disk, because it is on another one if the log has its own.
    pub watermark: Option<Bytes>,
    /// The size of the database when the member last served clients.
    pub past_size: Option<PastSize>,
    /// A copy of the disk from before the last start, if an operator may put it back.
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
    /// The number of process runs of all members before that.
    pub runs_before_wipe: usize,
    /// The index of the snapshot that the member is receiving.
    pub receiving: Option<LogIndex>,
    /// Whether a checkpoint has ever replaced its log: a received one, or that of a repair.
    pub has_received: bool,
}

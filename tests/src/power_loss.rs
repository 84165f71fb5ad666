//! Power loss tests of the real disk writer. Disks that a running server could have left are booted, and compared with
//! what its clients had received by then.
//!
//! The server records each system call on its data directory (`HOLDFAST_DISK_TAPE`). The calls are repeated on a
//! simulated disk, with a power loss after each: some unsynced sectors and names are lost, the core recovers from the
//! rest, becomes leader alone, and must have every acknowledged write.
//!
//! Syncs can also be left out, to check that the test notices their absence. For spare segments, checkpoints and names
//! it rarely does, because these syncs matter only later: a checkpoint must be durable before the log that it replaces
//! is reclaimed, and a name before anything that depends on it.

mod syscall_log;

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, LeaseId, MemberId};
use holdfast_core::boundary::{Effect, Limits};
use holdfast_core::internal::driver::{Driver, Setup};
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::{Config, Node};

use holdfast_sim::disk::{DiskFaults, SimDisk};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::world::boot::{bootstrap, check_not_older, config, recover_disk};
use syscall_log::{Call, Record, Replayer};

/// Ticks within which a single member must have applied its log.
const TICKS_MAX: u32 = 500;

/// Number of directory changes before the power loss that a failure lists.
const NAMES_SHOWN: usize = 16;

/// Number of recent puts that are also read at their own revision.
const LAST_PUTS: usize = 32;

/// The path of the watermark in a recording.
const WATERMARK: &str = "member/watermark";

/// An acknowledgement that a client received.
#[derive(Clone, Debug)]
pub enum AckedWrite {
    Put { revision: i64, key: Vec<u8>, value: Vec<u8> },
    Granted { lease: i64 },
}

/// An acknowledgement, with the length of the recording when it arrived. Every call that it depends on was recorded by
/// then.
#[derive(Clone, Debug)]
pub struct Acknowledgement {
    pub run: usize,
    pub log_bytes: u64,
    pub write: AckedWrite,
}

/// The recording of each run of a server, and what clients received in all of them.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    pub logs: Vec<Vec<u8>>,
    pub acknowledged: Vec<Acknowledgement>,
}

/// What was checked, and how often.
#[derive(Clone, Copy, Debug, Default)]
pub struct PowerLossCounts {
    /// Number of disks that were booted.
    pub states: u64,
    /// Number of moments at which the power failed.
    pub moments: u64,
    pub syncs: u64,
    /// Number of boots from a checkpoint, and with a torn end of the log.
    pub checkpoints: u64,
    pub torn_tails: u64,
    /// Number of boots whose log was compared with a watermark.
    pub watermarks: u64,
    pub sectors_lost: u64,
    pub names_lost: u64,
}

/// What a sync makes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Log frames with a put that was acknowledged before the next sync. Puts are found by their unique values.
    AcknowledgedPut,
    /// Log frames without an acknowledged put.
    OtherFrames,
    /// Names of log segments.
    LogNames,
    /// A segment that was prepared in advance, without frames.
    Spare,
    /// A checkpoint or its name.
    Checkpoint,
    /// The watermark or its name.
    Watermark,
}

/// Everything acknowledged up to a moment, which a recovered member must have.
#[derive(Clone, Debug, Default)]
struct AckedState {
    /// The newest put of each key.
    newest: BTreeMap<Vec<u8>, (i64, Vec<u8>)>,
    last: Vec<(i64, Vec<u8>, Vec<u8>)>,
    leases: Vec<i64>,
    revision: i64,
}

/// A parsed recording.
pub struct Losses {
    records: Vec<Record>,
    /// Acknowledgements, each with the number of calls that had been recorded when it arrived.
    acknowledged: Vec<(usize, AckedWrite)>,
    config: Config,
}

impl Losses {
    /// Parses a recording. Errors: it is malformed.
    pub fn of(recording: &Recording) -> Result<Losses, String> {
        let mut records = Vec::new();
        let mut acknowledged = Vec::new();
        for (run, log) in recording.logs.iter().enumerate() {
            let before = records.len();
            records.extend(syscall_log::read(log)?);
            let of_run = &records[before..];
            for acknowledgement in
                recording.acknowledged.iter().filter(|acknowledged| acknowledged.run == run)
            {
                let call_count = of_run.partition_point(|record| record.end <= acknowledgement.log_bytes);
                acknowledged.push((before + call_count, acknowledgement.write.clone()));
            }
        }
        acknowledged.sort_by_key(|(call_count, _)| *call_count);
        let config = Config {
            limits: Limits::default(),
            state_version_max: STATE_VERSION,
            ..config(&Plan::draw_sized(1, Profile::Standard, 1), 0, MemberId(1))
        };
        Ok(Losses { records, acknowledged, config })
    }

    /// Loses power after every call. Where data can be lost, it does so several times, so that at least `states` disks
    /// are booted.
    /// Errors: acknowledged data that a disk lacks, or a disk that does not boot.
    pub fn check(&self, seed: u64, states: u64) -> Result<PowerLossCounts, String> {
        let draws_max = states.div_ceil(self.moments_of_loss()?.max(1));
        let mut replayer = Replayer::new(SimDisk::new(seed, DiskFaults::default()));
        let mut acked = AckedState::default();
        let mut acknowledged = self.acknowledged.iter().peekable();
        let mut report = PowerLossCounts::default();
        for (number, record) in self.records.iter().enumerate() {
            replayer.play(&record.call).map_err(|error| format!("call {number}: {error}"))?;
            while let Some((_, write)) = acknowledged.next_if(|(call_count, _)| *call_count <= number + 1) {
                acked.add(write);
            }
            report.syncs += u64::from(record.call.flushed().is_some());
            report.moments += 1;
            let draws = if replayer.disk.is_dirty() { draws_max } else { 1 };
            for draw in 0..draws {
                let mut disk = replayer.disk.clone();
                disk.reseed(derive(seed, number as u64 * draws_max + draw));
                self.check_after_power_loss(disk, &acked, &mut report).map_err(|error| {
                    let names = self.names_before(number).join("\n");
                    format!("power loss {draw} after call {number} ({}): {error}\n{names}", kind(record))
                })?;
            }
        }
        Ok(report)
    }

    /// The last calls up to this one that change or flush names, oldest first.
    fn names_before(&self, number: usize) -> Vec<String> {
        let changes_names = |record: &&Record| {
            matches!(
                record.call,
                Call::Create { .. } | Call::Rename { .. } | Call::Remove { .. } | Call::FlushedNames { .. }
            )
        };
        let before = self.records[..=number].iter().rev().filter(changes_names).take(NAMES_SHOWN);
        let mut names: Vec<String> = before.map(kind).collect();
        names.reverse();
        names
    }

    /// Number of calls after which something could be lost.
    fn moments_of_loss(&self) -> Result<u64, String> {
        let mut replayer = Replayer::new(SimDisk::new(0, DiskFaults::default()));
        let mut moments = 0;
        for record in &self.records {
            replayer.play(&record.call)?;
            moments += u64::from(replayer.disk.is_dirty());
        }
        Ok(moments)
    }

    /// Leaves out syncs, one at a time, and loses power just before the next sync of the same file. Returns, for each
    /// purpose, how many were left out and how many of them were noticed.
    pub fn without_syncs(&self, count: usize) -> Result<BTreeMap<Purpose, (usize, usize)>, String> {
        let syncs: Vec<usize> =
            (0..self.records.len()).filter(|at| self.records[*at].call.flushed().is_some()).collect();
        let omitted: Vec<usize> = syncs.iter().copied().step_by(syncs.len().div_ceil(count).max(1)).collect();
        let mut replayer = Replayer::new(SimDisk::new(0, DiskFaults::default()));
        let mut results = BTreeMap::<Purpose, (usize, usize)>::new();
        for (number, record) in self.records.iter().enumerate() {
            if omitted.binary_search(&number).is_ok() {
                let of_purpose = results.entry(self.purpose(number)).or_default();
                of_purpose.0 += 1;
                of_purpose.1 += usize::from(self.is_noticed(number, &replayer.disk)?);
            }
            replayer.play(&record.call)?;
        }
        Ok(results)
    }

    /// The purpose of a sync, by its file, by what was written to it, and by what was acknowledged before the next
    /// sync.
    fn purpose(&self, sync: usize) -> Purpose {
        let file = self.records[sync].call.flushed().expect("the call is a sync");
        if file.starts_with("ckpt") {
            return Purpose::Checkpoint;
        }
        if file.starts_with("member") {
            return Purpose::Watermark;
        }
        if !file.ends_with(".wal") {
            return if file == "wal" { Purpose::LogNames } else { Purpose::Spare };
        }
        let before = self.records[..sync].iter().rposition(|record| record.call.flushed() == Some(file));
        let written: Vec<&[u8]> = self.records[before.unwrap_or(0)..sync]
            .iter()
            .filter_map(|record| match &record.call {
                Call::Write { file: of, bytes, .. } if of == file => Some(&bytes[..]),
                _ => None,
            })
            .collect();
        let contains_write = |write: &AckedWrite| match write {
            AckedWrite::Put { value, .. } => {
                written.iter().any(|bytes| bytes.windows(value.len()).any(|window| window == value))
            }
            AckedWrite::Granted { .. } => false,
        };
        let next = self.next_of(sync);
        let mut acked =
            self.acknowledged.iter().filter(|(call_count, _)| (sync + 1..=next).contains(call_count));
        if acked.any(|(_, write)| contains_write(write)) {
            Purpose::AcknowledgedPut
        } else {
            Purpose::OtherFrames
        }
    }

    /// Index of the next sync of the same file, or of the end.
    fn next_of(&self, sync: usize) -> usize {
        let file = self.records[sync].call.flushed();
        let next = self.records[sync + 1..].iter().position(|record| record.call.flushed() == file);
        next.map_or(self.records.len(), |next| sync + 1 + next)
    }

    /// Whether acknowledged data is lost if this sync does nothing.
    fn is_noticed(&self, sync: usize, before: &SimDisk) -> Result<bool, String> {
        let until = self.next_of(sync);
        let mut replayer = Replayer::new(before.clone());
        for record in &self.records[sync + 1..until] {
            // Flushes that began earlier are unknown here; they belong to other files.
            if replayer.play(&record.call).is_err() && record.call.flushed().is_none() {
                return Err(format!("{:?} cannot be repeated", kind(record)));
            }
        }
        let mut acked = AckedState::default();
        self.acknowledged
            .iter()
            .take_while(|(call_count, _)| *call_count <= until)
            .for_each(|(_, write)| acked.add(write));
        let mut disk = replayer.disk;
        disk.faults.loss = [1, 0, 0, 0, 0];
        disk.faults.torn = 0.0;
        Ok(self.check_after_power_loss(disk, &acked, &mut PowerLossCounts::default()).is_err())
    }

    fn check_after_power_loss(
        &self,
        mut disk: SimDisk,
        acked: &AckedState,
        report: &mut PowerLossCounts,
    ) -> Result<(), String> {
        let before = disk.counts;
        disk.lose_power();
        report.states += 1;
        report.sectors_lost += disk.counts.sectors_lost - before.sectors_lost;
        report.names_lost += disk.counts.names_lost - before.names_lost;
        let recovered = recover_disk(&disk, STATE_VERSION).map_err(|error| format!("refused: {error}"))?;
        let watermark = disk.read(WATERMARK);
        report.watermarks += u64::from(watermark.is_some());
        if watermark.is_none() && acked.revision > 0 {
            return Err("a put was acknowledged, but there is no watermark".to_owned());
        }
        check_not_older(&disk, recovered.found.as_ref(), watermark.as_deref(), None)
            .map_err(|loss| format!("refused: {loss}"))?;
        let Some(found) = recovered.found.filter(|found| !found.is_bare()) else {
            return acked.check(&State::new());
        };
        report.checkpoints += u64::from(found.checkpoint.is_some());
        report.torn_tails += u64::from(found.dropped().is_some());
        let last = found.log.entries.last().map(|entry| entry.index);

        let setup = Setup { config: self.config.clone(), bootstrap: None, ..Setup::new(bootstrap(0, 1)) };
        let driver = Driver::start(&disk, &setup, 1, Instant(0));
        let mut driver = driver.map_err(|error| format!("does not boot: {error}"))?;
        lead(&mut driver, &mut disk, self.config.heartbeat_ns, |node| {
            last.is_none_or(|last| node.state().applied >= last) && !node.is_applying()
        })?;
        acked.check(driver.node.state())
    }
}

/// Runs a single member until `is_ready` returns true. Errors: that does not happen in time.
fn lead(
    driver: &mut Driver,
    disk: &mut SimDisk,
    tick_ns: u64,
    is_ready: impl Fn(&Node) -> bool,
) -> Result<(), String> {
    for tick in 1..=u64::from(TICKS_MAX) {
        if is_ready(&driver.node) {
            return Ok(());
        }
        driver.take_turn(disk, Instant(tick * tick_ns), true);
        driver.finish_writes(disk);

        if let Some(Effect::Halt(why)) = driver.effects.list.iter().find(|it| matches!(it, Effect::Halt(_))) {
            return Err(format!("the node stops: {why}"));
        }
    }
    Err(format!("the node does not become leader within {TICKS_MAX} ticks"))
}

/// The start of the call as text.
fn kind(record: &Record) -> String {
    let text = format!("{:?}", record.call);
    text.chars().take(100).collect()
}

impl AckedState {
    fn add(&mut self, write: &AckedWrite) {
        match write {
            AckedWrite::Put { revision, key, value } => {
                self.revision = self.revision.max(*revision);
                let newest = self.newest.entry(key.clone()).or_default();
                if newest.0 < *revision {
                    *newest = (*revision, value.clone());
                }
                self.last.push((*revision, key.clone(), value.clone()));
                if self.last.len() > 2 * LAST_PUTS {
                    self.last.drain(..LAST_PUTS);
                }
            }
            AckedWrite::Granted { lease } => self.leases.push(*lease),
        }
    }

    /// Checks a recovered state. Errors: what it lacks.
    fn check(&self, state: &State) -> Result<(), String> {
        let revision = state.kv.revision();
        if revision < self.revision {
            return Err(format!(
                "revision {} was acknowledged, but the state has revision {revision}",
                self.revision
            ));
        }
        for (key, (acknowledged, value)) in &self.newest {
            let name = || String::from_utf8_lossy(key).into_owned();
            let found = state.kv.get(key, revision).ok_or_else(|| format!("{} is lost", name()))?;
            let is_correct =
                found.main > *acknowledged || (found.main == *acknowledged && found.value[..] == value[..]);
            if !is_correct {
                return Err(format!(
                    "{} was put at revision {acknowledged}, but the state has it at {}",
                    name(),
                    found.main
                ));
            }
        }
        let compacted = state.kv.compact_revision();
        for (revision, key, value) in self.last.iter().filter(|(revision, ..)| *revision > compacted) {
            let found = state.kv.get(key, *revision);
            if found.is_none_or(|found| found.main != *revision || found.value[..] != value[..]) {
                return Err(format!("{} at revision {revision} is {found:?}", String::from_utf8_lossy(key)));
            }
        }
        match self.leases.iter().find(|lease| !state.leases.exists(LeaseId(**lease))) {
            Some(lease) => Err(format!("lease {lease:x} is lost")),
            None => Ok(()),
        }
    }
}

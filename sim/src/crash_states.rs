//! Crash states of log and checkpoints: checks what recovery finds on a disk after a power loss at any point.
//!
//! A script of appends, checkpoints, reclaims and restarts is performed operation by operation on a simulated disk. At
//! random operations the power fails. Many disks are drawn from that moment: each unsynced sector is new, old or torn,
//! and some directory changes are kept. On each of them recovery must find every acknowledged frame, no frame that was
//! never appended, and the newest finished checkpoint.
//!
//! The script continues on one of these disks after a restart. Between restarts bits are flipped: recovery must then
//! refuse the disk or return acknowledged data unchanged.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use holdfast_core::base::{ClusterId, LeaseId, LogIndex, Lsn, MemberId, Term};
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::{self, Listed, RecoverError, Recovered};
use holdfast_core::storage::wal::{
    Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState, Identity, Layout, LayoutConfig,
};
use holdfast_scenarios::DamageKind;

use crate::disk::{DiskError, DiskFaults, SimDisk};
use crate::rng::{Rng, derive};

const IDENTITY: Identity = Identity { cluster_id: ClusterId(11), member_id: MemberId(22) };

/// Number of disks drawn from one power loss.
const DRAWS: u64 = 12;

/// What was checked, and how often.
#[derive(Clone, Copy, Debug, Default)]
pub struct CrashCounts {
    pub scripts: u64,
    pub states: u64,
    pub runs: u64,
    pub checkpoints: u64,
    pub flips: u64,
    pub flips_refused: u64,
    pub tails_dropped: u64,
    pub segments_reclaimed: u64,
}

/// A disk that was recovered wrongly.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    pub what: String,
}

/// Checks at least `count` crash states, of scripts whose seeds derive from `base`.
pub fn check_crash_states(base: u64, count: u64) -> Result<CrashCounts, Failure> {
    let mut report = CrashCounts::default();
    while report.states < count {
        let seed = derive(base, report.scripts);
        Script::new(seed).run(&mut report).map_err(|what| Failure { seed, what })?;
        report.scripts += 1;
    }
    Ok(report)
}

/// The log of one member over several restarts.
struct Script {
    rng: Rng,
    disk: SimDisk,
    config: LayoutConfig,
    /// Index and data of the entries in each frame, by LSN, as last appended.
    appended: BTreeMap<u64, Vec<(u64, Bytes)>>,
    acknowledged: Lsn,
    /// Index of the newest finished checkpoint.
    checkpoint: LogIndex,
    index: LogIndex,
}

/// The parts of a server that exist between two restarts.
struct ServerRun {
    layout: Layout,
    checkpoints: Checkpoints,
    writer: FrameWriter,
    /// Index of the newest checkpoint. The log is reclaimed up to the one before.
    newest: LogIndex,
    frames: Vec<(Lsn, LogIndex)>,
}

impl Script {
    fn new(seed: u64) -> Script {
        let mut rng = Rng::named(seed, "crash-states");
        let segment_bytes = *rng.pick(&[16 << 10, 24 << 10, 64 << 10]);
        let faults = DiskFaults { torn: 0.2, ..DiskFaults::default() };
        Script {
            disk: SimDisk::new(seed, faults),
            config: LayoutConfig {
                first_segment_bytes: 16 << 10,
                segment_bytes,
                spares_max: rng.below(3) as usize,
            },
            appended: BTreeMap::new(),
            acknowledged: Lsn(0),
            checkpoint: LogIndex(0),
            index: LogIndex(0),
            rng,
        }
    }

    fn run(&mut self, report: &mut CrashCounts) -> Result<(), String> {
        for _ in 0..2 + self.rng.below(5) {
            report.runs += 1;
            let recovered = recover_disk(&self.disk).map_err(|e| format!("refused: {e}"))?;
            self.check(&recovered)?;
            let mut run = self.open(recovered);
            self.run_until_power_loss(&mut run, report)?;
            self.disk.lose_power();
            let recovered = recover_disk(&self.disk).map_err(|e| format!("refused: {e}"))?;
            report.tails_dropped +=
                u64::from(recovered.found.as_ref().is_some_and(|f| f.dropped().is_some()));
            self.check(&recovered)?;
            self.damage(report)?;
        }
        Ok(())
    }

    fn open(&mut self, recovered: Recovered) -> ServerRun {
        let found = recovered.found;
        let layout = recover::layout(IDENTITY, self.config, found.as_ref());
        let writer = found.as_ref().map_or(FrameWriter::new(Lsn(0), 0), |found| found.log.writer);
        let newest = found.as_ref().and_then(|f| f.checkpoint.as_ref()).map_or(LogIndex(0), |c| c.1);
        let frames =
            found.as_ref().map_or(Vec::new(), |f| f.log.frames.iter().map(|f| (f.lsn, f.last)).collect());
        let last = found.as_ref().and_then(|f| f.log.entries.last()).map_or(LogIndex(0), |e| e.index);
        self.index = last.max(newest);
        // Frames after the torn end were dropped. New ones reuse their numbers.
        self.appended.retain(|lsn, _| *lsn <= writer.last().0);
        ServerRun { layout, checkpoints: recovered.checkpoints, writer, newest, frames }
    }

    /// Works until the power fails, and checks crash states then.
    fn run_until_power_loss(&mut self, run: &mut ServerRun, report: &mut CrashCounts) -> Result<(), String> {
        let steps = 3 + self.rng.below(25);
        let mut ops = run.layout.clean_up();
        ops.extend(run.checkpoints.clean_up());
        self.perform(ops, 0.0, report)?;
        if !self.append(run, true, report)? {
            return Ok(());
        }
        for _ in 0..steps {
            let has_power = match self.rng.below(10) {
                0 => self.write_checkpoint(run, report)?,
                1 => match run.layout.prepare() {
                    Some(ops) => {
                        let done = self.perform(ops, 0.05, report)?;
                        run.layout.prepared(done);
                        done
                    }
                    None => true,
                },
                _ => self.append(run, false, report)?,
            };
            if !has_power {
                break;
            }
        }
        Ok(())
    }

    /// Appends one batch of frames. False if the power failed.
    fn append(
        &mut self,
        run: &mut ServerRun,
        is_boot: bool,
        report: &mut CrashCounts,
    ) -> Result<bool, String> {
        let batch = Lsn(run.writer.last().0 + 1);
        let mut bytes = BytesMut::new();
        for i in 0..1 + self.rng.below(3) {
            let mut entries = Vec::new();
            for _ in 0..self.rng.below(4) {
                self.index = LogIndex(self.index.0 + 1);
                let len = self.rng.log_between(1, 9000) as usize;
                let data: Vec<u8> = (0..len).map(|_| self.rng.next() as u8).collect();
                entries.push(Entry {
                    index: self.index,
                    term: Term(1),
                    kind: EntryKind::Normal,
                    data: data.into(),
                });
            }
            let kind =
                if is_boot && i == 0 { FrameKind::Boot { life: self.rng.next() } } else { FrameKind::Ready };
            let contents = entries.iter().map(|e| (e.index.0, e.data.clone())).collect();
            let hard = Some(HardState { term: Term(1), vote: MemberId(22), commit: LogIndex(0) });
            let last = entries.last().map(|e| e.index);
            let lsn = run.writer.push(&Frame { kind, hard, snapshot: None, entries }, batch, &mut bytes);
            self.appended.insert(lsn.0, contents);
            run.frames.extend(last.map(|last| (lsn, last)));
        }
        let through = run.writer.last();
        let ops = run.layout.append(&bytes.freeze(), through);
        let done = self.perform(ops, 0.08, report)?;
        if done {
            self.acknowledged = through;
        }
        Ok(done)
    }

    /// Writes a checkpoint at the last acknowledged entry, then reclaims the log up to the previous checkpoint.
    fn write_checkpoint(&mut self, run: &mut ServerRun, report: &mut CrashCounts) -> Result<bool, String> {
        if self.index <= run.newest {
            return Ok(true);
        }
        let state = state_at(self.index);
        let mut encoder = StateEncoder::begin(&state, IDENTITY);
        while !encoder.is_finished() {
            let step = encoder.next_step(&state.kv, 200);
            let abort = self.rng.chance(0.02);
            let ops = run.checkpoints.plan(step);
            if !self.perform(ops, 0.05, report)? {
                return Ok(false);
            }
            if abort && !encoder.is_finished() {
                let ops = run.checkpoints.plan(CheckpointStep::Abort);
                return self.perform(ops, 0.0, report);
            }
        }
        self.checkpoint = self.index;
        report.checkpoints += 1;
        let older = std::mem::replace(&mut run.newest, self.index);
        let needed = run.frames.iter().find(|(_, last)| *last > older).map(|(lsn, _)| *lsn);
        // The last frame always has a hard state here, so it is kept.
        let through = needed.unwrap_or(run.writer.last()).0 - 1;
        let ops = run.layout.reclaim(Lsn(through));
        report.segments_reclaimed +=
            ops.iter().filter(|op| matches!(op, DiskOp::Remove { .. })).count() as u64;
        self.perform(ops, 0.05, report)
    }

    /// Performs operations in order. Before each, the power fails with probability `power`; then the possible states of
    /// the disk are checked, and the result is false.
    fn perform(&mut self, ops: Vec<DiskOp>, power: f64, report: &mut CrashCounts) -> Result<bool, String> {
        for op in ops {
            if self.rng.chance(power) {
                self.draw_states(report)?;
                return Ok(false);
            }
            let what = format!("{op:?}");
            perform(&mut self.disk, op).map_err(|e| {
                format!("the disk has no faults, but returned {e:?} at {}", &what[..what.len().min(120)])
            })?;
        }
        Ok(true)
    }

    fn draw_states(&mut self, report: &mut CrashCounts) -> Result<(), String> {
        for _ in 0..DRAWS {
            let mut disk = self.disk.clone();
            disk.reseed(self.rng.next());
            disk.lose_power();
            let recovered = recover_disk(&disk).map_err(|e| format!("refused after power loss: {e}"))?;
            self.check(&recovered)?;
            report.states += 1;
        }
        Ok(())
    }

    /// Checks that everything acknowledged is there, and nothing that was never appended.
    fn check(&self, recovered: &Recovered) -> Result<(), String> {
        let Some(found) = &recovered.found else {
            return if self.acknowledged == Lsn(0) { Ok(()) } else { Err("the log is missing".to_owned()) };
        };
        let last = found.log.writer.last();
        if last < self.acknowledged {
            return Err(format!("frame {} was acknowledged, but the log ends at {last}", self.acknowledged));
        }
        let from = found.checkpoint.as_ref().map_or(LogIndex(0), |c| c.1);
        if from < self.checkpoint {
            return Err(format!("checkpoint {} was finished, but {from} was found", self.checkpoint));
        }
        if let Some((state, index, _)) = &found.checkpoint
            && state.hash() != state_at(*index).hash()
        {
            return Err(format!("the checkpoint at {index} has the wrong state"));
        }
        let appended = self.appended.range(..=last.0).flat_map(|(_, entries)| entries);
        let expected: Vec<_> = appended.filter(|(index, _)| *index > from.0).collect();
        let entries = &found.log.entries;
        let found: Vec<_> =
            entries.iter().filter(|e| e.index > from).map(|e| (e.index.0, e.data.clone())).collect();
        if expected.len() == found.len() && expected.iter().zip(&found).all(|(a, b)| *a == b) {
            Ok(())
        } else {
            Err(format!(
                "{} entries after {from} were appended, but {} were found",
                expected.len(),
                found.len()
            ))
        }
    }

    /// Damages random files. Recovery must refuse the disk, or find everything unchanged except for at most the last
    /// append.
    fn damage(&mut self, report: &mut CrashCounts) -> Result<(), String> {
        let names: Vec<String> = [self.disk.list("wal"), self.disk.list("ckpt")].concat();
        for _ in 0..6 {
            if names.is_empty() {
                return Ok(());
            }
            let name = self.rng.pick(&names).clone();
            let len = self.disk.length(&name).unwrap_or(0);
            if len == 0 {
                continue;
            }
            let mut disk = self.disk.clone();
            // Half of the damage hits the part of the file that has frames.
            let within = if self.rng.chance(0.5) { len.min(24 << 10) } else { len };
            let offset = self.rng.below(within);
            let kind = *self.rng.pick(&[DamageKind::Bit, DamageKind::LostWrite, DamageKind::MisplacedWrite]);
            let damage = kind.draw(&mut self.rng, within);
            disk.damage(&name, offset, damage);
            report.flips += 1;
            match recover_disk(&disk) {
                Err(_) => report.flips_refused += 1,
                Ok(recovered) => self
                    .check_damaged(&recovered)
                    .map_err(|e| format!("{e} ({damage:?}, {name} at {offset})"))?,
            }
        }
        Ok(())
    }

    fn check_damaged(&self, recovered: &Recovered) -> Result<(), String> {
        let Some(found) = &recovered.found else { return self.check(recovered) };
        let appended: BTreeMap<u64, &Bytes> =
            self.appended.values().flatten().map(|(index, data)| (*index, data)).collect();
        // The log has no data for entries that the checkpoint covers.
        let from = found.checkpoint.as_ref().map_or(LogIndex(0), |c| c.1);
        for entry in found.log.entries.iter().filter(|entry| entry.index > from) {
            if appended.get(&entry.index.0) != Some(&&entry.data) {
                return Err(format!("damage changed entry {}", entry.index));
            }
        }
        if let Some((state, index, _)) = &found.checkpoint
            && state.hash() != state_at(*index).hash()
        {
            return Err(format!("damage changed the checkpoint at {index}"));
        }
        Ok(())
    }
}

/// A small state whose values depend on its index.
fn state_at(index: LogIndex) -> State {
    let mut state = State::new();
    for i in 0..8u64 {
        state.kv.begin();
        let key = format!("key-{}", i % 5);
        state.kv.put(key.as_bytes(), &vec![index.0 as u8; 40 + i as usize], LeaseId(0));
        state.kv.end();
    }
    state.applied = index;
    state.applied_term = Term(1);
    state
}

fn recover_disk(disk: &SimDisk) -> Result<Recovered, RecoverError<String>> {
    let names = [disk.list("wal"), disk.list("ckpt")].concat();
    let listing: Vec<Listed> =
        names.into_iter().map(|path| Listed { len: disk.length(&path).unwrap_or(0), path }).collect();
    let mut cached: Option<(String, Bytes)> = None;
    Recovered::read(&listing, STATE_VERSION, |path, offset, len| {
        if cached.as_ref().is_none_or(|(name, _)| name != path) {
            let bytes = disk.read(path).ok_or_else(|| "no such file".to_owned())?;
            cached = Some((path.to_owned(), Bytes::from(bytes)));
        }
        let (_, bytes) = cached.as_ref().expect("just read");
        Ok(bytes.slice(offset as usize..(offset + len) as usize))
    })
}

/// Performs one operation at once, flushes included.
pub fn perform(disk: &mut SimDisk, op: DiskOp) -> Result<(), DiskError> {
    match op {
        DiskOp::Create { file, head, len } => {
            disk.create(&file, len)?;
            disk.write(&file, 0, &head)?;
            disk.sync(&file)
        }
        DiskOp::Write { file, offset, bytes } => disk.write(&file, offset, &bytes),
        DiskOp::Sync { file } => disk.sync(&file),
        DiskOp::Rename { from, to } => disk.rename(&from, &to),
        DiskOp::SyncDir { dir } => {
            disk.sync_dir(dir);
            Ok(())
        }
        DiskOp::Remove { file } => match disk.remove(&file) {
            Err(DiskError::NotFound) | Ok(()) => Ok(()),
            error => error,
        },
    }
}

//! Damages the files of a member, at random or as a script requests, and lets running members scrub their checkpoints.
//!
//! The last append is never damaged, since that cannot be distinguished from a torn write.

use holdfast_core::base::LogIndex;
use holdfast_core::boundary::Input;
use holdfast_core::checkpoint::Scrub;
use holdfast_core::checkpoint::files::{DIR as CHECKPOINTS, checkpoint_file};
use holdfast_core::wal::segment::DIR as LOG;
use holdfast_scenarios::{Action, Damage, DamageKind, MemberRef, Part};

use super::event::Event;
use super::machine::Machine;
use super::{Phase, World};
use crate::marks::Mark;
use crate::plan::SECOND;
use crate::record::Class;

/// Number of bytes that count as the end of a file.
const END_BYTES: u64 = 64;

/// Latest time after the start of a process at which a bit of its checkpoint flips.
const FLIP_WHILE_RUNNING_NS_MAX: u64 = 20 * SECOND;

/// What a process has found out about its checkpoints.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scrubbing {
    /// How often the disk had been damaged at the last scrub.
    damage_count: u64,
    /// Whether that scrub found a damaged checkpoint.
    is_damaged: bool,
    /// The disk has completed a step of a checkpoint, and the completion is not in the inbox yet.
    pub is_completion_in_flight: bool,
}

/// The contents of a file before its first damage, and after its last.
#[derive(Debug)]
pub struct DamagedFile {
    intact: Option<Vec<u8>>,
    damaged: Option<Vec<u8>>,
}

impl World {
    /// The checkpoints of a running member that are damaged, as the world knows without reading their records.
    fn damaged_checkpoints(&self, m: usize) -> Vec<LogIndex> {
        let machine = &self.machines[m];
        let is_damaged = |index: &LogIndex| {
            let name = checkpoint_file(*index);
            // Two flips of a bit cancel each other, and a new checkpoint may have the same name.
            let file = machine.directory.damaged_checkpoints.get(&name);
            file.is_some_and(|file| file.damaged != file.intact && file.damaged == machine.disk.read(&name))
        };
        machine.process.iter().flat_map(|process| process.checkpoints.indexes()).filter(is_damaged).collect()
    }

    /// Checks that a scrub has found all damage.
    pub(super) fn check_scrub(&mut self, m: usize, found: &[LogIndex]) {
        if let Some(missed) = self.damaged_checkpoints(m).into_iter().find(|index| !found.contains(index)) {
            self.fail("scrub", format!("m{m} does not find the damage in {}", checkpoint_file(missed)));
        }
    }

    /// Checks at the end of the recovery phase that members have replaced their damaged checkpoints. An older one can only
    /// be replaced after a further entry.
    pub(super) fn check_repaired(&mut self) {
        for m in self.healthy().collect::<Vec<_>>() {
            let newest =
                self.machines[m].process.as_ref().and_then(|process| process.checkpoints.indexes().last());
            let has_later_entry = newest.is_some_and(|newest| newest.0 < self.checker.statuses[m].applied);
            if let Some(kept) =
                self.damaged_checkpoints(m).pop().filter(|last| has_later_entry || Some(*last) == newest)
            {
                self.fail(
                    "scrub",
                    format!("m{m} has not replaced {}, which is damaged", checkpoint_file(kept)),
                );
            }
        }
    }

    /// Whether the files of a member may be damaged at random now. A majority of the members is never damaged.
    fn may_damage(&self, m: usize) -> bool {
        let size = self.machines.len();
        self.plan.crashes.flips_max > 0 && self.phase == Phase::Faults && (size == 1 || m < (size - 1) / 2)
    }

    /// Lets a bit flip in a checkpoint of a process that has just started, if it runs for long enough.
    pub(super) fn schedule_flip(&mut self, m: usize, run: usize) {
        if self.may_damage(m) {
            let after_ns = self.rng_for("flip", m as u64, self.now_ns).below(FLIP_WHILE_RUNNING_NS_MAX);
            self.schedule_after(after_ns, Event::FlipBit { run: run as u32 });
        }
    }

    pub(super) fn on_flip_due(&mut self, m: usize) {
        if self.may_damage(m) {
            let _fails_without_a_checkpoint = self.damage_part(m, Part::Checkpoint, DamageKind::Bit);
        }
    }

    /// On each tick: scrubs the checkpoints of a process after new damage, and reports the damaged ones to its node, once.
    /// Further scrubs only notice when they are replaced.
    pub(super) fn scrub(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        let (disk, process) = (&machine.disk, machine.process.as_mut().expect("it is running"));
        let before = process.scrubbing;
        let is_new = before.damage_count != disk.counts.damaged;
        if !(is_new || before.is_damaged)
            || !process.checkpoint_queue.is_idle()
            || before.is_completion_in_flight
            || process.inbox.iter().any(|input| matches!(input, Input::Checkpointed { .. }))
        {
            return;
        }
        let (mut scrub, mut damaged) =
            (Scrub::new(&process.checkpoints, |path| disk.length(path)), Vec::new());
        while !scrub.is_finished() {
            let read_all = |path: &str, _, _| disk.read(path).map(Into::into).ok_or("no such file");
            damaged.extend(scrub.step(u64::MAX, read_all).err());
        }
        process.scrubbing =
            Scrubbing { damage_count: disk.counts.damaged, is_damaged: !damaged.is_empty(), ..before };
        self.marks.hit_if(Mark::DamagedCheckpointReplaced, before.is_damaged && damaged.is_empty());
        let found: Vec<LogIndex> = damaged.iter().map(|damaged| damaged.index).collect();
        damaged.retain(|_| is_new);
        for damaged in &damaged {
            process.checkpoints.on_damaged(damaged.index);
            process.node.report_damaged_checkpoint(damaged.index);
        }
        for damaged in damaged {
            self.log(Some(m), Class::Disk, || format!("m{m} finds damage in {damaged}"));
        }
        self.check_scrub(m, &found);
    }

    /// Damages files before a member restarts.
    pub(super) fn damage_at_rest(&mut self, m: usize) {
        if !self.may_damage(m) || !self.history.runs.iter().any(|run| run.member == m) {
            return;
        }
        self.mishandle_at_random(m);
        for _ in 0..self.fault_rng.below(self.plan.crashes.flips_max + 1) {
            let machine = &self.machines[m];
            let names: Vec<String> = machine.disk.names().map(str::to_owned).collect();
            if names.is_empty() {
                return;
            }
            let is_targeted = self.fault_rng.chance(self.plan.crashes.flips_targeted);
            let name = match is_targeted && self.fault_rng.chance(0.5) {
                true => names.iter().rfind(|name| name.starts_with(CHECKPOINTS)),
                false => None,
            };
            let name = name.unwrap_or_else(|| self.fault_rng.pick(&names)).clone();
            let length = self.damageable_bytes(m, &name);
            if length == 0 {
                continue;
            }
            let offset = match is_targeted {
                true => {
                    let last = self.machines[m].disk.last_set_byte(&name, length);
                    last.saturating_sub(self.fault_rng.below(END_BYTES))
                }
                false => self.fault_rng.below(length),
            };
            let kind = match self.fault_rng.chance(self.plan.crashes.writes_lost) {
                true => *self.fault_rng.pick(&[DamageKind::LostWrite, DamageKind::MisplacedWrite]),
                false => DamageKind::Bit,
            };
            let damage = kind.draw(&mut self.fault_rng, length);
            self.damage(m, &name, offset, damage);
        }
    }

    /// Length of the file, or of the part before the last append if that is in it.
    fn damageable_bytes(&self, m: usize, name: &str) -> u64 {
        let (file, from) = &self.machines[m].directory.last_append;
        let length = self.machines[m].disk.length(name).unwrap_or(0);
        if file == name { length.min(*from) } else { length }
    }

    pub(super) fn damage(&mut self, m: usize, name: &str, offset: u64, damage: Damage) {
        let Machine { disk, directory, .. } = &mut self.machines[m];
        let before = name.starts_with(CHECKPOINTS).then(|| disk.read(name));
        if !disk.damage(name, offset, damage) {
            return;
        }
        if let Some(before) = before {
            let earlier =
                directory.damaged_checkpoints.remove(name).filter(|earlier| earlier.damaged == before);
            let intact = earlier.map_or(before, |earlier| earlier.intact);
            directory
                .damaged_checkpoints
                .insert(name.to_owned(), DamagedFile { intact, damaged: disk.read(name) });
        }
        self.counts.flips += 1;
        self.machines[m].directory.damaged.insert(name.to_owned());
        let member = MemberRef::Number(m);
        self.record_action(None, Action::Damage { member, file: name.to_owned(), offset, damage });
        self.log(Some(m), Class::Disk, || match damage {
            Damage::Bit(bit) => format!("m{m}: bit {bit} of byte {offset} of {name} flips"),
            Damage::LostWrite => format!("m{m}: a write to {name} at {offset} was lost"),
            Damage::MisplacedWrite { to } => {
                format!("m{m}: a write to {name} at {offset} was misplaced to {to}")
            }
        });
    }

    /// Damages log or checkpoint files at an offset that contains data. Errors: the member has no such files.
    pub(super) fn damage_part(&mut self, m: usize, part: Part, kind: DamageKind) -> Result<(), String> {
        let mut rng = self.rng_for("rot", m as u64, self.now_ns);
        let directory = if part == Part::Checkpoint { CHECKPOINTS } else { LOG };
        let disk = &self.machines[m].disk;
        let files: Vec<(String, u64)> = disk
            .list(directory)
            .into_iter()
            .filter(|name| !name.ends_with(".spare") && !name.ends_with(".tmp"))
            .map(|name| (disk.last_set_byte(&name, self.damageable_bytes(m, &name)), name))
            .filter(|(last, _)| *last > 0)
            .map(|(last, name)| (name, last))
            .collect();
        let Some((newest, last)) = files.last().cloned() else {
            return Err(format!("m{m} has no files in {directory}"));
        };
        let (file, offset, last) = match part {
            Part::Log => {
                let (file, last) = rng.pick(&files).clone();
                (file, rng.below(last + 1), last)
            }
            Part::LogEnd => (newest, last.saturating_sub(rng.below(END_BYTES)), last),
            Part::Checkpoint => (newest, rng.below(last + 1), last),
        };
        let damage = kind.draw(&mut rng, last + 1);
        self.damage(m, &file, offset, damage);
        Ok(())
    }
}

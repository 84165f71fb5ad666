//! Damages the files of a member, at random or as a script requests.

use bytes::Bytes;
use holdfast_core::storage::checkpoint::files::DIR as CHECKPOINTS;
use holdfast_core::storage::wal::frame::{HEADER_LEN, RawFrame};
use holdfast_core::storage::wal::segment::DIR as LOG;
use holdfast_scenarios::{Action, Damage, DamageKind, MemberRef, Part};

use super::accidents::mishandle_at_random;
use crate::plan::{BLOCK_BYTES, SECOND};
use crate::record::Class;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;
use crate::world::machines::machine::Machine;
use crate::world::machines::scrubs::DamagedFile;
use crate::world::machines::storage::Append;

/// Number of bytes that count as the end of a file.
const END_BYTES: u64 = 64;

/// Latest time after the start of a process at which a bit of its files flips.
const FLIP_WHILE_RUNNING_NS_MAX: u64 = 20 * SECOND;

/// Whether the files of a member may be damaged at random now. A majority of the members is never damaged.
pub fn may_damage(env: &Environment, machines: &Machines, m: usize) -> bool {
    let size = machines.len();
    env.plan.crashes.flips_max > 0 && env.phase == Phase::Faults && (size == 1 || m < (size - 1) / 2)
}

/// Lets a bit flip in a file of a process that has just started, if it runs for long enough.
pub fn schedule_flip(env: &mut Environment, machines: &Machines, m: usize, run: usize) {
    if may_damage(env, machines, m) {
        let after_ns =
            env.random.rng_for("flip", m as u64, env.clock.now_ns).below(FLIP_WHILE_RUNNING_NS_MAX);
        env.clock.schedule_after(after_ns, Event::FlipBit { run: run as u32 });
    }
}

pub fn on_flip_due(env: &mut Environment, machines: &mut Machines, m: usize) {
    if may_damage(env, machines, m) {
        let part =
            *env.random.rng_for("part", m as u64, env.clock.now_ns).pick(&[Part::Checkpoint, Part::Log]);
        let _fails_without_files = damage_part(env, machines, m, part, DamageKind::Bit);
    }
}

/// Damages files before a member restarts.
pub fn damage_at_rest(env: &mut Environment, machines: &mut Machines, m: usize) {
    if !may_damage(env, machines, m) || !env.history.runs.iter().any(|run| run.member == m) {
        return;
    }
    mishandle_at_random(env, machines, m);
    for _ in 0..env.random.faults.below(env.plan.crashes.flips_max + 1) {
        let machine = &machines[m];
        let names: Vec<String> = machine.disk.names().map(str::to_owned).collect();
        if names.is_empty() {
            return;
        }
        let is_targeted = env.random.faults.chance(env.plan.crashes.flips_targeted);
        let name = if is_targeted && env.random.faults.chance(0.5) {
            names.iter().rfind(|name| name.starts_with(CHECKPOINTS))
        } else {
            None
        };
        let name = name.unwrap_or_else(|| env.random.faults.pick(&names)).clone();
        let length = machine.disk.length(&name).expect("it is listed");
        if length == 0 {
            continue;
        }
        let Append { file: last_file, offset: last_append, .. } = &machine.directory.last_append;
        let offset = if is_targeted && name == *last_file {
            last_append + env.random.faults.below(2 * END_BYTES)
        } else if is_targeted {
            let last = machines[m].disk.last_set_byte(&name, length);
            last.saturating_sub(env.random.faults.below(END_BYTES))
        } else {
            env.random.faults.below(length)
        };
        let kind = if env.random.faults.chance(env.plan.crashes.writes_lost) {
            *env.random.faults.pick(&[DamageKind::LostWrite, DamageKind::MisplacedWrite])
        } else {
            DamageKind::Bit
        };
        let damage = kind.draw(&mut env.random.faults, length);
        damage_file(env, machines, m, &name, offset, damage);
    }
}

/// Length of the file, or of the part before the last append if that is in it.
fn bytes_before_last_append(machines: &Machines, m: usize, name: &str) -> u64 {
    let Append { file, offset: from, .. } = &machines[m].directory.last_append;
    let length = machines[m].disk.length(name).unwrap_or(0);
    if file == name { length.min(*from) } else { length }
}

pub fn damage_file(
    env: &mut Environment,
    machines: &mut Machines,
    m: usize,
    name: &str,
    offset: u64,
    damage: Damage,
) {
    let Machine { disk, directory, .. } = &mut machines[m];
    let before = name.starts_with(CHECKPOINTS).then(|| disk.read(name));
    if !disk.damage(name, offset, damage) {
        return;
    }
    let Append { file: last_file, offset: last_append, .. } = &directory.last_append;
    let reach = if let Damage::MisplacedWrite { to } = damage { to.max(offset) } else { offset };
    directory.has_damaged_end |= name == last_file && reach >= *last_append;
    if let Some(before) = before {
        let earlier = directory.damaged_checkpoints.remove(name).filter(|earlier| earlier.damaged == before);
        let intact = earlier.map_or(before, |earlier| earlier.intact);
        directory
            .damaged_checkpoints
            .insert(name.to_owned(), DamagedFile { intact, damaged: disk.read(name) });
    }
    env.counts.flips += 1;
    machines[m].directory.damaged.insert(name.to_owned());
    let member = MemberRef::Number(m);
    env.record_action(None, Action::Damage { member, file: name.to_owned(), offset, damage });
    env.log(Some(m), Class::Disk, |names| match damage {
        Damage::Bit(bit) => format!("{m}: bit {bit} of byte {offset} of {name} flips", m = names.of(m)),
        Damage::LostWrite => format!("{m}: a write to {name} at {offset} was lost", m = names.of(m)),
        Damage::MisplacedWrite { to } => {
            format!("{m}: a write to {name} at {offset} was misplaced to {to}", m = names.of(m))
        }
    });
}

/// Damages log or checkpoint files at an offset that contains data. Errors: the member has no such files.
pub fn damage_part(
    env: &mut Environment,
    machines: &mut Machines,
    m: usize,
    part: Part,
    kind: DamageKind,
) -> Result<(), String> {
    let mut rng = env.random.rng_for("rot", m as u64, env.clock.now_ns);
    let directory = if part == Part::Checkpoint { CHECKPOINTS } else { LOG };
    let disk = &machines[m].disk;
    let files: Vec<(String, u64)> = disk
        .list(directory)
        .into_iter()
        .filter(|name| !name.ends_with(".spare") && !name.ends_with(".tmp"))
        .map(|name| (disk.last_set_byte(&name, bytes_before_last_append(machines, m, &name)), name))
        .filter(|(last, _)| *last > 0)
        .map(|(last, name)| (name, last))
        .collect();
    let Some((newest, last)) = files.last().cloned() else {
        // An earlier lost write may have erased the only block with data.
        let is_erased = machines[m].directory.damaged.iter().any(|name| name.starts_with(directory));
        return if is_erased {
            Ok(())
        } else {
            Err(format!("{m} has no files in {directory}", m = env.plan.names.of(m)))
        };
    };
    let (file, offset, last) = match part {
        Part::Log => {
            let (file, last) = rng.pick(&files).clone();
            (file, rng.below(last + 1), last)
        }
        Part::LogEnd => {
            let end =
                end_of_frames(&disk.read(&newest).expect("it is listed")[..=last as usize]).unwrap_or(last);
            (newest, end.saturating_sub(rng.below(END_BYTES)), last)
        }
        Part::LastAppend => {
            let Append { file, offset, .. } = machines[m].directory.last_append.clone();
            (file, offset + rng.below(HEADER_LEN as u64), last)
        }
        Part::Checkpoint => (newest, rng.below(last + 1), last),
    };
    let damage = kind.draw(&mut rng, last + 1);
    damage_file(env, machines, m, &file, offset, damage);
    Ok(())
}

/// The last byte of the last whole frame in a part of a segment. Padding with a seal follows it.
fn end_of_frames(segment: &[u8]) -> Option<u64> {
    let segment = Bytes::copy_from_slice(segment);
    let after_frame = |at: &usize| Some(at + RawFrame::read(&segment.slice(*at..))?.encoded_len());
    let first = (0..segment.len()).step_by(BLOCK_BYTES as usize).rev().find_map(|at| after_frame(&at));
    std::iter::successors(first, after_frame).last().map(|end| end as u64 - 1)
}

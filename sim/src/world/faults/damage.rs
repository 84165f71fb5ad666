//! Damages the files of a member, at random or as a script requests.
//!
//! The last append is never damaged, since that cannot be distinguished from a torn write.

use holdfast_core::checkpoint::files::DIR as CHECKPOINTS;
use holdfast_core::wal::segment::DIR as LOG;
use holdfast_scenarios::{Action, Damage, DamageKind, MemberRef, Part};

use super::accidents::mishandle_at_random;
use crate::plan::SECOND;
use crate::record::Class;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;
use crate::world::machines::machine::Machine;
use crate::world::machines::scrubs::DamagedFile;

/// Number of bytes that count as the end of a file.
const END_BYTES: u64 = 64;

/// Latest time after the start of a process at which a bit of its checkpoint flips.
const FLIP_WHILE_RUNNING_NS_MAX: u64 = 20 * SECOND;

/// Whether the files of a member may be damaged at random now. A majority of the members is never damaged.
pub fn may_damage(env: &Environment, machines: &Machines, m: usize) -> bool {
    let size = machines.len();
    env.plan.crashes.flips_max > 0 && env.phase == Phase::Faults && (size == 1 || m < (size - 1) / 2)
}

/// Lets a bit flip in a checkpoint of a process that has just started, if it runs for long enough.
pub fn schedule_flip(env: &mut Environment, machines: &Machines, m: usize, run: usize) {
    if may_damage(env, machines, m) {
        let after_ns =
            env.random.rng_for("flip", m as u64, env.clock.now_ns).below(FLIP_WHILE_RUNNING_NS_MAX);
        env.clock.schedule_after(after_ns, Event::FlipBit { run: run as u32 });
    }
}

pub fn on_flip_due(env: &mut Environment, machines: &mut Machines, m: usize) {
    if may_damage(env, machines, m) {
        let _fails_without_a_checkpoint = damage_part(env, machines, m, Part::Checkpoint, DamageKind::Bit);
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
        let length = damageable_bytes(machines, m, &name);
        if length == 0 {
            continue;
        }
        let offset = if is_targeted {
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
fn damageable_bytes(machines: &Machines, m: usize, name: &str) -> u64 {
    let (file, from) = &machines[m].directory.last_append;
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
    env.log(Some(m), Class::Disk, || match damage {
        Damage::Bit(bit) => format!("m{m}: bit {bit} of byte {offset} of {name} flips"),
        Damage::LostWrite => format!("m{m}: a write to {name} at {offset} was lost"),
        Damage::MisplacedWrite { to } => {
            format!("m{m}: a write to {name} at {offset} was misplaced to {to}")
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
        .map(|name| (disk.last_set_byte(&name, damageable_bytes(machines, m, &name)), name))
        .filter(|(last, _)| *last > 0)
        .map(|(last, name)| (name, last))
        .collect();
    let Some((newest, last)) = files.last().cloned() else {
        // An earlier lost write may have erased the only block with data.
        let is_erased = machines[m].directory.damaged.iter().any(|name| name.starts_with(directory));
        return if is_erased { Ok(()) } else { Err(format!("m{m} has no files in {directory}")) };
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
    damage_file(env, machines, m, &file, offset, damage);
    Ok(())
}

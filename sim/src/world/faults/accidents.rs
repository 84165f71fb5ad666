//! What operators do to the files of a member that is down, at random or as a script requests. The member must start
//! with everything that it has acknowledged, or refuse to start.

use holdfast_core::storage::checkpoint::files::DIR as CHECKPOINTS;
use holdfast_core::storage::wal::segment::DIR as LOG;
use holdfast_scenarios::{Accident, Action, MemberRef};

use super::damage::may_damage;
use crate::disk::{DiskError, SimDisk};
use crate::record::Class;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// The chance of an accident before a restart, for a member whose files may be damaged.
const ACCIDENT_CHANCE: f64 = 0.15;

/// Lets an accident happen now and then.
pub fn mishandle_at_random(env: &mut Environment, machines: &mut Machines, m: usize) {
    let mut rng = env.random.rng_for("accident", m as u64, env.clock.now_ns);
    if rng.chance(ACCIDENT_CHANCE) {
        let accidents = [
            Accident::NoLog,
            Accident::OlderLog,
            Accident::NewestSegmentRemoved,
            Accident::NewestSegmentRenamed,
            Accident::StrayFiles,
        ];
        let _fails_without_a_log = mishandle(env, machines, m, *rng.pick(&accidents));
    }
}

/// Copies the disk of a member that is about to start, if an accident may need the copy.
pub fn copy_disk(env: &Environment, machines: &mut Machines, m: usize) {
    let needs_copy =
        |action: &Action| matches!(action, Action::Mishandle { accident: Accident::OlderLog, .. });
    if may_damage(env, machines, m) || env.plan.script.iter().any(|step| needs_copy(&step.action)) {
        machines[m].directory.copy = Some(machines[m].disk.clone());
    }
}

/// Errors: the member is running, or does not have the files.
pub fn mishandle(
    env: &mut Environment,
    machines: &mut Machines,
    m: usize,
    accident: Accident,
) -> Result<(), String> {
    let machine = &mut machines[m];
    if machine.process.is_some() {
        return Err(format!("{m} is running", m = env.plan.names.of(m)));
    }
    // A full disk must not leave half of an accident.
    let mut disk = machine.disk.clone();
    let changed = change_files(&mut disk, accident, machine.directory.copy.as_ref());
    changed.map_err(|error| {
        format!("the files of {m} cannot be changed: {error:?}", m = env.plan.names.of(m))
    })?;
    machine.disk = disk;
    machine.directory.is_mishandled |= accident != Accident::StrayFiles;
    env.record_action(None, Action::Mishandle { member: MemberRef::Number(m), accident });
    env.log(Some(m), Class::Disk, |names| {
        format!("{m}: its files are mishandled: {accident:?}", m = names.of(m))
    });
    Ok(())
}

fn change_files(disk: &mut SimDisk, accident: Accident, copy: Option<&SimDisk>) -> Result<(), DiskError> {
    let log = disk.list(LOG);
    let newest = log.iter().rfind(|name| name.ends_with(".wal")).ok_or(DiskError::NotFound)?;
    match accident {
        Accident::NoLog => log.iter().try_for_each(|name| disk.remove(name))?,
        Accident::OlderLog => {
            let copy = copy.ok_or(DiskError::NotFound)?;
            log.iter().try_for_each(|name| disk.remove(name))?;
            for name in copy.list(LOG) {
                put(disk, &name, &copy.read(&name).expect("listed"))?;
            }
        }
        Accident::NewestSegmentRemoved => disk.remove(newest)?,
        Accident::NewestSegmentRenamed => disk.rename(newest, &format!("{newest}.bak"))?,
        Accident::StrayFiles => {
            let segment = disk.read(newest).expect("listed");
            put(disk, &format!("{newest}.bak"), &segment)?;
            for name in [format!("{LOG}/lost+found"), format!("{CHECKPOINTS}/notes.tmp")] {
                put(disk, &name, b"stray")?;
            }
        }
    }
    disk.sync_dir(LOG);
    Ok(())
}

pub fn put(disk: &mut SimDisk, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    disk.create(name, 0)?;
    disk.write(name, 0, bytes)?;
    disk.sync(name)
}

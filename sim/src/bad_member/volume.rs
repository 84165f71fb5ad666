//! The volumes with which the machines of a cluster return.

use holdfast_core::Instant;
use holdfast_core::internal::state::State;

use super::combination::Combination;
use super::machine::Machine;
use super::mishap::{damage_header, directory_of_other_cluster, restore, write_noise};
use super::operator;
use super::story::{found_cluster, leave_behind, shuffled, wait_for_all, write};
use super::world::{LEDGER_STEPS, SECOND, World};
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;
use crate::small::Transcript;
use crate::world::disasters::restored;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volume {
    Intact,
    /// The machine stays off until an operator starts it, or it is gone for good.
    Down,
    Empty,
    /// In its last append, or so that it cannot be opened.
    Damaged,
    /// A copy from a running member.
    HotCopy,
    /// A copy from a stopped member, which was then started again.
    ColdCopy,
    /// From a backup of the cluster, with the ids of the members.
    Restored,
    /// The member starts with `--force-new-cluster`.
    Forced,
    /// Of an earlier cluster with the same ids, which may have been shrunk to this member, or forced on it.
    EarlierCluster,
    /// The member is intact, and a copy of it runs on another machine.
    RunningTwice,
}

/// The cluster whose data a directory has. Only the world knows that: the ids are the same in all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lineage {
    /// The directory is empty, or has founded a cluster without the data.
    Empty,
    /// Of the earlier cluster from which this machine has its volume.
    Earlier(usize),
    Restored,
    /// That of the cluster with which the world has begun.
    #[default]
    First,
}

/// A directory, with the last revision that it surely has.
struct VolumeCopy {
    disk: SimDisk,
    revision: i64,
}

/// What all machines of a world have of the past.
struct Past {
    backup: State,
    /// Whether each machine was the last member of its own earlier cluster. Otherwise they had one together.
    shrinks: bool,
    earlier_seed: u64,
}

impl Volume {
    pub const ALL: [Volume; 10] = [
        Volume::Intact,
        Volume::Down,
        Volume::Empty,
        Volume::Damaged,
        Volume::HotCopy,
        Volume::ColdCopy,
        Volume::Restored,
        Volume::Forced,
        Volume::EarlierCluster,
        Volume::RunningTwice,
    ];

    pub fn is_copy(self) -> bool {
        matches!(self, Volume::HotCopy | Volume::ColdCopy)
    }

    /// Gives the machine `m` a volume of this kind. `copy`: the one that was taken of its own.
    fn mount(self, world: &mut World, m: usize, copy: SimDisk, past: &Past) {
        if self != Volume::Intact {
            world.bad.insert(m);
        }

        let World { rng, machines, .. } = &mut *world;
        let machine = &mut machines[m];
        let size = machine.bootstrap.members.len();
        match self {
            Volume::Intact => {}
            Volume::Down => machine.is_switched_off = true,
            Volume::Empty => {
                machine.disk = SimDisk::new(rng.next(), DiskFaults::default());
                machine.lineage = Lineage::Empty;
            }
            Volume::Damaged => {
                let append = machine.last_append.clone().expect("it has run");
                if rng.chance(0.5) {
                    write_noise(&mut machine.disk, &append, rng);
                } else {
                    damage_header(&mut machine.disk, &append);
                }
            }
            Volume::HotCopy | Volume::ColdCopy => machine.disk = copy,
            Volume::Restored => {
                restore(machine, &past.backup, rng);
                machine.lineage = Lineage::Restored;
            }
            Volume::Forced => machine.is_forced = true,
            Volume::EarlierCluster if past.shrinks => {
                machine.disk = last_of_earlier_cluster(size, m, rng);
                machine.lineage = Lineage::Earlier(m);
            }
            Volume::EarlierCluster => {
                machine.disk = directory_of_other_cluster(size, m, false, &mut Rng::new(past.earlier_seed));
                machine.lineage = Lineage::Earlier(0);
            }
            Volume::RunningTwice => world.add_copy_of(m, copy),
        }
    }
}

/// Copies the volumes in turn, lets the cluster go on, and then exchanges them. Returns the last revision of the first
/// cluster that each machine surely has.
pub fn return_with_volumes(world: &mut World, combination: &Combination) -> Vec<i64> {
    let mut volumes = combination.volumes.clone();
    if combination.has_learner {
        let are_copies = volumes.iter().all(|volume| volume.is_copy());
        volumes.push(if are_copies { *world.rng.pick(&volumes) } else { Volume::Intact });
    }

    let state = world.node(0).expect("all members run").state();
    let backup = restored(state, world.machines[0].bootstrap.members());
    let copies = copy_in_turn(world, &volumes);

    // Each member has seen the others with more than their copies, so none of the losses is without evidence.
    write(world, 1);
    world.pass(LEDGER_STEPS + SECOND);
    let lagging = shuffled(world)[0];
    if world.rng.chance(0.6) {
        leave_behind(world, &[lagging]);
    }

    let is_blackout = world.rng.chance(0.6);
    let past = Past { backup, shrinks: world.rng.chance(0.5), earlier_seed: world.rng.next() };
    let mut held = Vec::new();
    for (m, (volume, copy)) in volumes.into_iter().zip(copies).enumerate() {
        let newest = world.node(m).map_or(0, |node| node.state().kv.revision()).max(copy.revision);
        if is_blackout || !matches!(volume, Volume::Intact | Volume::RunningTwice) {
            world.lose_power(m);
        }
        volume.mount(world, m, copy.disk, &past);

        held.push(match volume {
            Volume::Intact | Volume::Down | Volume::Forced | Volume::RunningTwice => newest,
            Volume::HotCopy | Volume::ColdCopy => copy.revision,
            Volume::Damaged if can_start(&mut world.machines[m]) => copy.revision,
            Volume::Damaged | Volume::Empty | Volume::Restored | Volume::EarlierCluster => 0,
        });
    }
    world.cut_off.clear();
    held
}

fn can_start(machine: &mut Machine) -> bool {
    machine.start(0, Instant(0), &[]).ok();
    machine.process.take().is_some()
}

fn copy_in_turn(world: &mut World, volumes: &[Volume]) -> Vec<VolumeCopy> {
    let mut copies: Vec<(usize, VolumeCopy)> = Vec::new();
    for m in shuffled(world) {
        let is_cold =
            volumes[m] == Volume::ColdCopy || (volumes[m] == Volume::RunningTwice && world.rng.chance(0.5));
        let revision = world.node(m).expect("all members run").state().kv.revision();
        if is_cold {
            world.stop(m);
        }
        world.log(|| format!("m{m} is copied at revision {revision}"));
        copies.push((m, VolumeCopy { disk: world.machines[m].disk.clone(), revision }));

        if is_cold {
            world.start(m);
            wait_for_all(world);
        }
        let steps = *world.rng.pick(&[0, SECOND / 2, 3 * SECOND]);
        world.pass(steps);
    }

    copies.sort_by_key(|(m, _)| *m);
    copies.into_iter().map(|(_, copy)| copy).collect()
}

/// The directory of the machine `m` in an earlier cluster, after all other members were removed, or forced out.
fn last_of_earlier_cluster(size: usize, m: usize, rng: &mut Rng) -> SimDisk {
    let earlier = &mut World::new(size, Rng::new(rng.next()), Transcript::new(false));
    found_cluster(earlier, false);
    earlier.pass(5 * SECOND);
    earlier.bad.extend((0..size).filter(|other| *other != m));

    if rng.chance(0.3) {
        earlier.give_up_guarantee();
        (0..size).for_each(|other| earlier.stop(other));
        earlier.machines[m].is_forced = true;
        earlier.start(m);
    } else {
        for other in earlier.bad.clone() {
            operator::remove(earlier, other);
            earlier.pass(5 * SECOND);
        }
    }
    earlier.pass(5 * SECOND);
    earlier.machines.swap_remove(m).disk
}

//! The volumes with which the machines of a cluster return.

use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::state::State;

use super::combination::Combination;
use super::mishap::{damage_header, directory_of_other_cluster, identity_of, write_noise};
use super::operator;
use super::site::Site;
use super::story::{found_cluster, leave_behind, shuffled, wait_for_all, write};
use crate::disk::{DiskFaults, SimDisk};
use crate::plan::SECOND;
use crate::small::Outcome;
use crate::small::cluster::{Cluster, LEDGER_NS};
use crate::world::boot::bootstrap;
use crate::world::disasters::{restored, restored_disk};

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
pub struct VolumeCopy {
    pub disk: SimDisk,
    revision: i64,
}

/// What all machines of a world have of the past.
pub struct Past {
    pub backup: State,
    /// Whether each machine was the last member of its own earlier cluster. Otherwise they had one together.
    pub shrinks: bool,
    pub earlier_seed: u64,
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
    pub(super) fn mount(self, site: &mut Site<'_>, m: usize, copy: SimDisk, past: &Past) -> Outcome {
        if self != Volume::Intact {
            site.cluster.mark_bad(m);
        }

        let size = site.size;
        let Cluster { rng, world, .. } = site.cluster;
        let machine = &mut world.machines[m];
        let host = &mut site.hosts[m];
        match self {
            Volume::Intact => {}
            Volume::Down => host.is_switched_off = true,
            Volume::Empty => {
                machine.replace_files(SimDisk::new(rng.next(), DiskFaults::default()));
                host.lineage = Lineage::Empty;
            }
            Volume::Damaged => {
                let append = machine.directory.last_append.clone();
                if rng.chance(0.5) {
                    write_noise(&mut machine.disk, &append, rng);
                } else {
                    damage_header(&mut machine.disk, &append);
                }
            }
            Volume::HotCopy | Volume::ColdCopy => machine.replace_files(copy),
            Volume::Restored => {
                machine.replace_files(restored_disk(identity_of(machine), &past.backup, rng));
                host.lineage = Lineage::Restored;
            }
            Volume::Forced => machine.flags.is_forced = true,
            Volume::EarlierCluster if past.shrinks => {
                machine.replace_files(Site::of_earlier_cluster(rng.next(), size, m, |earlier| {
                    shrink_to(earlier, m)
                })?);
                host.lineage = Lineage::Earlier(m);
            }
            Volume::EarlierCluster => {
                machine.replace_files(directory_of_other_cluster(past.earlier_seed, size, m, false)?);
                host.lineage = Lineage::Earlier(0);
            }
            Volume::RunningTwice => site.add_copy_of(m, copy),
        }
        Ok(())
    }
}

/// Copies the volumes in turn, lets the cluster go on, and then exchanges them. Returns the last revision of the first
/// cluster that each machine surely has.
pub fn return_with_volumes(site: &mut Site<'_>, combination: &Combination) -> Outcome<Vec<i64>> {
    let mut volumes = combination.volumes.clone();
    if combination.has_learner {
        let are_copies = volumes.iter().all(|volume| volume.is_copy());
        volumes.push(if are_copies { *site.cluster.rng.pick(&volumes) } else { Volume::Intact });
    }

    let state = site.node(0).expect("all members run").state();
    let backup = restored(state, bootstrap(0, site.size).members(), Numbering::Skips);
    let copies = copy_in_turn(site, &volumes)?;

    // Each member has seen the others with more than their copies, so none of the losses is without evidence.
    write(site, 1)?;
    site.pass(LEDGER_NS + SECOND)?;
    let lagging = shuffled(site)[0];
    if site.cluster.rng.chance(0.6) {
        leave_behind(site, &[lagging])?;
    }

    let is_blackout = site.cluster.rng.chance(0.6);
    let past = Past { backup, shrinks: site.cluster.rng.chance(0.5), earlier_seed: site.cluster.rng.next() };
    let mut held = Vec::new();
    for (m, (volume, copy)) in volumes.into_iter().zip(copies).enumerate() {
        let newest = site.node(m).map_or(0, |node| node.state().kv.revision()).max(copy.revision);
        if is_blackout || !matches!(volume, Volume::Intact | Volume::RunningTwice) {
            site.cluster.lose_power(m);
        }
        volume.mount(site, m, copy.disk, &past)?;

        held.push(match volume {
            Volume::Intact | Volume::Down | Volume::Forced | Volume::RunningTwice => newest,
            Volume::HotCopy | Volume::ColdCopy => copy.revision,
            Volume::Damaged if can_start(site.cluster, m) => copy.revision,
            Volume::Damaged | Volume::Empty | Volume::Restored | Volume::EarlierCluster => 0,
        });
    }
    site.cluster.network.cut_off.clear();
    Ok(held)
}

fn can_start(cluster: &Cluster, m: usize) -> bool {
    cluster.world.refusal_of(m, &cluster.machine(m).disk).is_none()
}

pub fn copy_in_turn(site: &mut Site<'_>, volumes: &[Volume]) -> Outcome<Vec<VolumeCopy>> {
    let mut copies: Vec<(usize, VolumeCopy)> = Vec::new();
    for m in shuffled(site) {
        let is_cold = volumes[m] == Volume::ColdCopy
            || (volumes[m] == Volume::RunningTwice && site.cluster.rng.chance(0.5));
        let revision = site.node(m).expect("all members run").state().kv.revision();
        if is_cold {
            site.cluster.stop(m);
        }
        site.log(|| format!("m{m} is copied at revision {revision}"));
        copies.push((m, VolumeCopy { disk: site.cluster.machine(m).copy_files(), revision }));

        if is_cold {
            site.start(m)?;
            wait_for_all(site)?;
        }
        let pause_ns = *site.cluster.rng.pick(&[0, SECOND / 2, 3 * SECOND]);
        site.pass(pause_ns)?;
    }

    copies.sort_by_key(|(m, _)| *m);
    Ok(copies.into_iter().map(|(_, copy)| copy).collect())
}

/// Founds a cluster, and removes all members but one, or forces them out.
pub fn shrink_to(site: &mut Site<'_>, last: usize) -> Outcome {
    found_cluster(site, false)?;
    site.pass(5 * SECOND)?;
    let others: Vec<usize> = site.machines().filter(|m| *m != last).collect();
    others.iter().for_each(|m| site.cluster.mark_bad(*m));

    if site.cluster.rng.chance(0.3) {
        site.give_up_guarantee()?;
        site.machines().for_each(|m| site.cluster.stop(m));
        site.cluster.machine_mut(last).flags.is_forced = true;
        site.start(last)?;
    } else {
        others.into_iter().try_for_each(|m| operator::shrink_by(site, m))?;
    }
    site.pass(5 * SECOND)
}

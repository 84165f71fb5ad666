//! What happens to the directory of a member that is down.

use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::storage::disk::{BLOCK_LEN, round_up};
use holdfast_core::storage::wal::Identity;
use holdfast_scenarios::Damage;

use super::site::Site;
use super::story::found_cluster;
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;
use crate::small::Outcome;
use crate::small::cluster::Cluster;
use crate::world::boot::recover_disk;
use crate::world::disasters::restored_disk;
use crate::world::machines::machine::Machine;
use crate::world::machines::storage::Append;

const SECTOR: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mishap {
    /// The machine never returns.
    Gone,
    BitInLastAppend,
    NoiseInLastAppend,
    LastAppendLost,
    /// In any file.
    BlockDamaged,
    FileLost,
    Empty,
    OlderCopy,
    /// A copy from the time when the cluster had fewer voters.
    EarlyCopy,
    OtherMember,
    /// The directory of an earlier cluster with the same ids.
    OtherCluster,
    Restored,
    Forced,
}

/// What operators have kept of the past.
pub struct Copies {
    /// By member.
    pub directories: Vec<SimDisk>,
    pub backup: State,
    /// By member; none unless the cluster has grown.
    pub early: Vec<EarlyCopy>,
}

pub struct EarlyCopy {
    pub directory: SimDisk,
    /// Whether its member was the only voter.
    pub is_alone: bool,
}

impl Mishap {
    /// Those that can happen in every cluster.
    pub const COMMON: [Mishap; 12] = [
        Mishap::Gone,
        Mishap::BitInLastAppend,
        Mishap::NoiseInLastAppend,
        Mishap::LastAppendLost,
        Mishap::BlockDamaged,
        Mishap::FileLost,
        Mishap::Empty,
        Mishap::OlderCopy,
        Mishap::OtherMember,
        Mishap::OtherCluster,
        Mishap::Restored,
        Mishap::Forced,
    ];

    /// Whether a member must never serve clients after it.
    pub fn is_final(self) -> bool {
        matches!(
            self,
            Mishap::Empty | Mishap::OtherMember | Mishap::OtherCluster | Mishap::Restored | Mishap::Forced
        )
    }

    /// Whether the member's own files may show it.
    pub(super) fn is_damage(self) -> bool {
        use Mishap::*;
        matches!(self, BitInLastAppend | NoiseInLastAppend | LastAppendLost | BlockDamaged | FileLost)
    }

    fn in_words(self) -> &'static str {
        match self {
            Mishap::Gone => "never returns",
            Mishap::BitInLastAppend => "has a flipped bit in its last append",
            Mishap::NoiseInLastAppend => "has noise in its last append",
            Mishap::LastAppendLost => "loses its last append",
            Mishap::BlockDamaged => "has a damaged block",
            Mishap::FileLost => "loses a file",
            Mishap::Empty => "gets an empty directory",
            Mishap::OlderCopy => "gets an older copy of its directory",
            Mishap::EarlyCopy => "gets a copy from before the cluster has grown",
            Mishap::OtherMember => "gets the directory of another member",
            Mishap::OtherCluster => "gets the directory of an earlier cluster",
            Mishap::Restored => "is restored from a backup",
            Mishap::Forced => "starts with --force-new-cluster",
        }
    }

    pub(super) fn strike(self, site: &mut Site<'_>, m: usize, copies: &Copies) -> Outcome {
        site.log(|| format!("m{m} {}", self.in_words()));
        site.cluster.mark_bad(m);
        let size = site.size;
        let Cluster { rng, members, world, .. } = site.cluster;
        members[m].has_met_another = false;
        let machine = &mut world.machines[m];
        let append = machine.directory.last_append.clone();
        let mut disk = machine.copy_files();

        let mut may_leave_no_trace = false;
        match self {
            Mishap::Gone => {}
            Mishap::BitInLastAppend => may_leave_no_trace = flip_bit(&mut disk, &append, rng),
            Mishap::NoiseInLastAppend => write_noise(&mut disk, &append, rng),
            Mishap::LastAppendLost => {
                disk.damage(&append.file, append.offset + rng.below(append.frames_len), Damage::LostWrite);
                may_leave_no_trace = true;
            }
            Mishap::BlockDamaged | Mishap::FileLost => {
                damage_file(&mut disk, "", self == Mishap::FileLost, rng);
                may_leave_no_trace = true;
            }
            Mishap::Empty => {
                disk = SimDisk::new(rng.next(), DiskFaults::default());
                if !machine.joins && machine.flags.founder_count == 1 {
                    site.alone.insert(m);
                }
            }
            Mishap::EarlyCopy => {
                disk = copies.early[m].directory.clone();
                if copies.early[m].is_alone {
                    site.alone.insert(m);
                }
                may_leave_no_trace = !copies.early[m].is_alone;
            }
            Mishap::OlderCopy => {
                disk = copies.directories[m].clone();
                may_leave_no_trace = true;
            }
            Mishap::OtherMember => disk = copies.directories[(m + 1) % size].clone(),
            Mishap::OtherCluster => {
                disk = directory_of_other_cluster(rng.next(), size, m, !copies.early.is_empty())?;
            }
            Mishap::Restored => disk = restored_disk(identity_of(machine), &copies.backup, rng),
            Mishap::Forced => machine.flags.is_forced = true,
        }

        machine.replace_files(disk);

        let found = recover_disk(&machine.disk, STATE_VERSION).ok().and_then(|recovered| recovered.found);
        let last_frame = found.map(|found| found.log.writer.last());
        if let Some(last_frame) = last_frame.filter(|last| may_leave_no_trace && *last < append.through) {
            site.unaware.insert(m, last_frame);
        }
        Ok(())
    }
}

pub fn identity_of(machine: &Machine) -> Identity {
    Identity { cluster_id: machine.flags.cluster_id, member_id: machine.id }
}

pub fn directory_of_other_cluster(seed: u64, size: usize, m: usize, grows: bool) -> Outcome<SimDisk> {
    Site::of_earlier_cluster(seed, size, m, |site| found_cluster(site, grows).map(drop))
}

/// Returns true if the sector then ends with more zeros, as a torn one does.
fn flip_bit(disk: &mut SimDisk, append: &Append, rng: &mut Rng) -> bool {
    let offset = append.offset + rng.below(append.frames_len);
    disk.damage(&append.file, offset, Damage::Bit(rng.below(8) as u8));
    disk.last_set_byte(&append.file, (offset + 1).next_multiple_of(SECTOR)) < offset
}

/// Overwrites a sector or a block with bytes that are not zero.
pub fn write_noise(disk: &mut SimDisk, append: &Append, rng: &mut Rng) {
    let len = *rng.pick(&[SECTOR, BLOCK_LEN]);
    let offset = append.offset + rng.below(round_up(append.frames_len) / len) * len;
    let noise: Vec<u8> = (0..len).map(|_| rng.between(1, 255) as u8).collect();
    disk.write(&append.file, offset, &noise).and_then(|()| disk.sync(&append.file)).expect("the file exists");
}

/// Damages the header of the segment with this append.
pub fn damage_header(disk: &mut SimDisk, append: &Append) {
    const IN_HEADER: u64 = 32;
    disk.damage(&append.file, IN_HEADER, Damage::Bit(0));
}

/// Damages or removes one of the files whose paths begin with `prefix`.
pub fn damage_file(disk: &mut SimDisk, prefix: &str, removes: bool, rng: &mut Rng) {
    let names: Vec<String> =
        disk.names().filter(|name| name.starts_with(prefix)).map(str::to_owned).collect();
    let name = rng.pick(&names);
    if removes {
        disk.remove(name).expect("it is listed");
        return disk.sync_dir(name.rsplit_once('/').map_or("", |(directory, _)| directory));
    }

    let used = disk.last_set_byte(name, u64::MAX) + 1;
    let kinds =
        [Damage::Bit(rng.below(8) as u8), Damage::LostWrite, Damage::MisplacedWrite { to: rng.below(used) }];
    disk.damage(name, rng.below(used), *rng.pick(&kinds));
}

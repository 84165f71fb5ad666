//! Extra conditions that some seeds have in addition to their profile, to find rare bugs.
//!
//! Each has its own random stream, so a new one does not change what seeds draw for the others. The names of the
//! streams must not change, since they determine the runs of a seed. Most conditions were added for mutants that no run
//! had found (`sim/mutants/results.tsv`).

use super::{BLOCK_BYTES, FULL_DISK_NS_MAX, MS, Plan, Profile, SECOND};
use crate::disk::DiskFaults;
use crate::rng::Rng;

/// Bytes of a frame with one put, without the value. Values of these lengths let some frames fill whole blocks exactly.
const PUT_FRAME_BYTES: std::ops::Range<u64> = 100..180;

impl Plan {
    /// Most seeds elect as the server does, and the others as a program that passes no evidence.
    pub(super) fn order_elections(&mut self) {
        let rng = &mut Rng::named(self.seed, "ordered elections");
        self.settings.orders_elections = rng.chance(0.75);
        self.settings.cautious_starts = true;
        if self.crashes.max > 0 && !self.properties().is_undisturbed {
            self.network.missed_evidence = *rng.pick(&[0.0, 0.0, 0.4]);
            self.network.false_evidence = *rng.pick(&[0.0, 0.0, 0.02]);
        }
    }

    /// Lets a minority stay cut off after the faults, and gives one member a slow disk.
    pub(super) fn add_lasting_faults(&mut self) {
        if self.properties().is_undisturbed || self.profile == Profile::Divergence {
            return;
        }

        let rng = &mut Rng::named(self.seed, "lasting faults");
        self.duration.heals_majority_first = rng.chance(0.4);

        if rng.chance(0.06) && self.members.len() >= 3 {
            self.members[0].disk.sync_ns = (30 * MS, 60 * MS);
        }
    }

    /// Gives the members unequal election timeouts, and strikes between the slices of their jobs.
    pub(super) fn add_narrow_moments(&mut self) {
        const ELECTION_TICKS_MIN: u64 = 5;

        if self.properties().is_undisturbed || self.profile == Profile::Divergence {
            return;
        }

        let rng = &mut Rng::named(self.seed, "narrow moments");
        if self.crashes.max > 0 {
            self.timing.strike = *rng.pick(&[0.0, 0.0, 0.02, 0.3]);
        }

        let ticks_max = self.settings.election_ticks.into();
        if ticks_max > ELECTION_TICKS_MIN && rng.chance(0.25) {
            for member in self.all_members_mut() {
                member.election_ticks = Some(rng.between(ELECTION_TICKS_MIN, ticks_max) as u32);
            }
        }
    }

    pub(super) fn add_extra_conditions(&mut self) {
        let seed = self.seed;
        let profile = self.profile;
        let switched_on = |name: &str, probability: f64| draw_condition(seed, name, probability);
        let has_lagging_members = matches!(profile, Profile::LaggingMembers | Profile::WatchPartitions);
        if let Some(mut rng) = switched_on("key space", 0.1) {
            self.use_many_keys(&mut rng);
        }
        if let Some(mut rng) = switched_on("slices", if has_lagging_members { 0.25 } else { 0.03 }) {
            self.use_small_steps(&mut rng);
        }
        if let Some(mut rng) = switched_on("small mail", 0.2) {
            self.each_limit(|limits| limits.append_bytes_max = rng.log_between(1, 4096));
        }
        if switched_on("whole blocks", if profile == Profile::TargetedCrashes { 0.3 } else { 0.02 }).is_some()
        {
            self.fill_blocks();
        }
        if switched_on("leases of few ids", if profile == Profile::LeaseClocks { 0.4 } else { 0.04 })
            .is_some()
        {
            self.clients.mix.contend_for_leases();
        }
        if matches!(profile, Profile::LeaderIsolation | Profile::WatchPartitions)
            && let Some(mut rng) = switched_on("tiny tails", 0.3)
        {
            self.shorten_logs(&mut rng);
        }
        // Rare but harmless events: a seed either has none of them, or many.
        let is_frequent = |name: &str| profile != Profile::NoFaults && switched_on(name, 0.25).is_some();
        if is_frequent("wake-ups without cause") {
            self.timing.needless_turns = 0.25;
        }
        if is_frequent("losses that were none") {
            self.network.false_losses = 0.25;
        }
        if is_frequent("checkpoints without need") {
            self.each_limit(|limits| limits.checkpoint_log_bytes_min = 1);
        }
        if let Some(mut rng) = switched_on("hostile", if profile == Profile::NoFaults { 0.0 } else { 0.1 }) {
            self.network.hostile = *rng.pick(&[0.005, 0.05]);
        }
        if profile == Profile::LaggingMembers {
            self.crashes.after_received = *Rng::named(seed, "received states").pick(&[0.0, 0.3, 0.8]);
            self.network.late_chunks = *Rng::named(seed, "late pieces").pick(&[0.0, 0.05, 0.3]);
        }
        if profile == Profile::Large {
            self.use_large_requests();
        }
        self.add_disk_conditions();
    }

    /// Adds disk faults to those that the profile draws.
    fn add_disk_conditions(&mut self) {
        let seed = self.seed;
        let profile = self.profile;
        let is_selected = |name: &str, probability: f64| Rng::named(seed, name).chance(probability);
        let mut each_disk = |change: fn(&mut DiskFaults)| {
            self.all_members_mut().for_each(|member| change(&mut member.disk));
        };
        if is_selected("names in any order", 0.3) {
            each_disk(|disk| disk.reorders_names = true);
        }
        if is_selected("pages kept after a failed flush", 0.5) {
            each_disk(|disk| disk.keeps_failed_pages = true);
        }
        if !matches!(profile, Profile::NoFaults | Profile::SlowDisk) && is_selected("failing flushes", 0.05) {
            each_disk(|disk| disk.sync_fails = 0.01);
        }
        if profile == Profile::LaggingMembers && is_selected("stalled log", 0.3) {
            each_disk(|disk| (disk.stall, disk.stall_ns) = (0.05, (100 * MS, 3 * SECOND)));
        }
        if profile == Profile::FullDisk && is_selected("copy on write", 0.3) {
            each_disk(|disk| disk.copies_on_write = true);
        }
        if profile == Profile::FullDisk {
            self.duration.stalls_ns_max = FULL_DISK_NS_MAX + 2 * SECOND;
        }
        if profile == Profile::BitRot {
            self.crashes.flips_targeted = *Rng::named(seed, "rot").pick(&[0.0, 0.5, 1.0]);
            self.crashes.writes_lost = *Rng::named(seed, "lost writes").pick(&[0.0, 0.5, 1.0]);
        }
    }

    /// Uses values up to the largest request size, and thousands of keys. The run has fewer requests, so that it takes
    /// no longer.
    fn use_large_requests(&mut self) {
        let rng = &mut Rng::named(self.seed, "large");
        self.clients.ops_max = 120;
        if rng.chance(0.7) {
            self.clients.mix.put_many();
        } else {
            self.clients.value_bytes_max = rng.log_between(64 << 10, 1_572_000);
        }
    }

    /// Uses more keys than a node of the index holds, so that counts skip whole subtrees. Usually there are few keys,
    /// so that requests conflict. `work_max` is raised, as members that process two keys a turn would not finish.
    fn use_many_keys(&mut self, rng: &mut Rng) {
        self.clients.keys = rng.log_between(100, 1000) as usize;
        self.clients.mix.grow();
        self.each_limit(|limits| limits.work_max = limits.work_max.max(1000));
    }

    /// Splits all work into the smallest steps, with compactions between them.
    fn use_small_steps(&mut self, rng: &mut Rng) {
        self.clients.keys = self.clients.keys.min(24);
        self.clients.mix.compact_often();
        self.each_limit(|limits| {
            limits.work_max = *rng.pick(&[2, 3, 5]);
            limits.checkpoint_piece_bytes_max = rng.log_between(512, 4096) as usize;
        });
    }

    /// Makes it likely that a leader which was isolated receives a snapshot that ends between the entries that it wrote
    /// during the isolation.
    fn shorten_logs(&mut self, rng: &mut Rng) {
        self.crashes.after_received = 0.5;
        self.each_limit(|limits| {
            limits.log_tail_bytes_max = rng.log_between(1, 256);
            limits.log_lag_bytes_max = rng.log_between(1, 256);
        });
    }

    /// Makes frames end at block boundaries, so that a torn append may keep whole frames after a lost one.
    fn fill_blocks(&mut self) {
        let blocks = 1 + self.seed % 2;
        self.clients.mix.grow();
        self.clients.value_bytes_min = blocks * BLOCK_BYTES - PUT_FRAME_BYTES.end;
        self.clients.value_bytes_max = blocks * BLOCK_BYTES - PUT_FRAME_BYTES.start;
    }

    pub(super) fn each_limit(&mut self, mut change: impl FnMut(&mut holdfast_core::boundary::Limits)) {
        self.members.iter_mut().for_each(|member| change(&mut member.limits));
    }
}

/// The random stream of a condition, if the seed has that condition.
pub(super) fn draw_condition(seed: u64, name: &str, probability: f64) -> Option<Rng> {
    let mut rng = Rng::named(seed, name);
    rng.chance(probability).then_some(rng)
}

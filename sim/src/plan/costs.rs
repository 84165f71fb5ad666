//! The cost of work: how long it takes, in which batches it is done, and the clients that request too much of it.

use holdfast_core::IntegrityChecks;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::sizes::Sizes;
use holdfast_core::internal::work::BYTES_PER_UNIT;

use super::extra_conditions::draw_condition;
use super::{MS, MembershipPlan, Plan, Profile, SECOND};
use crate::rng::Rng;
use crate::workload::Mix;

/// The time for a unit of work on a real machine, at most.
const REAL_UNIT_NS: u64 = 1_000;

/// The TTL of leases that outlive the faults, and the elections that they cause.
const LONG_TTL_S: u64 = 25;

/// The requests of operators and the final writes fit into this size.
const REQUEST_BYTES_MIN: usize = 200;

/// What a greedy client does at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greed {
    /// Many lists of all its keys, some of them sorted.
    Lists,
    /// Many hashes of all data.
    Hashes,
    /// A write whose response has more than a hundred such lists.
    RangesInWrite,
    /// Deletes all its keys in one revision, and writes them again.
    Rewrite,
    /// Opens a watch stream, and never reads it.
    StuckStream,
    /// Opens a stream with many watchers that start in the past.
    ResumedWatchers,
}

impl Greed {
    const ALL: [Greed; 6] = [
        Greed::Lists,
        Greed::Hashes,
        Greed::RangesInWrite,
        Greed::Rewrite,
        Greed::StuckStream,
        Greed::ResumedWatchers,
    ];
}

/// A client that requests more than the members can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GreedPlan {
    /// What it does, and the mean time between two such moments.
    pub kinds: Vec<Greed>,
    pub every_ns: u64,
    /// The most requests or watchers at one moment.
    pub burst_max: u64,
    /// Its data.
    pub keys: u64,
    pub value_bytes: u64,
    /// The leases that it keeps alive on one stream.
    pub leases: u64,
}

impl Plan {
    /// Changes a plan that was drawn for `Profile::faults` into one of the profile itself.
    pub(super) fn adapt_to_profile(&mut self) {
        let rng = &mut Rng::named(self.seed, "profile's own");
        match self.profile {
            Profile::Greedy => {
                self.use_production_settings();
                self.add_greed(rng);
                self.separate_members(rng);
                let greed = self.greed.as_mut().expect("it was added above");
                greed.leases = *rng.pick(&[0, 0, 40, 100]);
                self.clients.mix = Mix::modest();
                (self.clients.count, self.clients.think_ns) = (4, (50 * MS, 250 * MS));
                (self.clients.ops_max, self.duration.fault_phase_ns) = (2_500, 10 * SECOND);
                let budget_bytes = rng.log_between(256 << 10, 4 << 20);
                let events_max = *rng.pick(&[4, 16, Sizes::default().revision_events_max]);
                for member in &mut self.members {
                    (member.client_memory_bytes, member.sizes.revision_events_max) =
                        (Some(budget_bytes), events_max);
                }
            }
            Profile::Divergence => {
                self.use_production_settings();
                (self.clients.mix, self.clients.ops_max, self.streams.count) = (Mix::puts(), 200, 0);
                let pause_ns = Some(rng.log_between(200 * MS, 3 * SECOND));
                self.settings.integrity = match rng.below(3) {
                    0 => IntegrityChecks { initial: true, ..IntegrityChecks::default() },
                    1 => IntegrityChecks { periodic_ns: pause_ns, ..IntegrityChecks::default() },
                    _ => IntegrityChecks { compaction_ns: pause_ns, ..IntegrityChecks::default() },
                };
                // A compaction may remove the difference before the member restarts.
                if !self.settings.integrity.initial && rng.chance(0.7) {
                    self.clients.mix.add(&Mix::modest());
                }
            }
            _ => {}
        }
    }

    /// The conditions about costs that some seeds of each profile have. Like the extra conditions, each has its own
    /// random stream.
    pub(super) fn add_costs(&mut self) {
        let seed = self.seed;
        let profile = self.profile;
        let switched_on = |name: &str, probability: f64| draw_condition(seed, name, probability);
        self.timing.work_unit_ns = self.timing.work_unit_ns.max(REAL_UNIT_NS);
        if matches!(profile, Profile::Greedy | Profile::Divergence) {
            return;
        }
        if switched_on("checkpoints are read", 0.7).is_some() {
            self.all_members_mut().for_each(|member| member.reads_checkpoints = true);
        }
        if switched_on("deadlines", 0.5).is_some() {
            self.clients.returns_at_deadline = 0.5;
        }
        if let Some(mut rng) =
            switched_on("slow revocations", if profile == Profile::LeaseClocks { 0.5 } else { 0.06 })
        {
            self.all_members_mut().for_each(|member| draw_lease_sizes(&mut rng, &mut member.sizes));
        }
        if switched_on("long leases", if profile == Profile::LeaseClocks { 0.3 } else { 0.02 }).is_some() {
            self.clients.mix.grant_for(LONG_TTL_S as i64);
            self.duration.ttl_ns_max = LONG_TTL_S * SECOND;
        }
        let greed = match profile {
            _ if self.leak.is_some() => 0.0,
            Profile::LaggingMembers => 0.4,
            Profile::NoFaults | Profile::Large | Profile::FullDisk => 0.0,
            _ => 0.01,
        };
        let slow_member = match profile {
            _ if self.members.len() < 3 || self.leak.is_some() => 0.0,
            Profile::LaggingMembers => 0.5,
            Profile::NoFaults | Profile::Large => 0.0,
            _ => 0.08,
        };
        if let Some(mut rng) = switched_on("greed", greed) {
            self.add_greed(&mut rng);
            // The rest of the plan is not made for heavy writes.
            let greed = self.greed.as_mut().expect("it was added above");
            (greed.keys, greed.value_bytes) = (greed.keys.min(60), greed.value_bytes.min(2 << 10));
            // Otherwise each entry might need a snapshot of all the greedy client's data.
            self.each_limit(|limits| limits.log_lag_bytes_max = limits.log_lag_bytes_max.max(4 << 10));
        } else if let Some(mut rng) = switched_on("slow member", slow_member) {
            self.slow_down_member(&mut rng);
        } else if profile != Profile::Large && switched_on("busy watchers", 0.03).is_some() {
            self.keep_watchers_busy();
        }
    }

    pub(super) fn lower_sizes(&mut self, rng: &mut Rng) {
        self.all_members_mut().for_each(|member| member.sizes = draw_sizes(rng));
        if self.profile != Profile::Large && rng.chance(0.2) {
            // The longest puts only just fit, or only just do not.
            let bytes_max = (self.clients.value_bytes_max as usize).max(REQUEST_BYTES_MIN);
            self.all_members_mut().for_each(|member| member.request_bytes_max = bytes_max);
        }
    }

    /// One member is nearly always in the middle of an entry, a read or a compaction, and often needs a snapshot, which
    /// therefore interrupts them.
    fn slow_down_member(&mut self, rng: &mut Rng) {
        self.timing.work_unit_ns = 20 * REAL_UNIT_NS;
        self.network.loss = self.network.loss.max(0.03);
        self.clients.keys = rng.between(10, 24) as usize;
        self.clients.mix.work_long();
        let log_bytes = rng.between(1, 200);
        self.each_limit(|limits| {
            limits.checkpoint_piece_bytes_max = 1 << 20;
            (limits.log_tail_bytes_max, limits.log_lag_bytes_max) = (log_bytes, log_bytes);
        });
        let slow = rng.below(self.members.len() as u64) as usize;
        self.members[slow].slowness = rng.between(200, 1000);
        self.members[slow].limits.work_max = 2;
    }

    /// Events take more turns than their entries, so compactions and snapshots overtake watchers that have credit.
    fn keep_watchers_busy(&mut self) {
        self.clients.keys = self.clients.keys.min(8);
        self.clients.ops_max /= 2;
        self.clients.mix.compact_often();
        self.streams.count = 6;
        self.streams.every_ns = (20 * MS, 200 * MS);
        self.each_limit(|limits| {
            limits.work_max = 3;
            limits.watch_credit_bytes = 1 << 20;
        });
    }

    /// Timeouts and limits with which a cluster without faults must keep its leader.
    fn use_production_settings(&mut self) {
        (self.settings.election_ticks, self.membership) = (10, MembershipPlan::none());
        (self.timing.turn_ns.1, self.timing.completion_ns.1) = (self.timing.turn_ns.1.min(2 * MS), MS);
        (self.network.keeps_order, self.network.tail) = (true, 0.1);
        (self.clients.timeout_ns, self.clients.reply_lost) = (20 * SECOND, 0.0);
        (self.clients.value_bytes_min, self.clients.value_bytes_max) = (0, 100);
        self.clients.keys = self.clients.keys.min(24);
        self.each_limit(|limits| {
            let Limits { checkpoint_log_bytes_min, watch_credit_bytes, .. } = *limits;
            *limits = Limits { checkpoint_log_bytes_min, watch_credit_bytes, ..Limits::default() };
        });
    }

    fn separate_members(&mut self, rng: &mut Rng) {
        let distance_ns = *rng.pick(&[MS, 20 * MS, 80 * MS]);
        self.network.base_ns = (distance_ns * 3 / 4, distance_ns);
    }

    /// Scales production down: a turn does a small part of the work, but takes as long, and values and chunks are as
    /// large in relation to it.
    fn add_greed(&mut self, rng: &mut Rng) {
        let work_max = *rng.pick(&[20_u64, 50, 100]);
        self.timing.work_unit_ns = rng.between(MS, 5 * MS) / work_max;
        self.digest_turns = 5_000;
        let turn_bytes = work_max * BYTES_PER_UNIT;
        for member in self.all_members_mut() {
            member.limits.work_max = work_max as u32;
            member.limits.checkpoint_piece_bytes_max = (turn_bytes / 8) as usize;
            member.sizes.record_bytes_max = member.sizes.record_bytes_max.min(RECORD_BYTES_MIN);
        }
        let value_bytes = *rng.pick(&[10, turn_bytes / 40, turn_bytes / 6]);
        let data_units = work_max * rng.between(3, 12);
        let mut kinds: Vec<Greed> = Greed::ALL.into_iter().filter(|_| rng.chance(0.5)).collect();
        kinds.push(Greed::Lists);
        self.greed = Some(GreedPlan {
            kinds,
            every_ns: rng.log_between(300 * MS, 2 * SECOND),
            burst_max: rng.log_between(4, 40),
            keys: (data_units / (1 + value_bytes / BYTES_PER_UNIT)).min(200),
            value_bytes,
            leases: 0,
        });
    }

    /// How much later than otherwise a lease may end for each other lease, if members revoke them slowly.
    pub fn revocation_ns(&self) -> u64 {
        let of = |sizes: &Sizes| {
            let rates = [2 * sizes.window_revokes_max, sizes.spread_leases_per_s, sizes.pending_revokes_max];
            let is_slow = sizes.window_revokes_max < Sizes::default().window_revokes_max;
            if is_slow { rates.into_iter().map(|per_s| SECOND / u64::from(per_s)).sum() } else { 0 }
        };
        self.all_members().map(|member| of(&member.sizes)).max().unwrap_or(0)
    }
}

/// With shorter records, a snapshot would take longer than the recovery phase.
const RECORD_BYTES_MIN: u32 = 4096;

/// Lowers about half of the sizes, except for those that delay the end of leases. The floors belong to the small
/// worlds.
fn draw_sizes(rng: &mut Rng) -> Sizes {
    let mut sizes = Sizes::default();
    for (name, size) in sizes.each_mut() {
        let least = match name {
            "window_revokes_max" | "pending_revokes_max" | "spread_leases_min" | "spread_leases_per_s" => {
                continue;
            }
            _ if name.starts_with("floor_") => continue,
            "record_bytes_max" => RECORD_BYTES_MIN,
            _ => 1,
        };
        if rng.chance(0.5) {
            *size = rng.log_between(least.into(), (*size).into()) as u32;
        }
    }
    sizes
}

fn draw_lease_sizes(rng: &mut Rng, sizes: &mut Sizes) {
    (sizes.window_revokes_max, sizes.pending_revokes_max) =
        (rng.between(1, 8) as u32, rng.between(2, 16) as u32);
    (sizes.spread_leases_min, sizes.spread_leases_per_s) =
        (rng.between(1, 8) as u32, rng.between(2, 8) as u32);
}

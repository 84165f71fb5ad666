//! Features: the parts of the product that a run uses besides keys, watches and leases.
//!
//! A profile selects faults. Each seed draws its features apart from them and from each other, so that all meet.

use holdfast_scenarios::named_enum;

use super::{AuthPlan, MS, MembershipPlan, Plan, Profile, ReleasePlan, SECOND, WipePlan, draw_members};
use crate::rng::Rng;

named_enum! {
    /// A feature of a run. They are added to a plan in this order, so those that add machines come first.
    pub enum Feature {
        /// Voters and learners are added, promoted and removed, and transfer leadership.
        Membership = "membership",
        /// Members lose their disks, and are replaced.
        LostDisks = "lost-disks",
        /// All members but one are lost, and that one starts with `--force-new-cluster`.
        ForcedStarts = "forced-starts",
        /// All members are restored from a backup.
        Restores = "restores",
        /// The members begin with etcd, and change to Holdfast one by one.
        Move = "move",
        /// Members change between this release and an earlier one.
        OlderReleases = "older-releases",
        /// Downgrades of the cluster version, backups, and members that hand over before they stop.
        Maintenance = "maintenance",
        /// Users, roles and tokens.
        Users = "users",
        /// Responses and events have little memory.
        Budgets = "budgets",
        /// Some members have a small quota.
        Quotas = "quotas",
        /// Each member has another memory limit, and a client leaks keys.
        MemoryLimits = "memory-limits",
        /// Each member has another quota for the prefix of a client that leaks.
        PrefixQuotas = "prefix-quotas",
        /// The batches of the core are so small that little data needs several.
        TinyLimits = "tiny-limits",
    }
}

/// The features that no run has together.
const CONFLICTS: [(Feature, Feature); 2] = [
    // The earlier release cannot move from etcd.
    (Feature::Move, Feature::OlderReleases),
    // Any change besides a repair could cost the quorum that is left.
    (Feature::Membership, Feature::LostDisks),
];

/// The factors by which a seed multiplies all probabilities. Plain runs stay common, since features hide other bugs.
const RICHNESS: [f64; 3] = [0.3, 0.7, 2.0];

impl Feature {
    /// The features of a seed.
    pub(super) fn draw(seed: u64, profile: Profile, size: usize) -> Vec<Feature> {
        let rng = &mut Rng::named(seed, "features");
        let richness = *rng.pick(&RICHNESS);
        let mut features = Vec::from_iter(Feature::of_profile(profile));
        let mut candidates = Feature::ALL.to_vec();
        while !candidates.is_empty() {
            let feature = candidates.swap_remove(rng.below(candidates.len() as u64) as usize);
            let is_free = features.iter().all(|other| *other != feature && feature.may_meet(*other));
            if rng.chance(richness * feature.probability()) && is_free && feature.suits(profile, size) {
                features.push(feature);
            }
        }
        features
    }

    /// The feature that all runs of a profile have.
    pub(super) fn of_profile(profile: Profile) -> Option<Feature> {
        match profile {
            Profile::Auth => Some(Feature::Users),
            Profile::Membership => Some(Feature::Membership),
            Profile::Wipes => Some(Feature::LostDisks),
            Profile::Maintenance => Some(Feature::Maintenance),
            Profile::FromEtcd => Some(Feature::Move),
            _ => None,
        }
    }

    /// Whether a run can have both features.
    pub fn may_meet(self, other: Feature) -> bool {
        !CONFLICTS.contains(&(self, other)) && !CONFLICTS.contains(&(other, self))
    }

    fn probability(self) -> f64 {
        match self {
            Feature::TinyLimits => 0.45,
            Feature::Users | Feature::Budgets | Feature::OlderReleases => 0.25,
            Feature::ForcedStarts | Feature::LostDisks => 0.15,
            Feature::Membership
            | Feature::Restores
            | Feature::Move
            | Feature::Maintenance
            | Feature::Quotas
            | Feature::PrefixQuotas
            | Feature::MemoryLimits => 0.12,
        }
    }

    fn suits(self, profile: Profile, size: usize) -> bool {
        match (profile, self) {
            // The checks of these profiles rely on a cluster that nothing else disturbs.
            (Profile::NoFaults | Profile::Greedy | Profile::Divergence, _) => false,
            // A minority of the initial members may lose its files, so the others must keep their votes and disks.
            (Profile::BitRot, Feature::Membership | Feature::LostDisks | Feature::ForcedStarts) => false,
            // The files of etcd have another format, so damage to the simulated ones would show nothing.
            (Profile::BitRot, Feature::Move) => false,
            // Their data or their disks have sizes of their own.
            (Profile::Large | Profile::FullDisk, Feature::MemoryLimits | Feature::PrefixQuotas) => false,
            (_, Feature::LostDisks) => size >= 3,
            _ => true,
        }
    }
}

impl Plan {
    pub(super) fn add_features(&mut self, features: &[Feature]) {
        for feature in Feature::ALL.into_iter().filter(|feature| features.contains(feature)) {
            self.add_feature(feature, &mut Rng::named(self.seed, feature.name()));
        }
    }

    fn add_feature(&mut self, feature: Feature, rng: &mut Rng) {
        match feature {
            Feature::Membership => {
                self.membership = MembershipPlan::draw(rng);
                let count = rng.between(4, 14);
                self.add_joining_machines(rng, count);
                // Then a message for a removed member reaches the one that has its address.
                if self.membership.takes_address > 0.0 {
                    self.network.late = self.network.late.max(0.02);
                }
            }
            Feature::LostDisks => {
                self.wipes = WipePlan::draw(rng);
                self.replace_lost_members(rng);
            }
            Feature::ForcedStarts => {
                self.operators.force_every_ns = rng.log_between(2 * SECOND, 10 * SECOND);
                self.replace_lost_members(rng);
            }
            Feature::Restores => self.operators.restore_every_ns = rng.log_between(2 * SECOND, 10 * SECOND),
            Feature::Move => self.move_from_etcd(rng),
            Feature::OlderReleases => self.releases = ReleasePlan::draw(rng, self.all_members_mut()),
            Feature::Maintenance => {
                self.operators.maintains = true;
                // Several downgrades have to fit into the fault phase, and each needs a restart of all members.
                self.clients.think_ns = (self.clients.think_ns.0 * 2, self.clients.think_ns.1 * 2);
                if self.crashes.blackout_every_ns == 0 {
                    self.crashes.blackout_every_ns = 8 * SECOND;
                }
                self.crashes.max = self.crashes.max.max(40);
            }
            Feature::Users => self.auth = Some(AuthPlan { share: *rng.pick(&[0.05, 0.15, 0.3]) }),
            Feature::Budgets => {
                let response_bytes = 256 + self.clients.value_bytes_max;
                self.timing.client_delay_ns.1 = self.timing.client_delay_ns.1.max(5 * MS);
                for member in self.all_members_mut() {
                    member.client_memory_bytes = Some(rng.log_between(256, 8 * response_bytes));
                    member.sizes.revision_events_max = *rng.pick(&[1, 2, member.sizes.revision_events_max]);
                }
            }
            Feature::Quotas => {
                let put_bytes = 100 + self.clients.value_bytes_max / 2;
                self.clients.mix.free_space();
                for member in self.all_members_mut() {
                    member.quota_bytes = rng.chance(0.6).then(|| put_bytes * rng.log_between(20, 200));
                }
                self.free_space_by_chance(rng);
            }
            Feature::MemoryLimits => self.limit_memory(rng),
            Feature::PrefixQuotas => self.limit_prefix(rng),
            Feature::TinyLimits => self.lower_sizes(rng),
        }
    }

    /// Lets operators restore the size of the cluster, unless they change its members at random.
    fn replace_lost_members(&mut self, rng: &mut Rng) {
        if self.membership.joining.is_empty() {
            self.membership = MembershipPlan { never: 0.0, takes_address: 0.7, ..MembershipPlan::none() };
            self.wipes.repair = *rng.pick(&[0.05, 0.2]);
            self.add_joining_machines(rng, 10);
        }
    }

    fn add_joining_machines(&mut self, rng: &mut Rng, count: u64) {
        let faults = Plan::faults_of(self.seed, self.profile);
        let election_ns = u64::from(self.settings.election_ticks) * self.settings.heartbeat_ns;
        for _ in 0..count {
            self.membership.joining.extend(draw_members(rng, faults, 1, self.drift, election_ns));
        }
    }
}

//! Releases: members whose programs support an earlier version of `State`, and upgrades and downgrades of programs.

use holdfast_core::state::DOWNGRADES_SINCE;

use super::{MemberPlan, Profile, SECOND};
use crate::rng::Rng;

/// The state version of an earlier release, which lacks the features of all later ones.
pub const EARLIER: u32 = DOWNGRADES_SINCE - 1;

/// Program changes during the fault phase. Afterwards all members run the newest release.
#[derive(Clone, Debug)]
pub struct ReleasePlan {
    /// Mean time between program changes of a random member; 0: none.
    pub every_ns: u64,
    /// Probability that a change is a downgrade to the previous release.
    pub downgrade: f64,
}

impl ReleasePlan {
    /// No program changes.
    pub fn none() -> ReleasePlan {
        ReleasePlan { every_ns: 0, downgrade: 0.0 }
    }

    /// The plan of a seed. In one run of four, some of `members` start with the previous release.
    pub fn draw<'a>(
        seed: u64,
        profile: Profile,
        members: impl Iterator<Item = &'a mut MemberPlan>,
    ) -> ReleasePlan {
        let mut rng = Rng::named(seed, "releases");
        // Lost disks together with members that stop at newer entries could cost the cluster its quorum.
        if matches!(profile, Profile::NoFaults | Profile::Wipes) || !rng.chance(0.25) {
            return ReleasePlan::none();
        }
        for member in members {
            if rng.chance(0.7) {
                member.state_version = EARLIER;
            }
        }
        ReleasePlan {
            every_ns: *rng.pick(&[0, 2 * SECOND, 6 * SECOND]),
            downgrade: *rng.pick(&[0.0, 0.2, 0.5]),
        }
    }
}

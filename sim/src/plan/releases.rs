//! Releases: members whose programs support an earlier version of `State`, and upgrades and downgrades of programs.

use holdfast_core::internal::state::DOWNGRADES_SINCE;

use super::{MemberPlan, SECOND};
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

    /// Random changes of programs. Some of `members` start with the previous release.
    pub fn draw<'a>(rng: &mut Rng, members: impl Iterator<Item = &'a mut MemberPlan>) -> ReleasePlan {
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

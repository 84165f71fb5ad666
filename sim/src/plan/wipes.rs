//! Lost disks, and how operators repair the cluster.

use super::{MS, SECOND};
use crate::rng::Rng;

/// Members that lose their disks. The others always remain a quorum.
#[derive(Clone, Debug)]
pub struct WipePlan {
    /// Mean time between two losses; 0: none.
    pub every_ns: u64,
    /// Probability that the machine restarts under its old id with an empty disk.
    pub returns: f64,
    /// Shortest and longest time before this restart.
    pub return_ns: (u64, u64),
    /// Probability that a client's request is a repair instead: it removes the lost member, or adds another one.
    pub repair: f64,
}

impl WipePlan {
    /// No lost disks.
    pub fn none() -> WipePlan {
        WipePlan { every_ns: 0, returns: 0.0, return_ns: (MS, SECOND), repair: 0.0 }
    }

    /// Random losses, still without repairs.
    pub fn draw(rng: &mut Rng) -> WipePlan {
        WipePlan {
            every_ns: *rng.pick(&[2 * SECOND, 4 * SECOND, 8 * SECOND]),
            returns: *rng.pick(&[0.0, 0.5, 1.0]),
            return_ns: (MS, rng.log_between(10 * MS, 2 * SECOND)),
            repair: 0.0,
        }
    }
}

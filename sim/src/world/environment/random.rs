//! The random numbers of a run.

use crate::rng::{Rng, derive};

/// The random numbers of a run.
#[derive(Debug)]
pub struct Random {
    seed: u64,
    /// Generators for the times and the targets of actions. The cluster itself must not use them.
    pub pace: Rng,
    pub faults: Rng,
}

impl Random {
    pub fn new(seed: u64) -> Random {
        Random { seed, pace: Rng::named(seed, "pace"), faults: Rng::named(seed, "fate") }
    }

    pub fn draw_pause(&mut self, bounds: (u64, u64)) -> u64 {
        self.pace.between(bounds.0, bounds.1)
    }

    /// A generator that depends only on its purpose. So its values stay the same if other parts of a plan are removed.
    pub fn rng_for(&self, name: &str, subject: u64, time: u64) -> Rng {
        Rng::named(derive(derive(self.seed, subject), time), name)
    }
}

//! Small worlds: each puts one feature of a few members under stress, and judges what clients and operators see.
//!
//! A world is a script. It knows which faults it has caused, so it can state the result of each request, and a bound
//! for its time. Its numbers come from the manual and from its own settings, never from the core. All worlds share a
//! `Cluster` with the checks that hold in every run: `audit` for safety, and `rest` for the end.

mod audit;
mod calls;
mod checkpoints;
mod cluster;
mod denials;
mod floods;
mod handovers;
mod load;
mod members;
mod memory;
mod network;
mod outages;
mod ports;
mod prefixes;
mod quotas;
mod rest;
mod stamps;
mod timers;
mod transcript;
mod watchers;

use holdfast_scenarios::named_enum;

use crate::bad_member::{self, Combination};
use crate::checks::{Violation, require};
use crate::rng::Rng;
use cluster::Cluster;
pub use memory::scaled_sizes;
pub use transcript::Transcript;

named_enum! {
    /// What a seed runs, unless it is one of the full mix.
    pub enum SmallWorld {
        BadDisks = "bad-disks",
        Volumes = "volumes",
        Outages = "outages",
        Handovers = "handovers",
        Members = "members",
        Memory = "memory",
        Quotas = "quotas",
        Prefixes = "prefixes",
        Checkpoints = "checkpoints",
        Timers = "timers",
        Stamps = "stamps",
    }
}

/// Of 100 seeds, so many belong to the full mix.
const FULL_MIX_PERCENT: u32 = 34;

impl SmallWorld {
    /// Of 100 seeds, so many belong to this world.
    fn percent(self) -> u32 {
        match self {
            SmallWorld::BadDisks => 12,
            SmallWorld::Outages => 10,
            SmallWorld::Volumes => 7,
            SmallWorld::Memory => 7,
            SmallWorld::Checkpoints => 6,
            SmallWorld::Handovers | SmallWorld::Quotas => 5,
            SmallWorld::Stamps | SmallWorld::Timers => 4,
            SmallWorld::Members | SmallWorld::Prefixes => 3,
        }
    }

    /// `None`: the seed belongs to the full mix.
    pub fn of_seed(seed: u64) -> Option<SmallWorld> {
        let shares = SmallWorld::ALL.map(SmallWorld::percent);
        let drawn = Rng::named(seed, "world").weighted(&[&shares[..], &[FULL_MIX_PERCENT]].concat());
        SmallWorld::ALL.get(drawn).copied()
    }

    pub fn run(self, seed: u64, transcript: &Transcript) -> Outcome {
        let script = match self {
            SmallWorld::BadDisks => return bad_member::run(seed, transcript).map(drop),
            SmallWorld::Volumes => return Combination::of_seed(seed).run(seed, transcript).map(drop),
            SmallWorld::Outages => outages::run,
            SmallWorld::Handovers => handovers::run,
            SmallWorld::Members => members::run,
            SmallWorld::Memory => memory::run,
            SmallWorld::Quotas => quotas::run,
            SmallWorld::Prefixes => prefixes::run,
            SmallWorld::Checkpoints => checkpoints::run,
            SmallWorld::Timers => timers::run,
            SmallWorld::Stamps => stamps::run,
        };

        let mut cluster = Cluster::new(seed, transcript.clone());
        let outcome = transcript.judge(|| script(&mut cluster).and_then(|()| cluster.come_to_rest()));
        cluster.describe_members();
        outcome
    }
}

/// Errors: the rule that the run has broken.
pub type Outcome<T = ()> = Result<T, Violation>;

/// A time as messages show it.
fn ms(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

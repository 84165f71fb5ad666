//! Small worlds: each puts one feature of a few members under stress, and judges what clients and operators see.
//!
//! A world is a script. It knows which faults it has caused, so it can state the result of each request, and a bound
//! for its time. Its numbers come from the manual and from its own settings, never from the core. All worlds share a
//! `Cluster` with the checks that hold in every run: `audit` for safety, and `rest` for the end.

mod audit;
mod calls;
mod checkpoints;
mod cluster;
mod handovers;
mod load;
mod members;
mod memory;
mod network;
mod outages;
mod prefixes;
mod quotas;
mod rest;
mod timers;
mod transcript;
mod watchers;

use crate::bad_member::{self, Combination};
use crate::checks::{Violation, require};
use crate::rng::Rng;
use cluster::Cluster;
pub use memory::scaled_sizes;
pub use transcript::Transcript;

/// What a seed runs, unless it is one of the full mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SmallWorld {
    BadDisks,
    Volumes,
    Outages,
    Handovers,
    Members,
    Memory,
    Quotas,
    Prefixes,
    Checkpoints,
    Timers,
}

/// Of 100 seeds, so many belong to the full mix.
const FULL_MIX_PERCENT: u32 = 34;

impl SmallWorld {
    /// Each world with its name, and with its share of 100 seeds.
    const ALL: [(SmallWorld, &str, u32); 10] = [
        (SmallWorld::BadDisks, "bad-disks", 14),
        (SmallWorld::Volumes, "volumes", 8),
        (SmallWorld::Outages, "outages", 11),
        (SmallWorld::Handovers, "handovers", 5),
        (SmallWorld::Members, "members", 3),
        (SmallWorld::Memory, "memory", 7),
        (SmallWorld::Quotas, "quotas", 5),
        (SmallWorld::Prefixes, "prefixes", 3),
        (SmallWorld::Checkpoints, "checkpoints", 6),
        (SmallWorld::Timers, "timers", 4),
    ];

    pub fn all() -> impl Iterator<Item = SmallWorld> {
        SmallWorld::ALL.into_iter().map(|(world, ..)| world)
    }

    pub fn name(self) -> &'static str {
        SmallWorld::ALL[self as usize].1
    }

    /// `None`: the seed belongs to the full mix.
    pub fn of_seed(seed: u64) -> Option<SmallWorld> {
        let shares = SmallWorld::ALL.map(|(.., percent)| percent);
        let drawn = Rng::named(seed, "world").weighted(&[&shares[..], &[FULL_MIX_PERCENT]].concat());
        SmallWorld::all().nth(drawn)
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

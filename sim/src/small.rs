//! Small worlds: each puts one feature of a few members under stress, and judges what clients and operators see.
//!
//! A world is a script. It knows which faults it has caused, so it can state the result of each request, and a bound
//! for its time. Its numbers come from the manual and from its own settings, never from the core. All worlds run on
//! the machines, network and clients of `World`, under its checks. They also share the faults of `storm`, and the
//! checks of `audit`, `times` and `rest`, which go on after a bad disk.

mod audit;
pub mod bad_disks;
mod calls;
mod checkpoints;
mod cluster;
mod denials;
mod floods;
mod handovers;
mod histories;
mod hoards;
mod load;
mod member;
mod members;
mod memory;
mod network;
mod outages;
mod ports;
mod prefixes;
mod quotas;
mod rest;
mod schedule;
mod stamps;
mod storm;
mod timers;
mod times;
mod watchers;

use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_scenarios::named_enum;

use crate::checks::history::Checked;
use crate::checks::{Violation, require};
use crate::rng::Rng;
use crate::threads::panic_message;
use crate::world::RunOutput;
use bad_disks::Combination;
use cluster::Cluster;
pub use memory::scaled_sizes;
use storm::Weights;

named_enum! {
    /// What a seed runs, unless it is one of the full mix.
    pub enum SmallWorld {
        BadDisks = "bad-disks",
        Volumes = "volumes",
        Splits = "splits",
        Forks = "forks",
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

/// What a run keeps for its reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    Nothing,
    Lines,
    Record,
}

/// A finished run.
pub struct Run<T = ()> {
    pub outcome: Outcome<T>,
    pub checked: Checked,
    pub output: RunOutput,
}

/// Of 100 seeds, so many belong to the full mix.
const FULL_MIX_PERCENT: u64 = 34;

/// In the other runs, the checks find the cluster as its script has left it.
const STORM_CHANCE: f64 = 0.6;

impl SmallWorld {
    /// Of 100 seeds, so many belong to this world.
    fn percent(self) -> u32 {
        match self {
            SmallWorld::BadDisks | SmallWorld::Forks | SmallWorld::Outages => 9,
            SmallWorld::Memory => 7,
            SmallWorld::Checkpoints => 6,
            SmallWorld::Volumes | SmallWorld::Handovers | SmallWorld::Quotas | SmallWorld::Stamps => 4,
            SmallWorld::Members | SmallWorld::Timers => 3,
            SmallWorld::Splits | SmallWorld::Prefixes => 2,
        }
    }

    /// `None`: the seed belongs to the full mix.
    pub fn of_seed(seed: u64) -> Option<SmallWorld> {
        let is_full_mix = Rng::named(seed, "full mix").below(100) < FULL_MIX_PERCENT;
        if is_full_mix { None } else { Some(SmallWorld::drawn_from(seed)) }
    }

    /// Each with its share.
    pub fn drawn_from(seed: u64) -> SmallWorld {
        SmallWorld::ALL[Rng::named(seed, "world").weighted(&SmallWorld::ALL.map(SmallWorld::percent))]
    }

    fn weights(self) -> Weights {
        match self {
            SmallWorld::Checkpoints => Weights { disks: 6, processes: 6, ..Weights::USUAL },
            SmallWorld::Memory | SmallWorld::Quotas => Weights { clients: 6, ..Weights::USUAL },
            SmallWorld::Stamps | SmallWorld::Timers => Weights { clocks: 4, ..Weights::USUAL },
            _ => Weights::USUAL,
        }
    }

    pub fn run(self, seed: u64, keep: Keep) -> Run {
        let script = match self {
            SmallWorld::BadDisks => |cluster: &mut Cluster| bad_disks::story::run(cluster).map(drop),
            SmallWorld::Volumes => {
                return self
                    .run_script(seed, keep, |cluster| Combination::of_seed(seed).play(cluster).map(drop));
            }
            SmallWorld::Splits => {
                let Run { outcome, checked, output } = Combination::of_split(seed).run_split(seed, keep);
                return Run { outcome: outcome.map(drop), checked, output };
            }
            SmallWorld::Forks => return self.run_course(seed, keep, bad_disks::beyond::run),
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
        self.run_script(seed, keep, script)
    }

    /// Runs a script on a new cluster. Then come the faults and the checks that all worlds share.
    fn run_script<T>(self, seed: u64, keep: Keep, script: impl FnOnce(&mut Cluster) -> Outcome<T>) -> Run<T> {
        self.run_course(seed, keep, |cluster| {
            let result = script(cluster)?;
            if cluster.rng.chance(STORM_CHANCE) {
                storm::run(cluster, self.weights())?;
            }
            cluster.come_to_rest()?;
            Ok(result)
        })
    }

    /// A panic counts as a failure.
    fn run_course<T>(self, seed: u64, keep: Keep, course: impl FnOnce(&mut Cluster) -> Outcome<T>) -> Run<T> {
        let mut cluster = Cluster::new(seed, keep);
        let judge = || {
            let result = course(&mut cluster)?;
            cluster.end_checks();
            cluster.world.env.failed.clone().map_or(Ok(result), Err)
        };
        let outcome = catch_unwind(AssertUnwindSafe(judge)).unwrap_or_else(|panic| {
            Err(Violation {
                check: "assert",
                rule: "small-panic",
                what: panic_message(&*panic),
                at: Default::default(),
            })
        });

        // The first failure has its moment, and may be the cause of this one.
        let env = &mut cluster.world.env;
        let outcome = outcome.map_err(|Violation { check, rule, what, .. }| {
            env.fail(check, rule, what);
            env.failed.clone().expect("it has just failed")
        });

        let checked = cluster.checked;
        Run { outcome, checked, output: cluster.into_output(self) }
    }
}

/// Errors: the rule that the run has broken.
pub type Outcome<T = ()> = Result<T, Violation>;

/// A time as messages show it.
fn ms(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

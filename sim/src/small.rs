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
mod watchers;

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::bad_member::{self, Combination};
use crate::checks::Violation;
use crate::history::Moment;
use crate::rng::{Rng, mix};
use crate::threads::panic_message;
use cluster::Cluster;
pub use memory::scaled_sizes;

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

    /// Runs a seed, and returns a hash of all that has happened. A verbose run prints that, too.
    pub fn run(self, seed: u64, is_verbose: bool) -> Result<u64, Violation> {
        let script = match self {
            SmallWorld::BadDisks => return catch(|| hash_of(bad_member::run(seed, is_verbose))),
            SmallWorld::Volumes => {
                return catch(|| hash_of(Combination::of_seed(seed).run(seed, is_verbose)));
            }
            SmallWorld::Outages => outages::run,
            SmallWorld::Handovers => handovers::run,
            SmallWorld::Members => members::run,
            SmallWorld::Memory => memory::run,
            SmallWorld::Quotas => quotas::run,
            SmallWorld::Prefixes => prefixes::run,
            SmallWorld::Checkpoints => checkpoints::run,
            SmallWorld::Timers => timers::run,
        };

        let mut cluster = Cluster::new(seed, is_verbose);
        let outcome = catch(|| script(&mut cluster).and_then(|()| cluster.come_to_rest()));
        cluster.log(|| format!("the run ends\n{}", cluster.describe_members()));

        let at = Moment { seq: 0, at_ns: cluster.now_ns, turn: cluster.turn_count };
        let violation = match outcome {
            Ok(Ok(())) => return Ok(cluster.trace_hash),
            Ok(Err(Broken { check, rule, what })) => {
                Violation { check, what: format!("[{rule}] {what}"), at }
            }
            Err(assertion) => Violation { at, ..assertion },
        };
        Err(violation)
    }
}

fn hash_of(result: impl Debug) -> u64 {
    mix(0, format!("{result:?}").as_bytes())
}

fn catch<T>(run: impl FnOnce() -> T) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| Violation {
        check: "assert",
        what: panic_message(&*panic),
        at: Moment::default(),
    })
}

/// A rule that a run has broken.
#[derive(Debug)]
struct Broken {
    check: &'static str,
    rule: &'static str,
    what: String,
}

type Outcome<T = ()> = Result<T, Broken>;

/// Ends the run unless the condition holds. The text gives the numbers that were compared.
macro_rules! require {
    ($check:literal, $rule:literal, $condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::small::Broken { check: $check, rule: $rule, what: format!($($text)+) });
        }
    };
}
use require;

/// A time as messages show it.
fn ms(ns: u64) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

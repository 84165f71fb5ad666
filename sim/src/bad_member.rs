//! Whatever happens to the disks of a minority, the cluster loses nothing: real nodes on simulated disks go through the
//! table in docs/use/guarantees.md. Whatever happens to more of them, the verdicts lead to a cluster (`combination`).
//!
//! These worlds have several histories and two processes with one id, which the checks of the other seeds cannot
//! follow. So they judge only what clients and operators see.

mod advice;
mod beyond;
mod clients;
mod combination;
mod hosts;
pub(crate) mod machine;
pub(crate) mod mishap;
mod operator;
mod story;
mod volume;
mod world;

pub use advice::Help;
pub use combination::Combination;
pub use mishap::Mishap;
pub use volume::Volume;
pub use world::Clocks;

use crate::rng::Rng;
use crate::small::{Outcome, Transcript};

/// Returns the mishaps of the run.
pub fn run(seed: u64, transcript: &Transcript) -> Outcome<Vec<Mishap>> {
    run_with(seed, Clocks::Right, transcript)
}

/// Like `run`. With other clocks, a seed has another log, and so another course.
pub fn run_with(seed: u64, clocks: Clocks, transcript: &Transcript) -> Outcome<Vec<Mishap>> {
    if Rng::named(seed, "beyond").chance(0.1) {
        return beyond::run(seed, clocks, transcript).map(|()| Vec::new());
    }
    story::run(seed, clocks, transcript)
}

/// Ends the run, because it has broken a rule of this check. `World::run` catches that.
macro_rules! fail {
    ($check:literal, $rule:literal, $($text:tt)+) => {{
        let violation = $crate::checks::Broken { rule: $rule, what: format!($($text)+) };
        std::panic::resume_unwind(Box::new(violation.into_violation($check, Default::default())))
    }};
}
use fail;

macro_rules! require {
    ($check:literal, $rule:literal, $condition:expr, $($text:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            $crate::bad_member::fail!($check, $rule, $($text)+);
        }
    }};
}
use require;

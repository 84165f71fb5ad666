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

use crate::rng::Rng;

/// Returns the mishaps of the run. Panics if a check fails.
pub fn run(seed: u64, is_verbose: bool) -> Vec<Mishap> {
    if Rng::named(seed, "beyond").chance(0.1) {
        beyond::run(seed, is_verbose);
        return Vec::new();
    }
    story::run(seed, is_verbose)
}

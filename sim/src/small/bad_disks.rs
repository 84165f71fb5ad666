//! Whatever happens to the disks of a minority, the cluster loses nothing: members go through the table in
//! docs/use/guarantees.md. Whatever happens to more of them, the verdicts lead to a cluster (`combination`).

mod advice;
mod beyond;
mod combination;
mod hosts;
mod mishap;
mod operator;
mod site;
mod story;
mod volume;

pub use advice::Help;
pub use combination::Combination;
pub use mishap::Mishap;
pub use volume::Volume;

use super::{Outcome, SmallWorld, Transcript, run_on_cluster};
use crate::rng::Rng;

/// Returns the mishaps of the run.
pub fn run(seed: u64, transcript: &Transcript) -> Outcome<Vec<Mishap>> {
    if Rng::named(seed, "beyond").chance(0.25) {
        // These courses leave members of several histories behind, so no storm can follow, and no rest.
        return run_on_cluster(seed, transcript, |cluster| {
            beyond::run(cluster)?;
            cluster.audit().map(|()| Vec::new())
        });
    }
    SmallWorld::BadDisks.run_script(seed, transcript, story::run)
}

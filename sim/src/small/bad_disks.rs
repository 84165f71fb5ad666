//! Whatever happens to the disks of a minority, the cluster loses nothing: members go through the table in
//! docs/use/guarantees.md. Whatever happens to more of them, the verdicts lead to a cluster (`combination`).

mod advice;
pub(super) mod beyond;
mod combination;
mod far_apart;
mod hosts;
mod mishap;
mod operator;
mod other_keys;
mod site;
mod splits;
pub(super) mod story;
mod volume;

pub use advice::Help;
pub use combination::Combination;
pub use mishap::Mishap;
pub use volume::Volume;

use super::{Keep, Outcome, SmallWorld};

/// Returns the mishaps of the run.
pub fn run(seed: u64) -> Outcome<Vec<Mishap>> {
    SmallWorld::BadDisks.run_script(seed, Keep::Nothing, story::run).outcome
}

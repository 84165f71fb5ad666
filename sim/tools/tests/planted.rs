//! Runs with planted faults. Several tests search the same seeds, so each seed runs only once.

use std::sync::{LazyLock, OnceLock};

use holdfast_report::Group::Ring1;
use holdfast_sim::plan::{Plan, PlantedFault};
use holdfast_sim::rng::derive;
use holdfast_sim::run::{Failure, run_plan};

/// Number of seeds after which a fault counts as undetected.
pub const SEEDS_MAX: usize = 400;

/// The result of each seed that has run, by fault and seed.
static RESULTS: LazyLock<Vec<Vec<OnceLock<Option<Failure>>>>> = LazyLock::new(|| {
    PlantedFault::ALL.iter().map(|_| (0..SEEDS_MAX).map(|_| OnceLock::new()).collect()).collect()
});

/// The faults that the tests plant. The sample has some that few seeds detect.
pub fn faults() -> &'static [PlantedFault] {
    use PlantedFault::*;
    Ring1.sample_or_full(
        &[EarlyAck, GarbledAppend, HaltsWithoutReason, WrongSender, WrongReceiver, EarlyCompaction][..],
        &PlantedFault::ALL,
    )
}

/// The results of the seeds of a fault, in order; `None`: the seed has passed all checks.
pub fn results(fault: PlantedFault) -> impl Iterator<Item = Option<&'static Failure>> {
    let index = PlantedFault::ALL.iter().position(|known| *known == fault).expect("all faults are listed");
    (0..).zip(&RESULTS[index]).map(move |(n, result)| result.get_or_init(|| run(fault, n)).as_ref())
}

fn run(fault: PlantedFault, n: u64) -> Option<Failure> {
    let size = if fault.needs_peers() { 3 } else { 1 };
    let plan = Plan::draw_sized(derive(99, n), fault.best_profile(), size);
    run_plan(Plan { planted: Some(fault), ..plan }, false).0.err()
}

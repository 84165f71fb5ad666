//! Runs the worlds in which the disks of a minority go bad.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use holdfast_report::{Group, number, show};
use holdfast_sim::bad_member::{self, Mishap};
use holdfast_sim::rng::{derive, parse_seed};
use holdfast_sim::threads::{map, processor_count};

const SAMPLE_SEEDS: u64 = 500;
const SEEDS: u64 = 3000;
const FAILURES_MAX: usize = 10;

#[test]
fn bad_minority_costs_no_acknowledged_write() {
    if let Ok(seed) = std::env::var("HOLDFAST_BAD_MEMBER_SEED") {
        bad_member::run(parse_seed(&seed).expect("it is a seed"), true);
        return;
    }

    let base = holdfast_sim::seeds::base();
    let count = number("HOLDFAST_SIM_SEEDS").unwrap_or(Group::Ring1.sample_or_full(SAMPLE_SEEDS, SEEDS));
    let run = |number| (number, catch_unwind(|| bad_member::run(derive(base, number), false)));

    let mut mishaps = BTreeSet::new();
    let mut failed = Vec::new();
    for (number, result) in map(processor_count(), 0..count, run) {
        match result {
            Ok(happened) => mishaps.extend(happened),
            Err(_) if failed.len() == FAILURES_MAX => break,
            Err(_) => failed.push(format!("{} (number {number})", derive(base, number))),
        }
    }

    assert!(
        failed.is_empty(),
        "replay each of {failed:?} with HOLDFAST_BAD_MEMBER_SEED, in the test `bad_member`"
    );
    let all = Mishap::COMMON.into_iter().chain([Mishap::EarlyCopy]).collect();
    assert!(count < SAMPLE_SEEDS || mishaps == all, "only these have happened: {mishaps:?}");
    show(&format!("bad members: {count} seeds have passed"));
}

#[test]
fn seeds_that_have_found_bugs_pass() {
    // Intact members gave way to an unused forced cluster while one of them still doubted a torn append.
    assert_eq!(bad_member::run(18_087_643_757_699_804_347, false), [Mishap::Forced]);

    // A member served the entries of a forgotten leader, after the others had dropped those of its term from memory.
    assert_eq!(bad_member::run(17_845_867_592_426_368_126, false), []);
    assert_eq!(bad_member::run(4_009_033_661_045_050_128, false), []);

    // A leader that had lost its ledger accepted the directory of an earlier cluster.
    assert_eq!(bad_member::run(13_052_832_647_456_151_348, false), [Mishap::FileLost, Mishap::OtherCluster]);

    // An early copy did not wait for a later voter, because its only witness had not replayed that voter's promotion.
    assert_eq!(bad_member::run(419_036_687_904_473_286, false), [Mishap::EarlyCopy]);
}

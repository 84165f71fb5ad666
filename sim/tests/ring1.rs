//! Ring 1 without madsim: the seeds of the full mix, and a sample of the small worlds. Some run twice.

use std::time::Instant;

use holdfast_report::rings::{self, Ring};
use holdfast_report::{Group, number, show};
use holdfast_sim::plan::Profile;
use holdfast_sim::run::{FULL_MIX_TEST_SEEDS, SeedResults, SeedRunner, Worlds, draw, run_plan};
use holdfast_sim::small::SmallWorld;

/// The number of seeds with the group `ring-1`.
const FULL_SEEDS: u64 = 3 * FULL_MIX_TEST_SEEDS;

/// The seeds that show the small worlds to work in the installed simulator too.
const QUEUE_SEEDS: u64 = 200;

/// Only a few seeds of bad disks have a member that is mistaken for its successor, and the coverage demands one.
const BAD_DISK_SEEDS: u64 = 150;

fn show_progress(results: &SeedResults) {
    if results.seeds.is_multiple_of(500) {
        show(&format!(
            "ring 1: {} seeds have run, and {} have failed",
            results.seeds,
            results.failures.len()
        ));
    }
}

fn fail_if_any(results: &SeedResults) {
    for failure in &results.failures {
        show(&failure.to_string());
    }
    assert!(results.failures.is_empty(), "{} of {} seeds failed", results.failures.len(), results.seeds);
}

#[test]
fn seeds_pass_all_checks() {
    let _part = super::begin_part("seeds");
    let start = Instant::now();
    let seeds =
        number("HOLDFAST_SIM_SEEDS").unwrap_or(Group::Ring1.sample_or_full(FULL_MIX_TEST_SEEDS, FULL_SEEDS));
    let runner = SeedRunner { progress: Some(show_progress), ..SeedRunner::of_test(Worlds::FullMix, seeds) };
    show(&format!("ring 1: running {} seeds from the base {:#x}", runner.seeds, runner.base));
    let mut all = runner.run();
    all.merge(SeedRunner::of_test(Worlds::Small, QUEUE_SEEDS).run());
    all.merge(SeedRunner::of_test(Worlds::Only(SmallWorld::BadDisks), BAD_DISK_SEEDS).run());
    let summary = all.summary(start.elapsed().as_secs_f64());
    show(&format!("ring 1: {summary}"));
    rings::record(Ring::Core, &summary);
    fail_if_any(&all);
    if runner.seeds >= FULL_MIX_TEST_SEEDS {
        check_coverage(&all);
    }
    if runner.seeds >= FULL_SEEDS {
        check_rare_situations(&all);
    }
}

/// Checks that each of these happened at least once. Otherwise the runs would prove nothing.
fn check_coverage(all: &SeedResults) {
    assert_eq!(all.lack_of_acknowledgements(), None);
    let mut missing = all.coverage.missing();
    missing.retain(|name| ["Input::", "Effect::", "Request::"].iter().any(|kind| name.starts_with(kind)));
    assert!(missing.is_empty(), "inputs, effects and requests that no seed reached: {missing:?}");

    let counts = &all.counts;
    let checked = &all.checked;
    let covered = [
        ("kills and power losses", (counts.crashes - counts.power_losses).min(counts.power_losses)),
        ("torn tails", counts.dropped_tails),
        ("entries lost in a crash", counts.entries_lost),
        ("checkpoints restored", counts.restored_checkpoints),
        ("checkpoints failed", counts.checkpoints_failed),
        ("log reclaimed", counts.reclaims),
        ("processes stopped by disk errors", counts.stopped_by_disk_error),
        ("bits flipped", counts.flips),
        ("damage refused", counts.refused_damage),
        ("pauses", counts.pauses),
        ("writes without a response that were applied", checked.unanswered_applied),
        ("writes without a response that were lost", checked.unanswered_lost),
        ("refusals", checked.refusals),
        ("events", checked.events),
        ("progress", checked.progress),
        ("required progress notifications", checked.silences),
        ("leases", checked.leases),
        ("digests", checked.digests),
        ("modest requests beside greedy ones", checked.modest),
        ("digests of replays", all.replayed),
    ];
    for (what, count) in covered {
        assert!(count > 0, "no seed covers this: {what}");
    }
}

/// A sample would sometimes miss one of these by chance.
fn check_rare_situations(all: &SeedResults) {
    let missing: Vec<&str> = all.marks.missing().map(|mark| mark.name()).collect();
    assert!(missing.is_empty(), "marks that no seed hit: {missing:?}");
    let missing = all.pairs.rare(1);
    assert!(missing.is_empty(), "features that never met: {missing:?}");
    let missing = all.coverage.missing();
    assert!(missing.is_empty(), "requests and commands that no seed reached: {missing:?}");
}

#[test]
fn repeated_seed_has_an_identical_trace() {
    let _part = super::begin_part("repeated seeds");
    let seeds = Group::Ring1.sample_or_full(80, 500);
    fail_if_any(&SeedRunner { twice: true, ..SeedRunner::of_test(Worlds::All, seeds) }.run());
}

#[test]
fn snapshot_whose_chunks_overtake_each_other_lets_no_read_time_out() {
    let (result, _) = run_plan(draw(0xc8bb_25ee_7a57_06ad, Profile::NoFaults, Some(3)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn empty_member_recovers_beside_a_witness_that_restarts() {
    let (result, _) = run_plan(draw(0xa376_6d6b_5beb_6121, Profile::SlowDisk, Some(7)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn leadership_is_forgotten_if_one_append_overwrites_and_commits_its_place() {
    let (result, _) = run_plan(draw(0x00fc_f7aa_fa25_401f, Profile::StaleReads, Some(3)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn late_introduction_of_an_ended_run_stops_no_member() {
    let outvoted = draw(0xccda_5371_c154_39b9, Profile::Membership, Some(1));
    let taken_for_a_copy = draw(0x1518_da88_3950_41bf, Profile::StaleReads, Some(5));
    for plan in [outvoted, taken_for_a_copy] {
        run_plan(plan, false).0.unwrap_or_else(|failure| panic!("{failure}"));
    }
}

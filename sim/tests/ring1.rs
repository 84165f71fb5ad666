//! Ring 1: seeds of every profile, some of them twice.

use std::time::Instant;

use holdfast_report::rings::{self, Ring};
use holdfast_report::{number, show};
use holdfast_sim::plan::Profile;
use holdfast_sim::run::{SeedResults, SeedRunner};

/// Number of seeds of each profile. `HOLDFAST_SIM_SEEDS` sets another total for all profiles together.
const SEEDS: [(Profile, u64); 21] = [
    (Profile::Standard, 700),
    (Profile::TargetedCrashes, 440),
    (Profile::SlowDisk, 100),
    (Profile::FullDisk, 100),
    (Profile::BitRot, 100),
    (Profile::NoFaults, 50),
    (Profile::Votes, 130),
    (Profile::StaleReads, 130),
    (Profile::LeaseClocks, 100),
    (Profile::WatchPartitions, 100),
    (Profile::PowerLoss, 100),
    (Profile::LeaderIsolation, 130),
    (Profile::LaggingMembers, 100),
    (Profile::Auth, 170),
    (Profile::Membership, 170),
    (Profile::Wipes, 110),
    (Profile::Greedy, 60),
    (Profile::Maintenance, 60),
    (Profile::Divergence, 140),
    (Profile::Large, 12),
    (Profile::FromEtcd, 130),
];

/// The number from which seeds are derived.
fn base() -> u64 {
    number("HOLDFAST_SIM_BASE").unwrap_or(0x0401_d5a5)
}

/// The number of seeds in `SEEDS`.
fn total() -> u64 {
    SEEDS.iter().map(|(_, seeds)| seeds).sum()
}

/// The number of seeds of each profile in this run.
fn shares() -> [(Profile, u64); SEEDS.len()] {
    let requested = number("HOLDFAST_SIM_SEEDS").unwrap_or(total());
    SEEDS.map(|(profile, seeds)| (profile, (seeds * requested).div_ceil(total())))
}

fn runner(profile: Profile, seeds: u64, twice: bool) -> SeedResults {
    let jobs = holdfast_sim::threads::processor_count();
    let base = base();
    let profile = Some(profile);
    let members = None;
    let failures_max = 3;
    let until = None;
    let progress = None;
    SeedRunner { base, seeds, jobs, profile, members, twice, failures_max, until, progress }.run()
}

fn fail_if_any(results: &SeedResults) {
    for failure in &results.failures {
        show(&failure.to_string());
    }
    assert!(results.failures.is_empty(), "{} of {} seeds failed", results.failures.len(), results.seeds);
}

#[test]
fn seeds_of_every_profile_pass_all_checks() {
    let start = Instant::now();
    let count: u64 = shares().iter().map(|(_, seeds)| seeds).sum();
    let mut all = SeedResults::default();
    for (profile, seeds) in shares() {
        show(&format!("ring 1: {} of {count} seeds have run; next: {}", all.seeds, profile.name()));
        all.merge(runner(profile, seeds, false));
    }
    let summary = all.summary(start.elapsed().as_secs_f64());
    show(&format!("ring 1: base={:#x} {summary}", base()));
    rings::record(Ring::Core, &summary);
    fail_if_any(&all);
    if count >= total() {
        check_coverage(&all);
    }
}

/// Checks that each of these happened at least once. Otherwise the runs would prove nothing.
fn check_coverage(all: &SeedResults) {
    assert_eq!(all.lack_of_acknowledgements(), None);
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
    let missing: Vec<&str> = all.marks.missing().map(|mark| mark.name()).collect();
    assert!(missing.is_empty(), "marks that no seed hit: {missing:?}");
    let missing = all.coverage.missing();
    assert!(missing.is_empty(), "requests and commands that no seed reached: {missing:?}");
}

#[test]
fn repeated_seed_has_an_identical_trace() {
    for (profile, seeds) in shares() {
        fail_if_any(&runner(profile, seeds.div_ceil(20), true));
    }
}

//! Continuous backups in simulated worlds. The real uploaders and plans run against a model of a cluster and a store.
//!
//! The cluster is a model, because the checks of ring 1 know only one history, and these worlds need several. Ring 1
//! compares what this model stands for: watches, snapshots and linearizable reads.

mod catalog;
mod checks;
mod cluster;
mod process;
mod store;
mod world;

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use holdfast_archive::catalog::Catalog;
use holdfast_archive::replay::Goal;
use holdfast_archive::restore::{ArchiveRestoreError, Restored};
use holdfast_archive::uploader::Uploader;
use holdfast_core::base::KeyRange;
use holdfast_report::{Group, number, show};
use holdfast_sim::rng::{derive, parse_seed};
use holdfast_sim::threads::{map, processor_count};

use self::world::World;

const SAMPLE_SEEDS: u64 = 200;
const SEEDS: u64 = 1000;
const FAILURES_MAX: usize = 10;

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// What must happen in some run. Otherwise the runs would prove nothing.
const MARKS: [&str; 17] = [
    "ambiguous time",
    "base removed",
    "check failed",
    "clock step",
    "continued",
    "damage named",
    "false damage",
    "full buffer",
    "gap",
    "late request",
    "new generation",
    "open revision",
    "restore",
    "seamless",
    "standby",
    "stray link",
    "untimed revisions",
];

/// Seeds that have found bugs.
const KEPT_SEEDS: [u64; 21] = [
    // An uploader took objects that another had removed for damage, and began a generation.
    4_896_956_471_330_830_952,
    // A paused uploader gave an old revision the time at which it woke up.
    8_437_299_590_875_501_463,
    // A base got the time at which its slow download had ended.
    15_253_774_510_009_283_125,
    // A stale uploader replaced a lost link, whose times were offered but could not be restored.
    611_583_555_087_328_089,
    // Such a link with a gap was reported as a mismatch, and not as damage.
    6_910_300_731_813_651_981,
    // A standby took a removed link for silence, displaced a working uploader, and delayed a delta.
    18_205_218_505_794_371_681,
    // After a base, the right clock showed what a wrong one had shown, and an offered time was called missing.
    3_559_697_286_256_485_659,
    // The same, but the only samples after the base were of the wrong clock.
    11_445_515_489_218_137_437,
    // A step over times that a corrected clock had skipped was not recorded, and a restore had another moment.
    15_242_193_925_712_574_787,
    887_154_614_232_201_529,
    11_559_580_275_948_573_887,
    13_167_959_936_492_094_734,
    // A span ended with a sample of a clock that was ahead, and so offered times that it did not have.
    13_693_492_271_119_925_203,
    11_190_084_628_599_321_441,
    // A step was recorded only in a stray link.
    18_039_075_704_897_620_372,
    // An uploader was replaced while its clock was behind, after it had passed the repeated times.
    9_428_149_719_960_963_593,
    // A clock was behind for an uploader's whole run, which no archive can show.
    11_724_118_212_098_958_548,
    14_213_270_056_594_532_022,
    // Only a base had the time of a clock that was behind, and an offered time after it was called missing.
    7_672_711_109_782_809_611,
    // Samples of a clock that was behind got the time of their base, and so a restore had later writes.
    6_777_607_973_493_386_277,
    // After a gap, a clock was less than a step behind the previous one, whose last times were offered in vain.
    7_394_326_617_096_809_237,
];

#[test]
fn archives_offer_only_true_moments_and_keep_their_bases() {
    if let Ok(seed) = std::env::var("HOLDFAST_ARCHIVE_SEED") {
        World::new(parse_seed(&seed).expect("it is a seed"), true).run();
        return;
    }
    let _part = super::begin_part("archives");
    let base = holdfast_sim::seeds::base();
    let count = number("HOLDFAST_SIM_SEEDS").unwrap_or(Group::Ring1.sample_or_full(SAMPLE_SEEDS, SEEDS));
    let mut marks = BTreeSet::new();
    let mut failed = Vec::new();
    let seeds = (0..count).map(|number| derive(base, number)).chain(KEPT_SEEDS);
    for (seed, run) in
        map(processor_count(), seeds, |seed| (seed, catch_unwind(|| World::new(seed, false).run())))
    {
        match run {
            Ok(reached) => marks.extend(reached),
            Err(_) if failed.len() == FAILURES_MAX => break,
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "replay each of {failed:?} with HOLDFAST_ARCHIVE_SEED, in the test `archive`");
    show(&format!("archives: {count} seeds have passed"));
    if count >= SEEDS {
        assert_eq!(marks, MARKS.into());
    }
}

#[test]
fn mismatch_ends_a_generation_and_nothing_of_it_is_removed() {
    for seed in 0..20 {
        let mut world = World::new(seed, false);
        world.run_calmly(60_000);
        world.clusters[0].corrupt();
        world.is_damaged = true;
        world.run_calmly(120_000);
        let catalog = Catalog::read(&world.store).expect("the store works");
        let [failed, new] = &catalog.generations[..] else { panic!("seed {seed}: {catalog:?}") };
        assert!(failed.disputed_after().is_some_and(|checked| checked.revision > 0), "seed {seed}");
        assert_eq!(failed.damage, [], "seed {seed}");
        assert!(!new.has_failed(), "seed {seed}");
    }
}

#[test]
fn corrected_clock_leads_to_no_other_moment() {
    for seed in 0..40 {
        let mut world = World::new(seed, false);
        world.processes.truncate(1);
        world.run_calmly(30_000);
        world.run_with_wrong_clock(1000 * (1 + seed));
        world.run_calmly(10_000);

        // Only the true time counts, since this uploader has seen both steps.
        world.wrong_clocks[0].ahead_ms = 0;
        (0..10).for_each(|_| world.check_moments());
        world.run_calmly(100_000);
        (0..10).for_each(|_| world.check_copy());
    }
}

#[test]
fn clock_that_was_a_year_ahead_blocks_no_later_time() {
    for seed in 0..20 {
        let mut world = World::new(seed, false);
        world.processes.truncate(1);
        world.settings.keep = 0;
        world.processes[0].uploader = Uploader::new(world.settings);

        world.run_calmly(30_000);
        world.processes[0].clock_ahead_ms += YEAR_MS;
        world.run_calmly(2000);
        world.processes[0].clock_ahead_ms -= YEAR_MS;
        let corrected_ms = world.unix_ms();
        world.run_calmly(60_000);

        for later_ms in [5000, 20_000, 50_000] {
            world.check_time_is_restored(corrected_ms + later_ms);
        }
    }
}

#[test]
fn uploader_that_starts_with_a_clock_ahead_makes_no_write_disappear() {
    for seed in 0..20 {
        let mut world = World::new(seed, false);
        world.processes.truncate(1);
        world.settings.keep = 0;
        let write_rate = world.write_rate;

        // Nothing is written while one uploader replaces another, so their samples have the same revision.
        for ahead_ms in [0, [30_000, 3_600_000][seed as usize % 2], 0] {
            world.processes[0].reset();
            world.processes[0].uploader = Uploader::new(world.settings);
            world.processes[0].clock_ahead_ms += ahead_ms;
            for (rate, duration_ms) in [(0.0, 3000), (write_rate, 20_000), (0.0, 15_000)] {
                world.write_rate = rate;
                world.run_calmly(duration_ms);
            }
            world.processes[0].clock_ahead_ms -= ahead_ms;
        }

        // The second uploader had seen writes for 17 seconds.
        let goal = Goal::Time(world.unix_ms() - 56_000);
        let generation = world.catalog().generations.pop().expect("there is a backup");
        let restored = Restored::read(&world.store, &generation, goal, &KeyRange::all());
        assert!(
            matches!(restored, Err(ArchiveRestoreError::Ambiguous(_))),
            "seed {seed}: {:?}",
            restored.map(|it| it.moment)
        );
    }
}

#[test]
fn steps_after_a_clock_that_was_a_year_ahead_are_recorded() {
    for seed in 0..20 {
        let mut world = World::new(seed, false);
        world.processes.truncate(1);
        world.settings.keep = 0;
        world.processes[0].uploader = Uploader::new(world.settings);

        for ahead_ms in [0, YEAR_MS, 0, 0, -15_000, 0] {
            world.processes[0].clock_ahead_ms += ahead_ms;
            world.run_calmly(20_000);
            world.processes[0].clock_ahead_ms -= ahead_ms;
        }

        let generation = world.catalog().generations.pop().expect("there is a backup");
        assert!(generation.is_ambiguous(world.unix_ms() - 45_000), "seed {seed}");
        assert!(!generation.is_ambiguous(world.unix_ms() - 10_000), "seed {seed}");
    }
}

#[test]
fn lower_keep_makes_room_in_a_store_that_takes_no_link() {
    for seed in 0..20 {
        let mut world = World::new(seed, false);
        world.processes.truncate(1);
        world.store.bases_max = Some(7);

        for keep in [48, 2] {
            world.settings.keep = keep;
            world.processes[0].reset();
            world.processes[0].uploader = Uploader::new(world.settings);
            world.run_calmly(400_000);
            assert_eq!(world.store.is_full(), keep == 48, "seed {seed}");
        }
        world.check_retention();
        world.check_moments();
    }
}

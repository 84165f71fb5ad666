//! What the seeds of ring 1 leave out of the worlds of bad disks: every mishap, every combination, and earlier bugs.

use std::collections::BTreeSet;

use holdfast_report::{Group, or_skip, show};
use holdfast_sim::plan::Profile;
use holdfast_sim::rng::{derive, parse_seed};
use holdfast_sim::run::{draw, run_plan, run_small};
use holdfast_sim::small::bad_disks::{self, Combination, Help, Mishap, Volume};
use holdfast_sim::small::{Keep, Run, SmallWorld};
use holdfast_sim::threads::{map, processor_count};

/// `cargo test` has at least so many seeds with bad disks.
const SEEDS: u64 = 400;
const COMBINATIONS_OF_FIVE: u64 = 1000;

#[test]
fn every_mishap_happens_within_the_seeds_of_a_test() {
    let base = holdfast_sim::seeds::base();
    let mut missing: BTreeSet<Mishap> = Mishap::COMMON.into_iter().chain([Mishap::EarlyCopy]).collect();

    for number in 0..SEEDS {
        let seed = derive(base, number);
        let happened = bad_disks::run(seed).unwrap_or_else(|violation| panic!("{seed:#x}: {violation:?}"));
        missing.retain(|mishap| !happened.contains(mishap));
        if missing.is_empty() {
            return;
        }
    }
    panic!("these have not happened: {missing:?}");
}

/// The numbers up to `Combination::COUNT` are those of three voters, and all others draw five.
fn combination(number: u64, seed: u64) -> Combination {
    if number < Combination::COUNT { Combination::of_three(number) } else { Combination::of_five(seed) }
}

#[test]
fn every_combination_of_volumes_has_a_way_out() {
    let request = std::env::var("HOLDFAST_VOLUMES").unwrap_or_default();
    if let Some((number, seed)) = request.split_once('/') {
        let seed = parse_seed(seed).expect("it is a seed");
        let Run { outcome, output, .. } =
            combination(number.parse().expect("it is a number"), seed).run(seed, Keep::Lines);
        println!("{}", output.trace.into_lines().join("\n"));
        outcome.expect("the combination has a way out");
        return;
    }

    if request != "all" && or_skip(Group::Ring1.check_selected()).is_none() {
        return;
    }

    let _part = super::begin_part("all volumes");
    let base = holdfast_sim::seeds::base();
    let numbers = 0..Combination::COUNT + COMBINATIONS_OF_FIVE;
    let run = |number: u64| {
        let seed = derive(base, number);
        let combination = combination(number, seed);
        let result = combination.run(seed, Keep::Nothing).outcome;
        result.map_err(|violation| format!("{number}/{seed}: {combination}: {}", violation.what))
    };

    let (passed, failed): (Vec<_>, Vec<_>) =
        map(processor_count(), numbers, run).into_iter().partition(Result::is_ok);
    let failed: Vec<String> = failed.into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "replay each with HOLDFAST_VOLUMES=NUMBER/SEED:\n{}", failed.join("\n"));

    let helps: Vec<Help> = passed.into_iter().flatten().collect();
    let revived = helps.iter().filter(|help| help.has_revived).count();
    let replaced = helps.iter().filter(|help| !help.has_revived && help.replaced_count > 0).count();
    show(&format!(
        "volumes: {} combinations have passed; {revived} needed an operator to serve, and {replaced} more to replace a \
         member",
        helps.len()
    ));
}

#[test]
fn no_combination_of_volumes_ends_a_side_that_has_written() {
    let is_wanted = std::env::var("HOLDFAST_VOLUMES").is_ok_and(|request| request == "all");
    if !is_wanted && or_skip(Group::Ring1.check_selected()).is_none() {
        return;
    }

    let _part = super::begin_part("all splits");
    let base = holdfast_sim::seeds::base();
    let run = |number: u64| {
        let seed = derive(base, number);
        let combination = Combination::of_three(number);
        let outcome = combination.run_split(seed, Keep::Nothing).outcome;
        outcome.unwrap_or_else(|violation| panic!("{combination}, seed {seed:#x}: {violation:?}"))
    };

    let side_counts = map(processor_count(), 0..(Volume::ALL.len() as u64).pow(3), run);
    let split_count = side_counts.iter().filter(|count| **count > 1).count();
    assert!(split_count >= 30, "only {split_count} combinations have had two sides that write");
    show(&format!(
        "splits: {} combinations have passed, {split_count} with several sides",
        side_counts.len()
    ));
}

/// It took itself for a copy, because one that lagged knew only a run on the disk that it had lost.
#[test]
fn member_stops_for_no_wrong_witness() {
    let (result, _) = run_plan(draw(0x0b2e_38dd_f247_d78b, Profile::Auth, Some(3)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// After a restore, two members have waited for too long for the clock of the third.
#[test]
fn majority_serves_soon_after_a_restore() {
    let (result, _) = run_plan(draw(0xdbc1_bedb_13cb_3eb3, Profile::FromEtcd, Some(3)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// One in twenty of these seeds finds the planted bug H43.
#[test]
fn forced_member_is_not_outvoted_by_strangers() {
    let volumes = vec![Volume::Forced, Volume::EarlierCluster, Volume::EarlierCluster];
    let combination = Combination { volumes, has_learner: true, has_members_file: true };
    for seed in 0..70 {
        let outcome = combination.run(seed, Keep::Nothing).outcome;
        outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
    }
}

/// Each finds a planted bug that needs some hundred seeds of its world. A changed script needs new ones.
#[test]
fn seeds_of_rare_bugs_pass() {
    for (bug, seed) in [("H48", 0x0874_ecd1_2ec7_d062), ("H49", 0xb8a1_8689_6846_e9a7)] {
        let (result, _) = run_small(SmallWorld::Splits, seed, false);
        result.unwrap_or_else(|failure| panic!("the seed of {bug}: {failure}"));
    }
}

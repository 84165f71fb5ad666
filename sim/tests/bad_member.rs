//! What the seeds of ring 1 leave out of the worlds of bad disks: every mishap, every combination, and earlier bugs.

use std::collections::BTreeSet;

use holdfast_report::{Group, or_skip, show};
use holdfast_sim::bad_member::{self, Clocks, Combination, Help, Mishap};
use holdfast_sim::plan::Profile;
use holdfast_sim::rng::{derive, parse_seed};
use holdfast_sim::run::{draw, run_plan, run_small};
use holdfast_sim::small::{SmallWorld, Transcript};
use holdfast_sim::threads::{map, processor_count};

/// `cargo test` has at least so many seeds with bad disks.
const SEEDS: u64 = 400;
const COMBINATIONS_OF_FIVE: u64 = 1000;

fn mishaps_with(clocks: Clocks, seed: u64) -> Vec<Mishap> {
    bad_member::run_with(seed, clocks, &Transcript::new(false))
        .unwrap_or_else(|violation| panic!("{seed:#x}: {violation:?}"))
}

#[test]
fn every_mishap_happens_within_the_seeds_of_a_test() {
    let base = holdfast_sim::seeds::base();
    let mut missing: BTreeSet<Mishap> = Mishap::COMMON.into_iter().chain([Mishap::EarlyCopy]).collect();

    for number in 0..SEEDS {
        let happened = mishaps_with(Clocks::Right, derive(base, number));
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
        let transcript = Transcript::new(true);
        let outcome = combination(number.parse().expect("it is a number"), seed).run(seed, &transcript);
        println!("{}", transcript.take_lines().join("\n"));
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
        let result = combination.run(seed, &Transcript::new(false));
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
fn seeds_that_have_found_bugs_pass() {
    // Only without clocks do these seeds take the course in which they found their bugs.
    let mishaps_of = |seed| mishaps_with(Clocks::Missing, seed);

    // Intact members gave way to an unused forced cluster while one of them still doubted a torn append.
    assert_eq!(mishaps_of(18_087_643_757_699_804_347), [Mishap::Forced]);

    // A member served the entries of a forgotten leader, after the others had dropped those of its term from memory.
    assert_eq!(mishaps_of(17_845_867_592_426_368_126), []);
    assert_eq!(mishaps_of(4_009_033_661_045_050_128), []);

    // A leader that had lost its ledger accepted the directory of an earlier cluster.
    assert_eq!(mishaps_of(13_052_832_647_456_151_348), [Mishap::FileLost, Mishap::OtherCluster]);

    // An early copy did not wait for a later voter, because its only witness had not replayed that voter's promotion.
    assert_eq!(mishaps_of(419_036_687_904_473_286), [Mishap::EarlyCopy]);

    // An intact member that lacked a commit together with two bad ones waited for a voter that was gone.
    assert_eq!(mishaps_of(14_618_348_332_631_507_476), [Mishap::Empty, Mishap::OlderCopy]);

    // A leader that had joined after a copy was made never heard that the copy lacks entries.
    assert_eq!(mishaps_of(0x91e7_7448_e3c6_4c66), []);
}

#[test]
fn members_stop_for_no_wrong_witness() {
    // Strangers outvoted a forced member for good, because a former member of its cluster listed their ids.
    let (result, _) = run_small(SmallWorld::Volumes, 0x78d3_0bb9_6e23_d747, false);
    result.unwrap_or_else(|failure| panic!("{failure}"));

    // A member took itself for a copy, because one that lagged knew only a run on the disk that it had lost.
    let (result, _) = run_plan(draw(0x0b2e_38dd_f247_d78b, Profile::Auth, Some(3)), false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn copy_may_take_the_place_of_an_original_that_has_stopped_before() {
    let seed = 5_611_282_937_289_713_872;
    combination(599, seed).run(seed, &Transcript::new(false)).expect("the combination has a way out");
}

#[test]
fn original_that_was_just_restarted_has_time_to_give_way() {
    let (result, _) = run_small(SmallWorld::Volumes, 0x862b_069c_9209_fd24, false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn smaller_side_stops_although_a_log_of_the_larger_one_no_longer_shows_the_fork() {
    let (result, _) = run_small(SmallWorld::BadDisks, 0x2ce6_92bd_d08b_ed99, false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn member_in_doubt_that_only_one_voter_refuses_asks_for_its_replacement() {
    let (result, _) = run_small(SmallWorld::Volumes, 0x3286_45aa_27fc_59b8, false);
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

//! The rules that need no cluster. `sim/src/small/bad_disks` tries them together.

use super::hearings::Hearings;
use super::processes::{Now, Processes};
use super::{HostReport, Remains};
use crate::base::{Lsn, MemberId};
use crate::introduction::{Exchange, Introduction, Objection, Recollection, Runs};
use crate::ledger::{DoubtCause, Ledger, Sighting, Skip};
use crate::seen::HistoryId;
use crate::verdict::{Awaited, Named, Reason, Verdict};
use crate::wal::frame::{boot_record_of, epoch_of};

const OWN: MemberId = MemberId(1);
const WITNESS: MemberId = MemberId(2);

/// The run that began at this frame. Two clusters with equal ids have other nonces.
fn run(boot: u64, nonce: u64) -> u64 {
    epoch_of(Lsn(boot), nonce)
}

/// A member that has just started with these runs, of which the first has served. It remembers `of_receiver`, the first
/// and the last run of the other one.
fn introduction(from: MemberId, epochs: &[u64], of_receiver: [u64; 2]) -> Introduction {
    let [first_run, published] = of_receiver;
    let sighting = Sighting { first_run, run: published, frame: boot_record_of(published) };
    Introduction {
        from,
        history: Some(HistoryId::default()),
        runs: Runs { first: epochs[0], epochs: epochs.to_vec(), since: Lsn(1), published: epochs[0] },
        may_skip_runs: true,
        of_receiver: Recollection { published, sighting, ..Recollection::default() },
        ..Introduction::default()
    }
}

#[test]
fn only_an_older_copy_of_the_right_directory_is_accepted_without_a_run() {
    let witness = introduction(WITNESS, &[run(1, 2), run(70, 2)], [run(1, 1), run(50, 1)]);
    let copy = introduction(OWN, &[run(1, 1), run(50, 9)], [run(1, 2), run(1, 2)]);
    let of_earlier_release = Introduction { may_skip_runs: false, ..copy.clone() };
    let of_shrunk_cluster = introduction(OWN, &[run(1, 8), run(30, 8)], [0, 0]);
    let mut empty = Introduction { history: None, ..introduction(OWN, &[run(1, 7)], [0, 0]) };
    empty.runs.published = 0;

    for (own, expected) in [
        (copy, Ok(())),
        (of_earlier_release, Err(Objection::Outdated(OWN))),
        (empty, Err(Objection::Outdated(OWN))),
        (of_shrunk_cluster, Err(Objection::Diverged)),
    ] {
        assert_eq!(own.compare(&witness), expected, "{own:?}");
        assert_eq!(witness.compare(&own), expected, "{own:?}");
        assert_eq!(Introduction::decode(own.encode()).as_ref(), Ok(&own));
    }
}

#[test]
fn skip_passes_each_known_run_and_survives_in_the_ledger() {
    let mut skip = Skip::default();
    for (known, boot) in [(50, 40), (1 << 40, 40), (60, 45), (u64::MAX >> 16, 45)] {
        let before = skip;
        skip.pass(Lsn(known), Lsn(boot));
        assert!(skip.frames > before.frames);

        let is_reachable = known < 1 << 46;
        assert_eq!(skip.epoch(run(boot, 0)) > run(known, u64::MAX), is_reachable, "{known}");
        let ledger = Ledger { skip, has_force_flag: known == 50, ..Ledger::default() };
        assert_eq!(Ledger::decode(ledger.encode()), Ok(ledger));
    }
}

fn now(tick: u64) -> Now {
    Now { tick, pause_ticks: 5, last_words_ticks: 40, presence_ticks: 25 }
}

/// `heard`: for the run 1, which serves, and the run 2, the ticks at which a member hears them. Each echoes what the
/// member has told it by then, or by its end at `ends`.
fn duplicate_after(heard: [&[u64]; 2], ends: [u64; 2]) -> Option<u64> {
    const WITNESS_RUN: u64 = 9;
    let mut hearings = Hearings::default();
    let mut processes = Processes::default();
    let last_tick = heard.concat().into_iter().max().expect("one of them is heard");

    let mut told = Vec::new();
    for tick in 0..=last_tick {
        told.push(hearings.exchange_with(OWN).number);
        for ((run, ticks), end) in (1..).zip(heard).zip(ends) {
            for _ in ticks.iter().filter(|heard_at| **heard_at == tick) {
                let mut heard = introduction(OWN, &[run], [0, 0]);
                heard.runs.published = 1;
                let echoes = vec![(WITNESS_RUN, told[tick.min(end) as usize])];
                heard.exchange = Some(Exchange { number: 0, echoes });

                let hearing = hearings.on_heard(&heard, false, WITNESS_RUN, now(tick));
                processes.on_heard(&heard, hearing, now(tick));
            }
        }
    }
    processes.duplicate(now(last_tick))
}

#[test]
fn second_process_is_named_only_while_the_first_goes_on() {
    const NEVER: u64 = u64::MAX;
    let second: &[u64] = &[12, 22, 32, 42];

    assert_eq!(duplicate_after([&[0, 10], second], [11, NEVER]), None, "a restart");
    assert_eq!(duplicate_after([&[0, 10, 20, 30, 40], second], [NEVER; 2]), Some(2), "a copy");
    assert_eq!(
        duplicate_after([second, &[0, 10, 20, 30, 40]], [NEVER; 2]),
        Some(2),
        "a copy that is met first"
    );
    assert_eq!(
        duplicate_after([&[0, 10, 20], &[12, 22, 32, 42, 52]], [21, NEVER]),
        None,
        "the original ends"
    );
}

#[test]
fn late_introductions_of_an_ended_run_name_nobody() {
    for late in [&[0, 10, 33, 33, 34][..], &[0, 10, 20, 30, 40], &[0, 30], &[15, 25, 35]] {
        assert_eq!(duplicate_after([late, &[12, 22, 32, 42]], [11, u64::MAX]), None, "{late:?}");
    }
}

/// A witness may have a copy of its own.
#[test]
fn each_process_of_a_member_gets_its_echo() {
    let mut hearings = Hearings::default();
    for (run, number) in [(1, 50), (2, 7), (1, 51)] {
        let exchange = Some(Exchange { number, echoes: Vec::new() });
        hearings.on_heard(
            &Introduction { exchange, ..introduction(WITNESS, &[run], [0, 0]) },
            false,
            9,
            now(0),
        );
    }
    assert_eq!(hearings.exchange_with(WITNESS).echoes, [(2, 7), (1, 51)]);
}

#[test]
fn run_of_the_last_release_shows_life_by_a_pause_between_its_introductions() {
    let mut hearings = Hearings::default();
    let old = introduction(OWN, &[1], [0, 0]);
    let alive_at = [10, 11, 11, 21].map(|tick| hearings.on_heard(&old, false, 9, now(tick)).alive_at);
    assert_eq!(alive_at, [0, 0, 0, 3]);
}

#[test]
fn refused_run_of_the_last_release_shows_life_only_by_its_next_attempt() {
    let mut hearings = Hearings::default();
    let old = introduction(OWN, &[1], [0, 0]);
    let is_alive =
        [10, 20, 45, 60].map(|tick| hearings.on_heard(&old, true, 9, now(tick)).has_outlived_refusal());
    assert_eq!(is_alive, [false, false, false, true]);
}

#[test]
fn introduction_of_the_last_release_has_no_exchange() {
    let old = introduction(OWN, &[run(1, 1)], [0, 0]);
    let new = Introduction { exchange: Some(Exchange { number: 3, echoes: vec![(2, 1)] }), ..old.clone() };

    assert!(new.encode().starts_with(&old.encode()), "0.1.0 skips the rest");
    assert_eq!([&old, &new].map(|it| Introduction::decode(it.encode())), [Ok(old), Ok(new)]);
}

#[test]
fn damaged_data_is_set_aside_only_for_its_own_cluster() {
    let sighting = Sighting { first_run: run(1, 2), run: run(1, 2), frame: Lsn(9) };
    let ledger = Ledger {
        owner: OWN,
        first_run: run(1, 1),
        sightings: [(WITNESS, sighting)].into(),
        ..Ledger::default()
    };

    // r: its own cluster lists it as removed; s: a stranger does; -: the host is silent.
    let report = |letter: char| {
        let nonce = if letter == 'r' { 2 } else { 6 };
        let introduction = "rs".contains(letter).then(|| introduction(WITNESS, &[run(1, nonce)], [0, 0]));
        HostReport { introduction, lists_as_removed: letter != '-' }
    };
    for (has_ledger, hosts, expected) in [
        (true, "r-", "set aside"),
        (true, "s-", "ask again"),
        (true, "ss", "stop"),
        (false, "s-", "ask again"),
        (false, "rr", "set aside"),
    ] {
        let remains = Remains::new(OWN, has_ledger.then(|| ledger.encode()));
        let found = match remains.verdict(&hosts.chars().map(report).collect::<Vec<_>>()) {
            Some(Verdict::SetAside(_)) => "set aside",
            Some(_) => "stop",
            None => "ask again",
        };
        assert_eq!(found, expected, "{hosts}, with a ledger: {has_ledger}");
    }
}

#[test]
fn doubt_names_the_member_whose_log_is_damaged() {
    let named = |id, name: &str| Named { id, name: name.to_owned() };
    let awaited = Awaited::Voters(vec![named(WITNESS, "m1")]);
    let reason = Reason::Doubt { own: named(OWN, "m2"), cause: DoubtCause::DamagedAppend, awaited };

    assert_eq!(
        reason.to_string(),
        "this member waits for m1 (2): the last write in the log of m2 is damaged, so m2 may lack acknowledged writes"
    );
}

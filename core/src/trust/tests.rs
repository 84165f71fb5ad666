//! The rules that need no cluster. `sim/src/small/bad_disks` tries them together.

use super::processes::{Hearing, Processes};
use super::{HostReport, Remains};
use crate::base::{Lsn, MemberId};
use crate::introduction::{Introduction, Objection, Recollection, Runs};
use crate::ledger::{DoubtCause, Ledger, Sighting, Skip};
use crate::raft::Position;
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
        let ledger = Ledger { skip, fork: (known == 60).then(Position::default), ..Ledger::default() };
        assert_eq!(Ledger::decode(ledger.encode()), Ok(ledger));
    }
}

/// `heard`: the ticks at which a member hears the run 1, which serves, and the run 2.
fn duplicate_after(heard: [&[u64]; 2]) -> Option<u64> {
    let hearing = |tick| Hearing { tick, burst_ticks: 5, presence_ticks: 25 };
    let mut processes = Processes::default();
    let last_tick = heard.concat().into_iter().max().expect("one of them is heard");

    for tick in 0..=last_tick {
        for (run, ticks) in (1..).zip(heard) {
            for _ in ticks.iter().filter(|heard_at| **heard_at == tick) {
                let mut heard = introduction(OWN, &[run], [0, 0]);
                heard.runs.published = 1;
                processes.on_heard(&heard, hearing(tick));
            }
        }
    }
    processes.duplicate(hearing(last_tick))
}

#[test]
fn second_process_is_named_only_while_the_first_goes_on() {
    let restart: [&[u64]; 2] = [&[0, 10], &[12, 22, 32, 42]];
    let late_burst: [&[u64]; 2] = [&[0, 10, 33, 33, 34], &[12, 22, 32, 42]];
    let copy: [&[u64]; 2] = [&[0, 10, 20, 30, 40], &[12, 22, 32, 42]];
    let copy_met_first: [&[u64]; 2] = [&[12, 22, 32, 42], &[0, 10, 20, 30, 40]];
    let original_ends: [&[u64]; 2] = [&[0, 10, 20, 30], &[12, 22, 32, 42, 52, 62]];

    let named = [restart, late_burst, copy, copy_met_first, original_ends].map(duplicate_after);
    assert_eq!(named, [None, None, Some(2), Some(2), None]);
}

#[test]
fn one_late_introduction_of_a_forgotten_run_names_nobody() {
    assert_eq!(duplicate_after([&[0, 30], &[27, 37, 47]]), None);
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

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use holdfast_core::base::Lsn;
use holdfast_core::request::{PutRequest, RequestOp, TXN_DEPTH_MAX, TxnRequest};
use holdfast_core::{Credentials, Effects, Request, WaiterId};

use super::*;

const TURNS: u64 = 30;

/// Records a member that stores a key, in a frame for each turn. `last`: the inputs of a further turn.
fn record(seed: u64, recorded_seed: u64, last: Option<Input>) -> Vec<u8> {
    let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
    let bootstrap = Bootstrap { name: "n1".into(), members, token: "test".into() };
    let config = Config::new(&bootstrap).expect("n1 is a member");
    let opening = Opening::new(config, Limits::default(), Start::New(bootstrap), false, seed);
    let mut node = opening.open(None).expect("it is a first start");
    let (mut recorder, first_line) =
        Recorder::new(&Opening { seed: recorded_seed, ..opening }, &[], u64::MAX);
    let mut file = first_line.to_vec();
    let request = Request::Put(PutRequest { key: "k".into(), ..PutRequest::default() });
    let mut inputs = vec![Input::client(WaiterId(1), Credentials::None, request)];
    let mut effects = Effects::default();
    for turn in 1..=TURNS {
        inputs.push(Input::Tick);
        recorder.inputs(Instant(turn * 100_000_000), &inputs);
        node.step(Instant(turn * 100_000_000), &mut inputs, &mut effects);
        recorder.effects(&effects.list);
        for effect in effects.list.drain(..) {
            if let Effect::Append { through, .. } = effect {
                inputs.push(Input::Persisted { through });
            }
        }
        file.extend(recorder.take());
    }
    if let Some(input) = last {
        recorder.inputs(Instant(TURNS * 100_000_000), &[input]);
        file.extend(recorder.take());
    }
    file
}

fn run_to_end(replay: &mut RecordedRun<&[u8]>) -> ReplayEnd {
    loop {
        if let Err(ending) = replay.step(Instant(u64::MAX)).expect("memory can be read") {
            return ending;
        }
    }
}

fn outcome(file: &[u8]) -> Option<(ReplayEnd, u64)> {
    let mut replay = RecordedRun::open(file).ok()?;
    Some((run_to_end(&mut replay), replay.turns()))
}

#[test]
fn replay_is_identical_unless_the_node_differs() {
    assert_eq!(outcome(&record(7, 7, None)), Some((ReplayEnd::End, TURNS)));
    assert!(matches!(outcome(&record(7, 8, None)), Some((ReplayEnd::Differs, ..TURNS))));
}

#[test]
fn failed_assertion_is_repeated() {
    let file = record(7, 7, Some(Input::Persisted { through: Lsn(1 << 40) }));
    let mut replay = RecordedRun::open(&file[..]).expect("the file is whole");
    assert!(catch_unwind(AssertUnwindSafe(|| run_to_end(&mut replay))).is_err());
    assert_eq!(replay.turns(), TURNS + 1);
}

#[test]
fn recording_of_another_release_is_refused() {
    let other_line = FIRST_LINE.replace(RELEASE, "1");
    let file = [other_line.as_bytes(), &record(7, 7, None)[FIRST_LINE.len()..]].concat();

    assert!(matches!(RecordedRun::open(&file[..]), Err(RecordingReadError::OtherRelease)));
}

#[test]
fn transaction_that_could_overflow_the_stack_is_damage() {
    let mut txn = TxnRequest::default();
    for _ in 0..3 * TXN_DEPTH_MAX {
        txn = TxnRequest { success: vec![RequestOp::Txn(Box::new(txn))], ..TxnRequest::default() };
    }
    let request = Request::Txn(txn);
    let input = Input::Client { waiter: WaiterId(2), credentials: Credentials::None, address: None, request };

    assert!(matches!(outcome(&record(7, 7, Some(input))), Some((ReplayEnd::Damaged { .. }, TURNS))));
}

#[test]
fn options_are_recorded() {
    let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
    let bootstrap = Bootstrap { name: "n1".into(), members, token: "test".into() };
    let config = Config::new(&bootstrap).expect("n1 is a member");
    let mut opening = Opening::new(config, Limits::default(), Start::New(bootstrap), false, 7);
    opening.options.prefix_quotas = Some(Arc::new("*/ 100kB".parse().expect("it is a rule")));
    opening.options.ledger = Some(Bytes::new());

    let (mut recorder, first_line) = Recorder::new(&opening, &[], u64::MAX);
    recorder.inputs(Instant(0), &[]);
    let file = [first_line, recorder.take()].concat();

    assert_eq!(RecordedRun::open(&file[..]).expect("the file is whole").opening.options, opening.options);
}

#[test]
fn settings_that_no_member_has_are_refused() {
    let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
    let bootstrap = Bootstrap { name: "n1".into(), members, token: "test".into() };
    let config = Config::new(&bootstrap).expect("n1 is a member");
    let changes: [fn(&mut Opening); 5] = [
        |opening| opening.config.identity.member_id.0 = 0,
        |opening| opening.config.election_ticks = 1,
        |opening| opening.config.heartbeat_ns = u64::MAX,
        |opening| opening.config.limits.proposals_bytes_max = 0,
        |opening| opening.recovery_limits.checkpoint_piece_bytes_max = usize::MAX,
    ];
    for change in changes {
        let mut opening = Opening::new(config.clone(), Limits::default(), Start::Join, false, 7);
        change(&mut opening);
        let (mut recorder, first_line) = Recorder::new(&opening, &[], u64::MAX);
        recorder.inputs(Instant(0), &[]);
        let file = [first_line, recorder.take()].concat();
        assert!(matches!(RecordedRun::open(&file[..]), Err(RecordingReadError::NoRecording)));
    }
}

#[test]
fn cut_or_changed_file_is_replayed_as_far_as_it_is_whole() {
    let file = record(7, 7, None);
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 0x10;
        assert!(matches!(outcome(&changed), None | Some((ReplayEnd::Damaged { .. }, ..TURNS))), "byte {at}");
        let cut = outcome(&file[..at]);
        assert!(
            matches!(cut, None | Some((ReplayEnd::Damaged { .. } | ReplayEnd::End, ..TURNS))),
            "byte {at}"
        );
    }
}

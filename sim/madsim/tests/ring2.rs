//! Ring 2. Runs only with `--cfg madsim`: `cargo madsim-test`, or through `tests/tests/ring2.rs`. The samples
//! are small, because a plain `cargo test` optimises only the core.
#![cfg(madsim)]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::base::{KeyValue, LeaseId};
use holdfast_core::request::{
    Header, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, Response,
};

use holdfast_madsim::clients::check_history;
use holdfast_madsim::clients::history::{CallOutcome, ClientRequest, History, Keys, ObservedKey};
use holdfast_madsim::ring2::runner::{Ring2Runner, run_and_check_determinism};
use holdfast_madsim::ring2::scenario_run::{ScenarioReport, run_scenario};
use holdfast_madsim::ring2::support;
use holdfast_madsim::ring2::{Report, run_seed};
use holdfast_report::Group::Ring2;
use holdfast_report::number;
use holdfast_sim::rng::derive;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::workspace::{scenarios, workspace};

/// Seeds on all cores, with the settings of the environment.
fn runner(seeds: u64) -> Ring2Runner {
    Ring2Runner {
        base: holdfast_sim::seeds::base(),
        first: number("HOLDFAST_RING2_FIRST").unwrap_or(0),
        seeds: number("HOLDFAST_RING2_SEEDS").unwrap_or(seeds).min(seeds),
        jobs: holdfast_sim::threads::processor_count(),
        failures_max: 5,
    }
}

#[test]
fn responses_of_one_server_fit_one_sequence_of_revisions() {
    let runner = runner(Ring2.sample_or_full(6, 100));
    let results = runner.run(run_seed);
    let mut sum = Report::default();
    results.reports.iter().for_each(|(report, _)| sum.add(report));
    let Ring2Runner { base, seeds, .. } = runner;
    for failed in &results.failed {
        println!("FAIL one member, base {base} seed {}: {}", failed.number, failed.why);
        println!(
            " replay HOLDFAST_SIM_BASE={base} HOLDFAST_RING2_FIRST={} HOLDFAST_RING2_SEEDS=1 cargo madsim-test",
            failed.number
        );
    }
    println!(
        "ring2-one-member seeds={seeds} failed={} calls={} acked={} revisions={} restarts={} power_losses={} \
         deaths={} checkpoints_found={} undecided={} wall_s={:.1}",
        results.failed.len(),
        sum.calls,
        sum.acknowledged,
        sum.revisions,
        sum.restarts,
        sum.power_losses,
        sum.stopped_by_disk_error,
        sum.checkpoints_found,
        sum.undecided,
        results.wall_s,
    );
    assert!(results.failed.is_empty(), "{} of {seeds} seeds failed", results.failed.len());
    if seeds < 100 {
        return;
    }
    assert!(sum.undecided * 20 <= seeds, "the black-box checker is undecided too often: {sum:?}");
    assert!(sum.acknowledged > 20 * seeds, "the clients receive too few responses: {sum:?}");
    assert!(sum.restarts > seeds, "the server is killed too rarely: {sum:?}");
    assert!(sum.stopped_by_disk_error > 0, "no flush ever fails: {sum:?}");
    assert!(sum.checkpoints_found > seeds / 10, "the server rarely starts from a checkpoint: {sum:?}");
}

#[test]
fn repeated_seed_gives_clients_the_same_results() {
    let base = holdfast_sim::seeds::base();
    for n in 0..Ring2.sample_or_full(2, 10) {
        let [first, second] = [(); 2].map(|()| run_seed(derive(base, n)));
        assert_eq!(first, second, "base {base} seed {n}");
    }
}

/// A history of one put, acknowledged at `revision`, and then a read at revision 2.
fn one_put(revision: i64) -> History {
    let mut history = History::default();
    let read = ClientRequest::Read { from: "a".to_owned(), to: "z".to_owned(), serializable: false };
    let sets = BTreeMap::from([("key".to_owned(), Some("value".to_owned()))]);
    let put = Request::Put(PutRequest { key: "key".into(), value: "value".into(), ..PutRequest::default() });
    let range =
        Request::Range(RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() });
    let call = history.begin(0, 1, ClientRequest::Write { sets, has_compare: false }, put);
    history.succeeded(call, 2, revision, CallOutcome::Written { applied: true });
    let call = history.begin(0, 3, read, range);
    history.succeeded(call, 4, 2, CallOutcome::Read(key_at(2)));
    history
}

fn key_at(revision: i64) -> Keys {
    let value = "value".to_owned();
    let seen = ObservedKey { value, create: revision, modified: revision, version: 1, lease: 0 };
    Keys::from([("key".to_owned(), seen)])
}

#[test]
fn histories_with_contradictions_are_refused() {
    one_put(2).check(&[Keys::new(), key_at(2)]).expect("fits");
    let refusal = |history: History, revisions: &[Keys]| history.check(revisions).expect_err("does not fit");
    assert!(refusal(one_put(2), &[Keys::new()]).starts_with("acknowledged and lost"));
    assert!(refusal(one_put(3), &[Keys::new(), key_at(2), key_at(2)]).starts_with("revision 3 was seen"));
    assert!(refusal(one_put(2), &[Keys::new(), Keys::new()]).starts_with("acknowledged, but"));
    let idle = [Keys::new(), key_at(2), key_at(2)];
    assert!(refusal(one_put(2), &idle).starts_with("nothing changed"));
    let twice = [Keys::new(), key_at(2), Keys::new(), key_at(4)];
    assert!(refusal(one_put(2), &twice).starts_with("no client deleted"));
}

/// Checks a history without reading the final state: a key that was put is missing in a later read at the same
/// revision.
#[test]
fn black_box_checker_refuses_a_read_without_an_acknowledged_put() {
    let header = Header { revision: 2, raft_term: 0 };
    let kv = KeyValue {
        key: b"key".as_slice().into(),
        value: "value".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: LeaseId(0),
    };
    let with = |kvs: Vec<KeyValue>| {
        let mut history = one_put(2);
        let [put, range] = [0, 1].map(|call| history.call(call));
        history.record_response(put, 2, Response::Put(PutResponse { header, prev_kv: None }), None);
        let count = kvs.len() as i64;
        history.record_response(
            range,
            4,
            Response::Range(RangeResponse { header, kvs, more: false, count }),
            None,
        );
        check_history(&history)
    };
    assert_eq!(with(vec![kv]), Ok(true));
    assert!(with(Vec::new()).is_err(), "a read without the acknowledged put must be refused");
}

/// The base changes with the sources, so at least 15 of this many seeds should hit each mark. `marks_rarest` in the
/// last line shows how many do.
const SEEDS_FOR_MARKS: u64 = 400;

#[test]
fn three_members_are_linearizable_under_faults() {
    let seeds = number("HOLDFAST_RING2_SEEDS").unwrap_or(Ring2.sample_or_full(24, 1_000));
    let finished = AtomicU64::new(0);
    let results = runner(seeds).run(|seed| {
        let result = run_and_check_determinism(seed);
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(100) {
            println!("{count} of {seeds} seeds have run");
        }
        result
    });
    for failed in &results.failed {
        println!("{}", failed.text());
    }
    println!("{}", results.line());
    assert!(results.failed.is_empty(), "{} of {seeds} seeds failed", results.failed.len());
    if seeds < SEEDS_FOR_MARKS {
        return;
    }
    let (missing, undecided) = (results.missing(), results.sum(|report| report.undecided));
    assert!(missing.is_empty(), "marks that no seed hit: {missing:?}");
    assert!(undecided * 100 <= seeds, "the black-box checker is undecided too often: {undecided}");
    let acked = results.sum(|report| report.acknowledged);
    assert!(acked > 50 * seeds, "the clients receive too few responses: {acked}");
}

/// One of each `step` scenarios, or all at the full size.
fn sample_of<T>(scenarios: &[T], step: usize) -> impl Iterator<Item = &T> {
    let step = Ring2.sample_or_full(step, 1);
    scenarios.iter().skip(holdfast_sim::seeds::base() as usize % step).step_by(step)
}

/// Scenarios that must run in ring 2. `scenarios/ring2.tsv` lists the others.
const NAMED: [&str; 4] = ["split_brain", "stale_leader_reads", "lease_over_leaders", "skewed_clocks"];

#[test]
fn scenarios_of_ring_1_pass_with_the_server() {
    let workspace = &workspace();
    let scenarios = scenarios(workspace).unwrap_or_else(|error| panic!("{error}"));
    let list = std::fs::read_to_string(workspace.join(support::PUBLISHED)).expect("the list of ring 2");
    assert_eq!(list, support::describe_all(&scenarios), "`cargo madsim scenarios` updates the file");
    let is_supported = |scenario: &&_| support::check(scenario, &scenario.plan(0)).is_ok();
    let supported: Vec<_> = scenarios.iter().filter(is_supported).collect();
    for name in NAMED {
        assert!(
            supported.iter().any(|scenario| scenario.path.ends_with(format!("fast/{name}.toml"))),
            "{name}"
        );
    }
    let (mut failed, mut sum) = (0, ScenarioReport::default());
    for scenario in &supported {
        let results = runner(Ring2.sample_or_full(1, 8)).run(|seed| run_scenario(scenario.plan(seed)));
        for failure in &results.failed {
            println!("FAIL {}", failure.why);
            println!(" replay   cargo madsim replay {} --seed {:#x}", scenario.path.display(), failure.seed);
        }
        failed += results.failed.len();
        sum.calls += results.reports.iter().map(|report| report.calls).sum::<u64>();
        sum.acknowledged += results.reports.iter().map(|report| report.acknowledged).sum::<u64>();
        sum.undecided += results.reports.iter().map(|report| report.undecided).sum::<u64>();
    }
    let ScenarioReport { calls, acknowledged, undecided, .. } = sum;
    let (supported, of) = (supported.len(), scenarios.len());
    println!(
        "ring2-scenarios supported={supported} of={of} failed={failed} calls={calls} acked={acknowledged} \
         undecided={undecided}"
    );
    assert_eq!(failed, 0, "some scenarios failed");
}

#[test]
fn repeated_scenario_is_deterministic() {
    let workspace = &workspace();
    let scenarios = scenarios(workspace).unwrap_or_else(|error| panic!("{error}"));
    for scenario in sample_of(&scenarios, 20) {
        if support::check(scenario, &scenario.plan(0)).is_ok() {
            let [first, second] = [(); 2].map(|()| run_scenario(scenario.plan(7)));
            assert_eq!(first, second, "{}", scenario.path.display());
        }
    }
}

/// The expectations of a scenario are checked: the same scenario with another expected value in its last step fails
/// there.
#[test]
fn unmet_expectation_is_a_failure() {
    let path = workspace().join("scenarios/fast/split_brain.toml");
    let text = std::fs::read_to_string(&path).expect("it is there");
    let wrong =
        text.replace("expect = { value = \"majority\", revision = 3 }", "expect = { value = \"minority\" }");
    assert_ne!(wrong, text);
    let scenario = Scenario::parse(&path, wrong).expect("the changed scenario is valid");
    let why = run_scenario(scenario.plan(1)).expect_err("no read returns this value");
    assert!(why.starts_with("safety/expect  line 50: "), "{why}");
}

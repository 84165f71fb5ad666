//! Every check must have a test that makes it fail. A check in the sources whose name is not in the table fails here.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::base::{Key, KeyValue, LeaseId, WatchId};
use holdfast_core::boundary::{Event, EventKind, StreamOp, WatchCreate, WatchResponse};
use holdfast_core::request::{
    Header, LeaseGrantRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, Response,
};
use holdfast_core::status::Status;
use holdfast_sim::blackbox::history::{
    Call, ClientBounds, ClientHistory, ObservedResponse, Stream, StreamMessage, Time,
};
use holdfast_sim::blackbox::{CHECKS, Verdict, check};
use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::replay;
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_plan;
use holdfast_sim::workspace::workspace;
use holdfast_sim::world::World;
use holdfast_sim::world::examples::WorldExample;
use holdfast_sim_tools::examples::Example;

use crate::planted;

/// The test that makes a check fail.
enum Canary {
    /// A planted fault (canary.rs) that this check detects.
    Fault(PlantedFault),
    /// A corrupted history in checkers.rs that this check refuses.
    Corruption,
    /// An example (examples.rs) that this check refuses.
    Example,
    /// A test in this file.
    ThisFile,
    /// A unit test next to the check: file and name.
    Unit(&'static str, &'static str),
    /// A script in scenarios.rs whose expectations are not met.
    Script,
    /// No test, and the reason.
    Untested(&'static str),
}

/// All checks except for those of the black-box checker. Those are listed in `CHECKS`, and tested below.
const TABLE: [(&str, Canary); 49] = [
    ("append", Canary::Fault(PlantedFault::GarbledAppend)),
    ("assert", Canary::Untested("any panic of the core")),
    ("auto_compaction", Canary::Fault(PlantedFault::EarlyCompaction)),
    ("busy", Canary::Fault(PlantedFault::NeedlessTurns)),
    ("calm_election", Canary::Example),
    ("calm_expiry", Canary::Example),
    ("calm_service", Canary::Example),
    ("codec", Canary::Fault(PlantedFault::GarbledMessage)),
    ("corruption", Canary::Fault(PlantedFault::DivergentValue)),
    (
        "determinism",
        Canary::Untested("compares two runs of one seed: needs a core that is not deterministic"),
    ),
    ("downgrade", Canary::Example),
    ("durability", Canary::Fault(PlantedFault::EarlyAck)),
    ("election", Canary::Fault(PlantedFault::GrantedVote)),
    ("expect", Canary::Script),
    ("halt", Canary::Fault(PlantedFault::HaltsWithoutReason)),
    ("handover", Canary::Corruption),
    ("hash_kv", Canary::Corruption),
    ("identity", Canary::Corruption),
    ("learner", Canary::Fault(PlantedFault::LearnersRefusal)),
    ("lease_checkpoint", Canary::Corruption),
    ("lease_early", Canary::Corruption),
    ("lease_late", Canary::Corruption),
    ("lease_remaining", Canary::ThisFile),
    (
        "log_matching",
        Canary::Unit("world/checks/member_log.rs", "logs_that_diverge_and_converge_do_not_match"),
    ),
    ("members", Canary::Corruption),
    ("memory", Canary::Fault(PlantedFault::IgnoredCredit)),
    ("no_progress", Canary::ThisFile),
    ("peer", Canary::Fault(PlantedFault::UncountedForgery)),
    ("permission", Canary::Corruption),
    ("raft", Canary::Fault(PlantedFault::WrongSender)),
    ("read", Canary::Corruption),
    ("real_time", Canary::Corruption),
    ("recovery", Canary::Fault(PlantedFault::FlushIsNoFlush)),
    ("refusal", Canary::Corruption),
    ("replay", Canary::ThisFile),
    ("reply", Canary::Fault(PlantedFault::RepeatedResponse)),
    ("script", Canary::Script),
    ("scrub", Canary::Example),
    ("send", Canary::Fault(PlantedFault::WrongReceiver)),
    (
        "stalled_leader",
        Canary::Unit("world/checks/stalls.rs", "a_leader_may_wait_for_its_disk_for_two_election_timeouts"),
    ),
    ("state_hash", Canary::Corruption),
    ("state_machine", Canary::Fault(PlantedFault::DivergentEntry)),
    ("strict", Canary::Corruption),
    ("takeover", Canary::Example),
    ("version", Canary::Fault(PlantedFault::FalseVersion)),
    ("watch", Canary::Corruption),
    ("wiped", Canary::Fault(PlantedFault::IgnoresDataLoss)),
    ("work", Canary::Example),
    ("write", Canary::Corruption),
];

/// Collects the names of checks from the code that reports violations.
fn names_in(dir: &Path, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(dir).expect("the sources are here") {
        let path = entry.expect("the sources are here").path();
        if path.is_dir() {
            names_in(&path, names);
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source is text");
            for start in ["check: ", "fail(", "broken(", "Conflict::of("] {
                for part in text.split(start).skip(1) {
                    if let Some(quoted) = part.trim_start().strip_prefix('"') {
                        names.extend(quoted.split_once('"').map(|(name, _)| name.to_owned()));
                    }
                }
            }
        }
    }
}

#[test]
fn every_check_has_a_canary() {
    let mut names = BTreeSet::new();
    names_in(&workspace().join("sim/src"), &mut names);
    let mut listed: BTreeSet<String> = TABLE.iter().map(|(name, _)| (*name).to_owned()).collect();
    listed.extend(CHECKS.map(str::to_owned));
    assert_eq!(names, listed);
    assert_eq!(holdfast_sim::check::NAMES.to_vec(), TABLE.map(|(name, _)| name).to_vec());
    let corruptions = concat!(include_str!("checkers.rs"), include_str!("member_checkers.rs"));
    let mut examples: Vec<_> = Example::all().iter().map(|example| example.refused_by).collect();
    examples.extend(WorldExample::all().iter().map(|example| example.refused_by));
    for (name, canary) in &TABLE {
        match canary {
            Canary::Corruption => {
                assert!(
                    corruptions.contains(&format!("&[\"{name}\"]")),
                    "{name}: no corruption in checkers.rs"
                );
            }
            Canary::Fault(fault) => assert!(is_detected(*fault, name), "{name}: does not detect {fault:?}"),
            Canary::Example => assert!(examples.contains(&Some(name)), "{name}: no example"),
            Canary::ThisFile => {}
            Canary::Script => {
                let scripts = include_str!("../../tests/scenarios.rs");
                assert!(scripts.contains(&format!("\"{name}: ")), "{name}: no script in scenarios.rs");
            }
            Canary::Unit(file, test) => {
                let path = workspace().join("sim/src").join(file);
                let text = std::fs::read_to_string(path).expect("the sources are here");
                assert!(text.contains(&format!("fn {test}()")), "{name}: no test {test} in {file}");
            }
            Canary::Untested(why) => assert!(!why.is_empty()),
        }
    }
}

/// Whether this check detects a planted fault in at least one seed.
fn is_detected(fault: PlantedFault, check: &str) -> bool {
    planted::results(fault).take(200).flatten().any(|failure| failure.violation.check == check)
}

#[test]
fn disk_that_never_flushes_is_no_progress() {
    let mut plan = Plan::draw_sized(1, Profile::NoFaults, 1);
    plan.members[0].disk.sync_ns = (1 << 50, 1 << 50);
    let failure = run_plan(plan, false).0.expect_err("nothing can be acknowledged");
    assert_eq!(failure.violation.check, "no_progress");
}

#[test]
fn digest_that_differs_from_the_replay_is_detected() {
    let mut history = World::new(Plan::draw_sized(2, Profile::NoFaults, 1), false).run().history;
    assert!(replay::check_digests(&history, 1).is_ok_and(|compared| compared > 0));
    history.digests.iter_mut().for_each(|digest| digest.hash ^= 1);
    assert_eq!(replay::check_digests(&history, 1).expect_err("no state has this digest").check, "replay");
}

#[test]
fn remaining_ttl_above_the_granted_ttl_is_detected() {
    let detected = (0..100).any(|n| {
        let mut history =
            World::new(Plan::draw_sized(derive(3, n), Profile::NoFaults, 1), false).run().history;
        for op in &mut history.ops {
            if let Some(response) = &mut op.response
                && let Ok(Response::LeaseTimeToLive { ttl, granted_ttl, .. }) = &mut response.result
                && *ttl > 0
            {
                *ttl += *granted_ttl + 60;
                let violation = holdfast_sim::check::check(&history)
                    .expect_err("the remaining TTL is above the granted one");
                assert_eq!(violation.check, "lease_remaining");
                return true;
            }
        }
        false
    });
    assert!(detected, "no run contains a request for the remaining TTL of a lease");
}

/// A history of one client, with one second per step.
#[derive(Default)]
struct TestHistory {
    calls: Vec<Call>,
    messages: Vec<(Time, StreamMessage)>,
}

fn at(second: u64) -> Time {
    Time { order: second, at_ns: second * 1_000_000_000 }
}

fn kv(value: &str, modified: i64) -> KeyValue {
    let value = Bytes::copy_from_slice(value.as_bytes());
    let create_revision = modified;
    let mod_revision = modified;
    KeyValue {
        key: Key::from(&b"a"[..]),
        value,
        create_revision,
        mod_revision,
        version: 1,
        lease: LeaseId(0),
    }
}

impl TestHistory {
    /// Adds a call, which is sent and answered within the next two seconds.
    fn call(mut self, request: Request, result: Result<Response, Status>) -> TestHistory {
        let now = 2 * (self.calls.len() + self.messages.len()) as u64;
        let response = Some(ObservedResponse { at: at(now + 2), result });
        self.calls.push(Call { client: 0, run: 0, request, call: at(now + 1), response });
        self
    }

    /// Makes all calls start at the same time.
    fn at_once(mut self) -> TestHistory {
        self.calls.iter_mut().for_each(|call| call.call = at(1));
        self
    }

    fn put(self, value: &'static str, lease: i64, revision: i64) -> TestHistory {
        let put = PutRequest {
            key: Bytes::from_static(b"a"),
            value: Bytes::from_static(value.as_bytes()),
            lease: LeaseId(lease),
            prev_kv: true,
            ..PutRequest::default()
        };
        let header = Header { revision, raft_term: 0 };
        self.call(Request::Put(put), Ok(Response::Put(PutResponse { header, prev_kv: None })))
    }

    fn range(self, serializable: bool, revision: i64, kvs: Vec<KeyValue>) -> TestHistory {
        let range = RangeRequest { key: Bytes::from_static(b"a"), serializable, ..RangeRequest::default() };
        let header = Header { revision, raft_term: 0 };
        let response = RangeResponse { header, count: kvs.len() as i64, kvs, more: false };
        self.call(Request::Range(range), Ok(Response::Range(response)))
    }

    fn grant(self, ttl: i64) -> TestHistory {
        let header = Header { revision: 1, raft_term: 0 };
        let granted = Response::LeaseGrant { header, id: LeaseId(1), ttl };
        self.call(Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(1), ttl }), Ok(granted))
    }

    fn hash(self, hash: u32) -> TestHistory {
        let header = Header { revision: 1, raft_term: 0 };
        let response = Response::HashKv { header, hash, compact_revision: -1, hash_revision: 1 };
        self.call(Request::HashKv { revision: 1 }, Ok(response))
    }

    /// Adds a watch of the key from the first revision on, which receives these values at revision 2.
    fn watch(mut self, values: &[&str]) -> TestHistory {
        let now = 2 * (self.calls.len() + self.messages.len()) as u64;
        let create =
            WatchCreate { key: Bytes::from_static(b"a"), start_revision: 1, ..WatchCreate::default() };
        let response = |created: bool, events: Vec<Event>| WatchResponse {
            revision: 2,
            raft_term: 1,
            watch_id: WatchId(0),
            created,
            canceled: false,
            compact_revision: 0,
            cancel_reason: "",
            fragment: false,
            events: Arc::new(events),
        };
        self.messages.push((at(now + 1), StreamMessage::Sent(StreamOp::Create(create))));
        self.messages.push((at(now + 2), StreamMessage::Received(response(true, Vec::new()))));
        for value in values {
            let event = Event { kind: EventKind::Put, kv: kv(value, 2), prev_kv: None };
            self.messages.push((at(now + 3), StreamMessage::Received(response(false, vec![event]))));
        }
        self
    }

    fn verdict(self) -> Verdict {
        let bounds = ClientBounds { drift: 0.0, ttl_min_s: 2, txn_ops_max: 128, has_quota: false };
        let streams = vec![Stream { run: 0, messages: self.messages, stays_open: false }];
        check(&ClientHistory { bounds, calls: self.calls, streams })
    }
}

#[test]
fn every_black_box_check_can_fail() {
    let history = TestHistory::default;
    let malformed = Request::Put(PutRequest::default());
    let put = Ok(Response::Put(PutResponse { header: Header { revision: 2, raft_term: 0 }, prev_kv: None }));
    let histories = [
        ("blackbox_form", history().call(malformed, put)),
        ("blackbox_hash", history().hash(1).hash(2)),
        ("blackbox_lease", history().grant(60).put("v", 1, 2).range(false, 3, vec![])),
        ("blackbox_local", history().put("v", 0, 2).range(true, 2, vec![kv("v", 2)]).range(true, 1, vec![])),
        ("blackbox_unexplained_revision", history().range(false, 5, vec![])),
        ("blackbox_read", history().put("v", 0, 2).range(false, 2, vec![kv("w", 2)])),
        ("blackbox_real_time", history().put("v", 0, 2).range(false, 1, vec![])),
        ("blackbox_twice", history().put("v", 0, 2).put("w", 0, 2).at_once()),
        ("blackbox_watch", history().put("v", 0, 2).watch(&["w"])),
        ("blackbox_watch_order", history().put("v", 0, 2).watch(&["v", "v"])),
        ("blackbox_write", history().put("v", 0, 2).put("w", 0, 3)),
    ];
    assert_eq!(histories.each_ref().map(|(name, _)| *name), CHECKS);
    for (name, history) in histories {
        match history.verdict() {
            Verdict::Violation(conflict) => assert_eq!(conflict.check, name, "{conflict}"),
            other => panic!("{name} does not fail: {other:?}"),
        }
    }
    let valid = history().grant(60).put("v", 0, 2).range(false, 2, vec![kv("v", 2)]).watch(&["v"]);
    assert!(matches!(valid.verdict(), Verdict::Ok(_)));
}

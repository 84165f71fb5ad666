//! The causes that `cluster` must distinguish, as the responses that it would receive.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::MemberReport;
use holdfast_client::CallError;
use holdfast_core::Status as Refusal;
use holdfast_incident::event::{CampaignReason, Run};
use holdfast_incident::{Event, TimelineEntry};

use super::findings::{self, Findings};
use super::hashes::{Round, Rounds};
use super::overview::Overview;
use super::past::{Counters, MembersPast, TimelineLack};
use super::probe::{Probe, Software};
use super::settings;
use super::split::{self, Look, Side};
use super::witness::{QuorumRead, Witness};

/// An endpoint, as `ADDRESS ID MEMBERS LEADER TERM REVISION`. Each id is a digit. With the leader 0, there is no read.
/// The log has ten entries more than the revision.
fn witness(text: &str) -> Witness {
    let [address, id, members, leader, term, revision] = text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let revision = number(revision);
    let header = pb::ResponseHeader {
        cluster_id: 0xc1,
        member_id: number(id),
        revision: revision.cast_signed(),
        raft_term: 0,
    };
    let status = pb::StatusResponse {
        header: Some(header),
        leader: number(leader),
        raft_term: number(term),
        raft_index: revision + 10,
        raft_applied_index: revision + 10,
        is_learner: members == "learner",
        ..pb::StatusResponse::default()
    };
    let probe = Probe {
        endpoint: format!("{address}:1"),
        status: Ok(status.clone()),
        software: Software::Holdfast(Box::default()),
        certificate_end_s: None,
        clock: None,
    };
    let mut witness = Witness::new(probe, true).expect("it has a status");
    if !status.is_learner {
        let member = |id: char| pb::Member {
            id: number(&id.to_string()),
            name: format!("m{id}"),
            client_ur_ls: vec![format!("http://m{id}:1")],
            ..pb::Member::default()
        };
        witness.members = Some(members.chars().map(member).collect());
        witness.read =
            (status.leader != 0).then_some(Ok(QuorumRead { took: Duration::ZERO, status: Some(status) }));
    }
    witness
}

const HEALTHY: [&str; 3] = ["a 1 123 1 2 20", "b 2 123 1 2 20", "c 3 123 1 2 20"];

fn look(witnesses: Vec<Witness>) -> (Overview, Side, Vec<Side>) {
    let mut others = split::sides(witnesses, None);
    let shown = others.remove(0);
    let look = Look { shown, others, silent: Vec::new() };
    (findings::overview(0, &look), look.shown, look.others)
}

fn healthy() -> (Overview, Side) {
    let (overview, shown, _) = look(HEALTHY.map(witness).into());
    (overview, shown)
}

fn kinds(findings: &Findings) -> Vec<(&'static str, u64)> {
    findings.problems.iter().map(|problem| (problem.kind, problem.member_id)).collect()
}

#[test]
fn no_order_of_endpoints_hides_a_second_cluster_or_condemns_one() {
    let [a, b, c] = HEALTHY;
    let cases: [(&str, &[&str], usize, &str); 13] = [
        ("forced copy with a higher term", &[a, b, c, "d 3 3 3 9 5"], 2, "a:1, b:1, c:1"),
        ("forced copy of the leader, with more writes", &[a, b, c, "d 1 1 1 2 90"], 2, "a:1, b:1, c:1"),
        ("forced copy, and one member of the original", &[a, "d 3 3 3 9 5"], 2, "a:1"),
        ("forced copy, and a member without a majority", &["a 1 123 0 2 20", "d 3 3 3 9 5"], 2, "d:1"),
        ("forced copy, and its original without a majority", &["c 3 123 0 2 5", "d 3 3 3 9 20"], 2, "d:1"),
        ("forced copy, and a learner of the original", &["e 4 learner 1 2 5", "d 3 3 3 9 20"], 2, "d:1"),
        ("two forced copies", &[a, b, c, "d 3 3 3 9 5", "e 2 2 2 9 5"], 3, "a:1, b:1, c:1"),
        ("two forced copies of one member", &["d 3 3 3 9 5", "e 3 3 3 9 6"], 2, "e:1"),
        (
            "forced start, and the old majority returns",
            &["a 1 1 1 3 30", "b 2 123 2 3 20", "c 3 123 2 3 20"],
            2,
            "b:1, c:1",
        ),
        (
            "forced cluster that has grown",
            &["a 1 145 1 3 30", "d 4 145 1 3 30", "b 2 123 0 2 20"],
            2,
            "a:1, d:1",
        ),
        ("restored copy with the same ids", &[a, b, c, "d 1 123 1 2 7", "e 2 123 1 2 7"], 2, "a:1, b:1, c:1"),
        (
            "emptied majority, and the old member",
            &["a 1 123 1 2 1", "b 2 123 1 2 1", "c 3 123 0 2 20"],
            2,
            "a:1, b:1",
        ),
        ("same ids and revision, other leader", &[a, b, "d 3 123 3 2 20"], 2, "a:1, b:1"),
    ];
    for (case, endpoints, count, expected) in cases {
        for (turn, is_reversed) in (0..endpoints.len()).flat_map(|turn| [(turn, false), (turn, true)]) {
            let mut witnesses: Vec<Witness> = endpoints.iter().copied().map(witness).collect();
            witnesses.rotate_left(turn);
            if is_reversed {
                witnesses.reverse();
            }
            let (overview, shown, others) = look(witnesses);
            let problems = split::problems(&overview, &shown, &others);
            let [problem] = &problems[..] else { panic!("{case}: {problems:?}") };
            let text = &problem.text;
            assert!(text.contains(&format!("belong to {count} clusters")), "{case}: {text}");
            assert!(text.contains(&format!("Shown here: {expected} (")), "{case}: {text}");
            assert!(text.contains("unknown which has the right data"), "{case}: {text}");
        }
    }
}

#[test]
fn members_that_only_lag_belong_to_their_cluster() {
    let [a, b, _] = HEALTHY;
    for other in ["c 3 123 0 1 5", "c 3 123 0 7 20", "c 3 learner 1 2 5", "d 1 123 1 2 20"] {
        let (overview, shown, others) = look([a, b, other].map(witness).into());
        assert_eq!((others.len(), split::problems(&overview, &shown, &others)), (0, Vec::new()), "{other}");
    }
}

#[test]
fn member_with_an_old_list_is_no_second_cluster_under_its_second_address() {
    let (_, shown, others) = look(["a 1 124 0 2 20", "b 2 123 0 2 5", "m2 2 123 0 2 5"].map(witness).into());
    assert_eq!((shown.witnesses.len(), others.len()), (3, 0));
}

#[test]
fn member_is_called_removed_only_if_the_cluster_has_all_that_it_has() {
    for (other, kind) in [("d 4 1234 0 2 5", "former_member"), ("d 4 1234 0 2 50", "split_brain")] {
        let (overview, shown, others) = look(HEALTHY.into_iter().chain([other]).map(witness).collect());
        assert_eq!(split::problems(&overview, &shown, &others)[0].kind, kind, "{other}");
    }
}

#[test]
fn proxy_that_hides_the_members_is_no_healthy_cluster() {
    let (overview, shown, others) = look(vec![Witness { members: None, ..witness(HEALTHY[0]) }]);
    assert!(split::problems(&overview, &shown, &others)[0].text.starts_with("No member was checked"));
}

#[test]
fn reads_that_are_slow_or_fail_are_reported() {
    let (overview, mut shown) = healthy();
    assert_eq!(kinds(&findings::reads(&overview, &shown, None)), []);
    shown.witnesses[1].read = Some(Ok(QuorumRead { took: Duration::from_millis(800), status: None }));
    shown.witnesses[2].read = Some(Err(CallError::Own("no response within 2s".to_owned())));
    shown.witnesses.push(witness("d 1 123 0 2 20"));
    let found = |heartbeat| kinds(&findings::reads(&overview, &shown, heartbeat));
    assert_eq!(found(None), [("unanswered", 3), ("no_leader", 1), ("slow", 2)]);
    assert_eq!(found(Some(Duration::from_millis(500))), [("unanswered", 3), ("no_leader", 1)]);
}

/// Each round has a character for each member: a digit is a hash, `c` one after another compaction, and the rest
/// errors.
fn compare(rounds: &[&str]) -> Findings {
    let (overview, shown) = healthy();
    let round = |text: &&str| {
        let refused = |refusal: Refusal| Err(CallError::from(tonic::Status::unknown(refusal.text())));
        let response = |sign: char| match sign {
            'c' => Ok(pb::HashKvResponse { compact_revision: 9, ..Default::default() }),
            'C' => refused(Refusal::Compacted),
            'D' => refused(Refusal::PermissionDenied),
            'T' => Err(CallError::TimedOut),
            digit => Ok(pb::HashKvResponse { hash: digit.into(), ..Default::default() }),
        };
        Round { revision: 20, responses: shown.witnesses.iter().zip(text.chars().map(response)).collect() }
    };

    let mut findings = Findings::default();
    let mut judged = Rounds::default();
    let last = rounds.iter().position(|text| judged.judge(&overview, &round(text), &mut findings).is_break());
    assert_eq!(last, Some(rounds.len() - 1), "the comparison must end with the last round");
    findings
}

#[test]
fn data_is_equal_different_or_said_to_be_unknown() {
    for (case, rounds, problems, unchecked_count) in [
        ("equal", &["111"][..], &[][..], 0),
        ("a member applies a state version late", &["221", "222"], &[], 0),
        ("a member applies a compaction late", &["11c", "11C", "333"], &[], 0),
        ("different", &["112", "112"], &[("split_brain", 0)], 0),
        ("different, and a timeout", &["12T", "12T"], &[("unanswered", 3), ("split_brain", 0)], 0),
        ("a timeout", &["11T"], &[("unanswered", 3)], 0),
        ("no root", &["DDD"], &[], 1),
        ("never comparable", &["11c"; 4], &[], 1),
    ] {
        let findings = compare(rounds);
        assert_eq!((&kinds(&findings)[..], findings.unchecked.len()), (problems, unchecked_count), "{case}");
    }
}

/// A timeline. Each word is a letter for the event, and its age in seconds. Events with another member are about m3.
fn timeline(text: &str) -> Vec<TimelineEntry> {
    let entry = |word: &str| {
        let (letter, age_s) = word.split_at(1);
        let at_ms = -1000 * age_s.parse::<i64>().expect("a number");
        let events = match letter {
            "s" => vec![Event::Started(Box::default())],
            "x" => vec![Event::Stopped { failure: None }],
            "f" => vec![Event::Stopped { failure: Some("the disk is full".to_owned()) }],
            "d" => vec![Event::Disconnected { member: 3, why: String::new() }],
            "r" => vec![Event::Reconnected { member: 3 }],
            "q" => vec![Event::Silent { member: 3, ms: 800 }],
            "h" => vec![Event::Heard { member: 3, ms: 900 }],
            _ => {
                let reason = if letter == "e" { CampaignReason::Timeout } else { CampaignReason::Transfer };
                let votes = Vec::new();
                let before = Event::Leader { term: 1, leader: Some(2) };
                vec![before, Event::Campaign { term: 2, reason }, Event::Elected { term: 2, votes }]
            }
        };
        events.into_iter().map(move |event| TimelineEntry::new(at_ms, event))
    };
    text.split(' ').flat_map(entry).collect()
}

#[test]
fn series_of_faults_differ_from_maintenance() {
    for (case, of_m1, of_m3, expected) in [
        ("one rolling restart", "s9000 x60 s59 d30 r29", Some("s9000 x30 s29"), ""),
        ("three rolling restarts", "s9000", Some("s9000 x90 s89 x60 s59 x30 s29"), ""),
        ("two crashes", "s9000", Some("s9000 s20 s10"), ""),
        ("kills", "s9000", Some("s9000 s30 s20 s10"), "3 of its runs ended without a shutdown"),
        ("failures", "s9000", Some("s9000 f31 s30 f21 s20 f11 s10"), "last error was: the disk is full"),
        ("health checks", "s9000", Some("s99 x41 s40 x31 s30 x21 s20 x11 s10"), "m3 has restarted 4 times"),
        ("long pauses of Kubernetes", "s9000", Some("s9000 s880 s580 s280"), "m3 has restarted 3 times"),
        ("a loop that has ended", "s9000", Some("s9000 s330 s320 s310"), ""),
        ("a loop of yesterday", "s90000", Some("s90000 s80030 s80020 s80010 s5"), ""),
        ("down in a loop", "s9000 d50 r45 d40 r35 d30 r25 d20", None, "m3 comes and goes"),
        ("down once", "s60 d60 r59 d20", None, ""),
        ("down while the observer restarts", "s9000 x60 s59 d59 x40 s39 d39 x20 s19 d19", None, ""),
        ("a broken link", "s9000 q20", Some("s9000"), "m1 has received nothing from m3"),
        ("a repaired link", "s9000 q20 h10", Some("s9000"), ""),
        ("a member that has just returned", "s9000 q20", Some("s9000 s1"), ""),
        ("elections", "s9000 e40 e20", Some("s9000 e30 e10"), "has lost its leader 4 times"),
        ("transfers", "s9000 t40 t20", Some("s9000 t30 t10"), ""),
    ] {
        let responding = if of_m3.is_some() { 3 } else { 2 };
        let (overview, ..) = look(HEALTHY[..responding].iter().copied().map(witness).collect());
        let mut past = MembersPast::default();
        past.timelines.extend([(1, timeline(of_m1)), (2, timeline("s9000"))]);
        past.timelines.extend(of_m3.map(|text| (3, timeline(text))));
        let texts: Vec<String> = past.findings(&overview).problems.into_iter().map(|it| it.text).collect();
        assert_eq!(texts.len(), usize::from(!expected.is_empty()), "{case}: {texts:?}");
        assert!(texts.concat().contains(expected), "{case}: {texts:?}");
    }
}

#[test]
fn without_timelines_a_loop_is_proved_excluded_or_unknown() {
    for (case, uptimes_s, losses, term, expected) in [
        ("a new cluster", [5, 5, 5], 0, 2, (0, 0)),
        ("one restart", [9000, 9000, 5], 1, 9, (0, 0)),
        ("losses long ago", [9000, 9000, 2000], 9, 9, (0, 0)),
        ("a loop", [60, 60, 5], 6, 2, (1, 0)),
        ("losses at an unknown time", [9000, 9000, 5], 6, 2, (0, 1)),
        ("all members may restart", [5, 5, 5], 0, 9, (0, 3)),
    ] {
        let (overview, ..) = look([1, 2, 3].map(|id| witness(&format!("h{id} {id} 123 1 {term} 20"))).into());
        let counters = |(id, uptime_s): (u64, i64)| {
            let losses = if id == 3 { 0 } else { losses };
            let metrics = format!(
                "process_start_time_seconds {:e}\n\
                 etcd_network_disconnected_peers_total{{Local=\"{id}\",Remote=\"3\"}} {losses}\n",
                (10_000 - uptime_s) as f64
            );
            (id, Counters::parse(&metrics, 10_000_000).expect("it has the start"))
        };
        let past = MembersPast {
            counters: (1..).zip(uptimes_s).map(counters).collect(),
            missing: BTreeMap::from([1, 2, 3].map(|id| (id, TimelineLack::NotKept))),
            ..MembersPast::default()
        };
        let findings = past.findings(&overview);
        assert_eq!((findings.problems.len(), findings.unchecked.len()), expected, "{case}: {findings:?}");
    }
}

#[test]
fn watch_reports_a_cluster_that_has_lost_revisions() {
    for (newest, kind) in [(20, None), (21, Some("lost_revisions"))] {
        let (mut overview, _) = healthy();
        findings::check_revision(&mut overview, &mut { newest });
        assert_eq!(overview.problems.first().map(|problem| problem.kind), kind);
    }
}

#[test]
fn settings_differ_only_between_current_runs_that_record_them() {
    let start = |election_ms, learners_max: Option<&str>| {
        let mut run = Run { election_ms, ..Run::default() };
        run.settings.extend(learners_max.map(|count| ("max-learners".to_owned(), count.to_owned())));
        TimelineEntry::new(0, Event::Started(Box::new(run)))
    };
    let mut past = MembersPast::default();
    past.timelines.insert(1, vec![start(1000, Some("2")), start(1000, Some("1"))]);
    past.timelines.insert(2, vec![start(1000, None)]);
    past.timelines.insert(3, vec![start(500, Some("1"))]);

    let (overview, ..) = look(HEALTHY.map(witness).into());
    let [problem] = &settings::compare(&overview, &past).problems[..] else { panic!("one setting differs") };
    assert!(problem.text.contains("--election-timeout: 1000 on m1 and m2, 500 on m3."), "{}", problem.text);
}

#[test]
fn leader_with_a_slow_disk_should_hand_over() {
    let mut witnesses = HEALTHY.map(witness);
    let slow = Software::Holdfast(Box::new(MemberReport { slow_flush_ms: 400, ..MemberReport::default() }));
    witnesses[..2].iter_mut().for_each(|witness| witness.probe.software = slow.clone());

    let (overview, shown, _) = look(witnesses.into());
    let problems = findings::slow_disks(&overview, &shown);
    let advice: Vec<_> = problems.iter().map(|it| (it.member_id, it.text.contains("move-leader"))).collect();
    assert_eq!(advice, [(1, true), (2, false)]);
}

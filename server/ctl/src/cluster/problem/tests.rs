use holdfast_api::equality::Equality;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{
    CertificateEnd, MemberFault, MemberReport, Vacancy, WaitVerdict, member_fault, wait_verdict,
};

use crate::cluster::etcd_move::EtcdMove;
use crate::cluster::findings;
use crate::cluster::overview::Overview;
use crate::cluster::probe::{ClockOffset, Probe, ProbeError, Software};
use crate::output::{Lines, Printable as _, Style};
use crate::screen::WIDTH;

const NOW_S: i64 = 1_800_000_000;
const DAY_S: i64 = 86_400;

fn url(id: u64) -> String {
    format!("http://10.0.0.{id}:2379")
}

fn member(id: u64, name: &str) -> pb::Member {
    let client_ur_ls = if name.is_empty() { Vec::new() } else { vec![url(id)] };
    let peer_ur_ls = vec![format!("http://10.0.0.{id}:2380")];
    pb::Member { id, name: name.to_owned(), peer_ur_ls, client_ur_ls, is_learner: false }
}

/// A member that follows member 1 and has applied everything.
fn status(id: u64) -> pb::StatusResponse {
    let header = pb::ResponseHeader { cluster_id: 0xc1, member_id: id, revision: 7, raft_term: 3 };
    pb::StatusResponse {
        header: Some(header),
        version: "3.7.4".to_owned(),
        db_size: 20_480,
        db_size_quota: 2_147_483_648,
        leader: 1,
        raft_index: 90_000,
        raft_applied_index: 90_000,
        raft_term: 3,
        ..pb::StatusResponse::default()
    }
}

fn probe(id: u64, status: Result<pb::StatusResponse, String>) -> Probe {
    let status = status.map_err(|why| holdfast_client::ChannelError::Unreachable { why }.into());
    let clock = Some(ClockOffset { min_ms: -700, max_ms: 400 });
    Probe {
        endpoint: url(id),
        status,
        software: Software::Etcd,
        certificate_end_s: Some(NOW_S + 90 * DAY_S),
        clock,
    }
}

fn holdfast(report: MemberReport) -> Software {
    Software::Holdfast(Box::new(MemberReport { release: "0.2.0".to_owned(), state_version: 5, ..report }))
}

fn unreported() -> Software {
    Software::Unreported { release: "0.1.0".to_owned(), is_starting: false }
}

fn look(members: Vec<pb::Member>, probes: &[Probe]) -> Overview {
    let header = pb::ResponseHeader { cluster_id: 0xc1, ..pb::ResponseHeader::default() };
    Overview::new(NOW_S * 1000, &pb::MemberListResponse { header: Some(header), members }, probes)
}

fn screen(overview: &Overview) -> String {
    let mut out = Lines::new(Style::default());
    overview.simple(&mut out);
    let text = out.text();
    assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
    text
}

#[test]
fn a_healthy_cluster_needs_no_attention() {
    let mut learner = member(3, "m3");
    learner.is_learner = true;
    let overview =
        look(vec![member(1, "m1"), member(2, "m2"), learner], &[1, 2, 3].map(|id| probe(id, Ok(status(id)))));
    assert_eq!(
        screen(&overview),
        "Cluster c1 at 2027-01-15T08:00:00.000Z: 3 members, m1 leads, revision 7

MEMBER  ID  ROLE      VERSION  LAG   SIZE  QUOTA USED  CERTIFICATE  CLOCK
m1      1   leader    3.7.4      0  20 kB          0%      90 days     ok
m2      2   follower  3.7.4      0  20 kB          0%      90 days     ok
m3      3   learner   3.7.4      0  20 kB          0%      90 days     ok

Nothing needs attention.
"
    );
}

#[test]
fn each_problem_is_named_with_its_remedy() {
    let full = pb::StatusResponse {
        db_size: 1_900_000_000,
        errors: vec!["memberID:2  alarm:NOSPACE ".to_owned(), "the disk does not return".to_owned()],
        ..status(1)
    };
    let late = pb::StatusResponse { raft_applied_index: 80_000, ..status(2) };
    let mut late = probe(2, Ok(late));
    late.certificate_end_s = Some(NOW_S + 12 * DAY_S + 5);
    late.clock = Some(ClockOffset { min_ms: 72_900, max_ms: 74_000 });
    let silent = probe(3, Err("nothing listens there (connection refused)".to_owned()));
    let members = vec![member(1, "m1"), member(2, "m2"), member(3, "m3"), member(0xab, "")];
    assert_eq!(
        screen(&look(members, &[probe(1, Ok(full)), late, silent])),
        "Cluster c1 at 2027-01-15T08:00:00.000Z: 4 members, m1 leads, revision 7

MEMBER  ID  ROLE       VERSION    LAG    SIZE  QUOTA USED  CERTIFICATE  CLOCK
m1      1   leader     3.7.4        0  1.9 GB         88%      90 days     ok
m2      2   follower   3.7.4    10000   20 kB          0%      12 days   +73s
m3      3   no reply   -            -       -           -            -      -
-       ab  unstarted  -            -       -           -            -      -

Needs attention:
- m3 does not respond. http://10.0.0.3:2379: nothing listens there (connection refused).
- The member ab at http://10.0.0.171:2380 was added and has never started. Start it, or remove it
  with `member remove ab`.
- m2 has raised the alarm NOSPACE: its data has reached the quota, and the cluster accepts no writes
  that need space. Delete keys and compact old revisions (etcd then needs `defrag` too), or raise
  --quota-backend-bytes, and the memory limit if that is short. Then run `alarm disarm`.
- m1 reports: the disk does not return.
- m1 uses 88 % of its quota (1.9 GB of 2.1 GB). When it is full, writes fail. Delete keys and
  compact old revisions, then run `defrag`, or raise --quota-backend-bytes.
- m2 lags by 10000 entries of the log. Its disk or network is slower than the others', or it has
  just started.
- m2 has a certificate that expires in 12 days. Renew it.
- The clocks of m1 and m2 differ by at least 1m12s. Synchronize them.
"
    );
}

#[test]
fn space_that_a_compaction_has_freed_counts_only_in_etcd() {
    let problems = |software, db_size_in_use| {
        let status = pb::StatusResponse { db_size: 1_900_000_000, db_size_in_use, ..status(1) };
        let proxy = Probe { endpoint: "10.0.0.9:23790".to_owned(), ..probe(1, Ok(status.clone())) };
        look(vec![member(1, "m1")], &[proxy, Probe { software, ..probe(1, Ok(status)) }]).problems
    };
    assert_eq!(problems(unreported(), 20_480), []);
    assert!(problems(Software::Etcd, 20_480)[0].text.contains("then run `defrag`"));
    let full = &problems(unreported(), 1_800_000_000)[0].text;
    assert!(full.starts_with("m1 uses 83 % of its quota (1.8 GB of") && !full.contains("defrag"), "{full}");
}

#[test]
fn a_lost_majority_differs_from_a_member_that_is_cut_off() {
    let members = || vec![member(1, "m1"), member(2, "m2"), member(3, "m3")];
    let alone =
        |id| pb::StatusResponse { leader: 0, errors: vec!["etcdserver: no leader".to_owned()], ..status(id) };
    let gone = |id| probe(id, Err("gone".to_owned()));
    let kinds = |overview: &Overview| {
        overview.problems.iter().map(|problem| (problem.kind, problem.member_id)).collect::<Vec<_>>()
    };
    let lost = look(members(), &[probe(1, Ok(alone(1))), gone(2), gone(3)]);
    assert_eq!(kinds(&lost), [("no_leader", 0), ("no_reply", 2), ("no_reply", 3)]);
    assert!(lost.problems[0].text.contains("1 of 3 voting members respond, and 2 must"));
    let cut_off =
        look(members(), &[probe(1, Ok(status(1))), probe(2, Ok(status(2))), probe(3, Ok(alone(3)))]);
    assert_eq!(kinds(&cut_off), [("no_leader", 3)]);
}

#[test]
fn alarm_of_the_whole_cluster_blames_no_member() {
    for error in ["alarm:CORRUPT ", "memberID:0 alarm:CORRUPT"] {
        let status = pb::StatusResponse { errors: vec![error.to_owned()], ..status(1) };
        let text = &look(vec![member(1, "m1")], &[probe(1, Ok(status))]).problems[0].text;
        assert!(
            text.starts_with("The cluster has raised the alarm CORRUPT") && !text.contains("eplace"),
            "{text}"
        );
    }
}

#[test]
fn an_advertised_url_may_lead_to_another_member() {
    let mut second = member(2, "m2");
    second.client_ur_ls = vec![url(1)];
    let given = Probe { endpoint: "10.0.0.9:2379".to_owned(), ..probe(2, Ok(status(2))) };
    let members = vec![member(1, "m1"), second];
    let first = probe(1, Ok(status(1)));
    let wrong = look(members.clone(), std::slice::from_ref(&first));
    assert_eq!(
        wrong.problems[0].text,
        "m2 does not respond. http://10.0.0.1:2379: the member that responds there is m1."
    );
    assert_eq!(look(members, &[first, given]).problems, []);
}

#[test]
fn json_has_a_field_for_each_fact() {
    let mut silent = probe(2, Err("gone".to_owned()));
    silent.clock = None;
    let overview = look(vec![member(1, "m1"), member(2, "n\"2")], &[probe(1, Ok(status(1))), silent]);
    assert_eq!(
        overview.json(Style::default()).expect("it has JSON"),
        [
            r#"{"time":"2027-01-15T08:00:00.000Z","cluster_id":"c1","leader":"1","revision":7,"#,
            r#""members":[{"id":"1","name":"m1","client_urls":["http://10.0.0.1:2379"],"role":"leader","#,
            r#""is_learner":false,"#,
            r#""endpoint":"http://10.0.0.1:2379","version":"3.7.4","raft_index":90000,"lag":0,"#,
            r#""db_size":20480,"db_size_quota":2147483648,"quota_used":20480,"#,
            r#""certificate_days":90,"clock_offset_ms":[-700,400]},"#,
            r#"{"id":"2","name":"n\"2","client_urls":["http://10.0.0.2:2379"],"role":"no reply","#,
            r#""is_learner":false,"error":"http://10.0.0.2:2379: gone"}],"#,
            r#""problems":[{"kind":"no_reply","member_id":"2","#,
            r#""text":"n\\\"2 does not respond. http://10.0.0.2:2379: gone."}]}"#,
        ]
        .concat()
    );
}

#[test]
fn moving_cluster_shows_its_tolerance_and_the_next_step() {
    // The first member leads. E: etcd; H: Holdfast; ?: Holdfast before a comparison; !: with other data; -: down;
    // o: Holdfast without a report.
    for (programs, tolerated, next) in [
        ("EEH", (0, 1), "Now stop m2"),
        ("EHH", (1, 1), "Save a backup, stop m1"),
        ("EH-", (0, 0), "Repair"),
        ("EH?", (1, 1), "Wait until m3"),
        ("E~", (0, 0), "Save a backup, stop m1"),
        ("EHo", (1, 1), "Use the holdfastctl"),
        ("EEo", (0, 1), "Use the holdfastctl"),
        ("EE!", (0, 1), "Do not continue"),
        ("EEEEH", (1, 2), "Now stop m2"),
        ("EHHEE", (0, 2), "Now stop m4"),
        ("EHHHE", (1, 2), "Now stop m5"),
        ("EHHHH", (2, 2), "Save a backup"),
    ] {
        let probes = (1..).zip(programs.chars()).map(|(id, program)| {
            let equality = match program {
                '-' => return probe(id, Err("down".to_owned())),
                'E' => return probe(id, Ok(status(id))),
                'o' => return Probe { software: unreported(), ..probe(id, Ok(status(id))) },
                'H' => Equality::Equal { seconds: 60, writes: 7 },
                '~' => Equality::Deferred,
                '!' => Equality::Different,
                _ => Equality::Unknown,
            };
            let software =
                holdfast(MemberReport { etcd_equality: Some(equality.into()), ..MemberReport::default() });
            assert_eq!(software.equality(), Some(equality));
            Probe { software, ..probe(id, Ok(status(id))) }
        });
        let members = (1..=programs.len() as u64).map(|id| member(id, &format!("m{id}"))).collect();
        let overview = look(members, &probes.collect::<Vec<_>>());
        let etcd_move = EtcdMove::of(&overview).expect("a member follows etcd");
        assert_eq!(etcd_move.tolerated_failures(), tolerated, "{programs}");
        assert!(etcd_move.next_step().starts_with(next), "{programs}: {}", etcd_move.next_step());
    }
}

#[test]
fn kind_of_a_problem_does_not_depend_on_its_words() {
    let verdict = Some(WaitVerdict { kind: 0, reason: "a".to_owned(), next_step: "b".to_owned() });
    let fault = |kind| MemberReport {
        faults: vec![MemberFault { kind, text: "a; b".to_owned() }],
        ..Default::default()
    };
    for (kind, leader, software) in [
        ("waiting", 0, holdfast(MemberReport { verdict, ..MemberReport::default() })),
        ("history", 1, holdfast(fault(member_fault::Kind::RefusedMember.into()))),
        ("damage", 1, holdfast(fault(member_fault::Kind::DamagedLog.into()))),
        // A kind that only a later release knows.
        ("error", 1, holdfast(fault(99))),
        ("error", 1, unreported()),
    ] {
        let second = pb::StatusResponse { leader, errors: vec!["a; b".to_owned()], ..status(2) };
        let first = Probe { software: unreported(), ..probe(1, Ok(status(1))) };
        let probes = [first, Probe { software, ..probe(2, Ok(second)) }];

        let problems = look(vec![member(1, "m1"), member(2, "m2")], &probes).problems;
        assert_eq!(problems, [super::Problem { kind, member_id: 2, text: "m2 reports: a; b.".to_owned() }]);
    }
}

#[test]
fn host_without_a_member_is_shown_with_its_reason() {
    for (vacancy, kind) in [(Vacancy::BeingReplaced, "damage"), (Vacancy::NotAdmitted, "waiting")] {
        let vacant = Probe { status: Err(ProbeError::Vacant(vacancy)), ..probe(2, Ok(status(2))) };
        let problems =
            look(vec![member(1, "m1"), member(2, "m2")], &[probe(1, Ok(status(1))), vacant]).problems;
        assert_eq!((problems[0].kind, problems[0].text.contains(vacancy.text())), (kind, true));
    }
}

#[test]
fn member_in_doubt_does_not_count_for_the_majority() {
    let verdict = Some(WaitVerdict { kind: wait_verdict::Kind::Doubt.into(), ..WaitVerdict::default() });
    for (software, expected) in [
        (holdfast(MemberReport { verdict, ..MemberReport::default() }), "but only 1 can vote, and 2 must"),
        (unreported(), "some may be unable to vote"),
    ] {
        let leaderless = |id, errors| probe(id, Ok(pb::StatusResponse { leader: 0, errors, ..status(id) }));
        let in_doubt = Probe { software, ..leaderless(2, vec!["a doubt".to_owned()]) };
        let probes = [leaderless(1, vec![]), in_doubt, probe(3, Err("down".to_owned()))];

        let problems = look(vec![member(1, "m1"), member(2, "m2"), member(3, "m3")], &probes).problems;
        assert!(problems[0].text.contains(expected), "{problems:?}");
    }
}

#[test]
fn releases_are_told_apart_and_one_without_a_report_is_not_fully_checked() {
    let current = || holdfast(MemberReport::default());
    let probes = [(1, current()), (2, unreported()), (3, current())];
    let probes = probes.map(|(id, software)| Probe { software, ..probe(id, Ok(status(id))) });
    let overview = look(vec![member(1, "m1"), member(2, "m2"), member(3, "m3")], &probes);

    assert!(screen(&overview).contains("\nReleases: Holdfast 0.1.0 on m2; Holdfast 0.2.0 on m1, m3.\n"));
    let json = overview.json(Style::default()).expect("it has JSON");
    assert!(json.contains(r#""release":"0.2.0","state_version":5,"#), "{json}");
    assert!(json.contains(r#""release":"0.1.0","certificate_days""#), "{json}");

    let [unchecked] = &findings::unreported(&overview)[..] else { panic!("one member has no report") };
    assert!(unchecked.starts_with("m2 does not report its memory"), "{unchecked}");
}

#[test]
fn each_file_with_a_certificate_that_expires_soon_is_reported_once() {
    let days = [("--cert-file", 5), ("--peer-cert-file", -1), ("--trusted-ca-file", 90)];
    let ends =
        days.map(|(flag, days)| CertificateEnd { flag: flag.to_owned(), end_unix_s: NOW_S + days * DAY_S });
    let software = holdfast(MemberReport { certificates: ends.into(), ..MemberReport::default() });
    let found = Probe { software, certificate_end_s: Some(NOW_S + 5 * DAY_S), ..probe(1, Ok(status(1))) };

    let problems = look(vec![member(1, "m1")], &[found]).problems;
    let [client, peer] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!(client.text, "m1 has a certificate that expires in 5 days. Renew it.");
    assert!(peer.text.starts_with("m1 has a certificate in --peer-cert-file that has expired."));
}

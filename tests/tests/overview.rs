//! Commands of `holdfastctl` for the operation of a cluster that etcdctl does not have, and names of members.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use holdfast_report::skip;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::{all_programs, real_etcd};
use holdfast_tests::http;
use holdfast_tests::process::{Program, Server, built, run_ctl};
use holdfast_tests::wait::until;
use serde_json::Value;

static CTL: LazyLock<PathBuf> = LazyLock::new(|| built("holdfastctl"));

/// Runs a command against one member. Returns its exit code, its output with single spaces, and its errors.
fn run(server: &Server, words: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(&*CTL);
    command.arg(format!("--endpoints={}", server.endpoint())).args(words).stdin(Stdio::null());
    let output = command.output().expect("the tool was built");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let screen = text(&output.stdout);
    assert!(screen.starts_with('{') || screen.lines().all(|line| line.chars().count() <= 100), "{screen}");
    let words: Vec<&str> = screen.split_whitespace().collect();
    (output.status.code(), words.join(" "), text(&output.stderr))
}

fn json(server: &Server, words: &[&str]) -> Value {
    let (_, text, errors) = run(server, &[words, &["-w", "json"]].concat());
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{errors}"))
}

#[tokio::test]
async fn one_screen_names_a_lost_member_and_an_alarm() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &["--quota-backend-bytes=100000"]);
    cluster.leader().await;
    let (code, screen, errors) = run(&cluster.members[0], &["cluster"]);
    assert_eq!((code, errors.as_str()), (Some(0), ""), "{screen}");
    assert!(screen.contains(": 3 members, m") && screen.ends_with("Nothing needs attention."), "{screen}");
    let releases = format!("Releases: Holdfast {} on m1, m2, m3.", env!("CARGO_PKG_VERSION"));
    assert!(screen.contains(&releases), "{screen}");
    for _ in 0..2 {
        run_ctl(&CTL, &cluster.members[0], &["put", "big", &"x".repeat(60_000)]);
    }
    let lost = cluster.members[2].endpoint();
    cluster.members[2].kill();
    let cause = format!("m3 does not respond. {lost}: nothing listens there (connection refused).");
    let mut screen = String::new();
    until("the screen shows the alarm", async || {
        let (code, text, errors) = run(&cluster.members[0], &["cluster"]);
        assert_eq!((code, errors.as_str()), (Some(1), ""), "{text}");
        screen = text;
        screen.contains(" has raised the alarm NOSPACE: ") && screen.contains(" leads, ")
    })
    .await;
    assert!(screen.contains(&cause) && screen.contains("Then run `alarm disarm`."), "{screen}");
    let state = json(&cluster.members[0], &["cluster"]);
    let has = |kind: &str| {
        let problems = state["problems"].as_array().expect("a list");
        problems.iter().any(|problem| problem["kind"] == kind)
    };
    assert!(has("no_reply") && has("alarm"), "{state}");
    // The member list leads to the others when the only given endpoint is gone.
    let mut watch = Command::new(&*CTL);
    let given = cluster.members[0].endpoint();
    watch.args(["--endpoints", &given, "cluster", "--watch=1", "-w", "json"]).stdout(Stdio::piped());
    let mut watch = watch.spawn().expect("the tool was built");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut silent = || -> usize {
        let state = lines.next().expect("it runs until it is stopped").expect("text");
        let state: Value = serde_json::from_str(&state).expect("JSON");
        let members = state["members"].as_array().expect("a list");
        members.iter().filter(|member| member["role"] == "no reply").count()
    };
    assert_eq!((silent(), silent()), (1, 1));
    cluster.members[0].kill();
    until("the watch shows that two members are lost", async || silent() == 2).await;
    watch.kill().expect("the process is ours");
    watch.wait().expect("the process is ours");
}

/// Fills the quota of a server, and follows the advice of `cluster`.
async fn check_remedy_for_the_quota(program: Program) {
    let needs_defrag = matches!(program, Program::Etcd(_));
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &["--quota-backend-bytes=2000000"]);
    let warning = || json(&server, &["cluster"])["problems"][0]["text"].as_str().map(str::to_owned);
    while run_ctl(&CTL, &server, &["put", "big", &"x".repeat(100_000)]).0 {}
    until("the alarm is raised", async || warning().is_some_and(|text| text.contains("NOSPACE"))).await;
    assert!(run_ctl(&CTL, &server, &["alarm", "disarm"]).0);
    let advice = warning().expect("the quota is almost full");
    assert_eq!(advice.contains("`defrag`"), needs_defrag, "{advice}");
    let revision = json(&server, &["cluster"])["revision"].to_string();
    assert!(run_ctl(&CTL, &server, &["compact", "--physical", &revision]).0);
    if needs_defrag {
        assert!(warning().is_some_and(|text| text.contains("of its quota")));
        assert!(run_ctl(&CTL, &server, &["defrag"]).0);
    }
    assert_eq!(warning(), None);
}

#[tokio::test]
async fn warning_of_the_quota_ends_with_its_remedy() {
    for program in all_programs() {
        check_remedy_for_the_quota(program).await;
    }
}

#[tokio::test]
async fn members_are_selected_by_name() {
    let cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let target = format!("m{}", if cluster.leader().await == 0 { 2 } else { 1 });
    let moved = cluster.ctl_text(&["move-leader", &target]);
    assert!(moved.starts_with("Leadership transferred from "), "{moved}");
    let (code, _, error) = run(&cluster.members[0], &["member", "remove", "n3"]);
    assert_eq!(code, Some(128));
    assert!(
        error.ends_with("expecting ID in Hex: no member has the name \"n3\"; did you mean \"m3\"?\n"),
        "{error}"
    );
    // The removed member itself serves the request: others may tell it of its removal before it applies the entry.
    let mut removed = String::new();
    until("the membership changes", async || {
        let (is_done, text) = run_ctl(&CTL, &cluster.members[2], &["member", "remove", "m3"]);
        assert!(is_done || text.contains("unhealthy cluster"), "{text}");
        removed = text;
        is_done
    })
    .await;
    assert!(removed.starts_with("Member ") && removed.contains(" removed from cluster "), "{removed}");
    let (is_done, members) = run_ctl(&CTL, &cluster.members[0], &["member", "list"]);
    assert!(is_done && members.contains(", m2, ") && !members.contains(", m3, "), "{members}");
}

/// Checks `top` on a server of etcd's API. `has_clients`: whether the server reports its clients.
async fn check_top(server: &Server, has_clients: bool) {
    let run = |words: &[&str]| {
        let (is_done, text) = run_ctl(&CTL, server, words);
        assert!(is_done, "{words:?}: {text}");
        text
    };
    let lease = run(&["lease", "grant", "600"]).split(' ').nth(1).expect("an id").to_owned();
    run(&["lease", "grant", "600"]);
    for number in 0..30 {
        run(&["put", &format!("/jobs/{number}"), &"x".repeat(1000)]);
    }
    run(&["put", "/jobs/0", "", "--lease", &lease]);
    for _ in 0..20 {
        // Clients of the JSON API count too.
        let put = r#"{"key":"L2xlYWRlcg==","value":"bTE="}"#;
        assert_eq!(http::send(server.client_port, "POST", "/v3/kv/put", &[], put).await.status, 200);
    }
    let mut watch = Command::new(&*CTL);
    watch.args(["--endpoints", &server.endpoint(), "watch", "--prefix", "/jobs/", "--rev=2"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("the tool was built");
    let mut first = String::new();
    BufReader::new(watch.stdout.as_mut().expect("piped")).read_line(&mut first).expect("text");
    let top = json(server, &["top"]);
    watch.kill().expect("the process is ours");
    watch.wait().expect("the process is ours");
    assert_eq!((&top["total"]["keys"], &top["total"]["writes"]), (&31.into(), &51.into()), "{top}");
    assert_eq!(top["leases"], serde_json::json!({"count": 2, "without_keys": 1}));
    let rows = top["prefixes"].as_array().expect("a list");
    let row = |prefix: &str| {
        let row =
            rows.iter().find(|row| row["prefix"] == prefix).unwrap_or_else(|| panic!("{prefix}: {top}"));
        ["keys", "bytes", "writes", "leased_keys"].map(|field| row[field].as_u64().expect("a number"))
    };
    // In base64: `/leader` and `/jobs/`. A key of its own has the lease.
    assert_eq!(row("L2xlYWRlcg=="), [1, 9, 20, 0]);
    assert_eq!(row("L2pvYnMv")[..3], [29, 29_000 + 20 * 8 + 9 * 7, 29]);
    assert_eq!(top["watchers"], 1, "{top}");
    let client = &top["clients"][0];
    if has_clients {
        assert_eq!((&client["address"], &client["writes"]), (&"127.0.0.1".into(), &51.into()))
    } else {
        assert_eq!(top["clients_missing"][0]["reason"], "only holdfast reports them")
    }
}

#[tokio::test]
async fn top_names_prefixes_and_clients() {
    let scratch = [(); 2].map(|()| tempfile::tempdir().expect("a scratch directory"));
    check_top(&Server::start(Program::holdfast(), scratch[0].path(), &[]), true).await;
    match real_etcd() {
        Ok(etcd) => check_top(&Server::start(etcd, scratch[1].path(), &[]), false).await,
        Err(why) => skip(why),
    }
}

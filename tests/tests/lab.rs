//! `holdfast lab`: each fault as a client sees it, time that passes at once, and the exit code of a scenario.

mod leases;

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use holdfast_core::boundary::EventKind;
use holdfast_ctl::client::Config;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_scenarios::{Known, READY_SCENARIOS, ReadyScenario, parse_step};
use holdfast_tests::client::Client;
use holdfast_tests::foreign::{WITHIN, run};
use holdfast_tests::process::{built, shown_on_failure};
use holdfast_tests::watch_stream::WatchStream;
use rustix::process::{Pid, Signal, kill_process};
use tonic::Code;

/// The recipe for a lock.
#[path = "../../docs/recipes/rust/lock.rs"]
#[allow(dead_code, reason = "the recipe is a program")]
mod lock;

/// The program, which is built once.
static HOLDFAST: LazyLock<PathBuf> = LazyLock::new(|| built("holdfast"));

/// Arguments for a test that needs the first leader to stay, even if a busy machine delays its heartbeats.
const STABLE_LEADER: [&str; 3] = ["--", "--heartbeat-interval=500", "--election-timeout=20000"];

/// The limit for an event that must happen.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running lab, which ends when this value is dropped.
struct Lab {
    process: Child,
    /// The client URLs of the members n1, n2 and so on.
    endpoints: Vec<String>,
    control_url: String,
}

impl Lab {
    fn start(arguments: &[&str]) -> Lab {
        let mut command = Command::new(&*HOLDFAST);
        command.args(["lab", "start"]).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.stderr(shown_on_failure()).spawn().expect("the program was built");
        let mut lines = BufReader::new(process.stdout.take().expect("it is a pipe")).lines();
        let mut line = || lines.next().expect("the lab prints three lines").expect("it is text");
        assert!(line().contains("this is a lab"));
        let endpoints = value(&line(), "ETCDCTL_ENDPOINTS").split(',').map(str::to_owned).collect();
        Lab { process, endpoints, control_url: value(&line(), "HOLDFAST_LAB") }
    }

    /// Runs `holdfast lab do`.
    fn run(&self, words: &str) -> Output {
        let mut command = Command::new(&*HOLDFAST);
        command.args(["lab", "do", words]).env("HOLDFAST_LAB", &self.control_url);
        command.output().expect("the program was built")
    }

    /// Lets the lab do something that it can do. Returns what has happened.
    fn act(&self, words: &str) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("it is text")
    }

    /// A client of one member.
    fn client(&self, member: usize) -> Client {
        Client::new(&self.endpoints[member])
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.process.kill().expect("it is a child process");
        self.process.wait().expect("it is a child process");
    }
}

/// The value of a variable in a line such as `export NAME=VALUE`.
fn value(line: &str, name: &str) -> String {
    let value = line.strip_prefix("export ").and_then(|line| line.strip_prefix(name));
    value.and_then(|value| value.strip_prefix('=')).expect("it is a variable of the shell").to_owned()
}

/// The index of the member that a line such as `n2 leads` begins with.
fn member_in(line: &str) -> usize {
    line[1..2].parse::<usize>().expect("the line begins with the name of a member") - 1
}

/// Puts a key that is deleted when the lease ends.
async fn put_with_lease(client: &mut Client, key: &str, lease: i64) {
    let request = pb::PutRequest { key: key.to_owned().into(), lease, ..pb::PutRequest::default() };
    client.kv.put(request).await.expect("there is a leader");
}

async fn in_time<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(EVENT_TIMEOUT, event).await.expect("the event happens")
}

/// Whether the key exists.
async fn exists(client: &mut Client, key: &'static str) -> bool {
    client.get(key, 0).await.expect("there is a leader").is_some()
}

#[tokio::test]
async fn lease_of_an_hour_ends_at_once_while_watches_and_the_leader_stay() {
    let lab = Lab::start(&STABLE_LEADER);
    let mut client = lab.client(0);
    let lease = client.grant(3600).await.expect("there is a leader");
    put_with_lease(&mut client, "service", lease).await;
    let create = pb::WatchCreateRequest { key: "service".into(), ..pb::WatchCreateRequest::default() };
    let mut watch = WatchStream::open(&mut client, create).await.expect("there is a leader");
    assert!(watch.next().await.created);
    let before = client.maintenance.status(pb::StatusRequest {}).await.expect("it is running").into_inner();

    assert_eq!(lab.act("advance 1h"), "1h0m0s has passed\n");
    assert_eq!(watch.next().await.events[0].kind, EventKind::Delete);
    assert!(!exists(&mut client, "service").await);
    let after = client.maintenance.status(pb::StatusRequest {}).await.expect("it is running").into_inner();
    assert_eq!((after.leader, after.raft_term), (before.leader, before.raft_term), "there was no election");
}

#[tokio::test]
async fn lease_does_not_end_while_time_stands_still() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    lab.act("freeze");
    let lease = client.grant(1).await.expect("there is a leader");
    put_with_lease(&mut client, "service", lease).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(exists(&mut client, "service").await);
    lab.act("run");
    lab.act("advance 5s");
    assert!(!exists(&mut client, "service").await);
}

#[tokio::test]
async fn old_revisions_and_tokens_end_when_time_passes() {
    let lab = Lab::start(&["--members=1", "--", "--auto-compaction-retention=1h"]);
    let mut client = lab.client(0);
    for _ in 0..3 {
        client.put("a", "").await.expect("there is a leader");
    }
    assert!(client.get("a", 2).await.is_ok(), "nothing was compacted");
    lab.act("advance 3h");
    let compacted = client.get("a", 2).await.expect_err("the revision is older than an hour");
    assert_eq!(compacted.message(), "etcdserver: mvcc: required revision has been compacted");

    let mut auth = client.auth.clone();
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let user =
        pb::AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    auth.user_add(user).await.expect("there is no such user");
    let role = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    auth.user_grant_role(role).await.expect("the role exists");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a user root");
    let login =
        auth.authenticate(pb::AuthenticateRequest { name, password }).await.expect("it is the password");
    let with_token = Client { token: Some(login.into_inner().token), ..client };
    let list = || with_token.request(pb::AuthUserListRequest {});
    auth.user_list(list()).await.expect("the token is new");
    lab.act("advance 10m");
    let expired = auth.user_list(list()).await.expect_err("tokens are valid for five minutes");
    assert_eq!(expired.message(), "etcdserver: invalid auth token");
}

#[tokio::test]
async fn cluster_serves_clients_while_one_member_fails() {
    let lab = Lab::start(&[]);
    // Requests do not time out then, however long an election takes.
    lab.act("freeze");
    for fault in ["isolate leader", "pause leader", "kill leader"] {
        let leader = member_in(&lab.act(fault));
        let mut other = lab.client((leader + 1) % 3);
        let revision = in_time(other.put("a", "")).await.expect("two members are a quorum");
        lab.act("heal");
        if fault == "kill leader" {
            let error = lab.client(leader).put("a", "").await.expect_err("the member is not running");
            assert_eq!(error.code(), Code::Unavailable);
            lab.act(&format!("restart n{}", leader + 1));
        }
        let next = in_time(lab.client(leader).put("a", "")).await.expect("the member is back");
        assert!(next > revision, "{fault}: {next} follows {revision}");
    }
}

#[tokio::test]
async fn only_a_silent_death_costs_an_election_timeout() {
    let lab = Lab::start(&["--", "--heartbeat-interval=500", "--election-timeout=50000"]);
    lab.act("move leader n1");
    lab.act("kill n1");
    let put = tokio::time::timeout(Duration::from_secs(40), lab.client(1).put("a", "")).await;
    put.expect("no member waits for its timeout").expect("another member leads");
    for words in ["restart n1", "move leader n1", "crash leader down=until_started"] {
        lab.act(words);
    }
    let put = tokio::time::timeout(Duration::from_secs(1), lab.client(1).put("a", "")).await;
    assert!(put.is_err(), "{put:?}");
}

#[tokio::test]
async fn restarted_member_receives_writes_while_time_stands_still() {
    let lab = Lab::start(&STABLE_LEADER);
    for words in ["move leader n1", "freeze", "kill n2"] {
        lab.act(words);
    }
    lab.client(0).put("a", "").await.expect("two members are a quorum");
    lab.act("restart n2");
    lab.act("move leader n2");
    in_time(lab.client(0).put("a", "")).await.expect("n1 forwards it");
}

#[tokio::test]
async fn leadership_moves_to_the_chosen_member() {
    let lab = Lab::start(&STABLE_LEADER);
    let follower = member_in(&lab.act("move leader"));
    let status = lab.client(follower).maintenance.status(pb::StatusRequest {}).await;
    let status = status.expect("it is running").into_inner();
    assert_eq!(status.leader, status.header.expect("every response has a header").member_id);
}

#[tokio::test]
async fn requests_without_a_quorum_time_out_with_etcds_error() {
    let lab = Lab::start(&STABLE_LEADER);
    let mut client = lab.client(0);
    client.put("a", "").await.expect("there is a leader");
    // Only `advance` can end the request then.
    lab.act("freeze");
    lab.act("drop quorum");
    let waiting = tokio::spawn(async move { client.put("a", "").await });
    in_time(async {
        // Time that passes before the request has arrived does not count for it.
        while !waiting.is_finished() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            lab.act("advance 1m");
        }
    })
    .await;
    let error = waiting.await.expect("no panic").expect_err("there is no quorum");
    assert!(error.message().starts_with("etcdserver: request timed out"), "{error}");
    lab.act("heal");
    in_time(lab.client(0).put("a", "")).await.expect("there is a quorum again");
}

#[tokio::test]
async fn advance_waits_for_a_slow_cluster_to_revoke_expired_leases() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    let lease = client.grant(3600).await.expect("there is a leader");
    put_with_lease(&mut client, "service", lease).await;
    lab.act("slow disk n1 500ms");
    lab.act("advance 2h");
    let request = pb::RangeRequest { key: "service".into(), serializable: true, ..Default::default() };
    assert_eq!(client.kv.range(request).await.expect("it is running").into_inner().count, 0);
}

#[tokio::test]
async fn faults_of_disks_delay_writes() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    // The delayed writes must not time out.
    lab.act("freeze");
    lab.act("slow disk n1 300ms");
    let began = Instant::now();
    client.put("a", "").await.expect("there is a leader");
    assert!(began.elapsed() >= Duration::from_millis(300));
    lab.act("heal");
    lab.act("fill disk n1");
    let writing = client.put("b", "");
    tokio::time::timeout(Duration::from_millis(500), writing).await.expect_err("there is no space");
    assert!(exists(&mut client, "a").await, "reads need no space");
    lab.act("heal");
    client.put("c", "").await.expect("there is space");
}

#[tokio::test]
async fn write_happens_although_its_reply_is_lost() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    client.put("a", "").await.expect("there is a leader");
    lab.act("lose replies");
    let error = client.put("b", "").await.expect_err("the reply is lost");
    assert!([Code::Unavailable, Code::Unknown].contains(&error.code()), "{error}");
    assert!(exists(&mut client, "b").await, "the client connects again");
    let address = lab.endpoints[0].trim_start_matches("http://");
    let mut connection = TcpStream::connect(address).expect("the member is running");
    client.put("b", "").await.expect("the member has accepted the earlier connection");
    lab.act("close connections");
    let received = connection.read(&mut [0; 100]);
    assert!(!received.is_ok_and(|length| length > 0), "the connection is closed");
    let mut client = lab.client(0);
    lab.act("compact");
    let compacted = client.get("a", 2).await.expect_err("the revision was removed");
    assert_eq!(compacted.message(), "etcdserver: mvcc: required revision has been compacted");
    let lease = client.grant(60).await.expect("there is a leader");
    put_with_lease(&mut client, "c", lease).await;
    lab.act(&format!("revoke lease {lease:x}"));
    assert!(!exists(&mut client, "c").await);
}

#[tokio::test]
async fn saved_state_returns_with_its_leases() {
    let lab = Lab::start(&STABLE_LEADER);
    let mut client = lab.client(0);
    let lease = client.grant(60).await.expect("there is a leader");
    put_with_lease(&mut client, "leased", lease).await;
    client.put("kept", "").await.expect("there is a leader");
    assert_eq!(lab.act("save start"), "saved as start: 2 keys, 1 leases, 0 users\n");
    lab.act("advance 2m");
    client.put("new", "").await.expect("there is a leader");
    lab.act("load start");
    for (key, expected) in [("leased", true), ("kept", true), ("new", false)] {
        assert_eq!(exists(&mut client, key).await, expected, "{key}");
    }
    lab.act("advance 2m");
    assert!(!exists(&mut client, "leased").await, "the lease has ended again");
    lab.act("load empty");
    assert!(!exists(&mut client, "kept").await);
}

#[tokio::test]
async fn clusters_of_one_process_are_independent() {
    let lab = Lab::start(&["--members=1"]);
    let mut command = Command::new(&*HOLDFAST);
    command.args(["lab", "new", "--members=1"]).env("HOLDFAST_LAB", &lab.control_url);
    let printed = String::from_utf8(command.output().expect("it was built").stdout).expect("it is text");
    let (endpoints, control) = printed.split_once('\n').expect("two lines");
    let mut another = Client::new(&value(endpoints, "ETCDCTL_ENDPOINTS"));
    another.put("a", "").await.expect("there is a leader");
    let mut client = lab.client(0);
    assert!(!exists(&mut client, "a").await);
    let mut end = Command::new(&*HOLDFAST);
    end.args(["lab", "do", "end"]).env("HOLDFAST_LAB", value(control.trim_end(), "HOLDFAST_LAB"));
    assert!(end.output().expect("it was built").status.success());
    another.put("a", "").await.expect_err("the cluster has ended");
    client.put("a", "").await.expect("this cluster continues");
}

#[test]
fn mistakes_are_answered_with_what_was_meant() {
    let lab = Lab::start(&["--members=1"]);
    for (words, expected) in [
        ("isolat leader", "did you mean `isolate`?"),
        ("kill n7", "`n7` is not a member; there are n1, leader, follower"),
        ("kill 4", "there is no member 4; there are n1, leader, follower"),
        ("clock n1 1.5", "a lab cannot do this, but the simulator can: { clock = "),
        ("load strat", "there are empty"),
        ("drop quorum", "a single member has no links"),
        ("advance 1 hour", "write `advance DURATION`"),
    ] {
        let output = lab.run(words);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{words}: {text}");
    }
}

/// Runs `holdfast lab run ARGUMENTS -- /bin/sh -c SCRIPT` in a directory with the file `s.toml`. Returns the exit code
/// and the output.
fn run_scenario(file: impl AsRef<[u8]>, arguments: &str, script: &str) -> (i32, String) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    std::fs::write(scratch.path().join("s.toml"), file).expect("scratch is writable");
    let mut command = Command::new(&*HOLDFAST);
    command.args(["lab", "run"]).args(arguments.split(' ')).args(["--", "/bin/sh", "-c", script]);
    command.current_dir(scratch.path()).env("HOLDFAST", &*HOLDFAST).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let (ended, output) = run(command, &scratch.path().join("run"), WITHIN);
    (ended.and_then(|status| status.code()).unwrap_or_else(|| panic!("{ended:?}: {output}")), output)
}

#[track_caller]
fn assert_run((code, output): (i32, String), expected_code: i32, expected: &[&str]) {
    assert_eq!(code, expected_code, "{output}");
    for text in expected {
        assert!(output.contains(text), "no {text:?} in:\n{output}");
    }
}

#[test]
fn command_runs_with_a_cluster_and_its_exit_code_is_returned() {
    let script = format!("'{}' put a b && exit 7", built("holdfastctl").display());
    let steps = "step = [{ when = 'leader', as = 'a' }, { slow_disk = { member = 'a', sync = '1ms' } }]";
    // PowerShell saves the output of commands like this.
    let saved: Vec<u8> = format!("\u{feff}{steps}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let expected =
        ["OK\n", "n1 leads", "1 x KV/Put", "each write of n1 takes 1ms longer", "the scenario has ended"];
    assert_run(run_scenario(saved, "--members=1 s.toml", &script), 7, &expected);
}

#[test]
fn failed_step_fails_a_command_that_has_succeeded() {
    for (step, why) in [
        ("{ get = { to = 0, key = 'k' }, expect = { count = 1 } }", "but { count = 1 } was expected"),
        ("{ when = 'no_leader', within = '10ms' }", "\"no_leader\" within 10ms"),
        ("{ cut = { between = 0, and = 'rest' } }", "a single member has no links"),
    ] {
        let file = format!("nodes = 1\nstep = [\n{step},\n]");
        let expected = ["Error: s.toml:3: this step has failed", why];
        assert_run(run_scenario(&file, "--repeat s.toml", "sleep 0.1"), 125, &expected);
    }
}

#[test]
fn step_that_was_not_reached_fails_a_command_that_has_succeeded() {
    let file = "nodes = 1\nstep = [\n{ when = 'leader' },\n{ after = '1h', close_connections = 0 },\n]";
    let expected = ["Error: s.toml:4: the command ended before this step", "--repeat"];
    assert_run(run_scenario(file, "s.toml", "true"), 125, &expected);
    assert_run(run_scenario(file, "s.toml", "\"$HOLDFAST\" lab do end; true"), 125, &expected);
    assert_run(run_scenario(file, "--repeat s.toml", "exit 3"), 3, &["line 4: this step was not reached"]);
}

#[test]
fn checks_at_the_end_of_a_scenario_are_performed_after_the_command() {
    let file = "nodes = 1\nstep = [\n{ when = 'no_leader', within = '1s' },\n]";
    assert_run(run_scenario(file, "s.toml", "true"), 125, &["s.toml:3: this step has failed"]);
    let file = "nodes = 1\nstep = [{ get = { to = 0, key = 'k' }, expect = { count = 0 }, as = 'read' },
        { when = { answered = 'read' } }]";
    assert_run(run_scenario(file, "s.toml", "true"), 0, &["the scenario has ended"]);
}

#[test]
fn repetitions_at_the_end_of_a_scenario_need_not_be_reached() {
    let steps = "{ crash = { member = 0, down = '1h' } }, { repeat = { steps = 1, times = 1000 } }";
    let (code, output) = run_scenario(format!("nodes = 1\nstep = [{steps}]"), "s.toml", "true");
    assert_eq!((code, output.matches("n1 was killed").count()), (0, 1), "{output}");
}

#[test]
fn settings_of_a_scenario_reach_the_members() {
    let print = "echo \"members: $(IFS=,; set -- $ETCDCTL_ENDPOINTS; echo $#)\"";
    for (nodes, arguments, expected) in [
        ("5", "s.toml", "members: 5"),
        ("{ voters = 1 }", "--members=1 s.toml", "members: 1"),
        ("[1, 5]", "s.toml", "members: 3"),
    ] {
        let file = format!("nodes = {nodes}\nstep = [{{ when = 'leader' }}]");
        assert_run(run_scenario(file, arguments, print), 0, &[expected]);
    }
    let built_in = run_scenario("", "--members=1 closed_connections", &format!("{print}; exit 3"));
    assert_run(built_in, 3, &["members: 1"]);
    let file = "nodes = 1
        timing = { auto_compaction_retention = '1h', watch_progress = '1s', corrupt_check_time = '1h' }
        limits = { quota_bytes = 1000000, work_max = 1 }
        check = { hits = ['two_leaders'] }
        step = [
          { put = { to = 0, key = 'k' }, expect = { revision = 2 } },
          { put = { to = 0, key = 'k' }, expect = { revision = 3 } },
          { advance = '3h' },
          { get = { to = 0, key = 'k', revision = 2 }, expect = 'Compacted' },
          { put = { to = 0, key = 'k', value_bytes = 1100000 }, expect = 'NoSpace' },
        ]";
    let expected = ["s.toml:3: a lab ignores `work_max`", "s.toml:4: a lab ignores `check`"];
    assert_run(run_scenario(file, "--repeat s.toml", "sleep 0.1"), 0, &expected);
}

#[test]
fn what_a_lab_cannot_honour_is_refused_with_its_line() {
    let settings = [
        ("nodes = 5", "`nodes` conflicts with --members 3"),
        ("profile = 'lagging-members'", "random faults need the simulator"),
        ("fault = [{ kind = 'crash' }]", "random faults need the simulator"),
        ("timing = { heartbeat = '1m' }", "the election timeout exceeds 50s"),
    ];
    let steps = [
        ("wipe = { member = 0 }", "a lab cannot do this"),
        ("crash = { member = 0 }", "write how long the member is down"),
        ("when = { snapshot_at = 0 }", "only the simulator can wait"),
        ("get = { to = 0 }, by = 'anonymous'", "a lab sends requests only as root"),
        ("get = { to = 0 }, expect = { ttl = 1 }", "the response to this request has no `ttl`"),
    ];
    let settings = settings.map(|(line, why)| (format!("step = [{{ when = 'leader' }}]\n{line}"), why));
    let steps = steps.map(|(step, why)| (format!("step = [\n{{ {step} }}]"), why));
    for (file, why) in settings.into_iter().chain(steps) {
        assert_run(run_scenario(file, "--members=3 s.toml", "exit 3"), 1, &[&format!("s.toml:2: {why}")]);
    }
    assert_run(run_scenario("nodes = 7", "s.toml", "exit 3"), 1, &["s.toml:1: a lab has 1, 3 or 5 members"]);
    assert_run(run_scenario("", "s.toml", "exit 3"), 1, &["s.toml:1: the scenario has no steps"]);
}

#[test]
fn sigterm_reaches_the_command() {
    let mut command = Command::new(&*HOLDFAST);
    command.args(["lab", "run", "--members=1", "--", "/bin/sh", "-c", "echo started; exec sleep 60"]);
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it was built");
    let mut lines = BufReader::new(process.stdout.take().expect("it is a pipe")).lines();
    assert_eq!(lines.next().expect("the command prints a line").expect("it is text"), "started");
    kill_process(Pid::from_child(&process), Signal::TERM).expect("it is a child process");
    let output = process.wait_with_output().expect("it is a child process");
    let report = String::from_utf8(output.stderr).expect("it is text");
    assert_run(
        (output.status.code().expect("the lab catches the signal"), report),
        143,
        &["What has happened"],
    );
}

#[tokio::test]
async fn test_in_rust_learns_that_its_scenario_has_not_passed() {
    for (step, expected) in [
        ("get n1 key=k expect=Compacted", "but \"Compacted\" was expected"),
        ("after 1h kill n1", "this step was not reached"),
    ] {
        let lab = holdfast_server::lab::start(1).await.expect("ports are free");
        lab.start_scenario(vec![parse_step(step, &Known::named(["n1"])).expect("the step is valid")]);
        let error = lab.run("end").await.expect_err("the scenario has not passed");
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn test_in_rust_starts_a_cluster_in_its_own_process() {
    let lab = holdfast_server::lab::start(1).await.expect("ports are free");
    let config = Config::new(lab.endpoints().to_vec());
    let config = Config { dial_timeout: EVENT_TIMEOUT, connect_timeout: EVENT_TIMEOUT, ..config };
    let client = holdfast_ctl::client::Client::connect(config).await;
    let client = client.unwrap_or_else(|error| panic!("{error}"));
    let lock = lock::Lock::acquire(&client, b"name/").await.expect("the lock is free");
    assert!(lock.put("data", "in time".to_owned()).await.expect("the cluster responds"));
    assert_eq!(lab.run("advance 1h").await.as_deref(), Ok("1h0m0s has passed"));
    assert!(!lock.put("data", "too late".to_owned()).await.expect("the cluster responds"));
    lab.run("end").await.expect("it is running");
}

/// The steps of the scenarios that a lab contains have the same results as in the simulator, which runs them in
/// `sim/tests/scenarios.rs`.
#[test]
fn ready_scenarios_have_the_same_outcome_as_in_the_simulator() {
    // They mostly wait, but the heartbeats of all clusters together would occupy a processor.
    let queue = Mutex::new(READY_SCENARIOS.iter());
    let next = || queue.lock().expect("no thread panics while it holds the lock").next();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while let Some(ReadyScenario { name, .. }) = next() {
                    let (code, output) = run_scenario("", &format!("--repeat {name}"), "sleep 0.2");
                    assert!(code == 0 && output.contains("the scenario has ended"), "{name}: {output}");
                }
            });
        }
    });
}

#[tokio::test]
async fn reset_undoes_all_faults_and_a_full_quota() {
    let lab = Lab::start(&[&STABLE_LEADER[..], &["--quota-backend-bytes=1000000"]].concat());
    let mut client = lab.client(0);
    let lease = client.grant(3600).await.expect("there is a leader");
    put_with_lease(&mut client, "lock", lease).await;
    while client.put("large", vec![0; 200_000]).await.is_ok() {}
    for fault in ["freeze", "lose replies 5", "fill disk n1", "drop quorum", "pause n2", "kill n3"] {
        lab.act(fault);
    }
    lab.act("reset");
    assert_eq!(lab.act("save now"), "saved as now: 0 keys, 0 leases, 0 users\n");
    for member in 0..3 {
        let mut client = lab.client(member);
        assert!(!exists(&mut client, "lock").await);
        client.put("large", vec![0; 200_000]).await.expect("the member serves, and has space");
    }
}

#[tokio::test]
async fn control_port_refuses_web_pages() {
    let lab = Lab::start(&["--members=1"]);
    let port = lab.control_url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("it has a port");
    for (header, status) in
        [(("host", "localhost"), 200), (("host", "rebound.invalid"), 403), (("origin", "null"), 403)]
    {
        assert_eq!(
            holdfast_tests::http::send(port, "GET", "/", &[header], "").await.status,
            status,
            "{header:?}"
        );
    }
}

#[test]
fn run_passes_flags_to_the_members_and_explains_the_incident() {
    let page = tempfile::NamedTempFile::new().expect("a scratch file");
    let script = "$HOLDFAST lab do kill leader && $HOLDFAST lab do compact; exit 3";
    assert_run(
        run_scenario(
            "",
            &format!("--incident={} --server-flags=--election-timeout=2050", page.path().display()),
            script,
        ),
        3,
        &[],
    );
    let text = std::fs::read_to_string(page).expect("the lab has written it");
    assert!(text.contains("Why did we lose the leader?") && text.contains("election-timeout=2050"), "{text}");
    assert_run(run_scenario("", "--incident=missing/page.html", "exit 0"), 1, &["write missing/page.html"]);
}

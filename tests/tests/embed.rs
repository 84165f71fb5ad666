//! Members that run inside the process of the test.

mod example;

use std::path::Path;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::embed::{Error, Member};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{STEADY, status};
use holdfast_tests::process::{free_port, http_get};
use holdfast_tests::wait::{WITHIN, until};

fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

fn flags(data_dir: &Path, client_url: &str, peer_url: &str) -> Vec<String> {
    vec![
        "--name=m0".to_owned(),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
    ]
}

fn start_ready(flags: &[String]) -> Member {
    let member = Member::start(flags).expect("the flags are valid");
    member.wait_until_ready(WITHIN).expect("it starts");
    member
}

/// The flags of each member of a new cluster.
fn cluster_flags(directory: &Path, size: usize) -> Vec<Vec<String>> {
    let peer_urls: Vec<String> = (0..size).map(|_| free_url()).collect();
    let members: Vec<String> = peer_urls.iter().enumerate().map(|(m, url)| format!("m{m}={url}")).collect();

    let flags_of = |m: usize| {
        let mut flags = flags(&directory.join(format!("m{m}")), &free_url(), &peer_urls[m]);
        flags.extend([format!("--name=m{m}"), format!("--initial-cluster={}", members.join(","))]);
        flags.extend(STEADY.iter().map(ToString::to_string));
        flags
    };
    (0..size).map(flags_of).collect()
}

fn start_cluster(directory: &Path, size: usize) -> Vec<Member> {
    let start = |flags| Member::start(flags).expect("the flags are valid");
    let members: Vec<Member> = cluster_flags(directory, size).into_iter().map(start).collect();
    for member in &members {
        member.wait_until_ready(WITHIN).expect("the cluster elects a leader");
    }
    members
}

#[test]
fn example_of_the_manual_runs() {
    let (_, code) = include_str!("embed/example.rs").split_once("\n\n").expect("it begins with a comment");
    assert!(include_str!("../../docs/use/library.md").contains(code), "the page shows another example");

    let directory = tempfile::tempdir().expect("a temporary directory");
    example::run_member(&directory.path().display().to_string()).expect("it starts and stops");
}

#[tokio::test]
async fn stopped_member_starts_again_at_once_with_its_ports_and_data() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = free_url();
    let flags = flags(directory.path(), &url, &free_url());

    for run in 0..5 {
        let member = start_ready(&flags);
        let revision = Client::new(&url).put("key", "value").await.expect("it serves");
        assert_eq!(revision, 2 + run);
        if run % 2 == 0 {
            member.stop().expect("it has not failed");
        }
    }
}

#[tokio::test]
async fn chosen_ports_are_returned_and_in_the_list_of_members() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut flags = flags(directory.path(), "http://127.0.0.1:0", &free_url());
    flags.push("--listen-metrics-urls=http://127.0.0.1:0".to_owned());
    let member = start_ready(&flags);

    let (_, port) = member.metrics_urls()[0].rsplit_once(':').expect("the URL has a port");
    assert!(http_get(port.parse().expect("it is a number"), "/metrics").is_some());

    let mut client = Client::new(&member.client_urls()[0]);
    let listed = client.cluster.member_list(pb::MemberListRequest::default()).await.expect("it serves");
    assert_eq!(listed.into_inner().members[0].client_ur_ls, member.client_urls());
}

#[tokio::test]
async fn leader_hands_over_when_it_is_stopped() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut members = start_cluster(directory.path(), 2);
    let first = status(&members[0].client_urls()[0]).await.expect("it serves");
    let is_first_leader = first.header.is_some_and(|header| header.member_id == first.leader);
    let leader = members.remove(if is_first_leader { 0 } else { 1 });
    let follower = &members[0];
    let changes_before = leader_changes(follower);

    leader.stop().expect("it has not failed");

    // Alone, the follower can win no election, so only a transfer gives it a new leader.
    until("the leader has changed", async || leader_changes(follower) > changes_before).await;
}

fn leader_changes(member: &Member) -> u64 {
    let (_, port) = member.client_urls()[0].rsplit_once(':').expect("the URL has a port");
    let page = http_get(port.parse().expect("a port"), "/metrics").expect("it serves its metrics");
    let count = page.lines().find_map(|line| line.strip_prefix("etcd_server_leader_changes_seen_total "));
    count.expect("etcd has this metric").parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_ends_without_ending_the_process() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut members = start_cluster(directory.path(), 3);
    let removed = members.pop().expect("there are three");
    let status = status(&removed.client_urls()[0]).await.expect("it serves");
    let id = status.header.expect("every response has a header").member_id;
    assert!(removed.wait_until_ended(Duration::ZERO).is_none());

    let mut client = Client::new(&members[0].client_urls()[0]);
    until("the member is removed", async || {
        let result = client.cluster.member_remove(pb::MemberRemoveRequest { id }).await;
        // As in etcd, the members must have been connected for five seconds.
        result.map_err(|error| assert_eq!(error.message(), "etcdserver: unhealthy cluster")).is_ok()
    })
    .await;

    assert!(matches!(removed.wait_until_ended(WITHIN), Some(Error::Removed)));
    assert!(matches!(removed.stop(), Err(Error::Removed)));
}

#[test]
fn member_without_a_majority_is_not_ready_and_can_be_stopped() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let flags = cluster_flags(directory.path(), 3).remove(0);

    for _ in 0..2 {
        let member = Member::start(&flags).expect("its ports are free");
        assert!(matches!(member.wait_until_ready(Duration::from_millis(500)), Err(Error::NotReady(_))));
        member.stop().expect("it has not failed");
    }
}

#[test]
fn port_or_directory_of_another_member_is_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = free_url();
    let _first = start_ready(&flags(directory.path(), &url, &free_url()));

    let error = Member::start(flags(directory.path(), &url, &free_url())).expect_err("the port is in use");
    assert!(error.to_string().contains("address already in use"), "{error}");

    let second =
        Member::start(flags(directory.path(), &free_url(), &free_url())).expect("its ports are free");
    let error = second.wait_until_ready(WITHIN).expect_err("the directory is locked");
    assert!(matches!(error, Error::Failed(_)), "{error}");
}

#[test]
fn wrong_flags_and_those_for_the_whole_process_are_refused() {
    for (flag, part) in [
        ("--no-such-flag", "flag provided but not defined"),
        ("--version", "start no member"),
        ("--memory-mlock", "--memory-mlock"),
        ("--log-level=debug", "tracing"),
    ] {
        let Err(Error::Flags(problems)) = Member::start([flag]) else { panic!("{flag} is not refused") };
        assert!(problems[0].contains(part), "{flag}: {problems:?}");
    }
}

/// Whether the test with this name is the only one in its process. If not, this runs it again in a process of its own.
fn is_alone(name: &str) -> bool {
    const IS_ALONE: &str = "HOLDFAST_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_some() {
        return true;
    }

    let mut command = std::process::Command::new(std::env::current_exe().expect("it has a path"));
    let output =
        command.args(["--exact", &format!("embed::{name}")]).env(IS_ALONE, "1").output().expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("test result: ok. 1 passed"), "{text}");
    false
}

#[tokio::test]
async fn data_stays_in_its_directory_when_the_working_directory_changes() {
    if !is_alone("data_stays_in_its_directory_when_the_working_directory_changes") {
        return;
    }
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let url = free_url();
    let flags = flags(Path::new("data"), &url, &free_url());
    std::env::set_current_dir(first.path()).expect("it exists");
    let member = start_ready(&flags);

    // These values need a second segment of the log.
    std::env::set_current_dir(second.path()).expect("it exists");
    let mut revision = 0;
    for _ in 0..7 {
        revision = Client::new(&url).put("key", vec![0; 1 << 20]).await.expect("it serves");
    }
    member.stop().expect("it has not failed");

    std::env::set_current_dir(first.path()).expect("it exists");
    let _member = start_ready(&flags);
    let found = Client::new(&url).get("key", 0).await.expect("it serves");
    assert_eq!(found.map(|(_, mod_revision)| mod_revision), Some(revision));
}

/// Whether the thread with this name blocks SIGPIPE.
#[cfg(target_os = "linux")]
fn blocks_sigpipe(name: &str) -> bool {
    const SIGPIPE_BIT: u64 = 1 << 12;

    let threads = std::fs::read_dir("/proc/self/task").expect("Linux has it").flatten();
    let mut statuses =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    let status = statuses.find(|status| status.starts_with(&format!("Name:\t{name}\n"))).expect("it runs");
    let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:\t")).expect("it has this line");
    u64::from_str_radix(mask, 16).expect("it is hexadecimal") & SIGPIPE_BIT != 0
}

#[cfg(target_os = "linux")]
#[test]
fn member_leaves_signals_alone_and_no_socket_behind() {
    if !is_alone("member_leaves_signals_alone_and_no_socket_behind") {
        return;
    }

    let caught_signals = || {
        let status = std::fs::read_to_string("/proc/self/status").expect("Linux has it");
        status.lines().find(|line| line.starts_with("SigCgt:")).expect("it has this line").to_owned()
    };
    let sockets = || {
        let files = std::fs::read_dir("/proc/self/fd").expect("Linux has it").flatten();
        let targets = files.filter_map(|file| std::fs::read_link(file.path()).ok());
        targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
    };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let flags = flags(directory.path(), "http://127.0.0.1:0", "http://127.0.0.1:0");
    let signals_before = caught_signals();

    let member = start_ready(&flags);
    assert_eq!(caught_signals(), signals_before);
    assert!(blocks_sigpipe("peers"));
    member.stop().expect("it has not failed");

    // The first runtime of tokio creates a pair of sockets for the whole process.
    let sockets_after_first_run = sockets();
    start_ready(&flags).stop().expect("it has not failed");
    assert_eq!(sockets(), sockets_after_first_run);
}

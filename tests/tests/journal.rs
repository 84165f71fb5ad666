//! The local journal: times of past revisions, and requests, which a member stores in addition to its data. Losing it
//! must affect nothing else.

use std::path::Path;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb::CompactionRequest;
use holdfast_report::skip;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::process::{Program, Server, Signal, built, ctl_command, http_get, run_ctl};
use holdfast_tests::wait::{block_until, until_logged};

fn describe(ctl: &Path, server: &Server, args: &[&str]) -> String {
    let (is_done, text) = run_ctl(ctl, server, args);
    assert!(is_done, "{args:?}: {text}");
    text
}

/// The current time in RFC 3339.
fn now() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

#[test]
fn keys_are_read_at_an_earlier_time() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let ctl = built("holdfastctl");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    describe(&ctl, &server, &["put", "k", "one"]);
    block_until("the journal contains the first value", || {
        run_ctl(&ctl, &server, &["get", "k", "--at", &now()]).1 == "k\none\n"
    });
    let then = now();
    std::thread::sleep(Duration::from_millis(300));
    describe(&ctl, &server, &["put", "k", "two"]);
    block_until("the journal contains the second value", || {
        run_ctl(&ctl, &server, &["get", "k", "--at", &now()]).1 == "k\ntwo\n"
    });
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &then]), "k\none\n");
    let early = run_ctl(&ctl, &server, &["get", "k", "--at=-1000h"]).1;
    assert!(early.contains("does not go back to") && early.contains("it begins at"), "{early}");
    // A time that the journal has reported is in its file, and survives a crash.
    server.kill();
    server.spawn();
    server.wait_ready();
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &then]), "k\none\n");
    // Administrative requests are recorded too.
    describe(&ctl, &server, &["compaction", "3"]);
    block_until("the journal contains the compaction", || {
        describe(&ctl, &server, &["journal"]).contains(", Compact, ")
    });
    let compacted = run_ctl(&ctl, &server, &["get", "k", "--at", &then]).1;
    assert!(
        compacted.contains("required revision has been compacted") && compacted.contains("revision 2"),
        "{compacted}"
    );
    // After damage, the journal loses its contents, and the data is not affected.
    server.kill();
    let journal = server.directory().join("member/journal");
    for file in std::fs::read_dir(&journal).expect("it exists") {
        let path = file.expect("it exists").path();
        if path.is_file() {
            std::fs::write(&path, vec![0x5a; 100_000]).expect("the file is writable");
        }
    }
    server.spawn();
    server.wait_ready();
    assert_eq!(describe(&ctl, &server, &["get", "k"]), "k\ntwo\n");
    let lost = run_ctl(&ctl, &server, &["get", "k", "--at", &then]).1;
    assert!(lost.contains("does not go back to") || lost.contains("is empty"), "{lost}");
    assert!(server.log().contains("the journal is damaged and is created again"));
    block_until("the new journal is written", || {
        run_ctl(&ctl, &server, &["get", "k", "--at", &now()]).1 == "k\ntwo\n"
    });
    server.kill();
    server.set_flags(&["--local-journal=false"]);
    std::fs::remove_dir_all(&journal).expect("the file is writable");
    server.spawn();
    server.wait_ready();
    let off = run_ctl(&ctl, &server, &["get", "k", "--at=-1s"]).1;
    assert!(off.contains("this member has no journal"), "{off}");
    assert!(!journal.exists());
}

#[tokio::test]
async fn member_that_was_paused_gives_no_old_value_for_that_time() {
    let ctl = built("holdfastctl");
    let cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    let paused = &cluster.members[(leader + 1) % 3];
    let leader = &cluster.members[leader];
    let get_at = |time: &str| run_ctl(&ctl, paused, &["get", "k", "--at", time]).1;

    describe(&ctl, leader, &["put", "k", "before"]);
    block_until("the journal contains the first value", || get_at(&now()) == "k\nbefore\n");

    paused.signal(Signal::STOP);
    describe(&ctl, leader, &["put", "k", "during"]);
    // A shorter pause counts as lag.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let during = now();
    paused.signal(Signal::CONT);

    let at_once = get_at(&during);
    assert!(at_once.contains("was cut off"), "{at_once}");
    block_until("the journal continues", || get_at(&now()) == "k\nduring\n");
    let later = get_at(&during);
    assert!(later.contains("was cut off"), "{later}");
}

#[test]
fn journal_contains_its_member_and_the_callers() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let ctl = built("holdfastctl");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--bcrypt-cost=4"]);
    describe(&ctl, &server, &["user", "add", "root:pw"]);
    describe(&ctl, &server, &["user", "grant-role", "root", "root"]);
    describe(&ctl, &server, &["auth", "enable"]);
    describe(&ctl, &server, &["--user=root:pw", "role", "add", "r"]);
    // This request invalidates the token that it is sent with.
    describe(&ctl, &server, &["--user=root:pw", "auth", "disable"]);
    let mut journal = String::new();
    block_until("the last change is recorded", || {
        journal = describe(&ctl, &server, &["journal"]);
        journal.contains(", AuthDisable, ")
    });
    for (request, sender) in
        [("UserAdd", "no user"), ("RoleAdd", "user \"root\""), ("AuthDisable", "user \"root\"")]
    {
        let line = journal.lines().find(|line| line.contains(&format!(", {request}, ")));
        let line = line.unwrap_or_else(|| panic!("no {request} in {journal}"));
        assert!(line.contains(&format!(", ok, {sender}, 127.0.0.1:")), "{line}");
        assert!(line.contains(", member default ("), "{line}");
    }
}

#[tokio::test]
async fn refused_requests_do_not_displace_actions_and_their_loss_is_reported() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let ctl = built("holdfastctl");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--bcrypt-cost=4"]);
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        describe(&ctl, &server, &line.split(' ').collect::<Vec<_>>());
    }
    assert!(!describe(&ctl, &server, &["--user=root:pw", "journal"]).contains("truncated"));
    let mut anonymous = Client::new(&server.endpoint());
    for _ in 0..1100 {
        let refused = anonymous.kv.compact(CompactionRequest::default()).await.expect_err("it needs root");
        assert_eq!(refused.message(), "etcdserver: user name is empty");
    }
    let mut journal = String::new();
    block_until("the loss is reported", || {
        journal = describe(&ctl, &server, &["--user=root:pw", "journal"]);
        journal.contains("the list is truncated: there were too many refused requests")
    });
    assert!(journal.contains(", UserAdd, ") && journal.contains(", AuthEnable, "), "{journal}");
    let json = describe(&ctl, &server, &["--user=root:pw", "journal", "-w", "json"]);
    assert!(json.contains(r#""gaps":[{"kind":"refused","until":"#), "{json}");
}

/// A change whose client disconnects is applied as soon as there is a quorum again.
#[tokio::test]
async fn abandoned_action_is_recorded_and_can_be_read_without_a_quorum() {
    let ctl = built("holdfastctl");
    let mut cluster = ProcessCluster::start(Program::holdfast(), 2, &[]);
    // Until then, the pending proposal could be the member's own.
    until_logged(&cluster.members[0], &["updated the version of the cluster's state"]).await;
    cluster.members[1].kill();
    let survivor = &cluster.members[0];
    let mut client = ctl_command(&ctl, &survivor.endpoint());
    let mut client = client.args(["role", "add", "hidden"]).spawn().expect("the tool was built");
    block_until("the request has arrived", || {
        let metrics = http_get(survivor.client_port, "/metrics").expect("it serves");
        metrics.contains("\netcd_server_proposals_pending 1\n")
    });
    client.kill().expect("it is a child process");
    client.wait().expect("it is a child process");
    block_until("the request is recorded", || describe(&ctl, survivor, &["journal"]).contains(", RoleAdd, "));
}

/// Queries of the past that work with any server of etcd's API.
fn check_the_past(server: &Server) {
    let ctl = built("holdfastctl");
    for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1")] {
        describe(&ctl, server, &["put", key, value]);
    }
    describe(&ctl, server, &["del", "b"]);
    describe(&ctl, server, &["put", "d", "1"]);
    assert_eq!(describe(&ctl, server, &["history", "a"]), "2 PUT \"a\" \"1\"\n4 PUT \"a\" \"2\"\n");
    assert_eq!(describe(&ctl, server, &["history", "b"]), "3 PUT \"b\" \"1\"\n6 DELETE \"b\"\n");
    assert_eq!(
        describe(&ctl, server, &["history", "a", "d", "--limit=2"]),
        "5 PUT \"c\" \"1\"\n6 DELETE \"b\"\n"
    );
    assert_eq!(describe(&ctl, server, &["history", "nope"]), "");
    assert_eq!(
        describe(&ctl, server, &["diff", "3", "7"]),
        "~ \"a\" \"1\" -> \"2\"\n- \"b\" \"1\"\n+ \"c\" \"1\"\n+ \"d\" \"1\"\n"
    );
    assert_eq!(describe(&ctl, server, &["diff", "7", "3", "b", "--prefix"]), "+ \"b\" \"1\"\n");
    let json = describe(&ctl, server, &["diff", "6", "7", "-w", "json"]);
    assert!(
        json.ends_with(
            "\"changes\":[{\"after\":{\"key\":\"ZA==\",\"create_revision\":7,\"mod_revision\":7,\
         \"version\":1,\"value\":\"MQ==\"}}]}\n"
        ),
        "{json}"
    );
    let table = describe(&ctl, server, &["history", "b", "-w", "table"]);
    assert!(table.contains("│        3 │    PUT │ \"b\" │       1 │   \"1\" │"), "{table}");
    describe(&ctl, server, &["compaction", "5"]);
    assert_eq!(
        describe(&ctl, server, &["history", "a", "z"]),
        "3 PUT \"b\" \"1\"\n4 PUT \"a\" \"2\"\n5 PUT \"c\" \"1\"\n6 DELETE \"b\"\n7 PUT \"d\" \"1\"\n\
         what came before revision 5 is compacted\n"
    );
    let compacted = run_ctl(&ctl, server, &["diff", "3", "7"]);
    assert!(!compacted.0 && compacted.1.contains("required revision has been compacted"), "{}", compacted.1);
}

#[test]
fn history_and_diff_work_with_any_server() {
    let scratch = [(); 2].map(|()| tempfile::tempdir().expect("a scratch directory"));
    check_the_past(&Server::start(Program::holdfast(), scratch[0].path(), &[]));
    match real_etcd() {
        Ok(etcd) => {
            let server = Server::start(etcd, scratch[1].path(), &[]);
            check_the_past(&server);
            let (is_done, text) = run_ctl(&built("holdfastctl"), &server, &["get", "a", "--at=-1s"]);
            assert!(!is_done && text.contains("does not remember when its revisions were"), "{text}");
        }
        Err(why) => skip(why),
    }
}

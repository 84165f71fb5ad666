//! The local journal: times of past revisions, and requests, which a member stores in addition to its data. Losing it
//! must affect nothing else.

use std::path::Path;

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
    let then = now();
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &then]), "k\none\n");
    describe(&ctl, &server, &["put", "k", "two"]);
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &now()]), "k\ntwo\n");
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &then]), "k\none\n");
    let early = run_ctl(&ctl, &server, &["get", "k", "--at=-1000h"]).1;
    assert!(early.contains("does not go back to") && early.contains("it begins at"), "{early}");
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
    assert!(compacted.contains("required revision has been compacted"), "{compacted}");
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
    block_until("the new journal is read", || run_ctl(&ctl, &server, &["journal"]).0);
    assert!(server.log().contains("the journal is damaged and is created again"));
    assert!(!describe(&ctl, &server, &["journal"]).contains(", Compact, "));
    // The times are in the log, so they need no journal.
    server.kill();
    server.set_flags(&["--local-journal=false"]);
    std::fs::remove_dir_all(&journal).expect("the file is writable");
    server.spawn();
    server.wait_ready();
    assert_eq!(describe(&ctl, &server, &["get", "k", "--at", &now()]), "k\ntwo\n");
    let off = run_ctl(&ctl, &server, &["journal"]).1;
    assert!(off.contains("this member has no journal"), "{off}");
    assert!(!journal.exists());
}

#[tokio::test]
async fn member_that_was_paused_knows_the_values_of_that_time() {
    let ctl = built("holdfastctl");
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    let [paused, other] = [1, 2].map(|distance| (leader + distance) % 3);
    let get_at =
        |member: &Server, time: &str| run_ctl(&ctl, member, &["get", "k", "--consistency=s", "--at", time]).1;

    cluster.members[paused].signal(Signal::STOP);
    describe(&ctl, &cluster.members[leader], &["put", "k", "during"]);
    let during = now();
    assert_eq!(get_at(&cluster.members[leader], &during), "k\nduring\n");
    describe(&ctl, &cluster.members[leader], &["put", "k", "after"]);
    cluster.members[paused].signal(Signal::CONT);
    assert_eq!(get_at(&cluster.members[paused], &during), "k\nduring\n");

    // Alone, it cannot know whether the others have gone on.
    cluster.members[leader].kill();
    cluster.members[other].kill();
    assert_eq!(get_at(&cluster.members[paused], &during), "k\nduring\n");
    let refusal = get_at(&cluster.members[paused], &now());
    assert!(refusal.contains("log") && refusal.contains("ends at"), "{refusal}");
}

#[test]
fn addresses_are_stored_nowhere_if_they_are_turned_off() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let ctl = built("holdfastctl");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--record-client-addresses=false"]);
    describe(&ctl, &server, &["role", "add", "r"]);
    let granted = describe(&ctl, &server, &["lease", "grant", "2"]);
    let lease = granted.split(' ').nth(1).expect("the id is the second word");
    describe(&ctl, &server, &["put", "k", "v", "--lease", lease]);
    block_until("the lease has expired", || describe(&ctl, &server, &["get", "k"]).is_empty());

    let own_address = format!("127.0.0.1:{}", server.client_port);
    for command in ["journal", "journal --timeline", "history k --who", "audit --once"] {
        let text = describe(&ctl, &server, &command.split(' ').collect::<Vec<_>>());
        assert!(
            !text.is_empty() && !text.replace(&own_address, "").contains("127.0.0.1"),
            "{command}: {text}"
        );
    }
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

//! `why split`, `split save` and `split apply` lead from a real split brain back to one cluster.

mod load;

use std::path::Path;
use std::process::{Command, Output};

use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::process::{Program, Server, built, clear_settings, free_port, http_get};
use holdfast_tests::wait::{CTL_TIMEOUTS, until};
use serde_json::{Value, json};

fn output_of(program: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(built(program));
    clear_settings(&mut command);
    command.args(arguments).output().expect("it was built")
}

/// Runs a program. Returns its output, or its errors if it fails.
fn try_run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = output_of(program, arguments);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn try_ctl(servers: &[&Server], arguments: &[&str]) -> Result<String, String> {
    let endpoints: Vec<String> = servers.iter().map(|server| server.endpoint()).collect();
    try_run("holdfastctl", &[&["--endpoints", &endpoints.join(",")], &CTL_TIMEOUTS[..], arguments].concat())
}

fn ctl(servers: &[&Server], arguments: &[&str]) -> String {
    try_ctl(servers, arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
}

fn ctl_json(servers: &[&Server], arguments: &[&str]) -> Value {
    serde_json::from_str(&ctl(servers, &[arguments, &["-w", "json"]].concat())).expect("it prints JSON")
}

fn utl(arguments: &[&str]) -> String {
    try_run("holdfastutl", arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
}

fn text(path: &Path) -> String {
    path.to_str().expect("the scratch directory has a plain name").to_owned()
}

/// Makes writes such as `k=v`, and `k` for a deletion.
fn write(server: &Server, writes: &str) {
    for write in writes.split(' ') {
        match write.split_once('=') {
            Some((key, value)) => ctl(&[server], &["put", key, value]),
            None => ctl(&[server], &["del", write]),
        };
    }
}

fn contents(server: &Server) -> String {
    let all = ctl(&[server], &["get", "", "--prefix"]);
    all.lines().collect::<Vec<_>>().chunks(2).map(|pair| pair.join("=")).collect::<Vec<_>>().join(" ")
}

fn keys(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().map(|it| it["key"].as_str().expect("a key")).collect()
}

/// The side of an answer that has this endpoint or directory.
fn side<'a>(answer: &'a Value, place: &str) -> &'a Value {
    let has_place = |side: &&Value| side["places"].as_array().is_some_and(|all| all.contains(&json!(place)));
    answer["sides"].as_array().expect("a list").iter().find(has_place).expect("one side has the place")
}

/// A member with the keys `a`, `b` and `c`, and a second cluster from its backup.
fn restored_pair(scratch: &Path, restore_flags: &[&str]) -> (Server, Server) {
    let original = Server::start(Program::holdfast(), scratch, &["--bcrypt-cost=4"]);
    write(&original, "a=0 b=0 c=0");
    let backup = text(&scratch.join("backup.db"));
    ctl(&[&original], &["snapshot", "save", &backup]);

    let mut copy = Server::new(Program::holdfast(), &scratch.join("copy"), "copy");
    let (directory, url) = (text(copy.directory()), copy.peer_url());
    let cluster = format!("--initial-cluster=copy={url}");
    let flags = ["--data-dir", &directory, "--name=copy", &cluster, "--initial-advertise-peer-urls", &url];
    utl(&[&["snapshot", "restore", &backup], &flags[..], restore_flags].concat());
    copy.set_flags(&["--bcrypt-cost=4"]);
    copy.spawn();
    copy.wait_ready();
    (original, copy)
}

#[test]
fn writes_that_a_restore_has_lost_are_applied_once() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &["--bump-revision=1000000000", "--mark-compacted"]);
    write(&old, "a=old b d=old e=old f=old");
    write(&new, "a=new");
    ctl(&[&old], &["role", "add", "reader"]);

    let answer = ctl_json(&[&old, &new], &["why", "split"]);
    assert_eq!(
        (&answer["causes"], &answer["fork"]["revision"]),
        (&json!(["restored"]), &json!(4)),
        "{answer}"
    );
    assert_eq!(keys(&answer["conflicts"]), ["a"]);
    assert!(answer["users_and_roles"].to_string().contains("reader"), "{answer}");

    let file = text(&scratch.path().join("changes"));
    let save = ["split", "save", &file, "--from", &old.endpoint()];
    ctl(&[&old, &new], &save);
    let apply = ["split", "apply", &file];
    for (refused, why) in [
        (try_ctl(&[&old, &new], &save), "exists"),
        (try_ctl(&[&old], &apply), "but this cluster"),
        (try_ctl(&[&old, &new], &apply), "belong to 2 histories"),
    ] {
        assert!(refused.as_ref().is_err_and(|error| error.contains(why)), "{refused:?}");
    }

    let whole = std::fs::read_to_string(&file).expect("it was saved");
    let damaged = text(&scratch.path().join("damaged"));
    for (bytes, why) in [
        (&whole[..whole.len() - 9], "incomplete"),
        (&whole.replace("\"old\"", "\"odd\""), "checksum"),
        ("", "not a file of"),
    ] {
        std::fs::write(&damaged, bytes).expect("scratch is writable");
        let refused = try_ctl(&[&new], &["split", "apply", &damaged]);
        assert!(refused.as_ref().is_err_and(|error| error.contains(why)), "{refused:?}");
    }
    ctl(&[&new], &["split", "apply", &file, "--dry-run"]);
    assert_eq!(contents(&new), "a=new b=0 c=0");

    write(&new, "f=later f");
    assert_eq!(keys(&ctl_json(&[&new], &apply)["left_out"]), ["a", "f"]);
    assert_eq!(contents(&new), "a=new c=0 d=old e=old");

    // Not even --overwrite repeats a change that clients have replaced since.
    write(&new, "b=later d e=later");
    assert_eq!(keys(&ctl_json(&[&new], &apply)["applied_before"]), ["b", "d", "e"]);
    ctl(&[&new], &["split", "apply", &file, "--overwrite"]);
    assert_eq!(contents(&new), "a=old b=later c=0 e=later f=old");
}

#[test]
fn change_that_a_compaction_may_hide_is_not_applied_again() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &[]);
    write(&new, "a=new b c=new d=new e=new");
    write(&old, "a=old");
    let file = text(&scratch.path().join("changes"));
    ctl(&[&old, &new], &["split", "save", &file, "--from", &new.endpoint()]);
    ctl(&[&old], &["split", "apply", &file]);

    let overwrite = ["split", "apply", &file, "--overwrite"];
    let compact = || {
        write(&old, "z=0");
        ctl(&[&old], &["compaction", &ctl_json(&[&old], &["get", "z"])["header"]["revision"].to_string()]);
    };
    write(&old, "b=later c=later d");
    compact();
    let outcome = ctl_json(&[&old], &overwrite);
    assert_eq!(keys(&outcome["left_out"]), ["b", "c", "d"], "{outcome}");
    assert!((0..3).all(|index| outcome["left_out"][index]["reason"] == "compacted"), "{outcome}");
    assert_eq!(contents(&old), "a=new b=later c=later e=new z=0");

    // The same holds for a conflict that --overwrite has resolved.
    write(&old, "a=later");
    compact();
    let outcome = ctl(&[&old], &overwrite);
    assert!(
        outcome.ends_with("1 applied before, 4 left out. Of those, 4 may have been applied before."),
        "{outcome}"
    );
    assert_eq!(contents(&old), "a=later b=later c=later e=new z=0");
}

#[test]
fn compacted_side_is_compared_by_its_keys_whether_it_runs_or_not() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (mut old, mut new) = restored_pair(scratch.path(), &[]);
    write(&old, "b=old d=old");
    write(&new, "a b=new e=new f=new");
    ctl(&[&new], &["compaction", "8"]);

    let check = |answer: &Value, place: &str| {
        assert_eq!(answer["fork"]["is_exact"], false, "{answer}");
        assert!(answer["not_known"].to_string().contains("the keys were compared"), "{answer}");
        assert_eq!(keys(&answer["conflicts"]), ["b"], "{answer}");
        let writes = &side(answer, place)["writes"];
        assert_eq!(keys(writes), ["a", "b", "e", "f"]);
        assert!(writes[1]["time"].is_string() && writes[1]["author"]["address"].is_string(), "{answer}");
    };
    check(&ctl_json(&[&old, &new], &["why", "split"]), &new.endpoint());

    new.terminate();
    old.terminate();
    let (staying, going) = (text(old.directory()), text(new.directory()));
    let answer = utl(&["why", "split", &staying, &going, "-w", "json"]);
    check(&serde_json::from_str(&answer).expect("it prints JSON"), &going);

    let file = text(&scratch.path().join("changes"));
    utl(&["split", "save", &file, &staying, &going, "--from", &going]);
    old.spawn();
    old.wait_ready();
    ctl(&[&old], &["split", "apply", &file]);
    assert_eq!(contents(&old), "b=old c=0 d=old e=new f=new");
}

#[test]
fn new_start_is_explained_to_root() {
    let scratch = [(); 2].map(|()| tempfile::tempdir().expect("a scratch directory"));
    let [old, new] =
        scratch.each_ref().map(|it| Server::start(Program::holdfast(), it.path(), &["--bcrypt-cost=4"]));
    for (server, value) in [(&old, "old"), (&new, "new")] {
        ctl(&[server], &["user", "add", "root:secret"]);
        ctl(&[server], &["user", "add", "ann:secret"]);
        ctl(&[server], &["auth", "enable"]);
        ctl(&[server], &["put", "k\x1b[2J", value, "--user=root:secret"]);
    }

    let answer = ctl(&[&old, &new], &["why", "split", "--user=root:secret"]);
    for part in
        ["no write in common", "as a new cluster", "Keys in conflict: 1", r#""k\x1b[2J" ("#, "user \"root\""]
    {
        assert!(answer.contains(part), "{answer}");
    }
    let refused = try_ctl(&[&old, &new], &["why", "split", "--user=ann:secret"]);
    assert!(refused.as_ref().is_err_and(|error| error.contains("permission denied")), "{refused:?}");
    assert!(ctl(&[&old], &["why", "split", "--user=root:secret"]).starts_with("No split brain"));
}

#[test]
fn endpoint_that_cannot_be_read_is_named_and_prevents_an_all_clear() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, mut new) = restored_pair(scratch.path(), &[]);
    write(&old, "a=old");
    write(&new, "a=new");
    let closed = format!("127.0.0.1:{}", free_port());
    let run = |program: &str, endpoints: &[&str], arguments: &[&str]| {
        let output =
            output_of(program, &[arguments, &["--endpoints", &endpoints.join(",")], &CTL_TIMEOUTS].concat());
        let all = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code(), all.split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let check = |(code, text): (Option<i32>, String), expected_code: i32, part: &str| {
        assert!(
            code == Some(expected_code) && text.contains(part) && !text.contains("No split"),
            "{code:?}: {text}"
        );
    };

    let (staying, going) = (old.endpoint(), new.endpoint());
    let file = text(&scratch.path().join("changes"));
    let save = ["split", "save", &file, "--from", &going];
    let (why, why_json) = (["why", "split"], ["why", "split", "-w", "json"]);
    let reason = "nothing listens there (connection refused)";
    let in_text = format!("{closed}: {reason}");
    let in_json = format!(r#""unread_endpoints":[{{"endpoint":"{closed}","reason":"{reason}"}}]"#);
    for (endpoints, code) in [(&[&*staying, &closed][..], 1), (&[&staying, &going, &closed], 0)] {
        check(run("holdfastctl", endpoints, &why), code, &in_text);
        check(run("holdfastctl", endpoints, &why_json), code, &in_json);
        check(run("holdfastctl", endpoints, &save), code, &in_text);
    }
    let apply = ["split", "apply", &file];
    check(run("holdfastctl", &[&staying, &closed], &apply), 0, &format!("Warning: cannot read {in_text}"));
    assert_eq!(ctl_json(&[&old], &why)["unread_endpoints"], json!([]));

    ctl(&[&old], &["user", "add", "root:secret"]);
    ctl(&[&old], &["auth", "enable"]);
    let without_user = format!("{staying}: etcdserver: user name is empty");
    check(run("holdfastctl", &[&staying, &going], &why), 1, &without_user);

    new.terminate();
    let of_directory = ["why", "split", &text(new.directory()), "--user=root:secret"];
    check(run("holdfastutl", &[&staying, &closed], &of_directory), 0, &in_text);
}

/// Checks that the commands which compare endpoints read the first one, and name the second with this reason.
fn assert_is_named_to_root(readable: &Server, unreadable: &Server, dial_timeout: &str, reason: &str) {
    let endpoints = format!("--endpoints={},{}", readable.endpoint(), unreadable.endpoint());
    let flags = [&endpoints, "--user=root:secret", dial_timeout, "-w", "json"];

    for command in [&["cluster"][..], &["why", "split"]] {
        let output = output_of("holdfastctl", &[command, &flags].concat());
        let answer = String::from_utf8_lossy(&output.stdout);
        assert!(answer.contains(&unreadable.endpoint()) && answer.contains(reason), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
    }
}

fn enable_authentication(server: &Server, password: &str) {
    ctl(&[server], &["user", "add", &format!("root:{password}")]);
    ctl(&[server], &["auth", "enable"]);
}

#[test]
fn side_with_another_password_is_named() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &[]);
    enable_authentication(&old, "secret");
    enable_authentication(&new, "another");

    assert_is_named_to_root(&old, &new, CTL_TIMEOUTS[0], "it refuses the password, unlike another endpoint");
    let refused = try_ctl(&[&old, &new], &["cluster", "--user=root:wrong"]);
    assert!(refused.as_ref().is_err_and(|error| error.contains("authentication failed")), "{refused:?}");
}

#[tokio::test]
async fn side_that_lacks_a_leader_for_the_login_is_named() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let healthy = Server::start(Program::holdfast(), scratch.path(), &["--bcrypt-cost=4"]);
    enable_authentication(&healthy, "secret");

    let mut cluster = ProcessCluster::start(Program::holdfast(), 2, &["--bcrypt-cost=4"]);
    enable_authentication(&cluster.members[0], "secret");
    cluster.members[1].kill();
    let alone = &cluster.members[0];
    until("the member knows no leader", async || {
        http_get(alone.client_port, "/metrics").is_some_and(|all| all.contains("etcd_server_has_leader 0"))
    })
    .await;

    // The member leaves a login unanswered until this timeout.
    assert_is_named_to_root(&healthy, alone, "--dial-timeout=5s", "it runs, but knows no leader");
}

#[tokio::test]
async fn side_without_a_leader_is_compared() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    write(&cluster.members[2], "a=0");
    cluster.members[2].terminate();
    cluster.members[0].wait_ready();
    write(&cluster.members[0], "a=old");
    cluster.members[1].kill();
    until("the member knows no leader", async || {
        status(&cluster.members[0].endpoint()).await.expect("it runs").leader == 0
    })
    .await;

    let [old, _, forced] = &mut cluster.members[..] else { unreachable!("there are three members") };
    forced.set_flags(&["--force-new-cluster", "--listen-peer-urls=http://127.0.0.1:0"]);
    forced.spawn();
    forced.wait_ready();
    write(forced, "a=new");

    let answer = ctl_json(&[old, forced], &["why", "split"]);
    assert_eq!(keys(&answer["conflicts"]), ["a"], "{answer}");
    assert!(side(&answer, &old.endpoint())["writes"][0]["time"].is_string(), "{answer}");
    assert!(answer["not_known"].to_string().contains("has reached no majority"), "{answer}");
}

#[tokio::test]
async fn member_that_returns_without_a_majority_is_compared_by_its_directory() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    write(&cluster.members[2], "a=0");
    cluster.members[2].terminate();
    cluster.members[0].wait_ready();
    write(&cluster.members[0], "a=old");
    cluster.members[1].kill();
    cluster.members[0].terminate();

    let [old, _, forced] = &mut cluster.members[..] else { unreachable!("there are three members") };
    forced.set_flags(&["--force-new-cluster", "--listen-peer-urls=http://127.0.0.1:0"]);
    forced.spawn();
    forced.wait_ready();
    write(forced, "a=new");
    old.spawn();
    until("the old member has returned", async || status(&old.endpoint()).await.is_ok()).await;

    let refusal = try_ctl(&[old, forced], &["why", "split"]).expect_err("the old member serves no keys");
    assert!(refusal.contains("run this command with holdfastutl and that directory"), "{refusal}");

    old.terminate();
    let answer = utl(&["why", "split", &text(old.directory()), "--endpoints", &forced.endpoint()]);
    assert!(answer.contains("Keys in conflict: 1"), "{answer}");
}

#[test]
fn change_that_compactions_put_in_doubt_is_listed_and_never_applied() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &["--keep-revisions"]);
    write(&old, "c=old d=old");
    write(&new, "b e=new");
    for side in [&old, &new] {
        ctl(&[side], &["compaction", "6"]);
    }

    let file = text(&scratch.path().join("changes"));
    ctl(&[&old, &new], &["split", "save", &file, "--from", &new.endpoint()]);
    let outcome = ctl_json(&[&old], &["split", "apply", &file, "--overwrite"]);
    assert_eq!(keys(&outcome["left_out"]), ["b", "c"], "{outcome}");
    assert_eq!(contents(&old), "a=0 b=0 c=old d=old e=new");
}

#[test]
fn deletion_is_found_after_a_skip_and_a_compaction() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &[]);
    write(&old, "b=old");
    write(&new, "b");
    let revision = ctl_json(&[&new], &["get", "a"])["header"]["revision"].to_string();
    ctl(&[&new], &["compaction", &revision]);

    let answer = ctl_json(&[&old, &new], &["why", "split"]);
    assert_eq!(keys(&answer["conflicts"]), ["b"], "{answer}");
}

#[test]
fn stopped_member_that_only_lags_is_no_side() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    write(&cluster.members[2], "a=0 b=0");
    cluster.members[2].terminate();
    cluster.members[0].wait_ready();
    let running = &cluster.members[0];
    write(running, "a=1 b c=1");

    let directory = text(cluster.members[2].directory());
    let answer = || utl(&["why", "split", &directory, "--endpoints", &running.endpoint()]);
    assert!(answer().starts_with("No split brain"), "{}", answer());
    ctl(&[running], &["compaction", "6"]);
    assert!(answer().starts_with("No split brain"), "{}", answer());
}

#[test]
fn equal_writes_after_the_fork_belong_to_their_sides() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (old, new) = restored_pair(scratch.path(), &[]);
    write(&old, "d=same owner=x owner=y");
    write(&new, "d=same owner=x");

    let answer = ctl_json(&[&old, &new], &["why", "split"]);
    assert_eq!(answer["fork"]["revision"], 4, "{answer}");
    assert_eq!(keys(&answer["conflicts"]), ["owner"]);
}

//! `audit` against one member.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use holdfast_tests::process::run;
use holdfast_tests::wait::block_until;
use serde_json::{Value, json};

use super::{Site, assert_has, entries, entries_in, wait_for_revision};

fn keys(trail: &[Value]) -> Vec<&str> {
    trail.iter().filter(|entry| entry["operation"] == "put").filter_map(|put| put["key"].as_str()).collect()
}

#[test]
fn trail_has_keys_and_users_without_secrets_and_resumes() {
    let site = Site::holdfast(&[]);
    site.ctl.enable_auth(&["ann"]);
    let [root, ann] = ["root", "ann"].map(|user| site.ctl.of(user));
    let lease = ann.grant(600);
    ann.run(&format!("put k secret --lease={lease}"));
    root.run(&format!("lease revoke {lease}"));
    root.run("user delete ann");

    let printed = root.run("audit --once");
    assert!(!printed.contains("secret"), "{printed}");
    let trail = entries(&printed);
    let [.., enable, put, delete, removal] = &trail[..] else { panic!("{printed}") };
    assert_eq!(enable["operation"], "auth enable");
    assert_eq!([&put["operation"], &put["key"], &put["author"]["user"]], ["put", "k", "ann"]);
    assert_eq!([&delete["author"]["cause"], &delete["author"]["lease"]], ["revocation", &lease]);
    assert_eq!(
        [&removal["operation"], &removal["user"], &removal["author"]["user"]],
        ["user delete", "ann", "root"]
    );

    for (index, entry) in trail.iter().enumerate() {
        let position = entry["position"].as_str().expect("a position is a text");
        assert_eq!(entries(&root.run(&format!("audit --once --after={position}"))), trail[index + 1..]);
    }
}

#[test]
fn compaction_leaves_a_gap_and_a_warning() {
    let site = Site::holdfast(&[]);
    let path = site.scratch.path().join("trail");
    let audit = format!("audit --once --file={}", path.display());
    site.ctl.run("put k2 v");
    site.ctl.run(&audit);
    (3..=7).for_each(|revision| drop(site.ctl.run(&format!("put k{revision} v"))));
    site.ctl.run("compact 6");

    assert_has(&site.ctl.both(&audit).1, &["Warning: the trail has a gap", "the revisions 3 to"]);
    let trail = entries_in(&path);
    let gap = trail.iter().find(|entry| entry["operation"] == "gap").expect("the trail has a gap");
    assert_eq!([&gap["from_revision"], &gap["author"]], [&json!(3), &json!(null)]);

    let until = gap["until_revision"].as_i64().expect("a revision is a number");
    let expected = [2].into_iter().chain(until + 1..=7).map(|revision| format!("k{revision}"));
    assert_eq!(keys(&trail), expected.collect::<Vec<_>>());
}

#[test]
fn file_is_private_locked_and_survives_rotations() {
    let site = Site::holdfast(&[]);
    let path = site.scratch.path().join("trail");
    let rotated = site.scratch.path().join("trail.1");
    let auditor = site.ctl.spawn_audit(&path, &[]);
    wait_for_revision(&path, site.ctl.write("put first v"));
    assert_eq!(fs::metadata(&path).expect("it exists").permissions().mode() & 0o777, 0o600);

    fs::rename(&path, &rotated).expect("scratch is writable");
    assert_has(&site.ctl.refusal(&format!("audit --file={}", path.display())), &["in use by another"]);
    wait_for_revision(&path, site.ctl.write("put second v"));
    assert_eq!(auditor.terminate().code(), Some(0));
    assert_eq!(keys(&entries_in(&rotated)), ["first"]);
    assert_eq!(keys(&entries_in(&path)), ["second"]);

    fs::write(&path, "").expect("scratch is writable");
    let _auditor = site.ctl.spawn_audit(&path, &[]);
    wait_for_revision(&path, site.ctl.write("put third v"));
    assert_eq!(keys(&entries_in(&path)), ["third"]);
}

#[test]
fn audit_waits_for_its_member_and_logs_in_again() {
    let mut site = Site::holdfast(&[]);
    site.ctl.enable_auth(&[]);
    let root = site.ctl.of("root");
    let path = site.scratch.path().join("trail");
    site.server.kill();

    let auditor = root.spawn_audit(&path, &["--dial-timeout=2s", "--command-timeout=2s"]);
    block_until("audit reports the failure", || auditor.log().contains("has failed"));
    site.server.spawn();
    site.server.wait_ready();
    wait_for_revision(&path, root.write("put first v"));

    // This ends all tokens, as their expiry does.
    root.run("auth disable");
    site.ctl.run("auth enable");
    wait_for_revision(&path, root.write("put second v"));
    assert_eq!(keys(&entries_in(&path)), ["first", "second"]);
}

#[test]
fn audit_ends_when_another_attempt_is_useless() {
    let site = Site::holdfast(&[]);
    let path = site.scratch.path().join("trail");
    let audit = format!("audit --file={}", path.display());
    site.ctl.enable_auth(&["ann"]);

    assert_has(&site.ctl.of("ann").refusal("audit"), &["permission denied", "needs the role root"]);
    assert_has(&site.ctl.of("unknown").refusal("audit"), &["authentication failed"]);
    assert_has(&site.ctl.refusal("audit"), &["user name is empty"]);
    site.ctl.of("root").refusal("audit --after=nonsense");

    site.ctl.of("root").run(&format!("{audit} --once"));
    let trail = fs::read(&path).expect("it exists");
    let other = Site::holdfast(&[]);
    assert_has(
        &other.ctl.refusal(&audit),
        &["the trail cannot continue", "begin a new file", "trail.position"],
    );
    assert_eq!(fs::read(&path).expect("it exists"), trail);

    fs::write(&path, "notes\n").expect("scratch is writable");
    assert_has(&other.ctl.refusal(&audit), &["was not written by the audit command"]);
}

#[test]
fn trail_does_not_continue_in_an_older_copy_that_has_reached_its_position() {
    for change in ["put", "role add"] {
        let mut site = Site::holdfast(&[]);
        let copy = site.scratch.path().join("copy");
        let audit = format!("audit --once --file={}", site.scratch.path().join("trail").display());
        let value = if change == "put" { " v" } else { "" };
        site.ctl.run("put k v");

        site.server.terminate();
        run(Command::new("cp").arg("-a").arg(site.server.directory()).arg(&copy));
        site.server.spawn();
        site.server.wait_ready();
        site.ctl.run(&format!("{change} lost{value}"));
        site.ctl.run(&audit);

        site.server.terminate();
        fs::remove_dir_all(site.server.directory()).expect("scratch is writable");
        fs::rename(&copy, site.server.directory()).expect("scratch is writable");
        site.server.spawn();
        site.server.wait_ready();
        site.ctl.run(&format!("{change} first{value}"));
        site.ctl.run(&format!("{change} second{value}"));

        assert_has(&site.ctl.refusal(&audit), &["the trail cannot continue", "an older copy"]);
    }
}

#[test]
fn removals_of_a_forced_start_get_no_time() {
    let mut site = Site::holdfast(&[]);
    site.ctl.run("member add other --learner --peer-urls=http://127.0.0.1:1");
    site.server.terminate();
    site.server.set_flags(&["--force-new-cluster"]);
    site.server.spawn();
    site.server.wait_ready();

    let trail = entries(&site.ctl.run("audit --once"));
    assert_eq!(Vec::from_iter(trail.iter().map(|entry| &entry["operation"])), ["member add"]);
}

//! `history --who`, `blame`, `why key` and `revert` against one member.

use std::process::Command;

use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::process::{built, run};
use serde_json::json;

use super::{Site, assert_has, entries, time_ms};

const NEEDS_ROOT: &str = "Only a user with the role root can see authors.";

/// Ann has put `k1` and `k2`, Bob has changed `k1` and deleted `k2`, and Ann has put `k3`, at the revisions 2 to 6.
fn site_with_changes(flags: &[&str]) -> Site {
    let site = Site::holdfast(flags);
    site.ctl.enable_auth(&["ann", "bob"]);
    for (user, line) in [
        ("ann", "put k1 a"),
        ("ann", "put k2 a"),
        ("bob", "put k1 b"),
        ("bob", "del k2"),
        ("ann", "put k3 a"),
    ] {
        site.ctl.of(user).run(line);
    }
    site
}

#[test]
fn history_adds_times_and_authors_only_on_request() {
    let before_ms = chrono::Utc::now().timestamp_millis();
    let site = site_with_changes(&[]);
    let root = site.ctl.of("root");

    assert_eq!(root.run("history k2"), "3 PUT \"k2\" \"a\"\n5 DELETE \"k2\"\n");
    let parts =
        [r#"3 PUT "k2" "a" (2"#, r#"Z, user "ann" at 127.0.0.1:"#, r#"5 DELETE "k2" (2"#, r#"user "bob""#];
    assert_has(&root.run("history k2 --who"), &parts);
    assert_has(&root.run("history k2 --who -w table"), &["TIME", "AUTHOR", r#""ann""#, r#""bob""#]);
    assert_has(&root.run("history k2 --who -w fields"), &[r#""Time" : "2"#, r#""Author" : "user \"ann\""#]);

    let deletion = &root.json("history k2 --who")["events"][1];
    assert_eq!([&deletion["author"]["user"], &deletion["author"]["cause"]], ["bob", "request"]);
    assert!((before_ms..=chrono::Utc::now().timestamp_millis()).contains(&time_ms(deletion)));
}

#[test]
fn blame_names_the_last_author_also_after_a_compaction() {
    let site = site_with_changes(&["--record-client-addresses=false"]);
    let root = site.ctl.of("root");

    let earlier = [r#"2 (2"#, r#"Z, user "ann") "k1" 3 (2"#, r#"Z, user "ann") "k2""#];
    assert_has(&root.run("blame k1 k3 --rev=3"), &earlier);
    let blamed = root.run("blame k --prefix");
    assert_has(&blamed, &["4 (2", r#"user "bob") "k1" 6 (2"#, r#"user "ann") "k3""#]);
    assert_has(&root.run("blame k1 -w table"), &["REVISION", "TIME", "AUTHOR", "KEY", r#"user "bob""#]);
    let author = json!({ "cause": "request", "user": "bob", "address": null, "lease": null });
    assert_eq!(root.json("blame k1")["keys"][0]["author"], author);
    assert_eq!(root.json("blame absent")["keys"], json!([]));

    root.run("compact 6");
    assert_eq!(root.run("blame k --prefix"), blamed);
    assert_has(&root.refusal("blame k1 --rev=3"), &["compacted"]);
}

#[tokio::test]
async fn blame_reads_many_and_long_keys_in_pages() {
    let site = Site::holdfast(&["--unsafe-no-fsync"]);
    let mut client = Client::new(&site.server.endpoint());
    // The first page of keys exceeds the limit of a request.
    for number in 0..2100 {
        let padding = "x".repeat(if number < 30 { 100_000 } else { 0 });
        client.put(format!("k{number:04}{padding}"), "v").await.expect("the member runs");
    }

    let blamed = site.ctl.json("blame k --prefix");
    let keys = blamed["keys"].as_array().expect("the keys are a list");
    assert!(keys.iter().map(|key| key["mod_revision"].as_i64()).eq((2..2102).map(Some)));
    assert!(keys.iter().all(|key| key["author"]["address"] == keys[0]["author"]["address"]));
    assert!(keys.iter().map(time_ms).is_sorted());
    assert_eq!(site.ctl.run("history k --prefix --who").matches("a client at 127.0.0.1:").count(), 2100);
}

#[test]
fn why_key_names_the_author_with_and_without_timelines() {
    for flag in ["--local-journal=true", "--local-journal=false"] {
        let site = site_with_changes(&[flag]);
        let [root, ann, bob] = ["root", "ann", "bob"].map(|user| site.ctl.of(user));
        let revoked = ann.grant(600);
        ann.run(&format!("put k-revoked v --lease={revoked}"));
        bob.run(&format!("lease revoke {revoked}"));
        let expired = ann.grant(5);
        bob.run(&format!("put k-expired v --lease={expired}"));
        root.wait_until_deleted("k-expired");

        let why = |key: &str| root.run(&format!("why key {key}"));
        assert_has(
            &why("k1"),
            &["exists", "The last write at revision 4 was made at", r#"by user "bob" at"#],
        );
        assert_has(&why("k2"), &["The deletion at revision 5 was made at", r#"by user "bob" at"#]);
        assert_has(&why("k-revoked"), &[r#"by user "bob" at"#, &format!("revoking lease {revoked}")]);
        assert_has(&why("k-expired"), &[&format!(r#"by the expiry of lease {expired}, held by user "ann""#)]);

        ann.run("put k2 again");
        assert_has(&why("k2"), &["created again", "The deletion", r#""bob""#, "The last write", r#""ann""#]);
    }
}

#[test]
fn why_key_names_the_author_of_a_deletion_at_the_compact_revision() {
    let site = site_with_changes(&[]);
    let root = site.ctl.of("root");
    root.run("compact 5");

    let deletion = &root.json("why key k2")["changes"][0];
    assert_eq!([&deletion["revision"], &deletion["author"]["user"]], [&json!(5), &json!("bob")]);
}

#[test]
fn revert_shows_whose_changes_it_undoes() {
    let site = site_with_changes(&[]);
    let root = site.ctl.of("root");
    // This key returns to its earlier state by itself, so the plan undoes nothing of it.
    root.run("put k4 v");
    root.run("del k4");
    root.run("put k1 c");

    let (plan, authors) = root.both("revert --prefix k --rev=3 --dry-run");
    let bob = r#"undoes: 2 by user "bob" at 127.0.0.1, from 2"#;
    assert_has(&plan, &["Keys: 1 to create"]);
    assert_has(&authors, &[bob, r#"1 by user "ann""#, r#"1 by user "root""#]);

    let plan = root.json("revert --prefix k --rev=3 --dry-run");
    let users = plan["undone"].as_array().expect("it is a list").iter().map(|it| &it["author"]["user"]);
    assert_eq!(Vec::from_iter(users), ["bob", "root", "ann", "bob"]);
    assert_eq!(plan["create"], json!(["azI="]));

    let (plan, authors) = site.ctl.of("ann").both("revert --prefix k --rev=3 --yes");
    assert_has(&plan, &["Reverted 3 keys."]);
    assert_has(&authors, &["4 by unknown authors, from 2", NEEDS_ROOT]);
}

#[test]
fn user_without_root_sees_times_and_no_authors() {
    let site = site_with_changes(&[]);
    let ann = site.ctl.of("ann");

    for line in ["blame k --prefix", "blame k1 -w json", "history k2 --who", "why key k1", "why key k2"] {
        let (output, errors) = ann.both(line);
        assert!(!output.contains("bob") && !output.contains("127.0.0.1"), "{line}: {output}");
        assert!(output.contains("Z") || output.contains("UTC"), "{line}: {output}");
        assert_has(&(output + &errors), &[NEEDS_ROOT]);
    }
    assert_eq!(ann.json("blame k1")["hides_authors"], true);
    assert_has(&ann.refusal("blame other"), &["permission denied"]);
}

#[test]
fn names_and_keys_put_no_control_characters_into_the_output() {
    const NAME: &str = "eve\x1b[2J\u{9b}\u{202e}";
    let site = Site::holdfast(&[]);
    site.ctl.enable_auth(&[NAME]);
    for line in ["put k\x1b\u{9b} v", "put k2 v", "del k2"] {
        site.ctl.of(NAME).run(line);
    }

    for line in [
        "blame k --prefix",
        "blame k --prefix -w json",
        "blame k --prefix -w table",
        "history k --prefix --who --why",
        "why key k2",
        "revert --prefix k --rev=1 --dry-run",
        "audit --once",
    ] {
        let (output, errors) = site.ctl.of("root").both(line);
        let output = output + &errors;
        assert!(output.contains("eve\\"), "{line}: {output}");
        assert!(!output.contains(['\x1b', '\u{9b}', '\u{202e}']), "{line}");
    }
}

#[test]
fn restored_keys_have_no_time_and_no_author() {
    let mut site = Site::holdfast(&[]);
    let backup = site.scratch.path().join("backup.db");
    site.ctl.run("put k1 v");
    site.ctl.run(&format!("snapshot save {}", backup.display()));
    let position =
        entries(&site.ctl.run("audit --once")).pop().expect("the put is in the trail")["position"].take();

    site.server.kill();
    std::fs::remove_dir_all(site.server.directory()).expect("scratch is writable");
    let peer = site.server.peer_url();
    run(Command::new(built("holdfastutl"))
        .args(["snapshot", "restore"])
        .arg(&backup)
        .args([format!("--initial-cluster=default={peer}"), format!("--initial-advertise-peer-urls={peer}")])
        .arg("--data-dir")
        .arg(site.server.directory()));
    site.server.spawn();
    site.server.wait_ready();

    assert_eq!(site.ctl.run("blame k1"), "2 (not recorded) \"k1\"\n");
    assert_eq!(site.ctl.run("history k1 --who"), "2 PUT \"k1\" \"v\" (not recorded)\n");
    assert_has(&site.ctl.run("why key k1"), &["Not known:", "last write at revision 2: not recorded"]);
    assert_has(&site.ctl.both("revert k1 --rev=1 --dry-run").1, &["1 by unknown authors (not recorded)"]);

    let put = entries(&site.ctl.run("audit --once")).pop().expect("the put is in the trail");
    assert_eq!(
        [&put["time"], &put["time_unknown"], &put["author"]],
        [&json!(null), &json!("not recorded"), &json!(null)]
    );
    let resume = format!("audit --after={}", position.as_str().expect("a position is a text"));
    assert_has(&site.ctl.refusal(&resume), &["the trail cannot continue", "without --after"]);
}

#[test]
fn etcd_is_said_to_record_no_authors() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let site = Site::new(etcd, &[]);
    site.ctl.run("put k v");

    for line in ["blame k", "history k --who", "audit"] {
        assert_has(&site.ctl.refusal(line), &["does not record the times and authors of changes"]);
    }
    assert_eq!(site.ctl.both("revert k --rev=1 --yes").1, "");
}

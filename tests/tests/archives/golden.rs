//! Archives of format 1 stay readable. The programs of `f9627500` wrote those in `tests/golden/archive-format-1`, and
//! printed the status beside each. Never write them again: a new format gets a directory of its own.
//!
//! | revision | contents |
//! | --- | --- |
//! | 6 | the first base, with a lease and the role `old` |
//! | 7 to 9 | a put, a transaction, and the deletion of a range |
//! | 10 to 15 | another lease replaces the first, users and roles change, and a value of 1.1 MB is put |
//! | 16 and 17 | a gap |
//! | 18 | the second base, which has two segments if it is encrypted |
//! | 19 | a deletion |

use std::fs;
use std::process::Command;

use holdfast_tests::process::{Program, built, run};
use serde_json::{Value, json};

use super::site::Site;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/archive-format-1");

const TIME_OF_REVISION_9: &str = "2027-01-01T15:39:18Z";
const FIRST_LEASE: &str = "610a8a6925a8e95e";
const SECOND_LEASE: &str = "5a7cff3cbe3179dc";

#[test]
fn plain_archive_of_format_1_is_restored() {
    check_archive("golden/plain", "golden/plain.json");
}

#[test]
fn encrypted_archive_of_format_1_is_restored() {
    check_archive("golden/encrypted --encryption-key-file=golden/key", "golden/encrypted.json");
}

#[test]
fn encrypted_base_is_restored_without_its_archive() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let base =
        site.files(&format!("{GOLDEN}/encrypted/generations/1")).pop().expect("bases follow the links");
    let name = base.file_name().expect("it is a file").to_string_lossy();
    fs::copy(&base, site.path(&name)).expect("scratch is writable");
    fs::copy(format!("{GOLDEN}/key"), site.path("key")).expect("scratch is writable");

    site.restore(&format!("{name} --encryption-key-file=key"));
    assert_later_state(&site);

    fs::copy(&base, site.path("renamed.db")).expect("scratch is writable");
    let refusal =
        site.utl("snapshot restore renamed.db --encryption-key-file=key").expect_err("its key depends on it");
    assert!(refusal.contains("only under its name in the archive"), "{refusal}");
}

#[test]
fn restore_names_its_token_and_what_it_repeats_or_leaves_out() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let archive = scratch.path().join("archive");
    run(Command::new("cp").args(["-R", &format!("{GOLDEN}/plain")]).arg(&archive));

    let restore = |flags: &str| {
        let file = scratch.path().join("restored.db");
        let mut command = Command::new(built("holdfastutl"));
        command.args(["snapshot", "restore", "--mark-compacted", "--output"]).args([&file, &archive]);
        let output = command.args(flags.split(' ')).output().expect("it is built");
        fs::remove_file(file).expect("the restore has written it");
        String::from_utf8(output.stderr).expect("it is text")
    };
    let token = |flags| restore(flags).split_once("restored-").expect("it is the last word").1.to_owned();

    // All begin at revision 100.
    assert_eq!(token("--rev=7 --bump-revision=93"), token("--rev=7 --bump-revision=93"));
    assert_ne!(token("--rev=7 --bump-revision=93"), token("--rev=8 --bump-revision=92"));
    assert!(restore("--rev=7 --bump-revision=1").contains("up to 19 will be used a second time"));

    for link in 5..=37 {
        fs::remove_file(archive.join(format!("generations/1/{link:010}"))).expect("it was copied");
    }
    assert!(restore("--bump-revision=100").contains("-18-2adc62b6.db is newer than the links"));
}

#[test]
fn restore_writes_its_snapshot_to_a_pipe() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let mut command = Command::new(built("holdfastutl"));
    command.args(["snapshot", "restore", "--mark-compacted", "--bump-revision=100", "--output=-"]);

    let output = command.arg(format!("{GOLDEN}/plain")).output().expect("it is built");
    fs::write(site.path("piped.db"), output.stdout).expect("scratch is writable");

    site.restore("piped.db");
    assert_later_state(&site);
}

fn check_archive(archive: &str, status_file: &str) {
    // A restore writes to its archive, so it gets a copy.
    let mut site = Site::new(Program::holdfast(), &[]);
    run(Command::new("cp").args(["-R", GOLDEN]).arg(site.path("golden")));

    let status = site.utl(&format!("snapshot status -wjson {archive}")).expect("the archive is intact");
    let expected = fs::read_to_string(site.path(status_file)).expect("it was copied");
    for field in ["bases", "clusterId", "lastCheck", "periods", "problems"] {
        assert_eq!(first_generation(&status)[field], first_generation(&expected)[field], "{field}");
    }

    site.restore(&format!("{archive} --at={TIME_OF_REVISION_9}"));
    assert_eq!(small_keys(&site), "changed=second, kept=from the base, lock/old=alice, pair/1=x, pair/2=y");
    let changed = &site.keys()[0];
    assert_eq!(
        json!([changed["create_revision"], changed["mod_revision"], changed["version"]]),
        json!([3, 7, 2])
    );
    assert_only_lease(&site, FIRST_LEASE, 1000, "lock/old");
    assert_eq!(site.ctl("role list"), "old\n");

    site.restore(&format!("{archive} --rev=15"));
    assert_eq!(
        small_keys(&site),
        "changed=third, kept=from the base, last=write, lock/new=bob, pair/1=x, pair/2=y"
    );
    assert_later_state(&site);

    site.restore(archive);
    assert_eq!(small_keys(&site), "changed=fourth, kept=from the base, last=write, lock/new=bob, pair/2=y");
    assert_later_state(&site);
}

/// Checks what both the deltas before the gap and the base after it contain.
fn assert_later_state(site: &Site) {
    assert!(site.ctl("get zeros --print-value-only").trim_end() == "0".repeat(1_100_000));
    assert_only_lease(site, SECOND_LEASE, 2000, "lock/new");
    assert_eq!(site.ctl("role list"), "reader\n");

    site.ctl("auth enable");
    site.ctl("--user=ann:secret get a");
    assert!(site.try_ctl("--user=ann:secret get b").is_err_and(|error| error.contains("permission denied")));
}

fn assert_only_lease(site: &Site, id: &str, ttl_s: u32, key: &str) {
    assert_eq!(site.ctl("lease list"), format!("found 1 leases\n{id}\n"));
    let lease = site.ctl(&format!("lease timetolive --keys {id}"));
    assert!(lease.contains(&format!("granted with TTL({ttl_s}s)")), "{lease}");
    assert!(lease.contains(&format!("[{key}]")), "{lease}");
}

fn small_keys(site: &Site) -> String {
    let output = site.ctl("get a zeros");
    let lines: Vec<&str> = output.lines().collect();
    lines.chunks(2).map(|key_and_value| key_and_value.join("=")).collect::<Vec<_>>().join(", ")
}

fn first_generation(status: &str) -> Value {
    let mut status: Value = serde_json::from_str(status).expect("the status is JSON");
    status["generations"][0].take()
}

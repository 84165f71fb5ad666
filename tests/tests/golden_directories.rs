//! Stopped clusters of earlier servers start on their data. Never write these directories again: a new format gets a
//! directory of its own.
//!
//! `tests/golden/release-0.1.0` has state version 5, with stamps in checkpoints and in the log, ledgers and journals.
//!
//! `tests/golden/member-in-doubt` has state version 4. The server of `e7203851` wrote it:
//!
//! 1. All members stored the key `earlier`, and m3 was killed.
//! 2. m1 and m2 acknowledged the key `last`, and were killed. A bit of that write was flipped in the log of m2.
//! 3. m2 and m3 ran until m2 had recorded that it waits for m1, and were killed.
//!
//! Files that consist mostly of zeros are compressed. The peer URLs are Unix sockets in the working directory, because
//! the logs contain them, and a fixed port may be in use.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Output};

use flate2::read::GzDecoder;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::process::{Program, Schemes, Server, built, run_ctl};
use holdfast_tests::wait::{block_until, until};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden");
const INITIAL_CLUSTER: &str = "m1=unix://m1:2380,m2=unix://m2:2380,m3=unix://m3:2380";

/// The records of m1 and m3 in the ledger of m2.
const SIGHTINGS_BYTES: usize = 2 * 32;

const INTACT: usize = 0;
const IN_DOUBT: usize = 1;
const LAGGING: usize = 2;

/// The three members with copies of their directories. None of them runs.
fn stored_cluster(name: &str) -> ProcessCluster {
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 3, &[]);
    let scratch = cluster.scratch().to_owned();
    unpack(&Path::new(GOLDEN).join(name), &scratch).expect("scratch is writable");

    for member in &mut cluster.members {
        let url = format!("unix://{}:2380", member.name());
        member.bootstrap(&["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url]);
        member.bootstrap(&["--initial-cluster", INITIAL_CLUSTER]);
        member.set_launcher(&["sh", "-c", r#"cd "$0" && exec "$@""#, &scratch.to_string_lossy()]);
    }
    cluster
}

fn unpack(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());

        if source.is_dir() {
            unpack(&source, &target)?;
        } else if source.extension().is_some_and(|extension| extension == "gz") {
            io::copy(
                &mut GzDecoder::new(File::open(source)?),
                &mut File::create(target.with_extension(""))?,
            )?;
        } else if entry.file_name() != ".gitkeep" {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}

fn accept_loss(member: &Server, flags: &[&str]) -> Output {
    let mut command = Command::new(built("holdfastutl"));
    command.args(["accept-loss", "--data-dir"]).arg(member.directory()).args(flags);
    command.output().expect("it starts")
}

/// A member that waits only for a majority names both others, so the name of one does not show a doubt.
fn names_only_the_intact_member(text: &str) -> bool {
    text.contains("this member waits for") && text.contains("m1") && !text.contains("m3")
}

async fn until_it_reports(member: &Server, is_awaited: fn(&str) -> bool) {
    let has_error = |errors: Vec<String>| errors.iter().any(|error| is_awaited(error));
    until("the member reports that it waits", async || {
        status(&member.endpoint()).await.is_ok_and(|status| has_error(status.errors))
    })
    .await;
}

async fn has_key(member: &mut Server, key: &'static str) -> bool {
    member.wait_ready();
    Client::new(&member.endpoint()).get(key, 0).await.expect("a majority runs").is_some()
}

/// Runs a command that must succeed, and returns its output.
fn ctl(member: &Server, line: &str) -> String {
    let (has_succeeded, output) = run_ctl(&built("holdfastctl"), member, &Vec::from_iter(line.split(' ')));
    assert!(has_succeeded, "{line} on {}: {output}", member.name());
    output
}

/// The expected lines are those that 0.1.0 has printed.
#[test]
fn cluster_of_release_0_1_0_starts_with_all_that_it_has_stored() {
    let mut cluster = stored_cluster("release-0.1.0");
    cluster.members.iter_mut().for_each(Server::spawn);

    for member in &mut cluster.members {
        member.wait_ready();
        for (line, expected) in [
            ("get --prefix app/", "app/colour\ngreen\napp/leased\nkept\n"),
            ("blame app/colour --rev=2", "2 (2027-01-08T15:16:02.506Z, user \"alice\" at 127.0.0.1:43432)"),
            ("blame app/colour", "6 (2027-01-08T15:16:08.217Z, user \"alice\" at 127.0.0.1:43462)"),
            ("lease timetolive 6c24f4ec7af2fdba --keys", "attached keys([app/leased])"),
            ("user list", "alice\nbob\nroot\n"),
            ("endpoint hashkv", ", 1917326231, 6\n"),
        ] {
            let output = ctl(member, &format!("--user=root:root {line}"));
            assert!(output.contains(expected), "{line} on {}: {output}", member.name());
        }
    }

    let journal = ctl(&cluster.members[0], "--user=root:root journal --since=2027-01-08T00:00:00Z");
    assert!(journal.contains("2027-01-08T15:16:09.542Z, UserAdd, 104 ms, ok"), "{journal}");
    ctl(&cluster.members[0], "--user=alice:alice put app/colour blue");
}

#[test]
fn changes_before_state_version_5_keep_their_times_and_have_no_author() {
    let mut cluster = stored_cluster("member-in-doubt");
    cluster.members.iter_mut().for_each(Server::spawn);
    let member = &mut cluster.members[INTACT];
    member.wait_ready();
    // The trail begins with state version 5.
    block_until("the cluster has a trail", || run_ctl(&built("holdfastctl"), member, &["audit", "--once"]).0);
    ctl(member, "put later value");

    // The journal has this time between the two stored keys.
    assert_eq!(ctl(member, "get --from-key a --keys-only --at=2027-01-04T17:56:20Z"), "earlier\n\n");
    assert!(ctl(member, "blame earlier").contains("not recorded"));
    assert!(ctl(member, "blame later").contains("127.0.0.1:"));
}

#[tokio::test]
async fn member_waits_for_the_intact_one_and_then_recovers() {
    let mut cluster = stored_cluster("member-in-doubt");
    cluster.members[IN_DOUBT].spawn();
    cluster.members[LAGGING].spawn();
    until_it_reports(&cluster.members[IN_DOUBT], names_only_the_intact_member).await;

    cluster.members[INTACT].spawn();
    for member in &mut cluster.members {
        assert!(has_key(member, "earlier").await, "{}", member.log_tail());
        assert!(has_key(member, "last").await, "{}", member.log_tail());
    }
}

/// Consent is given for the id of a doubt. It would not count if the member had only found the damage in its log again.
#[tokio::test]
async fn consent_to_the_stored_doubt_ends_the_wait() {
    let mut cluster = stored_cluster("member-in-doubt");
    let warning = accept_loss(&cluster.members[IN_DOUBT], &[]);
    assert!(!warning.status.success(), "{warning:?}");
    assert!(names_only_the_intact_member(&String::from_utf8_lossy(&warning.stdout)), "{warning:?}");

    let consent = accept_loss(&cluster.members[IN_DOUBT], &["--yes"]);
    assert!(consent.status.success(), "{consent:?}");

    cluster.members[IN_DOUBT].spawn();
    cluster.members[LAGGING].spawn();
    assert!(has_key(&mut cluster.members[IN_DOUBT], "earlier").await);
    assert!(!has_key(&mut cluster.members[IN_DOUBT], "last").await);
}

/// The two other members are down, so the member can know how far they had come only from its ledger.
#[tokio::test]
async fn member_keeps_the_stored_sightings() {
    let mut cluster = stored_cluster("member-in-doubt");
    let member = &mut cluster.members[IN_DOUBT];
    let path = member.directory().join("member/ledger");
    let stored = fs::read(&path).expect("it has a ledger");
    let sightings = stored.last_chunk::<SIGHTINGS_BYTES>().expect("they end the file");

    member.spawn();
    until_it_reports(member, |error| error.contains("this member waits for")).await;
    member.terminate();

    let current = fs::read(&path).expect("it has a ledger");
    assert!(current.windows(SIGHTINGS_BYTES).any(|bytes| bytes == sightings), "{}", member.log_tail());
}

//! `--from-etcd` with the directories of real releases of etcd, and the hashes that show that their data is equal.

mod comparison;
mod crashes;
mod history;
mod mixed;
mod pasts;
mod remedies;
mod rolling;
mod way_back;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{FailoverClient, ProcessCluster, STEADY, status};
use holdfast_tests::etcd::{EARLIER_VERSIONS, VERSION, server_of};
use holdfast_tests::process::{Program, Server, built};
use holdfast_tests::wait::until;

/// The supported releases of etcd that are available, with their minor versions.
fn releases() -> Vec<(u32, Program)> {
    let versions = (5..).zip(EARLIER_VERSIONS.into_iter().chain([VERSION]));
    versions.filter_map(|(minor, version)| Some((minor, or_skip(server_of(version))?))).collect()
}

fn start(server: &mut Server, program: &Program, flags: &[&str]) {
    server.set_program(program.clone());
    server.set_flags(flags);
    server.spawn();
    server.wait_ready();
}

/// From its next start on, the member runs Holdfast with the same flags.
fn become_holdfast(server: &mut Server) {
    server.set_program(Program::holdfast());
    server.set_variable("ETCD_FROM_ETCD", "true");
}

/// Compares the members at the revision that the first one has.
async fn assert_equal_hashes(cluster: &ProcessCluster, token: Option<String>) {
    let mut revision = None;
    let mut hashes = Vec::new();
    for member in &cluster.members {
        let mut client = Client { token: token.clone(), ..Client::new(&member.endpoint()) };
        until("the member has caught up", async || {
            let range = client.request(pb::RangeRequest { key: "k".into(), ..Default::default() });
            let header = client.kv.range(range).await.ok().and_then(|response| response.into_inner().header);
            revision = revision.or(header.map(|header| header.revision));
            header.is_some()
        })
        .await;
        hashes.push(hash(&mut client, revision.expect("it was just set")).await.expect("served"));
        let alarms = ["differs from that of etcd", "users or roles differ", "lacks a lease"];
        assert!(!alarms.iter().any(|alarm| member.log().contains(alarm)), "{}", member.log_tail());
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

/// Whether `check-config` accepts the directory of a member, and its problems and warnings.
fn check_config(member: &Server, flags: &[&str]) -> (bool, String) {
    let mut command = Command::new(built("holdfast"));
    command.args(["check-config", "--from-etcd", "--initial-advertise-peer-urls", &member.peer_url()]);
    let output = command.args(flags).arg("--data-dir").arg(member.directory()).output().expect("it is built");
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Checks that `check-config` and a start refuse the directory for this reason.
fn assert_refused(server: &mut Server, reason: &str) {
    let before = contents(server.directory());
    let (is_valid, problems) = check_config(server, &[]);
    assert!(!is_valid && problems.contains(reason), "{problems}");
    assert!(contents(server.directory()) == before, "the directory was changed");
    assert!(refusal(server, &["--from-etcd"]).contains(reason), "{}", server.log_tail());
}

/// Starts Holdfast, which must refuse to. Returns its last line.
fn refusal(server: &mut Server, flags: &[&str]) -> String {
    let before = contents(server.directory());
    server.set_program(Program::holdfast());
    server.set_flags(flags);
    server.spawn();
    assert_eq!(server.wait_end().code(), Some(1), "{}", server.log_tail());
    assert!(contents(server.directory()) == before, "the directory was changed");
    server.log().lines().last().expect("it has given a reason").to_owned()
}

/// The checksum of each file below a directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let paths = std::fs::read_dir(directory).expect("it exists").flatten().map(|entry| entry.path());
    let of_path = |path: PathBuf| match std::fs::read(&path) {
        Ok(bytes) => BTreeMap::from([(path, crc32c::crc32c(&bytes))]),
        Err(_) => contents(&path),
    };
    paths.flat_map(of_path).collect()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-Rp").args([from, to]).status().expect("cp is installed").success());
}

/// The hash of a revision, with its compact revision. `None`: it is refused.
async fn hash(client: &mut Client, revision: i64) -> Option<(u32, i64)> {
    let request = client.request(pb::HashKvRequest { revision });
    let response = client.maintenance.hash_kv(request).await.ok()?.into_inner();
    Some((response.hash, response.compact_revision))
}

/// The ids of the cluster and of a member.
async fn ids(server: &Server) -> (u64, u64) {
    let header = status(&server.endpoint()).await.expect("it runs").header.unwrap_or_default();
    (header.cluster_id, header.member_id)
}

/// All members are killed while clients write, so their logs and databases end at different entries. They move to
/// Holdfast, back to etcd, and to Holdfast again.
async fn move_killed_cluster(minor: u32, etcd: Program, size: usize) {
    let flags = [STEADY, &["--snapshot-count=50"]].concat();
    let mut cluster = ProcessCluster::start(etcd.clone(), size, &flags);
    let mut old_ids = Vec::new();
    for member in &cluster.members {
        old_ids.push(ids(member).await);
    }
    let lease = Client::new(&cluster.endpoints()[0]).grant(600).await.expect("served");
    let acknowledged = Arc::new(Mutex::new(BTreeMap::new()));
    let write = |number: usize| {
        let mut client = FailoverClient::new(&cluster.endpoints(), number);
        let acknowledged = Arc::clone(&acknowledged);
        tokio::spawn(async move {
            for key in (0_u64..).map(|count| format!("k{number}/{count}")) {
                if let Ok(revision) = client.put(key.clone(), "v".to_owned()).await {
                    acknowledged.lock().expect("no writer panics").insert(key, revision);
                }
            }
        })
    };
    let writers: Vec<_> = (0..6).map(write).collect();
    let count = || acknowledged.lock().expect("no writer panics").len();
    until("etcd has acknowledged writes", async || count() > 300).await;
    for goes_back in [false, true, false] {
        cluster.members.iter_mut().for_each(Server::kill);
        let before = count();
        for member in &mut cluster.members {
            if goes_back {
                way_back::to_etcd(member.directory(), &format!("--version=3.{minor}"))
                    .expect("it is stopped");
                member.set_program(etcd.clone());
            } else {
                become_holdfast(member);
            }
            member.spawn();
        }
        cluster.members.iter_mut().for_each(Server::wait_ready);
        until("the next program has acknowledged writes", async || count() > before + 100).await;
    }
    writers.iter().for_each(tokio::task::JoinHandle::abort);

    let acknowledged = acknowledged.lock().expect("no writer panics").clone();
    let last = *acknowledged.values().max().expect("there are writes");
    let mut hashes = Vec::new();
    for (member, old_ids) in cluster.members.iter().zip(old_ids) {
        let mut client = Client::new(&member.endpoint());
        let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let kvs = client.kv.range(all).await.expect("served").into_inner().kvs;
        let stored: BTreeMap<&[u8], _> =
            kvs.iter().map(|kv| (&kv.key[..], (kv.mod_revision, kv.version))).collect();
        for (key, revision) in &acknowledged {
            assert_eq!(stored.get(key.as_bytes()), Some(&(*revision, 1)), "{key} on {}", member.name());
        }
        let ttl =
            client.lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: false }).await;
        assert_eq!(ttl.expect("served").into_inner().granted_ttl, 600);
        assert_eq!(ids(member).await, old_ids);
        hashes.push(hash(&mut client, last).await.expect("served"));
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_member_keeps_all_acknowledged_writes() {
    for (minor, etcd) in releases() {
        move_killed_cluster(minor, etcd, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_cluster_keeps_all_acknowledged_writes() {
    for (minor, etcd) in releases() {
        move_killed_cluster(minor, etcd, 3).await;
    }
}

/// etcd serves clients before it writes its database for the first time.
#[tokio::test]
async fn members_whose_data_is_only_in_the_log_move() {
    for (_, etcd) in releases() {
        for size in [1, 3] {
            let mut cluster = ProcessCluster::start(etcd.clone(), size, &["--backend-batch-interval=1h"]);
            let leader = cluster.leader().await;
            cluster.members.swap(leader, size - 1);
            let revision = Client::new(&cluster.endpoints()[0]).put("k", "v").await.expect("served");
            let expected = hash(&mut Client::new(&cluster.endpoints()[0]), revision).await.expect("served");
            for member in &mut cluster.members {
                member.kill();
                start(member, &Program::holdfast(), &[STEADY, &["--from-etcd"]].concat());
                assert_eq!(hash(&mut Client::new(&member.endpoint()), revision).await, Some(expected));
            }
        }
    }
}

#[tokio::test]
async fn directory_is_refused_while_etcd_uses_it_and_without_the_flag() {
    let Some((_, etcd)) = releases().pop() else { return };
    let mut cluster = ProcessCluster::start(etcd.clone(), 1, &[]);
    let mut second = Server::new(Program::holdfast(), cluster.members[0].directory(), "second");
    second.set_flags(&["--from-etcd"]);
    second.spawn();
    assert_eq!(second.wait_end().code(), Some(1));
    assert!(second.log().contains("is in use by another process"), "{}", second.log_tail());

    let member = &mut cluster.members[0];
    member.kill();
    assert!(refusal(member, &[]).contains("start with --from-etcd"));
    start(member, &etcd, STEADY);
}

#[tokio::test]
async fn damaged_and_foreign_files_are_refused() {
    let Some((_, etcd)) = releases().pop() else { return };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(etcd, scratch.path(), &[]);
    Client::new(&server.endpoint()).put("k", "a value").await.expect("served");
    server.terminate();
    let member = server.directory().join("member");
    let segment = member.join("wal/0000000000000000-0000000000000000.wal");
    let mut bytes = std::fs::read(&segment).expect("etcd has written it");
    bytes.truncate(4096);
    let value_at = bytes.windows(7).position(|part| part == b"a value").expect("the put is in the log");
    let mut changed = bytes.clone();
    changed[value_at] = b'b';
    std::fs::write(&segment, changed).expect("it is writable");
    assert_refused(&mut server, "0000000000000000.wal is damaged at byte");
    assert_refused(&mut server, "replace it with a new member of etcd");
    std::fs::remove_file(&segment).expect("it exists");
    assert_refused(&mut server, "if etcd has run with --wal-dir, pass that flag");
    std::fs::write(&segment, bytes).expect("it is writable");
    std::fs::write(member.join("snap/db"), [7; 20_000]).expect("it is writable");
    assert_refused(&mut server, "snap/db: invalid database");
}

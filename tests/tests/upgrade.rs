//! Rolling upgrades from the server of an earlier commit, and the way back. `ci/upgrade` builds that server, and runs
//! these tests.

#![cfg(not(madsim))]

use std::path::PathBuf;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status, until};
use holdfast_tests::process::{Program, Server, built, run_ctl};
use holdfast_tests::ring3::{Plan, Run};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};

/// Number of revisions that clients must write under each leader.
const REVISIONS: i64 = 30;

/// More log than a leader keeps for its followers, in MiB.
const FILL_MIB: usize = 80;

fn earlier() -> Program {
    let path = std::env::var_os("HOLDFAST_PREVIOUS").expect("ci/upgrade names the earlier server");
    Program::Holdfast(PathBuf::from(path))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_upgraded_under_load() {
    let mut run = Run::start(Plan { program: earlier(), ..Plan::new(12, 3) }).await;
    replace_all(&mut run, &Program::holdfast()).await;
    println!("upgrade: {:?}", run.end().await);
}

/// The earlier server opens directories that this one has created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_go_back_under_load() {
    let mut run = Run::start(Plan::new(13, 3)).await;
    replace_all(&mut run, &earlier()).await;
    println!("way back: {:?}", run.end().await);
}

/// Replaces the program of three members, one by one. In each mixed cluster, each of the two programs leads for a while.
async fn replace_all(run: &mut Run, next: &Program) {
    let former = run.cluster.members[0].program().clone();
    lead(run, 0).await;
    // Both other members have the former program, so that it sends the snapshot.
    restart_with_snapshot(run, 0, next).await;
    lead(run, 1).await;
    lead(run, 0).await;
    // This member continues from the checkpoints and the log that the former program has written.
    restart(run, 1, next);
    lead(run, 2).await;
    lead(run, 1).await;
    // Both other members have the next program, so that it sends the snapshot.
    restart_with_snapshot(run, 2, &former).await;
    lead(run, 2).await;
    restart(run, 2, next);
    lead(run, 2).await;
}

/// Starts a member with `program`, after SIGTERM if it runs.
fn restart(run: &mut Run, index: usize, program: &Program) {
    run.note(format!("m{index} is restarted with {}", program.path().display()));
    let member = &mut run.cluster.members[index];
    if member.is_running() {
        member.terminate();
    }
    member.set_program(program.clone());
    run.spawn(index);
    run.cluster.members[index].wait_ready();
}

/// Restarts a member after it has missed so much of the log that it needs a snapshot.
async fn restart_with_snapshot(run: &mut Run, index: usize, program: &Program) {
    let snapshots = |run: &Run| run.cluster.members[index].log().matches("applied snapshot").count();
    run.cluster.members[index].terminate();
    let before = snapshots(run);
    fill_log(&run.cluster.endpoints()[0]).await;
    restart(run, index, program);
    until("the member has applied a snapshot", async || snapshots(run) > before).await;
}

/// Fills the log without a revision, which the checker could not explain: the compare of the transaction always fails.
async fn fill_log(endpoint: &str) {
    let never = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key: "never".into(),
        target_union: Some(TargetUnion::Version(1)),
        ..Default::default()
    };
    let put = pb::PutRequest { key: "never".into(), value: vec![b'v'; 1 << 20].into(), ..Default::default() };
    let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    let request = pb::TxnRequest { compare: vec![never], success: vec![put], failure: Vec::new() };
    let mut client = Client::new(endpoint);
    for _ in 0..FILL_MIB {
        until("the log grows", async || match client.kv.txn(request.clone()).await {
            Ok(_) => true,
            // A busy machine causes elections.
            Err(error) if error.code() == tonic::Code::Unavailable => false,
            Err(error) => panic!("{error}"),
        })
        .await;
    }
}

/// Makes a member the leader, and waits until all members have applied `REVISIONS` writes from one of its terms.
async fn lead(run: &mut Run, index: usize) {
    run.note(format!("m{index} becomes the leader"));
    let cluster = &run.cluster;
    // The term in which the member leads, and the revision when that was first seen.
    let mut began = (0, 0);
    until("clients write under the chosen leader", async || {
        let mut headers = Vec::new();
        let leader = cluster.leader().await;
        for member in &cluster.members {
            let Ok(status) = status(&member.endpoint()).await else { return false };
            headers.push(status.header.expect("every response has a header"));
        }
        let chosen = &headers[index];
        if leader != index {
            let request = pb::MoveLeaderRequest { target_id: chosen.member_id };
            // An election may come first. The next round sees the result in either case.
            Client::new(&cluster.members[leader].endpoint()).maintenance.move_leader(request).await.ok();
            return false;
        }
        if began.0 != chosen.raft_term {
            began = (chosen.raft_term, chosen.revision);
        }
        headers.iter().all(|header| header.revision >= began.1 + REVISIONS)
    })
    .await;
}

/// Runs a command as `user`, whose password is its name. Returns whether it succeeded, and its output.
fn ctl_as(user: &str, member: &Server, command: &str) -> (bool, String) {
    let line = format!("--user={user}:{user} --dial-timeout=60s --command-timeout=60s {command}");
    run_ctl(&built("holdfastctl"), member, &line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed, and returns its output.
fn output_as(user: &str, member: &Server, command: &str) -> String {
    let (has_succeeded, output) = ctl_as(user, member, command);
    assert!(has_succeeded, "{command} as {user} on {}: {output}", member.name());
    output
}

/// Creates a user who may use only the key of its name, and a lease for that key. Returns the id of the lease.
fn add_user(user: &str, member: &Server) -> String {
    output_as("root", member, &format!("role add {user}"));
    output_as("root", member, &format!("role grant-permission {user} readwrite {user}"));
    output_as("root", member, &format!("user add {user}:{user}"));
    output_as("root", member, &format!("user grant-role {user} {user}"));
    let granted = output_as(user, member, "lease grant 3600");
    let lease = granted.split(' ').nth(1).expect("the id is the second word");
    output_as(user, member, &format!("put {user} kept --lease={lease}"));
    lease.to_owned()
}

/// The clients of ring 3 have no passwords and only short leases, so this test has a cluster of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_and_leases_survive_the_upgrade_and_the_way_back() {
    // Leaders hand over before they stop, and the long timeout prevents other elections.
    let flags = ["--bcrypt-cost=4", "--election-timeout=5000"];
    let mut cluster = ProcessCluster::start(earlier(), 3, &flags);
    let mut ids = Vec::new();
    for member in &cluster.members {
        let status = status(&member.endpoint()).await.expect("the member is ready");
        ids.push(status.header.expect("every response has a header").member_id);
    }
    for command in ["user add root:root", "user grant-role root root", "auth enable"] {
        output_as("root", &cluster.members[0], command);
    }
    let mut users = vec![("first".to_owned(), add_user("first", &cluster.members[0]))];
    for program in [Program::holdfast(), earlier()] {
        for (index, id) in ids.iter().enumerate() {
            let member = &mut cluster.members[index];
            member.terminate();
            member.set_program(program.clone());
            member.spawn();
            member.wait_ready();
            let id = format!("{id:x}");
            cluster.ctl_text(&[
                "--user=root:root",
                "--dial-timeout=60s",
                "--command-timeout=60s",
                "move-leader",
                &id,
            ]);
            let user = format!("user{}", users.len());
            let lease = add_user(&user, &cluster.members[index]);
            users.push((user, lease));
            // The restarted member has read all users from its disk, and the others have received the last one.
            users.iter().for_each(|(user, lease)| check_user(user, lease, &cluster.members[index]));
            let (user, lease) = users.last().expect("a user was added");
            cluster.members.iter().for_each(|member| check_user(user, lease, member));
        }
    }
}

fn check_user(user: &str, lease: &str, member: &Server) {
    assert_eq!(output_as(user, member, &format!("get {user} --print-value-only")), "kept\n");
    let (is_allowed, refusal) = ctl_as(user, member, "get another");
    assert!(!is_allowed && refusal.contains("permission denied"), "{refusal}");
    let described = output_as(user, member, &format!("lease timetolive {lease} --keys"));
    assert!(
        described.contains("TTL(3600s)") && described.contains(&format!("keys([{user}])")),
        "{described}"
    );
}

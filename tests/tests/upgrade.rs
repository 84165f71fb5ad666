//! Rolling upgrades from the previous release, and the way back. `ci/upgrade` builds its server, and runs these tests.

#![cfg(not(madsim))]

use std::path::PathBuf;
use std::time::Duration;

use holdfast_core::internal::state::STATE_VERSION;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::process::{Program, Server, built, run_ctl};
use holdfast_tests::ring3::{Plan, Run, filler};
use holdfast_tests::wait::until;

/// Number of revisions that clients must write under each leader.
const REVISIONS: i64 = 30;

/// More log than a leader keeps for its followers, in MiB.
const FILL_MIB: usize = 80;

/// A leader keeps the log for a silent follower for up to an election timeout, and drops it with the next write. It
/// reports neither, so the test waits for twice that timeout.
const KEEPS_LOG_FOR: Duration = Duration::from_secs(6);

fn earlier() -> Program {
    let path = std::env::var_os("HOLDFAST_PREVIOUS").expect("ci/upgrade names the earlier server");
    Program::Holdfast(PathBuf::from(path))
}

/// The way back is open until the last member is upgraded, and the cluster raises its state version.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_upgraded_and_go_back_under_load() {
    let mut run = Run::start(Plan { program: earlier(), ..Plan::steady(12, 3) }).await;
    upgrade_two_members(&mut run).await;
    for index in [0, 1] {
        restart(&mut run, index, &earlier());
        lead(&mut run, index).await;
    }

    for index in [0, 1, 2] {
        restart(&mut run, index, &Program::holdfast());
        lead(&mut run, index).await;
    }
    let has_raised = |member: &Server| member.log().contains(&format!("\"state-version\":{STATE_VERSION}"));
    until("the state version is raised", async || run.cluster.members.iter().all(has_raised)).await;
    lead(&mut run, 0).await;
    println!("upgrade and way back: {:?}", run.end().await);
}

/// Upgrades two of three members, one by one. In each mixed cluster, each of the two programs leads for a while.
async fn upgrade_two_members(run: &mut Run) {
    lead(run, 0).await;
    // Both other members have the earlier program, so that it sends the snapshot.
    restart_with_snapshot(run, 0, &Program::holdfast()).await;
    lead(run, 1).await;
    lead(run, 0).await;
    // This member continues from the checkpoints and the log that the earlier program has written.
    restart(run, 1, &Program::holdfast());
    lead(run, 2).await;
    lead(run, 1).await;
    // Both other members have this program, so that it sends the snapshot.
    restart_with_snapshot(run, 2, &earlier()).await;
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
    let mut client = Client::new(&run.cluster.members[run.cluster.leader().await].endpoint());
    for _ in 0..FILL_MIB {
        client.kv.txn(filler()).await.expect("two of three serve");
    }
    tokio::time::sleep(KEEPS_LOG_FOR).await;
    client.kv.txn(filler()).await.expect("two of three serve");
    restart(run, index, program);
    until("the member has applied a snapshot", async || snapshots(run) > before).await;
}

/// Makes a member the leader, and waits until all members have applied `REVISIONS` further writes.
async fn lead(run: &mut Run, index: usize) {
    run.note(format!("m{index} becomes the leader"));
    let members = &run.cluster.members;
    let header = async |member: &Server| {
        status(&member.endpoint()).await.expect("it is ready").header.expect("every response has a header")
    };
    let request = pb::MoveLeaderRequest { target_id: header(&members[index]).await.member_id };
    let mut leader = Client::new(&members[run.cluster.leader().await].endpoint());
    leader.maintenance.move_leader(request).await.expect("it leads");
    let goal = header(&members[index]).await.revision + REVISIONS;
    for member in members {
        until("clients write under the chosen leader", async || header(member).await.revision >= goal).await;
    }
    assert_eq!(run.cluster.leader().await, index);
}

/// Runs a command as `user`, whose password is its name. Returns whether it succeeded, and its output.
fn ctl_as(user: &str, member: &Server, command: &str) -> (bool, String) {
    let line = format!("--user={user}:{user} {command}");
    run_ctl(&built("holdfastctl"), member, &line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed, and returns its output.
fn output_as(user: &str, member: &Server, command: &str) -> String {
    let (has_succeeded, output) = ctl_as(user, member, command);
    assert!(has_succeeded, "{command} as {user} on {}: {output}", member.name());
    output
}

fn enable_auth(member: &Server) {
    for command in ["user add root:root", "user grant-role root root", "auth enable"] {
        output_as("root", member, command);
    }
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
    let mut cluster = ProcessCluster::start(earlier(), 3, &["--bcrypt-cost=4"]);
    let mut ids = Vec::new();
    for member in &cluster.members {
        let status = status(&member.endpoint()).await.expect("the member is ready");
        ids.push(status.header.expect("every response has a header").member_id);
    }
    enable_auth(&cluster.members[0]);
    let mut users = vec![("first".to_owned(), add_user("first", &cluster.members[0]))];
    for (program, member_count) in [(Program::holdfast(), 2), (earlier(), 2), (Program::holdfast(), 3)] {
        for (index, id) in ids.iter().enumerate().take(member_count) {
            let member = &mut cluster.members[index];
            member.terminate();
            member.set_program(program.clone());
            member.spawn();
            member.wait_ready();
            let id = format!("{id:x}");
            cluster.ctl_text(&["--user=root:root", "move-leader", &id]);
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

/// This way is open for every earlier build, so `ci/upgrade --stopped` runs it with any of them.
#[test]
fn stopped_cluster_starts_on_the_data_of_the_earlier_server() {
    let mut cluster = ProcessCluster::start(earlier(), 3, &["--bcrypt-cost=4"]);
    enable_auth(&cluster.members[0]);
    let lease = add_user("first", &cluster.members[0]);
    cluster.members.iter_mut().for_each(Server::kill);

    for member in &mut cluster.members {
        member.set_program(Program::holdfast());
        member.spawn();
    }
    for member in &mut cluster.members {
        member.wait_ready();
        check_user("first", &lease, member);
    }
    add_user("second", &cluster.members[1]);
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

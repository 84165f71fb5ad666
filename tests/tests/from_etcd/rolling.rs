//! Clusters move from etcd one member at a time, while random clients continue. All that these observe is checked.
//! `HOLDFAST_DIFFERENTIAL_SEEDS` sets the seeds for each release.

use holdfast_report::is_linux;
use holdfast_tests::pair::plan;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::ring3::{Plan, Run};

use super::{assert_equal_hashes, become_holdfast, releases};

/// Stops a member in one of the two ways, unless it has been dismissed.
fn stop(run: &mut Run, member: usize) {
    let is_killed = run.rng.chance(0.5);
    run.note(("stop", member, is_killed));
    let server = &mut run.cluster.members[member];
    if server.has_ended() {
        assert!(server.log().contains("permanently removed"), "{}", server.log_tail());
    } else if is_killed {
        server.kill();
    } else {
        server.terminate();
    }
}

/// Seeds differ in the number of members, in TLS between them, and in whether the leader moves last.
async fn move_cluster(etcd: Program, seed: u64) {
    let size = if seed.is_multiple_of(3) { 5 } else { 3 };
    let mut plan = Plan { program: etcd, ..Plan::new(seed, size) };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    if seed.is_multiple_of(2) {
        let authority = Authority::new("peers");
        let pair = authority.issue(&scratch.path().join("peer"), "peer", &["127.0.0.1"]);
        plan.schemes = Schemes { peer: "https", ..Schemes::PLAIN };
        plan.flags.extend([
            "--peer-client-cert-auth".to_owned(),
            format!("--peer-trusted-ca-file={}", authority.write(&scratch.path().join("ca.crt")).display()),
            format!("--peer-cert-file={}", pair.cert.display()),
            format!("--peer-key-file={}", pair.key.display()),
        ]);
    }
    let mut run = Run::start(plan).await;
    let mut remaining: Vec<usize> = (0..size).collect();
    while !remaining.is_empty() {
        run.await_writes(20).await;
        let leader = run.leader().await;
        let is_careless = run.rng.chance(0.2);
        remaining.sort_by_key(|member| (*member == leader) != is_careless);
        let next = remaining.remove(0);
        stop(&mut run, next);
        become_holdfast(&mut run.cluster.members[next]);
        run.spawn(next);
        // Without its leader, a minority of Holdfast may be ahead of etcd. Only the next step then helps.
        if next == leader && !remaining.is_empty() {
            for member in remaining.drain(..remaining.len().saturating_sub(size / 2)) {
                stop(&mut run, member);
                become_holdfast(&mut run.cluster.members[member]);
                run.spawn(member);
            }
        }
        run.cluster.members[next].wait_ready();
        run.await_writes(20).await;
        let victim = run.rng.below(size as u64) as usize;
        stop(&mut run, victim);
        run.spawn(victim);
    }
    run.cluster.members.iter_mut().for_each(Server::wait_ready);
    assert_equal_hashes(&run.cluster, None).await;
    println!("seed {seed}: {:?}", run.end().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_notice_nothing_wrong_while_members_move_and_fail() {
    let Some(plan) = plan(&[1], 0).filter(|_| is_linux()) else { return };
    for (minor, etcd) in releases() {
        for seed in &plan.seeds {
            move_cluster(etcd.clone(), 100 * u64::from(minor) + seed).await;
        }
    }
}

//! A leader whose process ends is replaced without an election timeout, and the clients of the others see no error.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::is_linux;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::links::Links;
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::until;
use tonic::Request;

/// Three members whose election timeout is longer than any request waits.
fn patient_cluster() -> ProcessCluster {
    with_long_timeout(ProcessCluster::start(Program::holdfast(), 3, STEADY))
}

fn with_long_timeout(mut cluster: ProcessCluster) -> ProcessCluster {
    for member in &mut cluster.members {
        member.terminate();
        member.set_flags(&["--election-timeout=50000"]);
        member.spawn();
        member.wait_ready();
    }
    cluster
}

/// Puts a key as Kubernetes would, and returns its previous version.
async fn put_with_leader(mut client: Client) -> i64 {
    let mut request = Request::new(pb::PutRequest { key: "k".into(), prev_kv: true, ..Default::default() });
    request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
    request.set_timeout(std::time::Duration::from_secs(30));
    let response = client.kv.put(request).await.expect("the put waits for the next leader");
    response.into_inner().prev_kv.map_or(0, |previous| previous.version)
}

/// Ends the leader while a client writes through a follower. Each put has to succeed, and to be applied once.
async fn end_leader_under_puts(cluster: &mut ProcessCluster, end: fn(&mut Server)) {
    let leader = cluster.leader().await;
    let mut client = Client::new(&cluster.members[(leader + 1) % 3].endpoint());
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let writer = client.clone();
    let puts = tokio::spawn(async move {
        for version in 0.. {
            let is_last = stopped.try_recv().is_ok();
            assert_eq!(put_with_leader(writer.clone()).await, version);
            if is_last {
                return;
            }
        }
    });
    until("the puts have begun", async || client.get("k", 0).await.is_ok_and(|found| found.is_some())).await;
    end(&mut cluster.members[leader]);
    stop.send(()).expect("no put has failed");
    puts.await.expect("no put has failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_is_replaced_without_a_timeout() {
    let mut cluster = patient_cluster();
    end_leader_under_puts(&mut cluster, Server::kill).await;
    until("the timelines name the evidence", async || {
        String::from_utf8_lossy(&cluster.ctl(&["why", "leader"]).stdout).contains("process was seen to end")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_require_a_leader_outlast_a_handover() {
    end_leader_under_puts(&mut patient_cluster(), |leader| {
        leader.terminate();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_behind_a_proxy_is_replaced_without_a_timeout() {
    if !is_linux() {
        return;
    }
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 3, STEADY);
    let _proxies = Links::between(&mut cluster.members).await;
    cluster.start_all();
    let mut cluster = with_long_timeout(cluster);

    end_leader_under_puts(&mut cluster, Server::kill).await;

    let answer = || {
        String::from_utf8_lossy(&cluster.ctl(&["why", "leader"]).stdout)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    until("the timelines name the evidence", async || answer().contains("it answered no new ones")).await;
    assert!(!answer().contains("seen to end"), "{}", answer());
}

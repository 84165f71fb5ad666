//! Log lines for which start scripts and test libraries wait. Each test runs against etcd too, if it is installed.

use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::process::Server;
use holdfast_tests::wait::{until_logged, until_logged_after};

/// Bitnami's image starts a member on its old data, and keeps the data only if the first of these texts appears.
const STILL_A_MEMBER: &str = r#""msg":"established TCP streaming connection with remote peer""#;
const REMOVED: &str =
    r#""msg":"server error","error":"the member has been permanently removed from the cluster""#;
const OTHER_MEMBER: &str = r#""msg":"ignored streaming request; ID mismatch""#;
const OTHER_CLUSTER: &str = r#""error":"cluster ID mismatch""#;

#[tokio::test]
async fn start_and_stop_have_the_messages_of_etcd() {
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let mut server = Server::new(program, &scratch.path().join("m1"), "m1");
        server.bootstrap(&["--initial-cluster", &format!("m1={}", server.peer_url())]);
        server.set_flags(STEADY);
        server.set_variable("ETCD_QUOTA_BACKEND_BYTES", "9000000000");
        server.set_variable("ETCD_ON_K8S", "yes");
        server.spawn();
        for message in [
            "recognized and used environment variable",
            "unrecognized environment variable",
            "quota exceeds the maximum value",
            "now serving peer/client/metrics",
            "published local member to cluster through raft",
            "set initial cluster version",
            "enabled capabilities for version",
            "ready to serve client requests",
        ] {
            until_logged(&server, &[&format!(r#""msg":"{message}""#)]).await;
        }
        server.wait_ready();
        server.terminate();
        let log = server.log();
        assert!(
            log.contains(r#""msg":"closing etcd server""#) && log.contains("closed etcd server"),
            "{log}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_member_logs_whether_it_still_belongs_to_its_cluster() {
    for program in all_programs() {
        let flags = [STEADY, &["--strict-reconfig-check=false"]].concat();
        let mut cluster = ProcessCluster::start(program, 3, &flags);
        let index = (cluster.leader().await + 1) % 3;
        let status = status(&cluster.members[index].endpoint()).await;
        let id = format!("{:x}", status.expect("served").header.unwrap_or_default().member_id);
        for (is_removed, expected) in [(false, STILL_A_MEMBER), (true, REMOVED)] {
            cluster.members[index].kill();
            if is_removed {
                cluster.change(&["member", "remove", &id]).await;
            }
            let skipped = cluster.members[index].log().len();
            cluster.members[index].spawn();
            until_logged_after(&cluster.members[index], skipped, &[expected]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_of_another_cluster_logs_the_mismatch() {
    for program in all_programs() {
        let mut cluster = ProcessCluster::start(program, 1, &[]);
        let mut other = cluster.new_member();
        let both = format!("{},{}={}", cluster.initial_cluster(), other.name(), other.peer_url());
        other.bootstrap(&["--initial-cluster", &both]);
        other.spawn();
        until_logged(&other, &[OTHER_CLUSTER]).await;
        until_logged(&cluster.members[0], &[r#""msg":"request cluster ID mismatch""#]).await;
        let log = cluster.members[0].log();
        assert!(!log.contains(OTHER_CLUSTER), "a script would delete the data of the healthy member: {log}");
    }
}

/// The URL of a member that was added, but never started, leads to the first member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_at_the_url_of_another_logs_the_mismatch() {
    for program in all_programs() {
        let cluster = ProcessCluster::start(program, 2, &["--strict-reconfig-check=false"]);
        let url = cluster.members[0].peer_url().replace("127.0.0.1", "localhost");
        cluster.change(&["member", "add", "m3", "--learner", "--peer-urls", &url]).await;
        until_logged(&cluster.members[0], &[OTHER_MEMBER]).await;
    }
}

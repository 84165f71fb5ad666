//! `holdfastctl cluster` finds endpoints that do not belong together.

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server, built};

use super::{ctl, run};

fn overview(members: &[Server]) -> String {
    let endpoints: Vec<String> = members.iter().map(Server::endpoint).collect();
    let (code, text) = run(&built("holdfastctl"), &["cluster", "--endpoints", &endpoints.join(",")]);
    assert_eq!(code, Some(1), "{text}");
    text
}

#[test]
fn members_that_have_each_formed_a_cluster_are_found() {
    let scratch = [(); 2].map(|()| tempfile::tempdir().expect("a scratch directory"));
    let members = scratch.each_ref().map(|scratch| Server::start(Program::holdfast(), scratch.path(), &[]));
    let text = overview(&members);
    assert!(text.contains("Split brain: the endpoints belong to 2 clusters"), "{text}");
}

#[test]
fn member_that_was_forced_into_a_new_cluster_is_found() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let forced = &mut cluster.members[2];
    forced.terminate();
    // Members that reach it learn that they were removed, and stop. The split lasts only while they cannot.
    forced.set_flags(&["--force-new-cluster", "--listen-peer-urls=http://127.0.0.1:0"]);
    forced.spawn();
    forced.wait_ready();
    ctl(forced, &["put", "k", "of the minority"]);
    cluster.members[0].wait_ready();
    ctl(&cluster.members[0], &["put", "k", "of the majority"]);
    // What is reported depends on the member whose list is shown.
    let text = overview(&cluster.members);
    assert!(
        text.contains("each consider themselves the leader") || text.contains("is not a member any more"),
        "{text}"
    );
}

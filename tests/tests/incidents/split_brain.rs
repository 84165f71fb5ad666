//! `holdfastctl cluster` finds endpoints that do not belong together, and does not choose between them.

use std::path::Path;
use std::process::Command;

use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::process::{Program, Server, built, free_port};
use holdfast_tests::wait::{CTL_TIMEOUTS, until};

use super::{ctl, path_in, run};

/// The exit code and the output of `cluster`.
pub fn examine(endpoints: &[String], flags: &[&str]) -> (Option<i32>, String) {
    run(
        &built("holdfastctl"),
        &[&["cluster", "--endpoints", &endpoints.join(",")], &CTL_TIMEOUTS[..], flags].concat(),
    )
}

/// Checks that `snapshot save --newest` saves a file exactly if the endpoints have one history.
fn check_newest(endpoints: &[String], history_count: usize) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = path_in(scratch.path(), "newest.db");
    let save = ["snapshot", "save", "--newest", &file, "--endpoints", &endpoints.join(",")];
    let (code, text) = run(&built("holdfastctl"), &[&save[..], &CTL_TIMEOUTS].concat());

    let is_split = history_count > 1;
    assert_eq!((code, Path::new(&file).exists()), (Some(i32::from(is_split)), !is_split), "{text}");
    assert_eq!(text.contains(&format!("belong to {history_count} different histories")), is_split, "{text}");
}

/// Checks that each rotation of the endpoints shows the same cluster out of `count`. Returns the last output.
fn check_split(mut endpoints: Vec<String>, count: usize) -> String {
    let mut texts = Vec::new();
    for _ in 0..endpoints.len() {
        endpoints.rotate_left(1);
        let (code, text) = examine(&endpoints, &[]);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains(&format!("Split brain: the endpoints belong to {count} clusters")), "{text}");
        assert!(!text.contains("not a member any more") && !text.contains("Stop it"), "{text}");
        texts.push(text);
    }
    let shown = |text: &String| Some(text.split_once("Shown here: ")?.1.split_once(" (")?.0.to_owned());
    assert!(texts.iter().all(|text| shown(text) == shown(&texts[0])), "{texts:?}");
    texts.remove(0)
}

/// Starts a copy of a stopped member as a cluster of its own.
fn forced_copy(original: &Server, name: &str) -> Server {
    let directory = original.directory().with_file_name(name);
    let copied = Command::new("cp").arg("-R").arg(original.directory()).arg(&directory).status();
    assert!(copied.expect("cp can be started").success());
    let mut copy = Server::new(original.program().clone(), &directory, name);
    copy.set_flags(&["--force-new-cluster"]);
    copy.spawn();
    copy.wait_ready();
    copy
}

#[test]
fn members_that_have_each_formed_a_cluster_are_found() {
    let scratch = [(); 2].map(|()| tempfile::tempdir().expect("a scratch directory"));
    let start = |scratch: &Path| Server::start(Program::holdfast(), scratch, &["--bcrypt-cost=4"]);
    let members = scratch.each_ref().map(|scratch| start(scratch.path()));
    let endpoints = || members.iter().map(Server::endpoint).collect::<Vec<_>>();
    check_split(endpoints(), 2);
    check_newest(&endpoints(), 2);
    // The token of one cluster is invalid in the other.
    for member in &members {
        ctl(member, &["user", "add", "root:secret"]);
        ctl(member, &["auth", "enable"]);
    }
    let (code, text) = examine(&endpoints(), &["--user=root:secret"]);
    assert!(code == Some(1) && text.contains("the endpoints belong to 2 clusters"), "{text}");
}

#[test]
fn member_that_was_forced_into_a_new_cluster_is_found() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    super::breaks::force(&mut cluster, 2);
    ctl(&cluster.members[2], &["put", "k", "of the minority"]);
    cluster.members[0].wait_ready();
    ctl(&cluster.members[0], &["put", "k", "of the majority"]);
    check_split(cluster.endpoints(), 2);
    check_split(cluster.endpoints()[..1].to_vec(), 2);

    check_newest(&cluster.endpoints(), 2);
    check_newest(&cluster.endpoints()[..2], 1);
    check_newest(&cluster.endpoints()[2..], 1);
}

/// Follows the advice for `was started with --force-new-cluster` in docs/operate/troubleshooting.md.
#[test]
fn majority_that_a_forced_member_has_stopped_returns_with_its_data() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let [first, second, forced] = &mut cluster.members[..] else { unreachable!("there are three members") };
    forced.terminate();
    first.wait_ready();
    ctl(first, &["put", "k", "only on the majority"]);
    first.kill();
    second.kill();
    forced.set_flags(&["--force-new-cluster"]);
    forced.spawn();
    forced.wait_ready();
    ctl(forced, &["put", "k", "of the forced member"]);
    for member in [&mut *first, &mut *second] {
        member.spawn();
        assert!(!member.wait_end().success());
        assert!(member.log().contains("was started with --force-new-cluster"), "{}", member.log_tail());
    }
    forced.terminate();
    first.spawn();
    second.spawn();
    first.wait_ready();
    assert_eq!(ctl(first, &["get", "k", "--print-value-only"]), "only on the majority");
}

#[test]
fn forced_copies_are_found_next_to_a_healthy_cluster() {
    for program in all_programs() {
        let mut cluster = ProcessCluster::start(program, 3, &[]);
        let original = &mut cluster.members[2];
        original.terminate();
        let copies = ["copy1", "copy2"].map(|name| forced_copy(original, name));
        original.spawn();
        cluster.members.iter_mut().for_each(Server::wait_ready);
        let of_copies = copies.each_ref().map(Server::endpoint).to_vec();
        let text = check_split([cluster.endpoints(), of_copies.clone()].concat(), 3);
        assert!(text.contains(": 3 members, m"), "{text}");
        check_newest(&[cluster.endpoints(), of_copies.clone()].concat(), 3);
        check_newest(&cluster.endpoints(), 1);
        check_split(of_copies, 2);
    }
}

#[tokio::test]
async fn members_without_a_quorum_have_one_history() {
    for program in all_programs() {
        let mut cluster = ProcessCluster::start(program, 4, &[]);
        ctl(&cluster.members[0], &["put", "k", "v"]);
        cluster.members[2..].iter_mut().for_each(Server::kill);
        for endpoint in &cluster.endpoints()[..2] {
            until("the member knows no leader", async || {
                status(endpoint).await.expect("it runs").leader == 0
            })
            .await;
        }
        check_newest(&cluster.endpoints(), 1);
    }
}

#[test]
fn given_endpoint_that_does_not_respond_needs_attention() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let closed = format!("127.0.0.1:{}", free_port());
    let (code, text) = examine(&[server.endpoint(), closed.clone()], &[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains(&format!("The endpoint {closed} does not respond: nothing listens there")),
        "{text}"
    );
}

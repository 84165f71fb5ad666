//! Exact recordings of real members.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_report::is_linux;
use holdfast_tests::cluster::{FailoverClient, ProcessCluster};
use holdfast_tests::links::{LinkState, Links};
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::until;

use super::{ctl, hold, path_in, simulate};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_under_load_and_faults_replay_identically() {
    if !is_linux() {
        return;
    }
    let recordings = tempfile::tempdir().expect("a scratch directory");
    let directory = path_in(recordings.path(), "recordings");
    let flags = ["--recording-dir", &directory, "--bcrypt-cost=4"];
    let mut cluster =
        ProcessCluster::prepare(recordings.path(), Program::holdfast(), Schemes::PLAIN, 3, &flags);
    let links = Links::between(&mut cluster.members).await;
    cluster.start_all();
    let puts = Arc::new(AtomicU64::new(0));
    let write = |number: usize| {
        let mut client = FailoverClient::new(&cluster.endpoints(), number);
        let puts = Arc::clone(&puts);
        tokio::spawn(async move {
            for count in 0_u64.. {
                let put = client.put(format!("k{number}/{}", count % 50), count.to_string()).await;
                puts.fetch_add(put.is_ok().into(), Ordering::Relaxed);
            }
        })
    };
    let writers: Vec<_> = (0..4).map(write).collect();
    let progress = async || {
        let before = puts.load(Ordering::Relaxed);
        until("writes succeed", async || puts.load(Ordering::Relaxed) > before + 300).await;
    };
    progress().await;
    let leader = cluster.leader().await;
    links.set_around(leader, LinkState::Silent);
    progress().await;
    links.set_all(LinkState::Open);
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    progress().await;
    cluster.members[leader].spawn();
    cluster.members[leader].wait_ready();
    progress().await;
    writers.iter().for_each(tokio::task::JoinHandle::abort);
    for member in &mut cluster.members {
        member.terminate();
    }

    let files: Vec<_> = std::fs::read_dir(&directory).expect("it was created").flatten().collect();
    assert_eq!(files.len(), 4, "one for each run");
    for file in files {
        assert_eq!(file.metadata().expect("it exists").permissions().mode() & 0o777, 0o600);
        let (code, text) = simulate(&["recording", &file.path().to_string_lossy()]);
        println!("{text}");
        assert!(code == Some(0) && text.contains("The replay is identical through turn"), "{text}");
    }
}

#[test]
fn replay_answers_reads_at_any_turn_and_ends_where_the_file_does() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = path_in(scratch.path(), "recordings");
    let flags = ["--recording-dir", &directory, "--recording-bytes=100KB", "--bcrypt-cost=4"];
    // The run ends before its first tick, so the file has as few frames as it can have.
    let flags = [&flags[..], &["--heartbeat-interval=5000", "--election-timeout=50000"]].concat();
    let mut server = Server::start(Program::holdfast(), scratch.path(), &flags);
    ctl(&server, &["user", "add", "root:pw"]);
    hold(&server, "dir/a", "600");
    ctl(&server, &["put", "dir/b", "2"]);
    ctl(&server, &["put", "dir/large", &"x".repeat(100_000)]);
    server.terminate();
    let file = path_in(scratch.path(), &format!("recordings/{}-1.recording", server.name()));
    let bytes = std::fs::read(&file).expect("it was written");
    let first_line = format!("Holdfast recording {}. This file contains keys", env!("CARGO_PKG_VERSION"));
    assert!(bytes.len() <= 100_000 && bytes.starts_with(first_line.as_bytes()));

    let (code, text) = simulate(&["recording", &file, "--get", "dir/", "--prefix"]);
    assert!(code == Some(0) && text.contains("the member has continued"), "{text}");
    assert!(text.ends_with("At revision 3, 2 found: dir/a secret value dir/b 2"), "{text}");
    let (code, text) = simulate(&["recording", &file, "--until", "5", "--get", "dir/a"]);
    assert!(code == Some(0) && text.contains("through turn 5,") && text.ends_with("0 found:"), "{text}");

    std::fs::write(&file, &bytes[..bytes.len() - 1]).expect("it was written");
    let (code, text) = simulate(&["recording", &file]);
    assert!(code == Some(0) && text.contains("The file is cut or damaged from byte"), "{text}");
    let (code, text) = simulate(&["recording", "/dev/zero"]);
    assert!(code == Some(2) && text.contains("it is not a recording"), "{text}");
}

#[test]
fn restart_loop_keeps_the_recording_of_the_first_failure() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = path_in(scratch.path(), "recordings");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &["--recording-dir", &directory]);
    for run in 1..9 {
        if run < 3 {
            server.terminate();
        } else {
            server.kill();
        }
        server.spawn();
        server.wait_ready();
    }
    let exists = |run: &u32| {
        std::fs::exists(format!("{directory}/{}-{run}.recording", server.name())).is_ok_and(|it| it)
    };
    let kept: Vec<u32> = (2..10).filter(exists).collect();
    assert_eq!(kept, [3, 7, 8, 9]);
}

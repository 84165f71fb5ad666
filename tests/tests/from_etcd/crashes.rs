//! A conversion that ends at any point leaves a directory that one of the two programs opens with all data.

use std::fs;
use std::path::Path;

use holdfast_net::from_etcd::is_segment;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server};

use super::{copy, hash, releases, start};

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("it exists").flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

async fn hash_of(server: &Server) -> (u32, i64) {
    hash(&mut Client::new(&server.endpoint()), 0).await.expect("served")
}

/// Turns a finished conversion back, step by step, and starts a program in each state.
async fn start_at_each_step(etcd: &Program, has_wal_dir: bool) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let wal_dir = scratch.path().join("log");
    let wal_flag = format!("--wal-dir={}", wal_dir.display());
    let plain: &[&str] = if has_wal_dir { &[&wal_flag] } else { &[] };
    let converting = [plain, &["--from-etcd"]].concat();
    let holdfast = Program::holdfast();
    let mut server = Server::start(etcd.clone(), scratch.path(), plain);
    Client::new(&server.endpoint()).put("k", "v").await.expect("served");
    let expected = hash_of(&server).await;
    server.kill();
    let dir = server.directory().to_owned();
    let (staging, aside) = (dir.join("from-etcd.tmp"), dir.join("before-holdfast"));
    let mut check = async |program: &Program, flags: &[&str]| {
        start(&mut server, program, flags);
        assert_eq!(hash_of(&server).await, expected, "{} with {flags:?}", program.name());
        server.kill();
    };
    let undo_moves = || {
        fs::rename(&aside, &staging).expect("etcd's files are kept");
        let log_aside = wal_dir.join("before-holdfast");
        for name in if has_wal_dir { names(&log_aside) } else { Vec::new() } {
            fs::rename(log_aside.join(&name), wal_dir.join(name)).expect("it exists");
        }
    };
    check(&holdfast, &converting).await;
    assert!(!has_wal_dir || !names(&wal_dir).iter().any(|name| is_segment(name)));

    // Just after the exchange. The flag is not needed any more.
    undo_moves();
    if has_wal_dir {
        fs::write(dir.join("member/snap"), "").expect("it is writable");
        let mut by_mistake = Server::new(etcd.clone(), &dir, "default");
        by_mistake.set_flags(plain);
        by_mistake.spawn();
        assert!(!by_mistake.wait_end().success() && by_mistake.log_tail().contains("member/snap"));
    }
    check(&holdfast, plain).await;
    assert!(aside.join("member/snap/db").exists() && !staging.exists());

    // Just before the exchange.
    undo_moves();
    let swapped = scratch.path().join("swapped");
    fs::rename(dir.join("member"), &swapped).expect("it exists");
    fs::rename(staging.join("member"), dir.join("member")).expect("it exists");
    copy(&swapped, &staging.join("member"));
    check(etcd, plain).await;
    check(&holdfast, &converting).await;
}

#[tokio::test]
async fn each_step_of_a_conversion_can_be_the_last() {
    for (_, etcd) in releases() {
        for has_wal_dir in [false, true] {
            start_at_each_step(&etcd, has_wal_dir).await;
        }
    }
}

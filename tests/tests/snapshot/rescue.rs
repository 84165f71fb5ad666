//! The commands of `holdfastutl` on the data directory of a stopped member.

use holdfast_tests::cluster::ProcessCluster;

use super::*;

const SEGMENT: &str = "data/member/wal/0000000000000001.wal";

/// The paths, lengths and times of change of everything in a directory.
fn listing(bench: &Bench, directory: &str) -> String {
    run_ok(Path::new("ls"), bench.path(), &["-lRa", "--full-time", &format!("{directory}/member")])
}

/// The hash of the history, the revision and the number of keys.
fn summary(bench: &Bench, path: &str) -> String {
    let [hash, status] = ["hashkv", "snapshot status"].map(|command| bench.utl(&format!("{command} {path}")));
    assert_eq!([(hash.code, &*hash.err), (status.code, &*status.err)], [(Some(0), ""); 2], "{path}");
    hash.out + status.out.split_once(", ").expect("the hash of the file is the first column").1
}

#[test]
fn directory_of_a_stopped_member_is_read_like_its_snapshot() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &["--bcrypt-cost=4"]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "put k1 the-last-write");
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let view = bench.view(&server);
    for command in ["snapshot restore --skip-hash-check", "snapshot status", "hashkv"] {
        let refused = bench.utl(&format!("{command} data"));
        assert!(refused.err.contains("Error: data/member is in use by a running member"), "{refused:?}");
    }
    server.kill();
    fs::create_dir(bench.path().join("data/member/wal/lost+found")).expect("scratch is writable");
    let before = listing(&bench, "data");
    for path in ["data", "data/member", "data/member/snap/db"] {
        assert_eq!(summary(&bench, path), summary(&bench, "s.db"), "{path}");
    }
    let mut restored = bench.restore(&bench.utl, "data/member/snap/db", Program::holdfast(), KEEP);
    assert_eq!(listing(&bench, "data"), before);
    restored.spawn();
    restored.wait_ready();
    assert_eq!(bench.view(&restored), view);

    // etcd leaves this file if it is started here by mistake.
    fs::create_dir(bench.path().join("data/member/snap")).expect("scratch is writable");
    bench.write("data/member/snap/db", b"");
    assert_eq!(summary(&bench, "data/member/snap/db"), summary(&bench, "s.db"));

    fs::rename(bench.path().join("data/member/wal"), bench.path().join("log")).expect("scratch is writable");
    let refused = bench.utl("snapshot status data --skip-hash-check");
    assert!(refused.err.contains("data/member/wal: there is no log here"), "{refused:?}");
    assert_eq!(
        (refused.code, summary(&bench, "data --source-wal-dir=log")),
        (Some(1), summary(&bench, "s.db"))
    );
    let name = restored.directory().display().to_string();
    restored.kill();
    let refused = bench.utl(&format!("snapshot status {name} --source-wal-dir=log"));
    assert!(refused.err.contains("log/0000000000000001.wal belongs to member"), "{refused:?}");
}

#[test]
fn damaged_log_needs_the_flag_and_the_loss_is_named() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    for key in ["a", "b", "c", "d"] {
        bench.run_holdfastctl(&server, &format!("put {key} value-of-{key}"));
    }
    server.kill();
    let mut segment = fs::read(bench.path().join(SEGMENT)).expect("the member has a log");
    let at = segment.windows(10).position(|bytes| bytes == b"value-of-c").expect("the log has the value");
    segment[at] ^= 1;
    bench.write(SEGMENT, &segment);
    let damage = format!("{SEGMENT}: the record at offset {} is damaged", at / 4096 * 4096);
    for command in ["snapshot restore", "snapshot status", "hashkv"] {
        let refused = bench.utl(&format!("{command} data"));
        assert_eq!((refused.code, &*refused.out), (Some(1), ""), "{refused:?}");
        assert!(refused.err.contains(&damage), "{refused:?}");
        assert!(refused.err.ends_with("up to revision 3 with --skip-hash-check\n"), "{refused:?}");
    }
    assert!(!bench.path().join("default.etcd").exists());
    let status = bench.utl("snapshot status data --skip-hash-check");
    assert_eq!(status.code, Some(0), "{status:?}");
    let report = format!("{damage}\nThe last revision that is kept is 3.\nLost: entries ");
    assert!(status.err.starts_with(&report) && status.err.contains("--bump-revision="), "{status:?}");
    let mut restored = bench.restore(&bench.utl, "data", Program::holdfast(), &["--skip-hash-check"]);
    restored.spawn();
    restored.wait_ready();
    assert_eq!(bench.run_holdfastctl(&restored, "get a z"), "a\nvalue-of-a\nb\nvalue-of-b\n");
}

#[test]
fn intact_log_that_is_older_or_of_an_earlier_cluster_is_reported() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    let put_and_copy = |server: &mut Server, copy: &str| {
        bench.run_holdfastctl(server, &format!("put {copy} v"));
        server.terminate();
        run_ok(Path::new("cp"), bench.path(), &["-r", "data/member/wal", copy]);
    };
    let restart = |server: &mut Server| {
        server.spawn();
        server.wait_ready();
    };
    // The earlier cluster writes more, so that it has a frame at each position of the later one.
    for _ in 0..20 {
        bench.run_holdfastctl(&server, "put k v");
    }
    put_and_copy(&mut server, "foreign");
    fs::remove_dir_all(server.directory()).expect("scratch is writable");
    for copy in ["older", "newest"] {
        restart(&mut server);
        put_and_copy(&mut server, copy);
    }
    assert_eq!(summary(&bench, "data --source-wal-dir=newest"), summary(&bench, "data"));
    for (log, text) in
        [("older", "older: the log ends at frame"), ("foreign", "an earlier cluster with the same ids")]
    {
        let refused = bench.utl(&format!("snapshot status data --source-wal-dir={log}"));
        assert!(refused.code == Some(1) && refused.err.contains(text), "{refused:?}");
    }
}

#[test]
fn last_write_of_a_cluster_is_rescued_with_a_warning() {
    let bench = Bench::new();
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    // A member acknowledges a write only when it is on its own disk.
    bench.run_holdfastctl(&cluster.members[0], "put k v");
    cluster.members.iter_mut().for_each(Server::kill);
    let status = bench.utl(&format!("snapshot status {}", cluster.members[0].directory().display()));
    assert!(status.out.contains(", 2, 1, "), "{status:?}");
    assert!(status.err.contains("Other members of the cluster may have later writes"), "{status:?}");
}

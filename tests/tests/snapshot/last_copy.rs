//! Commands that run twice, or on a cluster that has lost its data, keep the last copy and reuse no revision.

use holdfast_tests::process::shown_on_failure;

use super::*;

fn revision(bench: &Bench, server: &Server) -> i64 {
    let fields = bench.run_holdfastctl(server, "get k -w fields");
    let number = fields.lines().find_map(|line| line.strip_prefix("\"Revision\" : "));
    number.expect("the header has a revision").parse().expect("it is a number")
}

/// Replaces the data of the server by a new cluster with the same ids.
fn start_empty(server: &mut Server) {
    server.kill();
    fs::remove_dir_all(server.directory()).expect("scratch is ours");
    server.spawn();
    server.wait_ready();
}

/// Runs scheduled backups until they have saved this many.
fn save_scheduled(bench: &Bench, server: &Server, count: u64) {
    let metrics = bench.path().join("backup.prom");
    bench.write("backup.prom", b"");
    let line = "snapshot save --every 1s --keep 1 --metrics-file backup.prom backups";
    let mut command = ctl_command(&bench.ctl, &server.endpoint());
    command.args(line.split(' ')).current_dir(bench.path());
    command.stdout(Stdio::null()).stderr(shown_on_failure());
    let _saving = Saving(command.spawn().expect("the tool was built"));
    block_until("the backups are saved", || {
        let attempts = value(&metrics, "holdfast_backup_attempts_total");
        attempts.saturating_sub(value(&metrics, "holdfast_backup_failures_total")) >= count
    });
}

#[test]
fn scheduled_backups_keep_the_last_one_of_a_cluster_that_has_started_empty_and_grown() {
    let bench = Bench::new();
    let directory = bench.path().join("backups");
    fs::create_dir(&directory).expect("scratch is ours");
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.run_holdfastctl(&server, "put k precious");
    save_scheduled(&bench, &server, 1);
    bench.fill(&server);
    save_scheduled(&bench, &server, 1);
    let old = revision(&bench, &server);
    start_empty(&mut server);
    for _ in 0..old {
        bench.run_holdfastctl(&server, "put k new");
    }
    save_scheduled(&bench, &server, 2);
    let count =
        |end: &str| files(&directory).iter().filter(|path| path.to_string_lossy().ends_with(end)).count();
    assert_eq!(
        [count("-2.db"), count(&format!("-{old}.db")), count(".keep")],
        [0, 1, 1],
        "{:?}",
        files(&directory)
    );
}

#[test]
fn newest_does_not_replace_a_file_with_newer_data() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    for _ in 0..2 {
        bench.run_holdfastctl(&server, "put k precious");
        bench.run_holdfastctl(&server, "snapshot save --newest last.db");
    }
    start_empty(&mut server);
    let refused = bench.try_holdfastctl(&server, "snapshot save --newest last.db");
    assert!(refused.code == Some(1) && refused.err.contains("last.db has revision 3"), "{refused:?}");
}

#[test]
fn unique_restores_reuse_no_revision() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.run_holdfastctl(&server, "put k v");
    bench.run_holdfastctl(&server, "snapshot save 0.db");
    let mut last = revision(&bench, &server);
    for (number, file) in (1..).zip(["0.db", "0.db", "2.db", "0.db"]) {
        let flags = ["--unique", "--bump-revision=1", "--mark-compacted"];
        let mut restored = bench.restore(&bench.utl, file, Program::holdfast(), &flags);
        restored.spawn();
        restored.wait_ready();
        assert!(revision(&bench, &restored) > last, "restore {number}");
        bench.run_holdfastctl(&restored, "put k w");
        bench.run_holdfastctl(&restored, &format!("snapshot save {number}.db"));
        last = revision(&bench, &restored);
    }
    let cluster = "--initial-cluster=default=http://localhost:2380,b=http://b:2380";
    for flags in [String::new(), format!("--bump-revision=1 --mark-compacted {cluster}")] {
        let refused = bench.utl(&format!("snapshot restore 0.db --unique {flags}"));
        assert!(refused.code == Some(128) && refused.err.contains("--unique needs"), "{refused:?}");
    }
}

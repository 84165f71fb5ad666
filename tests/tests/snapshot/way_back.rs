//! etcd continues from the backups of Holdfast, and a raised revision survives the way in both directions.

use holdfast_report::or_skip;
use holdfast_tests::etcd::{EARLIER_VERSIONS, VERSION, release};

use super::*;

const ROOT: &str = "--user=root:pw --dial-timeout=1m";
const BUMP: [&str; 2] = ["--bump-revision=1000", "--mark-compacted"];

impl Bench {
    /// The revision of a file, according to `tool`.
    fn revision_of(&self, tool: &Path, file: &str) -> i64 {
        let status = run_ok(tool, self.path(), &["snapshot", "status", file]);
        status.split(", ").nth(1).and_then(|revision| revision.parse().ok()).expect("the second column")
    }

    /// Runs commands as root, and returns their output.
    fn run_as_root(&self, server: &Server, lines: &[&str]) -> String {
        lines.iter().map(|line| self.run_holdfastctl(server, &format!("{ROOT} {line}"))).collect()
    }
}

/// A member with users, a lease, an alarm and a compaction, whose history needs two levels of branches.
fn full_member(bench: &Bench) -> Server {
    let server = Server::start(Program::holdfast(), bench.path(), &["--bcrypt-cost=4"]);
    bench.fill(&server);
    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    runtime.block_on(async {
        let mut client = Client::new(&server.endpoint());
        for _ in 0..125 {
            client.put("large", vec![b'x'; 3_000]).await.expect("the member serves");
        }
        let (action, alarm) =
            (pb::alarm_request::AlarmAction::Activate.into(), pb::AlarmType::Nospace.into());
        let raised = client.maintenance.alarm(pb::AlarmRequest { action, member_id: 7, alarm }).await;
        raised.expect("the member serves");
    });
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        bench.run_holdfastctl(&server, line);
    }
    server
}

#[test]
fn each_release_of_etcd_continues_from_a_backup() {
    let bench = Bench::new();
    let server = full_member(&bench);
    let reads = [
        "get --prefix k",
        "get --prefix k --rev=8",
        "lease list",
        "user get ann",
        "role get r",
        "alarm list",
    ];
    let expected = bench.run_as_root(&server, &reads);
    assert!(bench.run_as_root(&server, &["snapshot save 3.7.db"]).ends_with("Server version 3.7.0\n"));
    bench.run_as_root(&server, &["downgrade enable 3.6"]);
    block_until("the cluster has version 3.6", || {
        http_get(server.client_port, "/version").is_some_and(|body| body.contains(r#"cluster":"3.6.0""#))
    });
    assert!(bench.run_as_root(&server, &["snapshot save 3.6.db"]).ends_with("Server version 3.6.0\n"));
    assert!(bench.utl("snapshot status 3.6.db").out.ends_with(", 3.6.0\n"));
    let earlier = EARLIER_VERSIONS.map(|version| (version, "3.6.db"));
    for (version, file) in earlier.into_iter().chain([(VERSION, "3.7.db")]) {
        let Some((etcd, etcdutl)) = or_skip(release(version)) else { continue };
        let mut restored = bench.restore(&etcdutl, file, etcd, &[]);
        restored.spawn();
        // A member with an alarm is not healthy.
        let is_serving = || http_get(restored.client_port, "/health?exclude=NOSPACE").is_some();
        block_until(&format!("etcd {version} serves"), is_serving);
        assert_eq!(bench.run_as_root(&restored, &reads), expected, "{version}");
        bench.run_as_root(
            &restored,
            &["alarm disarm", "del large", "put k1 third", "compact 138 --physical", "defrag"],
        );
        let as_ann = |key| bench.try_holdfastctl(&restored, &format!("--user=ann:secret put {key} x")).code;
        assert_eq!(["a", "k1"].map(as_ann), [Some(0), Some(1)], "{version}");
        restored.kill();
        restored.spawn();
        restored.wait_ready();
        assert_eq!(bench.run_as_root(&restored, &["get k1", "get large"]), "k1\nthird\n", "{version}");
    }
}

#[test]
fn raised_revision_survives_backups_and_restores_by_both_programs() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    // The last revision is a deletion, and compacted.
    for line in ["put k v", "put gone v", "del gone", "compact 4 --physical", "snapshot save s.db"] {
        bench.run_holdfastctl(&server, line);
    }
    assert!(bench.utl("snapshot status s.db").out.contains(", 4, 1, "));
    let ours = (Program::holdfast(), bench.utl.clone());
    let Some(theirs) = or_skip(release(VERSION)) else { return };
    let mut revision = 4;
    for ((program, tool), flags) in [
        (&ours, &BUMP[..]),
        (&theirs, &BUMP),
        (&ours, KEEP),
        (&theirs, &BUMP),
        (&ours, &BUMP),
        (&theirs, &[]),
    ] {
        let mut restored = bench.restore(tool, "s.db", program.clone(), flags);
        revision += if flags == BUMP { 1000 } else { 0 };
        restored.spawn();
        restored.wait_ready();
        bench.run_holdfastctl(&restored, "snapshot save s.db");
        assert_eq!([&ours.1, &theirs.1].map(|tool| bench.revision_of(tool, "s.db")), [revision; 2]);
        let put = bench.run_holdfastctl(&restored, "put k next --prev-kv -w fields");
        assert!(put.contains(&format!("\"Revision\" : {}\n", revision + 1)), "{revision}: {put}");
        assert!(put.contains("\"PrevValue\" : \"v\""), "{put}");
    }
}

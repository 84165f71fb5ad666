//! Metrics for dashboards and alerts: names, types and labels are those of a real etcd.

mod monitoring;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_report::or_skip;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::http;
use holdfast_tests::process::{Program, Server, built, ctl_command};

/// Metric families by name: type, and the labels of their samples.
type Families = BTreeMap<String, (String, BTreeSet<String>)>;

/// Parses names, types and labels of the text format.
fn families(text: &str) -> Families {
    let mut families = Families::new();
    for line in text.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            let (name, kind) = declared.split_once(' ').expect("a name and a type");
            families.insert(name.to_owned(), (kind.to_owned(), BTreeSet::new()));
            continue;
        }
        let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) else { continue };
        let parts = ["_bucket", "_sum", "_count"].into_iter().filter_map(|part| name.strip_suffix(part));
        let Some(family) = std::iter::once(name).chain(parts).find(|name| families.contains_key(*name))
        else {
            panic!("{name} was not declared");
        };
        let family = families.get_mut(family).expect("it was just found");
        let names = labels.split("\",").filter_map(|label| label.split_once("=\"")).map(|(name, _)| name);
        family.1.extend(names.map(|name| name.trim_start_matches(',').to_owned()));
    }
    families
}

/// The metrics of a server that has served some requests of every kind that is counted by label.
async fn page(program: Program) -> String {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &["--metrics=extensive"]);
    let ctl = built("holdfastctl");
    for line in ["put a b", "get a", "compaction 2", "defrag", "lease grant 100"] {
        let mut command = ctl_command(&ctl, &server.endpoint());
        command.args(line.split(' '));
        assert!(command.output().expect("the tool was built").status.success(), "{line}");
    }
    metrics(&server).await
}

async fn metrics(server: &Server) -> String {
    http::send(server.client_port, "GET", "/metrics", &[], "").await.text().await
}

/// The value of a sample, by its name and labels; 0 if it is missing.
fn value(text: &str, name: &str) -> f64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map_or(0.0, |value| value.parse().expect("a number"))
}

/// Names in the list of `docs/reference/metrics.md` under this heading.
pub fn listed(heading: &str) -> Vec<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
    let text = std::fs::read_to_string(path).expect("the docs are in the repository");
    let (_, section) = text.split_once(heading).expect("the page has this heading");
    let section = section.split("\n## ").next().unwrap_or_default();
    let items = section.split("\n- ").skip(1).filter_map(|item| item.split_once(':'));
    // Names are in backticks, so they are every second part of the text before the colon.
    let names = items.flat_map(|(names, _)| names.split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

#[tokio::test]
async fn metrics_of_common_alerts_and_dashboards_exist() {
    let ours = families(&page(Program::holdfast()).await);
    let names = [
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        "etcd_debugging_mvcc_db_total_size_in_bytes",
        "etcd_debugging_mvcc_put_total",
        "etcd_debugging_snap_save_total_duration_seconds",
        "etcd_disk_backend_commit_duration_seconds",
        "etcd_disk_wal_fsync_duration_seconds",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_server_apply_duration_seconds",
        "etcd_server_has_leader",
        "etcd_server_leader_changes_seen_total",
        "etcd_server_proposals_applied_total",
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_failed_total",
        "etcd_server_proposals_pending",
        "etcd_server_quota_backend_bytes",
        "etcd_server_range_duration_seconds",
        "grpc_server_handled_total",
        "grpc_server_handling_seconds",
        "grpc_server_started_total",
        "process_resident_memory_bytes",
    ];
    for name in names {
        assert!(ours.contains_key(name), "{name}");
    }
}

/// Dashboards depend on names, types, labels and buckets; the help texts are etcd's too.
#[tokio::test]
async fn names_types_labels_and_help_match_etcd() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let etcd = page(etcd).await;
    let ours = page(Program::holdfast()).await;
    let help = |text: &str| -> BTreeSet<String> {
        let lines =
            text.lines().filter(|line| line.starts_with("# HELP ") && !line.starts_with("# HELP go_"));
        lines.map(str::to_owned).collect()
    };
    let (their_help, our_help) = (help(&etcd), help(&ours));
    let own = listed("## Metrics that etcd does not have");
    let is_known = |line: &str| {
        line.contains("Old name of") || own.iter().any(|name| line.starts_with(&format!("# HELP {name} ")))
    };
    let unknown: Vec<_> = our_help.difference(&their_help).filter(|line| !is_known(line)).collect();
    assert_eq!(unknown, Vec::<&String>::new(), "neither etcd nor docs/reference/metrics.md has these");
    assert_eq!(
        their_help.difference(&our_help).collect::<Vec<_>>(),
        Vec::<&String>::new(),
        "only etcd has these"
    );
    let (theirs, ours) = (families(&etcd), families(&ours));
    for (name, (kind, labels)) in &ours {
        let Some((their_kind, their_labels)) = theirs.get(name) else { continue };
        assert_eq!(kind, their_kind, "{name}");
        if !labels.is_empty() && !their_labels.is_empty() {
            assert_eq!(labels, their_labels, "{name}");
        }
    }
}

#[tokio::test]
async fn metrics_listed_as_idle_exist_and_are_zero() {
    let text = page(Program::holdfast()).await;
    let families = families(&text);
    for name in listed("## Metrics that stay at 0") {
        let (kind, _) = families.get(&name).unwrap_or_else(|| panic!("{name} is missing"));
        let sample = if kind == "histogram" { format!("{name}_count") } else { name };
        assert_eq!(value(&text, &sample), 0.0, "{sample}");
    }
}

async fn post(port: u16, path: &str, body: &str) -> http::HttpReply {
    http::send(port, "POST", path, &[], body).await
}

/// Counters must be current right after a response. Each scrape follows one immediately, so a counter that is updated
/// by a timer would fail.
#[tokio::test]
async fn scrape_includes_every_finished_request() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let port = server.client_port;
    let create = r#"{"create_request":{"key":"YQ==","start_revision":1}}"#;
    let mut watches = Vec::new();
    for round in 1..=10_u32 {
        let count = f64::from(round);
        let mut watch = post(port, "/v3/watch", create).await;
        let created = watch.line().await.expect("the watch is created");
        assert!(created.contains("created"), "{created}");
        watches.push(watch);
        let before = metrics(&server).await;
        assert_eq!(value(&before, "etcd_debugging_mvcc_watcher_total"), count);
        assert_eq!(value(&before, "etcd_debugging_mvcc_watch_stream_total"), count);

        let put = format!(r#"{{"key":"YmI{}"}}"#, char::from(b'A' + round as u8));
        assert_eq!(post(port, "/v3/kv/put", &put).await.status, 200);
        assert_eq!(post(port, "/v3/kv/range", r#"{"key":"YQ=="}"#).await.status, 200);
        assert_eq!(post(port, "/v3/lease/grant", r#"{"TTL":600}"#).await.status, 200);
        let after = metrics(&server).await;
        for name in [
            "etcd_debugging_mvcc_current_revision",
            "etcd_debugging_mvcc_keys_total",
            "etcd_debugging_mvcc_put_total",
            "etcd_mvcc_put_total",
            "etcd_mvcc_range_total",
            "etcd_debugging_lease_granted_total",
            r#"etcd_server_range_duration_seconds_count{success="true"}"#,
            r#"etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"}"#,
        ] {
            assert_eq!(value(&after, name), value(&before, name) + 1.0, "{name}");
        }
    }
    let compaction = r#"{"revision":"10","physical":true}"#;
    assert_eq!(post(port, "/v3/kv/compaction", compaction).await.status, 200);
    let text = metrics(&server).await;
    assert_eq!(value(&text, "etcd_debugging_mvcc_compact_revision"), 10.0);
    assert_eq!(value(&text, "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count"), 1.0);
}

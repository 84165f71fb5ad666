//! The rules for Prometheus and the dashboard for Grafana in `docs/monitoring`: promtool accepts the rules, and every
//! metric that they name exists.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use holdfast_report::is_installed;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Schemes, built};
use holdfast_tests::wait::until;
use serde_json::Value;

use super::{families, metrics};

/// Metrics of Prometheus itself and of node_exporter.
const FOREIGN: [&str; 2] = ["up", "node_timex_sync_status"];

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(docs().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Names of the metrics of members that have TLS, clients and each other.
async fn names_of_members(cluster: &ProcessCluster) -> BTreeSet<String> {
    cluster.ctl_text(&["put", "group/k", "v"]);
    let mut names = BTreeSet::new();
    until("members measure their round trips and quotas", async || {
        names = families(&metrics(&cluster.members[0]).await).into_keys().collect();
        names.contains("etcd_network_peer_round_trip_time_seconds")
            && names.contains("holdfast_prefix_quota_used_ratio")
    })
    .await;
    names
}

/// Names of the metrics of `holdfastctl snapshot save --every`, which writes them when it starts.
async fn names_of_backups(cluster: &ProcessCluster) -> BTreeSet<String> {
    let file = cluster.scratch().join("backup.prom");
    let mut command = Command::new(built("holdfastctl"));
    command.args(["--endpoints", &cluster.endpoints().join(",")]);
    command
        .args(["snapshot", "save", "--every", "1h", "--changes-every", "10s", "--metrics-file"])
        .arg(&file)
        .arg(cluster.scratch());
    let mut saving = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it was built");
    until("metrics are written", async || file.exists()).await;
    saving.kill().expect("it is ours");
    saving.wait().expect("it is ours");
    families(&std::fs::read_to_string(&file).expect("it exists")).into_keys().collect()
}

/// The values of a key in the rules. A value ends before the next line that is not indented more than its key.
fn values(rules: &str, key: &str) -> Vec<String> {
    let mut values: Vec<String> = Vec::new();
    let mut indentation = None;
    for line in rules.lines() {
        let text = line.trim_start_matches([' ', '-']);
        let column = line.len() - text.len();
        if let Some(value) = text.strip_prefix(key).and_then(|rest| rest.strip_prefix(": ")) {
            values.push(value.to_owned());
            indentation = Some(column);
        } else if indentation.is_some_and(|indentation| column > indentation) {
            let value = values.last_mut().expect("the line continues a value");
            value.push(' ');
            value.push_str(text);
        } else {
            indentation = None;
        }
    }
    values
}

/// The expressions of all panels, and the metrics from which variables take their values.
fn expressions(dashboard: &Value, found: &mut Vec<String>) {
    match dashboard {
        Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
            let query = fields.get("query").and_then(Value::as_str);
            let metric = query.and_then(|query| query.strip_prefix("label_values(")?.split(',').next());
            found.extend(metric.map(str::to_owned));
            fields.values().for_each(|value| expressions(value, found));
        }
        Value::Array(items) => items.iter().for_each(|item| expressions(item, found)),
        _ => {}
    }
}

/// Removes everything between `open` and `close`, which are not nested.
fn without(text: &str, open: char, close: char) -> String {
    let (first, rest) = text.split_once(open).unwrap_or((text, ""));
    let rest = rest.split(open).filter_map(|part| Some(part.split_once(close)?.1));
    std::iter::once(first).chain(rest).collect::<Vec<_>>().join(" ")
}

/// The metrics in an expression: all names that are not functions, operators or labels.
fn metric_names(expression: &str) -> BTreeSet<String> {
    const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];
    const OPERATORS: [&str; 5] = ["and", "or", "unless", "bool", "offset"];
    let unquoted = expression.split('"').step_by(2).collect::<Vec<_>>().join(" ");
    let plain = without(&without(&unquoted, '{', '}'), '[', ']').replace('(', " ( ").replace(')', " ) ");
    let is_separator = |c: char| !(c.is_alphanumeric() || "_:.()".contains(c));
    let mut words = plain.split(is_separator).filter(|word| !word.is_empty()).peekable();
    let mut names = BTreeSet::new();
    while let Some(word) = words.next() {
        if GROUPINGS.contains(&word) {
            words.by_ref().find(|word| *word == ")");
            continue;
        }
        // The labels of an aggregation may stand before its argument.
        let is_function = words.peek().is_some_and(|next| ["(", "by", "without"].contains(next));
        let is_name = word.starts_with(|c: char| c.is_ascii_alphabetic());
        if is_name && !is_function && !OPERATORS.contains(&word) {
            names.insert(word.to_owned());
        }
    }
    names
}

#[test]
fn metrics_are_found_in_expressions() {
    let names = |expression| metric_names(expression).into_iter().collect::<Vec<_>>().join(" ");
    assert_eq!(names(r#"sum by (job, le) (rate(a_total{b="c", d=~"(e|f)"}[5m])) > 0.5"#), "a_total");
    assert_eq!(names("a:b:c / on (x) group_left () max without (y) (d) * 1e3 or vector(0)"), "a:b:c d");
    assert_eq!(names("time() - e offset 5m and f == bool 1"), "e f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_and_dashboard_name_metrics_that_exist() {
    let schemes = Schemes { client: "http", peer: "https" };
    let scratch = std::env::temp_dir();
    let quotas = tempfile::NamedTempFile::new().expect("a scratch file");
    std::fs::write(&quotas, "*/ 1GB").expect("it is writable");
    let flags = ["--peer-auto-tls", &format!("--quotas-file={}", quotas.path().display())];
    let mut cluster = ProcessCluster::prepare(&scratch, Program::holdfast(), schemes, 2, &flags);
    cluster.start_all();
    let mut known = names_of_members(&cluster).await;
    known.extend(names_of_backups(&cluster).await);
    known.extend(FOREIGN.map(str::to_owned));
    let rules = read("monitoring/rules.yml");
    known.extend(values(&rules, "record"));
    let mut all = values(&rules, "expr");
    let in_rules = all.len();
    let dashboard = serde_json::from_str(&read("monitoring/dashboard.json")).expect("the dashboard is JSON");
    expressions(&dashboard, &mut all);
    assert!(in_rules > 10 && all.len() > in_rules + 10, "{all:?}");
    for expression in all {
        let names = metric_names(&expression);
        assert!(!names.is_empty(), "{expression}");
        for name in names {
            let parts = ["_bucket", "_sum", "_count"].into_iter().filter_map(|part| name.strip_suffix(part));
            let is_known = std::iter::once(name.as_str()).chain(parts).any(|name| known.contains(name));
            assert!(is_known, "there is no {name}, which is in\n{expression}");
        }
    }
}

#[test]
fn runbooks_of_alerts_exist() {
    for runbook in values(&read("monitoring/rules.yml"), "runbook") {
        let (page, heading) = runbook.split_once('#').expect("a page and a heading");
        let text = read(page.strip_prefix("docs/").expect("a page of the docs"));
        let headings = text.lines().filter_map(|line| line.strip_prefix("## "));
        let mut headings =
            headings.map(|text| text.to_lowercase().replace([',', ':', '.'], "").replace(' ', "-"));
        assert!(headings.any(|found| found == heading), "{runbook}");
    }
}

#[test]
fn promtool_accepts_the_rules_and_their_tests() {
    if !is_installed(&["promtool"]) {
        return;
    }
    for words in [["check", "rules", "rules.yml"], ["test", "rules", "rules_test.yml"]] {
        let mut promtool = Command::new("promtool");
        let output =
            promtool.args(words).current_dir(docs().join("monitoring")).output().expect("found above");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{words:?}: {text}");
    }
}

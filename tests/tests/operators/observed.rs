//! The lines and the samples of a member, in a form that is equal for clusters with different ids and ports.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_tests::http;
use holdfast_tests::process::Server;
use serde_json::Value;

use super::allowed::Patterns;

/// The fields of a line that are compared, besides its level and its message.
const FIELDS: &str = "user user-name user-roles old-user-roles new-user-roles role-name added-role-name \
    revoked-role-name duplicate-role-name permission-name key range-end token-fingerprint added-peer-id \
    added-peer-is-learner removed-remote-peer-id removed-remote-peer-is-learner updated-remote-peer-id \
    promoted-member-id requested-member-remove raft-conf-change raft-conf-change-node-id transferee-member-id \
    old-leader-member-id new-leader-member-id error";

/// How often each line was written, or the value of each sample.
pub type Counts = BTreeMap<String, f64>;

/// The ids of a cluster's members in hexadecimal, with names that are the same in both clusters.
#[derive(Default)]
pub struct Names(pub Vec<(String, &'static str)>);

impl Names {
    fn replace(&self, text: String) -> String {
        self.0.iter().fold(text, |text, (id, name)| text.replace(id, name))
    }
}

/// The complete lines of a log.
pub fn json_lines(log: &str) -> impl Iterator<Item = Value> {
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
}

pub fn lines(server: &Server, names: &Names, ignored: &Patterns) -> Counts {
    let mut counts = Counts::new();
    for line in json_lines(&server.log()) {
        let text = |field: &str| line[field].as_str().unwrap_or_default();
        if ["msg", "caller", "detail"].into_iter().any(|field| ignored.contain(text(field))) {
            continue;
        }
        // etcd writes an empty list as `null` or as `[]`.
        let is_given = |field: &&str| !line[*field].is_null() && line[*field] != Value::Array(Vec::new());
        let fields: Vec<String> =
            FIELDS.split(' ').filter(is_given).map(|field| format!("{field}={}", line[field])).collect();
        let described = format!("{}: {} {}", text("level"), text("msg"), fields.join(" "));
        *counts.entry(names.replace(described)).or_default() += 1.0;
    }
    counts
}

/// All samples with their labels. Of a histogram, only the number of observations is included.
pub async fn samples(server: &Server) -> Counts {
    let page = http::send(server.client_port, "GET", "/metrics", &[], "").await.text().await;
    let histograms = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" histogram"));
    let histograms: BTreeSet<&str> = histograms.collect();
    let mut samples = Counts::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let (sample, value) = line.rsplit_once(' ').expect("a sample has a value");
        let (name, labels) = sample.split_at(sample.find('{').unwrap_or(sample.len()));
        let name = match name.rsplit_once('_').filter(|(family, _)| histograms.contains(family)) {
            Some((family, "count")) => family,
            Some(_) => continue,
            None => name,
        };
        samples.insert(format!("{name}{labels}"), value.parse().expect("a value is a number"));
    }
    samples
}

/// The samples that differ from `before`, with the difference.
pub fn changes(before: &Counts, now: &Counts, names: &Names, ignored: &Patterns) -> Counts {
    let is_compared = |sample: &str| {
        !ignored.contain(sample) && !sample.split_once('{').is_some_and(|(name, _)| ignored.contain(name))
    };
    let changed = differing(before, now).filter(|(sample, ..)| is_compared(sample));
    changed.map(|(sample, before, now)| (names.replace(sample.to_owned()), now - before)).collect()
}

/// The items whose counts differ, with both counts. A missing item counts as 0.
pub fn differing<'a>(first: &'a Counts, second: &'a Counts) -> impl Iterator<Item = (&'a str, f64, f64)> {
    let items: BTreeSet<&String> = first.keys().chain(second.keys()).collect();
    let count = |counts: &Counts, item: &String| counts.get(item).copied().unwrap_or(0.0);
    let counted = items.into_iter().map(move |item| (item.as_str(), count(first, item), count(second, item)));
    counted.filter(|(_, first, second)| first != second)
}

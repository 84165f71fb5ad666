//! Passes the rules of `--quotas-file` to the node, and reports how full their groups are.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::{FullRule, QuotasState};
use holdfast_core::base::Instant;
use holdfast_core::internal::quotas::{CREATION_PERCENT, GroupUse, QuotaRules, WARNING_PERCENT};
use holdfast_core::{Input, Node};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::go::humanize;
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use crate::config::quotas::QuotasFile;
use crate::event::WorkerEvent;
use crate::host::worker;
use crate::metrics::Metrics;

/// The time between two readings of the file, and between two reports.
const INTERVAL: Duration = Duration::from_millis(500);
/// The number of rules that a report names.
const FULL_RULES_MAX: usize = 10;

pub(super) struct Quotas {
    contents: watch::Receiver<Contents>,
    core_handle: CoreHandle,
    /// By the number of each rule, the use of its fullest group at the last report, in percent.
    fullest: BTreeMap<u32, u64>,
    due: Instant,
}

struct Contents {
    rules: Arc<QuotaRules>,
    /// Whether the file has become invalid since it had these rules.
    is_outdated: bool,
}

impl Quotas {
    /// Errors: the system cannot start a thread.
    pub fn start(
        file: QuotasFile,
        core_handle: &CoreHandle,
        events: mpsc::UnboundedSender<WorkerEvent>,
    ) -> io::Result<Quotas> {
        let (sender, contents) =
            watch::channel(Contents { rules: Arc::clone(&file.rules), is_outdated: false });
        worker::start("quotas-file", move || follow(file, sender, events))?;

        Ok(Quotas { contents, core_handle: core_handle.clone(), fullest: BTreeMap::new(), due: Instant(0) })
    }

    pub fn update(&mut self, now: Instant, node: &Node, metrics: &Metrics) {
        if now < self.due {
            return;
        }
        self.due = now.plus_ns(INTERVAL.as_nanos() as u64);

        let contents = self.contents.borrow();
        let is_outdated = contents.is_outdated;
        let rules_hash = contents.rules.hash().unwrap_or(0);
        drop(contents);

        let mut groups: Vec<GroupUse> = node.groups().filter(|group| group.quota_bytes.is_some()).collect();
        groups.sort_by_key(GroupUse::percent);
        let fullest: BTreeMap<u32, GroupUse> = groups.into_iter().map(|group| (group.rule, group)).collect();

        let mut full_rules = Vec::new();
        for (rule, group) in fullest.iter().filter(|(_, group)| group.percent() >= WARNING_PERCENT) {
            if self.fullest.get(rule).is_none_or(|percent| *percent < WARNING_PERCENT) {
                warn!(rule, prefix = %group, percent = group.percent(), "a prefix nears its quota (--quotas-file)");
            }
            full_rules.push(FullRule {
                rule: *rule,
                percent: group.percent(),
                is_enforced: group.is_enforced,
            });
        }
        full_rules.truncate(FULL_RULES_MAX);
        self.core_handle.host_facts().quotas =
            Some(QuotasState { rules_hash, is_file_invalid: is_outdated, full_rules });

        let earlier = std::mem::replace(
            &mut self.fullest,
            fullest.iter().map(|(rule, group)| (*rule, group.percent())).collect(),
        );
        metrics.memory.quotas.set(&earlier, &self.fullest, is_outdated);
    }
}

/// The error for a put that does not fit.
pub(super) fn refusal(group: &GroupUse) -> String {
    format!(
        "holdfast: the prefix \"{group}\" has no room for this write: it uses {} of {}, and with the write may \
         use {CREATION_PERCENT} % for a new key, or all for an update (--quotas-file); write less, or delete keys and \
         then compact; its history is {}",
        humanize::bytes(group.bytes),
        humanize::bytes(group.quota_bytes.unwrap_or(0)),
        humanize::bytes(group.history_bytes)
    )
}

/// Reads the file until the member ends. An editor may be in the middle of writing it, so new contents count only when
/// they are read twice.
async fn follow(
    file: QuotasFile,
    contents: watch::Sender<Contents>,
    events: mpsc::UnboundedSender<WorkerEvent>,
) {
    let mut accepted = Ok(QuotaRules::clone(&file.rules));
    let mut previous = accepted.clone();
    while tokio::time::timeout(INTERVAL, events.closed()).await.is_err() {
        // Errors are compared by their texts, so that each is logged once.
        let read = file.read().map_err(|error| error.to_string());
        if read == previous && read != accepted {
            accepted = read.clone();
            match &read {
                Ok(rules) => {
                    if rules.is_empty() {
                        warn!("--quotas-file has no rules any more, so no prefix has a quota");
                    } else {
                        info!("read new rules from --quotas-file");
                    }
                    let rules = Arc::new(rules.clone());
                    // If the core loop has ended, so does this one.
                    events.send(WorkerEvent::Input(Input::PrefixQuotas(Arc::clone(&rules)))).ok();
                    contents.send_replace(Contents { rules, is_outdated: false });
                }
                Err(error) => {
                    warn!(error, "cannot use --quotas-file; the earlier rules stay in force");
                    contents.send_modify(|contents| contents.is_outdated = true);
                }
            }
        }
        previous = read;
    }
}

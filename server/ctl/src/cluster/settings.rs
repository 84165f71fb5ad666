//! Compares the settings that all members must have in common.

use std::collections::BTreeMap;

use holdfast_incident::event::Run;
use holdfast_incident::words::printable;

use super::findings::Findings;
use super::overview::Overview;
use super::past::{MembersPast, TimelineLack};
use super::problem::Problem;

const NEEDLESS_ELECTIONS: &str = "A member may start an election while the leader works";
const UNEQUAL_REFUSALS: &str = "One member refuses requests that another accepts";

struct Setting {
    /// Its name in a timeline.
    name: &'static str,
    flag: &'static str,
    /// What a difference leads to.
    harm: &'static str,
}

const SETTINGS: [Setting; 10] = [
    Setting { name: "heartbeat-interval", flag: "--heartbeat-interval", harm: NEEDLESS_ELECTIONS },
    Setting { name: "election-timeout", flag: "--election-timeout", harm: NEEDLESS_ELECTIONS },
    Setting { name: "pre-vote", flag: "--pre-vote", harm: NEEDLESS_ELECTIONS },
    Setting { name: "max-request-bytes", flag: "--max-request-bytes", harm: UNEQUAL_REFUSALS },
    Setting { name: "max-txn-ops", flag: "--max-txn-ops", harm: UNEQUAL_REFUSALS },
    Setting { name: "max-learners", flag: "--max-learners", harm: UNEQUAL_REFUSALS },
    Setting { name: "auth-token-ttl", flag: "--auth-token-ttl", harm: UNEQUAL_REFUSALS },
    Setting {
        name: "quota-backend-bytes",
        flag: "--quota-backend-bytes",
        harm: "The smallest quota stops the writes of all",
    },
    Setting {
        name: "auto-compaction-retention",
        flag: "--auto-compaction-retention",
        harm: "How much history is kept depends on the leader",
    },
    Setting {
        name: "lease-checkpoints",
        flag: "the feature gate LeaseCheckpoint",
        harm: "How long a lease outlasts an election depends on the leader",
    },
];

pub fn compare(overview: &Overview, past: &MembersPast) -> Findings {
    let difference = |Setting { name, flag, harm }: &Setting| {
        let mut members_by_value: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (id, value) in past.runs().filter_map(|(id, run)| Some((id, value_of(run, name)?))) {
            members_by_value.entry(value).or_default().push(overview.name_of(id));
        }

        let values: Vec<String> = members_by_value
            .iter()
            .map(|(value, members)| format!("{value} on {}", members.join(" and ")))
            .collect();
        let text = format!(
            "The members differ in {flag}: {}. {harm}. Give all the same value. Restart one member at a time, \
             and only while all others are healthy.",
            values.join(", ")
        );
        (values.len() > 1).then_some(Problem { kind: "settings", member_id: 0, text })
    };
    let unknown = |(id, reason): (&u64, &TimelineLack)| {
        format!("The settings of {} were not compared, because {reason}.", overview.name_of(*id))
    };
    let are_others_known = !past.timelines.is_empty();
    Findings {
        problems: SETTINGS.iter().filter_map(difference).collect(),
        unchecked: past.missing.iter().filter(|_| are_others_known).map(unknown).collect(),
    }
}

/// `None`: the member's release does not record it.
fn value_of(run: &Run, name: &str) -> Option<String> {
    match name {
        "heartbeat-interval" => Some(run.heartbeat_ms.to_string()),
        "election-timeout" => Some(run.election_ms.to_string()),
        _ => run.settings.get(name).map(|value| printable(value)),
    }
}

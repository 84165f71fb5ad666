//! The results of checks: what is wrong, and what could not be checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{FullRule, MemberReport};
use holdfast_client::CallError;
use holdfast_core::Status as Refusal;
use holdfast_core::internal::quotas::CREATION_PERCENT;
use holdfast_incident::words;

use super::overview::{MemberView, Overview};
use super::past::MembersPast;
use super::probe::{Probe, ProbeError};
use super::problem::Problem;
use super::split::{self, Look, Side};
use super::witness::{READ_FAST, Witness, is_same_address};
use super::{hashes, settings};
use crate::screen::plain;

/// The limit for a linearizable read if the heartbeat interval is unknown. etcd counts a longer one as slow.
/// Source: etcd 3.7.4 server/etcdserver/read/read.go (readIndexRetryTime).
const READ_MAX: Duration = Duration::from_millis(500);
/// The read of a follower takes two round trips, and each should be shorter than a heartbeat interval.
const READ_HEARTBEATS_MAX: u32 = 3;

/// A cluster with its problems, and the limits of what is known about it.
#[derive(Clone)]
pub struct Examination {
    pub overview: Overview,
    pub unchecked: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// They include the requests that a member should have answered.
    pub problems: Vec<Problem>,
    /// Sentences about checks that this user, this server or this amount of data does not allow.
    pub unchecked: Vec<String>,
}

impl Examination {
    /// `of_data`: the result of the comparison of hashes. `given`: the endpoints that the user has named.
    pub fn new(
        mut overview: Overview,
        look: &Look,
        past: &MembersPast,
        of_data: Findings,
        given: &[String],
    ) -> Examination {
        let Look { shown, others, silent } = look;
        let mut found = of_data;
        if found.problems.is_empty() {
            found.problems.extend(hashes::missing_revisions(&overview, shown));
        }
        found.problems.extend(silent_endpoints(&overview, silent, given));
        found.problems.extend(slow_disks(&overview, shown));
        found.problems.extend(prefix_quotas(&overview, shown));
        found.unchecked.extend(unreported(&overview));
        found.append(settings::compare(&overview, past));
        found.append(reads(&overview, shown, past.heartbeat()));
        found.append(past.findings(&overview));

        let mut problems = split::problems(&overview, shown, others);
        problems.append(&mut overview.problems);
        problems.append(&mut found.problems);
        problems.sort_by_key(|problem| problem.kind != "split_brain");
        overview.problems = problems;
        Examination { overview, unchecked: found.unchecked }
    }
}

impl Findings {
    pub fn append(&mut self, mut other: Findings) {
        self.problems.append(&mut other.problems);
        self.unchecked.append(&mut other.unchecked);
    }

    /// Adds that a member has not returned `what`, unless that is known of it already.
    pub fn unanswered(&mut self, overview: &Overview, member_id: u64, what: &str, why: &str) {
        if self.problems.iter().all(|it| (it.kind, it.member_id) != ("unanswered", member_id)) {
            let name = overview.name_of(member_id);
            let text = format!("{name} returns its status, but not {what}: {}.", words::printable(why));
            self.problems.push(Problem { kind: "unanswered", member_id, text });
        }
    }
}

/// Whether the request needs the role root, which the user lacks.
pub fn is_denied(error: &CallError) -> bool {
    error.is(Refusal::PermissionDenied)
}

/// The endpoints that the user has given and that do not respond, unless a member is reported for them.
fn silent_endpoints(overview: &Overview, silent: &[Probe], given: &[String]) -> Vec<Problem> {
    let lost = overview.members.iter().filter(|view| view.reading.is_err());
    let reported: Vec<&String> = lost.flat_map(|view| &view.member.client_ur_ls).collect();
    let is_new = |probe: &&Probe| {
        given.contains(&probe.endpoint) && !reported.iter().any(|url| is_same_address(url, &probe.endpoint))
    };
    let problem = |probe: &Probe| {
        let text = format!(
            "The endpoint {} does not respond: {}. It is unknown what its clients see.",
            plain(probe.endpoint.as_bytes()),
            words::printable(&probe.status.as_ref().err()?.to_string())
        );
        Some(Problem { kind: "no_reply", member_id: 0, text })
    };
    silent.iter().filter(is_new).filter_map(problem).collect()
}

/// The voters whose linearizable reads fail or are slow. `heartbeat`: the longest interval of any member, if it is
/// known.
pub fn reads(overview: &Overview, shown: &Side, heartbeat: Option<Duration>) -> Findings {
    let mut findings = Findings::default();
    let mut fastest: BTreeMap<u64, Duration> = BTreeMap::new();
    let mut unanswered = BTreeSet::new();
    for witness in shown.witnesses.iter().filter(|it| !it.status.is_learner) {
        let id = witness.id();
        let is_explained = |problem: &Problem| {
            ["no_leader", "error", "waiting"].contains(&problem.kind) && [0, id].contains(&problem.member_id)
        };
        match &witness.read {
            Some(Ok(read)) => {
                let took = fastest.entry(id).or_insert(read.took);
                *took = read.took.min(*took);
            }
            _ if overview.problems.iter().any(is_explained) => {}
            Some(Err(why)) => {
                let why = format!("{why}. It reaches no majority in time, or is far behind");
                findings.unanswered(overview, id, "a linearizable read", &why);
                unanswered.insert(id);
            }
            None => findings.problems.push(twin(overview, witness)),
        }
    }
    let limit = heartbeat.map_or(READ_MAX, |it| it.saturating_mul(READ_HEARTBEATS_MAX).max(READ_FAST));
    // A member with two endpoints may be slow at one, and silent at the other.
    fastest.retain(|id, _| !unanswered.contains(id));
    for (member_id, took) in fastest.into_iter().filter(|(_, took)| *took > limit) {
        let text = format!(
            "{} needs {} for a linearizable read. The network between the members is slow, in one direction or in \
             both, or a member is overloaded.",
            overview.name_of(member_id),
            words::duration(i64::try_from(took.as_millis()).unwrap_or(i64::MAX))
        );
        findings.problems.push(Problem { kind: "slow", member_id, text });
    }
    findings
}

pub fn slow_disks(overview: &Overview, shown: &Side) -> Vec<Problem> {
    let by_member: BTreeMap<u64, &Witness> = shown.witnesses.iter().map(|it| (it.id(), it)).collect();
    let problem = |(member_id, witness): (u64, &Witness)| {
        let remedy = if witness.status.leader == member_id && overview.members.len() > 1 {
            "It is the leader: use `move-leader` until its disk is repaired."
        } else {
            "Look for other programs on that disk, or give the log one of its own with --wal-dir."
        };
        let took = Some(witness.probe.software.report()?.slow_flush_ms).filter(|ms| *ms > 0)?;
        let took = words::duration(took.cast_signed());
        let text = format!(
            "{} has a slow disk: the last flushes of its log took {took} each. {remedy}",
            overview.name_of(member_id)
        );
        Some(Problem { kind: "slow_disk", member_id, text })
    };
    by_member.into_iter().filter_map(problem).collect()
}

/// Names the members of Holdfast that have returned only their status.
pub fn unreported(overview: &Overview) -> Vec<String> {
    let members = overview.readings().filter(|(_, reading)| reading.software.is_unreported());
    let sentence = |(view, _): (&MemberView, _)| {
        format!(
            "{} does not report its memory, its flushes, its quotas of prefixes or the certificates in its files. \
             Holdfast does so from release 0.2.0 on.",
            overview.name_of(view.member.id)
        )
    };
    members.map(sentence).collect()
}

fn prefix_quotas(overview: &Overview, shown: &Side) -> Vec<Problem> {
    let reports: BTreeMap<u64, &MemberReport> =
        shown.witnesses.iter().filter_map(|it| Some((it.id(), it.probe.software.report()?))).collect();

    let mut problems = Vec::new();
    // A full prefix is the same on all members.
    let mut reported = BTreeSet::new();
    let mut names_by_rules: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for (member_id, report) in reports {
        let name = overview.name_of(member_id);
        let quotas = report.quotas.clone().unwrap_or_default();
        if quotas.is_file_invalid {
            let text = format!(
                "{name} cannot use its --quotas-file, and keeps the earlier rules. Its log has the line."
            );
            problems.push(Problem { kind: "prefix_quota", member_id, text });
        }
        for text in quotas.full_rules.iter().map(full_rule).filter(|text| reported.insert(text.clone())) {
            problems.push(Problem { kind: "prefix_quota", member_id, text: format!("{name} {text}") });
        }
        names_by_rules.entry(quotas.rules_hash).or_default().push(name);
    }

    if names_by_rules.len() > 1 {
        let sets: Vec<String> = names_by_rules.values().map(|names| names.join(" and ")).collect();
        let text = format!(
            "The rules of --quotas-file on {}. A client can exceed a quota through the member that allows most. Give \
             all the same file.",
            sets.join(" differ from those on ")
        );
        problems.push(Problem { kind: "settings", member_id: 0, text });
    }
    problems
}

fn full_rule(FullRule { rule, percent, is_enforced }: &FullRule) -> String {
    let effect = if *is_enforced {
        format!("New keys that would take it beyond {CREATION_PERCENT} % are refused.")
    } else {
        "The rule only warns.".to_owned()
    };
    format!(
        "has a prefix at {percent} % of its quota (rule {rule} of --quotas-file). {effect} `top` names the prefix."
    )
}

fn twin(overview: &Overview, witness: &Witness) -> Problem {
    let text = format!(
        "{} knows no leader at {}, but knows one at another endpoint. An election has just ended, or one of the two is \
         a copy of the member.",
        overview.name_of(witness.id()),
        plain(witness.probe.endpoint.as_bytes())
    );
    Problem { kind: "no_leader", member_id: witness.id(), text }
}

/// The state of the side `shown`. A member whose address leads to one of the `others` counts as not responding.
pub fn overview(at_unix_ms: i64, Look { shown, others, silent }: &Look) -> Overview {
    let elsewhere = others
        .iter()
        .flat_map(|side| &side.witnesses)
        .map(|it| Probe { status: Err(ProbeError::OtherCluster), ..it.probe.clone() });
    let own = shown.witnesses.iter().map(|it| match it.confirmed_status() {
        Some(status) if status.header.is_some_and(|header| header.member_id == it.id()) => {
            Probe { status: Ok(status.clone()), ..it.probe.clone() }
        }
        _ => it.probe.clone(),
    });
    let probes: Vec<Probe> = own.chain(elsewhere).chain(silent.iter().cloned()).collect();
    let list =
        pb::MemberListResponse { header: Some(shown.first().header), members: shown.members().to_vec() };
    Overview::new(at_unix_ms, &list, &probes)
}

/// Adds a problem if the cluster has lost revisions since an earlier refresh. A cluster that was emptied or restored
/// may have the ids of the old one, so nothing else shows that. `newest`: the highest revision so far.
pub fn check_revision(overview: &mut Overview, newest: &mut i64) {
    // With another problem, the members that respond may lag.
    if overview.revision < *newest && overview.problems.is_empty() {
        let text = format!(
            "The revision has fallen from {newest} to {}. The cluster was emptied, restored or replaced since this \
             command started. Keep its earlier backups and data directories.",
            overview.revision
        );
        overview.problems.push(Problem { kind: "lost_revisions", member_id: 0, text });
    }
    *newest = overview.revision.max(*newest);
}

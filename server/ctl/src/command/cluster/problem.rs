//! What needs attention in a cluster, and what to do about it.

use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::server_info::{BEING_REPLACED, NOT_ADMITTED, NOT_SERVING, WAITS_FOR};
use holdfast_core::status::Status as Refusal;

use super::overview::{DAY_SECONDS, MemberView, Overview, Report, is_unstarted};
use crate::go::humanize;
use crate::output::screen::plain;
use crate::probe::{ClockOffset, NO_LEADER_FOR_LOGIN, Probe};

/// Part of the quota that a member may use. docs/operate/monitoring.md has the same limit for an alert.
const QUOTA_PERCENT_MAX: i64 = 80;
/// A certificate is reported from this many days before it expires, like in the log of the server.
const CERTIFICATE_DAYS_MIN: i64 = 30;
/// Source: etcd 3.7.4 server/etcdserver/v3_server.go (maxGapBetweenApplyAndCommitIndex), above which etcd refuses
/// writes.
const LAG_MAX: u64 = 5000;
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/probing_status.go, which logs a larger difference between members.
const CLOCKS_APART_MAX_MS: i64 = 1000;

/// A part of the sentence of each member that doubts its log.
const MAY_LACK_WRITES: &str = "may lack acknowledged writes";

/// The kinds of problems that a member describes itself, each with the beginning of its sentences in a status.
const DESCRIBED: [(&str, &str); 3] = [
    ("waiting", WAITS_FOR),
    ("history", "this member refuses "),
    ("damage", "the log of this member is damaged"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// For scripts.
    pub kind: &'static str,
    /// 0: the problem concerns the whole cluster.
    pub member_id: u64,
    /// Whole sentences: the problem and its remedy.
    pub text: String,
}

/// Finds all problems, the most urgent ones first.
pub fn problems(overview: &Overview) -> Vec<Problem> {
    let mut all = Vec::new();
    all.extend(no_leader(overview));
    all.extend(overview.members.iter().filter_map(|view| no_reply(overview, view)));
    all.extend(overview.members.iter().filter_map(|view| forgotten(overview, view)));
    all.extend(overview.alarms.iter().map(|(member, alarm)| raised(overview, *member, alarm)));
    for view in &overview.members {
        let Ok(report) = &view.report else { continue };
        let texts = [
            ("no_leader", cut_off(overview, report)),
            ("error", reported_errors(report)),
            ("quota", quota(overview, view.member.id, report)),
            ("lag", lag(report)),
            ("certificate", certificate(report)),
        ];
        let name = overview.name_of(view.member.id);
        let found = texts.into_iter().filter_map(|(kind, text)| Some((kind, text?)));
        all.extend(described(report).chain(found).map(|(kind, text)| Problem {
            kind,
            member_id: view.member.id,
            text: format!("{name} {text}"),
        }));
    }
    all.extend(clocks(overview));
    all
}

fn no_leader(overview: &Overview) -> Option<Problem> {
    if overview.leader != 0 {
        return None;
    }
    let voters = || overview.members.iter().filter(|view| !view.member.is_learner);
    let count = voters().count();
    let running = voters().filter(|view| view.report.is_ok()).count();
    let majority = count / 2 + 1;
    let reports = |view: &MemberView, is_meant: fn(&str) -> bool| {
        view.report.as_ref().is_ok_and(|it| it.status.errors.iter().any(|error| is_meant(error)))
    };
    let in_doubt = voters().filter(|view| reports(view, |error| error.contains(MAY_LACK_WRITES))).count();
    let has_refusal = voters().any(|view| reports(view, |error| described_kind(error) == Some("history")));

    let advice = if running < majority {
        format!(
            "{running} of {count} voting members respond, and {majority} must. Start the others, with their data \
             directories. If that data is lost for good, see docs/operate/clustering.md#after-the-loss-of-a-majority."
        )
    } else if has_refusal {
        "Enough members respond, but some refuse each other. They name the reasons and the next step below."
            .to_owned()
    } else if in_doubt > 0 {
        format!(
            "{running} of {count} voting members respond, but only {} can vote, and {majority} must. The others name \
             the reasons and the next step below.",
            running - in_doubt
        )
    } else {
        "Enough members respond, so an election is in progress, or the connections between them fail or are too slow: \
         their logs name the URLs that fail. A slow disk or an expired certificate has the same effect."
            .to_owned()
    };
    let state = if count - running >= majority {
        "No member that responds knows a leader. The cluster accepts no writes, unless the others still run and \
                 only cannot be reached."
    } else {
        "The cluster has no leader and accepts no writes."
    };
    let text = format!("{state} {advice}");
    Some(Problem { kind: "no_leader", member_id: 0, text })
}

fn no_reply(overview: &Overview, view: &MemberView) -> Option<Problem> {
    let why = view.report.as_ref().err()?;
    let member_id = view.member.id;
    if is_unstarted(&view.member) {
        let url = plain(view.member.peer_ur_ls.join(",").as_bytes());
        let text = format!(
            "The member {member_id:x} at {url} was added and has never started. Start it, or remove it with \
             `member remove {member_id:x}`."
        );
        return Some(Problem { kind: "unstarted", member_id, text });
    }
    if why.contains(NOT_ADMITTED) {
        let text = format!("{} does not serve: {NOT_ADMITTED}.", overview.name_of(member_id));
        return Some(Problem { kind: "waiting", member_id, text });
    }
    if why.contains(BEING_REPLACED) {
        let text = format!(
            "{} does not serve: {BEING_REPLACED}. Its log names the file.",
            overview.name_of(member_id)
        );
        return Some(Problem { kind: "damage", member_id, text });
    }
    if why.contains(NO_LEADER_FOR_LOGIN) {
        let text = format!(
            "{} runs, but knows no leader, and so cannot check the login. Its log and its /readyz name the reason.",
            overview.name_of(member_id)
        );
        return Some(Problem { kind: "no_leader", member_id, text });
    }
    let text = format!("{} does not respond. {why}.", overview.name_of(member_id));
    Some(Problem { kind: "no_reply", member_id, text })
}

/// A member that may have been left out on the way back to etcd. It takes the others for stopped, and says so.
fn forgotten(overview: &Overview, view: &MemberView) -> Option<Problem> {
    let report = view.report.as_ref().ok()?;
    let leader = overview.members.iter().find(|view| view.member.id == overview.leader)?;
    let etcd_leads = !leader.report.as_ref().ok()?.is_holdfast;
    // In a move from etcd, a member reports its equality only after it has reached the leader.
    let is_alone = report.is_holdfast && report.status.leader == 0 && report.equality.is_none();

    (etcd_leads && is_alone).then(|| {
        let name = overview.name_of(view.member.id);
        let text = format!(
            "{name} runs Holdfast and knows no leader, while etcd leads the others. Do not force a new cluster. If the \
             cluster has gone back to etcd, stop {name}, convert it with `holdfastutl to-etcd`, and start etcd."
        );
        Problem { kind: "no_leader", member_id: view.member.id, text }
    })
}

fn raised(overview: &Overview, member_id: u64, alarm: &str) -> Problem {
    let remedy = match alarm {
        "NOSPACE" => {
            "its data has reached the quota, and the cluster accepts no writes that need space. Delete keys and \
             compact old revisions (etcd then needs `defrag` too), or raise --quota-backend-bytes, and the memory \
             limit if that is short. Then run `alarm disarm`."
        }
        "CORRUPT" if member_id == 0 => {
            "the data of its members differs, no majority agrees, and it accepts no writes. Save a backup of each \
             member, and compare them. Restore the right one into new directories."
        }
        "CORRUPT" => {
            "its data differs from that of the others, and the cluster accepts no writes. Save a backup of it and of \
             another member, and compare them. If the others are right and a majority runs without it, replace the \
             member, keep its data directory, and run `alarm disarm`."
        }
        _ => "see `alarm list`.",
    };
    let name = if member_id == 0 { "The cluster".to_owned() } else { overview.name_of(member_id) };
    let text = format!("{name} has raised the alarm {}: {remedy}", plain(alarm.as_bytes()));
    Problem { kind: "alarm", member_id, text }
}

fn cut_off(overview: &Overview, report: &Report) -> Option<String> {
    let is_cut_off = overview.leader != 0 && report.status.leader == 0;
    let is_explained = |error: &String| error.starts_with(WAITS_FOR) && error != NOT_SERVING;
    (is_cut_off && !report.status.errors.iter().any(is_explained)).then(|| {
        "knows no leader, while others do. It has just started, or the connections between it and the others fail or \
         are too slow: its log names the URLs that fail."
            .to_owned()
    })
}

/// The problems that the member describes itself, with their kinds.
fn described(report: &Report) -> impl Iterator<Item = (&'static str, String)> {
    report.status.errors.iter().filter_map(|error| {
        let kind = described_kind(error)?;
        let sentence = plain(error.trim_end_matches('.').as_bytes());
        Some((kind, format!("reports: {sentence}.")))
    })
}

fn described_kind(error: &str) -> Option<&'static str> {
    DESCRIBED.iter().find(|(_, beginning)| error.starts_with(beginning)).map(|(kind, _)| *kind)
}

/// Errors in the status that have no kind of their own.
fn reported_errors(report: &Report) -> Option<String> {
    let errors =
        report.status.errors.iter().filter(|error| described_kind(error).is_none()).map(|error| error.trim());
    let others = errors.filter(|error| !error.contains("alarm:") && *error != Refusal::NoLeader.text());
    let others: Vec<String> = others.map(|error| plain(error.as_bytes())).collect();
    (!others.is_empty()).then(|| format!("reports: {}.", others.join("; ")))
}

/// The used part of the quota in percent. `None`: the member does not report its quota, or has none.
pub fn quota_percent(report: &Report) -> Option<i64> {
    report.quota_used_bytes().saturating_mul(100).checked_div(report.status.db_size_quota)
}

fn quota(overview: &Overview, member_id: u64, report: &Report) -> Option<String> {
    let percent = quota_percent(report).filter(|percent| *percent > QUOTA_PERCENT_MAX)?;
    if overview.alarms.contains(&(member_id, "NOSPACE".to_owned())) {
        return None;
    }
    let size = |bytes: i64| humanize::bytes(bytes.cast_unsigned());
    let used = size(report.quota_used_bytes());
    let limit = size(report.status.db_size_quota);
    let defrag = if report.is_holdfast { "" } else { ", then run `defrag`" };
    Some(format!(
        "uses {percent} % of its quota ({used} of {limit}). When it is full, writes fail. Delete keys and compact old \
         revisions{defrag}, or raise --quota-backend-bytes."
    ))
}

pub(super) fn memory_shortages(overview: &Overview, probes: &[Probe]) -> Vec<Problem> {
    let shortage = |view: &MemberView| {
        let endpoint = &view.report.as_ref().ok()?.endpoint;
        let parts = probes.iter().find(|probe| probe.endpoint == *endpoint)?.memory_shortage.as_ref()?;
        let advice = if parts.contains("for clients") {
            "the client that holds most is refused, or disconnected. `top` names it, and `client block` stops it."
        } else {
            "it refuses what would add to it. Reduce the largest part, or raise the memory limit. With \
             --auto-free-space, members compact their history by themselves."
        };
        let text = format!(
            "{} uses {}. When that is full, {advice}",
            overview.name_of(view.member.id),
            plain(parts.as_bytes())
        );
        Some(Problem { kind: "memory", member_id: view.member.id, text })
    };
    overview.members.iter().filter_map(shortage).collect()
}

fn lag(report: &Report) -> Option<String> {
    (report.lag > LAG_MAX).then(|| {
        format!(
            "lags by {} entries of the log. Its disk or network is slower than the others', or it has just started.",
            report.lag
        )
    })
}

fn certificate(report: &Report) -> Option<String> {
    let days = report.certificate_days.filter(|days| *days < CERTIFICATE_DAYS_MIN)?;
    Some(format!("has a certificate that {}", expiry(days, "Clients")))
}

/// The certificates that a connection to the client port does not show, such as those of peers and of authorities.
pub(super) fn expiring_files(overview: &Overview, probes: &[Probe]) -> Vec<Problem> {
    let mut all = Vec::new();
    for view in &overview.members {
        let is_own =
            |probe: &&Probe| view.report.as_ref().is_ok_and(|report| report.endpoint == probe.endpoint);
        let Some(probe) = probes.iter().find(is_own) else { continue };

        for (flag, end_s) in &probe.file_ends_s {
            let days = end_s.saturating_sub(overview.at_unix_ms / 1000).div_euclid(DAY_SECONDS);
            let is_shown = flag == "--cert-file" && probe.certificate_end_s == Some(*end_s);
            if days < CERTIFICATE_DAYS_MIN && !is_shown {
                let name = overview.name_of(view.member.id);
                let flag = plain(flag.as_bytes());
                let text = format!(
                    "{name} has a certificate in {flag} that {}",
                    expiry(days, "Members and clients")
                );
                all.push(Problem { kind: "certificate", member_id: view.member.id, text });
            }
        }
    }
    all
}

/// The end of a sentence about a certificate, and the remedy. `users`: the programs that check it.
fn expiry(days: i64, users: &str) -> String {
    match days {
        ..0 => format!("has expired. {users} refuse it until it is renewed."),
        0 => "expires within a day. Renew it.".to_owned(),
        1 => "expires in 1 day. Renew it.".to_owned(),
        _ => format!("expires in {days} days. Renew it."),
    }
}

/// The two clocks that differ most.
fn clocks(overview: &Overview) -> Option<Problem> {
    let clock = |view: &MemberView| Some((view.member.id, view.report.as_ref().ok()?.clock?));
    let clocks: Vec<(u64, ClockOffset)> = overview.members.iter().filter_map(clock).collect();
    let pairs = clocks.iter().enumerate().flat_map(|(at, (one, clock))| {
        clocks[at + 1..].iter().map(move |(other, its)| (clock.apart_ms(*its), *one, *other))
    });
    let (apart_ms, one, other) = pairs.max_by_key(|(apart_ms, ..)| *apart_ms)?;
    let apart = Duration::from_secs(apart_ms.cast_unsigned() / 1000);
    (apart_ms > CLOCKS_APART_MAX_MS).then(|| Problem {
        kind: "clocks",
        member_id: 0,
        text: format!(
            "The clocks of {} and {} differ by at least {}. Synchronize them.",
            overview.name_of(one),
            overview.name_of(other),
            duration::format(apart)
        ),
    })
}

#[cfg(test)]
mod tests;

//! What needs attention in a cluster, and what to do about it.

use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::proto::holdfast::v1::memory_shortage::Share;
use holdfast_api::proto::holdfast::v1::{CertificateEnd, MemberReport, Vacancy, member_fault, wait_verdict};
use holdfast_api::server_info::NOT_SERVING;
use holdfast_core::Status as Refusal;

use super::overview::{DAY_SECONDS, MemberReading, MemberView, Overview, Silence, alarm};
use super::probe::{ClockOffset, ProbeError};
use crate::go::humanize;
use crate::screen::plain;

/// Part of the quota that a member may use. docs/operate/monitoring.md has the same limit for an alert.
const QUOTA_PERCENT_MAX: i64 = 80;
/// A certificate is reported from this many days before it expires, like in the log of the server.
const CERTIFICATE_DAYS_MIN: i64 = 30;
/// Source: etcd 3.7.4 server/etcdserver/v3_server.go (maxGapBetweenApplyAndCommitIndex), above which etcd refuses
/// writes.
const LAG_MAX: u64 = 5000;
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/probing_status.go, which logs a larger difference between members.
const CLOCKS_APART_MAX_MS: i64 = 1000;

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
    for (view, reading) in overview.readings() {
        let member_id = view.member.id;
        let texts = [
            ("no_leader", cut_off(overview, reading)),
            ("error", other_errors(reading)),
            ("quota", quota(overview, member_id, reading)),
            ("memory", memory_shortage(reading)),
            ("lag", lag(reading)),
            ("certificate", certificate(reading)),
        ];
        let found = texts.into_iter().filter_map(|(kind, text)| Some((kind, text?)));
        let files = expiring_files(overview, reading).into_iter().map(|text| ("certificate", text));

        let name = overview.name_of(member_id);
        for (kind, text) in
            reading.software.report().into_iter().flat_map(described).chain(found).chain(files)
        {
            all.push(Problem { kind, member_id, text: format!("{name} {text}") });
        }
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
    let running = voters().filter(|view| view.reading.is_ok()).count();
    let majority = count / 2 + 1;
    let readings = || voters().filter_map(|view| view.reading.as_ref().ok());
    let reports = || readings().filter_map(|reading| reading.software.report());
    let verdicts = reports().filter_map(|report| report.verdict.as_ref());
    let in_doubt = verdicts.filter(|verdict| verdict.kind() == wait_verdict::Kind::Doubt).count();
    let has_refusal =
        reports().flat_map(|it| &it.faults).any(|it| it.kind() == member_fault::Kind::RefusedMember);
    let has_unknown_error = readings().any(|it| it.software.is_unreported() && other_errors(it).is_some());

    let advice = if running < majority {
        format!(
            "{running} of {count} voting members respond, and {majority} must. Start the others, with their data \
             directories. If that data is lost for good, see docs/operate/clustering.md#after-the-loss-of-a-majority."
        )
    } else if has_refusal {
        "Enough members respond, but some refuse each other. They name the reasons and the next step below."
            .to_owned()
    } else if has_unknown_error {
        "Enough members respond, but some may be unable to vote. Their errors follow below.".to_owned()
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
    let silence = view.reading.as_ref().err()?;
    let member_id = view.member.id;
    let errors = match silence {
        Silence::Unstarted => {
            let url = plain(view.member.peer_ur_ls.join(",").as_bytes());
            let text = format!(
                "The member {member_id:x} at {url} was added and has never started. Start it, or remove it with \
                 `member remove {member_id:x}`."
            );
            return Some(Problem { kind: "unstarted", member_id, text });
        }
        Silence::NoUrl => &[][..],
        Silence::AtUrls(errors) => errors,
    };

    let explained = errors.iter().find_map(|(_, error)| match error {
        ProbeError::Vacant(Vacancy::BeingReplaced) => {
            Some(("damage", format!("does not serve: {error}. Its log names the file.")))
        }
        ProbeError::Vacant(_) => Some(("waiting", format!("does not serve: {error}."))),
        ProbeError::NoLeaderForLogin => Some((
            "no_leader",
            "runs, but knows no leader, and so cannot check the login. Its log and its /readyz name the reason."
                .to_owned(),
        )),
        _ => None,
    });
    let (kind, text) = explained.unwrap_or_else(|| ("no_reply", format!("does not respond. {silence}.")));
    Some(Problem { kind, member_id, text: format!("{} {text}", overview.name_of(member_id)) })
}

/// A member that may have been left out on the way back to etcd. It takes the others for stopped, and says so.
fn forgotten(overview: &Overview, view: &MemberView) -> Option<Problem> {
    let reading = view.reading.as_ref().ok()?;
    let (_, leader) = overview.readings().find(|(view, _)| view.member.id == overview.leader)?;
    let etcd_leads = !leader.software.is_holdfast();
    // In a move from etcd, a member reports its equality only after it has reached the leader.
    let is_alone = reading.status.leader == 0 && reading.software.report()?.etcd_equality.is_none();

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

fn cut_off(overview: &Overview, reading: &MemberReading) -> Option<String> {
    let is_cut_off = overview.leader != 0 && reading.status.leader == 0;
    let is_explained = reading.software.report().is_some_and(|it| it.verdict.is_some());
    (is_cut_off && !is_explained).then(|| {
        "knows no leader, while others do. It has just started, or the connections between it and the others fail or \
         are too slow: its log names the URLs that fail."
            .to_owned()
    })
}

/// The problems that the member describes itself, with their kinds.
fn described(report: &MemberReport) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    if let Some(verdict) = &report.verdict {
        let separator = if verdict.next_step.is_empty() { "" } else { "; " };
        all.push(("waiting", format!("{}{separator}{}", verdict.reason, verdict.next_step)));
    }
    for fault in &report.faults {
        let kind = match fault.kind() {
            member_fault::Kind::Other => "error",
            member_fault::Kind::RefusedMember => "history",
            member_fault::Kind::DamagedLog => "damage",
        };
        all.push((kind, fault.text.clone()));
    }
    if report.is_starting {
        all.push(("waiting", NOT_SERVING.to_owned()));
    }

    all.into_iter().map(|(kind, text)| (kind, format!("reports: {}.", plain(text.as_bytes())))).collect()
}

/// The errors in the status of a server without a report, except for those that etcd defines.
fn other_errors(reading: &MemberReading) -> Option<String> {
    if reading.software.report().is_some() {
        return None;
    }

    let errors = reading.status.errors.iter().map(|error| error.trim());
    let others = errors.filter(|error| alarm(error).is_none() && *error != Refusal::NoLeader.text());
    let others: Vec<String> = others.map(|error| plain(error.as_bytes())).collect();
    (!others.is_empty()).then(|| format!("reports: {}.", others.join("; ")))
}

/// The used part of the quota in percent. `None`: the member does not report its quota, or has none.
pub fn quota_percent(reading: &MemberReading) -> Option<i64> {
    reading.quota_used_bytes().saturating_mul(100).checked_div(reading.status.db_size_quota)
}

fn quota(overview: &Overview, member_id: u64, reading: &MemberReading) -> Option<String> {
    let percent = quota_percent(reading).filter(|percent| *percent > QUOTA_PERCENT_MAX)?;
    if overview.alarms.contains(&(member_id, "NOSPACE".to_owned())) {
        return None;
    }
    let size = |bytes: i64| humanize::bytes(bytes.cast_unsigned());
    let used = size(reading.quota_used_bytes());
    let limit = size(reading.status.db_size_quota);
    let defrag = if reading.software.is_holdfast() { "" } else { ", then run `defrag`" };
    Some(format!(
        "uses {percent} % of its quota ({used} of {limit}). When it is full, writes fail. Delete keys and compact old \
         revisions{defrag}, or raise --quota-backend-bytes."
    ))
}

fn memory_shortage(reading: &MemberReading) -> Option<String> {
    let shortage = reading.software.report()?.memory_shortage.as_ref()?;
    let advice = match shortage.share() {
        Share::Clients => {
            "the client that holds most is refused, or disconnected. `top` names it, and `client block` stops it."
        }
        Share::Data => {
            "it refuses what would add to it. Reduce the largest part, or raise the memory limit. With \
             --auto-free-space, members compact their history by themselves."
        }
    };
    Some(format!("uses {}. When that is full, {advice}", plain(shortage.detail.as_bytes())))
}

fn lag(reading: &MemberReading) -> Option<String> {
    (reading.lag > LAG_MAX).then(|| {
        format!(
            "lags by {} entries of the log. Its disk or network is slower than the others', or it has just started.",
            reading.lag
        )
    })
}

fn certificate(reading: &MemberReading) -> Option<String> {
    let days = reading.certificate_days.filter(|days| *days < CERTIFICATE_DAYS_MIN)?;
    Some(format!("has a certificate that {}", expiry(days, "Clients")))
}

/// The certificates that a connection to the client port does not show, such as those of peers and of authorities.
fn expiring_files(overview: &Overview, reading: &MemberReading) -> Vec<String> {
    let mut all = Vec::new();
    for CertificateEnd { flag, end_unix_s } in
        reading.software.report().iter().flat_map(|it| &it.certificates)
    {
        let days = end_unix_s.saturating_sub(overview.at_unix_ms / 1000).div_euclid(DAY_SECONDS);
        let is_shown = flag == "--cert-file" && reading.certificate_end_s == Some(*end_unix_s);
        if days < CERTIFICATE_DAYS_MIN && !is_shown {
            let flag = plain(flag.as_bytes());
            all.push(format!("has a certificate in {flag} that {}", expiry(days, "Members and clients")));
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
    let clock = |view: &MemberView| Some((view.member.id, view.reading.as_ref().ok()?.clock?));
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

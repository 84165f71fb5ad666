//! Faults that a status does not show: restarts, elections and silent links in the last minutes.
//!
//! They are in the timelines of the members. etcd has none, and only root may read them. The metrics then show whether
//! a member has just started, and how often the others have lost it, but not when.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::CallError;
use holdfast_incident::event::{CampaignReason, Run};
use holdfast_incident::{Event, TimelineEntry, words};

use super::etcd_move::EtcdMove;
use super::findings::Findings;
use super::overview::Overview;
use super::problem::Problem;

/// Older events do not count. Kubernetes waits up to five minutes before it starts a container again.
const WINDOW_MS: i64 = 15 * 60_000;
/// A series of events has ended after this time without one, or after twice its longest pause.
const QUIET_MS: i64 = 2 * 60_000;
/// This many restarts without a shutdown are a loop.
const CRASHES_MIN: usize = 3;
/// This many restarts, lost connections or elections are a series. Operators restart each member up to three times in a
/// row, to replace a certificate authority.
const SERIES_MIN: usize = 4;
/// A shorter silence may be that of a member which has just started.
pub const SILENCE_MS_MIN: i64 = 5000;
/// The term of a new cluster after its first election.
const FIRST_TERM: u64 = 2;

/// What is known about the past of the members that respond.
#[derive(Default)]
pub struct MembersPast {
    /// The times of the entries count from the response, so they are negative.
    pub timelines: BTreeMap<u64, Vec<TimelineEntry>>,
    /// They are read only if a timeline is missing.
    pub counters: BTreeMap<u64, Counters>,
    /// The members without a timeline, with the reason.
    pub missing: BTreeMap<u64, TimelineLack>,
    /// The members that should have returned a timeline, with the error.
    pub failed: BTreeMap<u64, CallError>,
}

/// Why a member has no timeline for this user.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum TimelineLack {
    #[error("its server has no timeline")]
    NotKept,
    #[error("only root may read its timeline")]
    Denied,
    #[error("it is a learner")]
    Learner,
    #[error("its endpoint leads to several members")]
    SeveralMembers,
}

/// What the metrics of a member show of its past.
pub struct Counters {
    pub uptime_ms: i64,
    /// How often it has lost the connection to each other member since its start.
    pub losses: BTreeMap<u64, usize>,
}

/// What is known about a member that may restart in a loop.
#[derive(Debug, thiserror::Error)]
enum Unproven {
    #[error("Its metrics do not show when it has started.")]
    UnknownStart,
    #[error("It started {} ago.", words::duration(*.uptime_ms))]
    RecentStart { uptime_ms: i64 },
}

impl MembersPast {
    /// The current run of each member that has a timeline.
    pub fn runs(&self) -> impl Iterator<Item = (u64, &Run)> {
        self.timelines.iter().filter_map(|(id, entries)| {
            entries.iter().rev().find_map(|entry| match &entry.event {
                Event::Started(run) => Some((*id, &**run)),
                _ => None,
            })
        })
    }

    /// The longest heartbeat interval of any member.
    pub fn heartbeat(&self) -> Option<Duration> {
        self.runs().map(|(_, run)| Duration::from_millis(run.heartbeat_ms.cast_unsigned())).max()
    }

    pub fn findings(&self, overview: &Overview) -> Findings {
        let mut findings = Findings::default();
        for (id, why) in &self.failed {
            findings.unanswered(overview, *id, "its timeline", &why.to_string());
        }
        for view in &overview.members {
            let member_id = view.member.id;
            let name = overview.name_of(member_id);
            let restarts = match (self.timelines.get(&member_id), self.missing.get(&member_id)) {
                (Some(entries), _) => restarts(entries),
                (None, Some(reason)) => match self.restarts_by_counters(overview, member_id) {
                    Ok(restarts) => restarts,
                    Err(known) => {
                        let unknown =
                            format!("It is unknown whether {name} restarts in a loop, because {reason}.");
                        findings.unchecked.push(format!("{unknown} {known}"));
                        None
                    }
                },
                (None, None) => self.lost_connections(overview, member_id),
            };
            for (kind, text) in [("restart_loop", restarts), ("link", self.silence(overview, member_id))] {
                findings.problems.extend(text.map(|text| Problem {
                    kind,
                    member_id,
                    text: format!("{name} {text}"),
                }));
            }
        }
        findings.problems.extend(self.elections());
        findings
    }

    /// What the others have recorded about a member that does not respond.
    fn lost_connections(&self, overview: &Overview, id: u64) -> Option<String> {
        let by_timelines = self.timelines.iter().filter_map(|(other, entries)| {
            // A start of the observer begins with failed connections too, so only those count that had been open.
            let mut is_open = false;
            let losses = entries.iter().filter(|entry| match entry.event {
                Event::Started(_) => {
                    is_open = false;
                    false
                }
                Event::Reconnected { member } if member == id => {
                    is_open = true;
                    false
                }
                Event::Disconnected { member, .. } if member == id => std::mem::take(&mut is_open),
                _ => false,
            });
            // The first loss of a run has no reconnection before it.
            let (count, span_ms) = series(losses.map(|entry| entry.at_ms), SERIES_MIN - 1)?;
            Some((count, span_ms, *other))
        });
        let (count, span_ms, other) = by_timelines.chain(self.recent_losses(id)).max()?;
        Some(format!(
            "comes and goes: {} has lost its connection to it at least {count} times within {}. It restarts in a loop, \
             or its network fails again and again. Its log has the reason.",
            overview.name_of(other),
            words::duration(span_ms)
        ))
    }

    /// The most losses of a member that another one has counted within the window, with the span and the other's id.
    fn recent_losses(&self, id: u64) -> Option<(usize, i64, u64)> {
        let recent = self.counters.iter().filter(|(_, it)| it.uptime_ms <= WINDOW_MS);
        let losses = recent.filter_map(|(other, it)| Some((*it.losses.get(&id)?, it.uptime_ms, *other)));
        losses.filter(|(count, ..)| *count >= SERIES_MIN).max()
    }

    /// Errors: the counters allow for a loop, but do not prove one.
    fn restarts_by_counters(&self, overview: &Overview, id: u64) -> Result<Option<String>, Unproven> {
        let own = self.counters.get(&id).ok_or(Unproven::UnknownStart)?;
        if own.uptime_ms > WINDOW_MS {
            return Ok(None);
        }
        let uptime = words::duration(own.uptime_ms);
        if let Some((count, span_ms, other)) = self.recent_losses(id).filter(|_| own.uptime_ms <= QUIET_MS) {
            return Ok(Some(format!(
                "started {uptime} ago, and {} has lost its connection to it {count} times within {}. It restarts in a \
                 loop, or its network fails again and again. Its log has the reason.",
                overview.name_of(other),
                words::duration(span_ms)
            )));
        }
        let others = || self.counters.iter().filter(|(other, _)| **other != id).map(|(_, it)| it);
        let losses = others().filter_map(|it| it.losses.get(&id)).max().copied().unwrap_or(0);
        // A restart of all members clears their counters, but causes an election.
        let terms =
            overview.members.iter().filter_map(|view| Some(view.reading.as_ref().ok()?.status.raft_term));
        let may_all_restart = others().all(|it| it.uptime_ms <= WINDOW_MS)
            && terms.max().is_some_and(|term| term >= FIRST_TERM + CRASHES_MIN as u64);
        if losses >= CRASHES_MIN || may_all_restart {
            Err(Unproven::RecentStart { uptime_ms: own.uptime_ms })
        } else {
            Ok(None)
        }
    }

    /// The members that run, but from which this one receives nothing. A member without a leader is reported for that.
    fn silence(&self, overview: &Overview, id: u64) -> Option<String> {
        // Followers of etcd send each other nothing.
        if EtcdMove::of(overview).is_some() {
            return None;
        }

        let current_run = |id: u64| {
            let reading = overview.members.iter().find(|view| view.member.id == id)?.reading.as_ref().ok()?;
            let entries = self.timelines.get(&id).filter(|_| reading.status.leader != 0)?;
            let start = entries.iter().rposition(|entry| matches!(entry.event, Event::Started(_)))?;
            Some(&entries[start..])
        };
        let mut silent_since: BTreeMap<u64, i64> = BTreeMap::new();
        for entry in current_run(id)? {
            match entry.event {
                Event::Silent { member, ms } => drop(silent_since.insert(member, entry.at_ms - ms)),
                Event::Heard { member, .. } => drop(silent_since.remove(&member)),
                _ => {}
            }
        }
        let each = silent_since.into_iter().filter_map(|(other, since_ms)| {
            let silence_ms = -since_ms.max(current_run(other)?[0].at_ms);
            let text = format!("{} for {}", overview.name_of(other), words::duration(silence_ms));
            (silence_ms >= SILENCE_MS_MIN).then_some(text)
        });
        let each: Vec<String> = each.collect();
        (!each.is_empty()).then(|| {
            format!(
                "has received nothing from {}, although they all run. Check the network between them: the cluster may \
                 not survive the loss of its leader.",
                each.join(" and from ")
            )
        })
    }

    /// Elections that no leader has asked for.
    fn elections(&self) -> Option<Problem> {
        let mut times = Vec::new();
        for entries in self.timelines.values() {
            // The first election after a start of the member may be that of a new or restarted cluster.
            let mut has_had_leader = false;
            let mut is_unplanned = false;
            for entry in entries {
                match entry.event {
                    Event::Started(_) => (has_had_leader, is_unplanned) = (false, false),
                    Event::Leader { leader: Some(_), .. } => has_had_leader = true,
                    Event::Campaign { reason, .. } => {
                        is_unplanned = has_had_leader && reason == CampaignReason::Timeout;
                    }
                    Event::Elected { .. } if std::mem::take(&mut is_unplanned) => times.push(entry.at_ms),
                    _ => {}
                }
            }
        }
        times.sort_unstable();
        let (count, span_ms) = series(times.into_iter(), SERIES_MIN)?;
        let text = format!(
            "The cluster has lost its leader {count} times within {}. `why leader` shows the cause.",
            words::duration(span_ms)
        );
        Some(Problem { kind: "elections", member_id: 0, text })
    }
}

/// The restarts in the timeline of a member, if they are a loop.
fn restarts(entries: &[TimelineEntry]) -> Option<String> {
    let mut starts = Vec::new();
    let mut crashes = Vec::new();
    let mut has_shut_down = None;
    let mut last_failure = None;
    for TimelineEntry { at_ms, event, .. } in entries {
        match event {
            Event::Started(_) => {
                let earlier_run = has_shut_down.replace(false);
                starts.extend(earlier_run.map(|_| *at_ms));
                crashes.extend((earlier_run == Some(false)).then_some(*at_ms));
            }
            Event::Stopped { failure } => {
                has_shut_down = Some(failure.is_none());
                last_failure = failure.as_ref().filter(|_| *at_ms >= -WINDOW_MS).or(last_failure);
            }
            _ => {}
        }
    }
    let crash_count = crashes.iter().filter(|at_ms| **at_ms >= -WINDOW_MS).count();
    let (count, span_ms) =
        series(starts.into_iter(), if crash_count >= CRASHES_MIN { 1 } else { SERIES_MIN })?;
    let cause = match last_failure {
        Some(failure) => format!("Its last error was: {}.", words::printable(failure)),
        None if crash_count == 0 => {
            "It received a signal to stop each time, perhaps after a failed health check.".to_owned()
        }
        None => format!(
            "{crash_count} of its runs ended without a shutdown, as after a kill or a power loss. Read its log, and \
             that of its machine."
        ),
    };
    Some(format!("has restarted {count} times within {}. {cause}", words::duration(span_ms)))
}

/// The number of events in the window and the time since the first, if they are at least `count_min` and have not
/// ended.
fn series(times_ms: impl Iterator<Item = i64>, count_min: usize) -> Option<(usize, i64)> {
    let times_ms: Vec<i64> = times_ms.filter(|at_ms| *at_ms >= -WINDOW_MS).collect();
    let pause_ms = times_ms.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
    let continues = -times_ms.last()? <= QUIET_MS.max(2 * pause_ms);
    (continues && times_ms.len() >= count_min).then(|| (times_ms.len(), -times_ms[0]))
}

impl Counters {
    /// `now_ms`: the time by the clock of the member. `None`: the metrics lack the start of the process.
    pub fn parse(metrics: &str, now_ms: i64) -> Option<Counters> {
        let values = |name: &'static str| {
            let series = metrics.lines().filter_map(move |line| line.strip_prefix(name)?.rsplit_once(' '));
            series.filter_map(|(labels, value)| Some((labels, value.parse::<f64>().ok()?)))
        };
        let (_, started_s) = values("process_start_time_seconds").next()?;
        let losses = values("etcd_network_disconnected_peers_total").filter_map(|(labels, count)| {
            let (remote, _) = labels.split_once("Remote=\"")?.1.split_once('"')?;
            Some((u64::from_str_radix(remote, 16).ok()?, count as usize))
        });
        let uptime_ms = now_ms.saturating_sub((started_s * 1000.0) as i64).max(0);
        Some(Counters { uptime_ms, losses: losses.collect() })
    }
}

//! Times, keys and entries as people read them.

use chrono::DateTime;

use crate::event::{CampaignReason, Event, HandOverReason, Id, LeaseEnd, Renewals};
pub use crate::incident::Names;

/// Smaller times are those of a simulated run, whose clock begins at 0.
const REAL_MS_MIN: i64 = 1_000_000_000;

/// A time of day in UTC, such as `03:12:09.4`.
pub fn time(at_ms: i64) -> String {
    match DateTime::from_timestamp_millis(at_ms).filter(|_| at_ms >= REAL_MS_MIN) {
        Some(time) => format!("{}.{}", time.format("%H:%M:%S"), at_ms % 1000 / 100),
        None => format!("{:.1} s", at_ms as f64 / 1000.0),
    }
}

/// A time with its day, for the first one in a text.
pub fn date_and_time(at_ms: i64) -> String {
    match DateTime::from_timestamp_millis(at_ms).filter(|_| at_ms >= REAL_MS_MIN) {
        Some(day) => format!("{} UTC on {}", time(at_ms), day.format("%Y-%m-%d")),
        None => time(at_ms),
    }
}

pub fn duration(ms: i64) -> String {
    match ms {
        ..1000 => format!("{ms} ms"),
        1000..120_000 if ms % 1000 == 0 => format!("{} s", ms / 1000),
        1000..120_000 => format!("{:.1} s", ms as f64 / 1000.0),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

/// The id of a lease as etcdctl prints it.
pub fn lease(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

/// Escapes the characters that a terminal or a browser would not show as themselves.
pub fn printable(text: &str) -> String {
    let shown = |c: char| match c {
        '"' | '\'' | '\\' => c.to_string(),
        _ => c.escape_debug().to_string(),
    };
    text.chars().map(shown).collect()
}

/// The keys of a lease, such as `the keys "a", "b" and 3 more`.
pub fn keys(end: &LeaseEnd) -> String {
    let named = end.keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(", ");
    match (end.key_count, end.key_count.saturating_sub(end.keys.len() as u64)) {
        (0, _) => "no key".to_owned(),
        (1, _) => format!("the key {named}"),
        (_, 0) => format!("the keys {named}"),
        (1000.., more) => format!("the keys {named} and at least {more} more"),
        (_, more) => format!("the keys {named} and {more} more"),
    }
}

/// The client of a lease after a noun: ` 10.0.0.7 (user "ann")`. Empty if nothing is known of it.
pub fn client(renewals: &Renewals) -> String {
    let address = if renewals.address.is_empty() { String::new() } else { format!(" {}", renewals.address) };
    let user = if renewals.user.is_empty() { String::new() } else { format!(" (user {:?})", renewals.user) };
    printable(&(address + &user))
}

/// A sentence, without its full stop, about an event that `member` has recorded.
pub fn event(names: &Names, member: Id, event: &Event) -> String {
    let name = |id: &Id| names.of(*id);
    let text = match event {
        Event::Started(run) if run.is_forced => {
            format!("starts, with Holdfast {} and --force-new-cluster", run.version)
        }
        Event::Started(run) => format!("starts, with Holdfast {}", run.version),
        Event::Stopped { failure: None } => "shuts down".to_owned(),
        Event::Stopped { failure: Some(why) } => format!("stops with an error: {why}"),
        Event::Members { members } => {
            format!("lists the members {}", names.list(members.iter().map(|it| it.id)))
        }
        Event::Removed => "learns that it was removed from the cluster".to_owned(),
        Event::Leader { leader: None, .. } => "knows no leader".to_owned(),
        Event::Leader { term, leader: Some(leader) } if *leader == member => format!("leads in term {term}"),
        Event::Leader { term, leader: Some(leader) } => format!("follows {} in term {term}", name(leader)),
        Event::Campaign { term, reason } => format!("asks for votes in term {term}, {}", campaign(*reason)),
        Event::Voted { term, candidate } => format!("votes for {} in term {term}", name(candidate)),
        Event::Elected { term, votes } if votes.is_empty() => {
            format!("is elected in term {term}, as the only voter")
        }
        Event::Elected { term, votes } => {
            format!("is elected in term {term} by {}", names.list(votes.iter().copied()))
        }
        Event::HandedOver { to, reason, .. } => format!("hands over to {}, {}", name(to), hand_over(*reason)),
        Event::Silent { member, ms } => {
            format!("has heard nothing from {} for {}", name(member), duration(*ms))
        }
        Event::Heard { member, ms } => format!("hears {} again after {}", name(member), duration(*ms)),
        Event::Disconnected { member, why } => format!("has no connection to {}: {why}", name(member)),
        Event::LeaderEnded { member } => format!("finds the port of the leader {} closed", name(member)),
        Event::LeaderDisconnected { member } => {
            format!("has lost all connections with the leader {}, which answers no new one", name(member))
        }
        Event::Reconnected { member } => format!("is connected to {} again", name(member)),
        Event::SlowLink { member, round_trip_ms, .. } => {
            format!("measures round trips of {} to {}", duration(*round_trip_ms), name(member))
        }
        Event::SlowLinkEnded { member, round_trip_ms, .. } => {
            format!("no longer measures round trips of {} to {}", duration(*round_trip_ms), name(member))
        }
        Event::DiskStalled { ms } => format!("has waited for its disk for {}", duration(*ms)),
        Event::DiskRecovered { ms } => format!("completes a write to its disk after {}", duration(*ms)),
        Event::Doubting { why } => format!("does not count in the cluster: {why}"),
        Event::DoubtEnded { is_proved: true } => "has all that it may have acknowledged".to_owned(),
        Event::DoubtEnded { is_proved: false } => "stops waiting, and continues with its log".to_owned(),
        Event::LogRepaired => "has repaired its damaged log".to_owned(),
        Event::Paused { ms } => format!("runs again after a pause of {}", duration(*ms)),
        Event::Busy { ms } => format!("ends {} of work without a break", duration(*ms)),
        Event::ClockStepped { ms: ms @ 0.. } => format!("finds its clock set forward by {}", duration(*ms)),
        Event::ClockStepped { ms } => format!("finds its clock set back by {}", duration(-ms)),
        Event::SnapshotSent { to, index } => format!("sends a snapshot at entry {index} to {}", name(to)),
        Event::SnapshotInstalled { index } => format!("installs a snapshot at entry {index}"),
        Event::Alarm { member, alarm, is_raised: true } => {
            format!("applies the alarm {alarm} of {}", name(member))
        }
        Event::Alarm { member, alarm, .. } => format!("disarms the alarm {alarm} of {}", name(member)),
        Event::Dropped { of_leases: true } => "has dropped entries about leases up to this time".to_owned(),
        Event::Dropped { of_leases: false } => "has dropped entries up to this time".to_owned(),
        Event::Renewals(seen) => renewals(seen),
        Event::LeaseEnded(end) => {
            let how = if end.has_expired { "has expired" } else { "was revoked" };
            format!("deletes {}, because lease {} {how}", keys(end), lease(end.lease))
        }
    };
    printable(&format!("{} {text}", names.of(member)))
}

fn campaign(reason: CampaignReason) -> &'static str {
    match reason {
        CampaignReason::Timeout => "because it hears no leader",
        CampaignReason::Transfer => "at the request of the leader",
    }
}

pub(crate) fn hand_over(reason: HandOverReason) -> &'static str {
    match reason {
        HandOverReason::Request => "because a client has requested it",
        HandOverReason::Shutdown => "because it shuts down",
        HandOverReason::StalledDisk => "because its disk has stalled",
        HandOverReason::SlowDisk => "because its disk is much slower than those of the others",
    }
}

fn renewals(seen: &Renewals) -> String {
    let holder = Some(client(seen)).filter(|it| !it.is_empty()).map(|it| format!(" of the client{it}"));
    let whose = format!("lease {}{}", lease(seen.lease), holder.unwrap_or_default());
    let verb = if seen.is_renewed { "last renewed" } else { "granted" };
    let tried = |ago_ms| format!("a renewal that arrived {} ago did not succeed", duration(ago_ms));
    match (seen.confirmed_ago_ms, seen.tried_ago_ms) {
        (Some(0), None) => format!("renews {whose}"),
        (None, None | Some(0)) => format!("receives a late renewal for {whose}"),
        (Some(ago_ms), None) => format!("{verb} {whose} {} ago", duration(ago_ms)),
        (Some(ago_ms), Some(tried_ms)) => {
            format!("{verb} {whose} {} ago; {}", duration(ago_ms), tried(tried_ms))
        }
        (None, Some(tried_ms)) => format!("has never renewed {whose}; {}", tried(tried_ms)),
    }
}

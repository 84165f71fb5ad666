//! What an operator can do about a cause. No remedy asks to remove data, or to stop a member that a majority needs.

use super::WhyAnswer;
use super::gaps::former_members;
use crate::event::{Event, Id};
use crate::go_client::{reconnection_ms, ttl_to_outlast_s};
use crate::incident::Incident;
use crate::trouble::{ONGOING, Trouble, TroubleCause};
use crate::words::time;

/// Follows each remedy that needs a restart.
pub const ONE_AT_A_TIME: &str =
    "To change a setting, restart one member at a time, and only while all others are healthy.";

const SWITCHES: &str = "Give the holder the endpoints of all members, so that it can switch to another one. It does \
    so when its connection is closed; a machine that vanishes closes none.";
const STAYS: &str = "More endpoints alone would not have helped: etcd's client stays with a member that does not \
    answer, unless it has keepalives (DialKeepAliveTime), and these need more than 10 s.";

/// So many restarts, within this time before or after an incident, are a loop. Kubernetes waits for up to five minutes
/// before each.
const LOOP_RESTARTS_MIN: usize = 3;
const LOOP_MS: i64 = 900_000;

/// What to check after the troubles with this main cause. `None`: it was intended, or nothing can be done.
pub fn remedy(incident: &Incident, cause: TroubleCause, blamed: &[Trouble]) -> Option<String> {
    let text = match cause {
        TroubleCause::Partition | TroubleCause::Network => {
            "Check the network between these members at that time. A delay of some seconds can look like a loss."
        }
        TroubleCause::OneWayLoss => "Check firewalls, routes and congestion in that direction.",
        TroubleCause::SlowNetwork => "Check the network between these members for congestion at that time.",
        TroubleCause::StalledDisk => {
            "Check whether the disk was full, failing or busy with other programs. \
             Delete nothing in the data directory."
        }
        TroubleCause::Paused => {
            "Check whether the machine was frozen, migrated or swapping, \
             or whether a CPU limit or SIGSTOP held the process."
        }
        TroubleCause::Overload => {
            "Find the requests with `holdfastctl journal` and `holdfastctl top`, \
             and check whether the member has enough CPU."
        }
        TroubleCause::Killed => {
            "Check the system's log for the out-of-memory killer, a failed liveness probe or a restart of the machine."
        }
        TroubleCause::Failed => "The log of the member has the error and its remedy.",
        TroubleCause::Forced | TroubleCause::Restored => {
            "Let clients use only one of the two clusters. Save a snapshot of each before you stop a member, since \
             each may have writes that the other lacks. `holdfastctl why split` lists them."
        }
        TroubleCause::Unreachable => return for_missing_timeline(incident, blamed).map(str::to_owned),
        TroubleCause::Shutdown
        | TroubleCause::Transfer
        | TroubleCause::Removed
        | TroubleCause::SilentHolder
        | TroubleCause::Revoked => {
            return None;
        }
    };
    Some(text.to_owned())
}

fn for_missing_timeline(incident: &Incident, blamed: &[Trouble]) -> Option<&'static str> {
    let silent = || blamed.iter().filter(|it| it.cause == TroubleCause::Unreachable);
    if silent().any(|it| former_members(incident, it.from_ms).contains(&it.member)) {
        // After a forced start, the former members could form a second cluster.
        return Some(
            "Keep the directory of the former member, but do not start it next to this cluster. `holdfastutl incident \
             save` reads its timeline.",
        );
    }
    let may_have_timeline = |member: Id| {
        incident.missing.iter().any(|it| {
            it.member == member && (it.why.starts_with("does not respond") || it.why == "was not read")
        })
    };
    Some(if silent().any(|it| may_have_timeline(it.member)) {
        "Ask again when the member responds. If it is down, `holdfastutl incident save` reads its directory; do not \
         stop a member for that."
    } else {
        "Check the log of the silent member at that time."
    })
}

impl WhyAnswer {
    /// Adds a sentence to the remedy.
    pub(super) fn advise(&mut self, sentence: &str) {
        self.remedy =
            Some(self.remedy.take().map_or(sentence.to_owned(), |first| format!("{first} {sentence}")));
    }

    /// Adds what would have kept the session of etcd's Go client at `member` through these troubles. `outage_until_ms`:
    /// the cluster had no leader until then, so no other member could have served the client.
    pub(super) fn advise_holder(
        &mut self,
        incident: &Incident,
        member: Id,
        blamed: &[Trouble],
        outage_until_ms: Option<i64>,
    ) {
        let own = || blamed.iter().filter(|it| it.member == member && it.peer.is_none());
        let has_ended = own().any(|it| it.cause.is_down());
        let from_ms = blamed.iter().map(|it| it.from_ms).min().unwrap_or_default();
        if outage_until_ms.is_none() && incident.members_at(from_ms).len() > 1 {
            if own().any(|it| matches!(it.cause, TroubleCause::Paused | TroubleCause::Overload)) {
                self.advise(STAYS);
            } else if has_ended && blamed.iter().all(|it| it.member == member && it.cause.is_down()) {
                self.advise(SWITCHES);
            }
        }

        // A member needs some time to find the leader again.
        let recovery_ms = 2 * incident.timing_at(from_ms).0;
        let until_ms = blamed.iter().map(|it| it.until_ms).chain(outage_until_ms).max().unwrap_or(ONGOING);
        if until_ms == ONGOING {
            self.advise("No TTL outlasts a fault that does not end.");
        } else if blamed.iter().any(|it| !it.is_start_known) {
            self.advise("Only a TTL of three times the whole outage would have kept the lease; its length is unknown.");
        } else {
            let silence_ms = if has_ended { reconnection_ms(until_ms - from_ms) } else { until_ms - from_ms };
            let ttl_s = ttl_to_outlast_s(silence_ms + recovery_ms);
            self.advise(&format!(
                "With a TTL of {ttl_s} s, etcd's client outlasts such a fault at the same member."
            ));
        }
    }

    /// Reports those of these members that have restarted again and again around a time.
    pub(super) fn report_restart_loops(
        &mut self,
        incident: &Incident,
        members: impl Iterator<Item = Id> + Clone,
        at_ms: i64,
    ) {
        let mut has_loop = false;
        for timeline in
            incident.timelines.iter().filter(|it| members.clone().any(|member| member == it.member))
        {
            let starts = timeline.entries.iter().filter(|entry| matches!(entry.event, Event::Started(_)));
            let restarts: Vec<i64> =
                starts.skip(1).map(|it| it.at_ms).filter(|it| (it - at_ms).abs() <= LOOP_MS).collect();
            if let [first_ms, .., last_ms] = restarts[..]
                && restarts.len() >= LOOP_RESTARTS_MIN
            {
                let name = incident.names().of(timeline.member);
                let span = format!("from {} to {}", time(first_ms), time(last_ms));
                self.sentences.push(format!("{name} has restarted {} times {span}.", restarts.len()));
                has_loop = true;
            }
        }
        if has_loop {
            self.advise(
                "If the restarts were not intended, find their cause in the logs of the member and of its \
                 supervisor. Keep its data directory.",
            );
        }
    }
}

//! What a scenario contains although the timelines do not show it. A replay prints these sentences with its result.

use crate::go_client::{RENEWAL_CHECK_MS, renewal_interval_ms};
use crate::incident::Incident;
use crate::trouble::{ONGOING, Trouble, TroubleCause};
use crate::why::{Subject, What, unknown_voters};

const SHORTENED: &str = "What lasts for more than ten minutes after the incident ends then.";

/// What the timelines leave open, and on which the outcome depends. The simulator itself finds faults without an end.
/// `last_ms`: the latest end of a fault in the scenario.
pub fn guesses(incident: &Incident, subject: &Subject, troubles: &[Trouble], last_ms: i64) -> Vec<String> {
    let names = incident.names();
    let mut guesses = Vec::new();
    let is_lease = matches!(subject.what, What::Lease { .. });
    let unknown = unknown_voters(incident, subject.from_ms, subject.at_ms, is_lease);
    if !unknown.is_empty() {
        guesses.push(format!("The missing entries of {} contain no further fault.", names.list(unknown)));
    }
    for trouble in troubles {
        let name = names.of(trouble.member);
        guesses.extend(match trouble.cause {
            TroubleCause::Unreachable => {
                Some(format!("{name} is down while it is silent. It may have been paused or cut off."))
            }
            TroubleCause::Network => {
                Some("Messages that did not arrive are lost. They may have been only delayed.".to_owned())
            }
            _ if !trouble.is_start_known => {
                Some(format!("{name} is down for the time in the file. No member has seen its end."))
            }
            _ => None,
        });
        let has_end = trouble.until_ms != ONGOING
            || matches!(trouble.cause, TroubleCause::SlowNetwork | TroubleCause::StalledDisk);
        if has_end && trouble.until_ms > last_ms {
            guesses.push(SHORTENED.to_owned());
        }
    }
    match &subject.what {
        What::Lease { holder: None, .. } => {
            guesses.push("The holder uses the leader. No member has seen it.".to_owned())
        }
        What::Lease { holder: Some(holder), .. } if holder.tried_ms.is_some_and(|at_ms| at_ms > last_ms) => {
            guesses.push(SHORTENED.to_owned());
        }
        _ => {}
    }
    for (setting, replayed) in [("pre-vote", "true"), ("lease-checkpoints", "false")] {
        let mut values =
            incident.timelines.iter().filter_map(|timeline| timeline.run()?.settings.get(setting));
        if values.any(|value| value != replayed) && (is_lease || setting == "pre-vote") {
            guesses
                .push(format!("The setting {setting} makes no difference. It is {replayed} in the replay."));
        }
    }
    guesses.sort();
    guesses.dedup();
    guesses
}

/// How the scenario simplifies what the timelines show.
pub fn assumptions(incident: &Incident, subject: &Subject, troubles: &[Trouble]) -> Vec<String> {
    let has = |cause| troubles.iter().any(|it| it.cause == cause);
    let runs = || incident.timelines.iter().filter_map(|timeline| timeline.run());
    let timings = || runs().map(|run| (run.election_ms, run.heartbeat_ms));
    let has_learner = incident.members_at(subject.at_ms).iter().any(|peer| peer.is_learner);
    let lacks_renewal = matches!(&subject.what, What::Lease { holder: Some(holder), .. } if !holder.is_exact);
    let is_other_client = matches!(&subject.what, What::Lease { ttl_s, holder: Some(holder), .. }
        if holder.interval_ms.is_some_and(|ms| ms > renewal_interval_ms(*ttl_s) + RENEWAL_CHECK_MS));
    let all = [
        (is_other_client, "The holder renews more often than the real one has last done."),
        (has(TroubleCause::Overload), "A member that was too busy does not run at all."),
        (
            has(TroubleCause::Shutdown),
            "A member that was shut down is killed, so the replay reports no shutdown.",
        ),
        (
            has(TroubleCause::SlowNetwork),
            "A slow link always has its longest delay, half of it in each direction.",
        ),
        (timings().min() != timings().max(), "All members have the longest election timeout of any."),
        (has_learner, "The learners make no difference, and are left out."),
        (lacks_renewal, "The fault begins just before a renewal is due. The last one is not recorded."),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

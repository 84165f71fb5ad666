//! Corruptions that may leave a history valid, so that the checks need not refuse every case.

use super::Checker;

/// How the name of a corruption begins and ends, and why the corrupted history may be valid.
type Legal = (&'static str, &'static str, &'static str);

const CHANGED_DURING_CALL: &str = "this value may have been correct at another moment of the call";
const CHECKED_DURING_RUN: &str = "`world/quorum.rs` compares it with the membership during the run";
const NOT_COMPARABLE: &str = "no other response contains this value";
const NO_ORDER: &str = "the order is not specified";

const LEGAL_FOR_LOG_CHECKS: &[Legal] = &[
    ("", ": refused NotSupportedForLearner", CHECKED_DURING_RUN),
    ("", ": accepted, not refused NotSupportedForLearner", CHECKED_DURING_RUN),
    ("", ": accepted, not refused UserEmpty", "auth may have been disabled and enabled again"),
    (
        "LeaseKeepAlive: accepted, not refused PermissionDenied",
        "",
        "the lease may have had other keys during the call",
    ),
    ("log: ", " swapped with the next", "the order of independent entries does not matter"),
    ("log: Expire early", "", "some leases have no acknowledged renewal"),
    ("AlarmList.", " -1", CHANGED_DURING_CALL),
    ("Auth.permissions without the last", "", CHANGED_DURING_CALL),
    ("Hash.revision", "", CHANGED_DURING_CALL),
    ("HashKv.compact_revision -1", "", CHANGED_DURING_CALL),
    ("HashKv: accepted, not refused Compacted", "", "a member keeps the hash at a compaction for longer"),
    ("LeaseKeepAlive.raft_term -1", "", CHANGED_DURING_CALL),
    ("LeaseKeepAlive.revision", "", CHANGED_DURING_CALL),
    ("LeaseLeases.revision -1", "", CHANGED_DURING_CALL),
    ("LeaseTimeToLive.revision -1", "", CHANGED_DURING_CALL),
    ("LeaseTimeToLive.keys without the last", "", CHANGED_DURING_CALL),
    ("Txn.revision -1", "", CHANGED_DURING_CALL),
    ("LeaseTimeToLive.ttl ", "", CHANGED_DURING_CALL),
    ("Range.revision -1", "", CHANGED_DURING_CALL),
    ("Range: refused FutureRev", "", CHANGED_DURING_CALL),
    ("MoveLeader: accepted, not refused NotLeader", "", "the target may have become leader in another way"),
    ("Hash.hash", "", NOT_COMPARABLE),
    ("HashKv.hash ", "", "only a second hash of the same revision reveals it"),
    ("Status.", "", "values of one member, which no other member reports"),
    ("LeaseLeases.ids with the first two swapped", "", NO_ORDER),
    ("LeaseTimeToLive.keys with the first two swapped", "", NO_ORDER),
    ("watch canceled.canceled cleared", "", "the result is a valid progress notification"),
    ("watch canceled.revision -1", "", CHANGED_DURING_CALL),
    ("watch canceled: lost", "", "a stream that ends need not deliver it"),
    ("watch compacted.compact_revision -1", "", CHANGED_DURING_CALL),
    ("watch created.revision -1", "", CHANGED_DURING_CALL),
    ("watch events.revision", "", CHANGED_DURING_CALL),
    ("watch refused.revision", "", CHANGED_DURING_CALL),
    ("watch ", ".raft_term +1", CHANGED_DURING_CALL),
    ("watch ", ".raft_term -1", CHANGED_DURING_CALL),
    ("watch progress.watch_id", "", "another watch of the stream may have been at the same revision"),
    ("watch progress: ", "", "a notification may be missing or repeated"),
];

const NOT_SEEN: &str = "clients do not see the log";
const NOT_ORDERED: &str = "the order of requests does not determine this value";
const ANOTHER_ORDER: &str = "without the log, another order of the requests may explain it";
const CHOSEN_BY_MEMBER: &str = "the member may choose the id";

const LEGAL_FOR_CLIENTS: &[Legal] = &[
    ("log: ", "", NOT_SEEN),
    ("digest: ", "", NOT_SEEN),
    ("", ".raft_term +1", NOT_SEEN),
    ("", ".raft_term -1", NOT_SEEN),
    ("", ".raft_term too large", NOT_SEEN),
    ("Alarm", "", NOT_ORDERED),
    ("Backup", "", NOT_ORDERED),
    ("Member", "", NOT_ORDERED),
    ("MoveLeader", "", NOT_ORDERED),
    ("Status.", "", NOT_ORDERED),
    ("LeaseLeases.ids", "", NOT_ORDERED),
    ("LeaseLeases: accepted", "", NOT_ORDERED),
    ("Hash.hash", "", NOT_COMPARABLE),
    ("HashKv.hash ", "", "only a second hash of the same revision reveals it"),
    ("HashKv: accepted", "", NOT_COMPARABLE),
    ("", ": refused NotSupportedForLearner", CHECKED_DURING_RUN),
    ("", ": accepted, not refused NotSupportedForLearner", CHECKED_DURING_RUN),
    ("", ": request missing", ANOTHER_ORDER),
    ("", ": response before its entry was committed", ANOTHER_ORDER),
    ("", ": sent after its entry was committed", ANOTHER_ORDER),
    ("", ": refused Compacted", ANOTHER_ORDER),
    ("", ": refused FutureRev", ANOTHER_ORDER),
    ("Compact: accepted", "", ANOTHER_ORDER),
    ("LeaseGrant: accepted", "", ANOTHER_ORDER),
    ("LeaseRevoke: refused LeaseNotFound", "", "the lease may have expired"),
    ("LeaseGrant.id", "", CHOSEN_BY_MEMBER),
    ("watch created.watch_id", "", CHOSEN_BY_MEMBER),
    ("LeaseTimeToLive.ttl", "", "clients do not know by how much an election extends a lease"),
    ("LeaseTimeToLive.keys", "", CHANGED_DURING_CALL),
    ("", ".revision +1", CHANGED_DURING_CALL),
    ("", ".revision -1", CHANGED_DURING_CALL),
    ("HashKv.compact_revision", "", CHANGED_DURING_CALL),
    ("watch compacted.compact_revision -1", "", CHANGED_DURING_CALL),
    ("watch canceled.", "", "the client may have canceled another watch too"),
    ("watch compacted.cancel_reason", "", "only `check` compares the texts of reasons"),
    ("watch refused.cancel_reason", "", "only `check` compares the texts of reasons"),
    ("watch progress.canceled set", "", "the client may have canceled the watch"),
    ("watch progress.watch_id", "", "another watch of the stream may have been at the same revision"),
    ("watch progress: ", "", "a notification may be missing or repeated"),
];

/// Why a check may accept this corruption. `None`: it must refuse every case.
pub fn legal_reason(checker: Checker, corruption: &str) -> Option<&'static str> {
    let all = match checker {
        Checker::Log => LEGAL_FOR_LOG_CHECKS,
        Checker::Clients => LEGAL_FOR_CLIENTS,
    };
    // A value that never occurs in the run was not correct at another moment either.
    let is_impossible = corruption.ends_with(" too large");
    let matches = |(start, end, why): &&Legal| {
        corruption.starts_with(start)
            && corruption.ends_with(end)
            && !(is_impossible && *why == CHANGED_DURING_CALL)
    };
    all.iter().find(matches).map(|(_, _, why)| *why)
}

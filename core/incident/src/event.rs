//! The entries of a timeline.
//!
//! Shape: each is stored and sent as one line of JSON. Readers skip lines that they cannot parse, so a release may add
//! events, and fields that have a default. No entry contains a value, a password or a token.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::AutoCompaction;
use serde::{Deserialize, Serialize};

/// The id of a member.
pub type Id = u64;

/// Something that a member has noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    /// Milliseconds since 1970. A member records the time of its own clock, which an `Incident` corrects.
    pub at_ms: i64,
    #[serde(flatten)]
    pub event: Event,
}

impl TimelineEntry {
    pub fn new(at_ms: i64, event: Event) -> TimelineEntry {
        TimelineEntry { at_ms, event }
    }

    /// The entry as JSON, without a line break.
    pub fn to_line(&self) -> String {
        serde_json::to_string(self).expect("all maps have texts as keys")
    }

    /// `None`: the line is damaged, or of a later release.
    pub fn from_line(line: &str) -> Option<TimelineEntry> {
        serde_json::from_str(line).ok().filter(TimelineEntry::is_plausible)
    }

    /// Refuses times with which calculations could overflow.
    pub(crate) fn is_plausible(&self) -> bool {
        let is_time = |ms: &i64| (-TIME_MS_MAX..TIME_MS_MAX).contains(ms);
        let has_times = match &self.event {
            Event::Started(run) => {
                [run.heartbeat_ms, run.election_ms].iter().all(|ms| (1..TIME_MS_MAX >> 8).contains(ms))
            }
            Event::Silent { ms, .. }
            | Event::Heard { ms, .. }
            | Event::DiskStalled { ms }
            | Event::DiskRecovered { ms }
            | Event::Paused { ms }
            | Event::Busy { ms }
            | Event::ClockStepped { ms } => is_time(ms),
            Event::SlowLink { ms, round_trip_ms, .. } | Event::SlowLinkEnded { ms, round_trip_ms, .. } => {
                is_time(ms) && is_time(round_trip_ms)
            }
            Event::Renewals(seen) => {
                [seen.confirmed_ago_ms, seen.tried_ago_ms, seen.interval_ms].iter().flatten().all(is_time)
            }
            Event::LeaseEnded(end) => {
                (0..TIME_MS_MAX / 1000).contains(&end.ttl_s)
                    && end.forwarded.iter().all(|(_, ago_ms)| is_time(ago_ms))
            }
            _ => true,
        };
        has_times && is_time(&self.at_ms)
    }
}

/// About a thousand years.
pub(crate) const TIME_MS_MAX: i64 = 1 << 45;

/// A field `ms` is how long the state has lasted at the time of the entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Started(Box<Run>),
    /// The last entry of a run, unless the process is killed. `failure`: `None` for a shutdown.
    Stopped {
        failure: Option<String>,
    },
    /// The members of the cluster, after each start and each change.
    Members {
        members: Vec<Peer>,
    },
    /// The cluster has removed this member.
    Removed,
    /// This member follows another leader, or none. It may be the leader itself.
    Leader {
        term: u64,
        leader: Option<Id>,
    },
    /// The leader has closed its connections and refuses new ones, so this member has stopped to follow it.
    LeaderEnded {
        member: Id,
    },
    /// The connections with the leader have closed and it answers no new one, so this member has stopped to follow it.
    LeaderDisconnected {
        member: Id,
    },
    /// This member asks for votes.
    Campaign {
        term: u64,
        reason: CampaignReason,
    },
    Voted {
        term: u64,
        candidate: Id,
    },
    /// This member has won an election with the votes of these others.
    Elected {
        term: u64,
        votes: Vec<Id>,
    },
    /// This leader asks another member to take over.
    HandedOver {
        term: u64,
        to: Id,
        reason: HandOverReason,
    },
    /// No message arrives from a member.
    Silent {
        member: Id,
        ms: i64,
    },
    /// Messages arrive from a silent member again.
    Heard {
        member: Id,
        ms: i64,
    },
    /// The connection of this member to another one has failed.
    Disconnected {
        member: Id,
        why: String,
    },
    Reconnected {
        member: Id,
    },
    /// Round trips to a member take half an election timeout or more.
    SlowLink {
        member: Id,
        ms: i64,
        round_trip_ms: i64,
    },
    /// Round trips to a member have stopped to take about `round_trip_ms`.
    SlowLinkEnded {
        member: Id,
        ms: i64,
        round_trip_ms: i64,
    },
    /// A write of the log is not complete.
    DiskStalled {
        ms: i64,
    },
    DiskRecovered {
        ms: i64,
    },
    /// This member may have lost writes, and does not count in the cluster.
    Doubting {
        why: String,
    },
    /// `is_proved`: the others have shown that nothing is lost. Otherwise a timer or an operator has ended the wait.
    DoubtEnded {
        is_proved: bool,
    },
    /// This member has replaced its damaged log from memory.
    LogRepaired,
    /// The process did not run.
    Paused {
        ms: i64,
    },
    /// The process worked without a break for heartbeats.
    Busy {
        ms: i64,
    },
    /// The wall clock was set forward by `ms`, or back if that is negative.
    ClockStepped {
        ms: i64,
    },
    SnapshotSent {
        to: Id,
        index: u64,
    },
    SnapshotInstalled {
        index: u64,
    },
    Alarm {
        member: Id,
        alarm: String,
        is_raised: bool,
    },
    /// Entries up to this time are missing, because there were too many. `of_leases`: they were about leases.
    Dropped {
        of_leases: bool,
    },
    Renewals(Renewals),
    LeaseEnded(LeaseEnd),
}

impl Event {
    /// The lease that the event is about. Clients can cause any number of such events, so they have their own limit.
    pub fn lease(&self) -> Option<i64> {
        match self {
            Event::Renewals(Renewals { lease, .. }) | Event::LeaseEnded(LeaseEnd { lease, .. }) => {
                Some(*lease)
            }
            _ => None,
        }
    }

    /// The name of the state that the event sets, if it sets one. When old entries are dropped, the latest one with
    /// each name is kept, because later entries cannot be understood without it.
    pub fn state(&self) -> Option<String> {
        match self {
            Event::Started(_) => Some("run".to_owned()),
            Event::Stopped { .. } => Some("end of run".to_owned()),
            Event::Members { .. } => Some("members".to_owned()),
            Event::Leader { .. } => Some("leader".to_owned()),
            Event::Silent { member, .. } | Event::Heard { member, .. } => Some(format!("hears {member:x}")),
            Event::SlowLink { member, .. } | Event::SlowLinkEnded { member, .. } => {
                Some(format!("link {member:x}"))
            }
            Event::DiskStalled { .. } | Event::DiskRecovered { .. } => Some("disk".to_owned()),
            Event::Dropped { of_leases } => Some(format!("dropped {of_leases}")),
            _ => None,
        }
    }
}

/// A run of a member's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub cluster: u64,
    pub member: Id,
    pub name: String,
    /// The release of Holdfast.
    pub version: String,
    pub heartbeat_ms: i64,
    pub election_ms: i64,
    /// Further flags that members should have in common, with their values.
    pub settings: BTreeMap<String, String>,
    /// Whether it has started with data and `--force-new-cluster`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
    /// Whether it replaces a lost leader without a random timeout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub orders_elections: bool,
    /// Whether it is the first run of a member of a new, empty cluster. `None`: that is not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founds_cluster: Option<bool>,
}

/// Whether the reason of `Event::Disconnected` names a certificate.
pub(crate) fn is_about_certificate(why: &str) -> bool {
    why.to_ascii_lowercase().contains("certificate")
}

impl Run {
    /// The run of a node with this configuration.
    pub fn of(config: &holdfast_core::Config) -> Run {
        let heartbeat_ms = i64::try_from(config.heartbeat_ns / 1_000_000).unwrap_or(i64::MAX).max(1);
        let retention = match config.auto_compaction {
            Some(AutoCompaction::Periodic { retention_ns }) => {
                format!("{:?}", Duration::from_nanos(retention_ns))
            }
            Some(AutoCompaction::Revision { retention, .. }) => format!("{retention} revisions"),
            None => "off".to_owned(),
        };
        let settings = [
            ("auto-compaction-retention", retention),
            ("auth-token-ttl", Duration::from_nanos(config.auth_token_ttl_ns).as_secs().to_string()),
            ("max-learners", config.admit.learners_max.to_string()),
            ("max-txn-ops", config.admit.limits.txn_ops_max.to_string()),
            ("pre-vote", config.pre_vote.to_string()),
            ("lease-checkpoints", config.lease_checkpoint_ns.is_some().to_string()),
            ("quota-backend-bytes", config.admit.quota_bytes.map_or("none".to_owned(), |it| it.to_string())),
            ("max-request-bytes", config.admit.request_bytes_max.to_string()),
        ];
        Run {
            cluster: config.identity.cluster_id.0,
            member: config.identity.member_id.0,
            name: config.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            heartbeat_ms,
            election_ms: heartbeat_ms.saturating_mul(config.election_ticks.into()),
            settings: settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            is_forced: false,
            orders_elections: false,
            founds_cluster: None,
        }
    }

    /// The run of a node that is opened in this way.
    pub fn opened(opening: &crate::recording::Opening) -> Run {
        let founds_cluster = opening.bootstrap.is_some();
        let is_forced = opening.forces_new_cluster && !founds_cluster;
        let orders_elections = opening.options.orders_elections;
        Run { is_forced, orders_elections, founds_cluster: Some(founds_cluster), ..Run::of(&opening.config) }
    }
}

/// A member in the list of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub id: Id,
    /// Empty until the member has started.
    pub name: String,
    pub is_learner: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CampaignReason {
    /// It has not heard from a leader for an election timeout, or the leader has ended.
    Timeout,
    /// The leader has asked it to.
    Transfer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandOverReason {
    /// A client has called MoveLeader.
    Request,
    Shutdown,
    StalledDisk,
    SlowDisk,
}

/// What a member has seen of the client that holds a lease. It is recorded at the first renewal from an address, at the
/// end of the lease, and at the first attempt after an expiry. Times are relative, so that they need no correction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renewals {
    pub lease: i64,
    /// Empty if the client has no IP address.
    pub address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The time since the grant or the last successful renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_ago_ms: Option<i64>,
    /// The time between the last two of them. `None`: there was no renewal, or only one without a grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<i64>,
    pub is_renewed: bool,
    /// The time since the first renewal that has arrived after them, and has not succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tried_ago_ms: Option<i64>,
}

/// A lease has expired, or a client has revoked it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaseEnd {
    pub lease: i64,
    pub ttl_s: i64,
    pub has_expired: bool,
    /// The log entry that has ended it, which is the same on all members.
    pub index: u64,
    /// The revision at which its keys were deleted; 0 if it had none.
    pub revision: i64,
    /// Its first keys, shortened. They are not exact if they are not UTF-8.
    pub keys: Vec<String>,
    /// At most 1000.
    pub key_count: u64,
    /// The last member that has forwarded a renewal to this one as the leader, and the time since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded: Option<(Id, i64)>,
}

/// Limit for the length of a key or a user's name in an entry.
const NAME_BYTES_MAX: usize = 256;

/// How the key of a lock or an election ends that a client holds or waits for with this lease.
/// Source: etcd 3.7.4 client/v3/concurrency/mutex.go (tryAcquire), election.go (Campaign).
pub fn lock_suffix(lease: i64) -> String {
    format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs())
}

/// A key or a name as entries contain it.
pub fn shortened(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]);
    if name.len() > NAME_BYTES_MAX { format!("{text}…") } else { text.into_owned() }
}

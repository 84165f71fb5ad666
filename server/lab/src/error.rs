//! Why a lab does not start, or cannot do something. Each text names the remedy, if there is one.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_api::go::duration::GoDuration;
use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_member::config::suggest::{did_you_mean, nearest};
use holdfast_member::disk::data_dir::DirectoryRefusal;
use holdfast_member::http::ports::PortRefusal;
use holdfast_member::member::boot::StartError;
use thiserror::Error;

use super::cluster::PROGRESS_TIMEOUT;
use super::jumps::YEARS_MAX;
use super::scenario_file::UnsupportedStep;
use super::scenario_run::StepError;
use super::settings::MEMBERS_MAX;
use super::words::WordsError;

/// Why a cluster or one of its members does not start.
#[derive(Debug, Error)]
pub enum OpenError {
    #[error("a lab has 1, 3 or {MEMBERS_MAX} members, not {0}")]
    MemberCount(usize),
    #[error("`members` must be a number, not {0}")]
    MembersField(serde_json::Value),
    #[error(transparent)]
    Flags(#[from] holdfast_member::config::StartRefusal),
    #[error("the flags after `--` are those of the members")]
    FlagsPrint,
    #[error("the highest port is 65535")]
    PortTooHigh,
    #[error("no port is free")]
    NoFreePort,
    #[error("cannot open a port: {0}")]
    Listen(io::Error),
    #[error(transparent)]
    Port(#[from] PortRefusal),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error(transparent)]
    Directory(#[from] DirectoryRefusal),
    #[error("{} has the data of {found} members; use --members {found}", directory.display())]
    OtherCluster { directory: PathBuf, found: usize },
    #[error(transparent)]
    Start(#[from] Box<StartError>),
    /// The name of the member, or `a member`.
    #[error("{0} has ended; the log has the reason")]
    Ended(String),
    #[error("the cluster has no leader after {PROGRESS_TIMEOUT:?}")]
    NoLeader,
}

/// Why an action has failed.
#[derive(Debug, Error)]
pub enum ActionError {
    #[error(transparent)]
    Words(#[from] WordsError),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedStep),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Scenario(#[from] StepError),
    #[error(transparent)]
    Refused(#[from] Status),
    #[error("there is no leader; `heal` and `restart` bring back the quorum")]
    NoLeader,
    #[error("the leader has ended")]
    LeaderEnded,
    #[error(
        "no time has passed, because it would take over a minute to see whether lease {:x} is still renewed; \
         use a shorter TTL, `expire lease` or `advance`",
        .0.0
    )]
    UnknownHolder(LeaseId),
    #[error("no time has passed, because the clock of a lab ends after {YEARS_MAX} years")]
    EndOfClock,
    #[error("there is no follower")]
    NoFollower,
    #[error("{why}; there are {}, leader, follower", names.join(", "))]
    UnknownMember { why: String, names: Vec<String> },
    #[error("{0} is not running; `restart {0}` starts it")]
    NotRunning(String),
    #[error("the member is not running")]
    TargetNotRunning,
    #[error("the member is not running; start it before the pause")]
    NothingToPause,
    #[error("a single member has no links; `kill n1` ends it")]
    NoLinks,
    #[error("there is no partition {0:?}")]
    UnknownPartition(String),
    #[error(
        "nothing was saved as {name:?}{}; there are {}",
        did_you_mean(nearest(name, names.iter().map(String::as_str))),
        names.join(", ")
    )]
    NotSaved { name: String, names: Vec<String> },
    #[error(
        "user {0:?} was deleted after the state was saved, and its password is unknown; add it again first"
    )]
    UserDeleted(String),
    #[error("the member returned a response to another request")]
    OtherResponse,
    #[error(
        "the condition was not met in time: {condition} within {}; check the earlier steps, or raise `within`",
        GoDuration::from(*within)
    )]
    ConditionNotMet { condition: String, within: Duration },
    #[error("{result}, but {expected} was expected; {advice}")]
    Unexpected { result: String, expected: String, advice: String },
    #[error("the lab has failed: {0}")]
    Panicked(tokio::task::JoinError),
}

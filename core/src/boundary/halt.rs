//! Why a node stops itself.

use std::fmt;

use crate::base::{LogIndex, MemberId};
use crate::checkpoint::files::checkpoint_file;
use crate::cluster_version::ClusterVersion;
use crate::state::STATE_IS_NEWER;
use crate::verdict::{Grounds, Reason};

/// Why a node cannot continue. It is displayed as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Halt {
    /// The cluster has removed this member.
    Removed,
    /// With its data, the member would harm the cluster.
    BadData(Box<Grounds>),
    /// At its start, the member with this id has found that a majority has other keys.
    DataDiffers(MemberId),
    /// The log or a snapshot needs a later release.
    NewerState,
    /// The member implements an earlier version of etcd than the cluster uses.
    InvalidDowngrade { own: ClusterVersion, cluster: ClusterVersion },
    /// A committed entry cannot be decoded.
    UnreadableEntry { index: LogIndex, why: &'static str },
    /// The file of a received snapshot is not what was written. Only a start can tell what the disk has.
    UnreadableSnapshot { index: LogIndex, why: &'static str },
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Halt::Removed => Reason::Removed.fmt(f),
            Halt::BadData(grounds) => grounds.fmt(f),
            Halt::DataDiffers(member) => write!(f, "{member:x} found data inconsistency with peers"),
            Halt::NewerState => f.write_str(STATE_IS_NEWER),
            Halt::InvalidDowngrade { own, cluster } => write!(
                f,
                "invalid downgrade; server version is lower than determined cluster version ({own} and {cluster})"
            ),
            Halt::UnreadableEntry { index, why } => write!(f, "log entry {index} cannot be applied: {why}"),
            Halt::UnreadableSnapshot { index, why } => {
                write!(f, "cannot read the received snapshot {}: {why}", checkpoint_file(*index))
            }
        }
    }
}

impl std::error::Error for Halt {}

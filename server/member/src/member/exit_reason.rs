//! Why a member ends by itself.

use holdfast_core::boundary::{FORCED_OUT, OUTDATED_DATA};
use holdfast_net::peer::REMOVED;

use crate::event::DiskFailure;
use crate::logs::manual::OLD_DIRECTORY;

/// Why the loop ended without `Event::Stop`. The text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ExitReason {
    #[error(transparent)]
    Disk(#[from] DiskFailure),
    /// The node has stopped itself, for this reason.
    #[error("{0}{caution}", caution = caution(.0))]
    Halted(String),
    /// The cluster has removed this member.
    #[error("{REMOVED}")]
    Removed,
}

impl ExitReason {
    /// For `Effect::Halt`. As in etcd, a forced start of another member counts as a removal.
    pub(super) fn of_halt(why: String) -> ExitReason {
        if !why.ends_with(FORCED_OUT) {
            return ExitReason::Halted(why);
        }
        tracing::warn!(reason = why, "another member has forced a new cluster");
        ExitReason::Removed
    }
}

/// What to consider before the remedy in the reason for a halt. The others may be the ones that have lost their data.
fn caution(why: &str) -> String {
    if why.ends_with(OUTDATED_DATA) {
        format!(", but check the data of the cluster first, and keep this directory; see {OLD_DIRECTORY}")
    } else {
        String::new()
    }
}

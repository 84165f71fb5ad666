//! Why a member ends by itself.

use holdfast_core::verdict::{Reason, Verdict};
use holdfast_net::peer::REMOVED;

use crate::event::DiskFailure;

/// Why the loop ended without `Event::Stop`. The text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ExitReason {
    #[error(transparent)]
    Disk(#[from] DiskFailure),
    /// The node has stopped itself, for this reason.
    #[error("{0}")]
    Halted(String),
    /// The cluster has removed this member.
    #[error("{REMOVED}")]
    Removed,
}

impl ExitReason {
    /// For `Effect::Halt`. As in etcd, a forced start of another member counts as a removal.
    pub(super) fn of_halt(why: String, verdict: &Verdict) -> ExitReason {
        let Verdict::Stop(grounds) = verdict else { return ExitReason::Halted(why) };
        if !matches!(grounds.reason, Reason::ForcedOut { .. }) {
            return ExitReason::Halted(grounds.to_string());
        }

        tracing::warn!(reason = why, "next-step" = %grounds.next_step, "another member has forced a new cluster");
        ExitReason::Removed
    }
}

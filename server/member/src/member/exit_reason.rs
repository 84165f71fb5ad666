//! Why a member ends by itself.

use holdfast_core::boundary::Halt;
use holdfast_net::peer::REMOVED;

use crate::event::DiskFailure;

/// Why the loop ended without `Event::Stop`. The text is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ExitReason {
    #[error(transparent)]
    Disk(#[from] DiskFailure),
    /// The node has stopped itself, for this reason.
    #[error(transparent)]
    Halted(Halt),
    /// The other members run a program with which this one cannot work, for this reason.
    #[error("{0}")]
    Unsupported(String),
    /// The cluster has removed this member.
    #[error("{REMOVED}")]
    Removed,
}

impl ExitReason {
    pub(super) fn of_halt(halt: Halt) -> ExitReason {
        match halt {
            Halt::Removed => ExitReason::Removed,
            halt => ExitReason::Halted(halt),
        }
    }
}

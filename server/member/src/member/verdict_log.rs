//! Writes the verdict of a running member to its log, once for each change.

use holdfast_core::Instant;
use holdfast_core::verdict::{Named, Reason, Verdict};
use tracing::{error, info, warn};

/// Every start waits for other members. That is worth a line only if nothing changes for this time.
const USUAL_WAIT_NS: u64 = 3_000_000_000;

#[derive(Default)]
pub struct VerdictLog {
    verdict: Verdict,
    /// When the verdict is due in the log. `None`: it is there.
    due_at: Option<Instant>,
    is_split: bool,
}

impl VerdictLog {
    pub fn follow_split(&mut self, other_side: &[Named]) {
        let was_split = std::mem::replace(&mut self.is_split, !other_side.is_empty());
        if let Some(member) = other_side.first().filter(|_| !was_split) {
            error!(
                %member,
                remedy = "run `holdfastctl why split`, and see docs/operate/split-brain.md",
                "split brain: another member has gone on in another history"
            );
        }
    }

    pub fn follow(&mut self, verdict: &Verdict, now: Instant) {
        if *verdict != self.verdict {
            let is_usual = verdict.grounds().is_some_and(|it| matches!(it.reason, Reason::NoMajority { .. }));
            self.verdict.clone_from(verdict);
            self.due_at = Some(if is_usual { now.plus_ns(USUAL_WAIT_NS) } else { now });
        }
        if self.due_at.take_if(|due_at| *due_at <= now).is_none() {
            return;
        }

        match verdict {
            Verdict::Wait(grounds) => {
                warn!(reason = %grounds, "this member does not count in the cluster yet")
            }
            Verdict::Serve { newest: Some(newest), .. } => info!(
                member = %newest,
                "the cluster has started again with the data of this voter, the newest copy in its election"
            ),
            // The exit line has the reason of a member that stops.
            _ => {}
        }
    }
}

//! Decides which applied entries stay in memory for followers.

use raft::ProgressState;

use super::{Consensus, Keep};
use crate::base::{LogIndex, MemberId, Term};

impl Consensus {
    /// Entries up to `index` are applied. Removes them from memory, except for those that followers may need (`keep`).
    /// `is_sending_to`: whether the transfer of a snapshot to a member has begun.
    pub fn on_applied(
        &mut self,
        index: LogIndex,
        term: Term,
        keep: Keep,
        is_sending_to: impl Fn(MemberId) -> bool,
    ) {
        if self.detached {
            return;
        }
        self.raw.advance_apply_to(index.0);
        let tail_bytes_max = if self.is_alone() { 0 } else { keep.tail_bytes_max };
        self.raw.mut_store().on_applied(index.0, term.0);
        if self.raw.store().exceeds(tail_bytes_max) {
            let floor = self.needed_by_followers(is_sending_to).unwrap_or(u64::MAX);
            self.raw.mut_store().truncate_to(index.0, tail_bytes_max, floor, keep.lag_bytes_max);
        }
    }

    /// The last entry that all connected followers have, or will have with the snapshot being sent. Without later
    /// entries they would need another snapshot, again and again during steady writes.
    ///
    /// A snapshot that has not begun does not count, because a delayed acknowledgement may still make it needless.
    fn needed_by_followers(&self, is_sending_to: impl Fn(MemberId) -> bool) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        let followers = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.config.id.0);
        let connected =
            followers.filter(|(id, progress)| progress.recent_active || self.counted_followers.contains(id));
        connected
            .map(|(id, progress)| match progress.state {
                ProgressState::Snapshot
                    if is_sending_to(MemberId(*id)) && !self.has_entries_for(MemberId(*id)) =>
                {
                    progress.matched.max(progress.pending_snapshot)
                }
                _ => progress.matched,
            })
            .min()
    }
}

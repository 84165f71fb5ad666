//! What must hold for Raft between two turns, and what it holds.

use super::{Consensus, RaftOutput};
use crate::holdings::Holdings;

impl Consensus {
    pub(crate) fn assert_invariants(&self) {
        assert!(self.committed() <= self.last_index(), "the log contains all committed entries");
        let returned = self.output.committed.back();
        assert!(returned.is_none_or(|last| last.index <= self.committed()), "these entries are committed");
        assert!(self.conf_committed <= self.committed(), "the commit index never decreases");
        let last = self.lineage.last();
        let log = &self.raw.raft.raft_log;
        assert!(
            last.is_none_or(
                |last| last.index.0 < log.first_index() || log.match_term(last.index.0, last.term.0)
            ),
            "the log has each leadership"
        );
        assert!(
            !self.is_leader() || last.is_none_or(|last| last.term == self.term()),
            "a leader has a claim"
        );
        self.raw.store().assert_invariants();
        self.durability.assert_invariants();
    }

    pub(crate) fn add_holdings(&self, held: &mut Holdings) {
        let RaftOutput { committed, reads, needing_snapshot } = &self.output;
        held.count("entries that wait to be applied", committed.len());
        held.count("requests for snapshots", needing_snapshot.len());
        held.count("read rounds", reads.len() + self.raw.raft.pending_read_count());
        held.add("uncommitted entries", self.last_index().0 - self.committed().0);
        held.count("messages that wait for the disk", self.held_messages());
        held.flag("snapshot that is being installed", self.is_installing());
        held.flag("stalled disk", self.is_stalled());
        if self.is_leader() {
            held.count("bytes of uncommitted entries", self.raw.raft.uncommitted_size());
            held.flag("open membership change", self.has_open_change());
            held.flag("transfer of leadership", self.is_transferring());
        }
    }
}

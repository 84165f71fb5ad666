//! What must hold for Raft between two turns.

use super::Consensus;

impl Consensus {
    pub(crate) fn assert_invariants(&self) {
        assert!(self.committed() <= self.last_index(), "the log contains all committed entries");
        let returned = self.output.committed.back();
        assert!(returned.is_none_or(|last| last.index <= self.committed()), "these entries are committed");
        assert!(self.conf_committed <= self.committed(), "the commit index never decreases");
        self.raw.store().assert_invariants();
        self.durability.assert_invariants();
    }
}

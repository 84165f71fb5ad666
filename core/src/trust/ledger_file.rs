//! Decides when the ledger is written.

use bytes::Bytes;

use crate::base::MemberId;
use crate::ledger::{DoubtCause, Ledger, Skip};

/// The time between two writes if only the logs of the others have grown.
const PAUSE_NS: u64 = 10_000_000_000;

/// The ledger in memory, on its way, and on the disk.
#[derive(Default)]
pub(super) struct LedgerFile {
    pub current: Ledger,
    writing: Option<Ledger>,
    stored: Ledger,
    written_at_ns: u64,
}

impl LedgerFile {
    /// `first_run`: the epoch of the first run, if the log still has it.
    pub fn new(found: Ledger, owner: MemberId, first_run: Option<u64>) -> LedgerFile {
        // These two fields are no reason for a write, so a member without others has no file.
        let current = Ledger { owner, first_run: first_run.unwrap_or(found.first_run), ..found };
        LedgerFile { stored: current.clone(), current, ..LedgerFile::default() }
    }

    /// Whether the disk has a doubt that is at least so serious.
    pub fn has_stored(&self, cause: DoubtCause) -> bool {
        self.stored.cause() >= Some(cause)
    }

    /// Whether there is a doubt that a crash would make the member forget.
    pub fn has_unstored_doubt(&self) -> bool {
        self.current.cause() > self.stored.cause()
    }

    /// The skip that is in force: the one on the disk.
    pub fn skip(&self) -> Skip {
        self.stored.skip
    }

    pub fn has_unstored_skip(&self) -> bool {
        self.current.skip != self.stored.skip
    }

    /// Whether the disk has the doubt, if there is one, with its current sentence for the operator.
    pub fn has_stored_explanation(&self) -> bool {
        self.current.doubt.is_none() || self.current.doubt == self.stored.doubt
    }

    /// The next contents of the file, if a write is due. `running_ns`: the time since the start.
    pub fn take_due(&mut self, running_ns: u64) -> Option<Bytes> {
        if self.writing.is_some() || self.current == self.stored {
            return None;
        }

        let is_urgent = self.current.doubt != self.stored.doubt
            || self.has_unstored_skip()
            || self.current.has_force_flag != self.stored.has_force_flag
            || !runs(&self.current).eq(runs(&self.stored));
        if !is_urgent && running_ns - self.written_at_ns < PAUSE_NS {
            return None;
        }
        self.written_at_ns = running_ns;
        Some(self.writing.insert(self.current.clone()).encode())
    }

    pub fn on_stored(&mut self) {
        if let Some(written) = self.writing.take() {
            self.stored = written;
        }
    }

    pub fn assert_invariants(&self) {
        assert_eq!(self.current.owner, self.stored.owner, "a ledger keeps its owner");
        assert!(self.current.skip.frames >= self.stored.skip.frames, "the epochs of a member never fall");
    }
}

fn runs(ledger: &Ledger) -> impl Iterator<Item = u64> {
    ledger.sightings.values().map(|sighting| sighting.run)
}

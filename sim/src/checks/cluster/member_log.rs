//! The log of a member as read from its own frames, and how much of it is durable.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::storage::recover::Found;
use holdfast_core::storage::wal::{Entry, EntryKind, FrameKind, HardState, RawFrame};

use crate::checks::{Broken, broken};
use crate::history::LogEntry;

/// A log entry of a member.
#[derive(Clone, Debug)]
pub struct LogRecord {
    pub term: u64,
    pub kind: EntryKind,
    pub data: Bytes,
    /// Last frame of the append that wrote it.
    through: u64,
}

impl LogRecord {
    /// Whether it equals this committed entry.
    pub fn is(&self, committed: &LogEntry) -> bool {
        use holdfast_core::internal::raft::Payload;
        let (kind, bytes): (_, &[u8]) = match &committed.payload {
            Payload::Empty => (EntryKind::Normal, &[]),
            Payload::Command(bytes) | Payload::Claim(bytes) => (EntryKind::Normal, bytes),
            Payload::Conf(bytes) => (EntryKind::Conf, bytes),
        };
        self.term == committed.term && self.kind == kind && self.data == bytes
    }
}

/// The log of a member over all runs of its process.
/// Invariant: `through` never decreases from one entry to the next, since overwriting an entry removes all after it.
#[derive(Debug, Default)]
pub struct MemberLog {
    /// Index and term of the state before the first entry, and the append that recorded it.
    pub base: (u64, u64, u64),
    pub entries: Vec<LogRecord>,
    /// Last entry that was on disk when a snapshot replaced the log.
    kept: u64,
    /// Last flushed frame.
    pub durable: u64,
    /// The boot record of this process run; `None` before it is appended.
    pub boot: Option<u64>,
    /// Hard states that are not on disk yet, with the append that contains each.
    pending_hard_states: VecDeque<(u64, HardState)>,
    /// The hard state on disk, and the newest one.
    pub hard: HardState,
    pub newest: HardState,
}

/// What an append contained besides its entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendSummary {
    pub took_snapshot: bool,
    /// First entry that replaced another one.
    pub overwrote: Option<u64>,
}

impl MemberLog {
    pub fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    pub fn base(&self) -> (u64, u64) {
        (self.base.0, self.base.1)
    }

    pub fn at(&self, index: u64) -> Option<&LogRecord> {
        self.entries.get(index.checked_sub(self.base.0 + 1)? as usize)
    }

    /// Term of an entry; `None` if it is older than the snapshot or does not exist.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.base.0 { Some(self.base.1) } else { self.at(index).map(|record| record.term) }
    }

    /// Whether the entry, or a state that contains it, is on disk.
    pub fn is_durable(&self, index: u64) -> bool {
        if index <= self.base.0 {
            self.base.2 <= self.durable || index <= self.kept
        } else {
            self.at(index).is_some_and(|record| record.through <= self.durable)
        }
    }

    /// The last entry that is on disk, by itself or in a state.
    pub fn last_durable(&self) -> u64 {
        let on_disk = self.entries.partition_point(|record| record.through <= self.durable) as u64;
        if self.base.2 <= self.durable { self.base.0 + on_disk } else { self.kept }
    }

    /// Whether the entry of this term, or a state that contains it, is on disk.
    pub fn keeps(&self, index: u64, term: u64) -> bool {
        self.is_durable(index) && (index <= self.base.0 || self.term_of(index) == Some(term))
    }

    /// Whether the boot record of this process run is on disk, and with it everything that the process found.
    pub fn is_booted(&self) -> bool {
        self.boot.is_some_and(|boot| boot <= self.durable)
    }

    /// The term that the process would have after a restart now. A state on disk has a term too.
    pub fn term_on_disk(&self) -> u64 {
        let (_, base_term, through) = self.base;
        if through <= self.durable { self.hard.term.0.max(base_term) } else { self.hard.term.0 }
    }

    /// The last entry that is known to be committed after a restart, from the hard state or from a received snapshot.
    pub fn commit_on_disk(&self) -> u64 {
        let (received, _, through) = self.base;
        if through <= self.durable { self.hard.commit.0.max(received) } else { self.hard.commit.0 }
    }

    /// Newest term in an append, on disk or not.
    pub fn newest_term(&self) -> u64 {
        self.newest.term.0
    }

    /// Records the frames of an append. Errors: what a log must not do.
    pub fn take(
        &mut self,
        frames: &Bytes,
        through: u64,
        committed: &[LogEntry],
    ) -> Result<AppendSummary, Broken> {
        let mut summary = AppendSummary::default();
        let mut offset = 0;
        while offset < frames.len() {
            let raw = RawFrame::read(&frames.slice(offset..)).ok_or_else(|| {
                broken!("append-of-whole-frames", "no frame at offset {offset} of append {through}")
            })?;
            offset += raw.encoded_len();
            let frame =
                raw.decode().map_err(|error| broken!("frame-decodes", "frame {}: {}", raw.lsn, error.0))?;
            if matches!(frame.kind, FrameKind::Boot { .. }) {
                self.boot = Some(raw.lsn.0);
            }
            if let Some((index, term)) = frame.snapshot {
                self.take_snapshot(index.0, term.0, through, committed)?;
                summary.took_snapshot = true;
            }
            for entry in frame.entries {
                let index = entry.index.0;
                let overwrites = self.take_entry(entry, through, committed)?;
                summary.overwrote = summary.overwrote.or(overwrites.then_some(index));
            }
            if let Some(hard) = frame.hard {
                self.take_hard(hard, through)?;
            }
        }
        Ok(summary)
    }

    /// Records an entry; returns whether it replaced another one. A committed entry may still be overwritten by a
    /// leader of an earlier term than the one in which it was committed: that leader may lack it, and a member that
    /// receives its messages late was not counted for the entry. Leaders of that term or a later one must not overwrite
    /// it.
    fn take_entry(&mut self, entry: Entry, through: u64, committed: &[LogEntry]) -> Result<bool, Broken> {
        let Entry { index: LogIndex(index), term: Term(term), kind, data } = entry;
        let Some(position) = index.checked_sub(self.base.0 + 1).map(|position| position as usize) else {
            return Err(broken!(
                "no-entry-below-snapshot",
                "entry {index} is written although there is a snapshot at {}",
                self.base.0
            ));
        };
        if position > self.entries.len() {
            return Err(broken!("no-gap-in-log", "entry {index} leaves a gap after {}", self.last()));
        }
        let overwrites = position < self.entries.len();
        if let Some(known) = committed.get(index as usize - 1).filter(|_| overwrites)
            && self.entries[position].is(known)
            && term >= known.committed_in
        {
            return Err(broken!(
                "committed-entry-stays",
                "the committed entry {index} of term {} is overwritten",
                known.term
            ));
        }
        self.entries.truncate(position);
        self.entries.push(LogRecord { term, kind, data, through });
        Ok(overwrites)
    }

    fn take_snapshot(
        &mut self,
        index: u64,
        term: u64,
        through: u64,
        committed: &[LogEntry],
    ) -> Result<(), Broken> {
        let known = (index as usize).checked_sub(1).and_then(|position| committed.get(position));
        if known.is_none_or(|known| known.term != term) {
            return Err(broken!(
                "snapshot-is-committed",
                "a snapshot at entry {index} of term {term}, which is not committed"
            ));
        }
        self.kept = self.last_durable();
        self.entries.clear();
        self.base = (index, term, through);
        Ok(())
    }

    fn take_hard(&mut self, hard: HardState, through: u64) -> Result<(), Broken> {
        let is_older = hard.term < self.newest.term || hard.commit < self.newest.commit;
        let changes_vote =
            hard.term == self.newest.term && hard.vote != self.newest.vote && self.newest.vote != MemberId(0);
        if is_older || changes_vote {
            return Err(broken!("hard-state-advances", "{hard:?} follows {:?}", self.newest));
        }
        if hard.commit.0 > self.last() {
            return Err(broken!(
                "commit-within-log",
                "commit index {} is beyond the last entry {}",
                hard.commit,
                self.last()
            ));
        }
        self.newest = hard;
        self.pending_hard_states.push_back((through, hard));
        Ok(())
    }

    /// Records that all frames up to `through` are flushed.
    pub fn on_durable(&mut self, through: u64) {
        self.durable = self.durable.max(through);
        while let Some((_, hard)) = self.pending_hard_states.pop_front_if(|(at, _)| *at <= self.durable) {
            self.hard = hard;
        }
    }

    /// This log, as if the append in which the frames of `found` end had never been flushed.
    pub fn without_frames_after(&self, found: &Found) -> MemberLog {
        let mut log = MemberLog { base: self.base, entries: self.entries.clone(), ..MemberLog::default() };
        log.durable = found.log.writer.last().0;
        log.hard = found.log.hard;
        log
    }

    /// Records that the whole log was written to new files and flushed, where its frames have new numbers.
    pub fn on_copied(&mut self) {
        self.on_durable(u64::MAX);
        self.entries.iter_mut().for_each(|record| record.through = 0);
        self.base.2 = 0;
        self.durable = 0;
    }

    /// Finds a violation of Log Matching: logs with an entry of the same index and term must be equal up to it.
    pub fn mismatch(&self, other: &MemberLog) -> Option<String> {
        let from = self.base.0.max(other.base.0) + 1;
        let to = self.last().min(other.last());
        let mut must_agree = false;
        for index in (from..=to).rev() {
            let one = self.at(index)?;
            let two = other.at(index)?;
            must_agree |= one.term == two.term;
            if must_agree && (one.term != two.term || one.data != two.data) {
                return Some(format!("entry {index} differs, terms {} and {}", one.term, two.term));
            }
        }
        None
    }

    /// Records a restart with an empty directory. `before` is the last entry of the previous log. Returns the number of
    /// lost entries.
    fn restart_with_empty_directory(&mut self, before: u64) -> Result<u64, Broken> {
        if self.durable > 0 {
            return Err(broken!(
                "flushed-directory-stays",
                "the directory is empty, but frame {} had been flushed",
                self.durable
            ));
        }
        *self = MemberLog::default();
        Ok(before)
    }

    /// Records what a restarted process found. Everything flushed must be there. Returns the number of lost entries.
    pub fn restart(&mut self, found: Option<&Found>) -> Result<u64, Broken> {
        self.boot = None;
        self.pending_hard_states.clear();
        let before = self.last();
        let Some(found) = found else { return self.restart_with_empty_directory(before) };
        self.check_hard(found.log.hard)?;
        let checkpoint = found.checkpoint.as_ref().map_or((0, 0), |(_, index, term)| (index.0, term.0));
        let end = found.log.writer.last().0;
        let is_older =
            found.log.entries.iter().any(|e| e.index.0 == checkpoint.0 && e.term.0 != checkpoint.1);
        let after_checkpoint =
            found.log.entries.iter().filter(|entry| entry.index.0 > checkpoint.0 && !is_older);
        let entries: Vec<LogRecord> = after_checkpoint.map(|entry| self.read_again(entry, end)).collect();

        let kept = self.last_required(found, checkpoint.0, is_older);
        let last = checkpoint.0 + entries.len() as u64;
        // A log without the checkpoint that it continues is useless; the member refuses to start.
        let is_cut_off = found.log.base.is_some_and(|base| base.0 > checkpoint.0);
        if is_cut_off || found.log.hard.commit.0 > last {
            return Ok(0);
        }
        // Entries after one that contradicts a leader's checkpoint can never be committed.
        if last < kept && !is_older {
            return Err(broken!(
                "flushed-log-length",
                "entry {kept} had been flushed, but the log ends with {last}"
            ));
        }
        if let Some(old) = self.at(kept)
            && kept > checkpoint.0
            && !is_older
        {
            let new = &entries[(kept - checkpoint.0 - 1) as usize];
            if new.term != old.term || new.data != old.data {
                return Err(broken!(
                    "flushed-entry-stays",
                    "entry {kept} of term {} had been flushed, but is missing",
                    old.term
                ));
            }
        }
        let last = checkpoint.0 + entries.len() as u64;
        if self.base.2 <= self.durable && last < self.base.0 {
            return Err(broken!(
                "installed-snapshot-stays",
                "a snapshot at entry {} had been installed, but the log ends at {last}",
                self.base.0
            ));
        }
        // A received state whose name was not flushed becomes durable with the next boot record, even if the process
        // restarts several times before it.
        let kept = kept.min(self.last_durable());
        let through = if checkpoint.0 > kept { end + 1 } else { 0 };
        *self = MemberLog {
            base: (checkpoint.0, checkpoint.1, through),
            entries,
            kept,
            durable: self.durable.min(end),
            boot: None,
            pending_hard_states: VecDeque::from([(end + 1, found.log.hard)]),
            hard: self.hard,
            newest: found.log.hard,
        };
        self.newest.commit = LogIndex(0);
        Ok(before.saturating_sub(self.last()))
    }

    /// An entry that a start has found in a log that ends with the frame `end`. It is durable at the latest with the
    /// boot record.
    fn read_again(&self, entry: &Entry, end: u64) -> LogRecord {
        let term = entry.term.0;
        let known = self.at(entry.index.0).filter(|record| record.term == term && record.data == entry.data);
        let through = known.map_or(end + 1, |record| record.through.min(end + 1));
        LogRecord { term, kind: entry.kind, data: entry.data.clone(), through }
    }

    /// The last entry that must be found after a restart. A received state of another history replaces the log, even if
    /// the record of it reached the disk without a flush.
    fn last_required(&self, found: &Found, checkpoint: u64, is_older: bool) -> u64 {
        let is_marked = self.base.0 > 0 && found.log.base == Some(LogIndex(self.base.0));
        let replaced_log = self.base.2 > self.durable && (is_marked || checkpoint >= self.base.0);
        if is_older || replaced_log { self.base.0.min(checkpoint) } else { self.last_durable() }
    }

    fn check_hard(&self, found: HardState) -> Result<(), Broken> {
        let is_lost = found.term < self.hard.term
            || (found.term == self.hard.term
                && self.hard.vote != MemberId(0)
                && found.vote != self.hard.vote);
        if is_lost {
            Err(broken!("flushed-vote-stays", "{:?} had been flushed, but the log has {found:?}", self.hard))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::base::{ClusterId, Lsn};
    use holdfast_core::internal::state::State;
    use holdfast_core::storage::wal::{FrameWriter, Identity, LogResume, Replayed};

    use super::*;

    /// A log of entries with these terms and data.
    fn log(entries: &[(u64, &'static str)]) -> MemberLog {
        let entries = entries.iter().map(|&(term, data)| LogRecord {
            term,
            kind: EntryKind::Normal,
            data: Bytes::from(data),
            through: 1,
        });
        MemberLog { entries: entries.collect(), ..MemberLog::default() }
    }

    /// Tests the check `log_matching` directly: in a run, a core with such logs fails another check first.
    #[test]
    fn logs_that_diverge_and_converge_do_not_match() {
        let one = log(&[(1, "a"), (1, "b"), (3, "c")]);
        assert_eq!(one.mismatch(&log(&[(1, "a"), (1, "b"), (3, "c"), (3, "d")])), None);
        assert_eq!(one.mismatch(&log(&[(1, "a"), (1, "b"), (2, "x")])), None, "a tail may differ");
        assert_eq!(one.mismatch(&log(&[(1, "a"), (1, "b")])), None);
        let mismatch =
            |other: &[(u64, &'static str)]| one.mismatch(&log(other)).expect("the logs do not match");
        assert_eq!(mismatch(&[(1, "a"), (1, "b"), (3, "x")]), "entry 3 differs, terms 3 and 3");
        assert_eq!(mismatch(&[(1, "a"), (2, "b"), (3, "c")]), "entry 2 differs, terms 1 and 2");
        assert_eq!(mismatch(&[(1, "x"), (1, "b")]), "entry 1 differs, terms 1 and 1");
    }

    /// A member has a snapshot at entry 1 and two more entries on disk, and writes a checkpoint at the second.
    #[test]
    fn checkpoint_of_flushed_entries_is_durable_before_the_boot_record() {
        let mut before = log(&[(1, "b"), (1, "c")]);
        (before.base, before.durable) = ((1, 1, 1), 1);
        let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(1) };
        let entry = |index, data: &'static str| Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Normal,
            data: Bytes::from(data),
        };
        let log = Replayed {
            identity,
            hard: HardState::default(),
            base: Some(LogIndex(1)),
            entries: vec![entry(2, ""), entry(3, "c")],
            frames: VecDeque::new(),
            hard_at: Lsn(1),
            writer: FrameWriter::new(Lsn(1), 0),
            resume: LogResume::default(),
            dropped: None,
        };
        let checkpoint = Some((State::new(), LogIndex(2), Term(1)));
        let found = Found { identity, checkpoint, log, skipped: Vec::new() };
        assert_eq!(before.restart(Some(&found)), Ok(0));
        assert!(before.keeps(2, 1) && before.keeps(3, 1));
    }
}

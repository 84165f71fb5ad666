//! The unit in which `Limits::work_max` bounds a turn: a visited key, or a kibibyte that is copied, compared or hashed.
//! Both take about as long.

/// The bytes that cost as much as a key.
pub const BYTES_PER_UNIT: u64 = 1024;

/// The units of work that a turn has done. The last key of a slice counts only as far as the slice had work left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TurnWork {
    /// Entries: at most `work_max`.
    pub applying: u64,
    /// Renewals, new reads and long reads: at most `work_max` each.
    pub reading: u64,
    /// Watch events: at most `work_max`.
    pub watching: u64,
    /// Tombstones, compaction, the leases of a received state, and those of a new leader: at most `work_max` each.
    pub maintaining: u64,
}

impl TurnWork {
    pub fn total(&self) -> u64 {
        self.applying + self.reading + self.watching + self.maintaining
    }
}

/// Runs a part of a turn with `work_max` units, and adds those that it has used to `done`.
pub(crate) fn count<T>(done: &mut u64, work_max: u32, part: impl FnOnce(&mut u32) -> T) -> T {
    let mut work = work_max;
    let result = part(&mut work);
    *done += u64::from(work_max - work);
    result
}

/// Subtracts the work for `bytes` from `work`. A key cannot be split, so the last one of a slice may cost more than is
/// left.
pub(crate) fn spend_bytes(work: &mut u32, bytes: u64) {
    *work = work.saturating_sub(u32::try_from(bytes / BYTES_PER_UNIT).unwrap_or(u32::MAX));
}

/// Whether so many bytes cost more work than the key that they belong to.
pub(crate) fn is_long(bytes: u64) -> bool {
    bytes >= BYTES_PER_UNIT
}

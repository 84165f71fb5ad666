//! The unit in which `Limits::work_max` bounds a turn: a visited key, or a kibibyte that is copied, compared or hashed.
//! Both take about as long.

const BYTES_PER_UNIT: u64 = 1024;

/// Subtracts the work for `bytes` from `work`. A key cannot be split, so the last one of a slice may cost more than is left.
pub(crate) fn spend_bytes(work: &mut u32, bytes: u64) {
    *work = work.saturating_sub(u32::try_from(bytes / BYTES_PER_UNIT).unwrap_or(u32::MAX));
}

/// Whether so many bytes cost more work than the key that they belong to.
pub(crate) fn is_long(bytes: u64) -> bool {
    bytes >= BYTES_PER_UNIT
}

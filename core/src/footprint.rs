//! What the allocator takes for a block. `server/member/tests/memory` compares the estimates that build on this with
//! real allocations.

/// The counters that `Bytes` allocates when it is first cloned.
pub const SHARING_BYTES: u64 = 32;
/// The counters at the start of an `Arc`.
const ARC_BYTES: usize = 16;
/// The size of the smallest blocks, and the greatest distance between two sizes.
const STEP_BYTES_MIN: u64 = 16;
const STEP_BYTES_MAX: u64 = 64 << 10;

/// The memory of an allocation with this length. Like most allocators, mimalloc has four sizes for each power of two.
pub fn block_bytes(len: usize) -> u64 {
    let len = len as u64;
    let step = (len.next_power_of_two() / 8).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
    // This rounds up without a division, since the step is a power of two.
    (len + step - 1) & !(step - 1)
}

/// The memory of a list with this capacity, without what its items own.
pub fn list_bytes<T>(capacity: usize) -> u64 {
    block_bytes(capacity * size_of::<T>())
}

/// The memory of a `Key`.
pub fn key_bytes(key: &[u8]) -> u64 {
    block_bytes(ARC_BYTES + key.len())
}

/// The memory of an entry in a large `BTreeMap`. Its nodes are half empty if the keys arrive in order.
pub const fn entry_bytes<K, V>() -> u64 {
    2 * (size_of::<K>() + size_of::<V>()) as u64 + 8
}

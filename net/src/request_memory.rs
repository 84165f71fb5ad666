//! The budget for the memory of large requests, from their first byte until their response.
//!
//! Bytes count when they arrive, so a client cannot reserve memory by announcing a length. A request beyond the budget
//! is refused at once. If it waited, its unread bytes would fill the window of its connection, and stop the others
//! there.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tonic::Status;

/// Requests up to this size are not counted, and never refused.
pub(crate) const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The large requests of all connections of a member. Clones share the budget.
#[derive(Clone, Debug)]
pub struct RequestMemory(Arc<Budget>);

#[derive(Debug)]
struct Budget {
    bytes_max: AtomicU64,
    held_bytes: AtomicU64,
}

/// The memory of one request. It is freed when this is dropped.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    memory: RequestMemory,
    bytes: AtomicU64,
}

impl Default for RequestMemory {
    /// Without a limit.
    fn default() -> RequestMemory {
        RequestMemory(Arc::new(Budget { bytes_max: u64::MAX.into(), held_bytes: 0.into() }))
    }
}

impl RequestMemory {
    pub fn limit(&self, budget_bytes: u64) {
        self.0.bytes_max.store(budget_bytes, Relaxed);
    }

    pub fn held_bytes(&self) -> u64 {
        self.0.held_bytes.load(Relaxed)
    }

    /// Begins to count a request.
    #[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport does not encode requests"))]
    pub(crate) fn begin(&self) -> HeldRequest {
        HeldRequest { memory: self.clone(), bytes: 0.into() }
    }
}

#[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport does not encode requests"))]
impl HeldRequest {
    /// Counts more bytes. Errors: they exceed the budget. A request that is alone may do so, so no budget is too small.
    pub fn grow(&self, bytes: usize) -> Result<(), Status> {
        let before = self.bytes.fetch_add(bytes as u64, Relaxed);
        let own_bytes = counted(before + bytes as u64);
        let added = own_bytes - counted(before);
        if added == 0 {
            return Ok(());
        }
        let Budget { bytes_max, held_bytes } = &*self.memory.0;
        if held_bytes.fetch_add(added, Relaxed) + added <= own_bytes.max(bytes_max.load(Relaxed)) {
            return Ok(());
        }
        Err(Status::resource_exhausted(
            "holdfast: the member has no memory for this request (--client-memory-bytes); send fewer large requests at \
             once, or try again later",
        ))
    }

    /// Counts a request that has turned out to have this size, for instance when it was decompressed.
    pub fn grow_to(&self, bytes: usize) -> Result<(), Status> {
        self.grow(bytes.saturating_sub(self.bytes.load(Relaxed) as usize))
    }
}

impl Drop for HeldRequest {
    fn drop(&mut self) {
        self.memory.0.held_bytes.fetch_sub(counted(*self.bytes.get_mut()), Relaxed);
    }
}

fn counted(bytes: u64) -> u64 {
    if bytes <= SMALL_BYTES_MAX { 0 } else { bytes }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn large_request_is_refused_beyond_the_budget_unless_it_is_alone() {
        let memory = RequestMemory::default();
        memory.limit(100_000);
        let first = memory.begin();
        let second = memory.begin();
        let small = memory.begin();
        assert!(first.grow(60_000).is_ok() && second.grow(10_000).is_ok() && second.grow_to(40_000).is_ok());
        assert_eq!(memory.held_bytes(), 100_000);
        assert!(small.grow(SMALL_BYTES_MAX as usize).is_ok());
        assert!(second.grow(1).is_err());
        drop(second);
        assert!(first.grow(1_000_000).is_ok());
        drop((first, small));
        assert_eq!(memory.held_bytes(), 0);
    }
}

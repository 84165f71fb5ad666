//! Counts large requests in the account of clients, from their first byte until their response.

use std::sync::Mutex;

use holdfast_core::internal::clients::{HoldingKind, Need};
use tonic::Status;

use crate::connection_memory::{Charge, Connection, ConnectionMemory, OpenSocket, lock};
use crate::core_handle::Origin;

/// Requests up to this size are not counted, and never refused.
pub(crate) const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The memory of one request. It is freed when this is dropped.
#[derive(Debug)]
pub(crate) struct HeldRequest {
    connection: Connection,
    arrived: Mutex<Arrived>,
    /// Stands for the connection, if its port has another account.
    _stand_in: Option<OpenSocket>,
}

#[derive(Debug, Default)]
struct Arrived {
    bytes: u64,
    announced_bytes: u64,
    charge: Option<Charge>,
}

#[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport does not encode requests"))]
impl HeldRequest {
    /// Begins to count a request in this account.
    pub fn begin(memory: &ConnectionMemory, connection: Option<&Connection>) -> HeldRequest {
        let arrived = Mutex::default();
        match connection.filter(|connection| connection.memory().is_same(memory)) {
            Some(connection) => HeldRequest { connection: connection.clone(), arrived, _stand_in: None },
            None => {
                let socket = memory.open(Origin::Member, false);
                HeldRequest { connection: socket.connection.clone(), arrived, _stand_in: Some(socket) }
            }
        }
    }

    /// Records the length that the client has stated, so that a request which will not fit is refused at its start.
    pub fn announce(&self, bytes: u64) {
        lock(&self.arrived).announced_bytes = bytes;
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.arrived).bytes == 0
    }

    /// Counts more bytes. Errors: the account refuses them.
    pub fn grow(&self, bytes: usize) -> Result<(), Status> {
        let mut arrived = lock(&self.arrived);
        let earlier_bytes = counted(arrived.bytes);
        arrived.bytes += bytes as u64;
        let bytes = counted(arrived.bytes) - earlier_bytes;
        if bytes == 0 {
            return Ok(());
        }

        let kind = HoldingKind::Request { earlier_bytes, announced_bytes: arrived.announced_bytes };
        let part = self.connection.memory().ask(self.connection.id(), Need { kind, bytes })?;
        match &mut arrived.charge {
            Some(charge) => charge.join(part),
            None => arrived.charge = Some(part),
        }
        Ok(())
    }

    /// Counts a request that has turned out to have this size, for instance when it was decompressed.
    pub fn grow_to(&self, bytes: usize) -> Result<(), Status> {
        let arrived_bytes = lock(&self.arrived).bytes;
        self.grow(bytes.saturating_sub(arrived_bytes as usize))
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
        let memory = ConnectionMemory::default();
        memory.limit_requests(100_000);
        let [first, second, small] = [(); 3].map(|()| HeldRequest::begin(&memory, None));
        assert!(first.grow(40_000).is_ok() && second.grow(10_000).is_ok() && second.grow_to(35_000).is_ok());
        assert_eq!(memory.total().request_bytes, 75_000);
        assert!(small.grow(SMALL_BYTES_MAX as usize).is_ok());
        assert!(second.grow(1).is_err());
        drop(second);
        assert!(first.grow(1_000_000).is_ok());
        drop((first, small));
        assert_eq!(memory.total().request_bytes, 0);
    }
}

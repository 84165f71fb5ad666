//! Limits the number of open connections of several ports together.
//!
//! Each connection needs a file descriptor, and a member stops if there is none for its log. Ports that share a
//! `ConnectionLimit` accept no connection above the limit. The clients then wait in the queue of the operating system.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use crate::connection_memory::{ConnectionMemory, OpenSocket};

/// A limit of connections; clones share it.
#[derive(Clone, Debug)]
pub struct ConnectionLimit {
    permits: Arc<Permits>,
    pub(super) memory: ConnectionMemory,
}

#[derive(Debug)]
struct Permits {
    free: Arc<Semaphore>,
    connections_max: usize,
    /// Whether a warning was logged that the limit is reached.
    is_reported: AtomicBool,
}

/// A permit for one connection. It is taken before the connection is accepted, and released when its socket is closed.
pub(super) type ConnectionPermit = OwnedSemaphorePermit;

/// What a socket holds until it is closed.
pub(super) struct Admission {
    pub _permit: ConnectionPermit,
    pub memory: OpenSocket,
}

impl ConnectionLimit {
    pub fn new(connections_max: usize) -> ConnectionLimit {
        let connections_max = connections_max.min(Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(connections_max));
        let permits = Arc::new(Permits { free, connections_max, is_reported: AtomicBool::new(false) });
        ConnectionLimit { permits, memory: ConnectionMemory::default() }
    }

    /// The same limit, for ports whose connections count in this account.
    pub fn with_memory(&self, memory: &ConnectionMemory) -> ConnectionLimit {
        ConnectionLimit { permits: Arc::clone(&self.permits), memory: memory.clone() }
    }

    /// Waits until the limit allows another connection.
    pub(super) async fn take(&self) -> ConnectionPermit {
        let Permits { free, connections_max, is_reported } = &*self.permits;
        match Arc::clone(free).try_acquire_owned() {
            Ok(permit) => {
                // The next warning is logged only after a fifth of the connections have ended.
                if free.available_permits() > connections_max / 5 {
                    is_reported.store(false, Ordering::Relaxed);
                }
                permit
            }
            Err(_) => {
                if !is_reported.swap(true, Ordering::Relaxed) {
                    warn!(
                        connections = connections_max,
                        "the limit of open files is reached; new connections wait until others end"
                    );
                }
                Arc::clone(free).acquire_owned().await.expect("the semaphore is never closed")
            }
        }
    }
}

/// No limit.
impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit::new(Semaphore::MAX_PERMITS)
    }
}

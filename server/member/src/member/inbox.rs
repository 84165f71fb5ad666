//! The one way into the core loop.

use holdfast_net::core_handle::Inbound;
use holdfast_net::peer::{Meeting, PeerEvent};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until};

use crate::event::{DiskFailure, WorkerEvent};

/// Limit for what one turn takes from a lane. The rest waits for the next turn.
const BATCH_MAX: usize = 4096;

/// Everything that is sent to the core loop. Each kind of sender has a lane, so that a flood of clients delays neither
/// the disk nor other members.
pub(super) struct Inbox {
    pub workers: Lane<WorkerEvent>,
    pub meetings: Lane<Meeting>,
    pub peers: Lane<PeerEvent>,
    pub clients: Lane<Inbound>,
}

pub(super) struct Lane<T> {
    queue: UnboundedReceiver<T>,
    arrived: Vec<T>,
    batch_max: usize,
}

impl Inbox {
    pub fn new(
        workers: UnboundedReceiver<WorkerEvent>,
        meetings: UnboundedReceiver<Meeting>,
        peers: UnboundedReceiver<PeerEvent>,
        clients: UnboundedReceiver<Inbound>,
    ) -> Inbox {
        Inbox {
            workers: Lane::new(workers, BATCH_MAX),
            // A member is judged by a node that has learned of all earlier introductions.
            meetings: Lane::new(meetings, 1),
            peers: Lane::new(peers, BATCH_MAX),
            clients: Lane::new(clients, BATCH_MAX),
        }
    }

    /// Waits until something has arrived, or for the deadline.
    pub async fn wait(&mut self, deadline: Instant) {
        tokio::select! {
            biased;
            is_open = self.workers.wait() => {
                if !is_open {
                    self.workers.arrived.push(WorkerEvent::DiskFailed(DiskFailure::WorkerEnded("each disk writer")));
                }
            }
            // The loop itself has senders of these lanes, so they stay open.
            _ = self.meetings.wait() => {}
            _ = self.peers.wait() => {}
            _ = self.clients.wait() => {}
            () = sleep_until(deadline) => {}
        }
    }

    /// Why the log writer has ended. It has reported that before, but the event may still be in its lane.
    pub fn log_writer_failure(&mut self) -> DiskFailure {
        while let Ok(event) = self.workers.queue.try_recv() {
            if let WorkerEvent::DiskFailed(failure) = event {
                return failure;
            }
        }
        DiskFailure::WorkerEnded("the log writer")
    }
}

impl<T> Lane<T> {
    fn new(queue: UnboundedReceiver<T>, batch_max: usize) -> Lane<T> {
        Lane { queue, arrived: Vec::new(), batch_max }
    }

    /// Returns false if all senders are gone.
    async fn wait(&mut self) -> bool {
        self.queue.recv_many(&mut self.arrived, self.batch_max).await > 0
    }

    /// Takes what one turn handles.
    pub fn take(&mut self) -> impl Iterator<Item = T> {
        while self.arrived.len() < self.batch_max
            && let Ok(item) = self.queue.try_recv()
        {
            self.arrived.push(item);
        }
        self.arrived.drain(..)
    }
}

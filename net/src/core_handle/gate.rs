//! Lets a lab keep requests away from its members. A request that is in flight while the clock jumps would time out.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;

/// Counts the requests in flight, and holds new ones while it is closed. It is open at first.
#[derive(Debug, Default)]
pub struct Gate {
    in_flight: AtomicUsize,
    is_closed: watch::Sender<bool>,
}

impl Gate {
    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.send_replace(is_closed);
    }

    pub fn has_requests_in_flight(&self) -> bool {
        self.in_flight.load(Ordering::SeqCst) > 0
    }

    /// Waits until the gate is open. The request is then in flight until the result is dropped.
    pub async fn pass(&self) -> impl Send {
        loop {
            self.in_flight.fetch_add(1, Ordering::SeqCst);
            let in_flight = InFlight(self);
            if !*self.is_closed.borrow() {
                return in_flight;
            }
            drop(in_flight);
            // The sender is a part of `self`.
            self.is_closed.subscribe().wait_for(|is_closed| !is_closed).await.ok();
        }
    }
}

struct InFlight<'a>(&'a Gate);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

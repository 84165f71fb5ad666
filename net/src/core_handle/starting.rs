//! Keeps clients away from the data of a member that has not published its name in this run. Until then, nothing shows
//! that this data belongs to the history of the cluster.

use std::time::Duration;

use holdfast_core::Status;

use super::CoreHandle;

/// How long a call waits for the end of the start. A client with several endpoints loses this time.
const HOLD: Duration = Duration::from_millis(500);

impl CoreHandle {
    /// Sets whether the services only report the state of the member, and refuse other calls.
    pub fn set_starting(&self, is_starting: bool) {
        self.update_state(|state| state.is_starting = is_starting);
    }

    pub fn is_starting(&self) -> bool {
        self.state().is_starting
    }

    /// Waits briefly for the end of the start. Half of the call's `timeout` is left for another member.
    /// Errors: the refusal after which etcd's clients send even a write to another member.
    pub(crate) async fn check_started(&self, timeout: Option<Duration>) -> Result<(), Status> {
        if !self.is_starting() {
            return Ok(());
        }

        let hold = timeout.map_or(HOLD, |timeout| HOLD.min(timeout / 2));
        let started = self.wait_for(|state| !state.is_starting);
        tokio::time::timeout(hold, started).await.map_err(|_| Status::DiskStalled)
    }
}

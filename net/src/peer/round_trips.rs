//! Passes the round-trip times of probes from the connections to the timeline of the member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_core::base::MemberId;

/// The latest round trip to each member, until it is taken. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips(Arc<Mutex<BTreeMap<MemberId, Duration>>>);

impl RoundTrips {
    pub(super) fn record(&self, member: MemberId, took: Duration) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(member, took);
    }

    pub fn take(&self) -> BTreeMap<MemberId, Duration> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

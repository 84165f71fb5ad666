//! The plan of a cluster that moves from etcd.

use holdfast_core::internal::state::STATE_VERSION;

use super::{Plan, Profile, ReleasePlan, SECOND};
use crate::rng::Rng;

/// The profile whose faults accompany the move.
pub(super) fn draw_faults(seed: u64) -> Profile {
    *Rng::named(seed, "faults of the move").pick(&[
        Profile::Standard,
        Profile::TargetedCrashes,
        Profile::SlowDisk,
        Profile::Votes,
        Profile::StaleReads,
        Profile::LeaseClocks,
        Profile::WatchPartitions,
        Profile::PowerLoss,
        Profile::LeaderIsolation,
        Profile::LaggingMembers,
    ])
}

impl Plan {
    /// Lets the initial members begin with etcd, and removes what the simulated etcd cannot do as the real one does.
    pub fn begin_with_etcd(&mut self) {
        self.settings.begins_with_etcd = true;
        self.settings.lease_checkpoint_ns = None;
        for member in &mut self.members {
            member.runs_etcd = true;
            member.state_version = STATE_VERSION;
        }
    }

    pub(super) fn move_from_etcd(&mut self, rng: &mut Rng) {
        self.begin_with_etcd();
        self.releases = ReleasePlan { every_ns: rng.log_between(SECOND, 10 * SECOND), downgrade: 0.0 };
        // An expiry by etcd also ends a later lease with the same id.
        self.clients.mix.leave_lease_ids_to_members();
    }
}

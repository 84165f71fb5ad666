//! Compares the leases of this member with those of etcd's leader, some in each round.
//!
//! etcd does not list its leases for a member, so one that only etcd has is not found. The hash covers the keys of
//! leases.

use holdfast_core::base::{LeaseId, LogIndex, MemberId};
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::from_etcd::{EtcdConnection, EtcdPeers};

use super::{Finding, backup_from};

/// Leases in one round. The leader finds each in its memory.
const LEASES_MAX: usize = 256;

/// etcd raises a TTL to a minimum that depends on the flags of each member, and is at most this.
const TTL_MIN_S: i64 = 75;

/// How often a difference must be seen in a row. A client can revoke a lease and grant its id again between two looks.
const CONFIRMATIONS: u32 = 20;

#[derive(Default)]
pub struct LeaseComparison {
    /// The last lease that was equal, while others remain to be compared.
    last: Option<LeaseId>,
    /// The lease that differs.
    pub differing: Option<LeaseId>,
    /// Whether all leases have had their turn.
    is_complete: bool,
}

impl LeaseComparison {
    pub fn finding(&self) -> Finding {
        match (self.differing, self.is_complete) {
            (Some(_), _) => Finding::Different,
            (None, true) => Finding::Equal,
            (None, false) => Finding::Unknown,
        }
    }

    /// Continues after the last equal lease. `None`: a request has failed, and the next round repeats it.
    pub async fn compare(
        &mut self,
        peers: &EtcdPeers,
        core_handle: &CoreHandle,
        leader: MemberId,
    ) -> Option<()> {
        let mut leader = Leader { peers, member: leader, client: peers.client(leader).await.ok()? };
        let own = backup_from(core_handle, leader.commit_index().await?).await?.leases;
        let remaining = &own[own.partition_point(|lease| Some(lease.id) <= self.last)..];
        for lease in remaining.iter().take(LEASES_MAX) {
            if leader.differs(core_handle, lease).await? {
                self.differing = Some(lease.id);
                return Some(());
            }
            self.last = Some(lease.id);
        }
        if remaining.len() <= LEASES_MAX {
            *self = LeaseComparison { last: None, differing: None, is_complete: true };
        }
        Some(())
    }
}

struct Leader<'a> {
    peers: &'a EtcdPeers,
    member: MemberId,
    client: EtcdConnection,
}

impl Leader<'_> {
    /// `None`: it has lost its leadership, and may lack leases for that reason.
    async fn commit_index(&self) -> Option<LogIndex> {
        let leadership = self.peers.leadership(self.member).await?;
        (leadership.leader == self.member).then_some(leadership.commit_index)
    }

    /// A difference counts only if this member still has the lease when it has applied all that the leader had.
    async fn differs(&mut self, core_handle: &CoreHandle, own: &LeaseRecord) -> Option<bool> {
        for _ in 0..CONFIRMATIONS {
            let ttl_s = self.client.granted_ttl(own.id).await.ok()?;
            if ttl_s.is_some_and(|ttl_s| ttl_s.max(TTL_MIN_S) == own.ttl_s.max(TTL_MIN_S)) {
                return Some(false);
            }
            if !backup_from(core_handle, self.commit_index().await?).await?.leases.contains(own) {
                return Some(false);
            }
        }
        Some(true)
    }
}

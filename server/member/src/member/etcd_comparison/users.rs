//! Compares users, passwords, roles and permissions.
//!
//! etcd reports them only to clients with root's credentials, which a member does not have. So they are compared with
//! another member of Holdfast. That one has taken them from another etcd, and at another entry.

use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::from_etcd::{EtcdPeers, Users};
use tokio::time::{sleep, timeout};

use super::{Finding, POLL, backup_from};

/// Time limit for the comparison with one member. Clients wait for the first one.
const WITHIN: Duration = Duration::from_secs(2);

/// One equal member is enough. If a third one differs, that one finds it out.
pub async fn compare(peers: &EtcdPeers, core_handle: &CoreHandle) -> Finding {
    let mut finding = Finding::Unknown;
    for member in peers.other_members() {
        match timeout(WITHIN, is_equal(peers, core_handle, member)).await {
            Ok(Some(true)) => return Finding::Equal,
            Ok(Some(false)) => finding = Finding::Different,
            Ok(None) | Err(_) => {}
        }
    }
    finding
}

/// A difference counts only if the users of this member are the same before and after the entry of the other one.
async fn is_equal(peers: &EtcdPeers, core_handle: &CoreHandle, member: MemberId) -> Option<bool> {
    let before = Users::of(&*backup_from(core_handle, Default::default()).await?);
    loop {
        let theirs = peers.users(member).await.ok()?;
        if theirs.checksum == before.checksum {
            return Some(true);
        }
        if theirs.index >= before.index {
            let after = Users::of(&*backup_from(core_handle, theirs.index).await?);
            return (after.checksum == before.checksum).then_some(false);
        }
        sleep(POLL).await;
    }
}

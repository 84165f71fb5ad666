//! Finds the members of the old cluster that still run, so that the node can refuse `--force-new-cluster`.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::base::MemberId;
use holdfast_core::request::Member;
use holdfast_core::wal::Identity;
use holdfast_net::peer::{MemberList, PeerTransport, request_members};

use crate::config::ClusterSettings;

/// Machines that are lost often do not respond at all.
const TIMEOUT: Duration = Duration::from_secs(1);

/// `former`: the members of the old cluster, including this one; none if the start is not forced.
pub async fn running_members(
    settings: &ClusterSettings,
    own: Identity,
    former: &[Member],
    transport: &PeerTransport,
) -> Vec<MemberId> {
    // A copy at another address is a clone of the cluster, which none of its clients reaches.
    let has_own_address = |member: &Member| {
        settings.advertise_client_urls.iter().any(|url| member.client_urls.contains(&url.to_string()))
    };
    if !former.iter().any(has_own_address) {
        return Vec::new();
    }

    let others = former.iter().filter(|member| member.id != own.member_id);
    let requests: Vec<_> = others.map(|member| id_if_running(member, own, transport)).collect();
    join_all(requests).await.into_iter().flatten().collect()
}

async fn id_if_running(member: &Member, own: Identity, transport: &PeerTransport) -> Option<MemberId> {
    let lists = join_all(member.peer_urls.iter().map(|url| request_members(transport, url, TIMEOUT))).await;
    let is_old_cluster = |list: &MemberList| list.cluster_id == own.cluster_id;
    lists.iter().flatten().any(is_old_cluster).then_some(member.id)
}

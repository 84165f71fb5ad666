//! Finds the members of the old cluster that still run, so that the node can refuse `--force-new-cluster`.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::base::MemberId;
use holdfast_core::introduction::Introduction;
use holdfast_core::request::Member;
use holdfast_core::storage::wal::Identity;
use holdfast_net::peer::{PeerTransport, request_members};

use crate::config::ClusterSettings;

/// Machines that are lost often do not respond at all.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A member of the old cluster that has responded.
pub struct Responder {
    pub id: MemberId,
    pub introduction: Option<Introduction>,
}

/// `former`: the members of the old cluster, including this one; none if the start is not forced.
pub async fn responding_members(
    settings: &ClusterSettings,
    own: Identity,
    former: &[Member],
    transport: &PeerTransport,
) -> Vec<Responder> {
    // A copy at another address is a clone of the cluster, which none of its clients reaches.
    let has_own_address = |member: &Member| {
        settings.advertise_client_urls.iter().any(|url| member.client_urls.contains(&url.to_string()))
    };
    if !former.iter().any(has_own_address) {
        return Vec::new();
    }

    let others = former.iter().filter(|member| member.id != own.member_id);
    let requests: Vec<_> = others.map(|member| ask(member, own, transport)).collect();
    join_all(requests).await.into_iter().flatten().collect()
}

async fn ask(member: &Member, own: Identity, transport: &PeerTransport) -> Option<Responder> {
    let urls = member.peer_urls.iter();
    let responses =
        join_all(urls.map(|url| request_members(Some(own.member_id), transport, url, TIMEOUT))).await;

    let (_, introduction) =
        responses.into_iter().flatten().find(|(list, _)| list.cluster_id == own.cluster_id)?;
    Some(Responder { id: member.id, introduction })
}

//! Refuses `--force-new-cluster` while the old cluster runs. A forced start cannot be undone, and its node serves
//! clients before any former member has connected to it.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::request::Member;
use holdfast_core::wal::Identity;
use holdfast_net::peer::{MemberList, PeerTransport, request_members};

use super::join::Refusal;
use crate::config::ClusterSettings;

/// Machines that are lost often do not respond at all.
const TIMEOUT: Duration = Duration::from_secs(1);

/// `former`: the members of the old cluster, including this one; none if the start is not forced.
pub async fn check_majority_stopped(
    settings: &ClusterSettings,
    own: Identity,
    former: &[Member],
    transport: &PeerTransport,
) -> Result<(), Refusal> {
    // A copy at another address is a clone of the cluster, which none of its clients reaches.
    let has_own_address = |member: &Member| {
        settings.advertise_client_urls.iter().any(|url| member.client_urls.contains(&url.to_string()))
    };
    if !former.iter().any(has_own_address) {
        return Ok(());
    }

    let voters = || former.iter().filter(|member| !member.is_learner);
    let others = voters().filter(|voter| voter.id != own.member_id);
    let responses =
        join_all(others.map(|voter| name_if_running(voter, own, transport)).collect::<Vec<_>>()).await;

    let running: Vec<&str> = responses.into_iter().flatten().collect();
    if 2 * running.len() > voters().count() { Err(Refusal::MajorityRuns(running.join(", "))) } else { Ok(()) }
}

async fn name_if_running<'a>(voter: &'a Member, own: Identity, transport: &PeerTransport) -> Option<&'a str> {
    let lists = join_all(voter.peer_urls.iter().map(|url| request_members(transport, url, TIMEOUT))).await;
    let is_old_cluster = |list: &MemberList| list.cluster_id == own.cluster_id;
    lists.iter().flatten().any(is_old_cluster).then_some(&voter.name)
}

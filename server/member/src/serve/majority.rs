//! Reports to the service manager whether the cluster would lose its majority without this member. The scripts of the
//! packages read that status before they restart the service.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::request::{Request, Response};
use holdfast_net::core_handle::CoreHandle;
use prometheus::IntGaugeVec;
use prometheus::core::Collector as _;

use crate::host::supervisor;
use crate::metrics::Metrics;

const PAUSE: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub async fn report(core_handle: CoreHandle, metrics: Metrics) {
    let own = core_handle.identity().member_id;
    let mut was_needed = false;
    while supervisor::has_service_manager() {
        let listed = core_handle.call_as_root(Request::MemberList { linearizable: false }).await;
        if let Ok(Response::MemberList { members, .. }) = listed {
            let connected = connected(&metrics.peers.active);
            let can_vote = |id: &MemberId| {
                connected.contains(&format!("{id:x}")) && !metrics.disk.others_in_doubt.contains(*id)
            };
            let voters = || members.iter().filter(|member| !member.is_learner).map(|member| member.id);
            let others_up = voters().filter(|id| *id != own && can_vote(id)).count();
            let is_needed = voters().any(|id| id == own) && is_needed(voters().count(), others_up);
            if is_needed != was_needed && supervisor::notify_needed(is_needed).is_ok() {
                was_needed = is_needed;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The ids of the connected members, in hexadecimal.
fn connected(active_peers: &IntGaugeVec) -> BTreeSet<String> {
    let families = active_peers.collect();
    let metrics = families.iter().flat_map(|family| family.get_metric());
    let labels =
        metrics.filter(|metric| metric.get_gauge().get_value() > 0.0).flat_map(|metric| metric.get_label());
    labels.filter(|label| label.name() == "Remote").map(|label| label.value().to_owned()).collect()
}

/// Whether a voter should wait for the return of another before it stops. With one or two voters, that would not help.
fn is_needed(voters: usize, others_up: usize) -> bool {
    voters > 2 && others_up == voters / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_is_needed_if_it_completes_the_majority() {
        let needed = |voters| (0..voters).filter(|up| is_needed(voters, *up)).collect::<Vec<_>>();
        assert_eq!([1, 2, 3, 4, 5].map(needed), [vec![], vec![], vec![1], vec![2], vec![2]]);
    }
}

//! Downgrades in a cluster that has not raised its state version yet.

use super::*;
use crate::request::DowngradeAction;
use crate::state::DOWNGRADES_SINCE;

fn enable() -> Request {
    Request::Downgrade { action: DowngradeAction::Enable, version: "3.6".to_owned() }
}

#[test]
fn first_request_to_a_new_cluster_can_enable_a_downgrade() {
    for voters in [1, 3] {
        let mut cluster = TestCluster::new(voters, Limits::default());
        let member = cluster.others(MemberId(0))[0];
        // Only a single member raises the version before it serves clients.
        assert_eq!(cluster.state(member).version < DOWNGRADES_SINCE, voters > 1);
        cluster.call(member, enable()).unwrap_or_else(|status| panic!("{voters} voters: {status:?}"));
    }
}

#[test]
fn downgrade_is_refused_soon_if_a_member_does_not_report_its_version() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    cluster.disconnected.insert(cluster.others(leader)[0]);
    let sent_at = cluster.now;
    assert_eq!(cluster.call(leader, enable()), Err(Status::NotCapable));
    assert!(cluster.now.since_ns(sent_at) <= 13 * TICK_NS);
}

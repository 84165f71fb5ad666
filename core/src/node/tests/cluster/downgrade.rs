//! Downgrades in a cluster that has not raised its state version yet.

use super::*;
use crate::request::DowngradeAction;
use crate::state::{DOWNGRADES_SINCE, STATE_VERSION};

fn enable() -> Request {
    Request::Downgrade { action: DowngradeAction::Enable, version: "3.6".to_owned() }
}

#[test]
fn new_cluster_has_the_newest_state_version_when_all_members_serve() {
    for voters in [1, 3] {
        let cluster = TestCluster::new(voters, Limits::default());
        assert!(cluster.machines.keys().all(|id| cluster.state(*id).version == STATE_VERSION));
    }
}

#[test]
fn request_for_a_downgrade_waits_for_a_member_that_starts_late() {
    let mut cluster = TestCluster::with_late_voters(3, 1, Limits::default());
    let leader = cluster.leader();
    assert!(cluster.state(leader).version < DOWNGRADES_SINCE);

    cluster.disconnected.clear();
    cluster.call(leader, enable()).expect("all members support it");
}

#[test]
fn downgrade_is_refused_soon_if_a_member_does_not_report_its_version() {
    let mut cluster = TestCluster::with_late_voters(3, 1, Limits::default());
    let leader = cluster.leader();
    let sent_at = cluster.now;
    assert_eq!(cluster.call(leader, enable()), Err(Status::NotCapable));
    assert!(cluster.now.since_ns(sent_at) <= 13 * TICK_NS);
}

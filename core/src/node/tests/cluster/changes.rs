//! Membership changes, of which only one can be pending.

use super::*;

#[test]
fn membership_change_is_pending_until_it_is_applied() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    cluster.rounds(6_000);
    let is_pending = |cluster: &TestCluster| cluster.machines[&leader].node.consensus.has_open_change();
    assert!(!is_pending(&cluster));
    let peer_urls = vec!["http://m9:2380".to_owned()];
    let waiter = cluster.send(leader, Request::MemberAdd { peer_urls, is_learner: true, unix_s: 1 });
    cluster.round();
    assert!(is_pending(&cluster));
    cluster.until("a response", |cluster| cluster.replies.contains_key(&waiter));
    assert!(!is_pending(&cluster));
}

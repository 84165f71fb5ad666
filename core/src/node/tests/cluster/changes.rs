//! Membership changes, of which only one can be pending.

use super::*;
use crate::introduction::Introduction;

#[test]
fn membership_change_is_pending_until_it_is_applied() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    cluster.rounds(6_000);
    let is_pending =
        |cluster: &TestCluster| cluster.machines[&leader].driver.node.consensus.has_open_change();
    assert!(!is_pending(&cluster));
    let peer_urls = vec!["http://m9:2380".to_owned()];
    let waiter = cluster.send(leader, Request::MemberAdd { peer_urls, is_learner: true, unix_s: 1 });
    cluster.round();
    assert!(is_pending(&cluster));
    cluster.until("a response", |cluster| cluster.replies.contains_key(&waiter));
    assert!(!is_pending(&cluster));
}

/// A member in doubt may have voted for the new voter already, if the others have committed the entry.
#[test]
fn introduction_names_a_voter_whose_addition_is_not_known_to_be_committed() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    cluster.rounds(6_000);
    let introduction = |cluster: &TestCluster| {
        let encoded = cluster.machines[&leader].driver.node.introduction(follower).encode();
        Introduction::decode(encoded).expect("encoded by Introduction")
    };

    let peer_urls = vec!["http://m9:2380".to_owned()];
    cluster.send(leader, Request::MemberAdd { peer_urls, is_learner: false, unix_s: 1 });
    cluster.until("the entry is stored", |cluster| !introduction(cluster).coming_voters.is_empty());
    let before = introduction(&cluster);
    let [(index, voter)] = before.coming_voters[..] else { panic!("{:?}", before.coming_voters) };
    assert!(before.committed.index < index);
    assert!(!before.voters.contains(&voter));

    cluster.until("the entry is applied", |cluster| cluster.state(leader).applied >= index);
    let after = introduction(&cluster);
    assert!(after.voters.contains(&voter));
    assert_eq!(after.coming_voters, []);
}

//! In a cluster of two, one member is removed, and the other has to learn of it.

use super::*;

/// Two members that have been connected for long enough to remove one: the leader, and the other one.
fn pair() -> (TestCluster, MemberId, MemberId) {
    let mut cluster = TestCluster::new(2, Limits::default());
    let leader = cluster.leader();
    let other = cluster.others(leader)[0];
    cluster.rounds(6_000);
    (cluster, leader, other)
}

fn restart_after_power_loss(cluster: &mut TestCluster, member: MemberId) {
    let disk = lose_power(cluster, member);
    let n = (0..2).find(|n| cluster.bootstrap_of(*n).member_id() == Some(member)).expect("a member");
    let machine = cluster.open(disk, member, Start::New(cluster.bootstrap_of(n)), 51);
    cluster.machines.insert(member, machine);
}

#[test]
fn remaining_member_learns_that_the_leader_was_removed() {
    let (mut cluster, leader, other) = pair();
    cluster.call(leader, Request::MemberRemove { id: leader }).expect("the leader removes itself");
    // The message that commits the removal is lost, and later messages for a while, too.
    let inputs = &mut cluster.machines.get_mut(&other).expect("a running member").driver.inputs;
    inputs.retain(|input| !matches!(input, Input::Peer { .. }));
    cluster.disconnected.insert(other);
    cluster.rounds(5_000);
    assert!(cluster.machines[&leader].halted.is_none(), "no other member has confirmed the removal");
    cluster.disconnected.clear();
    cluster.rounds(3_000);
    assert!(cluster.machines[&leader].halted.is_some(), "the removal notice is repeated and confirmed");
    cluster.machines.remove(&leader);
    assert_eq!(cluster.leader(), other);
    cluster.put(other, "after", b"1");
}

#[test]
fn remaining_member_learns_of_the_removal_from_the_restarted_leader() {
    let (mut cluster, leader, other) = pair();
    let waiter = cluster.send(leader, Request::MemberRemove { id: leader });
    cluster.until("the removal is applied", |cluster| cluster.replies.contains_key(&waiter));
    // The power fails before any message with the commit index arrives.
    let inputs = &mut cluster.machines.get_mut(&other).expect("a running member").driver.inputs;
    inputs.retain(|input| !matches!(input, Input::Peer { .. }));
    restart_after_power_loss(&mut cluster, leader);
    cluster.until("the other member leads", |cluster| {
        cluster.machines[&other].driver.node.consensus.is_leader()
    });
    cluster.put(other, "after", b"1");
}

#[test]
fn candidate_of_a_later_term_learns_that_the_leader_was_removed() {
    let (mut cluster, leader, other) = pair();
    cluster.call(leader, Request::MemberRemove { id: leader }).expect("the leader removes itself");
    // Leadership was being transferred to the other member. It is in a new term, and ignores messages of the old one.
    let machine = cluster.machines.get_mut(&other).expect("a running member");
    machine.driver.inputs.retain(|input| !matches!(input, Input::Peer { .. }));
    let mut handover = Message { from: leader.0, to: other.0, ..Default::default() };
    handover.set_msg_type(MessageType::MsgTimeoutNow);
    handover.term = machine.driver.node.consensus.term().0;
    machine.driver.inputs.push(Input::Peer { from: leader, message: PeerMessage::Raft(Box::new(handover)) });
    cluster.until("the other member leads", |cluster| {
        cluster.machines[&other].driver.node.consensus.is_leader()
    });
    cluster.put(other, "after", b"1");
}

#[test]
fn removal_of_the_other_member_survives_a_power_loss() {
    let (mut cluster, leader, other) = pair();
    cluster.call(leader, Request::MemberRemove { id: other }).expect("removed");
    cluster.rounds(10);
    lose_power(&mut cluster, other);
    restart_after_power_loss(&mut cluster, leader);
    assert_eq!(cluster.leader(), leader);
    cluster.put(leader, "after", b"1");
}

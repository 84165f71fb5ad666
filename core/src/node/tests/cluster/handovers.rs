//! Handovers of leadership, and requests to followers meanwhile.

use super::*;
use crate::boundary::{EtcdDifference, Input};

#[test]
fn forwarded_writes_survive_leadership_transfers() {
    let mut cluster = TestCluster::new(3, Limits::default());
    for _ in 0..4 {
        let leader = cluster.leader();
        let moved = cluster.send(leader, Request::HandOver);
        let mut puts = Vec::new();
        // Some requests reach the old leader before the transfer, some while it refuses proposals, and some after it.
        for n in 0..20 {
            for follower in cluster.others(leader) {
                let key = format!("{follower:x}-{n}").into();
                let value = Bytes::new();
                let put = Request::Put(PutRequest { key, value, ..PutRequest::default() });
                puts.push(cluster.send(follower, put));
            }
            cluster.round();
        }
        // Much less than the timeout of a request.
        cluster.rounds(200);
        assert_eq!(cluster.replies.remove(&moved), Some(Ok(Response::MoveLeader)));
        for put in puts {
            let response = cluster.replies.remove(&put);
            assert!(matches!(response, Some(Ok(Response::Put(_)))), "{response:?}");
        }
        assert_ne!(cluster.leader(), leader);
    }
    cluster.converge();
}

/// The proposals are lost, or they are in the leader's log only, in all logs, or applied by the leader. In every case
/// each is applied once, before its request times out.
#[test]
fn forwarded_writes_survive_the_loss_of_the_leader() {
    for rounds in 1..=8 {
        let mut cluster = TestCluster::new(3, Limits::default());
        let leader = cluster.leader();
        let follower = cluster.others(leader)[0];
        let key = |n: u8| Bytes::copy_from_slice(&[b'k', n]);
        let put = |n| Request::Put(PutRequest { key: key(n), ..PutRequest::default() });
        let puts: Vec<_> = (0..9).map(|n| cluster.send(follower, put(n))).collect();
        cluster.rounds(rounds);
        cluster.disconnected.insert(leader);
        cluster.until("responses to all puts", |cluster| {
            puts.iter().all(|put| cluster.replies.contains_key(put))
        });
        assert!(puts.iter().all(|put| cluster.replies[put].is_ok()), "{rounds} rounds");
        cluster.disconnected.clear();
        cluster.converge();
        let version = |n| cluster.state(leader).kv.get(&key(n), i64::MAX).map(|record| record.version);
        assert!((0..9).all(|n| version(n) == Some(1)), "{rounds} rounds");
    }
}

/// The client may have sent another request since.
#[test]
fn abandoned_requests_are_not_proposed_again() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    cluster.disconnected.insert(leader);
    let key = Bytes::from_static(b"k");
    let waiter = cluster.send(leader, Request::Put(PutRequest { key, ..PutRequest::default() }));
    cluster.round();
    let machine = cluster.machines.get_mut(&leader).expect("a running member");
    machine.driver.inputs.push(Input::Abandon { waiter });
    cluster.leader();
    cluster.disconnected.clear();
    cluster.converge();
    cluster.rounds(1_000);
    assert_eq!(cluster.get(leader, "k"), None);
}

#[test]
fn handover_reaches_the_one_voter_that_does_not_differ_from_etcd() {
    for willing in 0..4 {
        let mut cluster = TestCluster::new(5, Limits::default());
        let leader = cluster.leader();
        let mut declining = cluster.others(leader);
        let willing = declining.remove(willing);
        for member in declining {
            let machine = cluster.machines.get_mut(&member).expect("a running member");
            machine.driver.inputs.push(Input::ComparedWithEtcd(Some(EtcdDifference::Members)));
        }

        assert_eq!(cluster.call(leader, Request::HandOver), Ok(Response::MoveLeader));
        assert_eq!(cluster.leader(), willing);
    }
}

#[test]
fn handover_tries_each_voter_once_and_then_fails() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    for member in cluster.others(leader) {
        let machine = cluster.machines.get_mut(&member).expect("a running member");
        machine.driver.inputs.push(Input::ComparedWithEtcd(Some(EtcdDifference::Members)));
    }

    let handover = cluster.send(leader, Request::HandOver);
    cluster.rounds(2_500);
    assert!(!cluster.machines[&leader].driver.node.consensus.is_transferring());
    assert_eq!(cluster.replies[&handover], Err(Status::Unhealthy));
}

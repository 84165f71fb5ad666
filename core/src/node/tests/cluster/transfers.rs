//! Snapshots that are sent at the wrong time or to the wrong member.

use std::cmp::Reverse;

use super::*;
use crate::request::{DeleteRangeRequest, RequestOp, TxnRequest};

#[test]
fn no_snapshot_is_sent_to_a_member_removed_in_the_same_turn() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let other = cluster.others(leader)[0];
    cluster.rounds(6_000);
    cluster.call(leader, Request::MemberRemove { id: other }).expect("removed");
    let machine = cluster.machines.get_mut(&leader).expect("a running member");
    machine.driver.node.consensus.output.needing_snapshot.push(other);
    cluster.rounds(10);
    let is_sending = |note: &Note| matches!(note, Note::SnapshotSending { .. });
    assert!(!cluster.machines[&leader].notes.iter().any(is_sending));
}

/// An acknowledgement in the same turn has ended raft-rs's wait. It would ask again, and the transfer would start over.
#[test]
fn no_snapshot_begins_for_which_raft_no_longer_waits() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    cluster.disconnected.insert(lagging);
    for _ in 0..40 {
        cluster.put(leader, "k", &[0; 1_000]);
    }

    let consensus = &mut cluster.machines.get_mut(&leader).expect("a running member").driver.node.consensus;
    assert!(!consensus.has_entries_for(lagging));
    consensus.output.needing_snapshot.push(lagging);
    cluster.round();
    let is_sending = |note: &Note| matches!(note, Note::SnapshotSending { .. });
    assert!(!cluster.machines[&leader].notes.iter().any(is_sending));

    cluster.disconnected.clear();
    cluster.converge();
}

#[test]
fn read_of_a_received_snapshot_may_take_many_turns() {
    let mut cluster = TestCluster::new(3, Limits { checkpoint_piece_bytes_max: 4096, ..tight() });
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    for n in 0..60 {
        if n == 20 {
            cluster.disconnected.insert(lagging);
        }
        cluster.put(leader, &format!("k{n}"), &[0; 1_000]);
    }
    cluster.disconnected.clear();

    let is_read = |input: &Input| matches!(input, Input::CheckpointRead(_));
    cluster.until("a chunk is read", |cluster| cluster.machines[&lagging].driver.inputs.iter().any(is_read));
    let inputs = &mut cluster.machines.get_mut(&lagging).expect("a running member").driver.inputs;
    let late: Vec<Input> = inputs.extract_if(.., |input| is_read(input)).collect();

    for _ in 0..250 {
        cluster.round();
        let driver = &cluster.machines[&lagging].driver;
        assert!(!driver.inputs.iter().any(is_read), "there is one read at a time");
        assert_ne!(driver.effects.wake_at, Some(cluster.now), "the node has nothing to do meanwhile");
    }

    cluster.machines.get_mut(&lagging).expect("a running member").driver.inputs.extend(late);
    cluster.converge();
}

#[test]
fn follower_continues_if_its_snapshot_acknowledgements_were_lost() {
    // The state fits in one chunk.
    let mut cluster = TestCluster::new(3, Limits { checkpoint_piece_bytes_max: 1 << 20, ..tight() });
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    cluster.disconnected.insert(lagging);
    for n in 0..200u32 {
        cluster.put(leader, "k", &n.to_le_bytes().repeat(20));
    }
    cluster.disconnected.clear();
    cluster.until("a snapshot is installed, and its acknowledgements are lost", |cluster| {
        let is_installed = |note: &Note| matches!(note, Note::SnapshotInstalled { .. });
        let is_installed = cluster.machines[&lagging].notes.iter().any(is_installed);
        let is_lost = |message: &PeerMessage| match message {
            PeerMessage::SnapshotAck { .. } => true,
            PeerMessage::Raft(raft) => raft.get_msg_type() == MessageType::MsgAppendResponse && !raft.reject,
            _ => false,
        };
        let leader = cluster.machines.get_mut(&leader).expect("a running member");
        leader.driver.inputs.retain(|input| match input {
            Input::Peer { from, message } => *from != lagging || !is_lost(message),
            _ => true,
        });
        is_installed
    });
    // Without this member there is no quorum, so there is no later state for it either.
    cluster.disconnected.extend(cluster.others(leader).into_iter().filter(|id| *id != lagging));
    cluster.put(leader, "k", b"last");
}

#[test]
fn chunks_that_overtake_each_other_are_not_sent_again() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    cluster.disconnected.insert(lagging);
    for _ in 0..40 {
        cluster.put(leader, "k", &[0; 1_000]);
    }
    cluster.disconnected.clear();

    let number_of = |input: &Input| match input {
        Input::Peer { message: PeerMessage::SnapshotChunk(chunk), .. } => Some(chunk.number),
        _ => None,
    };
    let mut numbers: Vec<u64> = Vec::new();
    cluster.until("the snapshot is installed", |cluster| {
        let machine = cluster.machines.get_mut(&lagging).expect("a running member");
        // The first chunk begins the transfer, and the others arrive in reverse order.
        let order = |input: &Input| number_of(input).filter(|number| *number > 0).map(Reverse);
        machine.driver.inputs.sort_by_key(order);

        numbers.extend(machine.driver.inputs.iter().filter_map(number_of));
        machine.notes.iter().any(|note| matches!(note, Note::SnapshotInstalled { .. }))
    });

    assert!(!numbers.is_sorted(), "{numbers:?}");
    assert_eq!(numbers.iter().collect::<BTreeSet<_>>().len(), numbers.len(), "{numbers:?}");
}

/// The follower lacks more entries than are always kept in memory, but fewer than a connected follower may lack.
#[test]
fn briefly_disconnected_follower_receives_entries_instead_of_a_snapshot() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    cluster.disconnected.insert(lagging);
    for n in 0..20u32 {
        cluster.put(leader, "k", &n.to_le_bytes().repeat(20));
    }
    cluster.disconnected.clear();
    cluster.converge();
    let is_sending = |note: &Note| matches!(note, Note::SnapshotSending { .. });
    assert!(!cluster.machines[&leader].notes.iter().any(is_sending));
}

/// The follower seems to lack too much, and the snapshot has to wait for two long entries. Meanwhile, a delayed
/// acknowledgement shows that the entries in memory are enough.
#[test]
fn entries_are_kept_until_a_snapshot_begins() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    for batch in 0..30 {
        let put = |n| PutRequest { key: format!("{batch:02}-{n}").into(), ..PutRequest::default() };
        let success = (0..128).map(put).map(RequestOp::Put).collect();
        cluster.call(leader, Request::Txn(TxnRequest { success, ..TxnRequest::default() })).expect("filled");
    }

    // Returns the last acknowledgement that it has held back.
    let until_without_acks = |cluster: &mut TestCluster, condition: &dyn Fn(&TestCluster) -> bool| {
        let mut last = None;
        cluster.until("the leader makes progress with the other follower", |cluster| {
            let inputs = &mut cluster.machines.get_mut(&leader).expect("a running member").driver.inputs;
            last = inputs.extract_if(.., |input| is_append_response(input, lagging)).last().or(last.take());
            condition(cluster)
        });
        last
    };
    let put =
        Request::Put(PutRequest { key: "k".into(), value: vec![0; 1_000].into(), ..Default::default() });
    let mut acks = Vec::new();
    for _ in 0..40 {
        let waiter = cluster.send(leader, put.clone());
        acks.extend(until_without_acks(&mut cluster, &|cluster| cluster.replies.contains_key(&waiter)));
    }

    let delete = |key: &'static str, end: &'static str| {
        Request::DeleteRange(DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false })
    };
    // Each deletion waits for the tombstones of the one before it.
    cluster.send(leader, delete("0", "1"));
    let first_long = cluster.send(leader, delete("1", "2"));
    let second_long = cluster.send(leader, delete("2", "3"));
    until_without_acks(&mut cluster, &|cluster| cluster.machines[&leader].driver.node.machine.is_applying());

    // raft-rs returns to the last acknowledged entry, and asks for a snapshot with the next append.
    let inputs = &mut cluster.machines.get_mut(&leader).expect("a running member").driver.inputs;
    inputs.push(Input::Unreachable { member: lagging });
    cluster.send(leader, put);
    until_without_acks(&mut cluster, &|cluster| cluster.replies.contains_key(&first_long));

    cluster.machines.get_mut(&leader).expect("a running member").driver.inputs.push(acks.swap_remove(30));
    cluster.round();
    until_without_acks(&mut cluster, &|cluster| cluster.replies.contains_key(&second_long));

    cluster.converge();
    let is_sending = |note: &Note| matches!(note, Note::SnapshotSending { .. });
    assert!(!cluster.machines[&leader].notes.iter().any(is_sending));
}

fn is_append_response(input: &Input, member: MemberId) -> bool {
    let Input::Peer { from, message: PeerMessage::Raft(raft) } = input else { return false };
    *from == member && raft.get_msg_type() == MessageType::MsgAppendResponse
}

/// A member that applies slowly refuses entries that exceed its limit, and the leader sends them again. If the member
/// accepted the next entry as soon as there is space, the leader would send all later ones again for each.
#[test]
fn refused_entries_are_not_resent_after_each_applied_one() {
    let limits =
        Limits { committed_max: 50, log_lag_bytes_max: 8 << 10, append_bytes_max: 1, ..Limits::default() };
    let mut cluster = TestCluster::new(3, limits);
    let leader = cluster.leader();
    let slow = cluster.others(leader)[0];
    cluster.machines.get_mut(&slow).expect("a running member").driver.node.config.limits.work_max = 1;
    let mut sent = 0;
    let mut puts = 0;
    while puts < 2_000 || cluster.state(slow).applied < cluster.state(leader).applied {
        for _ in 0..if puts < 2_000 { 10 } else { 0 } {
            let key = format!("k{puts}").into();
            let value = Bytes::from(vec![0; 200]);
            cluster.send(leader, Request::Put(PutRequest { key, value, ..PutRequest::default() }));
            puts += 1;
        }
        cluster.round();
        for input in &cluster.machines[&slow].driver.inputs {
            if let Input::Peer { message: PeerMessage::Raft(message), .. } = input {
                sent += message.get_entries().len();
            }
        }
    }
    // About 8 for each put. There would be 68 if the member accepted entries as soon as there is space.
    assert!(sent < 20 * puts, "{sent} entries for {puts}");
}

/// A rejection can arrive after later acknowledgements, if it was sent on a connection that has been replaced since.
#[test]
fn outdated_rejection_causes_no_snapshot() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let lagging = cluster.others(leader)[0];
    cluster.disconnected.insert(lagging);
    for n in 0..20u32 {
        cluster.put(leader, "k", &n.to_le_bytes().repeat(20));
    }
    cluster.disconnected.clear();
    let mut rejection = None;
    cluster.until("the follower rejects an append", |cluster| {
        rejection = cluster.machines[&leader].driver.inputs.iter().find_map(|input| match input {
            Input::Peer { message: message @ PeerMessage::Raft(raft), .. } if raft.reject => {
                Some(message.clone())
            }
            _ => None,
        });
        rejection.is_some()
    });
    cluster.converge();
    // The leader drops the entries that all followers have when it applies the next one, which the follower misses.
    cluster.rounds(10);
    cluster.disconnected.insert(lagging);
    cluster.put(leader, "k", b"last");
    cluster.disconnected.clear();
    let inputs = &mut cluster.machines.get_mut(&leader).expect("a running member").driver.inputs;
    inputs.push(Input::Unreachable { member: lagging });
    inputs.push(Input::Peer { from: lagging, message: rejection.expect("it was found") });
    cluster.converge();
    let is_sending = |note: &Note| matches!(note, Note::SnapshotSending { .. });
    assert!(!cluster.machines[&leader].notes.iter().any(is_sending));
}

/// The sender of a snapshot may lose its leadership, and the next leader may still have the entries.
#[test]
fn member_writes_checkpoints_after_a_transfer_that_never_ends() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let receiver = cluster.others(leader)[0];
    let index = LogIndex(cluster.state(leader).applied.0 + 10);
    let first = crate::peer::SnapshotChunk { transfer: 1, number: 0, index, bytes: Bytes::new(), last: None };
    let machine = cluster.machines.get_mut(&receiver).expect("a running member");
    machine.driver.inputs.push(Input::Peer { from: leader, message: PeerMessage::SnapshotChunk(first) });
    for n in 0..200u32 {
        cluster.put(leader, "k", &n.to_le_bytes().repeat(20));
    }
    cluster.rounds(1_000);
    let notes = &cluster.machines[&receiver].notes;
    let began = notes.iter().position(|note| matches!(note, Note::SnapshotReceiving { .. }));
    let later = &notes[began.expect("the chunk was accepted")..];
    assert!(later.iter().any(|note| matches!(note, Note::CheckpointWritten { .. })), "{later:?}");
}

#[test]
fn member_that_grows_during_a_transfer_frees_the_keys_of_the_snapshot() {
    const CHUNK_BYTES: usize = 256 << 10;
    let new_cluster = || TestCluster::new(3, Limits { checkpoint_piece_bytes_max: CHUNK_BYTES, ..tight() });
    let fill = |cluster: &mut TestCluster, key_count: u32| {
        let leader = cluster.leader();
        for n in 0..key_count {
            cluster.put(leader, &format!("k{n}"), &[0; 1_000]);
        }
    };
    let mut future = new_cluster();
    let leader = future.leader();
    let receiver = future.others(leader)[0];
    future.disconnected.insert(receiver);
    fill(&mut future, 2_000);
    future.disconnected.clear();
    let mut chunks = Vec::new();
    future.until("the first chunks arrive", |cluster| {
        let is_chunk =
            |input: &mut Input| matches!(input, Input::Peer { message: PeerMessage::SnapshotChunk(_), .. });
        let machine = cluster.machines.get_mut(&receiver).expect("a running member");
        chunks.extend(machine.driver.inputs.extract_if(.., is_chunk));
        chunks.len() >= 3
    });

    let mut cluster = new_cluster();
    assert_eq!(cluster.leader(), leader);
    let machine = cluster.machines.get_mut(&receiver).expect("a running member");
    machine.driver.node.checkpoint.may_read = true;
    machine.driver.inputs.extend(chunks.drain(..3));
    cluster.rounds(10);
    let snapshot_bytes =
        |cluster: &TestCluster| cluster.machines[&receiver].driver.node.memory().snapshot_bytes as usize;
    assert!(snapshot_bytes(&cluster) > CHUNK_BYTES, "a small member decodes at once");
    fill(&mut cluster, 500);
    assert!((1..CHUNK_BYTES / 4).contains(&snapshot_bytes(&cluster)), "{}", snapshot_bytes(&cluster));
}

#[test]
fn member_serves_clients_if_its_publication_arrives_in_a_snapshot() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    let starting = cluster.others(leader)[0];
    // The member then replays its first publication before it has a leader.
    cluster.put(starting, "k", b"first");
    cluster.put(starting, "k", b"second");
    let disk = lose_power(&mut cluster, starting);
    let machine = cluster.open(disk, starting, Start::New(cluster.bootstrap_of(0)), 7);
    cluster.machines.insert(starting, machine);
    cluster.until("the member installs a snapshot without receiving entries", |cluster| {
        let key = "k".into();
        let value = Bytes::from(vec![0; 20]);
        cluster.send(leader, Request::Put(PutRequest { key, value, ..PutRequest::default() }));
        let machine = cluster.machines.get_mut(&starting).expect("a running member");
        machine.driver.inputs.retain(|input| match input {
            Input::Peer { message: PeerMessage::Raft(raft), .. } => raft.get_entries().is_empty(),
            _ => true,
        });
        let has_published = machine.driver.node.state().seen.epoch(starting) == machine.driver.node.epoch();
        has_published && machine.notes.iter().any(|note| matches!(note, Note::SnapshotInstalled { .. }))
    });
    assert!(cluster.machines[&starting].notes.iter().any(|note| matches!(note, Note::Published { .. })));
}

//! Messages between members are decoded as they were encoded, and no input makes the decoder panic.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

fn random_raft_message(rng: &mut ChaCha8Rng) -> Message {
    let mut m = Message::default();
    m.set_msg_type(RAFT_TYPES[rng.random_range(0..RAFT_TYPES.len())].1);
    (m.to, m.from, m.term) = (rng.random(), rng.random(), rng.random());
    (m.log_term, m.index, m.commit, m.commit_term) = (rng.random(), rng.random(), rng.random(), rng.random());
    (m.request_snapshot, m.reject_hint, m.reject) = (rng.random(), rng.random(), rng.random());
    (m.priority, m.context) = (rng.random(), random_bytes(rng));
    let entries: Vec<Entry> = (0..rng.random_range(0..4))
        .map(|_| Entry {
            entry_type: [EntryType::EntryNormal, EntryType::EntryConfChange][rng.random_range(0..2)],
            index: rng.random(),
            term: rng.random(),
            data: random_bytes(rng),
            ..Entry::default()
        })
        .collect();
    m.set_entries(entries.into());
    if m.get_msg_type() == MessageType::MsgSnapshot {
        let metadata = m.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term) = (rng.random_range(1..=u64::MAX), rng.random());
        metadata.mut_conf_state().voters = vec![rng.random(), rng.random()];
        metadata.mut_conf_state().learners = vec![rng.random()];
    }
    m
}

fn random_bytes(rng: &mut ChaCha8Rng) -> Bytes {
    let len = rng.random_range(0..9);
    (0..len).map(|_| rng.random::<u8>()).collect()
}

fn random_message(rng: &mut ChaCha8Rng) -> PeerMessage {
    let epoch = rng.random();
    let number = rng.random();
    let id = LeaseId(rng.random());
    let keys = rng.random();
    match rng.random_range(0..8) {
        7 => PeerMessage::Release { version: ClusterVersion { major: rng.random(), minor: rng.random() } },
        6 if keys => PeerMessage::StateVersion { state_version: rng.random() },
        6 => PeerMessage::Ping,
        0 => PeerMessage::Raft(Box::new(random_raft_message(rng))),
        1 => PeerMessage::Forward {
            commands: vec![Proposal::Command(random_bytes(rng)), Proposal::Conf(random_bytes(rng))],
        },
        2 => {
            let signed = UserIdentity { user: "u".into(), auth_revision: Some(number | 1) };
            let requests = [
                PeerRequest::ReadIndex,
                PeerRequest::KeepAlive { id, identity: Some(signed) },
                PeerRequest::TimeToLive { id, keys, identity: None },
                PeerRequest::Promote { id: MemberId(rng.random()), identity: Some(UserIdentity::default()) },
            ];
            let hashes =
                [PeerRequest::DataHash { revision: id.0 }, PeerRequest::CompactionHash { revision: id.0 }];
            let request = requests.iter().chain(&hashes).nth(rng.random_range(0..6));
            PeerMessage::Request { epoch, number, request: request.expect("the index is in range").clone() }
        }
        3 => {
            let member = Member { id: MemberId(7), name: "m".into(), is_learner: keys, ..Member::default() };
            let responses = [
                PeerResponse::NotLeader,
                PeerResponse::Refused(Status::ALL[rng.random_range(0..Status::ALL.len())]),
                PeerResponse::ReadIndex(LogIndex(rng.random())),
                PeerResponse::KeepAlive { ttl: rng.random() },
                PeerResponse::TimeToLive { ttl: -1, granted_ttl: 0, keys: vec![random_bytes(rng)] },
                PeerResponse::Promoted { members: vec![member] },
                PeerResponse::DataHash(DataHash { hash: 7, revision: id.0, compact_revision: -1, newest: 9 }),
            ];
            PeerMessage::Response { epoch, number, response: responses[rng.random_range(0..7)].clone() }
        }
        4 => PeerMessage::SnapshotChunk(SnapshotChunk {
            transfer: epoch,
            number,
            index: LogIndex(rng.random()),
            bytes: random_bytes(rng),
            last: rng.random::<bool>().then(|| Box::new(random_raft_message(rng))),
        }),
        _ => PeerMessage::SnapshotAck { transfer: epoch, next: number },
    }
}

#[test]
fn messages_survive_a_round_trip() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..5_000 {
        let message = random_message(&mut rng);
        let read = PeerMessage::decode(message.encode()).expect("encoded by PeerMessage");
        // Refusals are encoded as their text, so two of them with the same text are equal.
        if let (
            PeerMessage::Response { response: PeerResponse::Refused(sent), .. },
            PeerMessage::Response { response: PeerResponse::Refused(received), .. },
        ) = (&message, &read)
        {
            assert_eq!(sent.text(), received.text());
            continue;
        }
        assert_eq!(read, message);
    }
}

#[test]
fn truncated_or_damaged_bytes_cause_no_panic() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    for _ in 0..5_000 {
        let bytes = random_message(&mut rng).encode();
        let len = rng.random_range(0..bytes.len());
        assert!(PeerMessage::decode(bytes.slice(..len)).is_err());
        let mut flipped = bytes.to_vec();
        let position = rng.random_range(0..flipped.len());
        flipped[position] ^= 1 << rng.random_range(0..8);
        // Both results are valid. Decoding only has to return.
        drop(PeerMessage::decode(Bytes::from(flipped)));
    }
}

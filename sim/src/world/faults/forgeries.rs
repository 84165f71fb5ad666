//! Forged messages: at random, a message that arrives is followed by a copy that no correct member sends.
//!
//! It differs from a valid message in one field, in a way that the receiver must refuse and report, once for each.
//! Forgeries that Raft cannot detect (a later term, entries of a false leader) could break any guarantee; members need
//! not tolerate them.

use bytes::Bytes;
use holdfast_core::boundary::Input;
use holdfast_core::peer::PeerMessage;
use raft::eraftpb::{EntryType, Message, MessageType};

use crate::rng::{Rng, derive, mix};
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Marks forged messages, in a field that raft-rs never uses.
pub const FORGED: i64 = i64::MIN;

/// Sometimes sends a forged copy after a message that arrives.
pub fn forge(env: &mut Environment, machines: &mut Machines, from: usize, to: usize, message: &PeerMessage) {
    let probability = env.plan.network.hostile;
    if probability == 0.0 {
        return;
    }
    // Each link and moment has its own random stream, so a forgery on one link does not change the others.
    let link = (from * env.plan.members_max() + to) as u64;
    let mut rng = Rng::new(derive(mix(env.plan.seed ^ link, b"forged"), env.clock.now_ns));
    if !rng.chance(probability) {
        return;
    }
    match message {
        PeerMessage::Raft(raft_message) if rng.chance(0.7) => {
            let raft_message = forge_message(&mut rng, raft_message);
            env.trace.line(env.clock.now_ns, || format!("m{from} => m{to}, forged: {raft_message:?}"));
            let message = PeerMessage::Raft(Box::new(raft_message));
            machines.add_input(env, to, Input::Peer { from: machines[from].id, message });
        }
        _ => flip_bits_in(env, &mut rng, message),
    }
}

/// Decodes a damaged message. Transports detect damage, so a member never gets it, but decoding must not panic.
fn flip_bits_in(env: &mut Environment, rng: &mut Rng, message: &PeerMessage) {
    let mut bytes = message.encode().to_vec();
    // A later release may add a field, which must not be overlooked.
    if PeerMessage::decode([&bytes[..], &[0]].concat().into()).as_ref() == Ok(message) {
        env.fail("codec", "trailing-byte-refused", format!("a byte after {message:?} is ignored"));
    }
    for _ in 0..rng.between(1, 4) {
        let index = rng.below(bytes.len() as u64) as usize;
        bytes[index] ^= 1 << rng.below(8);
    }
    let is_decoded = PeerMessage::decode(Bytes::from(bytes)).is_ok();
    env.trace.fold(u64::from(is_decoded));
}

/// A copy of a message with one field that no correct member sets this way.
fn forge_message(rng: &mut Rng, message: &Message) -> Message {
    let mut m = message.clone();
    m.priority = FORGED;
    if m.get_msg_type() == MessageType::MsgAppend && rng.chance(0.7) {
        forge_append(rng, &mut m);
        return m;
    }
    match rng.below(7) {
        0 => m.term = 0,
        1 => m.from = rng.next() | 1 << 63,
        2 => m.to = rng.next() | 1 << 63,
        3 => {
            let numbers = [&mut m.term, &mut m.index, &mut m.commit, &mut m.log_term];
            *numbers[rng.below(4) as usize] = *rng.pick(&[1 << 62, u64::MAX]);
        }
        4 => m.request_snapshot = 1 + rng.below(100),
        5 => m.context = Bytes::from(vec![7; *rng.pick(&[17, 1000])]),
        _ => m.set_msg_type(MessageType::MsgPropose),
    }
    m
}

/// Changes an append as little as possible, so that no log could contain its entries.
fn forge_append(rng: &mut Rng, m: &mut Message) {
    match (rng.below(6), m.entries.last_mut()) {
        (0, Some(entry)) => entry.index += 1,
        (1, Some(entry)) => entry.term = m.term + 1,
        (2, Some(entry)) => entry.term = m.log_term.saturating_sub(1),
        (3, Some(entry)) => entry.set_entry_type(EntryType::EntryConfChangeV2),
        (4, _) => m.log_term = u64::from(m.index == 0),
        _ => m.log_term = m.term + 1,
    }
}

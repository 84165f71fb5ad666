//! A hash of the effects of a turn, by which a replay notices that it differs from the recorded run.
//!
//! It covers all bytes for the log, and the kinds, receivers, positions and revisions of everything else. It leaves out
//! the keys and values that are sent, because hashing a large response for each client would double its cost.

use holdfast_core::boundary::Note;
use holdfast_core::peer::PeerMessage;
use holdfast_core::{Effect, Response};

struct Digest(u64);

impl Digest {
    /// The step of FNV-1a, on whole numbers, with a rotation so that their high bits count too.
    fn add<const N: usize>(&mut self, numbers: [u64; N]) {
        for number in numbers {
            self.0 = (self.0.rotate_left(5) ^ number).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn add_response(&mut self, response: &Response) {
        let header = response.header().copied().unwrap_or_default();
        self.add([header.revision.cast_unsigned(), header.raft_term]);
        match response {
            Response::Range(range) => {
                self.add([range.count.cast_unsigned(), range.kvs.len() as u64]);
                range.kvs.iter().take(16).for_each(|kv| self.add([kv.mod_revision.cast_unsigned()]));
            }
            Response::Txn(txn) => self.add([txn.succeeded.into(), txn.responses.len() as u64]),
            Response::LeaseGrant { id, ttl, .. }
            | Response::LeaseKeepAlive { id, ttl, .. }
            | Response::LeaseTimeToLive { id, ttl, .. } => {
                self.add([id.0.cast_unsigned(), ttl.cast_unsigned()])
            }
            _ => {}
        }
    }
}

fn crc(bytes: impl AsRef<[u8]>) -> u64 {
    crc32c::crc32c(bytes.as_ref()).into()
}

pub fn of(effects: &[Effect]) -> u64 {
    let mut digest = Digest(effects.len() as u64);
    for effect in effects {
        match effect {
            Effect::Append { frames, through } => {
                digest.add([1, through.0, frames.len() as u64, crc(frames)])
            }
            Effect::Reply { waiter, result: Ok(response), .. } => {
                digest.add([2, waiter.0]);
                digest.add_response(response);
            }
            Effect::Reply { waiter, result: Err(status), .. } => {
                digest.add([3, waiter.0, crc(status.text())])
            }
            Effect::Deliver { stream, response } => {
                digest.add([4, stream.0, response.revision.cast_unsigned(), response.events.len() as u64]);
            }
            Effect::Send { to, message: PeerMessage::Raft(it) } => {
                digest.add([
                    5,
                    to.0,
                    it.get_msg_type() as u64,
                    it.term,
                    it.index,
                    it.commit,
                    it.entries.len() as u64,
                ]);
            }
            Effect::Send { to, message } => digest.add([6, to.0, message.size_hint() as u64]),
            Effect::Checkpoint(_) => digest.add([7]),
            Effect::HashPassword { job, .. } | Effect::CheckPassword { job, .. } => digest.add([8, *job]),
            Effect::StoreLedger(contents) => digest.add([10, crc(contents)]),
            Effect::Note(Note::EntryApplied(entry)) => digest.add([11, entry.index.0]),
            Effect::Reclaim { .. }
            | Effect::Evict(_)
            | Effect::ReadCheckpoint { .. }
            | Effect::Connect { .. }
            | Effect::Disconnect { .. }
            | Effect::Note(_)
            | Effect::Halt(_) => digest.add([9, crc(format!("{effect:?}"))]),
        }
    }
    digest.0
}

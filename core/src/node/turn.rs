//! The turn in progress: its time and its effects.

use crate::base::{Instant, MemberId, WaiterId};
use crate::boundary::{Effect, Halt, Note};
use crate::peer::{Caller, DataHash, PeerMessage, PeerResponse};
use crate::read::ReadResult;
use crate::request::Response;
use crate::sizes::Sizes;
use crate::status::Status;

/// The time of the current turn, and the effects that it has returned so far.
pub(super) struct Turn<'a> {
    pub now: Instant,
    /// When requests that begin in this turn time out.
    pub deadline: Instant,
    pub effects: &'a mut Vec<Effect>,
    /// Whether the member has to stop, so that it ignores all further inputs.
    pub is_halted: bool,
    /// Callers that no longer wait for a reply, until `Requests::drop_abandoned` removes them everywhere.
    pub abandoned: Vec<WaiterId>,
    pub sizes: Sizes,
}

impl<'a> Turn<'a> {
    pub fn new(now: Instant, timeout_ns: u64, effects: &'a mut Vec<Effect>) -> Turn<'a> {
        let deadline = now.plus_ns(timeout_ns);
        Turn { now, deadline, effects, is_halted: false, abandoned: Vec::new(), sizes: Sizes::default() }
    }

    pub fn note(&mut self, note: Note) {
        self.effects.push(Effect::Note(note));
    }

    pub fn send(&mut self, to: MemberId, message: PeerMessage) {
        self.effects.push(Effect::Send { to, message });
    }

    /// Sends a result to the client or the member that waits for it.
    pub fn reply(&mut self, caller: Caller, result: Result<Response, Status>) {
        self.reply_to_read(caller, ReadResult::Done(result));
    }

    pub fn reply_to_read(&mut self, caller: Caller, result: ReadResult) {
        match (caller, result) {
            (Caller::Local(waiter), ReadResult::Done(result)) => {
                self.effects.push(Effect::Reply { waiter, result, is_held: false, full_group: None });
            }
            (Caller::Local(_), ReadResult::Index(_) | ReadResult::NotLeader | ReadResult::Reached) => {
                unreachable!("only other members and logins receive these results")
            }
            (Caller::Peer { member, epoch, number }, result) => {
                let message = PeerMessage::Response { epoch, number, response: response_of(result) };
                self.send(member, message);
            }
            (Caller::Login { .. } | Caller::Integrity { .. }, _) => {
                unreachable!("`Requests::reply` handles the node's own requests")
            }
        }
    }

    /// Stops this member.
    pub fn halt(&mut self, why: Halt) {
        self.is_halted = true;
        self.effects.push(Effect::Halt(why));
    }
}

fn response_of(result: ReadResult) -> PeerResponse {
    match result {
        ReadResult::Index(index) => PeerResponse::ReadIndex(index),
        ReadResult::NotLeader => PeerResponse::NotLeader,
        ReadResult::Reached => unreachable!("no member requests a barrier"),
        ReadResult::Done(Ok(Response::LeaseKeepAlive { ttl, .. })) => PeerResponse::KeepAlive { ttl },
        ReadResult::Done(Ok(Response::LeaseTimeToLive { ttl, granted_ttl, keys, .. })) => {
            PeerResponse::TimeToLive { ttl, granted_ttl, keys }
        }
        ReadResult::Done(Ok(Response::MemberPromote { members, .. })) => PeerResponse::Promoted { members },
        ReadResult::Done(Ok(response @ Response::HashKv { .. })) => {
            PeerResponse::DataHash(hash_of(&response).expect("the response contains a hash"))
        }
        ReadResult::Done(Ok(other)) => unreachable!("no member requests {other:?}"),
        ReadResult::Done(Err(status)) => PeerResponse::Refused(status),
    }
}

/// The hash in the response to a HashKV request.
pub(super) fn hash_of(response: &Response) -> Option<DataHash> {
    let Response::HashKv { header, hash, compact_revision, hash_revision } = *response else { return None };
    Some(DataHash { hash, revision: hash_revision, compact_revision, newest: header.revision })
}

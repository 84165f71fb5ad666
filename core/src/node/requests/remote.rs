//! Requests that involve other members: those that they send to this one, and those that need the leader or a quorum.

use super::{HashResult, Requests};
use crate::auth::ROOT;
use crate::conf::ConfChangeKind;
use crate::mvcc::CompactionHash;
use crate::node::proposals::Proposer;
use crate::node::{ClusterView, Turn, View};
use crate::peer::{Caller, PeerMessage, PeerRequest, PeerResponse};
use crate::raft::Consensus;
use crate::read::{Query, Question, Read, ReadResult};
use crate::request::{Response, UserIdentity};
use crate::state::State;
use crate::status::Status;

/// A request of another member expires after an election timeout, but not before this many ticks. The member has
/// repeated it by then.
const REQUEST_TICKS_MIN: u32 = 10;

impl Requests {
    /// Handles a request of another member. Only the leader serves them, except for hashes.
    pub fn on_request(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        cluster: &ClusterView,
        caller: Caller,
        request: PeerRequest,
    ) {
        let (query, identity) = match request {
            PeerRequest::DataHash { revision } => return self.hash_data(turn, caller, revision),
            PeerRequest::CompactionHash { revision } => {
                return turn.reply(caller, compaction_hash(view, revision));
            }
            _ if !view.consensus.is_leader() => return turn.reply_to_read(caller, ReadResult::NotLeader),
            PeerRequest::ReadIndex => (Query::ReadIndex, None),
            PeerRequest::KeepAlive { id, identity } => (Query::KeepAlive(id), identity),
            PeerRequest::TimeToLive { id, keys, identity } => (Query::TimeToLive { id, keys }, identity),
            PeerRequest::Promote { id, identity } => {
                let change = ConfChangeKind::Promote(id);
                let author = Proposer { identity, address: None };
                return self.change_membership(turn, view, cluster, caller, author, change);
            }
        };
        let ticks = REQUEST_TICKS_MIN.max(view.config.election_ticks);
        let deadline = turn.now.plus_ns(u64::from(ticks) * view.config.heartbeat_ns);
        self.read_linearizable(Read { caller, query, identity, deadline });
    }

    /// Computes the hash of the data at a revision, or at the newest one if it is 0. This needs no permission.
    pub fn hash_data(&mut self, turn: &Turn<'_>, caller: Caller, revision: i64) {
        let identity = Some(UserIdentity { user: ROOT.to_owned(), auth_revision: None });
        let query = Query::DataHash { revision };
        self.reads.local(Read { caller, query, identity, deadline: turn.deadline });
    }

    /// Appends queued proposals to the log of this member, which is the leader.
    pub fn log_proposals(&mut self, turn: &mut Turn<'_>, state: &State, consensus: &mut Consensus) {
        for (caller, status) in self.proposals.log(consensus) {
            self.reply(turn, state, caller, Err(status));
        }
    }

    /// Sends requests to the leader: for a read index, and for data that only the leader has. A leader starts a read
    /// round with the quorum instead.
    pub fn send_leader_requests(&mut self, turn: &mut Turn<'_>, state: &State, consensus: &mut Consensus) {
        if !self.reads.wants_requests() {
            return;
        }
        if consensus.is_leader() {
            if !self.reads.wants_round() {
                return;
            }
            let number = self.reads.questions.next_number();
            if consensus.read_round(number) {
                self.reads.start_round(number);
                self.take_rounds(turn, state, consensus);
            }
        } else if let Some(leader) = consensus.leader() {
            for (number, request) in self.reads.take_requests() {
                turn.send(leader, PeerMessage::Request { epoch: self.epoch(), number, request });
            }
        }
    }

    /// Finishes the read rounds that Raft has confirmed.
    pub fn take_rounds(&mut self, turn: &mut Turn<'_>, state: &State, consensus: &mut Consensus) {
        consensus.drain();
        let mut results = Vec::new();
        let applied = state.applied;
        let is_sole = consensus.can_read_alone(applied, state.applied_term);
        for (number, index) in consensus.output.reads.drain(..) {
            let index = if is_sole { applied.min(index) } else { index };
            self.reads.on_confirmed(number, index, &mut results);
        }
        self.reply_all(turn, state, results);
    }

    /// Handles the response to question `number`. A late response, whose question is no longer open, is ignored.
    pub fn on_response(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        number: u64,
        response: &PeerResponse,
    ) {
        if let PeerResponse::ReadIndex(index) = response {
            let mut results = Vec::new();
            self.reads.on_confirmed(number, *index, &mut results);
            return self.reply_all(turn, view.state, results);
        }
        // The leader took too long to confirm an index. It is requested again after some ticks.
        if matches!(response, PeerResponse::Refused(_)) && self.reads.questions.is_round(number) {
            return;
        }
        for question in self.reads.questions.take(number) {
            match question {
                Question::Round(reads) => self.reads.refuse(reads),
                Question::Read(read) => self.on_read_response(turn, view.state, read, response),
                Question::Promotion(promotion) => self.on_promotion_response(turn, view, promotion, response),
                Question::DataHash(member) => {
                    if let PeerResponse::DataHash(hash) = *response {
                        self.hash_results.push(HashResult::Peer { member, hash });
                    }
                }
            }
        }
    }

    /// Passes on the leader's response to a read. If that member does not lead or has timed out, the request is
    /// repeated.
    fn on_read_response(&mut self, turn: &mut Turn<'_>, state: &State, read: Read, response: &PeerResponse) {
        // As in etcd, the header is that of the member that the client is connected to.
        let header = state.header();
        let result = match (response, &read.query) {
            (PeerResponse::KeepAlive { ttl }, Query::KeepAlive(id)) => {
                Ok(Response::LeaseKeepAlive { header, id: *id, ttl: *ttl })
            }
            (PeerResponse::TimeToLive { ttl, granted_ttl, keys }, Query::TimeToLive { id, .. }) => {
                let ttl = *ttl;
                let granted_ttl = *granted_ttl;
                let keys = keys.clone();
                Ok(Response::LeaseTimeToLive { header, id: *id, ttl, granted_ttl, keys })
            }
            // The leader waits for a shorter time than the client, and may have stepped down meanwhile.
            (PeerResponse::Refused(Status::Timeout | Status::NoLeader), _) => {
                return self.reads.refuse([read]);
            }
            (PeerResponse::Refused(status), _) => Err(*status),
            _ => return self.reads.refuse([read]),
        };
        turn.reply(read.caller, result);
    }
}

/// The hash that this member recorded at the compaction at `revision`. Errors: it has none.
fn compaction_hash(view: &View<'_>, revision: i64) -> Result<Response, Status> {
    let compaction = view.machine.hashes.at(revision).ok_or(Status::Compacted)?;
    let CompactionHash { revision: hash_revision, compact_revision, hash } = compaction;
    Ok(Response::HashKv { header: view.state.header(), hash, compact_revision, hash_revision })
}

//! Draws messages that no correct member sends, and some that one might: well-formed, and of every kind.

use bytes::Bytes;
use holdfast_core::base::{LeaseId, LogIndex, MemberId, Term};
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::internal::command::{Action, AuthChange, Command, CommandHeader, RequestId};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::State;
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse, Proposal, SnapshotChunk};
use holdfast_core::request::{Member, PutRequest, Secret, UserIdentity};
use holdfast_core::storage::wal::Identity;
use holdfast_core::{Gauges, Status};
use holdfast_sim::rng::Rng;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};

/// Types that members send to each other, followed by those that raft-rs only uses internally.
const TYPES: [MessageType; 19] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
    MessageType::MsgHup,
    MessageType::MsgBeat,
    MessageType::MsgPropose,
    MessageType::MsgUnreachable,
    MessageType::MsgSnapStatus,
    MessageType::MsgCheckQuorum,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgTransferLeader,
];

/// How many of them can be sent to other members.
const SENT_TYPES: u64 = 10;

/// Draws messages to one member. It reads the member's state, as values close to the current ones do the most damage.
pub struct Forger {
    pub rng: Rng,
    pub identity: Identity,
    /// The other members. Most messages come from the first.
    pub others: Vec<MemberId>,
    pub epoch: u64,
    pub gauges: Gauges,
    /// Chunks of a snapshot that is being sent, and the member that they come from, so that some snapshots arrive
    /// complete.
    chunks: Vec<SnapshotChunk>,
    sender: MemberId,
    transfers: u64,
}

impl Forger {
    pub fn new(rng: Rng, identity: Identity, others: Vec<MemberId>, gauges: Gauges) -> Forger {
        let sender = others[0];
        Forger { rng, identity, others, epoch: 1, gauges, chunks: Vec::new(), sender, transfers: 0 }
    }

    /// Draws a message and its sender, usually a member of the cluster.
    pub fn draw(&mut self) -> (MemberId, PeerMessage) {
        let from = match self.rng.weighted(&[20, 6, 1, 1]) {
            0 => self.others[0],
            1 => *self.rng.pick(&self.others),
            2 => self.identity.member_id,
            _ => MemberId(self.rng.next()),
        };
        let message = match self.rng.weighted(&[60, 6, 8, 14, 10, 3, 1]) {
            0 => PeerMessage::Raft(Box::new(self.raft(from))),
            1 => {
                let commands = (0..self.rng.below(4)).map(|_| self.proposal()).collect();
                PeerMessage::Forward { commands }
            }
            2 => {
                PeerMessage::Request { epoch: self.number(), number: self.number(), request: self.request() }
            }
            3 => {
                PeerMessage::Response { epoch: self.epoch(), number: self.small(), response: self.response() }
            }
            4 => {
                let chunk = self.chunk(from);
                return (self.sender, PeerMessage::SnapshotChunk(chunk));
            }
            5 => PeerMessage::SnapshotAck { transfer: self.transfer(), next: self.number() },
            _ => PeerMessage::Ping,
        };
        (from, message)
    }

    /// Draws a message that can be encoded, and flips some of its bits. `None`: the result cannot be decoded.
    pub fn draw_flipped(&mut self) -> Option<(MemberId, PeerMessage)> {
        let (from, message) = loop {
            let (from, message) = self.draw();
            let raft_message = match &message {
                PeerMessage::Raft(raft_message) => Some(raft_message),
                PeerMessage::SnapshotChunk(chunk) => chunk.last.as_ref(),
                _ => None,
            };
            if raft_message.is_none_or(|raft_message| is_sent(raft_message.get_msg_type())) {
                break (from, message);
            }
        };
        let mut bytes = message.encode().to_vec();
        for _ in 0..self.rng.between(1, 8) {
            let position = self.rng.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << self.rng.below(8);
        }
        if self.rng.chance(0.1) {
            bytes.truncate(self.rng.below(bytes.len() as u64) as usize);
        }
        PeerMessage::decode(Bytes::from(bytes)).ok().map(|message| (from, message))
    }

    fn small(&mut self) -> u64 {
        self.rng.below(12)
    }

    /// Draws any number, often one close to the member's own.
    fn number(&mut self) -> u64 {
        let Gauges { term, committed, last_index, .. } = self.gauges;
        let near = *self.rng.pick(&[term, committed, last_index, self.epoch]);
        match self.rng.weighted(&[8, 6, 1, 1]) {
            0 => (near.saturating_add(self.rng.below(4))).saturating_sub(self.rng.below(4)),
            1 => self.small(),
            2 => 1 << self.rng.below(64),
            _ => u64::MAX - self.rng.below(2),
        }
    }

    fn epoch(&mut self) -> u64 {
        if self.rng.chance(0.8) { self.epoch } else { self.number() }
    }

    /// Draws a term that leaves enough higher ones for the cluster to continue.
    fn term(&mut self) -> u64 {
        match self.number() {
            far @ (0x1_0000_0000..=0x7fff_ffff_ffff_ffff) => far % 1000,
            term => term,
        }
    }

    fn raft(&mut self, from: MemberId) -> Message {
        let types = if self.rng.chance(0.9) { SENT_TYPES } else { TYPES.len() as u64 };
        let mut m = Message::default();
        m.set_msg_type(TYPES[self.rng.below(types) as usize]);
        let is_correct = self.rng.chance(0.95);
        m.from = if is_correct { from.0 } else { self.number() };
        m.to = if self.rng.chance(0.98) { self.identity.member_id.0 } else { self.number() };
        m.term = self.term();
        (m.index, m.log_term, m.commit) = (self.number(), self.term(), self.number());
        m.reject = self.rng.chance(0.3);
        m.reject_hint = self.number();
        m.commit_term = if self.rng.chance(0.1) { self.term() } else { 0 };
        m.request_snapshot = if self.rng.chance(0.05) { self.number() } else { 0 };
        m.priority = if self.rng.chance(0.05) { self.number() as i64 } else { 0 };
        let context = self.rng.pick(&[0, 0, 8, 16, 17, 900]);
        m.context = Bytes::from(vec![self.rng.next() as u8; *context]);
        if self.rng.chance(0.5) {
            m.set_entries(self.entries(m.index, m.term).into());
        }
        if self.rng.chance(0.1) {
            let metadata = m.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (self.number(), self.term());
            *metadata.mut_conf_state() = self.conf_state();
        }
        if m.get_msg_type() == MessageType::MsgHeartbeat && !self.rng.chance(0.01) {
            // A commit index after the end of its log stops a member, as it should.
            m.commit = m.commit.min(self.gauges.last_index);
        }
        m
    }

    /// Draws entries after `index`, mostly such as a leader of `term` has.
    fn entries(&mut self, index: u64, term: u64) -> Vec<Entry> {
        let mut at = index;
        let mut entry_term = self.term().min(term);
        let mut entries = Vec::new();
        for _ in 0..self.rng.between(1, 4) {
            at = if self.rng.chance(0.95) { at.wrapping_add(1) } else { self.number() };
            if self.rng.chance(0.3) {
                entry_term = if self.rng.chance(0.8) { term } else { self.term() };
            }
            let mut entry = Entry { index: at, term: entry_term, ..Entry::default() };
            match self.rng.weighted(&[60, 2, 1, 3]) {
                0 => entry.data = self.command(),
                1 => entry.set_entry_type(EntryType::EntryConfChangeV2),
                2 => entry.data = self.garbage(),
                _ => {}
            }
            entries.push(entry);
        }
        entries
    }

    fn garbage(&mut self) -> Bytes {
        let len = self.rng.below(40);
        (0..len).map(|_| self.rng.next() as u8).collect()
    }

    fn command(&mut self) -> Bytes {
        // Uses another member's id. A forged command under the member's own id would count as already applied, and the
        // genuine one would be ignored.
        let member = *self.rng.pick(&self.others);
        let id = RequestId { member, epoch: self.epoch(), counter: self.small() };
        let header = CommandHeader { id, ..CommandHeader::default() };
        let key = Bytes::from(vec![b'a' + self.rng.below(4) as u8]);
        let name = if self.rng.chance(0.5) { "root".to_owned() } else { String::new() };
        let action = match self.rng.below(9) {
            0 => Action::LeaseGrant { id: LeaseId(self.small() as i64), ttl: 5 },
            1 => Action::LeaseRevoke { id: LeaseId(self.small() as i64) },
            2 => Action::LeaseExpire {
                id: LeaseId(self.small() as i64),
                granted: LogIndex(self.number()),
                term: Term(self.term()),
            },
            3 => Action::Compact { revision: self.number() as i64 },
            // No user gets a role, so auth stays off and later requests are answered.
            4 => Action::Auth(AuthChange::UserAdd {
                name,
                password_hash: Secret(self.garbage()),
                no_password: self.rng.chance(0.5),
            }),
            5 => Action::Auth(AuthChange::Enable),
            6 => Action::Authenticate { user: name, token_prefix: Secret(self.garbage()) },
            _ => Action::Put(PutRequest { key, value: self.garbage(), ..PutRequest::default() }),
        };
        Command { header, action }.encode()
    }

    fn proposal(&mut self) -> Proposal {
        match self.rng.weighted(&[6, 2, 1, 1]) {
            0 => Proposal::Command(self.command()),
            1 => Proposal::Command(self.garbage()),
            2 => Proposal::Conf(self.garbage()),
            _ => {
                let unknown = MemberId(self.rng.next());
                let change = ConfChangeKind::Promote(unknown);
                let id = RequestId { member: self.others[0], epoch: self.small(), counter: self.small() };
                let header = CommandHeader { id, ..CommandHeader::default() };
                Proposal::Conf(ConfCommand { header, change }.encode())
            }
        }
    }

    fn request(&mut self) -> PeerRequest {
        let lease = LeaseId(self.small() as i64);
        let identity = self.any_member();
        match self.rng.below(4) {
            0 => PeerRequest::ReadIndex,
            1 => PeerRequest::KeepAlive { id: lease, identity },
            2 => PeerRequest::TimeToLive { id: lease, keys: self.rng.chance(0.5), identity },
            _ => PeerRequest::Promote { id: *self.rng.pick(&self.others), identity },
        }
    }

    fn any_member(&mut self) -> Option<UserIdentity> {
        let auth_revision = self.rng.chance(0.5).then(|| self.number());
        let user = if self.rng.chance(0.5) { "root".to_owned() } else { String::new() };
        self.rng.chance(0.5).then_some(UserIdentity { user, auth_revision })
    }

    fn response(&mut self) -> PeerResponse {
        match self.rng.below(6) {
            0 => PeerResponse::NotLeader,
            1 => PeerResponse::Refused(*self.rng.pick(Status::ALL)),
            2 => PeerResponse::ReadIndex(LogIndex(self.number())),
            3 => PeerResponse::KeepAlive { ttl: self.number() as i64 },
            4 => PeerResponse::TimeToLive {
                ttl: self.number() as i64,
                granted_ttl: self.number() as i64,
                keys: vec![self.garbage(); self.rng.below(3) as usize],
            },
            _ => PeerResponse::Promoted { members: vec![Member::default(); self.rng.below(3) as usize] },
        }
    }

    fn transfer(&mut self) -> u64 {
        if self.rng.chance(0.7) { self.transfers } else { self.number() }
    }

    fn conf_state(&mut self) -> ConfState {
        let mut ids = self.others.clone();
        ids.push(self.identity.member_id);
        let voters = ids.iter().filter(|_| self.rng.chance(0.9)).map(|id| id.0).collect::<Vec<_>>();
        let mut learners = Vec::new();
        if self.rng.chance(0.2) {
            learners.push(if self.rng.chance(0.5) { ids[0].0 } else { self.number() });
        }
        ConfState::from((voters, learners))
    }

    /// Draws a snapshot chunk: the next one of a complete snapshot, a repeated one, or a changed one.
    fn chunk(&mut self, from: MemberId) -> SnapshotChunk {
        if self.chunks.is_empty() {
            (self.chunks, self.sender) = (self.create_chunks(from), from);
        }
        let mut chunk = match self.rng.weighted(&[20, 1]) {
            0 => self.chunks.remove(0),
            _ => self.rng.pick(&self.chunks).clone(),
        };
        match self.rng.weighted(&[100, 1, 1, 1, 1]) {
            0 => {}
            1 => chunk.number = self.number(),
            2 => chunk.transfer = self.number(),
            3 => chunk.bytes = self.garbage(),
            _ => chunk.index = LogIndex(self.number()),
        }
        chunk
    }

    /// Makes all chunks of a snapshot that is slightly ahead of the member's state. Its metadata may not match it.
    fn create_chunks(&mut self, from: MemberId) -> Vec<SnapshotChunk> {
        let mut state = State::new();
        state.applied = LogIndex(self.gauges.applied + self.rng.between(1, 20));
        state.applied_term = Term(self.gauges.term.max(1));
        for id in self.others.iter().chain([&self.identity.member_id]) {
            ConfCommand::bootstrap(Member { id: *id, ..Member::default() }).apply(&mut state.members);
        }
        state.kv.begin();
        state.kv.put(b"forged", &self.garbage(), LeaseId(0));
        state.kv.end();
        let mut encoder = StateEncoder::begin(&state, self.identity);
        self.transfers += self.rng.below(3);
        let transfer = self.transfers;
        let index = state.applied;
        let mut chunks = Vec::new();
        while !encoder.is_finished() {
            let (bytes, is_last) = match encoder.next_step(&state.kv, 60) {
                CheckpointStep::Begin { bytes, .. } | CheckpointStep::Piece { bytes } => (bytes, false),
                CheckpointStep::End { bytes } => (bytes, true),
                CheckpointStep::Abort => unreachable!("the encoder never aborts by itself"),
            };
            let mut announcement = self.raft(from);
            if self.rng.chance(0.8) {
                announcement.set_msg_type(MessageType::MsgSnapshot);
                let metadata = announcement.mut_snapshot().mut_metadata();
                (metadata.index, metadata.term) = (index.0, state.applied_term.0);
                *metadata.mut_conf_state() = self.conf_state();
            }
            let last = (is_last || self.rng.chance(0.02)).then(|| Box::new(announcement));
            chunks.push(SnapshotChunk { transfer, number: chunks.len() as u64, index, bytes, last });
        }
        chunks
    }
}

fn is_sent(kind: MessageType) -> bool {
    TYPES[..SENT_TYPES as usize].contains(&kind)
}

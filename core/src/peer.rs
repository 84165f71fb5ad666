//! The messages between members, with their encoding: those of Raft, and the core's own requests.
//!
//! Shape: format version, kind, then the fields of the kind. Raft's messages are encoded field by field, so that no
//! bytes from the network reach protobuf's parser (RUSTSEC-2024-0437). The connection verifies sender and receiver
//! (`Input::Peer`); `raft::check` validates the fields.
//!
//! Followers forward commands and send requests to the leader with these messages, never through raft-rs: if a read
//! context is sent twice, raft-rs 0.7.0 responds with a stale index (etcd #20418). A request contains the run of its
//! sender and a number that is unique in that run.

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Entry, EntryType, Message, MessageType, SnapshotMetadata};

use crate::base::{LeaseId, LogIndex, MemberId, WaiterId};
use crate::cluster_version::ClusterVersion;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::command::{decode_version, encode_version};
use crate::encoded::Encoded;
use crate::request::{Member, UserIdentity};
use crate::status::Status;

/// Version of this encoding.
const FORMAT: u8 = 1;

/// Bytes of a message besides its payload, and of an entry besides its data. The first includes the fields of a Raft
/// message.
const MESSAGE_BYTES: usize = 160;
const ENTRY_BYTES: usize = 24;

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum PeerMessage {
    /// A message of Raft.
    Raft(Box<Message>),
    /// Encoded commands for the leader's log. A member that is not the leader drops them, and the sender repeats them
    /// when it learns of another leader.
    Forward { commands: Vec<Proposal> },
    /// A request to another member. `epoch`: the run of the sender. `number`: unique in that run.
    Request { epoch: u64, number: u64, request: PeerRequest },
    /// The response to the `Request` with this number. A request without a response is repeated under a new number.
    Response { epoch: u64, number: u64, response: PeerResponse },
    /// A chunk of the state at `index`, for a member whose log ends before the first entry that the leader still has.
    SnapshotChunk(SnapshotChunk),
    /// Shows that the sender is connected. Followers send each other no other regular messages, and a member may only
    /// propose membership changes if enough others are connected to it.
    Ping,
    /// The newest state version that the sender supports.
    StateVersion { state_version: u32 },
    /// The release of the program that the sender runs.
    Release { version: ClusterVersion },
    /// The receiver of transfer `transfer` has all chunks before `next`.
    SnapshotAck { transfer: u64, next: u64 },
}

/// The recipient of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Caller {
    /// A client of this member.
    Local(WaiterId),
    /// A member that sent the request `number` in its run `epoch`.
    Peer { member: MemberId, epoch: u64, number: u64 },
    /// A client's login on this member, or the check of its token, which take several steps.
    Login { job: u64 },
    /// This member's own comparison of the members' data, number `round` in this run.
    Integrity { round: u64 },
}

/// An encoded entry for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// Any command except for a membership change.
    Command(Bytes),
    /// A membership change (`conf`), which Raft handles separately.
    Conf(Bytes),
}

impl Proposal {
    /// The contents of the entry.
    pub fn bytes(&self) -> &Bytes {
        match self {
            Proposal::Command(bytes) | Proposal::Conf(bytes) => bytes,
        }
    }
}

/// A request to another member: to the leader, except for the hashes. The receiver checks the permissions of
/// `identity`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum PeerRequest {
    /// The index that has to be applied before a linearizable read.
    ReadIndex,
    /// Renew a lease.
    KeepAlive { id: LeaseId, identity: Option<UserIdentity> },
    /// The remaining time of a lease, and its keys if `keys` is set.
    TimeToLive { id: LeaseId, keys: bool, identity: Option<UserIdentity> },
    /// Make a learner a voter.
    Promote { id: MemberId, identity: Option<UserIdentity> },
    /// The hash of the receiver's data at a revision.
    DataHash { revision: i64 },
    /// The hash that the receiver recorded when it compacted at a revision.
    CompactionHash { revision: i64 },
}

/// The response to a `PeerRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum PeerResponse {
    /// The receiver is not the leader, or has lost leadership meanwhile: repeat the request.
    NotLeader,
    /// The request has failed with this error.
    Refused(Status),
    /// The index that has to be applied before the read.
    ReadIndex(LogIndex),
    /// Seconds; 0 if there is no such lease.
    KeepAlive { ttl: i64 },
    /// Seconds; -1 if there is no such lease.
    TimeToLive { ttl: i64, granted_ttl: i64, keys: Vec<Bytes> },
    /// All members after the promotion.
    Promoted { members: Vec<Member> },
    /// The requested hash.
    DataHash(DataHash),
}

/// A hash of a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataHash {
    /// The hash itself.
    pub hash: u32,
    /// The hash covers all changes up to this revision,
    pub revision: i64,
    /// except for those that a compaction at this revision removes.
    pub compact_revision: i64,
    /// The member's current revision.
    pub newest: i64,
}

impl DataHash {
    /// Whether two members with equal data have equal hashes here.
    pub fn is_comparable(&self, other: &DataHash) -> bool {
        (self.revision, self.compact_revision) == (other.revision, other.compact_revision)
    }
}

/// A chunk of a snapshot. Numbered from 0; together, the chunks are a checkpoint file of the receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotChunk {
    /// Identifies the transfer, uniquely among those of all members to this receiver.
    pub transfer: u64,
    /// The position of the chunk in its transfer, from 0.
    pub number: u64,
    /// The last entry that the state contains.
    pub index: LogIndex,
    /// The next bytes of a checkpoint file.
    pub bytes: Bytes,
    /// Only in the last chunk: Raft's announcement of the snapshot.
    pub last: Option<Box<Message>>,
}

impl PeerMessage {
    /// Whether the message belongs on the separate stream for large transfers.
    pub fn is_bulk(&self) -> bool {
        matches!(self, PeerMessage::SnapshotChunk(_))
    }

    /// Approximate length of the encoded message, for limits of queues.
    pub fn size_hint(&self) -> usize {
        let payload = match self {
            PeerMessage::Raft(message) => {
                message.get_entries().iter().map(|entry| entry.data.len() + ENTRY_BYTES).sum()
            }
            PeerMessage::Forward { commands } => {
                commands.iter().map(|command| command.bytes().len() + ENTRY_BYTES).sum()
            }
            PeerMessage::Response { response: PeerResponse::TimeToLive { keys, .. }, .. } => {
                keys.iter().map(|key| key.len() + ENTRY_BYTES).sum()
            }
            PeerMessage::SnapshotChunk(chunk) => chunk.bytes.len(),
            _ => 0,
        };
        payload + MESSAGE_BYTES
    }

    /// The bytes that a transport sends, and that `decode` reads.
    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(self.size_hint());
        let mut e = Encoder(&mut buffer);
        e.u8(FORMAT);
        match self {
            PeerMessage::Raft(message) => encode_raft(e.u8(kind::RAFT), message),
            PeerMessage::Forward { commands } => {
                e.u8(kind::FORWARD).list_len(commands.len());
                for command in commands {
                    match command {
                        Proposal::Command(bytes) => e.u8(0).bytes(bytes),
                        Proposal::Conf(bytes) => e.u8(1).bytes(bytes),
                    };
                }
            }
            PeerMessage::Request { epoch, number, request } => {
                encode_request(e.u8(kind::REQUEST).u64(*epoch).u64(*number), request);
            }
            PeerMessage::Response { epoch, number, response } => {
                encode_response(e.u8(kind::RESPONSE).u64(*epoch).u64(*number), response);
            }
            PeerMessage::SnapshotChunk(chunk) => {
                e.u8(kind::SNAPSHOT_CHUNK).u64(chunk.transfer).u64(chunk.number).u64(chunk.index.0);
                e.bytes(&chunk.bytes).bool(chunk.last.is_some());
                if let Some(message) = &chunk.last {
                    encode_raft(&mut e, message);
                }
            }
            PeerMessage::Ping => {
                e.u8(kind::PING);
            }
            PeerMessage::StateVersion { state_version } => {
                e.u8(kind::STATE_VERSION).u32(*state_version);
            }
            PeerMessage::Release { version } => encode_version(e.u8(kind::RELEASE), *version),
            PeerMessage::SnapshotAck { transfer, next } => {
                e.u8(kind::SNAPSHOT_ACK).u64(*transfer).u64(*next);
            }
        }
        buffer.freeze()
    }

    /// Decodes a message. Payloads are slices of `bytes`. Errors: the bytes are invalid, or of another version.
    pub fn decode(bytes: Bytes) -> Result<PeerMessage, DecodeError> {
        let mut d = Decoder(bytes);
        if d.u8()? != FORMAT {
            return Err(DecodeError("unknown format of peer message"));
        }
        let message = match d.u8()? {
            kind::RAFT => PeerMessage::Raft(Box::new(decode_raft(&mut d)?)),
            kind::FORWARD => {
                let len = d.list_len()?;
                let commands = (0..len).map(|_| decode_proposal(&mut d)).collect::<Result<_, _>>()?;
                PeerMessage::Forward { commands }
            }
            kind::REQUEST => {
                let epoch = d.u64()?;
                let number = d.u64()?;
                PeerMessage::Request { epoch, number, request: decode_request(&mut d)? }
            }
            kind::RESPONSE => {
                let epoch = d.u64()?;
                let number = d.u64()?;
                PeerMessage::Response { epoch, number, response: decode_response(&mut d)? }
            }
            kind::SNAPSHOT_CHUNK => PeerMessage::SnapshotChunk(SnapshotChunk {
                transfer: d.u64()?,
                number: d.u64()?,
                index: LogIndex(d.u64()?),
                bytes: d.bytes()?,
                last: if d.bool()? { Some(Box::new(decode_raft(&mut d)?)) } else { None },
            }),
            kind::PING => PeerMessage::Ping,
            kind::STATE_VERSION => PeerMessage::StateVersion { state_version: d.u32()? },
            kind::RELEASE => PeerMessage::Release { version: decode_version(&mut d)? },
            kind::SNAPSHOT_ACK => PeerMessage::SnapshotAck { transfer: d.u64()?, next: d.u64()? },
            _ => return Err(DecodeError("unknown kind of peer message")),
        };
        d.finish()?;
        Ok(message)
    }
}

/// Numbers on the wire. They are never reused.
mod kind {
    pub const RAFT: u8 = 1;
    pub const FORWARD: u8 = 2;
    pub const REQUEST: u8 = 3;
    pub const RESPONSE: u8 = 4;
    pub const SNAPSHOT_CHUNK: u8 = 5;
    pub const SNAPSHOT_ACK: u8 = 6;
    pub const PING: u8 = 7;
    pub const STATE_VERSION: u8 = 8;
    pub const RELEASE: u8 = 9;
}

fn decode_proposal(d: &mut Decoder) -> Result<Proposal, DecodeError> {
    match d.u8()? {
        0 => Ok(Proposal::Command(d.bytes()?)),
        1 => Ok(Proposal::Conf(d.bytes()?)),
        _ => Err(DecodeError("unknown kind of proposal")),
    }
}

fn encode_request(e: &mut Encoder<'_>, request: &PeerRequest) {
    match request {
        PeerRequest::ReadIndex => {
            e.u8(0);
        }
        PeerRequest::KeepAlive { id, identity } => encode_identity(e.u8(1).i64(id.0), identity.as_ref()),
        PeerRequest::TimeToLive { id, keys, identity } => {
            encode_identity(e.u8(2).i64(id.0).bool(*keys), identity.as_ref());
        }
        PeerRequest::Promote { id, identity } => encode_identity(e.u8(3).u64(id.0), identity.as_ref()),
        PeerRequest::DataHash { revision } => {
            e.u8(4).i64(*revision);
        }
        PeerRequest::CompactionHash { revision } => {
            e.u8(5).i64(*revision);
        }
    }
}

fn encode_identity(e: &mut Encoder<'_>, identity: Option<&UserIdentity>) {
    e.bool(identity.is_some());
    if let Some(UserIdentity { user, auth_revision }) = identity {
        // 0 stands for `None`: auth revisions start at 1.
        e.str(user).u64(auth_revision.unwrap_or(0));
    }
}

fn decode_identity(d: &mut Decoder) -> Result<Option<UserIdentity>, DecodeError> {
    if !d.bool()? {
        return Ok(None);
    }
    let user = d.string()?;
    let auth_revision = d.u64()?;
    Ok(Some(UserIdentity { user, auth_revision: (auth_revision > 0).then_some(auth_revision) }))
}

fn decode_request(d: &mut Decoder) -> Result<PeerRequest, DecodeError> {
    Ok(match d.u8()? {
        0 => PeerRequest::ReadIndex,
        1 => PeerRequest::KeepAlive { id: LeaseId(d.i64()?), identity: decode_identity(d)? },
        2 => {
            let id = LeaseId(d.i64()?);
            let keys = d.bool()?;
            PeerRequest::TimeToLive { id, keys, identity: decode_identity(d)? }
        }
        3 => PeerRequest::Promote { id: MemberId(d.u64()?), identity: decode_identity(d)? },
        4 => PeerRequest::DataHash { revision: d.i64()? },
        5 => PeerRequest::CompactionHash { revision: d.i64()? },
        _ => return Err(DecodeError("unknown request")),
    })
}

fn encode_response(e: &mut Encoder<'_>, response: &PeerResponse) {
    match response {
        PeerResponse::NotLeader => {
            e.u8(0);
        }
        // Encoded as text, which is the same in every release.
        PeerResponse::Refused(status) => {
            e.u8(1).str(status.text());
        }
        PeerResponse::ReadIndex(index) => {
            e.u8(2).u64(index.0);
        }
        PeerResponse::KeepAlive { ttl } => {
            e.u8(3).i64(*ttl);
        }
        PeerResponse::TimeToLive { ttl, granted_ttl, keys } => {
            e.u8(4).i64(*ttl).i64(*granted_ttl).list_len(keys.len());
            for key in keys {
                e.bytes(key);
            }
        }
        PeerResponse::Promoted { members } => {
            e.u8(5).list_len(members.len());
            for member in members {
                encode_member(e, member);
            }
        }
        PeerResponse::DataHash(DataHash { hash, revision, compact_revision, newest }) => {
            e.u8(6).u32(*hash).i64(*revision).i64(*compact_revision).i64(*newest);
        }
    }
}

fn decode_response(d: &mut Decoder) -> Result<PeerResponse, DecodeError> {
    Ok(match d.u8()? {
        0 => PeerResponse::NotLeader,
        1 => {
            let text = d.string()?;
            let status = Status::ALL.iter().find(|status| status.text() == text);
            PeerResponse::Refused(*status.ok_or(DecodeError("an unknown error text"))?)
        }
        2 => PeerResponse::ReadIndex(LogIndex(d.u64()?)),
        3 => PeerResponse::KeepAlive { ttl: d.i64()? },
        4 => {
            let ttl = d.i64()?;
            let granted_ttl = d.i64()?;
            let len = d.list_len()?;
            let keys = (0..len).map(|_| d.bytes()).collect::<Result<_, _>>()?;
            PeerResponse::TimeToLive { ttl, granted_ttl, keys }
        }
        5 => {
            let len = d.list_len()?;
            let members = (0..len).map(|_| decode_member(d)).collect::<Result<_, _>>()?;
            PeerResponse::Promoted { members }
        }
        6 => PeerResponse::DataHash(DataHash {
            hash: d.u32()?,
            revision: d.i64()?,
            compact_revision: d.i64()?,
            newest: d.i64()?,
        }),
        _ => return Err(DecodeError("unknown response")),
    })
}

/// Encodes a member, also for checkpoints.
pub fn encode_member(e: &mut Encoder<'_>, member: &Member) {
    e.u64(member.id.0).str(&member.name).strs(&member.peer_urls).strs(&member.client_urls);
    e.bool(member.is_learner);
}

/// Decodes what `encode_member` wrote.
pub fn decode_member(d: &mut Decoder) -> Result<Member, DecodeError> {
    Ok(Member {
        id: MemberId(d.u64()?),
        name: d.string()?,
        peer_urls: d.strings()?,
        client_urls: d.strings()?,
        is_learner: d.bool()?,
    })
}

/// The types of Raft messages that members exchange, with their numbers on the wire. The others are local, or replaced
/// by messages of the core (proposals, read rounds).
const RAFT_TYPES: [(u8, MessageType); 10] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgRequestPreVote),
    (6, MessageType::MsgRequestPreVoteResponse),
    (7, MessageType::MsgHeartbeat),
    (8, MessageType::MsgHeartbeatResponse),
    (9, MessageType::MsgSnapshot),
    (10, MessageType::MsgTimeoutNow),
];

fn encode_raft(e: &mut Encoder<'_>, m: &Message) {
    let number = RAFT_TYPES.iter().find(|(_, kind)| *kind == m.get_msg_type());
    e.u8(number.expect("members send no other types").0);
    e.u64(m.to).u64(m.from).u64(m.term).u64(m.log_term).u64(m.index).u64(m.commit).u64(m.commit_term);
    e.u64(m.request_snapshot).u64(m.reject_hint).bool(m.reject).i64(m.priority).bytes(&m.context);
    e.list_len(m.get_entries().len());
    for entry in m.get_entries() {
        e.u8(u8::from(entry.get_entry_type() != EntryType::EntryNormal));
        e.u64(entry.index).u64(entry.term).bytes(&entry.data);
    }
    let metadata = m.get_snapshot().get_metadata();
    e.u64(metadata.index).u64(metadata.term);
    for ids in [&metadata.get_conf_state().voters, &metadata.get_conf_state().learners] {
        e.list_len(ids.len());
        for id in ids {
            e.u64(*id);
        }
    }
}

fn decode_raft(d: &mut Decoder) -> Result<Message, DecodeError> {
    let number = d.u8()?;
    let found = RAFT_TYPES.iter().find(|(other, _)| *other == number);
    let mut m = Message::default();
    m.set_msg_type(found.ok_or(DecodeError("unknown type of raft message"))?.1);
    (m.to, m.from, m.term) = (d.u64()?, d.u64()?, d.u64()?);
    (m.log_term, m.index, m.commit, m.commit_term) = (d.u64()?, d.u64()?, d.u64()?, d.u64()?);
    (m.request_snapshot, m.reject_hint, m.reject) = (d.u64()?, d.u64()?, d.bool()?);
    (m.priority, m.context) = (d.i64()?, d.bytes()?);
    let mut entries = Vec::new();
    for _ in 0..d.list_len()? {
        let entry_type = if d.bool()? { EntryType::EntryConfChange } else { EntryType::EntryNormal };
        let index = d.u64()?;
        let term = d.u64()?;
        let data = d.bytes()?;
        entries.push(Entry { entry_type, index, term, data, ..Entry::default() });
    }
    m.set_entries(entries.into());
    let mut metadata = SnapshotMetadata { index: d.u64()?, term: d.u64()?, ..SnapshotMetadata::default() };
    let mut ids = || (0..d.list_len()?).map(|_| d.u64()).collect::<Result<Vec<u64>, DecodeError>>();
    metadata.mut_conf_state().voters = ids()?;
    metadata.mut_conf_state().learners = ids()?;
    if metadata.index > 0 {
        m.mut_snapshot().set_metadata(metadata);
    }
    Ok(m)
}

impl Encoded for PeerMessage {
    fn to_bytes(&self) -> Bytes {
        self.encode()
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        PeerMessage::decode(bytes)
    }
}

#[cfg(test)]
mod tests;

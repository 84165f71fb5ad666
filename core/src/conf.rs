//! Membership changes: their encoding in the log, and their effect when applied.
//!
//! Shape: format version, kind, header, then the fields of the kind. The first entries of early clusters have format 1:
//! id, peer URLs, and whether the member is a learner. `decode` still reads it. raft-rs never reads these bytes
//! (`Consensus::propose_conf`).
//!
//! Source: etcd 3.7.4 `server/etcdserver/api/membership/cluster.go` (ValidateConfigurationChange),
//! `server/etcdserver/server.go` (applyConfChange).

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};

use crate::base::MemberId;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::command::{CommandHeader, RequestId, decode_header, encode_header};
pub use crate::members::ConfChangeKind;
use crate::members::{Member, Members};
use crate::request::{Header, Response};
use crate::stamp::Envelope;
use crate::status::Status;

/// Version of this encoding. A member that reads a higher one stops.
const FORMAT: u8 = 2;

/// The older encoding: an added member, without a header.
const FORMAT_WITHOUT_HEADER: u8 = 1;

/// A log entry that changes the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfCommand {
    /// Request id and user. Default in the first entries of a new cluster, which no member proposed.
    pub header: CommandHeader,
    pub change: ConfChangeKind,
}

/// Numbers on disk. They are never reused.
mod kind {
    pub const ADD: u8 = 1;
    pub const REMOVE: u8 = 2;
    pub const UPDATE_PEER_URLS: u8 = 3;
    pub const PROMOTE: u8 = 4;
}

/// Raft's configuration for these members.
pub fn conf_state(members: &Members) -> ConfState {
    let ids = |learners| members.iter().filter(move |m| m.is_learner == learners).map(|m| m.id.0);
    ConfState::from((ids(false).collect::<Vec<_>>(), ids(true).collect::<Vec<_>>()))
}

impl ConfCommand {
    /// One of the first entries in the log of a new cluster. No member proposed it, and no caller waits for it.
    pub fn bootstrap(member: Member) -> ConfCommand {
        let change = ConfChangeKind::Add { member, learners_max: u32::MAX };
        ConfCommand { header: CommandHeader::default(), change }
    }

    /// Whether this is one of the first entries of a cluster, which have no request id.
    pub fn is_bootstrap(&self) -> bool {
        self.header.id == RequestId::default()
    }

    /// The member that becomes a voter, unless the change is refused.
    pub(crate) fn new_voter(&self) -> Option<MemberId> {
        match &self.change {
            ConfChangeKind::Add { member, .. } => (!member.is_learner).then_some(member.id),
            ConfChangeKind::Promote(id) => Some(*id),
            ConfChangeKind::Remove(_) | ConfChangeKind::UpdatePeerUrls { .. } => None,
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(128);
        let mut e = Encoder(&mut buffer);
        e.u8(FORMAT).u8(self.change.kind());
        encode_header(&mut e, &self.header);
        match &self.change {
            ConfChangeKind::Add { member, learners_max } => {
                e.u64(member.id.0).strs(&member.peer_urls).bool(member.is_learner).u32(*learners_max);
            }
            ConfChangeKind::Remove(id) | ConfChangeKind::Promote(id) => {
                e.u64(id.0);
            }
            ConfChangeKind::UpdatePeerUrls { id, peer_urls } => {
                e.u64(id.0).strs(peer_urls);
            }
        }
        buffer.freeze()
    }

    /// Decodes both formats. An unknown format or kind is an error, since entries are never skipped.
    pub fn decode(bytes: Bytes) -> Result<ConfCommand, DecodeError> {
        let mut d = Decoder(Envelope::content(bytes)?);
        match d.u8()? {
            FORMAT_WITHOUT_HEADER => return decode_without_header(d),
            FORMAT => {}
            _ => return Err(DecodeError("unknown format of membership change")),
        }
        let kind = d.u8()?;
        let header = decode_header(&mut d)?;
        let id = MemberId(d.u64()?);
        let change = match kind {
            kind::ADD => {
                let peer_urls = d.strings()?;
                let is_learner = d.bool()?;
                let member = Member { id, peer_urls, is_learner, ..Member::default() };
                ConfChangeKind::Add { member, learners_max: d.u32()? }
            }
            kind::REMOVE => ConfChangeKind::Remove(id),
            kind::UPDATE_PEER_URLS => ConfChangeKind::UpdatePeerUrls { id, peer_urls: d.strings()? },
            kind::PROMOTE => ConfChangeKind::Promote(id),
            _ => return Err(DecodeError("unknown kind of membership change")),
        };
        d.finish()?;
        Ok(ConfCommand { header, change })
    }

    /// Checks the change against the members at this point of the log, in the order of etcd's checks. A refused change
    /// has no effect, neither on the members nor on Raft. Errors: sent to the client.
    pub fn check(&self, members: &Members) -> Result<(), Status> {
        let id = self.change.member_id();
        if members.is_removed(id) {
            return Err(Status::MemberNotFound);
        }
        let existing = members.get(id);
        match &self.change {
            ConfChangeKind::Promote(_) => match existing {
                None => Err(Status::MemberNotFound),
                Some(member) if !member.is_learner => Err(Status::MemberNotLearner),
                Some(_) => Ok(()),
            },
            ConfChangeKind::Add { .. } if existing.is_some() => Err(Status::MemberExist),
            ConfChangeKind::Add { member, learners_max } => {
                check_urls_are_free(members, id, &member.peer_urls)?;
                let learners = members.iter().filter(|other| other.is_learner).count();
                if member.is_learner && learners >= *learners_max as usize {
                    Err(Status::TooManyLearners)
                } else {
                    Ok(())
                }
            }
            ConfChangeKind::Remove(_) => {
                let removed = existing.ok_or(Status::MemberNotFound)?;
                let has_other_voter = members.iter().any(|other| !other.is_learner && other.id != id);
                // With the strict check off, etcd accepts this, and all its members crash.
                if removed.is_learner || has_other_voter {
                    Ok(())
                } else {
                    Err(Status::MemberNotEnoughStarted)
                }
            }
            ConfChangeKind::UpdatePeerUrls { .. } if existing.is_none() => Err(Status::MemberNotFound),
            ConfChangeKind::UpdatePeerUrls { peer_urls, .. } => check_urls_are_free(members, id, peer_urls),
        }
    }

    /// Applies a change that `check` has accepted.
    pub fn apply(&self, members: &mut Members) {
        assert_eq!(self.check(members), Ok(()), "the change has passed `check`");
        match &self.change {
            ConfChangeKind::Add { member, .. } => members.insert(member.clone()),
            ConfChangeKind::Remove(id) => members.remove(*id),
            ConfChangeKind::UpdatePeerUrls { id, peer_urls } => {
                members.set_peer_urls(*id, peer_urls.clone());
            }
            ConfChangeKind::Promote(id) => members.promote(*id),
        }
    }

    /// The response for the client after the change. The header is filled in later.
    pub fn response(&self, members: &Members) -> Response {
        let header = Header::default();
        let members = members.iter().cloned().collect();
        match &self.change {
            ConfChangeKind::Add { member, .. } => {
                Response::MemberAdd { header, member: Box::new(member.clone()), members }
            }
            ConfChangeKind::Remove(_) => Response::MemberRemove { header, members },
            ConfChangeKind::UpdatePeerUrls { .. } => Response::MemberUpdate { header, members },
            ConfChangeKind::Promote(_) => Response::MemberPromote { header, members },
        }
    }

    /// The change for raft-rs. New URLs do not concern Raft: they become a change of node 0, which raft-rs ignores
    /// (raft-rs 0.7.0 `confchange/changer.rs`).
    pub fn to_raft(&self) -> ConfChange {
        let (node_id, change_type) = match &self.change {
            ConfChangeKind::Add { member, .. } if member.is_learner => {
                (member.id.0, ConfChangeType::AddLearnerNode)
            }
            ConfChangeKind::Add { member, .. } => (member.id.0, ConfChangeType::AddNode),
            ConfChangeKind::Remove(id) => (id.0, ConfChangeType::RemoveNode),
            ConfChangeKind::UpdatePeerUrls { .. } => (0, ConfChangeType::AddNode),
            ConfChangeKind::Promote(id) => (id.0, ConfChangeType::AddNode),
        };
        ConfChange { node_id, change_type, ..ConfChange::default() }
    }
}

impl ConfChangeKind {
    fn kind(&self) -> u8 {
        match self {
            ConfChangeKind::Add { .. } => kind::ADD,
            ConfChangeKind::Remove(_) => kind::REMOVE,
            ConfChangeKind::UpdatePeerUrls { .. } => kind::UPDATE_PEER_URLS,
            ConfChangeKind::Promote(_) => kind::PROMOTE,
        }
    }
}

/// Refuses URLs that another member than `id` uses.
fn check_urls_are_free(members: &Members, id: MemberId, peer_urls: &[String]) -> Result<(), Status> {
    let mut used_urls = members.iter().filter(|other| other.id != id).flat_map(|other| &other.peer_urls);
    if used_urls.any(|url| peer_urls.contains(url)) { Err(Status::PeerUrlExist) } else { Ok(()) }
}

fn decode_without_header(mut d: Decoder) -> Result<ConfCommand, DecodeError> {
    let id = MemberId(d.u64()?);
    let mut context = Decoder(d.bytes()?);
    d.finish()?;
    let peer_urls = context.strings()?;
    let is_learner = context.bool()?;
    context.finish()?;
    Ok(ConfCommand::bootstrap(Member { id, peer_urls, is_learner, ..Member::default() }))
}

#[cfg(test)]
mod tests;

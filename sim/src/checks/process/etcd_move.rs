//! A member that differs from etcd reports that, and spreads its state neither to clients nor to other members.

use holdfast_core::boundary::{Effect, EtcdDifference};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{Concern, Response};
use raft::eraftpb::MessageType::{MsgRequestPreVote, MsgRequestVote};

use super::{Verdict, require};
use crate::checks::cluster::Turn;

pub(super) fn check(turn: &Turn<'_>, difference: Option<EtcdDifference>) -> Verdict {
    let Some(difference) = difference else { return Ok(()) };

    for effect in turn.effects {
        match effect {
            Effect::Send { message: PeerMessage::Raft(message), .. } => {
                let campaigns = matches!(message.get_msg_type(), MsgRequestPreVote | MsgRequestVote);
                require!(
                    "takeover",
                    "differing-member-does-not-campaign",
                    !campaigns,
                    "requests votes although it differs from etcd: {difference:?}"
                );
            }
            Effect::Reply { result: Ok(Response::Status(status)), .. } => {
                let errors = &status.errors;
                let is_reported = errors.iter().any(|error| matches!(error, Concern::DiffersFromEtcd(_)));
                require!(
                    "report",
                    "status-names-difference",
                    is_reported,
                    "differs from etcd, but reports only {errors:?}"
                );
            }
            Effect::Reply {
                result: Ok(Response::Range(_) | Response::Put(_) | Response::Txn(_)), ..
            } => {
                require!(
                    "takeover",
                    "differing-data-is-not-served",
                    difference != EtcdDifference::Data,
                    "serves data that differs from etcd's"
                );
            }
            _ => {}
        }
    }
    Ok(())
}

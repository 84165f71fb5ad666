//! During a move from etcd, a leader takes over without waiting for a client. A member that differs from etcd says so,
//! and spreads its state neither to clients nor to other members.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, EtcdDifference};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Response;
use raft::eraftpb::MessageType;

use super::{After, Monitor, Verdict, require};
use crate::plan::SECOND;

/// The pause before a leader proposes the takeover again.
const RETRY_NS: u64 = SECOND;

#[derive(Debug, Default)]
pub struct EtcdMove {
    /// Since when this member has been a leader that has nothing to apply, and has not taken over.
    idle_since: Option<Instant>,
}

impl Monitor for EtcdMove {
    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let Some(difference) = after.etcd_difference else { return Ok(()) };
        match effect {
            Effect::Send { message: PeerMessage::Raft(message), .. } => {
                let campaigns = matches!(
                    message.get_msg_type(),
                    MessageType::MsgRequestPreVote | MessageType::MsgRequestVote
                );
                require!("takeover", !campaigns, "requests votes although it differs from etcd");
            }
            Effect::Reply { result: Ok(Response::Status(status)), .. } => {
                let is_reported =
                    status.errors.iter().any(|error| error.contains("differs from that of etcd"));
                require!("report", is_reported, "does not report that it differs from etcd");
            }
            Effect::Reply {
                result: Ok(Response::Range(_) | Response::Put(_) | Response::Txn(_)), ..
            } => {
                require!(
                    "takeover",
                    difference != EtcdDifference::Data,
                    "serves data that differs from etcd's"
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let must_take_over = turn.node.state().follows_etcd() && after.has_led() && !after.plan.runs_etcd;
        let is_idle =
            must_take_over && !after.may_have_dropped() && turn.gauges.applied == turn.gauges.last_index;
        self.idle_since = is_idle.then(|| self.idle_since.unwrap_or(turn.now));
        require!(
            "takeover",
            self.idle_since.is_none_or(|since| turn.now.since_ns(since) < RETRY_NS),
            "leads, but does not take over"
        );
        Ok(())
    }
}

//! Bounds the outage after a leader has ended: a voter that has the evidence asks for pre-votes when the voters before
//! it have had their turns, unless one of them has asked.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, FurtherOutput, Input};
use holdfast_core::peer::PeerMessage;
use raft::eraftpb::MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse};

use super::{After, Before, Monitor, Verdict, require};
use crate::plan::MS;

/// A turn takes this long, and two round trips.
const TURN_NS_MIN: u64 = 10 * MS;

#[derive(Debug, Default)]
pub struct Vacancies {
    pub due: Option<Instant>,
    /// Whether this turn has a message that moves the turn of the member, or ends it.
    has_news: bool,
}

fn is_news(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => {
            matches!(message.get_msg_type(), MsgRequestPreVote | MsgRequestPreVoteResponse)
        }
        PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck { .. } => true,
        _ => false,
    }
}

impl Monitor for Vacancies {
    fn on_input(&mut self, _: &Before<'_>, input: &Input) {
        self.has_news |= matches!(input, Input::Peer { message, .. } if is_news(message));
    }

    fn on_effect(&mut self, _: &After<'_>, effect: &Effect) -> Verdict {
        self.has_news |= matches!(effect, Effect::Send { message, .. } if is_news(message));
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let is_evidence =
            |output| matches!(output, &FurtherOutput::LeaderEnded(_) | &FurtherOutput::LeaderDisconnected(_));
        if turn.outputs.iter().any(is_evidence) {
            let plan = &after.env.plan;
            let turn_ns = (TURN_NS_MIN + 4 * plan.network.base_ns.1).min(2 * plan.settings.heartbeat_ns);
            let other_count = turn.node.state().members.voters().count() as u64 - 1;
            let wait_ns = other_count * turn_ns;

            // After an election timeout, random timeouts take over.
            self.due = (wait_ns < after.election_ns / 2).then(|| turn.now.plus_ns(wait_ns));
        }

        let has_news = std::mem::take(&mut self.has_news);
        let Some(due) = self.due.take() else { return Ok(()) };
        let is_over = has_news || turn.gauges.has_leader || turn.gauges.term != after.before.term;
        let must_wait = after.before.applied < turn.gauges.committed
            || turn.node.queues().messages > 0
            || turn.node.state().follows_etcd();
        if is_over || must_wait {
            return Ok(());
        }

        let wakes_in_time = turn.now < due && after.wake_at.is_some_and(|at| at <= due);
        require!("no_progress", wakes_in_time, "misses its turn to replace a leader that has ended");
        self.due = Some(due);
        Ok(())
    }
}

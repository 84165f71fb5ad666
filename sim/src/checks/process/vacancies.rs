//! Bounds the outage after a leader has ended, fallen silent, restarted or been deposed. A voter that knows of it asks
//! for pre-votes when the voters before it have had their turns. After each candidate that has not won, it does so
//! again, until random timeouts take over.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, FurtherOutput, Input};
use holdfast_core::peer::PeerMessage;
use raft::StateRole;
use raft::eraftpb::MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse};

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::Turn;
use crate::plan::MS;

/// A voter's turn takes this long, and two round trips.
const TURN_NS_MIN: u64 = 10 * MS;

#[derive(Debug, Default)]
pub struct Vacancies {
    pub vacancy: Option<Vacancy>,
    start: Start,
    news: News,
    /// Whether messages of earlier turns may leave in this one.
    had_held_messages: bool,
    /// The last term in which another candidate has asked this member.
    asked_term: u64,
    /// Whether it has campaigned in the last turn as the first in the order of the voters.
    pub is_first_candidate: bool,
}

#[derive(Debug)]
pub struct Vacancy {
    /// When this member asks for pre-votes at the latest.
    due: Instant,
    ticks: u32,
    /// After its own request, the member begins to wait only in its next turn.
    has_just_asked: bool,
}

/// What has happened in the current turn.
#[derive(Debug, Default)]
struct News {
    /// A message about a pre-vote, which may move the turn of this member.
    has_pre_vote: bool,
    has_asked: bool,
    has_granted: bool,
    /// A member that receives a snapshot does not campaign.
    has_snapshot: bool,
    later_term_count: u32,
}

/// A member that has voted for itself may have led until its restart, and then has to tell its followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Start {
    #[default]
    Replaying,
    /// It notices that in its next turn.
    Replayed,
    Over,
}

impl News {
    fn note(&mut self, message: &PeerMessage) {
        match message {
            PeerMessage::Raft(message) => {
                self.has_pre_vote |=
                    matches!(message.get_msg_type(), MsgRequestPreVote | MsgRequestPreVoteResponse);
            }
            PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck { .. } => self.has_snapshot = true,
            _ => {}
        }
    }
}

impl Vacancies {
    /// Whether this is the turn in which a former leader has to take notice of its own restart.
    fn ends_restart(&mut self, after: &After<'_>, news: &News) -> bool {
        let Turn { node, gauges, .. } = after.turn;
        if self.start == Start::Over {
            return false;
        }

        let may_have_led = node.election_status().vote == Some(node.id()) && gauges.term == after.before.term;
        let is_moot = news.has_pre_vote || gauges.has_leader || !may_have_led;
        let was_replayed = self.start == Start::Replayed;
        if is_moot || was_replayed {
            self.start = Start::Over;
        } else if after.is_booted && gauges.applied == gauges.committed {
            self.start = Start::Replayed;
        }
        was_replayed && !is_moot
    }

    /// Opens a vacancy if this turn gives a reason. Returns whether it has.
    fn open(&mut self, after: &After<'_>, news: &News) -> bool {
        let Turn { node, gauges, has_tick, now, outputs, .. } = *after.turn;
        let has_restarted = self.ends_restart(after, news);
        if gauges.has_leader {
            return false;
        }

        let has_evidence = outputs
            .iter()
            .any(|it| matches!(it, FurtherOutput::LeaderEnded(_) | FurtherOutput::LeaderDisconnected(_)));
        let has_same_term = gauges.term == after.before.term;
        let has_given_up = has_tick && after.before.has_leader && !after.before.is_leader && has_same_term;
        let is_deposed = after.before.is_leader
            && !has_same_term
            && news.later_term_count == 1
            && node.election_status().vote.is_none();

        let has_reason = has_restarted || has_given_up || is_deposed;
        if !((has_evidence && has_same_term) || (has_reason && may_campaign_in_order(after))) {
            return false;
        }
        // After a restart, the member may have opened it one turn earlier.
        self.vacancy =
            Some(Vacancy { due: now.plus_ns(wait_ns(after, is_deposed)), ticks: 1, has_just_asked: false });
        true
    }
}

/// The longest wait for a turn. `after_candidate`: one has a heartbeat interval to win first.
fn wait_ns(after: &After<'_>, after_candidate: bool) -> u64 {
    let heartbeat_ns = after.env.plan.settings.heartbeat_ns;
    let turn_ns = (TURN_NS_MIN + 4 * after.env.plan.network.base_ns.1).min(2 * heartbeat_ns);
    let voter_count = after.turn.node.state().members.voters().count() as u64;

    if after_candidate { heartbeat_ns + voter_count * turn_ns } else { (voter_count - 1) * turn_ns }
}

fn may_campaign_in_order(after: &After<'_>) -> bool {
    let Turn { node, member, .. } = after.turn;
    let plan = &after.env.plan;
    let is_voter =
        node.configuration().is_some_and(|(voters, _)| voters.len() > 1 && voters.contains(&node.id()));

    is_voter
        && plan.orders_elections(*member)
        && !plan.settings.begins_with_etcd
        && !after.has_doubted
        && !after.has_changed_members(after.before.applied)
}

impl Monitor for Vacancies {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let Input::Peer { message, .. } = input else { return };
        self.news.note(message);

        if let PeerMessage::Raft(message) = message {
            self.news.later_term_count += u32::from(message.term > before.gauges.term);
            if message.get_msg_type() == MsgRequestPreVote {
                self.asked_term = self.asked_term.max(message.term);
            }
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let Effect::Send { message, .. } = effect else { return Ok(()) };
        self.news.note(message);

        if let PeerMessage::Raft(message) = message
            && message.term == after.turn.gauges.term + 1
        {
            self.news.has_asked |= message.get_msg_type() == MsgRequestPreVote;
            self.news.has_granted |= message.get_msg_type() == MsgRequestPreVoteResponse && !message.reject;
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let news = std::mem::take(&mut self.news);
        let has_held_messages = turn.node.queues().messages > 0;
        let may_send_old = std::mem::replace(&mut self.had_held_messages, has_held_messages);

        self.vacancy.take_if(|_| turn.gauges.has_leader || turn.gauges.term != after.before.term);
        let is_new = self.open(after, &news);
        let is_unprompted = after.before.has_leader && self.asked_term <= turn.gauges.term;
        self.is_first_candidate = is_new && is_unprompted && news.has_asked && !may_send_old;

        let Some(mut vacancy) = self.vacancy.take() else { return Ok(()) };
        vacancy.ticks += u32::from(turn.has_tick);
        let must_wait = after.before.applied < turn.gauges.committed
            || has_held_messages
            || news.has_snapshot
            || turn.node.state().follows_etcd();
        if must_wait || vacancy.ticks >= after.election_ticks {
            return Ok(());
        }

        if news.has_granted && !news.has_asked && !may_send_old {
            let is_rival = turn.node.election_status().role == StateRole::PreCandidate;
            require!("election", !is_rival, "stays a candidate although it supports another one");
        }
        if std::mem::replace(&mut vacancy.has_just_asked, news.has_asked) || news.has_pre_vote {
            vacancy.due = turn.now.plus_ns(wait_ns(after, true));
        }

        let wakes_in_time = turn.now < vacancy.due && after.wake_at.is_some_and(|at| at <= vacancy.due);
        require!("no_progress", wakes_in_time, "misses its turn to replace a leader that has ended");
        self.vacancy = Some(vacancy);
        Ok(())
    }
}

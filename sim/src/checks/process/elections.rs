//! A leader that a majority hears is not replaced, and one that hears no majority steps down.
//!
//! An election needs the pre-votes of a majority. So it is enough that a follower which hears its leader neither asks
//! for a pre-vote nor grants one. Source: Raft thesis §6.2 and §9.6, guarantees.md (Assumptions).

use std::collections::BTreeMap;

use holdfast_core::base::{MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Request;
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::{MsgHeartbeat, MsgRequestPreVote, MsgRequestPreVoteResponse, MsgTimeoutNow};

use super::{After, Before, Verdict, require};

#[derive(Debug, Default)]
pub struct Elections {
    pub follower: Follower,
    leader: Leader,
}

#[derive(Debug, Default)]
pub struct Follower {
    /// The member that it followed after the last turn.
    leader: Option<MemberId>,
    ticks_without_heartbeat: u32,
    /// The members of whose end the next turn has evidence.
    pub ended: Vec<MemberId>,
    /// Whether something else in this turn allows it to give up its leader.
    pub may_give_up: bool,
    /// Whether messages of a time without a leader may still wait for the disk.
    has_earlier_messages: bool,
}

#[derive(Debug, Default)]
struct Leader {
    /// The ticks since it was elected or the members changed, and the tick of each member's last message.
    ticks: u64,
    heard_at: BTreeMap<MemberId, u64>,
    /// The open requests for a transfer of its leadership.
    transfers: Vec<WaiterId>,
    /// The ticks until the last transfer has surely ended. `None`: the process has never had a reason for one.
    transfer_ticks: Option<u32>,
}

impl Elections {
    pub(super) fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        self.follower.on_input(before, input);
        self.leader.on_input(input);
    }

    pub(super) fn check(&mut self, after: &After<'_>) -> Verdict {
        self.follower.check(after)?;
        self.leader.check_transfers(after)?;
        self.leader.check_quorum(after)
    }
}

impl Follower {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        match input {
            Input::Tick => self.ticks_without_heartbeat += 1,
            Input::Peer { from, message: PeerMessage::Raft(message) } if self.leader == Some(*from) => {
                let kind = message.get_msg_type();
                self.may_give_up |= kind == MsgRequestPreVote && message.term > before.gauges.term;

                let is_valid = message.to == before.node.id().0 && before.env.plan.network.hostile == 0.0;
                if kind == MsgHeartbeat && message.term == before.gauges.term && is_valid {
                    self.ticks_without_heartbeat = 0;
                }
            }
            _ => {}
        }
        self.may_give_up |= self.ticks_without_heartbeat >= before.election_ticks;
    }

    fn check(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let node = turn.node;
        let has_same_term = after.before.term == turn.gauges.term;
        let is_present = |leader| !self.ended.contains(&leader) && !node.state().members.is_removed(leader);
        let is_bound = self.leader.is_some_and(is_present)
            && !self.may_give_up
            && has_same_term
            && !after.has_changed_members();
        let ticks = self.ticks_without_heartbeat;
        let ticks_min = after.election_ticks;

        let supports_election = |message: &Message| {
            matches!(message.get_msg_type(), MsgRequestPreVote | MsgRequestPreVoteResponse)
                && !message.reject
                && message.term > turn.gauges.term
        };
        require!(
            "election",
            "follower-supports-no-election",
            !is_bound || self.has_earlier_messages || !sent_messages(after).any(supports_election),
            "supports an election {ticks} ticks after a heartbeat; its election timeout is {ticks_min}"
        );

        let leader = node.election_status().leader.filter(|leader| *leader != node.id());
        require!(
            "election",
            "follower-keeps-leader",
            !is_bound || leader == self.leader,
            "gives up its leader {ticks} ticks after a heartbeat; its election timeout is {ticks_min}"
        );

        if leader != self.leader || !has_same_term {
            self.ticks_without_heartbeat = u32::from(turn.has_tick);
        }
        self.has_earlier_messages = (self.has_earlier_messages || !is_bound) && node.queues().messages > 0;
        self.leader = leader;
        self.may_give_up = false;
        self.ended.clear();
        Ok(())
    }
}

impl Leader {
    fn on_input(&mut self, input: &Input) {
        match input {
            Input::Peer { from, message: PeerMessage::Raft(_) } => {
                self.heard_at.insert(*from, self.ticks);
            }
            Input::Client { waiter, request: Request::MoveLeader { .. } | Request::HandOver, .. } => {
                self.transfers.push(*waiter)
            }
            Input::Tick => self.transfer_ticks = self.transfer_ticks.map(|ticks| ticks.saturating_sub(1)),
            _ => {}
        }
    }

    /// A transfer needs a request or a bad disk, and ends after an election timeout. Source: Raft thesis §3.10.
    fn check_transfers(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let is_slow = turn.notes().any(|note| matches!(note, Note::SlowDisk { .. }));
        if after.is_stalled || is_slow || !self.transfers.is_empty() {
            self.transfer_ticks = Some(after.election_ticks + 1);
        }

        let has_ended = |waiter: &WaiterId| {
            turn.effects
                .iter()
                .any(|effect| matches!(effect, Effect::Reply { waiter: to, .. } if to == waiter))
        };
        self.transfers.retain(|waiter| !has_ended(waiter));

        let hands_over = || sent_messages(after).any(|message| message.get_msg_type() == MsgTimeoutNow);
        require!(
            "election",
            "handover-has-cause",
            self.transfer_ticks.is_some() || !hands_over(),
            "hands over without a request or a bad disk"
        );
        Ok(())
    }

    /// A leader counts its followers once in each election timeout. A transfer restarts that timer.
    fn check_quorum(&mut self, after: &After<'_>) -> Verdict {
        if !after.has_led() || self.transfer_ticks > Some(0) || after.has_changed_members() {
            self.ticks = 0;
            self.heard_at.clear();
        } else if after.turn.has_tick {
            self.ticks += 1;

            let node = after.turn.node;
            let ticks_max = 2 * u64::from(after.election_ticks);
            let is_heard =
                |id| id == node.id() || self.ticks - self.heard_at.get(&id).unwrap_or(&0) <= ticks_max;
            let voter_count = node.state().members.voters().count();
            let heard_count = node.state().members.voters().filter(|voter| is_heard(voter.id)).count();
            require!(
                "election",
                "leader-needs-quorum",
                2 * heard_count > voter_count,
                "leads with {heard_count} of {voter_count} voters for two election timeouts ({ticks_max} ticks)"
            );
        }
        Ok(())
    }
}

fn sent_messages<'a>(after: &After<'a>) -> impl Iterator<Item = &'a Message> {
    after.turn.effects.iter().filter_map(|effect| -> Option<&Message> {
        let Effect::Send { message: PeerMessage::Raft(message), .. } = effect else { return None };
        Some(message)
    })
}

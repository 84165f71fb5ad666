//! A member keeps in touch with the others, and its errors state truly which of them it has reached.

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Request;
use holdfast_core::status::Status;
use raft::eraftpb::MessageType;

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::timeouts::is_timeout;
use crate::describe;

/// Ticks between two pings.
const PING_TICKS: u64 = 3;

#[derive(Debug, Default)]
pub struct Peers {
    connections: BTreeMap<MemberId, Connection>,
    leader: Option<MemberId>,
    leader_since: Instant,
    /// When the open puts have arrived.
    puts: BTreeMap<WaiterId, Instant>,
    /// The last handover that has arrived in this turn while another voter was connected.
    possible_handover: Option<WaiterId>,
    /// If a handover is the only input of this turn, the voters that are silent while another one responds.
    bad_successors: Vec<MemberId>,
    /// When a message to each member was last reported as lost.
    lost_at: BTreeMap<MemberId, Instant>,
    ticks: u64,
    /// The commit index at the start. The first turn connects to the members after that entry.
    connected_through: u64,
    has_taken_turn: bool,
}

/// The first and the last of a member's messages, between which no election timeout has passed in silence.
#[derive(Debug)]
struct Connection {
    since: Instant,
    last: Instant,
}

impl Peers {
    pub fn new(committed: u64) -> Peers {
        Peers { connected_through: committed, ..Peers::default() }
    }

    /// Source: etcd 3.7.4 server/etcdserver/server.go (parseProposeCtxErr).
    fn timeout_of_put(&self, after: &After<'_>, arrived: Instant) -> Status {
        let node = after.turn.node;
        let has_stayed =
            |id| id == node.id() || self.connections.get(&id).is_some_and(|known| known.since <= arrived);
        let voters = || node.state().members.voters();
        let is_connected = if self.leader == Some(node.id()) {
            2 * voters().filter(|voter| has_stayed(voter.id)).count() > voters().count()
        } else {
            self.leader.is_none_or(has_stayed)
        };
        if (1..2 * after.election_ns).contains(&self.leader_since.since_ns(arrived)) {
            Status::TimeoutDueToLeaderFail
        } else if is_connected {
            Status::Timeout
        } else {
            Status::TimeoutDueToConnectionLost
        }
    }

    /// The voters that have missed their last heartbeats, if another one certainly responds.
    fn worse_voters(&self, before: &Before<'_>) -> Vec<MemberId> {
        let silence_ns = PING_TICKS * before.env.plan.settings.heartbeat_ns;
        let last = |id: &MemberId| self.connections.get(id).map(|connection| connection.last);
        let is_silent = |id: &MemberId| last(id).is_none_or(|last| before.now.since_ns(last) > silence_ns);
        let is_reachable =
            |id: &MemberId| last(id) > self.lost_at.get(id).map(|at| at.plus_ns(before.election_ns));
        let voters = before.node.state().members.voters().map(|voter| voter.id);
        let (silent, others): (Vec<_>, Vec<_>) = voters.partition(is_silent);
        if others.iter().any(is_reachable) { silent } else { Vec::new() }
    }

    fn check_timeout(&self, after: &After<'_>, waiter: WaiterId, status: Status) -> Verdict {
        let request = after.request(waiter);
        // A snapshot that is completed after the tick makes its sender known as the leader, even if the member has
        // given up that leader earlier in the turn.
        let acknowledges_snapshot =
            |effect: &Effect| matches!(effect, Effect::Send { message: PeerMessage::SnapshotAck { .. }, .. });
        let may_learn_late = !after.before.has_leader || after.turn.effects.iter().any(acknowledges_snapshot);
        let has_leader = after.turn.gauges.has_leader && (!may_learn_late || status == Status::Timeout);
        let is_leader_removed = self.leader.is_some_and(|id| after.turn.node.state().members.is_removed(id));
        let expected = match (request, self.puts.get(&waiter)) {
            _ if is_leader_removed || after.has_changed_members(after.before.applied) => return Ok(()),
            _ if after.has_new_state && status == Status::TimeoutDueToConnectionLost => return Ok(()),
            // The other status means that it was never proposed.
            (_, Some(arrived)) if status != Status::ContextDeadlineExceeded => {
                self.timeout_of_put(after, *arrived)
            }
            (Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. }, _) if !has_leader => {
                Status::NoLeader
            }
            (Request::AlarmList { .. }, _) if !has_leader => Status::ContextDeadlineExceeded,
            (
                Request::LeaseKeepAlive { .. }
                | Request::LeaseTimeToLive { .. }
                | Request::AlarmList { .. }
                | Request::Range(_),
                _,
            ) => Status::Timeout,
            _ => return Ok(()),
        };
        require!(
            "timeout",
            status == expected,
            "answers {} with {status:?}, not {expected:?}",
            describe::request(request)
        );
        Ok(())
    }
}

impl Monitor for Peers {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let now = before.now;
        let is_alive = |connection: &Connection| now.since_ns(connection.last) <= before.election_ns;
        if let Input::Peer { from, message } = input
            && (before.is_booted || matches!(message, PeerMessage::Raft(_)))
        {
            let connection = self.connections.entry(*from).or_insert(Connection { since: now, last: now });
            if !is_alive(connection) {
                connection.since = now;
            }
            connection.last = now;
        }
        if let Input::Unreachable { member } = input {
            self.lost_at.insert(*member, now);
        }
        self.bad_successors.clear();
        match before.prompt_request(input) {
            Some((waiter, Request::Put(_))) => drop(self.puts.insert(waiter, now)),
            Some((waiter, Request::HandOver)) => {
                let mut voters = before.node.state().members.voters();
                let has_successor = voters.any(|voter| self.connections.get(&voter.id).is_some_and(is_alive));
                self.possible_handover = has_successor.then_some(waiter);
                // Otherwise the message of an earlier handover may be waiting for the disk.
                if before.is_first && before.node.queues().messages == 0 {
                    self.bad_successors = self.worse_voters(before);
                }
            }
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        match effect {
            Effect::Note(Note::LeaderChanged { leader, .. }) => {
                self.leader = *leader;
                self.leader_since = after.turn.now;
            }
            Effect::Connect { member, .. } => {
                // A first start has committed the entries of the initial members, but does not replay them.
                let replayed = after.env.plan.members.len() as u64 + 1..self.connected_through;
                let is_replayed = self.has_taken_turn && replayed.contains(&after.turn.gauges.applied);
                require!("members", !is_replayed, "connects to {member:x} for an entry that it replays");
            }
            Effect::Send { to, message: PeerMessage::Raft(message) }
                if message.get_msg_type() == MessageType::MsgTimeoutNow =>
            {
                require!(
                    "handover",
                    !self.bad_successors.contains(to),
                    "prefers a silent successor to one that responds"
                );
            }
            Effect::Reply { waiter, result } => {
                match result {
                    Err(status) if is_timeout(*status) => self.check_timeout(after, *waiter, *status)?,
                    Err(Status::Unhealthy) => {
                        require!(
                            "handover",
                            self.possible_handover != Some(*waiter),
                            "overlooks a connected voter"
                        );
                    }
                    _ => {}
                }
                self.puts.remove(waiter);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        self.has_taken_turn = true;
        // In a later turn, a handover fails because the voters have declined it.
        self.possible_handover = None;
        self.bad_successors.clear();
        self.ticks += u64::from(turn.has_tick);
        let is_due = turn.has_tick && self.ticks.is_multiple_of(PING_TICKS) && after.is_booted;
        if !is_due || turn.gauges.is_leader || after.has_changed_members(after.before.applied) {
            return Ok(());
        }
        let others = turn.node.state().members.iter().map(|member| member.id);
        for id in others.filter(|id| *id != turn.node.id() && Some(*id) != self.leader) {
            let is_ping = |effect: &Effect| match effect {
                Effect::Send { to, message: PeerMessage::Ping } => *to == id,
                _ => false,
            };
            require!("retry", turn.effects.iter().any(is_ping), "does not ping member {id:x}");
        }
        Ok(())
    }
}

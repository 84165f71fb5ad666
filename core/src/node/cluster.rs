//! The other members as this one sees them, besides the replicated state: which are connected, which one leads, and
//! since when.

use std::collections::BTreeMap;

use super::versions::MemberVersions;
use super::{Config, Turn};
use crate::base::{Instant, MemberId, Term};
use crate::boundary::Effect;
use crate::members::{Member, Members};
use crate::peer::PeerMessage;
use crate::raft::Consensus;
use crate::status::Status;

/// Ticks between two pings. A member that misses one ping still counts as connected.
pub(super) const PING_TICKS: u64 = 3;

/// After a message to a member was lost, messages from it do not count for an election timeout divided by this: they
/// may have been sent before the member stopped.
const LATE_MESSAGE_DIVISOR: u64 = 10;

/// This member's view of the other members. Not replicated.
pub(super) struct ClusterView {
    /// This member.
    id: MemberId,
    heartbeat_ns: u64,
    /// A member that is silent for longer counts as disconnected: an election timeout.
    silence_ns: u64,
    connections: BTreeMap<MemberId, Connection>,
    /// Members that missed a message from this one, and when. A later message from the member removes its entry.
    unreachable: BTreeMap<MemberId, Loss>,
    /// Members that are connected, but have no vote until they have recovered. `trust` knows them.
    pub in_doubt: Vec<MemberId>,
    /// Removed members that are still connected, until they have been sent the commit of their removal.
    pub leaving: Vec<MemberId>,
    /// The current leader with its term. The same member can lead two terms in succession, and lose requests in
    /// between.
    leader: Option<(MemberId, Term)>,
    /// When this member learned of the current leader.
    leader_since: Instant,
    ticks: u64,
    /// Snapshot transfers that this member has started in this run.
    pub transfers: u64,
    /// What the members support.
    pub versions: MemberVersions,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    last_message: Instant,
    /// First message after the last long silence.
    since: Instant,
}

/// When a message was lost, by the clock and in ticks. Ticks continue while the clock of a lab stands still.
#[derive(Clone, Copy, Debug)]
struct Loss {
    at: Instant,
    tick: u64,
}

impl ClusterView {
    pub fn new(config: &Config) -> ClusterView {
        ClusterView {
            id: config.identity.member_id,
            heartbeat_ns: config.heartbeat_ns,
            silence_ns: config.election_timeout_ns(),
            connections: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            in_doubt: Vec::new(),
            leaving: Vec::new(),
            leader: None,
            leader_since: Instant(0),
            ticks: 0,
            transfers: 0,
            versions: MemberVersions::default(),
        }
    }

    /// Records a message from a member. Returns true if it starts a connection, after a long silence.
    pub fn on_message_from(&mut self, member: MemberId, now: Instant) -> bool {
        // A message that arrives right after the loss was sent before it.
        if let Some(loss) = self.unreachable.get(&member) {
            let whole_ticks = (self.ticks - loss.tick).saturating_sub(1);
            let age_ns = now.since_ns(loss.at).max(whole_ticks * self.heartbeat_ns);
            if age_ns > self.silence_ns / LATE_MESSAGE_DIVISOR {
                self.unreachable.remove(&member);
            }
        }
        let is_new_connection = self.connected_since(member, now).is_none();
        let connection =
            self.connections.entry(member).or_insert(Connection { last_message: now, since: now });
        if is_new_connection {
            connection.since = now;
        }
        connection.last_message = now;
        is_new_connection
    }

    /// When the current connection to a member started; `None` if there is none.
    pub fn connected_since(&self, member: MemberId, now: Instant) -> Option<Instant> {
        let connection = self.connections.get(&member)?;
        (now.since_ns(connection.last_message) <= self.silence_ns).then_some(connection.since)
    }

    /// The members to which there is a connection.
    pub fn connected(&self, now: Instant) -> Vec<MemberId> {
        self.connections
            .keys()
            .copied()
            .filter(|member| self.connected_since(*member, now).is_some())
            .collect()
    }

    /// A message to `member` was lost.
    pub fn on_unreachable(&mut self, member: MemberId, now: Instant) {
        self.unreachable.insert(member, Loss { at: now, tick: self.ticks });
    }

    /// Whether messages to `member` are currently likely to be lost.
    pub fn is_unreachable(&self, member: MemberId) -> bool {
        self.unreachable.contains_key(&member)
    }

    /// A member was removed.
    pub fn on_removed(&mut self, member: MemberId) {
        self.connections.remove(&member);
        self.unreachable.remove(&member);
        self.versions.forget(member);
        self.leaving.push(member);
    }

    /// Whether `follow` has run since the last change of leader or term.
    pub fn follows(&self, consensus: &Consensus) -> bool {
        consensus.leader().map(|leader| (leader, consensus.term())) == self.leader
    }

    /// Records the current leader, and returns the previous one.
    pub fn follow(&mut self, consensus: &Consensus, now: Instant) -> Option<MemberId> {
        self.leader_since = now;
        // A leader that has just restarted would otherwise count as unreachable for a moment, in spite of this vote.
        if let Some(elected) = consensus.leader().filter(|leader| consensus.vote() == Some(*leader)) {
            self.unreachable.remove(&elected);
        }
        let leader = consensus.leader().map(|leader| (leader, consensus.term()));
        std::mem::replace(&mut self.leader, leader).map(|(before, _)| before)
    }

    /// The voter that should lead next: one that responds to heartbeats and can vote, and of those the one connected
    /// for longest.
    pub fn successor<'a>(&self, voters: impl Iterator<Item = &'a Member>, now: Instant) -> Option<MemberId> {
        let others = voters.map(|voter| voter.id).filter(|id| *id != self.id);
        // A member that stopped a moment ago still counts as connected, but has missed its last heartbeats.
        let is_silent = |id| {
            let silent_ns = now.since_ns(self.connections[&id].last_message);
            self.is_unreachable(id)
                || self.in_doubt.contains(&id)
                || silent_ns > PING_TICKS * self.heartbeat_ns
        };
        let connected = others.filter_map(|id| {
            let since = self.connected_since(id, now)?;
            Some((is_silent(id), since, id))
        });
        connected.min().map(|(_, _, id)| id)
    }

    /// The timeout error for a request made at `since`: leader failed, connection lost, or neither. etcd distinguishes
    /// them too.
    pub fn timeout_since(&self, since: Instant, members: &Members) -> Status {
        let lost_after = self.leader_since.0.saturating_sub(2 * self.silence_ns);
        if since.0 > lost_after && since < self.leader_since {
            return Status::TimeoutDueToLeaderFail;
        }
        let is_connected = match self.leader {
            None => true,
            Some((leader, _)) if leader == self.id => self.is_connected_to_quorum(members, since),
            Some((leader, _)) => self.is_connected(leader, since),
        };
        if is_connected { Status::Timeout } else { Status::TimeoutDueToConnectionLost }
    }

    fn is_connected(&self, member: MemberId, since: Instant) -> bool {
        self.connections.get(&member).is_some_and(|connection| connection.since <= since)
    }

    fn is_connected_to_quorum(&self, members: &Members, since: Instant) -> bool {
        let connected =
            members.voters().filter(|voter| voter.id == self.id || self.is_connected(voter.id, since));
        connected.count() > members.voters().count() / 2
    }

    /// One heartbeat interval has passed. Sends pings every `PING_TICKS` ticks.
    pub fn tick(&mut self, turn: &mut Turn<'_>, consensus: &Consensus, members: &Members) {
        self.ticks += 1;
        if self.is_ping_tick() {
            self.ping(turn, consensus, members);
        }
    }

    /// Whether pings are sent on this tick, and with them the reports to the leader.
    pub fn is_ping_tick(&self) -> bool {
        self.ticks.is_multiple_of(PING_TICKS)
    }

    /// Sends a ping to each member that gets no other regular messages from this one. Leaders send heartbeats, and
    /// followers respond to theirs.
    pub fn ping(&self, turn: &mut Turn<'_>, consensus: &Consensus, members: &Members) {
        let leader = consensus.leader();
        if !consensus.is_booted() || leader == Some(self.id) {
            return;
        }
        for member in members.iter().filter(|member| member.id != self.id && Some(member.id) != leader) {
            turn.send(member.id, PeerMessage::Ping);
        }
    }

    /// Announces members to the program, except for this one. The first ping starts the connection time on both sides,
    /// which decides whether a member may later be removed.
    pub fn connect<'a>(
        &self,
        turn: &mut Turn<'_>,
        consensus: &Consensus,
        members: impl IntoIterator<Item = &'a Member>,
    ) {
        for Member { id, peer_urls, .. } in members.into_iter().filter(|member| member.id != self.id) {
            turn.effects.push(Effect::Connect { member: *id, peer_urls: peer_urls.clone() });
            if consensus.is_booted() && !self.connections.contains_key(id) {
                turn.send(*id, PeerMessage::Ping);
            }
        }
    }

    pub fn assert_invariants(&self, consensus: &Consensus) {
        if let Some((_, term)) = self.leader {
            assert!(term <= consensus.term(), "the known leader is not from a later term");
        }
        assert!(!self.connections.contains_key(&self.id), "a member has no connection to itself");
        for connection in self.connections.values() {
            assert!(connection.since <= connection.last_message, "a connection begins with a message");
        }
        for member in &self.leaving {
            assert!(consensus.has_held_message(*member), "a removed member stays only for its last messages");
        }
    }
}

//! Watches the inputs and effects of a node, and writes its timeline.
//!
//! Cost: one pass over the inputs, the effects and the members in each turn, and two lookups in a hash table for each
//! renewal. Waits are counted in ticks, so that a member whose own process was paused blames neither its disk nor the
//! network.

mod leases;
mod round_trips;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_core::base::{Instant, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::{PeerMessage, PeerRequest};
use holdfast_core::{Node, Request, Response};
use raft::eraftpb::{Message, MessageType};

use crate::event::{
    CampaignReason, Event, HandOverReason, Id, Peer, Run, TimelineEntry, is_about_certificate,
};
use leases::ObservedHolders;
use round_trips::ObservedRoundTrips;

/// A smaller change of the wall clock is drift, or the time between the readings of two clocks.
const CLOCK_STEP_MS_MIN: i64 = 500;

/// Members that have nothing else to say ping each other in every third tick.
const SILENT_TICKS_MIN: i64 = 5;

/// The context of a request for votes that a leader has asked for. Source: raft-rs 0.7.0 raft.rs (CAMPAIGN_TRANSFER).
const TRANSFER: &[u8] = b"CampaignTransfer";

/// The observer of one run of a node. That node needs `Options::reports_ended_leases`.
#[derive(Debug)]
pub struct Observer {
    heartbeat_ms: i64,
    election_ticks: i64,
    /// The time of the current turn. Like all times here, it is in milliseconds by the monotonic clock.
    now_ms: i64,
    last_tick: Tick,
    /// The members after the last turn.
    members: Vec<Peer>,
    /// The members in the timeline. They are updated only when events are stored, because a member that catches up
    /// passes through the old lists of the cluster.
    recorded_members: Vec<Peer>,
    links: BTreeMap<Id, Link>,
    /// The write of the log that is in progress.
    append: Option<Wait>,
    election: Election,
    holders: ObservedHolders,
    /// Events with their times, until the program takes them.
    events: Vec<(i64, Event)>,
    /// Whether the events should be stored now. Routine events of leases wait for the next tick.
    is_due: bool,
}

/// The clocks at a tick.
#[derive(Clone, Copy, Debug)]
struct Tick {
    at_ms: i64,
    unix_ms: i64,
    busy_ms: i64,
}

/// Something that the member waits for.
#[derive(Clone, Copy, Debug)]
struct Wait {
    since_ms: i64,
    ticks: i64,
    is_reported: bool,
}

impl Wait {
    fn new(since_ms: i64) -> Wait {
        Wait { since_ms, ticks: 0, is_reported: false }
    }

    /// Counts a tick. Returns true once, when the wait has become too long.
    fn becomes_long(&mut self, ticks_min: i64) -> bool {
        self.ticks += 1;
        self.ticks >= ticks_min && !std::mem::replace(&mut self.is_reported, true)
    }
}

#[derive(Debug)]
struct Link {
    next_message: Wait,
    connection: Connection,
    round_trips: ObservedRoundTrips,
}

/// What is known about the latest election, so that each step of it is recorded once.
#[derive(Debug, Default)]
struct Election {
    /// Whether this member has asked for votes since it last knew a leader. One that is cut off asks again and again.
    has_campaigned: bool,
    /// The term in which it has voted for another member.
    voted_term: u64,
    /// The term of its latest handover, and the successor.
    handed_over: Option<(u64, Id)>,
    votes: BTreeSet<(u64, Id)>,
    /// The latest request for a transfer of leadership, until its reply.
    request: Option<(WaiterId, HandOverReason)>,
    /// Whether the leader has begun a transfer because of its slow disk.
    has_slow_disk: bool,
}

/// Of many failures in a row, only the first is recorded, and the first that a certificate has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Connection {
    Open,
    Failed,
    RefusedCertificate,
}

fn ms(now: Instant) -> i64 {
    (now.0 / 1_000_000).cast_signed()
}

impl Observer {
    /// `unix_ms`: the wall clock at `now`.
    pub fn new(run: Run, now: Instant, unix_ms: i64) -> Observer {
        Observer {
            heartbeat_ms: run.heartbeat_ms,
            election_ticks: run.election_ms / run.heartbeat_ms,
            now_ms: ms(now),
            last_tick: Tick { at_ms: ms(now), unix_ms, busy_ms: 0 },
            members: Vec::new(),
            recorded_members: Vec::new(),
            links: BTreeMap::new(),
            append: None,
            election: Election::default(),
            holders: ObservedHolders::default(),
            events: vec![(ms(now), Event::Started(Box::new(run)))],
            is_due: true,
        }
    }

    /// The ticks without a message after which a member counts as silent. A follower starts an election after
    /// `election_ticks` at the earliest, and the silence must be known by then.
    pub fn silent_ticks(election_ticks: i64) -> i64 {
        (election_ticks - 2).max(SILENT_TICKS_MIN)
    }

    /// The ticks after which a write of the log counts as stalled.
    pub fn stalled_ticks(election_ticks: i64) -> i64 {
        (election_ticks / 2).max(2)
    }

    /// Call it before each turn with a tick. `busy_ns`: how long the node's thread has worked since its start.
    pub fn on_tick(&mut self, now: Instant, unix_ms: i64, busy_ns: u64) {
        self.now_ms = ms(now);
        self.compare_clocks(Tick { at_ms: self.now_ms, unix_ms, busy_ms: ms(Instant(busy_ns)) });
        let silent_ticks = Observer::silent_ticks(self.election_ticks);
        for (member, Link { next_message, round_trips, .. }) in &mut self.links {
            self.events.extend(round_trips.on_tick(*member, self.now_ms).map(|event| (self.now_ms, event)));
            if next_message.becomes_long(silent_ticks) {
                let event = Event::Silent { member: *member, ms: self.now_ms - next_message.since_ms };
                self.events.push((self.now_ms, event));
            }
        }
        if let Some(append) = &mut self.append
            && append.becomes_long(Observer::stalled_ticks(self.election_ticks))
        {
            self.events.push((self.now_ms, Event::DiskStalled { ms: self.now_ms - append.since_ms }));
        }
        self.is_due = true;
    }

    /// Finds pauses of the process and steps of the wall clock.
    fn compare_clocks(&mut self, tick: Tick) {
        let last = self.last_tick;
        let gap_ms = tick.at_ms - last.at_ms;
        let step_ms = tick.unix_ms - last.unix_ms - gap_ms;
        // Events that have not been taken yet get their times from the new reading, so the step precedes them.
        if step_ms.abs() >= CLOCK_STEP_MS_MIN {
            let at_ms = self.events.first().map_or(self.now_ms, |(at_ms, _)| *at_ms);
            self.events.insert(0, (at_ms, Event::ClockStepped { ms: step_ms }));
        }
        self.last_tick = tick;
        let late_ms = gap_ms - self.heartbeat_ms;
        if late_ms >= self.heartbeat_ms * self.election_ticks / 2 {
            let is_busy = tick.busy_ms - last.busy_ms >= gap_ms / 2;
            self.record(if is_busy { Event::Busy { ms: late_ms } } else { Event::Paused { ms: late_ms } });
        }
    }

    fn update_members(&mut self, node: &Node) {
        let current = || node.state().members.iter();
        let known = self.members.iter().map(|peer| (peer.id, &peer.name, peer.is_learner));
        if node.is_replaying()
            || known.eq(current().map(|member| (member.id.0, &member.name, member.is_learner)))
        {
            return;
        }
        let peers =
            current().map(|it| Peer { id: it.id.0, name: it.name.clone(), is_learner: it.is_learner });
        self.members = peers.collect();
    }

    fn record_members(&mut self) {
        if self.recorded_members != self.members {
            self.recorded_members.clone_from(&self.members);
            self.record(Event::Members { members: self.members.clone() });
        }
    }

    /// Call it before each turn. `address_of` returns the address of a client that waits.
    pub fn before_turn(
        &mut self,
        node: &Node,
        now: Instant,
        inputs: &[Input],
        address_of: impl Fn(WaiterId) -> Option<IpAddr>,
    ) {
        self.now_ms = ms(now);
        for input in inputs {
            match input {
                Input::Client { waiter, credentials, request, .. } => match request {
                    Request::LeaseKeepAlive { id } => {
                        let late =
                            self.holders.on_request(node, *id, self.now_ms, address_of(*waiter), credentials);
                        self.record_routine(late);
                    }
                    Request::MoveLeader { .. } => {
                        self.election.request = Some((*waiter, HandOverReason::Request))
                    }
                    Request::HandOver => self.election.request = Some((*waiter, HandOverReason::Shutdown)),
                    _ => {}
                },
                Input::Peer { from, message } => self.on_message(node, from.0, message),
                Input::Persisted { .. } => {
                    if let Some(append) = self.append.take().filter(|append| append.is_reported) {
                        self.record(Event::DiskRecovered { ms: self.now_ms - append.since_ms });
                    }
                }
                _ => {}
            }
        }
    }

    fn on_message(&mut self, node: &Node, from: Id, message: &PeerMessage) {
        if let Some(link) = self.links.get_mut(&from) {
            let wait = std::mem::replace(&mut link.next_message, Wait::new(self.now_ms));
            if wait.is_reported {
                self.record(Event::Heard { member: from, ms: self.now_ms - wait.since_ms });
            }
        }
        match message {
            PeerMessage::Raft(message) if is_vote(message) => {
                self.election.votes.retain(|(term, _)| *term >= message.term);
                self.election.votes.insert((message.term, from));
            }
            PeerMessage::Request { request: PeerRequest::KeepAlive { id, .. }, .. } => {
                self.holders.on_forwarded(node, *id, self.now_ms, from);
            }
            _ => {}
        }
    }

    /// Call it after each turn, before its effects are performed.
    pub fn after_turn(
        &mut self,
        node: &Node,
        effects: &[Effect],
        address_of: impl Fn(WaiterId) -> Option<IpAddr>,
    ) {
        for effect in effects {
            match effect {
                Effect::Reply { waiter, result: Ok(Response::LeaseGrant { id, .. }), .. } => {
                    self.holders.on_grant(node, *id, self.now_ms, address_of(*waiter));
                }
                Effect::Reply { result: Ok(Response::LeaseKeepAlive { id, ttl: 1.., .. }), .. } => {
                    let first = self.holders.on_renewal(*id, self.now_ms);
                    self.record_routine(first);
                }
                Effect::Reply { waiter, .. } => {
                    self.election.request.take_if(|(requester, _)| requester == waiter);
                }
                Effect::Append { .. } => self.append = Some(Wait::new(self.now_ms)),
                Effect::Send { to, message: PeerMessage::Raft(message) } => self.on_sent(node, to.0, message),
                Effect::Connect { member, .. } => {
                    let link = Link {
                        next_message: Wait::new(self.now_ms),
                        connection: Connection::Open,
                        round_trips: ObservedRoundTrips::default(),
                    };
                    self.links.entry(member.0).or_insert(link);
                }
                Effect::Disconnect { member } => drop(self.links.remove(&member.0)),
                Effect::Note(note) => self.on_note(node, note),
                _ => {}
            }
        }

        self.update_members(node);
        if self.is_due {
            self.record_members();
        }
    }

    fn on_sent(&mut self, node: &Node, to: Id, message: &Message) {
        let term = message.term;
        let election = &mut self.election;
        let event = match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote if !election.has_campaigned => {
                election.has_campaigned = true;
                let is_transfer = message.context == TRANSFER;
                let reason = if is_transfer { CampaignReason::Transfer } else { CampaignReason::Timeout };
                Event::Campaign { term, reason }
            }
            _ if is_vote(message) && election.voted_term < term => {
                election.voted_term = term;
                Event::Voted { term, candidate: to }
            }
            MessageType::MsgTimeoutNow if election.handed_over != Some((term, to)) => {
                election.handed_over = Some((term, to));
                let requested = election.request.filter(|_| !node.gauges().is_stalled);
                // Only a shutdown goes on to the next voter.
                election.request.take_if(|(_, reason)| *reason == HandOverReason::Request);
                let is_slow = std::mem::take(&mut election.has_slow_disk) && !node.gauges().is_stalled;
                let of_disk = if is_slow { HandOverReason::SlowDisk } else { HandOverReason::StalledDisk };
                let reason = requested.map_or(of_disk, |(_, reason)| reason);
                Event::HandedOver { term, to, reason }
            }
            _ => return,
        };
        self.record(event);
    }

    fn on_note(&mut self, node: &Node, note: &Note) {
        let event = match *note {
            Note::LeaderChanged { leader, term, .. } => {
                self.election.has_campaigned &= leader.is_none();
                Event::Leader { term, leader: leader.map(|leader| leader.0) }
            }
            Note::BecameLeader { term } => {
                let votes = self.election.votes.iter().filter(|(voted, _)| *voted == term);
                Event::Elected { term, votes: votes.map(|(_, member)| *member).collect() }
            }
            Note::SnapshotSending { to, index } => Event::SnapshotSent { to: to.0, index: index.0 },
            Note::SnapshotInstalled { index } => {
                for renewals in self.holders.take_vanished(node, self.now_ms) {
                    self.record(renewals);
                }
                Event::SnapshotInstalled { index: index.0 }
            }
            Note::Alarm { member, alarm, is_raised } => {
                Event::Alarm { member: member.0, alarm: alarm.name().to_owned(), is_raised }
            }
            Note::Removed => Event::Removed,
            Note::LeaderEnded(MemberId(member)) => {
                self.record_silence(member);
                Event::LeaderEnded { member }
            }
            Note::LeaderDisconnected(MemberId(member)) => {
                self.record_silence(member);
                Event::LeaderDisconnected { member }
            }
            Note::SlowDisk { .. } => return self.election.has_slow_disk = true,
            Note::LeaseEnded(ref lease) => {
                self.is_due |= lease.has_expired;
                let now_ms = self.now_ms;
                return self.events.extend(self.holders.on_end(lease, now_ms).map(|event| (now_ms, event)));
            }
            Note::Doubting(ref why) => Event::Doubting { why: why.clone() },
            Note::DoubtEnded { is_proved } => Event::DoubtEnded { is_proved },
            Note::LogRepaired => Event::LogRepaired,
            _ => return,
        };
        self.record(event);
    }

    /// The silence of a leader that has gone is recorded at once, since it may be back before it has become long.
    fn record_silence(&mut self, member: Id) {
        if let Some(Link { next_message, .. }) = self.links.get_mut(&member)
            && next_message.becomes_long(0)
        {
            let ms = self.now_ms - next_message.since_ms;
            self.record(Event::Silent { member, ms });
        }
    }

    /// A connection to a member has failed for a reason, or is established (`None`).
    pub fn on_connection(&mut self, member: Id, failure: Option<&str>) {
        let Some(link) = self.links.get_mut(&member) else { return };
        let connection = match failure {
            None => Connection::Open,
            Some(why) if is_about_certificate(why) => Connection::RefusedCertificate,
            Some(_) => link.connection.max(Connection::Failed),
        };
        if std::mem::replace(&mut link.connection, connection) != connection {
            self.record(match failure {
                Some(why) => Event::Disconnected { member, why: crate::event::shortened(why.as_bytes()) },
                None => Event::Reconnected { member },
            });
        }
    }

    /// Call it after `on_tick` with the latest round trip to each member that has responded to a probe since the last
    /// tick.
    pub fn on_round_trip(&mut self, member: Id, took_ms: i64) {
        let Some(link) = self.links.get_mut(&member) else { return };
        let slow_ms = self.heartbeat_ms * self.election_ticks / 2;
        for event in link.round_trips.on_response(member, self.now_ms, took_ms, slow_ms).into_iter().flatten()
        {
            self.record(event);
        }
    }

    /// The run ends, with a failure or by a shutdown (`None`).
    pub fn on_stop(&mut self, failure: Option<String>) {
        self.record_members();
        self.record(Event::Stopped { failure });
    }

    /// Takes the entries that should be stored now. Usually there are none.
    pub fn take_entries(&mut self) -> Vec<TimelineEntry> {
        if !std::mem::take(&mut self.is_due) {
            return Vec::new();
        }
        let offset_ms = self.last_tick.unix_ms - self.last_tick.at_ms;
        self.events.drain(..).map(|(at_ms, event)| TimelineEntry::new(at_ms + offset_ms, event)).collect()
    }

    fn record(&mut self, event: Event) {
        self.events.push((self.now_ms, event));
        self.is_due = true;
    }

    fn record_routine(&mut self, event: Option<Event>) {
        self.events.extend(event.map(|event| (self.now_ms, event)));
    }
}

fn is_vote(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject
}

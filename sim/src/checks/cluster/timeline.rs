//! The timeline of a process contains what has happened to it, once, in order, and with the true durations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_core::Node;
use holdfast_core::base::{Instant, MemberId};
use holdfast_core::boundary::{Effect, EndedLease, Input, Note};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Response;
use holdfast_incident::Observer;
use holdfast_incident::event::{Event, HandOverReason, LeaseEnd, Peer, TimelineEntry, shortened};
use raft::eraftpb::{Message, MessageType};

use super::{Checks, Turn};
use crate::plan::MS;
use crate::world::environment::Environment;

/// What the timeline of a process must contain. All times are in milliseconds by its monotonic clock.
#[derive(Debug, Default)]
pub struct Witness {
    /// The events that have not appeared yet, without the details that `outline` removes.
    due: VecDeque<Event>,
    election_ticks: i64,
    now_ms: i64,
    ticked_ms: i64,
    /// How far the wall clock was ahead at the last tick.
    offset_ms: i64,
    /// The wait for the next message of each member, and for the disk.
    links: BTreeMap<u64, Wait>,
    append: Option<Wait>,
    /// The votes that it has received, by term and voter.
    votes: BTreeSet<(u64, u64)>,
    voted_term: u64,
    /// The term of the latest handover, and the successor.
    handed_over: Option<(u64, u64)>,
    /// The latest list of members in the timeline.
    members: Vec<Peer>,
    /// When the process has confirmed a grant or a renewal of each lease.
    confirmed_ms: BTreeMap<i64, Vec<i64>>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    since_ms: i64,
    /// Ticks until it is long enough for an event. Afterwards, its end has one too.
    ticks_left: i64,
}

impl Wait {
    /// Counts a tick. Returns the duration if the wait has just become long.
    fn tick(&mut self, now_ms: i64) -> Option<i64> {
        self.ticks_left -= 1;
        (self.ticks_left == 0).then_some(now_ms - self.since_ms)
    }

    /// The duration of a wait that ends, if it was long.
    fn end(self, now_ms: i64) -> Option<i64> {
        (self.ticks_left <= 0).then_some(now_ms - self.since_ms)
    }
}

fn ms(now: Instant) -> i64 {
    (now.0 / MS).cast_signed()
}

impl Witness {
    pub fn new(now: Instant, wall_ms: i64, election_ticks: u32) -> Witness {
        Witness {
            election_ticks: election_ticks.into(),
            ticked_ms: ms(now),
            offset_ms: wall_ms - ms(now),
            ..Witness::default()
        }
    }

    pub fn before_turn(&mut self, env: &Environment, (now, wall_ms): (Instant, i64), inputs: &[Input]) {
        self.now_ms = ms(now);
        if matches!(inputs.last(), Some(Input::Tick)) {
            self.offset_ms = wall_ms - self.now_ms;
            self.on_tick(env);
        }
        for input in inputs {
            match input {
                Input::Peer { from, message } => {
                    if let PeerMessage::Raft(message) = message
                        && is_vote(message)
                    {
                        self.votes.insert((message.term, from.0));
                    }
                    let next = self.wait_for_message();
                    let wait = self.links.get_mut(&from.0).map(|wait| std::mem::replace(wait, next));
                    let silence = wait.and_then(|wait| wait.end(self.now_ms));
                    self.due.extend(silence.map(|ms| Event::Heard { member: from.0, ms }));
                }
                Input::Persisted { .. } => {
                    let stall = self.append.take().and_then(|wait| wait.end(self.now_ms));
                    self.due.extend(stall.map(|ms| Event::DiskRecovered { ms }));
                }
                _ => {}
            }
        }
    }

    fn wait_for_message(&self) -> Wait {
        Wait { since_ms: self.now_ms, ticks_left: Observer::silent_ticks(self.election_ticks) }
    }

    fn on_tick(&mut self, env: &Environment) {
        let heartbeat_ms = (env.plan.settings.heartbeat_ns / MS).cast_signed();
        let late_ms = self.now_ms - std::mem::replace(&mut self.ticked_ms, self.now_ms) - heartbeat_ms;
        // Source: docs/operate/incidents.md (The timeline).
        if late_ms >= heartbeat_ms * self.election_ticks / 2 {
            self.due.push_back(Event::Paused { ms: late_ms });
        }
        for (member, wait) in &mut self.links {
            self.due.extend(wait.tick(self.now_ms).map(|ms| Event::Silent { member: *member, ms }));
        }
        let stall = self.append.as_mut().and_then(|wait| wait.tick(self.now_ms));
        self.due.extend(stall.map(|ms| Event::DiskStalled { ms }));
    }

    fn on_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::Reply {
                result: Ok(Response::LeaseGrant { id, .. } | Response::LeaseKeepAlive { id, ttl: 1.., .. }),
                ..
            } => self.confirmed_ms.entry(id.0).or_default().push(self.now_ms),
            Effect::Append { .. } => {
                let ticks_left = Observer::stalled_ticks(self.election_ticks);
                self.append = Some(Wait { since_ms: self.now_ms, ticks_left });
            }
            Effect::Connect { member, .. } => {
                let wait = self.wait_for_message();
                self.links.entry(member.0).or_insert(wait);
            }
            Effect::Disconnect { member } => drop(self.links.remove(&member.0)),
            Effect::Send { message: PeerMessage::Raft(message), .. } => self.on_sent(message),
            &Effect::Note(Note::LeaderEnded(MemberId(member))) => {
                self.on_leader_gone(member, Event::LeaderEnded { member })
            }
            &Effect::Note(Note::LeaderDisconnected(MemberId(member))) => {
                self.on_leader_gone(member, Event::LeaderDisconnected { member })
            }
            Effect::Note(Note::LeaseEnded(lease)) => self.due.extend(end_of(lease)),
            Effect::Note(Note::Doubting(why)) => self.due.push_back(Event::Doubting { why: why.clone() }),
            &Effect::Note(Note::DoubtEnded { is_proved }) => {
                self.due.push_back(Event::DoubtEnded { is_proved })
            }
            Effect::Note(Note::LogRepaired) => self.due.push_back(Event::LogRepaired),
            Effect::Note(note) => self.due.extend(event_of(note)),
            _ => {}
        }
    }

    fn on_leader_gone(&mut self, member: u64, event: Event) {
        if let Some(wait) = self.links.get_mut(&member).filter(|wait| wait.ticks_left > 0) {
            wait.ticks_left = 0;
            self.due.push_back(Event::Silent { member, ms: self.now_ms - wait.since_ms });
        }
        self.due.push_back(event);
    }

    fn on_sent(&mut self, message: &Message) {
        let Message { term, to, .. } = *message;
        match message.get_msg_type() {
            _ if is_vote(message) && term > self.voted_term => {
                self.voted_term = term;
                self.due.push_back(Event::Voted { term, candidate: to });
            }
            MessageType::MsgTimeoutNow if self.handed_over != Some((term, to)) => {
                self.handed_over = Some((term, to));
                self.due.push_back(Event::HandedOver { term, to, reason: HandOverReason::Request });
            }
            _ => {}
        }
    }

    /// Whether the timeline has the members that the node has.
    fn lists_members_of(&self, node: &Node) -> bool {
        let listed = self.members.iter().map(|peer| (peer.id, &peer.name, peer.is_learner));
        let members = node.state().members.iter();
        listed.eq(members.map(|member| (member.id.0, &member.name, member.is_learner)))
    }

    /// Whether an entry of the timeline is true, and is the next one.
    fn take(&mut self, turn: &Turn<'_>, entry: &TimelineEntry) -> bool {
        match &entry.event {
            Event::Members { members } => std::mem::replace(&mut self.members, members.clone()) != *members,
            Event::Campaign { term, .. } => turn.effects.iter().any(|effect| {
                let Effect::Send { message: PeerMessage::Raft(message), .. } = effect else { return false };
                let kinds = [MessageType::MsgRequestPreVote, MessageType::MsgRequestVote];
                kinds.contains(&message.get_msg_type()) && message.term == *term
            }),
            Event::Renewals(renewals) => renewals.confirmed_ago_ms.is_none_or(|ago_ms| {
                let at_ms = entry.at_ms - self.offset_ms;
                let times = self.confirmed_ms.get(&renewals.lease).map_or(&[][..], Vec::as_slice);
                let is_last = !times.iter().any(|later_ms| (at_ms - ago_ms + 1..at_ms).contains(later_ms));
                times.contains(&(at_ms - ago_ms)) && is_last
            }),
            Event::Elected { term, votes } if votes.iter().any(|id| !self.votes.contains(&(*term, *id))) => {
                false
            }
            event => outline(event).is_none_or(|event| self.due.pop_front_if(|due| *due == event).is_some()),
        }
    }
}

impl Checks {
    pub fn check_timeline(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let Some(witness) = &mut self.runs[m].witness else { return };
        turn.effects.iter().for_each(|effect| witness.on_effect(effect));
        for entry in turn.entries {
            if !witness.take(turn, entry) {
                let what = format!(
                    "the timeline of {m} has {:?}, and lacks {:?}",
                    entry.event,
                    witness.due,
                    m = env.plan.names.of(m)
                );
                return env.fail("timeline", "event-is-true", what);
            }
        }
        if turn.has_tick && !witness.due.is_empty() {
            let what = format!("the timeline of {m} lacks {:?}", witness.due, m = env.plan.names.of(m));
            return env.fail("timeline", "event-is-recorded", what);
        }

        // The answer about a change of the leader needs the members, and may be requested before the next tick.
        let changes_leader = turn.entries.iter().any(|entry| matches!(entry.event, Event::Leader { .. }));
        let needs_members = (turn.has_tick || changes_leader) && !turn.node.is_replaying();
        if needs_members && !witness.lists_members_of(turn.node) {
            let what = format!(
                "the timeline of {m} has outdated members: {:?}",
                witness.members,
                m = env.plan.names.of(m)
            );
            env.fail("timeline", "members-are-current", what);
        }
    }
}

fn is_vote(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject
}

fn event_of(note: &Note) -> Option<Event> {
    Some(match *note {
        Note::LeaderChanged { leader, term, .. } => Event::Leader { term, leader: leader.map(|id| id.0) },
        Note::BecameLeader { term } => Event::Elected { term, votes: Vec::new() },
        Note::SnapshotSending { to, index } => Event::SnapshotSent { to: to.0, index: index.0 },
        Note::SnapshotInstalled { index } => Event::SnapshotInstalled { index: index.0 },
        Note::Alarm { member, alarm, is_raised } => {
            Event::Alarm { member: member.0, alarm: alarm.name().to_owned(), is_raised }
        }
        Note::Removed => Event::Removed,
        _ => return None,
    })
}

/// The event for the end of a lease. A revocation that deletes no key has none.
fn end_of(lease: &EndedLease) -> Option<Event> {
    let end = LeaseEnd {
        lease: lease.id.0,
        ttl_s: lease.ttl_s,
        has_expired: lease.has_expired,
        index: lease.index.0,
        revision: lease.revision.map_or(0, |revision| revision.0),
        keys: lease.keys.iter().map(|key| shortened(key)).collect(),
        key_count: lease.key_count,
        ..LeaseEnd::default()
    };
    (lease.has_expired || lease.key_count > 0).then_some(Event::LeaseEnded(end))
}

/// An event without the details that the witness does not know. `None`: it knows nothing of this kind.
fn outline(event: &Event) -> Option<Event> {
    let mut event = event.clone();
    match &mut event {
        Event::Started(_)
        | Event::ClockStepped { .. }
        | Event::SlowLink { .. }
        | Event::SlowLinkEnded { .. } => {
            return None;
        }
        Event::Busy { ms } => return Some(Event::Paused { ms: *ms }),
        Event::Elected { votes, .. } => votes.clear(),
        Event::HandedOver { reason, .. } => *reason = HandOverReason::Request,
        Event::LeaseEnded(end) => end.forwarded = None,
        _ => {}
    }
    Some(event)
}

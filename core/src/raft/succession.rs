//! Replaces a lost leader without random timeouts: the voters take turns, in an order that all of them can compute.
//!
//! A follower gives up its leader on evidence that the process has ended, or after one election timeout. That opens a
//! *vacancy*, which lasts until it hears a leader, the term rises, or another timeout has passed. The random timeouts
//! of raft-rs follow, so no schedule can repeat for ever.
//!
//! All this only decides when pre-votes are requested and answered, so safety does not depend on it. A follower that
//! hears its leader answers none, so false evidence deposes no leader that a majority hears.

use std::cmp::Reverse;

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use super::{Consensus, mix};
use crate::base::{Instant, MemberId};

/// What a turn allows for the flush of a vote, and for members that notice the vacancy a little later.
const TURN_NS_MIN: u64 = 10_000_000;

/// Orders candidates: the last term and index of the log, and then the place in the order. The greater is the better.
type Standing = (u64, u64, Reverse<u64>);

/// Why a member seems to have ended.
pub(crate) enum Evidence {
    ClosedPort,
    NoAnswer,
}

#[derive(Default)]
pub(super) struct Succession {
    /// `None`: the program has not asked for ordered elections.
    pace: Option<Pace>,
    /// The members of whose end there is new evidence.
    ended: Vec<(MemberId, Evidence)>,
    /// The last request for a pre-vote since the leader was heard. Its sender may have noticed the vacancy first.
    early_request: Option<Message>,
    vacancy: Option<Vacancy>,
    has_started: bool,
}

#[derive(Clone, Copy)]
struct Pace {
    heartbeat_ns: u64,
    /// The time between two candidates.
    turn_ns: u64,
}

struct Vacancy {
    term: u64,
    ticks: u32,
    /// The number of voters before this one.
    place: u64,
    /// The best candidate that this member has supported since its last turn, which may be itself.
    favourite: Option<Standing>,
    next_turn: Timer,
}

/// Expires by the clock or by ticks, since the clock of a lab may stand still.
struct Timer {
    lasts_ns: u64,
    /// `None`: it starts at the end of the current inputs.
    since: Option<Instant>,
    ticks: u64,
}

impl Timer {
    fn new(lasts_ns: u64) -> Timer {
        Timer { lasts_ns, since: None, ticks: 0 }
    }

    fn has_expired(&mut self, now: Instant, heartbeat_ns: u64) -> bool {
        let ticked_ns = self.ticks.saturating_sub(1) * heartbeat_ns;
        now.since_ns(*self.since.get_or_insert(now)).max(ticked_ns) >= self.lasts_ns
    }
}

impl Vacancy {
    /// Gives a candidate time to win, before the voters take turns again.
    fn support(&mut self, candidate: Standing, pace: Pace) {
        self.favourite = Some(candidate);
        self.next_turn = Timer::new(pace.heartbeat_ns + (self.place + 1) * pace.turn_ns);
    }
}

impl Consensus {
    /// Turns ordered elections on, or adapts them to another round trip.
    pub(crate) fn order_elections(&mut self, heartbeat_ns: u64, round_trip_ns: u64) {
        let turn_ns = TURN_NS_MIN.saturating_add(round_trip_ns.saturating_mul(2)).min(2 * heartbeat_ns);
        self.succession.pace = Some(Pace { heartbeat_ns, turn_ns });
    }

    /// A member that has voted for itself may have led until its restart. Its request tells the followers that it no
    /// longer does. It waits until it has applied its log, since it could not serve them earlier.
    fn announce_restart(&mut self) {
        let log = &self.raw.raft.raft_log;
        if self.succession.has_started || log.applied < log.committed || !self.is_booted() {
            return;
        }
        self.succession.has_started = true;
        if self.vote() == Some(self.config.id)
            && self.role() == StateRole::Follower
            && self.leader().is_none()
        {
            self.open_vacancy();
        }
    }

    pub(crate) fn on_ended(&mut self, member: MemberId, evidence: Evidence) {
        self.succession.ended.push((member, evidence));
    }

    pub(crate) fn has_ordered_elections(&self) -> bool {
        self.succession.pace.is_some()
    }

    /// After the inputs of a turn: acts on evidence, and asks for pre-votes if it is this member's turn. Returns the
    /// leader if it gives it up.
    pub(crate) fn fill_vacancy(&mut self, now: Instant) -> Option<(MemberId, Evidence)> {
        let ended = std::mem::take(&mut self.succession.ended);
        self.close_outdated_vacancy();
        self.announce_restart();
        let pace = self.pace()?;
        let ended_leader =
            ended.into_iter().find(|(member, _)| self.leader() == Some(*member) && !self.is_leader());
        if ended_leader.is_some() {
            self.open_vacancy();
        }
        if self.succession.vacancy.is_some() {
            self.campaign_if_due(now, pace);
        }
        ended_leader
    }

    /// When `fill_vacancy` has something to do without an input.
    pub(crate) fn next_campaign_at(&self, now: Instant) -> Option<Instant> {
        let timer = &self.succession.vacancy.as_ref()?.next_turn;
        Some(timer.since.map_or(now, |since| since.plus_ns(timer.lasts_ns)))
    }

    fn campaign_if_due(&mut self, now: Instant, pace: Pace) {
        let own = self.own_standing();
        let vacancy = self.succession.vacancy.as_mut().expect("the caller has checked it");
        if vacancy.next_turn.has_expired(now, pace.heartbeat_ns) {
            vacancy.support(own, pace);
            // With membership changes that are not applied yet, nothing happens until its next turn.
            let _refused_until_applied = self.raw.campaign();
        }
    }

    /// Precedes the tick of raft-rs. The first tick may follow a heartbeat at once, so it does not count as silence.
    pub(super) fn tick_succession(&mut self) {
        if let Some(vacancy) = &mut self.succession.vacancy {
            vacancy.ticks += 1;
            vacancy.next_turn.ticks += 1;
        }
        if self.follows_in_order() && self.is_leader_silent() {
            self.open_vacancy();
        }
    }

    /// Whether this member has a leader, and will replace it by an ordered election.
    pub(super) fn follows_in_order(&self) -> bool {
        self.leader().is_some() && !self.is_leader() && self.pace().is_some()
    }

    /// Passes a valid message to raft-rs, unless it asks for a pre-vote that has to wait or would split the votes.
    pub(super) fn step_in_order(&mut self, message: Message) {
        let is_from_leader = message.from == self.raw.raft.leader_id;
        if message.get_msg_type() != MessageType::MsgRequestPreVote || message.term != self.raw.raft.term + 1
        {
            self.succession.early_request.take_if(|_| is_from_leader);

            let has_led = self.is_leader();
            self.step_checked(message);
            if has_led && self.leader().is_none() && self.vote().is_none() {
                self.wait_for_rival();
            }
            return;
        }
        if self.follows_in_order() {
            if !is_from_leader && !self.is_leader_silent() {
                self.succession.early_request = Some(message);
                return;
            }
            self.open_vacancy();
        }
        if self.weigh_candidate(&message) {
            self.step_checked(message);
        }
    }

    /// A higher term has deposed this leader. Its candidate may lose, since voters that hear a leader again ignore it.
    /// So this member takes a turn if it has not heard of a winner after a heartbeat interval.
    fn wait_for_rival(&mut self) {
        self.open_vacancy();

        let own = self.own_standing();
        if let (Some(pace), Some(vacancy)) = (self.pace(), &mut self.succession.vacancy) {
            vacancy.support(own, pace);
        }
    }

    /// Adapts this member's turn to the request of another. Returns whether to answer it.
    fn weigh_candidate(&mut self, request: &Message) -> bool {
        self.close_outdated_vacancy();
        let own = self.own_standing();
        let other = (request.log_term, request.index, Reverse(self.lot(request.from)));
        let is_only_rival = self.conf().voters.len() <= 3;
        let (Some(pace), Some(vacancy)) = (self.pace(), &mut self.succession.vacancy) else { return true };
        let raft = &mut self.raw.raft;
        let has_shorter_log = !raft.raft_log.is_up_to_date(request.index, request.log_term);
        let is_worse = vacancy.favourite > Some(other);
        if has_shorter_log || is_worse {
            // The other cannot win without this member, or has missed its request.
            if is_only_rival && vacancy.favourite.is_none_or(|favourite| favourite == own) {
                vacancy.next_turn = Timer::new(0);
            }
            return has_shorter_log;
        }
        if vacancy.favourite != Some(other) {
            vacancy.support(other, pace);
        }
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(vacancy.term, INVALID_ID);
        }
        true
    }

    /// Gives up the leader, if this member takes part in ordered elections.
    pub(super) fn open_vacancy(&mut self) {
        let Some(pace) = self.pace() else { return };
        let (term, former) = (self.raw.raft.term, self.raw.raft.leader_id);
        let is_earlier = |voter: &&u64| **voter != former && self.lot(**voter) < self.lot(self.config.id.0);
        let place = self.conf().voters.iter().filter(is_earlier).count() as u64;
        let next_turn = Timer::new(place * pace.turn_ns);
        self.succession.vacancy = Some(Vacancy { term, ticks: 0, place, favourite: None, next_turn });
        self.raw.raft.become_follower(term, INVALID_ID);
        self.redraw_election_timeout();
        if let Some(request) = self.succession.early_request.take().filter(|request| request.term == term + 1)
        {
            self.step_in_order(request);
        }
    }

    fn close_outdated_vacancy(&mut self) {
        let is_over = self.leader().is_some() || self.pace().is_none();
        self.succession.vacancy.take_if(|vacancy| {
            is_over || vacancy.term != self.raw.raft.term || vacancy.ticks >= self.config.election_ticks
        });
    }

    /// `None`: this member leaves elections to the timeouts of raft-rs.
    fn pace(&self) -> Option<Pace> {
        if self.is_absent() {
            return None;
        }
        let may_campaign = || self.raw.raft.promotable() && !self.detached && !self.is_installing();
        self.succession
            .pace
            .filter(|_| self.config.pre_vote && !self.may_lose && may_campaign() && !self.is_sole_voter())
    }

    /// Whether this member leads, or has a recent message of its leader. A learner never gives up a silent one.
    pub(crate) fn hears_leader(&self) -> bool {
        self.is_leader() || (self.leader().is_some() && !self.is_leader_silent())
    }

    fn is_leader_silent(&self) -> bool {
        self.raw.raft.election_elapsed >= self.config.election_ticks as usize
    }

    fn own_standing(&self) -> Standing {
        let log = &self.raw.raft.raft_log;
        (log.last_term(), log.last_index(), Reverse(self.lot(self.config.id.0)))
    }

    /// Voters take turns by rising lots, which differ from term to term. All releases must draw the same ones.
    fn lot(&self, member: u64) -> u64 {
        mix(member ^ mix(self.raw.raft.term))
    }
}

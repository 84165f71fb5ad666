//! Replaces a lost leader without random timeouts: the voters campaign one after another, in an order that all of them
//! can compute.
//!
//! An *ordered election* begins at a voter in these cases. The *stagger* is the time between two voters in the order.
//!
//! | cause | the voter requests pre-votes after |
//! | --- | --- |
//! | there is evidence that its leader has ended | a stagger for each voter before it |
//! | its leader has been silent for one election timeout | a stagger for each voter before it |
//! | its leader requests pre-votes, and so no longer leads | a stagger for each voter before it |
//! | it has restarted, and may have been the leader | a stagger for each voter before it |
//! | it was the leader, and has seen a higher term | the same, plus a heartbeat interval and one more stagger |
//!
//! The election ends when the voter hears a leader, the term rises, or another election timeout has passed. The random
//! timeouts of raft-rs follow, so no schedule can repeat for ever.
//!
//! All this only decides when pre-votes are requested and granted, so safety does not depend on it. A follower that
//! hears its leader grants none, so false evidence deposes no leader that a majority hears.

use std::cmp::Reverse;

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use super::{Consensus, mix};
use crate::base::{Instant, MemberId};

/// The part of a stagger that allows for the flush of a vote, and for voters that notice the loss a little later.
const STAGGER_NS_MIN: u64 = 10_000_000;

/// With at most this many voters and a lost leader, a candidate needs the vote of every other one.
const SMALL_CLUSTER_VOTERS_MAX: usize = 3;

/// Why a member seems to have ended.
pub(crate) enum Evidence {
    ClosedPort,
    NoAnswer,
}

#[derive(Default)]
pub(super) struct Succession {
    /// `None`: the program has not asked for ordered elections.
    timing: Option<Timing>,
    /// The members of whose end there is new evidence.
    ended: Vec<(MemberId, Evidence)>,
    /// The last request for a pre-vote since the leader was heard. Its sender may have noticed the loss first.
    early_request: Option<Message>,
    election: Option<OrderedElection>,
    has_started: bool,
}

#[derive(Clone, Copy)]
struct Timing {
    heartbeat_ns: u64,
    /// The time between the campaigns of two voters.
    stagger_ns: u64,
}

struct OrderedElection {
    /// The term of the lost leader.
    term: u64,
    ticks: u32,
    /// The number of voters that campaign before this one.
    earlier_voter_count: u64,
    /// The best candidate that has had this member's pre-vote since its last campaign. It may be this member.
    pre_voted_for: Option<Candidate>,
    next_campaign: Timer,
}

/// A voter that requests pre-votes. The greater is the better: it has the more up-to-date log, or else the priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    last_log_term: u64,
    last_log_index: u64,
    priority: Priority,
}

/// The voter with the greatest priority campaigns first.
type Priority = Reverse<u64>;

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

impl OrderedElection {
    /// Gives a candidate time to win, before the voters campaign in their order again.
    fn wait_for(&mut self, candidate: Candidate, timing: Timing) {
        let staggers_ns = (self.earlier_voter_count + 1) * timing.stagger_ns;
        self.pre_voted_for = Some(candidate);
        self.next_campaign = Timer::new(timing.heartbeat_ns + staggers_ns);
    }
}

impl Consensus {
    /// Turns ordered elections on, or adapts them to another round trip.
    pub(crate) fn order_elections(&mut self, heartbeat_ns: u64, round_trip_ns: u64) {
        // One round trip is for the pre-votes, and one for the votes.
        let campaign_ns = STAGGER_NS_MIN.saturating_add(round_trip_ns.saturating_mul(2));
        let stagger_ns = campaign_ns.min(2 * heartbeat_ns);
        self.succession.timing = Some(Timing { heartbeat_ns, stagger_ns });
    }

    pub(crate) fn on_round_trip(&mut self, round_trip_ns: u64) {
        if let Some(timing) = self.succession.timing {
            self.order_elections(timing.heartbeat_ns, round_trip_ns);
        }
    }

    pub(crate) fn has_ordered_elections(&self) -> bool {
        self.succession.timing.is_some()
    }

    pub(crate) fn on_ended(&mut self, member: MemberId, evidence: Evidence) {
        self.succession.ended.push((member, evidence));
    }

    /// After the inputs of a turn: acts on evidence, and requests pre-votes if that is due. Returns the leader if it
    /// gives it up.
    pub(crate) fn advance_election(&mut self, now: Instant) -> Option<(MemberId, Evidence)> {
        let ended = std::mem::take(&mut self.succession.ended);
        self.end_outdated_election();
        self.announce_restart();
        let timing = self.election_timing()?;

        let ended_leader =
            ended.into_iter().find(|(member, _)| self.leader() == Some(*member) && !self.is_leader());
        if ended_leader.is_some() {
            self.begin_election();
        }

        if self.succession.election.is_some() {
            assert!(self.leader().is_none(), "a voter campaigns only without a leader");
            self.campaign_if_due(now, timing);
        }
        assert!(ended_leader.is_none() || self.leader().is_none(), "an ended leader is given up at once");
        ended_leader
    }

    /// When `advance_election` has something to do without an input.
    pub(crate) fn next_campaign_at(&self, now: Instant) -> Option<Instant> {
        let timer = &self.succession.election.as_ref()?.next_campaign;
        Some(timer.since.map_or(now, |since| since.plus_ns(timer.lasts_ns)))
    }

    /// A member that has voted for itself may have led until its restart. Its request for pre-votes shows the followers
    /// that it no longer does. It waits until it has applied its log, since it could not serve them earlier.
    fn announce_restart(&mut self) {
        let log = &self.raw.raft.raft_log;
        if self.succession.has_started || log.applied < log.committed || !self.is_booted() {
            return;
        }
        self.succession.has_started = true;

        let may_have_led = self.vote() == Some(self.config.id);
        if may_have_led && self.role() == StateRole::Follower && self.leader().is_none() {
            self.begin_election();
        }
    }

    fn campaign_if_due(&mut self, now: Instant, timing: Timing) {
        let own = self.as_candidate();
        let election = self.succession.election.as_mut().expect("the caller has checked it");

        if election.next_campaign.has_expired(now, timing.heartbeat_ns) {
            election.wait_for(own, timing);
            // With membership changes that are not applied yet, nothing happens until its next campaign.
            let _refused_until_applied = self.raw.campaign();
        }
    }

    /// Precedes the tick of raft-rs. The first tick may follow a heartbeat at once, so it does not count as silence.
    pub(super) fn tick_succession(&mut self) {
        if let Some(election) = &mut self.succession.election {
            election.ticks += 1;
            election.next_campaign.ticks += 1;
        }

        if self.follows_in_order() && self.is_leader_silent() {
            self.begin_election();
            assert!(self.leader().is_none(), "a silent leader is given up");
        }
    }

    /// Whether this member has a leader, and will replace it by an ordered election.
    pub(super) fn follows_in_order(&self) -> bool {
        self.leader().is_some() && !self.is_leader() && self.election_timing().is_some()
    }

    /// Passes a valid message to raft-rs, unless it requests a pre-vote that has to wait or would split the votes.
    pub(super) fn step_in_order(&mut self, message: Message) {
        let is_from_leader = message.from == self.raw.raft.leader_id;
        let is_pre_vote_request = message.get_msg_type() == MessageType::MsgRequestPreVote;
        if !is_pre_vote_request || message.term != self.raw.raft.term + 1 {
            self.succession.early_request.take_if(|_| is_from_leader);

            let has_led = self.is_leader();
            self.step_checked(message);
            if has_led && self.leader().is_none() && self.vote().is_none() {
                self.wait_for_new_leader();
            }
            return;
        }

        if self.follows_in_order() {
            if !is_from_leader && !self.is_leader_silent() {
                self.succession.early_request = Some(message);
                return;
            }
            self.begin_election();
        }

        if self.on_pre_vote_request(&message) {
            self.step_checked(message);
        }
    }

    /// A higher term has deposed this leader. Its candidate may lose, since voters that hear a leader again ignore it.
    /// So this member campaigns if it has not heard of a winner after a heartbeat interval.
    fn wait_for_new_leader(&mut self) {
        self.begin_election();

        let own = self.as_candidate();
        if let (Some(timing), Some(election)) = (self.election_timing(), &mut self.succession.election) {
            election.wait_for(own, timing);
        }
    }

    /// Adapts this member's campaign to that of another. Returns whether raft-rs should respond to the request.
    ///
    /// During an ordered election, the first row that fits applies:
    ///
    /// | the candidate | pre-vote | this member's campaign |
    /// | --- | --- | --- |
    /// | has a less up-to-date log | refused | may begin at once |
    /// | is worse than `pre_voted_for` | no response | may begin at once |
    /// | is `pre_voted_for` | granted | ends |
    /// | is the best so far | granted | ends, and the next one is postponed |
    ///
    /// It begins at once in a small cluster, unless a third member has this one's pre-vote. The candidate cannot win
    /// there without this member, so waiting would only prolong the outage.
    fn on_pre_vote_request(&mut self, request: &Message) -> bool {
        self.end_outdated_election();
        let own = self.as_candidate();
        let priority = self.priority(request.from);
        let candidate =
            Candidate { last_log_term: request.log_term, last_log_index: request.index, priority };
        let is_small_cluster = self.conf().voters.len() <= SMALL_CLUSTER_VOTERS_MAX;
        let (Some(timing), Some(election)) = (self.election_timing(), &mut self.succession.election) else {
            return true;
        };

        let raft = &mut self.raw.raft;
        let has_older_log = !raft.raft_log.is_up_to_date(request.index, request.log_term);
        let is_worse = election.pre_voted_for > Some(candidate);
        if has_older_log || is_worse {
            if is_small_cluster && election.pre_voted_for.is_none_or(|best| best == own) {
                election.next_campaign = Timer::new(0);
            }
            return has_older_log;
        }

        if election.pre_voted_for != Some(candidate) {
            election.wait_for(candidate, timing);
        }
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(election.term, INVALID_ID);
        }
        true
    }

    /// Gives up the leader, if this member takes part in ordered elections.
    pub(super) fn begin_election(&mut self) {
        let Some(timing) = self.election_timing() else { return };
        let term = self.raw.raft.term;
        let lost_leader = self.raw.raft.leader_id;

        let own_priority = self.priority(self.config.id.0);
        let is_earlier = |voter: &&u64| **voter != lost_leader && self.priority(**voter) > own_priority;
        let earlier_voter_count = self.conf().voters.iter().filter(is_earlier).count() as u64;
        assert!(earlier_voter_count < self.conf().voters.len() as u64, "each voter has a turn");
        let next_campaign = Timer::new(earlier_voter_count * timing.stagger_ns);
        self.succession.election =
            Some(OrderedElection { term, ticks: 0, earlier_voter_count, pre_voted_for: None, next_campaign });

        self.raw.raft.become_follower(term, INVALID_ID);
        self.redraw_election_timeout();

        let early_request = self.succession.early_request.take();
        if let Some(request) = early_request.filter(|request| request.term == term + 1) {
            self.step_in_order(request);
        }
    }

    fn end_outdated_election(&mut self) {
        let is_over = self.leader().is_some() || self.election_timing().is_none();
        self.succession.election.take_if(|election| {
            is_over || election.term != self.raw.raft.term || election.ticks >= self.config.election_ticks
        });
    }

    /// `None`: this member leaves elections to the timeouts of raft-rs.
    fn election_timing(&self) -> Option<Timing> {
        if self.is_absent() {
            return None;
        }

        let may_campaign = || self.raw.raft.promotable() && !self.detached && !self.is_installing();
        self.succession
            .timing
            .filter(|_| self.config.pre_vote && !self.may_lose && may_campaign() && !self.is_sole_voter())
    }

    /// Whether this member leads, or has a recent message of its leader. A learner never gives up a silent one.
    pub(crate) fn hears_leader(&self) -> bool {
        self.is_leader() || (self.leader().is_some() && !self.is_leader_silent())
    }

    fn is_leader_silent(&self) -> bool {
        self.raw.raft.election_elapsed >= self.config.election_ticks as usize
    }

    fn as_candidate(&self) -> Candidate {
        let log = &self.raw.raft.raft_log;
        let priority = self.priority(self.config.id.0);
        Candidate { last_log_term: log.last_term(), last_log_index: log.last_index(), priority }
    }

    /// The priorities differ from term to term. All releases must compute the same ones.
    fn priority(&self, member: u64) -> Priority {
        Reverse(mix(member ^ mix(self.raw.raft.term)))
    }
}

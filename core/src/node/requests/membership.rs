//! Membership changes: the checks of the proposing member, and promotions of learners, which only the leader can check.

use std::collections::BTreeMap;

use super::Requests;
use crate::base::{Instant, MemberId};
use crate::conf::ConfChangeKind;
use crate::members::strict::{self, Activity};
use crate::node::proposals::Proposer;
use crate::node::{ClusterView, Turn, View};
use crate::peer::{Caller, PeerMessage, PeerResponse};
use crate::read::{Promotion, Question};
use crate::request::Response;
use crate::status::Status;

impl Requests {
    /// Checks and proposes a membership change. A promotion is forwarded to the leader, which can tell whether the
    /// learner has caught up. With `--strict-reconfig-check`, the change must also leave a healthy quorum.
    pub fn change_membership(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        cluster: &ClusterView,
        caller: Caller,
        author: Proposer,
        change: ConfChangeKind,
    ) {
        if let ConfChangeKind::Promote(id) = change {
            if !view.consensus.is_leader() {
                let deadline = turn.deadline;
                self.pending.promotions.push(Promotion {
                    caller,
                    identity: author.identity,
                    address: author.address,
                    id,
                    deadline,
                    is_refused: false,
                    is_repeated: false,
                });
                return self.send_promotions(turn, view, cluster);
            }
            if let Err(status) = check_caught_up(view, id) {
                return turn.reply(caller, Err(status));
            }
        }
        if let Err(status) = check_strict(view, cluster, turn.now, &change) {
            return turn.reply(caller, Err(status));
        }
        if view.is_overloaded(0) {
            return turn.reply(caller, Err(Status::TooManyRequests));
        }
        self.proposals.propose_change(turn, caller, author, change, &view.state.auth);
    }

    /// After one of this member's changes has been applied, offers the next one to the leader again.
    pub fn repeat_next_change(&mut self, now: Instant, view: &View<'_>, cluster: &ClusterView) {
        let is_safe = |change: &_| check_strict(view, cluster, now, change).is_ok();
        self.proposals.repeat_next_change(view.state, is_safe);
    }

    /// Sends waiting promotions to the leader. If this member leads by now, it checks them itself.
    pub fn send_promotions(&mut self, turn: &mut Turn<'_>, view: &View<'_>, cluster: &ClusterView) {
        if self.pending.promotions.iter().all(|promotion| promotion.is_refused) {
            return;
        }
        if view.consensus.is_leader() {
            let unsent = self.pending.promotions.extract_if(.., |promotion| !promotion.is_refused);
            for Promotion { caller, identity, address, id, .. } in unsent.collect::<Vec<_>>() {
                let author = Proposer { identity, address };
                self.change_membership(turn, view, cluster, caller, author, ConfChangeKind::Promote(id));
            }
        } else if let Some(leader) = view.consensus.leader() {
            for promotion in self.pending.promotions.extract_if(.., |promotion| !promotion.is_refused) {
                let request = promotion.request();
                let number = self.reads.questions.ask(Question::Promotion(promotion));
                let message = PeerMessage::Request { epoch: self.proposals.epoch, number, request };
                turn.send(leader, message);
            }
        }
    }

    /// Handles the leader's response. If that member does not lead, the request is sent again after the next tick.
    pub(super) fn on_promotion_response(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        promotion: Promotion,
        response: &PeerResponse,
    ) {
        let header = view.state.membership_header();
        match response {
            PeerResponse::Promoted { members } => {
                let members = members.clone();
                turn.reply(promotion.caller, Ok(Response::MemberPromote { header, members }));
            }
            // The first copy may have taken effect, so this must not look like a refusal.
            _ if promotion.is_repeated => turn.reply(promotion.caller, Err(Status::Timeout)),
            PeerResponse::Refused(status) => turn.reply(promotion.caller, Err(*status)),
            _ => self.pending.promotions.push(Promotion { is_refused: true, ..promotion }),
        }
    }

    /// On each tick: repeats the promotions that have had no response for an election timeout.
    pub(super) fn repeat_lost_promotions(&mut self, turn: &mut Turn<'_>, view: &View<'_>) {
        let Some(leader) = view.consensus.leader() else { return };

        for (number, request) in self.reads.questions.repeat_promotions(view.config.election_ticks.into()) {
            if view.consensus.is_leader() {
                // The former leader cannot tell the result any more.
                self.on_response(turn, view, number, &PeerResponse::Refused(Status::Timeout));
            } else {
                turn.send(leader, PeerMessage::Request { epoch: self.proposals.epoch, number, request });
            }
        }
    }

    /// On each tick: allows refused promotions to be sent again, and ends those whose deadline has passed.
    /// Source: etcd 3.7.4 server/etcdserver/server.go (PromoteMember).
    pub(super) fn expire_promotions(&mut self, turn: &mut Turn<'_>, has_leader: bool) {
        self.pending.promotions.iter_mut().for_each(|promotion| promotion.is_refused = false);
        let now = turn.now;
        let status = if has_leader { Status::Timeout } else { Status::NoLeader };
        for promotion in self.pending.promotions.extract_if(.., |promotion| promotion.deadline <= now) {
            turn.reply(promotion.caller, Err(status));
        }
        let has_expired =
            |question: &Question| matches!(question, Question::Promotion(sent) if sent.deadline <= now);
        for question in self.reads.questions.take_if(has_expired) {
            let Question::Promotion(promotion) = question else { unreachable!("selected above") };
            turn.reply(promotion.caller, Err(status));
        }
    }
}

pub(super) fn check_strict(
    view: &View<'_>,
    cluster: &ClusterView,
    now: Instant,
    change: &ConfChangeKind,
) -> Result<(), Status> {
    if !view.config.admit.strict_reconfig {
        return Ok(());
    }

    let others = view.state.members.iter().map(|member| member.id);
    // A member whose connection has broken may be down or not. So it counts as connected, but not for long enough.
    // So does one that cannot vote. For its own removal that does not matter, since only the others have to be healthy.
    let is_doubtful = |id| {
        (cluster.is_unreachable(id) || cluster.in_doubt.contains(&id))
            && *change != ConfChangeKind::Remove(id)
    };
    let connected_since =
        |id| cluster.connected_since(id, now).map(|since| if is_doubtful(id) { now } else { since });
    let since: BTreeMap<MemberId, Instant> =
        others.filter_map(|id| Some((id, connected_since(id)?))).collect();
    strict::check(change, &view.state.members, &Activity { me: view.config.id(), now, since: &since })
}

/// On the leader: checks that a learner has nearly all entries of the log.
fn check_caught_up(view: &View<'_>, id: MemberId) -> Result<(), Status> {
    let learner = view.consensus.matched(id).ok_or(Status::MemberNotFound)?;
    let leader = view.consensus.matched(view.config.id()).unwrap_or_default();
    if strict::is_caught_up(learner, leader) { Ok(()) } else { Err(Status::LearnerNotReady) }
}

//! The node's side of `trust`: it shows trust its log and state, and carries out the verdict.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Node, Phase, Turn};
use crate::base::MemberId;
use crate::boundary::Halt;
use crate::introduction::{Introduction, Objection};
use crate::members::Member;
use crate::recover::Loss;
use crate::request::Concern;
use crate::trust::{HostReport, MajorityRuns, Own, Trust};
use crate::verdict::{Grounds, Named, Reason, Verdict};

impl Node {
    /// Whether this member may serve, and if not, why. It changes with the turns, and is [`Verdict::Stop`] after an
    /// [`Effect::Halt`](crate::Effect::Halt) that the member's data has caused.
    pub fn verdict(&self) -> &Verdict {
        self.trust.verdict()
    }

    /// Before the first turn: [`Verdict::SetAside`] if the member's own history has removed it. Only a program whose
    /// hosts join again by themselves needs this. `reports` has one for each other host.
    pub fn verdict_before_start(&self, reports: &[HostReport]) -> Verdict {
        self.trust.verdict_before_start(self.own(), reports)
    }

    /// Whether this member may have forgotten votes or entries, and has not recovered them yet.
    pub fn is_in_doubt(&self) -> bool {
        self.trust.is_in_doubt()
    }

    /// The other members that run, but do not count towards a majority because they are in doubt.
    pub fn members_in_doubt(&self) -> impl Iterator<Item = MemberId> {
        self.trust.members_in_doubt()
    }

    /// In a split brain: the members of the other side that this one has met.
    pub fn other_side(&self) -> Vec<Named> {
        self.trust.other_side(self.own())
    }

    /// Whether this member refuses requests, because its keys differ from another's and no majority decides.
    pub fn is_disputed(&self) -> bool {
        self.integrity.is_disputed()
    }

    /// Refuses a directory that belongs to another member than the one with this node's name and client URLs. Two
    /// processes would otherwise vote under one id. The program calls this before the first turn.
    pub fn check_owner(&self) -> Result<(), Loss> {
        self.trust.check_owner()
    }

    /// If this run forces a new cluster and thereby removes others: all members of the old one.
    pub fn former_members(&self) -> &[Member] {
        self.trust.former_members()
    }

    /// Refuses a forced start if those [`former_members`](Node::former_members) that are `running` can work without
    /// this one. The program calls this before the first turn, which cannot be undone.
    pub fn check_forced_start(&self, running: &[MemberId]) -> Result<(), MajorityRuns> {
        self.trust.check_forced_start(running)
    }

    /// Whether a former member that responds with this introduction is one of those that are `running`. It is not if
    /// it has no leader, and data with which it cannot vote in the old cluster.
    pub fn counts_as_running(&self, other: &Introduction) -> bool {
        self.trust.counts_as_running(self.own(), other)
    }

    /// What this member tells the member `to` about both of them, when a connection begins.
    pub fn introduction(&self, to: MemberId) -> Introduction {
        let lineage = self.consensus.lineage().clone();
        Introduction {
            lineage,
            last_change: self.trust.last_change(self.own()),
            ..self.repeated_introduction(to)
        }
    }

    /// The same for an open connection, without what only strangers need.
    pub fn repeated_introduction(&self, to: MemberId) -> Introduction {
        self.trust.introduction(self.own(), to)
    }

    /// The members to which the program repeats the introduction of this one, on their open connections.
    pub fn acquaintances(&self) -> BTreeSet<MemberId> {
        self.trust.acquaintances(self.own())
    }

    /// Decides whether this member may exchange messages with the sender of an introduction.
    pub fn judge(&self, other: &Introduction) -> Result<(), Objection> {
        self.trust.judge(self.own(), other)
    }

    /// Whether the program may tell the sender of an introduction that it has been removed. That its id was removed is
    /// not enough, since the sender may belong to another cluster with the same ids.
    pub fn confirms_removal(&self, other: &Introduction) -> bool {
        self.trust.confirms_removal(self.own(), other)
    }

    pub(super) fn own(&self) -> Own<'_> {
        Own {
            state: &self.machine.state,
            consensus: &self.consensus,
            is_serving: self.phase == Phase::Serving,
            has_proposed: self.requests.proposals.has_begun(),
            wall_ms: self.requests.proposals.stamper.wall_ms().unwrap_or(0),
        }
    }

    /// Like `own`, for a method that changes trust.
    fn split(&mut self) -> (&mut Trust, Own<'_>) {
        let own = Own {
            state: &self.machine.state,
            consensus: &self.consensus,
            is_serving: self.phase == Phase::Serving,
            has_proposed: self.requests.proposals.has_begun(),
            wall_ms: self.requests.proposals.stamper.wall_ms().unwrap_or(0),
        };
        (&mut self.trust, own)
    }

    /// Gives Raft the time for the first entry of a leadership. One wrong clock must not decide how far that skips.
    pub(super) fn set_time_of_claim(&mut self) {
        let wall_ms = self.own().wall_ms;
        let awaits_skip = self.consensus.lineage().awaits_skip();
        self.consensus.set_wall_clock(if awaits_skip {
            self.trust.middle_clocks_ms(wall_ms)[1]
        } else {
            wall_ms
        });
    }

    pub(super) fn on_ledger(&mut self, contents: Option<Bytes>) {
        self.trust.on_ledger(contents);
        self.machine.replay.rename_reported_run(|run| self.trust.public_epoch(run));
        self.take_epoch();
    }

    pub(super) fn on_ledger_stored(&mut self, turn: &mut Turn<'_>) {
        self.trust.on_ledger_stored();
        self.take_epoch();
        self.review_trust(turn);
    }

    pub(super) fn on_loss_accepted(&mut self, turn: &mut Turn<'_>, doubt: u64) {
        self.trust.on_loss_accepted(doubt);
        self.review_trust(turn);
    }

    /// The ids of earlier proposals must stay valid, so the epoch changes only before the first one.
    fn take_epoch(&mut self) {
        if !self.requests.proposals.has_begun() {
            self.requests.proposals.epoch = self.trust.public_epoch(self.trust.run());
        }
    }

    pub(super) fn on_introduced(&mut self, turn: &mut Turn<'_>, other: Introduction) {
        let from = other.from;
        let (trust, own) = self.split();

        if let Some(kept) = trust.on_introduced(own, other) {
            self.consensus.forget_acknowledgements(from, kept);
        }
        self.review_trust(turn);
    }

    pub(super) fn on_mistaken_for_another(&mut self, turn: &mut Turn<'_>, other: Introduction) {
        let (trust, own) = self.split();
        trust.on_mistaken_for_another(own, other);
        self.review_trust(turn);
    }

    /// Follows each input that concerns trust, so that the next one already meets its consequences.
    pub(super) fn review_trust(&mut self, turn: &mut Turn<'_>) {
        let is_serving = self.phase == Phase::Serving;
        if !self.trust.needs_review(is_serving) {
            return;
        }

        let connected = if is_serving { Vec::new() } else { self.cluster.connected(turn.now) };
        let (trust, own) = self.split();
        let review = trust.review(own, &connected);
        self.consensus.restrain(review.restraint);
        turn.effects.extend(review.effects);
        self.cluster.in_doubt = self.trust.members_in_doubt().collect();

        if let Some(grounds) = self.trust.due_stop() {
            turn.halt(Halt::BadData(Box::new(grounds.clone())));
        }
    }

    /// Stops this member, because its data is older than the cluster knows it to be.
    pub(super) fn halt_for_loss(&mut self, turn: &mut Turn<'_>, reason: Reason) {
        turn.halt(Halt::BadData(Box::new(self.trust.stop_for_loss(reason))));
    }

    /// The errors that Status reports: what this member waits for, and the members that it refuses.
    pub(super) fn trust_problems(&self) -> impl Iterator<Item = Concern> {
        let grounds = self.verdict().grounds().filter(|_| matches!(self.verdict(), Verdict::Wait(_)));
        // The verdict is that of the last tick, and a leader may have been elected since.
        let grounds = grounds.filter(|_| self.is_in_doubt() || self.consensus.leader().is_none());

        let wait = grounds.map(|Grounds { reason, next_step }| Concern::Waits {
            reason: reason.to_string(),
            next_step: next_step.to_string(),
            is_in_doubt: matches!(reason, Reason::Doubt { .. } | Reason::AloneInDoubt { .. }),
        });

        let refused = self.trust.refused(self.own()).map(|it| Concern::RefusesMember(it.to_string()));
        wait.into_iter().chain(refused)
    }
}

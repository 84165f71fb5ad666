//! How a member recovers that may have forgotten votes or entries.
//!
//! 1. It takes no part in Raft until every other voter has introduced itself in this run. A majority would not do: the
//!    missing one may be the candidate that has its vote.
//! 2. It assumes that it has voted in the highest of their terms, and has acknowledged the newest of their logs. It
//!    cannot have promised more, because each promise was made to one of them.
//! 3. It follows a leader. The doubt ends when its own log has caught up with that assumption.
//!
//! A copy that lacks whole runs has forgotten no other kind of promise. It only needs a new epoch too (`ledger::Skip`).
//!
//! Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), §3.3.

use std::collections::BTreeSet;

use super::{Own, Peer, Review, Trust};
use crate::base::{LogIndex, MemberId, Term};
use crate::boundary::{Effect, Note};
use crate::conf::ConfCommand;
use crate::introduction::Introduction;
use crate::ledger::{Doubt, DoubtCause};
use crate::raft::{Position, Restraint};
use crate::verdict::{Awaited, Grounds, NextStep, Reason, Remedy, Verdict};
use crate::wal::frame::boot_record_of;

/// Election timeouts for which a member waits after a torn append. A power failure must not need an operator.
const TORN_ELECTIONS: u64 = 10;

/// Election timeouts in which the voter with the newest log can win, before any other may.
const HEAD_START_ELECTIONS: u64 = 3;

/// Clocks disagree if they differ by more than this. Restored members then wait for a further one, for so many
/// election timeouts.
const CLOCKS_APART_MS: u64 = 10_000;
const TIE_ELECTIONS: u64 = 10;

/// How far this run has come with its doubt.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Recovery {
    /// If there is a doubt, the member waits for the other voters.
    #[default]
    Asking,
    CatchingUp,
    /// An operator has accepted the loss at this tick.
    Excused(u64),
    /// Evidence of a loss is about the one that is repaired.
    Done,
}

impl Trust {
    pub(super) fn begin_doubt(&mut self, cause: DoubtCause) {
        if self.ledger.current.cause() < Some(cause) {
            let id = self.settings.run;
            self.ledger.current.doubt = Some(Doubt { cause, id, explanation: String::new() });
        }
    }

    /// `mine`: the introduction of this member to the sender of `other`.
    pub(super) fn doubt_if_behind(&mut self, own: Own<'_>, mine: &Introduction, other: &Introduction) {
        let lacks_run = mine.is_older_copy_for(other);
        if lacks_run {
            let known = boot_record_of(other.of_receiver.published).max(other.of_receiver.sighting.frame);
            self.ledger.current.skip.pass(known, boot_record_of(self.settings.run));
        }

        let is_behind =
            lacks_run || mine.is_behind_recollection_of(other) || self.is_overtaken_by(own, other);
        if is_behind && !self.has_caught_up(own) {
            self.begin_doubt(DoubtCause::OlderLog);
        }
    }

    /// A majority of the voters cannot lack a committed entry unless one of them has lost it. The member that knows of
    /// it may be a learner, or gone, so they could wait for ever. Each of them doubts, so that all voters together, or
    /// an operator, can give the entry up. This member may well be intact, so the doubt ends if a voter has the entry.
    pub(super) fn review_missing_commit(&mut self, own: Own<'_>, review: &mut Review) {
        if self.lacks_commit_with_majority(own) {
            self.begin_doubt(DoubtCause::MissingCommit);
        } else if self.ledger.current.cause() == Some(DoubtCause::MissingCommit)
            && self.recovery == Recovery::Asking
        {
            self.ledger.current.doubt = None;
            review.effects.push(Effect::Note(Note::DoubtEnded { is_proved: true }));
        }
    }

    fn lacks_commit_with_majority(&self, own: Own<'_>) -> bool {
        let has_leader = own.consensus.hears_leader() || self.present().any(|other| other.has_leader);
        let committed = self.peers.values().map(|peer| peer.latest.committed).max().unwrap_or_default();
        if has_leader || self.has_caught_up(own) || own.consensus.last_position() >= committed {
            return false;
        }

        let voters = self.all_voters(own);
        let present = || self.present().filter(|other| voters.contains(&other.from));
        let is_majority = voters.contains(&self.settings.id) && 2 * (1 + present().count()) > voters.len();
        is_majority && present().all(|voter| voter.last < committed)
    }

    pub fn on_loss_accepted(&mut self, id: u64) {
        let is_meant =
            self.ledger.current.doubt().is_some_and(|doubt| doubt.id == id && doubt.may_be_accepted());
        if is_meant && !matches!(self.recovery, Recovery::Excused(_)) {
            self.recovery = Recovery::Excused(self.ticks);
            self.has_news = true;
        }
    }

    /// Whether evidence of a loss comes too late to matter.
    pub(super) fn has_caught_up(&self, own: Own<'_>) -> bool {
        own.is_serving || matches!(self.recovery, Recovery::Excused(_) | Recovery::Done)
    }

    /// The least that a member demands of a candidate at any start, since a loss may have left no trace: what another
    /// member knows to be committed, and for a while all that another voter has. A member that has met all voters
    /// demands no more than the best of them has, so a learner holds up no election.
    pub(super) fn preferred_log(&self, own: Own<'_>, connected: &[MemberId]) -> Position {
        if self.awaits_late_voters(own, connected) || self.awaits_another_clock(own) {
            return Position { term: Term(u64::MAX), index: LogIndex(u64::MAX) };
        }

        let demanded_for = |peer: &Peer| {
            let is_learner =
                self.origin.members.get(peer.latest.from).is_some_and(|member| member.is_learner);
            let committed = peer.latest.committed;
            if self.has_head_start(peer) && !is_learner {
                committed.max(peer.processes.first_meeting().last)
            } else {
                committed
            }
        };
        let demanded = self.peers.values().map(demanded_for).max().unwrap_or_default();
        if self.recovery != Recovery::CatchingUp {
            return demanded;
        }

        let voters = self.other_voters(own);
        let logs = voters.iter().filter_map(|voter| self.peers.get(voter)).map(|peer| peer.latest.last);
        demanded.min(logs.max().unwrap_or_default())
    }

    /// When a whole cluster starts, its members may be copies of which none has seen the others with more. The voter
    /// that is a moment late may then have the newest, so no leader is elected without it for a while.
    fn awaits_late_voters(&self, own: Own<'_>, connected: &[MemberId]) -> bool {
        let is_early = self.ticks < HEAD_START_ELECTIONS * self.settings.election_ticks && !self.is_impatient;
        if !is_early || self.served_run == 0 {
            return false;
        }

        let has_kept_running = |other: &Introduction| other.has_leader || other.runs.current_has_served();
        // An etcd sends no introduction, so it is there when its messages arrive.
        let is_late = |voter: &MemberId| match self.peers.contains_key(voter) {
            true => !self.has_met(*voter),
            false => !connected.contains(voter) && !self.refusals.contains_key(voter),
        };
        let is_whole_start = !self.peers.is_empty() && !self.present().any(has_kept_running);
        is_whole_start && self.other_voters(own).iter().any(is_late)
    }

    /// After a restore, the clocks decide the next revision. If they are divided, a late voter can break the tie.
    fn awaits_another_clock(&self, own: Own<'_>) -> bool {
        if !own.consensus.lineage().awaits_skip()
            || self.ticks >= TIE_ELECTIONS * self.settings.election_ticks
        {
            return false;
        }
        let [lower_ms, upper_ms] = self.middle_clocks_ms(own.wall_ms);
        upper_ms.abs_diff(lower_ms) > CLOCKS_APART_MS && !self.missing_voters(own).is_empty()
    }

    fn has_met(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| !peer.processes.may_be_only_a_copy(self.now()))
    }

    fn has_head_start(&self, peer: &Peer) -> bool {
        self.ticks < peer.processes.first_meeting().tick + HEAD_START_ELECTIONS * self.settings.election_ticks
            && !self.is_impatient
    }

    /// Advances the recovery, and sets what Raft must not do. Returns what the member waits for while it doubts.
    pub(super) fn recover(&mut self, own: Own<'_>, review: &mut Review) -> Option<Awaited> {
        review.restraint = Restraint::default();
        let cause = self.ledger.current.cause()?;

        let election_ticks = self.settings.election_ticks;
        let ends_at_tick = match self.recovery {
            Recovery::Excused(tick) => Some(tick + HEAD_START_ELECTIONS * election_ticks),
            _ => (cause == DoubtCause::TornAppend).then_some(TORN_ELECTIONS * election_ticks),
        };
        if ends_at_tick.is_some_and(|tick| self.ticks >= tick) {
            self.end_doubt(false, review);
            return None;
        }

        let voters = self.other_voters(own);
        if self.recovery == Recovery::Asking {
            if let Some(awaited) = self.awaited(own, cause, &voters) {
                review.restraint = Restraint::ABSENT;
                return Some(awaited);
            }
            self.recovery = Recovery::CatchingUp;
        }

        // A learner may have entries of a term that all voters have forgotten, which must not get a second leader.
        let term =
            self.peers.values().map(|peer| peer.processes.first_meeting().term).max().unwrap_or_default();
        let peers = || voters.iter().filter_map(|voter| self.peers.get(voter));
        let promised = peers().map(|peer| peer.processes.first_meeting().last).max().unwrap_or_default();
        if own.consensus.has_stored(term, promised) {
            self.end_doubt(self.recovery == Recovery::CatchingUp, review);
            return None;
        }

        review.restraint = Restraint { voted_in: term, promised, ..Restraint::default() };
        if own.consensus.last_position() >= promised {
            return Some(Awaited::OwnLog);
        }
        let holders = peers().filter(|peer| peer.latest.last >= promised).map(|peer| peer.latest.from);
        Some(Awaited::Entry { index: promised.index, holders: self.all_named(own, holders) })
    }

    /// What the member has to wait for before it takes part in Raft.
    fn awaited(&self, own: Own<'_>, cause: DoubtCause, voters: &[MemberId]) -> Option<Awaited> {
        let unmet = self.all_named(own, voters.iter().copied().filter(|voter| !self.has_met(*voter)));
        if !unmet.is_empty() {
            return Some(Awaited::Voters(unmet));
        }
        if !own.is_replayed() {
            return Some(Awaited::OwnLog);
        }

        if voters.is_empty() {
            let knows_its_cluster =
                self.origin.members.get(self.settings.id).is_some() && !own.consensus.has_partial_bootstrap();
            if !knows_its_cluster {
                return Some(Awaited::AnyMember);
            }
            return (cause >= DoubtCause::OlderLog).then_some(Awaited::Operator);
        }

        // A write may be lost if all that have acknowledged it are damaged.
        let is_majority = 2 * self.damaged_voters(own).len() > self.all_voters(own).len();
        (cause == DoubtCause::DamagedAppend && is_majority).then_some(Awaited::Operator)
    }

    fn damaged_voters(&self, own: Own<'_>) -> Vec<MemberId> {
        let voters = self.all_voters(own).into_iter();
        voters.filter(|voter| self.cause_of(*voter) == Some(DoubtCause::DamagedAppend)).collect()
    }

    /// Also keeps the reason in the ledger, where `holdfastutl accept-loss` finds it.
    pub(super) fn verdict_of_doubt(
        &mut self,
        own: Own<'_>,
        awaited: Awaited,
        review: &mut Review,
    ) -> Verdict {
        let cause = self.ledger.current.cause().expect("the member waits because of a doubt");
        let named = self.named(own, self.settings.id);

        // No other member can help the only voter, so it fails in a way that its supervisor notices.
        if awaited == Awaited::Operator && self.other_voters(own).is_empty() {
            let remedy = match cause {
                DoubtCause::Outdated => Remedy::Replace,
                _ => Remedy::AcceptLoss(vec![named.clone()]),
            };
            let reason = Reason::AloneInDoubt { own: named, cause };
            self.explain_doubt(&reason, review);
            return Verdict::Stop(Grounds::new(reason, remedy));
        }

        let next_step = match awaited {
            Awaited::Operator => {
                let damaged = self.all_named(own, self.damaged_voters(own));
                NextStep { start: Vec::new(), remedy: Some(Remedy::AcceptLoss(damaged)) }
            }
            Awaited::Voters(_) | Awaited::Entry { .. } => self.way_out(own, &self.missing_voters(own)),
            Awaited::AnyMember | Awaited::OwnLog => NextStep::default(),
        };
        // A member that only waits for its disk is about to end its doubt.
        let is_nearly_done = awaited == Awaited::OwnLog && self.recovery != Recovery::Asking;
        let reason = Reason::Doubt { own: named, cause, awaited };
        if !is_nearly_done {
            self.explain_doubt(&reason, review);
        }
        Verdict::Wait(Grounds { reason, next_step })
    }

    fn missing_voters(&self, own: Own<'_>) -> Vec<MemberId> {
        let is_missing = |voter: &MemberId| self.present().all(|other| other.from != *voter);
        self.other_voters(own).into_iter().filter(is_missing).collect()
    }

    fn explain_doubt(&mut self, reason: &Reason, review: &mut Review) {
        let doubt = self.ledger.current.doubt.as_mut().expect("the caller has found it");
        let explanation = reason.to_string();

        if !std::mem::replace(&mut self.has_explained, true) || doubt.explanation != explanation {
            doubt.explanation.clone_from(&explanation);
            review.effects.push(Effect::Note(Note::Doubting(explanation)));
        }
    }

    fn end_doubt(&mut self, is_proved: bool, review: &mut Review) {
        let is_excused = matches!(self.recovery, Recovery::Excused(_));
        self.recovery = if is_proved || is_excused { Recovery::Done } else { Recovery::Asking };
        self.ledger.current.doubt = None;
        review.effects.push(Effect::Note(Note::DoubtEnded { is_proved }));
    }

    /// The other voters of the newest membership that any member has applied, and those that any log adds. A
    /// member that has just started has applied little, and may not know which of its entries are committed.
    pub(super) fn other_voters(&self, own: Own<'_>) -> Vec<MemberId> {
        let state = own.state;
        let introductions = || self.peers.values().map(|peer| &peer.latest);
        let newest =
            introductions().filter(|other| other.applied > state.applied).max_by_key(|other| other.applied);
        let applied = newest.map_or(state.applied, |other| other.applied);

        let mut voters: BTreeSet<MemberId> = match newest {
            Some(other) => other.voters.iter().copied().collect(),
            None => state.members.voters().map(|voter| voter.id).collect(),
        };
        if applied < self.origin.last_index {
            voters.extend(self.origin.members.voters().map(|voter| voter.id));
        }
        let coming = introductions().flat_map(|other| &other.coming_voters);
        voters.extend(coming.filter(|(index, _)| *index > applied).map(|(_, voter)| *voter));

        voters.remove(&self.settings.id);
        voters.into_iter().collect()
    }

    /// The other voters, and this member unless it is a learner.
    pub(super) fn all_voters(&self, own: Own<'_>) -> Vec<MemberId> {
        let id = self.settings.id;
        let is_learner = own.state.members.get(id).is_some_and(|member| member.is_learner);

        let mut voters = self.other_voters(own);
        voters.extend((!is_learner).then_some(id));
        voters.sort_unstable();
        voters
    }
}

impl Own<'_> {
    /// Whether the member has applied all entries that it knows to be committed.
    pub(super) fn is_replayed(&self) -> bool {
        self.state.applied >= self.consensus.committed()
    }

    /// The entries that add a voter and are not applied yet, each with that voter.
    pub(super) fn coming_voters(&self) -> Vec<(LogIndex, MemberId)> {
        let changes = self.consensus.changes_after(self.state.applied);
        changes
            .filter_map(|(index, data)| Some((index, ConfCommand::decode(data).ok()?.new_voter()?)))
            .collect()
    }
}

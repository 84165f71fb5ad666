//! How a member recovers that may have forgotten votes or entries.
//!
//! 1. It takes no part in Raft until every other voter has introduced itself in this run. A majority would not do: the
//!    missing one may be the candidate that has its vote.
//! 2. It assumes that it has voted in the highest of their terms, and has acknowledged the newest of their logs. It
//!    cannot have promised more, because each promise was made to one of them.
//! 3. It follows a leader. The doubt ends when its own log has caught up with that assumption.
//!
//! Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), §3.3.

use std::collections::BTreeSet;

use super::Peer;
use crate::base::{LogIndex, MemberId};
use crate::boundary::{FurtherOutput, OUTDATED_DATA};
use crate::conf::ConfCommand;
use crate::ledger::{Cause, Doubt};
use crate::node::{Node, Phase};
use crate::raft::{Position, Restraint};

/// Election timeouts for which a member waits after a torn append. A power failure must not need an operator.
const TORN_ELECTIONS: u64 = 10;

/// Election timeouts in which the voter with the newest log can win, before any other may.
const HEAD_START_ELECTIONS: u64 = 3;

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

impl Node {
    pub(super) fn begin_doubt(&mut self, cause: Cause) {
        if self.trust.ledger.current.cause() < Some(cause) {
            self.trust.ledger.current.doubt =
                Some(Doubt { cause, id: self.epoch(), explanation: String::new() });
        }
    }

    pub(in crate::node) fn on_loss_accepted(&mut self, id: u64) {
        let is_meant =
            self.trust.ledger.current.doubt().is_some_and(|doubt| doubt.id == id && doubt.may_be_accepted());
        if is_meant && !matches!(self.trust.recovery, Recovery::Excused(_)) {
            self.trust.recovery = Recovery::Excused(self.trust.ticks);
            self.trust.has_news = true;
        }
    }

    /// Whether this member may have forgotten votes or entries, and has not recovered them yet.
    pub fn is_in_doubt(&self) -> bool {
        self.trust.ledger.current.doubt.is_some()
    }

    /// Whether evidence of a loss comes too late to matter.
    pub(super) fn has_caught_up(&self) -> bool {
        self.phase == Phase::Serving || matches!(self.trust.recovery, Recovery::Excused(_) | Recovery::Done)
    }

    /// Advances the recovery, and tells Raft what this member must not do.
    pub(super) fn review_doubt(&mut self) {
        let mut restraint = match self.trust.ledger.current.cause() {
            _ if self.trust.verdict.is_some() || self.awaits_objections() => {
                Restraint { is_absent: true, ..Restraint::default() }
            }
            Some(cause) => self.recover(cause),
            None => Restraint::default(),
        };

        if !self.has_caught_up() {
            restraint.preferred = self.preferred_log();
        }
        self.consensus.restrain(restraint);
    }

    /// The least that a member demands of a candidate at any start, since a loss may have left no trace: what another
    /// member knows to be committed, and for a while all that another voter has.
    fn preferred_log(&self) -> Position {
        let patience = HEAD_START_ELECTIONS * u64::from(self.config.election_ticks);
        let demanded_for = |Peer { latest, first_last, first_tick, .. }: &Peer| {
            let is_new = self.trust.ticks < first_tick + patience && !self.trust.is_impatient;
            let has_head_start = is_new && !self.is_known_learner(latest.from);
            if has_head_start { latest.committed.max(*first_last) } else { latest.committed }
        };
        self.trust.peers.values().map(demanded_for).max().unwrap_or_default()
    }

    fn is_known_learner(&self, member: MemberId) -> bool {
        self.trust.origin.members.get(member).is_some_and(|member| member.is_learner)
    }

    fn recover(&mut self, cause: Cause) -> Restraint {
        let voters = self.other_voters();
        let election_ticks = u64::from(self.config.election_ticks);
        let ends_at_tick = match self.trust.recovery {
            Recovery::Excused(tick) => Some(tick + HEAD_START_ELECTIONS * election_ticks),
            _ => (cause == Cause::TornAppend).then_some(TORN_ELECTIONS * election_ticks),
        };
        if ends_at_tick.is_some_and(|tick| self.trust.ticks >= tick) {
            return self.end_doubt(false);
        }

        if self.trust.recovery == Recovery::Asking {
            if let Some(awaited) = self.awaited(cause, &voters) {
                self.explain_doubt(&awaited);
                self.stop_if_alone(cause, &voters);
                return Restraint { is_absent: true, ..Restraint::default() };
            }
            self.trust.recovery = Recovery::CatchingUp;
        }

        let peers = || voters.iter().filter_map(|voter| self.trust.peers.get(voter));
        let term = peers().map(|peer| peer.first_term).max().unwrap_or_default();
        let promised = peers().map(|peer| peer.first_last).max().unwrap_or_default();
        self.consensus.assume_vote_in(term);

        if self.consensus.has_stored(promised) {
            return self.end_doubt(self.trust.recovery == Recovery::CatchingUp);
        }
        let has_entry =
            |voter: &MemberId| self.trust.peers.get(voter).is_some_and(|peer| peer.latest.last >= promised);
        let holders: Vec<MemberId> = voters.iter().copied().filter(has_entry).collect();
        if self.consensus.last_position() < promised {
            self.explain_doubt(&format!("entry {} from {}", promised.index, self.names(&holders)));
        }
        Restraint { promised, ..Restraint::default() }
    }

    /// The other voters of the newest membership that any member has applied, and those that any log adds. A
    /// member that has just started has applied little, and may not know which of its entries are committed.
    pub(super) fn other_voters(&self) -> Vec<MemberId> {
        let state = self.state();
        let logged_through = self.trust.origin.last_index;
        let introductions = || self.trust.peers.values().map(|peer| &peer.latest);
        let newest =
            introductions().filter(|other| other.applied > state.applied).max_by_key(|other| other.applied);
        let applied = newest.map_or(state.applied, |other| other.applied);

        let mut voters: BTreeSet<MemberId> = match newest {
            Some(other) => other.voters.iter().copied().collect(),
            None => state.members.voters().map(|voter| voter.id).collect(),
        };
        if applied < logged_through {
            voters.extend(self.trust.origin.members.voters().map(|voter| voter.id));
        }
        let coming = introductions().flat_map(|other| &other.coming_voters);
        voters.extend(coming.filter(|(index, _)| *index > applied).map(|(_, voter)| *voter));

        voters.remove(&self.id());
        voters.into_iter().collect()
    }

    /// The entries that add a voter and are not applied yet, each with that voter.
    pub(super) fn coming_voters(&self) -> Vec<(LogIndex, MemberId)> {
        let changes = self.consensus.changes_after(self.state().applied);
        changes
            .filter_map(|(index, data)| Some((index, ConfCommand::decode(data).ok()?.new_voter()?)))
            .collect()
    }

    /// What the member has to wait for before it takes part in Raft.
    fn awaited(&self, cause: Cause, voters: &[MemberId]) -> Option<String> {
        let peer = |voter: &MemberId| self.trust.peers.get(voter);
        let missing: Vec<MemberId> = voters.iter().copied().filter(|voter| peer(voter).is_none()).collect();
        if !missing.is_empty() {
            return Some(self.names(&missing));
        }
        if self.state().applied < self.consensus.committed() {
            return Some("the replay of its log".to_owned());
        }
        if voters.is_empty() {
            return (cause >= Cause::OlderLog)
                .then(|| "an operator, since it knows no other voter".to_owned());
        }

        // A write may be lost if all that have acknowledged it are damaged.
        let is_damaged = |peer: &&Peer| peer.latest.doubt == Some(Cause::DamagedAppend);
        let is_voter = usize::from(!self.view().is_learner());
        let damaged_count = is_voter + voters.iter().filter_map(peer).filter(is_damaged).count();
        let is_majority = 2 * damaged_count > is_voter + voters.len();
        (cause == Cause::DamagedAppend && is_majority)
            .then(|| "an operator, since a majority is damaged".to_owned())
    }

    /// No other member can help the only voter, so it fails in a way that its supervisor notices.
    fn stop_if_alone(&mut self, cause: Cause, voters: &[MemberId]) {
        let is_replayed = self.state().applied >= self.consensus.committed();
        let knows_its_cluster =
            self.trust.origin.members.get(self.id()).is_some() && !self.consensus.has_partial_bootstrap();
        if !voters.is_empty() || !is_replayed || !knows_its_cluster {
            return;
        }

        self.trust.verdict = Some(match cause {
            Cause::Outdated => format!("{}: {OUTDATED_DATA}", cause.text()),
            _ => format!(
                "this member may have lost acknowledged writes, because {}, and there is no other voter; unless a \
                 learner or a backup has them, run `holdfastutl accept-loss` to continue with what is left",
                cause.text()
            ),
        });
    }

    fn explain_doubt(&mut self, awaited: &str) {
        let doubt = self.trust.ledger.current.doubt.as_mut().expect("the caller has found it");
        let explanation = format!(
            "this member waits for {awaited}: {}, so it may lack acknowledged writes",
            doubt.cause.text()
        );

        if !std::mem::replace(&mut self.trust.has_explained, true) || doubt.explanation != explanation {
            doubt.explanation.clone_from(&explanation);
            self.outputs.push_back(FurtherOutput::Doubting(explanation));
        }
    }

    fn end_doubt(&mut self, is_proved: bool) -> Restraint {
        let is_excused = matches!(self.trust.recovery, Recovery::Excused(_));
        self.trust.recovery = if is_proved || is_excused { Recovery::Done } else { Recovery::Asking };
        self.trust.ledger.current.doubt = None;
        self.outputs.push_back(FurtherOutput::DoubtEnded { is_proved });
        Restraint::default()
    }
}

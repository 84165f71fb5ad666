//! Decides whether this member and the others may count, since any of them may have lost or replaced its data.
//!
//! - Members with different histories or logs (`log_comparison`) refuse each other, and the odd one stops (`refusals`).
//! - A member whose directory lacks a run that the cluster has logged stops too. It needs a new id.
//! - A member that may have lost only the end of its log recovers it from the others (`doubt`).
//! - A member that knows no other voter first waits for objections (`lone_start`).
//!
//! A single other member never stops a member that serves clients, because that other one may be the bad one.

mod doubt;
mod ledger_file;
mod log_comparison;
mod lone_start;
mod refusals;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::origin::Origin;
use super::{Node, Phase, Turn};
use crate::base::{Lsn, MemberId, Term};
use crate::boundary::FurtherOutput;
use crate::introduction::{Introduction, Objection, Recollection, Runs};
use crate::ledger::{Cause, Ledger, Sighting};
use crate::members::Member;
use crate::raft::{BOOTSTRAP_TERM, Position};
use crate::recover::Loss;
use crate::seen::HistoryId;
use crate::state::State;
use crate::wal::frame::boot_record_of;
use crate::wal::seal::Tail;
use doubt::Recovery;
use ledger_file::LedgerFile;
use log_comparison::Fingerprints;
pub use lone_start::MajorityRuns;
use refusals::Refusal;

/// Limit for the members whose introductions are kept although the state does not contain them.
const UNKNOWN_MEMBERS_MAX: usize = 64;

/// The number of its earlier runs that a member names once it serves clients.
const EARLIER_RUNS_MAX: usize = 16;

/// What this member knows about its own data and that of the others. Not replicated.
#[derive(Default)]
pub(super) struct Trust {
    origin: Origin,
    /// Whether the program stores the ledger and exchanges introductions.
    is_enabled: bool,
    /// Whether this member omits the waits that a timer ends.
    is_impatient: bool,
    /// Whether anything has happened since the last review.
    has_news: bool,
    ticks: u64,
    /// For so many ticks, this member only waits for objections to its start.
    objection_ticks: u64,
    /// The last tick at which this member had a leader.
    led_at_tick: u64,
    ledger: LedgerFile,
    recovery: Recovery,
    /// Whether this run has reported its doubt.
    has_explained: bool,
    peers: BTreeMap<MemberId, Peer>,
    refusals: BTreeMap<MemberId, Refusal>,
    /// The revision at which this run began to serve clients.
    first_revision: Option<i64>,
    fingerprints: Fingerprints,
    /// Why the member stops, as soon as its doubt is stored.
    verdict: Option<String>,
}

/// A member that was accepted.
struct Peer {
    latest: Introduction,
    /// When this member first met its current run, and its term and the end of its log then.
    first_tick: u64,
    first_term: Term,
    first_last: Position,
    /// Whether one of the two had no history yet when they were last compared.
    is_provisional: bool,
}

impl Trust {
    pub fn new(origin: Origin, state: &State) -> Trust {
        let mut trust = Trust { origin, ..Trust::default() };
        trust.on_applied(state);
        trust
    }

    /// An entry or a snapshot has been applied completely.
    pub fn on_applied(&mut self, state: &State) {
        self.fingerprints.record(state);
    }

    pub fn tick(&mut self, has_leader: bool) {
        self.ticks += 1;
        self.has_news = true;
        if has_leader {
            self.led_at_tick = self.ticks;
        }
    }

    pub fn on_ledger_stored(&mut self) {
        self.ledger.on_stored();
        self.has_news = true;
    }

    /// Whether the log must not be written yet. New entries would hide the damage from the next start.
    pub fn holds_log(&self) -> bool {
        let is_serious = self.ledger.current.cause() >= Some(Cause::DamagedAppend);
        (is_serious && self.ledger.has_unstored_doubt()) || self.verdict.is_some()
    }
}

impl Node {
    /// Refuses a directory that belongs to another member than the one with this node's name and client URLs. Two
    /// processes would otherwise vote under one id. The program calls this before the first turn.
    pub fn check_owner(&self) -> Result<(), Loss> {
        let members = &self.trust.origin.members;
        let is_meant = |member: &Member| {
            member.name == self.config.name && member.client_urls == self.config.client_urls
        };
        let is_another =
            members.get(self.id()).is_some_and(|own| own.is_started() && own.name != self.config.name);

        if is_another && members.iter().any(is_meant) {
            return Err(Loss::OtherOwner { owner: self.id(), name: self.config.name.clone() });
        }
        Ok(())
    }

    /// What this member tells the member `to` about both of them.
    pub fn introduction(&self, to: MemberId) -> Introduction {
        let Node { trust, consensus, .. } = self;
        let state = self.state();
        let matched = consensus.matched(to).filter(|_| consensus.is_leader());
        let diverged = trust.refusals.get(&to).filter(|refusal| self.log_differs_from(&refusal.introduction));
        let of_receiver = Recollection {
            published: trust.origin.published_run(state, to),
            sighting: trust.ledger.current.sightings.get(&to).copied().unwrap_or_default(),
            acknowledged: matched.and_then(|index| consensus.position_of(index)).unwrap_or_default(),
            is_removed: state.members.is_removed(to)
                || self.former_members().iter().any(|former| former.id == to),
            diverged_run: diverged.map_or(0, |refusal| refusal.introduction.runs.current()),
        };

        Introduction {
            from: self.id(),
            history: self.history(),
            runs: self.runs(),
            frame: consensus.durable_frame(),
            term: consensus.term(),
            last: consensus.last_position(),
            committed: consensus.position_of(consensus.committed()).unwrap_or_default(),
            voters: state.members.voters().map(|voter| voter.id).collect(),
            coming_voters: self.coming_voters(),
            applied: state.applied,
            has_leader: consensus.hears_leader(),
            doubt: trust.ledger.current.cause(),
            is_warned: trust.ledger.has_stored(Cause::OlderLog) || self.has_caught_up(),
            is_unused_founder: self.is_unused_founder(),
            of_receiver,
            samples: self.samples(),
            fingerprints: self.fingerprints(),
            first_runs: trust.ledger.current.first_runs(),
        }
    }

    /// Decides whether this member may exchange messages with the sender of an introduction.
    pub fn judge(&self, other: &Introduction) -> Result<(), Objection> {
        self.introduction(other.from).compare(other)?;

        // Often, only the member with the longer log can see a difference.
        let differs = other.of_receiver.diverged_run == self.epoch() || self.log_differs_from(other);
        if differs { Err(Objection::Diverged) } else { Ok(()) }
    }

    /// A joining member passes through the earlier histories of the log, until it reaches its own addition.
    fn history(&self) -> Option<HistoryId> {
        let origin = &self.trust.origin;
        let is_member = origin.members.get(self.id()).or(self.state().members.get(self.id())).is_some();
        let history = origin.history(self.state());
        let has_followed = self.state().applied_term > BOOTSTRAP_TERM
            || (self.consensus.last_position().term > BOOTSTRAP_TERM && !self.consensus.is_installing());

        (is_member && (has_followed || history != HistoryId::default())).then_some(history)
    }

    fn runs(&self) -> Runs {
        let earlier = &self.trust.origin.earlier_runs;
        let omitted = if self.phase == Phase::Serving {
            earlier.epochs.len().saturating_sub(EARLIER_RUNS_MAX)
        } else {
            0
        };
        let epochs = [&earlier.epochs[omitted..], &[self.epoch()]].concat();

        Runs {
            first: self.trust.ledger.current.first_run,
            since: if omitted > 0 { boot_record_of(epochs[0]) } else { earlier.since },
            epochs,
            published: self.trust.origin.published_run(self.state(), self.id()),
        }
    }

    pub(super) fn on_ledger(&mut self, contents: Option<Bytes>) {
        let found = contents.map(Ledger::decode).transpose();
        let is_damaged = found.is_err();
        let found = found.ok().flatten().filter(|ledger| ledger.owner == self.id());
        let first_run = self.runs().epochs.first().copied().filter(|epoch| boot_record_of(*epoch) == Lsn(1));

        self.trust.ledger = LedgerFile::new(found, self.id(), first_run);
        self.trust.is_enabled = true;
        self.trust.has_news = true;

        // An operator who forces a new cluster has chosen this data, whatever it lacks.
        if !self.former_members().is_empty() {
            self.trust.ledger.current.doubt = None;
            return;
        }
        if is_damaged {
            self.begin_doubt(Cause::DamagedLedger);
        }
        let has_others = self.trust.origin.members.voters().any(|voter| voter.id != self.id());
        match self.trust.origin.tail {
            Tail::Torn if has_others && !self.trust.is_impatient => self.begin_doubt(Cause::TornAppend),
            Tail::Damaged => self.begin_doubt(Cause::DamagedAppend),
            Tail::Torn | Tail::Clean => {}
        }
    }

    /// Sets `Options::omits_cautious_start`, before the ledger is passed.
    pub(super) fn omit_cautious_start(&mut self) {
        self.trust.is_impatient = true;
    }

    pub(super) fn on_introduced(&mut self, other: Introduction) {
        let from = other.from;
        let is_member = self.state().members.get(from).is_some();
        let is_kept = self.trust.peers.contains_key(&from) || self.trust.refusals.contains_key(&from);
        let is_full = self.trust.peers.len() + self.trust.refusals.len() >= UNKNOWN_MEMBERS_MAX;
        if !self.trust.is_enabled || from == self.id() || (is_full && !is_member && !is_kept) {
            return;
        }

        self.trust.has_news = true;
        if let Err(objection) = self.judge(&other) {
            self.trust
                .refusals
                .insert(from, Refusal { objection, introduction: other, tick: self.trust.ticks });
            return;
        }
        self.trust.refusals.remove(&from);
        self.recall_first_runs(&other);

        let own = self.introduction(from);
        let is_behind = own.is_behind_recollection_of(&other) || self.is_overtaken_by(&other);
        if is_behind && !self.has_caught_up() {
            self.begin_doubt(Cause::OlderLog);
        }
        if is_member {
            self.update_recollection(&own, &other);
        }

        let same_run =
            self.trust.peers.get(&from).filter(|peer| peer.latest.runs.current() == other.runs.current());
        let first_tick = same_run.map_or(self.trust.ticks, |peer| peer.first_tick);
        let first_term = same_run.map_or(other.term, |peer| peer.first_term);
        let first_last = same_run.map_or(other.last, |peer| peer.first_last);
        let is_provisional = own.history.and(other.history).is_none();
        self.trust
            .peers
            .insert(from, Peer { latest: other, first_tick, first_term, first_last, is_provisional });
    }

    /// A member without a ledger could not tell its cluster from another one with the same ids, and would connect the
    /// two. So it takes the first runs of all members from the first one that it accepts.
    fn recall_first_runs(&mut self, other: &Introduction) {
        let ledger = &mut self.trust.ledger.current;
        if ledger.first_run != 0 {
            return;
        }

        ledger.first_run = other.of_receiver.sighting.first_run;
        for &(member, first_run) in &other.first_runs {
            if member != ledger.owner && self.trust.origin.members.get(member).is_some() {
                ledger.sightings.entry(member).or_insert(Sighting {
                    first_run,
                    run: first_run,
                    frame: Lsn(1),
                });
            }
        }
    }

    /// Evidence that the other member has lost something is kept until that one is warned.
    fn update_recollection(&mut self, own: &Introduction, other: &Introduction) {
        if other.is_warned && other.doubt.is_some() && other.last < own.of_receiver.acknowledged {
            self.consensus.forget_acknowledgements(other.from, other.committed.index);
        }

        // Before its first election, a member has nothing to forget. And one that follows etcd may go back to it.
        let is_binding = other.term > BOOTSTRAP_TERM && !self.state().follows_etcd();
        let is_evidence = other.runs.end_before(own.of_receiver.sighting) && !other.is_warned;
        if let Some(mut sighting) = other.sighting().filter(|_| is_binding && !is_evidence) {
            if sighting.first_run == 0 {
                sighting.first_run = own.of_receiver.sighting.first_run;
            }
            self.trust.ledger.current.sightings.insert(other.from, sighting);
        }
    }

    /// Whether `from` was accepted before this member had a history, and turns out to have another one.
    pub(super) fn has_other_history(&self, from: MemberId) -> bool {
        let Some(peer) = self.trust.peers.get(&from).filter(|peer| peer.is_provisional) else { return false };
        peer.latest.history.zip(self.history()).is_some_and(|(others, own)| others != own)
    }

    /// Before the inputs of a turn and on each tick: draws the consequences of what this member has learned.
    pub(super) fn review_trust(&mut self, turn: &mut Turn<'_>) {
        if self.phase == Phase::Serving && self.trust.first_revision.is_none() {
            self.trust.first_revision = Some(self.state().kv.revision());
            self.trust.has_news = true;
        }
        if !self.trust.is_enabled || !std::mem::take(&mut self.trust.has_news) {
            return;
        }

        let members = &self.machine.state.members;
        self.trust.peers.retain(|member, _| !members.is_removed(*member));
        self.trust.ledger.current.sightings.retain(|member, _| !members.is_removed(*member));

        self.review_refusals();
        self.review_doubt();

        let trust = &mut self.trust;
        let running_ns = trust.ticks.saturating_mul(self.config.heartbeat_ns);
        self.outputs.extend(trust.ledger.take_due(running_ns).map(FurtherOutput::StoreLedger));
        if let Some(verdict) = trust.verdict.take_if(|_| trust.ledger.has_stored_explanation()) {
            turn.halt(verdict);
        }
    }

    /// The errors that Status reports: the members that this one waits for or refuses.
    pub(super) fn trust_problems(&self, turn: &Turn<'_>) -> Vec<String> {
        let doubt = self.trust.ledger.current.doubt().map(|doubt| doubt.explanation.clone());
        let doubt = doubt.filter(|explanation| !explanation.is_empty());
        doubt.or_else(|| self.explain_start(turn)).into_iter().chain(self.explain_refusals()).collect()
    }

    /// Why a member that trusts its log has not begun to serve clients, if the others are the reason.
    fn explain_start(&self, turn: &Turn<'_>) -> Option<String> {
        if !self.trust.is_enabled || self.phase == Phase::Serving || self.consensus.leader().is_some() {
            return None;
        }

        let takes_part = |voter: &MemberId| {
            let has_doubt = self.trust.peers.get(voter).is_some_and(|peer| peer.latest.doubt.is_some());
            self.cluster.connected_since(*voter, turn.now).is_some() && !has_doubt
        };
        let missing: Vec<MemberId> =
            self.other_voters().into_iter().filter(|voter| !takes_part(voter)).collect();
        (!missing.is_empty()).then(|| {
            format!(
                "this member waits for {}: a leader needs a majority that has all writes",
                self.names(&missing)
            )
        })
    }

    /// Lists members for the operator.
    fn names(&self, ids: &[MemberId]) -> String {
        let name = |id: &MemberId| {
            let former = self.former_members().iter().find(|member| member.id == *id);
            let known = [self.state().members.get(*id), self.trust.origin.members.get(*id), former];
            match known.into_iter().flatten().find(|member| member.is_started()) {
                Some(member) => format!("{} ({id:x})", member.name),
                None => format!("member {id:x}"),
            }
        };
        ids.iter().map(name).collect::<Vec<_>>().join(" and ")
    }
}

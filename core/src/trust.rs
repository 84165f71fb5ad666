//! Decides whether this member and the others may count, since any of them may have lost or replaced its data.
//!
//! `Trust` sees the files with which the run began (`origin`, the ledger), the member's log and state (`Own`), and the
//! introductions of the others. It changes nothing outside of itself: a review returns a `Verdict`, and what Raft must
//! not do.
//!
//! - Members with different histories or lineages refuse each other, and the odd one stops (`refusals`).
//! - A side that has written since the other began is stopped by nothing, and both report that (`sides`).
//! - Members that return after a forced start give way, unless their cluster has gone on (`forced_out`).
//! - A member whose keys differ from those of a majority stops for good.
//! - A member that may have lost the end of its log, or is an older copy, recovers from the others (`doubt`).
//! - A member that knows no other voter first waits for objections (`lone_start`).
//! - Of two processes with one id, one stops (`processes`).
//! - The late introductions of a process that has ended stop nobody (`hearings`).
//! - Only a member's own history lets it set its data aside (`removal`).
//! - A member that waits names the cheapest step that would end the wait (`way_out`).

mod doubt;
mod forced_out;
mod hearings;
mod introducing;
mod ledger_file;
mod lone_start;
mod origin;
mod processes;
mod refusals;
mod removal;
mod sides;
#[cfg(test)]
mod tests;
mod way_out;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::{ClusterId, LogIndex, Lsn, MemberId, Revision};
use crate::boundary::Effect;
use crate::introduction::Introduction;
use crate::ledger::{DoubtCause, Ledger, Skip};
use crate::raft::{Consensus, Restraint};
use crate::state::State;
use crate::verdict::{Grounds, Named, Reason, Remedy, Verdict};
use crate::wal::frame::boot_record_of;
use crate::wal::seal::Tail;
use doubt::Recovery;
use hearings::Hearings;
use ledger_file::LedgerFile;
pub use lone_start::MajorityRuns;
pub(crate) use origin::Origin;
use processes::Processes;
use refusals::Refusal;
pub use removal::{HostReport, Remains};

/// A member counts as present for this time after an introduction. Those are repeated once a second.
const PRESENCE_NS: u64 = 2_500_000_000;

/// What this member knows about its own data and that of the others. Not replicated.
pub(crate) struct Trust {
    settings: Settings,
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
    /// The last member of a cluster with another id that has tried to connect.
    other_cluster: Option<Refusal>,
    hearings: Hearings,
    /// The revision at which this run began to serve clients, and the number of changes of users and members by then.
    first_use: Option<(Revision, u64)>,
    /// The last run that has served clients from this data before this one, or 0.
    served_run: u64,
    /// The last entry with a request that the log had at the start, or that this run has applied.
    last_request: LogIndex,
    /// The first leader of this run, if the cluster has started again with its data.
    newest: Option<Named>,
    /// The runs whose keys differ from those of a majority, by their members.
    differing_runs: BTreeMap<MemberId, u64>,
    /// Invariant: it does not change after `Stop`.
    verdict: Verdict,
}

/// What does not change during a run.
pub(crate) struct Settings {
    pub id: MemberId,
    pub cluster_id: ClusterId,
    pub name: String,
    pub client_urls: Vec<String>,
    /// The epoch of this run in the member's own log.
    pub run: u64,
    pub heartbeat_ns: u64,
    pub election_ticks: u64,
    pub has_force_flag: bool,
}

/// All that trust can see of the running member.
#[derive(Clone, Copy)]
pub(crate) struct Own<'a> {
    pub state: &'a State,
    pub consensus: &'a Consensus,
    pub is_serving: bool,
    /// Whether this run has given its epoch to a proposal.
    pub has_proposed: bool,
    /// The time of its clock, or 0.
    pub wall_ms: i64,
}

/// What the node has to do after a review, besides following the verdict.
pub(crate) struct Review {
    pub restraint: Restraint,
    pub effects: Vec<Effect>,
}

/// A member that was accepted.
struct Peer {
    latest: Introduction,
    latest_tick: u64,
    /// Whether it had a leader when this member first met it.
    was_led_at_first: bool,
    /// Whether one of the two had no history yet when they were last compared.
    is_provisional: bool,
    processes: Processes,
}

impl Trust {
    pub fn new(settings: Settings, origin: Origin, state: &State) -> Trust {
        Trust {
            served_run: origin.published_run(state, settings.id),
            last_request: origin.last_request,
            settings,
            origin,
            is_enabled: false,
            is_impatient: false,
            has_news: false,
            ticks: 0,
            objection_ticks: 0,
            led_at_tick: 0,
            ledger: LedgerFile::default(),
            recovery: Recovery::default(),
            has_explained: false,
            peers: BTreeMap::new(),
            refusals: BTreeMap::new(),
            other_cluster: None,
            hearings: Hearings::default(),
            first_use: None,
            newest: None,
            differing_runs: BTreeMap::new(),
            verdict: Verdict::default(),
        }
    }

    /// Sets `TestOptions::omits_cautious_start`, before the ledger is passed.
    pub fn omit_cautious_start(&mut self) {
        self.is_impatient = true;
    }

    /// Begins to judge, with the contents of the ledger if that file exists.
    pub fn on_ledger(&mut self, contents: Option<Bytes>) {
        let id = self.settings.id;
        let found = contents.map(Ledger::decode).transpose();
        let is_damaged = found.is_err();
        let found = found.ok().flatten().filter(|ledger| ledger.owner == id);
        let found = found.unwrap_or_else(|| Ledger {
            skip: Skip::implied_by(self.served_run, boot_record_of(self.settings.run)),
            ..Ledger::default()
        });
        let oldest_run = self.origin.earlier_runs.epochs.first().copied().unwrap_or(self.settings.run);
        let first_run = (boot_record_of(oldest_run) == Lsn(1)).then_some(oldest_run);

        self.ledger = LedgerFile::new(found, id, first_run);
        self.is_enabled = true;
        self.has_news = true;

        // An operator who forces a new cluster has chosen this data, whatever it lacks.
        if !self.origin.former_members.is_empty() {
            self.ledger.current.doubt = None;
            return;
        }
        if is_damaged {
            self.begin_doubt(DoubtCause::DamagedLedger);
        }
        let has_others = self.origin.members.voters().any(|voter| voter.id != id);
        match self.origin.tail {
            Tail::Torn if has_others && !self.is_impatient => self.begin_doubt(DoubtCause::TornAppend),
            Tail::Damaged => self.begin_doubt(DoubtCause::DamagedAppend),
            Tail::Torn | Tail::Clean => {}
        }
    }

    pub fn on_ledger_stored(&mut self) {
        self.ledger.on_stored();
        self.has_news = true;
    }

    /// A request or a snapshot has been applied completely.
    pub fn on_applied(&mut self, state: &State) {
        self.last_request = self.last_request.max(state.applied);
    }

    /// A majority has other keys than this member or another one. Its introductions tell all.
    pub fn on_outvoted(&mut self, member: MemberId) {
        if member == self.settings.id {
            self.begin_doubt(DoubtCause::DifferentData);
        } else if let Some(peer) = self.peers.get(&member) {
            self.differing_runs.insert(member, peer.latest.runs.current());
        }
        self.has_news = true;
    }

    /// Whether a majority has contradicted the keys of the last run of another member.
    pub fn is_outvoted(&self, member: MemberId) -> bool {
        let is_last =
            |run: &u64| self.peers.get(&member).is_none_or(|peer| peer.latest.runs.current() == *run);
        self.differing_runs.get(&member).is_some_and(is_last)
    }

    pub fn tick(&mut self, has_leader: bool) {
        self.ticks += 1;
        self.has_news = true;
        if has_leader {
            self.led_at_tick = self.ticks;
        }
    }

    pub fn leaderless_ticks(&self) -> u64 {
        self.ticks - self.led_at_tick
    }

    /// Whether a review could change anything.
    pub fn needs_review(&self, is_serving: bool) -> bool {
        self.is_enabled && (self.has_news || (is_serving && self.first_use.is_none()))
    }

    /// Draws the consequences of what this member has learned. `connected`: the members from which messages arrive,
    /// which includes those that run etcd.
    pub fn review(&mut self, own: Own<'_>, connected: &[MemberId]) -> Review {
        self.has_news = false;
        if own.is_serving && self.first_use.is_none() {
            let kv = &own.state.kv;
            self.first_use = Some((kv.current(), kv.stamps.administration.numbers().end));
            self.newest = self.newest_at_start(own);
        }

        let members = &own.state.members;
        self.peers.retain(|member, _| !members.is_removed(*member));
        self.ledger.current.sightings.retain(|member, _| !members.is_removed(*member));
        self.differing_runs.retain(|member, _| !members.is_removed(*member));
        self.review_refusals(own);
        // If a crash undoes a forced start, the flag has to act again.
        if own.consensus.is_booted() {
            self.ledger.current.has_force_flag = self.settings.has_force_flag;
        }

        let mut review = Review { restraint: Restraint::ABSENT, effects: Vec::new() };
        if !self.is_stopping() {
            self.verdict = self.decide(own, connected, &mut review);
        }

        let running_ns = self.ticks.saturating_mul(self.settings.heartbeat_ns);
        review.effects.extend(self.ledger.take_due(running_ns).map(Effect::StoreLedger));
        review
    }

    /// The first rule that fits applies. The member is absent from Raft unless its recovery says otherwise.
    fn decide(&mut self, own: Own<'_>, connected: &[MemberId], review: &mut Review) -> Verdict {
        if self.ledger.current.cause() == Some(DoubtCause::DifferentData) {
            return Verdict::Stop(self.stop_for_good(DoubtCause::DifferentData, Reason::DifferentData));
        }
        if let Some(grounds) = self.grounds_of_duplicate(own).or_else(|| self.grounds_of_other_cluster(own)) {
            return Verdict::Stop(grounds);
        }
        if let Some(verdict) = self.verdict_of_refusals(own) {
            return verdict;
        }
        if self.awaits_objections() {
            return self.grounds_of_claim(own).map_or_else(Verdict::default, Verdict::Wait);
        }

        self.review_missing_commit(own, review);
        let awaited = self.recover(own, review);
        if !self.has_caught_up(own) {
            review.restraint.preferred = self.preferred_log(own, connected);
        }
        // The proposals of this run must not use an epoch that a crash would make the member forget.
        review.restraint.is_absent |= self.ledger.has_unstored_skip();

        match awaited {
            Some(awaited) => self.verdict_of_doubt(own, awaited, review),
            None => match self.grounds_of_leaderless_start(own, connected) {
                Some(grounds) => Verdict::Wait(grounds),
                None => Verdict::Serve { newest: self.newest.clone() },
            },
        }
    }

    /// The next run may meet only members that know less, or none. So the ledger keeps the reason.
    fn stop_for_good(&mut self, cause: DoubtCause, reason: Reason) -> Grounds {
        self.begin_doubt(cause);
        self.ledger.current.doubt.iter_mut().for_each(|doubt| doubt.explanation = reason.to_string());
        Grounds::new(reason, Remedy::Replace)
    }

    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// The member stops at once, because its log or its leader shows that it has lost data.
    pub fn stop_for_loss(&mut self, reason: Reason) -> Grounds {
        let grounds = Grounds::new(reason, Remedy::Replace);
        self.verdict = Verdict::Stop(grounds.clone());
        grounds
    }

    /// Why the member stops now. It first stores its doubt, since the next run may meet only members that know less.
    pub fn due_stop(&self) -> Option<&Grounds> {
        let Verdict::Stop(grounds) = &self.verdict else { return None };
        self.ledger.has_stored_explanation().then_some(grounds)
    }

    fn is_stopping(&self) -> bool {
        matches!(self.verdict, Verdict::Stop(_))
    }

    /// Whether the log must not be written yet. New entries would hide the damage from the next start.
    pub fn holds_log(&self) -> bool {
        let is_serious = self.ledger.current.cause() >= Some(DoubtCause::DamagedAppend);
        (is_serious && self.ledger.has_unstored_doubt()) || self.is_stopping()
    }

    pub fn is_in_doubt(&self) -> bool {
        self.ledger.current.doubt.is_some()
    }

    /// The other members that run, but do not count because they are in doubt.
    pub fn members_in_doubt(&self) -> impl Iterator<Item = MemberId> {
        self.present().filter(|other| other.doubt.is_some()).map(|other| other.from)
    }

    /// Whether this member has accepted that one, which still runs.
    pub fn is_present(&self, member: MemberId) -> bool {
        self.present().any(|other| other.from == member)
    }

    /// The epoch of this run in the member's own log.
    pub fn run(&self) -> u64 {
        self.settings.run
    }

    /// The epoch by which the cluster knows this run of the member's own log.
    pub fn public_epoch(&self, run: u64) -> u64 {
        self.ledger.skip().epoch(run)
    }

    /// The latest introductions of the accepted members that still run.
    fn present(&self) -> impl Iterator<Item = &Introduction> {
        let oldest_tick = self.ticks.saturating_sub(self.ticks_in(PRESENCE_NS));
        self.peers.values().filter(move |peer| peer.latest_tick >= oldest_tick).map(|peer| &peer.latest)
    }

    /// A long heartbeat interval makes this at least two ticks, since the first may follow at once.
    fn ticks_in(&self, duration_ns: u64) -> u64 {
        duration_ns.div_ceil(self.settings.heartbeat_ns.max(1)).max(2)
    }

    fn named(&self, own: Own<'_>, id: MemberId) -> Named {
        if id == self.settings.id {
            return Named { id, name: self.settings.name.clone() };
        }

        let former = self.origin.former_members.iter().find(|member| member.id == id);
        let known = [own.state.members.get(id), self.origin.members.get(id), former];
        let started = known.into_iter().flatten().find(|member| member.is_started());
        Named { id, name: started.map(|member| member.name.clone()).unwrap_or_default() }
    }

    fn all_named(&self, own: Own<'_>, ids: impl IntoIterator<Item = MemberId>) -> Vec<Named> {
        ids.into_iter().map(|id| self.named(own, id)).collect()
    }

    pub fn assert_invariants(&self, own: Own<'_>) {
        let id = self.settings.id;
        assert!(!self.peers.contains_key(&id), "a member does not accept itself");
        assert!(!self.refusals.contains_key(&id), "a member does not refuse itself");
        assert!(self.led_at_tick <= self.ticks, "a member has had no leader in the future");
        assert!(!matches!(self.verdict, Verdict::SetAside(_)), "data is set aside only before a start");
        self.ledger.assert_invariants();

        if self.is_stopping() {
            assert!(own.consensus.is_absent(), "a member that stops takes no part in Raft");
        }
        let waits_for_voters = self.is_in_doubt() && self.recovery == Recovery::Asking;
        if waits_for_voters && !self.has_news {
            assert!(own.consensus.is_absent(), "a member in doubt takes no part until it has met all voters");
        }
    }
}

//! What this member tells the others, and what it learns from their introductions.

use std::collections::BTreeSet;

use super::hearings::Hearing;
use super::{Own, Peer, Processes, Trust};
use crate::base::{LogIndex, MemberId};
use crate::introduction::{Introduction, Objection, Recollection, Runs};
use crate::ledger::DoubtCause;
use crate::lineage::{ClaimCause, LastChange};
use crate::raft::BOOTSTRAP_TERM;
use crate::seen::HistoryId;
use crate::wal::frame::boot_record_of;

/// Limit for the members whose introductions are kept although the state does not contain them.
const UNKNOWN_MEMBERS_MAX: usize = 64;

/// The number of its earlier runs that a member names once it serves clients.
const EARLIER_RUNS_MAX: usize = 16;

impl Trust {
    /// What this member tells the member `to` about both of them.
    pub fn introduction(&self, own: Own<'_>, to: MemberId) -> Introduction {
        let Own { state, consensus, .. } = own;
        let listed = self.origin.members.get(self.settings.id).filter(|member| member.is_started());

        Introduction {
            from: self.settings.id,
            history: self.history(own),
            runs: self.runs(own),
            frame: self.ledger.skip().frame(consensus.durable_frame()),
            term: consensus.term(),
            last: consensus.last_position(),
            committed: consensus.position_of(consensus.committed()).unwrap_or_default(),
            voters: state.members.voters().map(|voter| voter.id).collect(),
            coming_voters: own.coming_voters(),
            applied: state.applied,
            has_leader: consensus.hears_leader(),
            doubt: self.ledger.current.cause(),
            is_warned: self.ledger.has_stored(DoubtCause::OlderLog) || self.has_caught_up(own),
            is_unused_founder: self.is_unused_founder(own),
            may_skip_runs: self.is_enabled && !own.has_proposed,
            has_moved: listed.is_some_and(|member| member.client_urls != self.settings.client_urls),
            of_receiver: self.recollection(own, to),
            first_runs: self.ledger.current.first_runs(),
            exchange: Some(self.hearings.exchange_with(to)),
            lineage: consensus.lineage().since(consensus.committed()),
            logged_ms: self.logged_ms(own),
            wall_ms: own.wall_ms,
            ahead_ms: 0,
            cluster_id: Some(self.settings.cluster_id),
            last_change: LastChange::default(),
            differing_runs: self.differing_runs.iter().map(|(member, run)| (*member, *run)).collect(),
        }
    }

    /// The two middle ones among the clocks of this member and of those that it has accepted. They are the same one if
    /// their number is odd. A minority of the clocks may be wrong.
    pub fn middle_clocks_ms(&self, wall_ms: i64) -> [i64; 2] {
        let others = self.present().map(|other| other.wall_ms).filter(|wall_ms| *wall_ms > 0);
        let mut times: Vec<i64> = others.chain([wall_ms]).collect();
        times.sort_unstable();
        [times[(times.len() - 1) / 2], times[times.len() / 2]]
    }

    /// An older copy does not list the members that have joined since. One may lead, and must hear of its doubt.
    pub fn acquaintances(&self, own: Own<'_>) -> BTreeSet<MemberId> {
        let listed = own.state.members.iter().map(|member| member.id);
        listed.chain(self.peers.keys().copied()).filter(|id| *id != self.settings.id).collect()
    }

    fn recollection(&self, own: Own<'_>, of: MemberId) -> Recollection {
        let Own { state, consensus, .. } = own;
        let matched = consensus.matched(of).filter(|_| consensus.is_leader());
        let diverged =
            self.refusals.get(&of).filter(|refusal| self.log_differs_from(own, &refusal.introduction));
        let is_former = self.origin.former_members.iter().any(|former| former.id == of);

        Recollection {
            published: self.origin.published_run(state, of),
            sighting: self.ledger.current.sightings.get(&of).copied().unwrap_or_default(),
            acknowledged: matched.and_then(|index| consensus.position_of(index)).unwrap_or_default(),
            is_removed: state.members.is_removed(of) || is_former,
            diverged_run: diverged.map_or(0, |refusal| refusal.introduction.runs.current()),
            duplicate_run: self.duplicate_run(of).unwrap_or(0),
        }
    }

    /// Decides whether this member may exchange messages with the sender of an introduction.
    pub fn judge(&self, own: Own<'_>, other: &Introduction) -> Result<(), Objection> {
        self.introduction(own, other.from).compare(other)?;

        // Often, only the member that has committed more can see a difference.
        let is_told = other.of_receiver.diverged_run == self.public_epoch(self.settings.run);
        if is_told || self.log_differs_from(own, other) { Err(Objection::Diverged) } else { Ok(()) }
    }

    /// Whether this member's log shows that the sender has another one, or can no longer show that it has the same.
    pub(super) fn log_differs_from(&self, own: Own<'_>, other: &Introduction) -> bool {
        if self.history(own).and(other.history).is_none() {
            return false;
        }
        let consensus = own.consensus;
        let lineage = consensus.lineage();

        let committed_by_both = consensus.committed().min(other.committed.index);
        let has_forked = other
            .lineage
            .id_at(committed_by_both)
            .is_some_and(|id| lineage.id_at(committed_by_both) != Some(id));

        // Raft would never resolve the conflict between their entries, and either may have been acknowledged.
        let has_second_leader = other.recent_lineage().iter().any(|others| {
            others.claim.cause == ClaimCause::Election
                && lineage.elected_in(others.term).is_some_and(|own| own != others.claim.id)
        });

        // Entries from before the lineage can only be compared by their terms.
        let has_other_term = other.committed.index == committed_by_both
            && consensus.position_of(committed_by_both).is_some_and(|mine| mine != other.committed);

        has_forked || has_second_leader || has_other_term
    }

    /// A joining member passes through the earlier histories of the log, until it reaches its own addition.
    pub(super) fn history(&self, own: Own<'_>) -> Option<HistoryId> {
        let Own { state, consensus, .. } = own;
        let id = self.settings.id;
        let lists = [&self.origin.members, &state.members];
        let was_added = lists.iter().any(|members| members.get(id).is_some() || members.is_removed(id));
        let history = self.origin.history(state);
        let has_followed = state.applied_term > BOOTSTRAP_TERM
            || (consensus.last_position().term > BOOTSTRAP_TERM && !consensus.is_installing());

        (was_added && (has_followed || history != HistoryId::default())).then_some(history)
    }

    /// The runs before a skip are not named, so the others cannot miss one of them.
    fn runs(&self, own: Own<'_>) -> Runs {
        let earlier = &self.origin.earlier_runs;
        let skip = self.ledger.skip();
        let omitted = if own.is_serving { earlier.epochs.len().saturating_sub(EARLIER_RUNS_MAX) } else { 0 };
        let since = if omitted > 0 { boot_record_of(earlier.epochs[omitted]) } else { earlier.since };
        let since = since.max(skip.since).min(boot_record_of(self.settings.run));

        let all = earlier.epochs.iter().copied().chain([self.settings.run]);
        Runs {
            first: self.ledger.current.first_run,
            since: skip.frame(since),
            epochs: all.filter(|run| boot_record_of(*run) >= since).map(|run| skip.epoch(run)).collect(),
            published: self.origin.published_run(own.state, self.settings.id),
        }
    }

    /// Returns an index if the sender has lost entries that it has acknowledged: it has kept those up to there.
    pub fn on_introduced(&mut self, own: Own<'_>, mut other: Introduction) -> Option<LogIndex> {
        let from = other.from;
        let is_member = own.state.members.get(from).is_some();
        let is_kept = self.peers.contains_key(&from) || self.hearings.contains(from);
        let is_full = self.peers.len().max(self.hearings.member_count()) >= UNKNOWN_MEMBERS_MAX;
        if !self.is_enabled || from == self.settings.id || (is_full && !is_member && !is_kept) {
            return None;
        }

        self.has_news = true;
        other.compare_clock(own.wall_ms);
        let judgement = self.judge(own, &other);
        let own_run = self.public_epoch(self.settings.run);
        let hearing = self.hearings.on_heard(&other, judgement.is_err(), own_run, self.now());
        if let Err(objection) = judgement {
            self.on_refused(own, other, objection, hearing);
            return None;
        }
        self.refusals.remove(&from);
        for &(member, run) in &other.differing_runs {
            if (member, run) == (self.settings.id, own_run) {
                self.begin_doubt(DoubtCause::DifferentData);
            } else if own.state.members.get(member).is_some() {
                self.differing_runs.entry(member).and_modify(|known| *known = run.max(*known)).or_insert(run);
            }
        }

        let mine = self.introduction(own, from);
        self.doubt_if_behind(own, &mine, &other);
        // A run at another address may be a copy. Its original must not seem to lack what this one writes.
        let is_unconfirmed = other.has_moved && !other.runs.current_has_served();
        if is_member && !is_unconfirmed {
            self.update_sighting(own, &mine, &other);
        }

        let has_forgotten =
            other.is_warned && other.doubt.is_some() && other.last < mine.of_receiver.acknowledged;
        let kept = (is_member && has_forgotten).then_some(other.committed.index);
        self.accept(&mine, other, hearing);
        kept
    }

    fn accept(&mut self, mine: &Introduction, other: Introduction, hearing: Hearing) {
        let now = self.now();
        let peer = self.peers.entry(other.from).or_insert_with(|| Peer {
            latest: other.clone(),
            latest_tick: now.tick,
            was_led_at_first: other.has_leader,
            is_provisional: true,
            processes: Processes::default(),
        });
        peer.processes.on_heard(&other, hearing, now);

        // A copy at another address does not speak for a member that runs at its own.
        if !other.has_moved || !peer.processes.has_unmoved() {
            peer.is_provisional = mine.history.and(other.history).is_none();
            peer.latest = other;
            peer.latest_tick = now.tick;
        }
    }

    /// Evidence that the other member has lost something is kept until that one is warned.
    fn update_sighting(&mut self, own: Own<'_>, mine: &Introduction, other: &Introduction) {
        // Before its first election, a member has nothing to forget. And one that follows etcd may go back to it.
        let is_binding = other.term > BOOTSTRAP_TERM && !own.state.follows_etcd();
        let is_evidence = other.runs.end_before(mine.of_receiver.sighting) && !other.is_warned;

        if let Some(mut sighting) = other.sighting().filter(|_| is_binding && !is_evidence) {
            if sighting.first_run == 0 {
                sighting.first_run = mine.of_receiver.sighting.first_run;
            }
            self.ledger.current.sightings.insert(other.from, sighting);
        }
    }

    /// Whether `from` was accepted before this member had a history, and turns out to have another one.
    pub fn has_other_history(&self, own: Own<'_>, from: MemberId) -> bool {
        let Some(peer) = self.peers.get(&from).filter(|peer| peer.is_provisional) else { return false };
        peer.latest.history.zip(self.history(own)).is_some_and(|(others, own)| others != own)
    }
}

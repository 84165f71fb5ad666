//! Applies committed entries and received snapshots, and updates what depends on them: waiting callers, lease
//! deadlines, connections.

use super::relief::Relief;
use super::{Node, Turn};
use crate::apply::{Applied, Change, Unreadable};
use crate::base::{Instant, LogIndex, Term};
use crate::boundary::{Halt, Note};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::seen::RequestId;
use crate::state::STATE_IS_NEWER;
use crate::txn::Ranges;
use crate::verdict::Reason;

/// How long a removed member continues to send messages, from which the others learn that its removal is committed.
const LEAVE_NS: u64 = 1_000_000_000;

/// Election timeouts in which each other member requests votes, if there is no leader.
const ELECTION_ROUNDS: u64 = 3;

/// Election timeouts after which a removed leader stops even if the others have not confirmed the removal. Once they
/// know of it, they no longer accept messages from this member, so a confirmation can be lost for good.
const REMOVAL_NOTICE_ELECTIONS_MAX: u64 = 60;

impl Node {
    /// Takes committed entries from consensus and applies them, up to the work limit of a turn.
    pub(super) fn apply_entries(&mut self, turn: &mut Turn<'_>) {
        let mut work = self.config.limits.work_max;
        let followed_etcd = self.machine.state.follows_etcd();
        loop {
            self.requests.take_rounds(turn, &self.machine.state, &mut self.consensus);
            self.follow_leader(turn);
            self.machine.replay.end_applying(
                turn,
                &self.machine.state,
                self.config.id(),
                self.consensus.last_index(),
            );
            if !self.may_apply() {
                break;
            }
            let committed = &mut self.consensus.output.committed;
            match self.machine.apply_next(&self.config, committed, &mut work) {
                Ok(Some((applied, ranges))) => self.on_applied(turn, applied, ranges),
                Ok(None) => break,
                Err(Unreadable { why: STATE_IS_NEWER, .. }) => return turn.halt(Halt::NewerState),
                Err(Unreadable { index, why }) => return turn.halt(Halt::UnreadableEntry { index, why }),
            }
        }
        self.work.applying = u64::from(self.config.limits.work_max - work);
        if followed_etcd && !self.machine.state.follows_etcd() {
            self.requests.proposals.on_takeover();
        }
    }

    /// Before a received snapshot replaces the state, applying earlier entries would be useless. And a member that
    /// catches up or replays its log must not apply writes for which only an unfinished compaction makes room.
    pub(super) fn may_apply(&self) -> bool {
        let machine = &self.machine;
        let awaits_compaction = machine.state.kv.is_compacting()
            && !machine.is_applying()
            && (!self.consensus.is_leader() || self.is_replaying())
            && machine.quota.is_overfull(&machine.state);
        !awaits_compaction && !self.consensus.is_installing() && self.consensus.removed_at().is_none()
    }

    /// The state contains all entries up to this one, so only those that followers may need stay in memory.
    fn trim_log(&mut self, index: LogIndex, term: Term) {
        let leadership = self.leadership.as_ref();
        let is_sending_to =
            |member| leadership.is_some_and(|leadership| leadership.snapshots.has_begun(member));
        self.consensus.on_applied(
            index,
            term,
            self.config.keep(&self.machine.state, &self.sizes),
            is_sending_to,
        );
    }

    /// Responds to the caller of an applied entry, and updates the parts of the node that are not replicated.
    fn on_applied(&mut self, turn: &mut Turn<'_>, applied: Applied, ranges: Ranges) {
        if let Some(report) = self.machine.take_report(&applied) {
            turn.note(Note::EntryApplied(report));
        }
        let Applied { index, term, id, result, change } = applied;
        if id != RequestId::default() {
            self.trust.on_applied(&self.machine.state);
        }
        self.trim_log(index, term);
        if let Some(leadership) = &mut self.leadership {
            leadership.on_lease_change(&change, id.counter, turn.now);
        }
        if id.member == self.config.id() && id.epoch == self.requests.epoch() {
            self.memory.applied_counter = self.memory.applied_counter.max(id.counter);
        }
        match change {
            Change::None | Change::Granted { .. } | Change::Checkpointed { .. } => {}
            Change::Revoked { .. } => {
                if let Some(lease) = self.machine.take_ended_lease() {
                    turn.note(Note::LeaseEnded(lease));
                }
            }
            Change::TermStarted => self.on_term_started(turn.now),
            Change::RevisionsSkipped => {
                if !self.machine.replay.is_applying() {
                    turn.note(Note::RevisionsSkipped { revision: self.machine.state.kv.revision() });
                }
                self.watch.on_store_replaced(&self.machine.state.kv);
                self.on_term_started(turn.now);
            }
            Change::Conf(command) => self.on_conf_applied(turn, index, &command),
            // The publication of an earlier run does not show that this one has caught up.
            Change::Published { member }
                if member == self.config.id() && id.epoch == self.requests.epoch() =>
            {
                self.phase.on_published(turn, &self.config);
            }
            Change::Published { .. } => {}
            Change::Compacted { .. } => {}
            // During a replay, `end_applying` reports those that are still in force.
            Change::Versions | Change::Alarm { .. } | Change::Version(_)
                if self.machine.replay.is_applying() => {}
            Change::Versions => self.cluster.versions.on_change(turn, self.machine.state.versions),
            Change::Alarm { member, alarm, is_raised } => {
                turn.note(Note::Alarm { member, alarm, is_raised });
            }
            Change::Version(version) => turn.note(Note::StateVersion { version, is_replayed: false }),
            Change::Auth(event) => self.requests.authentication.on_event(event, (term, index), turn.now),
        }
        if id.member != self.config.id() {
            return;
        }
        if id.epoch != self.requests.epoch() {
            return self.detect_newer_run(turn);
        }
        self.requests.on_applied(turn, &self.machine.state, id.counter, result, ranges);
    }

    /// If this member is the leader and has applied the first entry of its term, every lease gets a new deadline: its
    /// full TTL, or the remaining time in its last checkpoint, plus an election timeout.
    fn on_term_started(&mut self, now: Instant) {
        if self.consensus.is_leader() && self.machine.state.applied_term == self.consensus.term() {
            let leadership = self.leadership.as_mut().expect("it began in an earlier turn");
            leadership.deadlines.promote(now, &self.machine.state.leases, self.config.election_timeout_ns());
        }
    }

    /// Replaces the state with a leader's, once the log durably records that it starts after it.
    pub(super) fn install(&mut self, turn: &mut Turn<'_>) {
        if !self.consensus.has_durable_snapshot() {
            return;
        }
        if self
            .checkpoint
            .incoming()
            .is_some_and(|incoming| incoming.begin_load(self.config.state_version_max))
        {
            self.machine.drop_data();
            // Reads that have begun share long values with the dropped keys.
            self.requests.reads.on_state_replaced();
        }
        let Some(state) = self.checkpoint.take_installed(&mut self.consensus) else { return };
        let (index, term) = (state.applied, state.applied_term);
        if self.machine.state.follows_etcd() {
            self.requests.proposals.forbid_repeats();
        }
        let known = &self.machine.state.members;
        for member in state.members.removed().filter(|id| !known.is_removed(*id) && *id != self.config.id()) {
            self.cluster.on_removed(member);
        }
        self.machine.replace_state(*state);
        self.trust.on_applied(&self.machine.state);
        self.trim_log(index, term);
        self.requests.reads.on_state_replaced();
        self.requests.authentication.on_state_replaced();
        self.watch.on_store_replaced(&self.machine.state.kv);
        self.relief.iter_mut().for_each(Relief::on_state_replaced);
        turn.note(Note::SnapshotInstalled { index });
        self.requests.end_skipped_proposals(turn, &self.machine.state);
        self.end_skipped_promises();
        self.detect_newer_run(turn);
        self.phase.on_state_replaced(turn, &self.config, &self.machine.state, self.requests.epoch());
        self.cluster.connect(turn, &self.consensus, self.machine.state.members.iter());
    }

    /// Decides whether a snapshot that has arrived may be completed. From then on, it is the newest checkpoint.
    pub(super) fn review_snapshot(&mut self, turn: &mut Turn<'_>) {
        let Some(incoming) = self.checkpoint.incoming() else { return };
        let Some((from, state)) = incoming.unreviewed() else { return };

        let what = if !self.consensus.is_continued_by(state.applied, state.applied_term, &state.lineage) {
            "a snapshot of another history"
        } else if self.integrity.distrusts(from) {
            "a snapshot of a member with other keys"
        } else {
            incoming.is_approved = self.integrity.has_compared_once();
            return;
        };
        self.checkpoint.drop_incoming();
        turn.note(Note::PeerRefused { from, what });
    }

    /// Continues to read a received snapshot from its file.
    pub(super) fn load_snapshot(&mut self, turn: &mut Turn<'_>) {
        let Some(incoming) = self.checkpoint.incoming().filter(|incoming| incoming.is_loading()) else {
            return;
        };
        // One chunk is the work of a turn, as when it is sent.
        self.work.maintaining += 1;
        match incoming.continue_load(self.config.limits.checkpoint_piece_bytes_max) {
            Ok(request) => turn.effects.extend(request),
            Err(why) => turn.halt(Halt::UnreadableSnapshot { index: incoming.index(), why }),
        }
    }

    /// Stops this member if the state contains a proposal of a later run of it: the disk was replaced by an older one,
    /// and the other members would drop its new proposals as repeats.
    pub(super) fn detect_newer_run(&mut self, turn: &mut Turn<'_>) {
        if self.machine.state.seen.epoch(self.config.id()) > self.requests.epoch() {
            self.halt_for_loss(turn, Reason::LaterRun { witness: None });
        }
    }

    /// Updates Raft and the connections after a membership change.
    fn on_conf_applied(&mut self, turn: &mut Turn<'_>, index: LogIndex, command: &ConfCommand) {
        let member = command.change.member_id();
        if command.change == ConfChangeKind::Remove(self.config.id()) {
            // It stops taking part in Raft, but sends pending messages before it halts.
            self.consensus.detach(index, turn.now);
            return turn.note(Note::Removed);
        }
        if !matches!(command.change, ConfChangeKind::UpdatePeerUrls { .. }) {
            self.consensus.apply_conf_change(&command.to_raft());
        }
        if member == self.config.id() {
            return;
        }
        match self.machine.state.members.get(member) {
            Some(_) if self.machine.replay.has_connected(index) => {}
            Some(member) => self.cluster.connect(turn, &self.consensus, [member]),
            None => {
                self.cluster.on_removed(member);
                if let Some(leadership) = &mut self.leadership {
                    leadership.snapshots.forget(member);
                }
            }
        }
    }

    /// Stops a removed member after `LEAVE_NS`. A removed leader also waits until enough other members have confirmed
    /// the removal, and a member without a leader until the others have requested its vote.
    pub(super) fn halt_if_removed(&mut self, turn: &mut Turn<'_>) {
        let Some(removed_at) = self.consensus.removed_at() else { return };
        self.consensus.resend_removal_notice();
        let since_ns = turn.now.since_ns(removed_at);
        let timeout_ns = REMOVAL_NOTICE_ELECTIONS_MAX * self.config.election_timeout_ns();
        let leave_ns = if self.consensus.was_removed_without_leader() {
            LEAVE_NS.max(ELECTION_ROUNDS * self.config.election_timeout_ns())
        } else {
            LEAVE_NS
        };
        if since_ns >= leave_ns && (self.consensus.is_dispensable() || since_ns >= timeout_ns) {
            turn.halt(Halt::Removed);
        }
    }
}

//! Applies committed entries, and updates what depends on them: waiting callers, lease deadlines, connections.

use super::peers::detect_newer_run;
use super::{Event, Node, Turn, View};
use crate::apply::{Applied, Change};
use crate::base::LogIndex;
use crate::boundary::Note;
use crate::conf::{ConfChangeKind, ConfCommand};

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
        loop {
            self.take_rounds(turn);
            self.follow_leader(turn);
            let view = &View { config: &self.config, state: &self.state, consensus: &self.consensus };
            self.replay.end_applying(turn, view);
            // A received snapshot will replace the state: applying earlier entries would be useless.
            if self.consensus.is_installing() || self.consensus.removed_at().is_some() {
                break;
            }
            let committed = &mut self.consensus.output.committed;
            match self.applier.step(&mut self.state, committed, &mut work) {
                Ok(Some(applied)) => self.on_applied(turn, applied),
                Ok(None) => break,
                Err(unreadable) => {
                    let (index, why) = (unreadable.index, unreadable.why);
                    return turn.halt(format!("log entry {index} cannot be applied: {why}"));
                }
            }
        }
    }

    /// Responds to the caller of an applied entry, and updates the parts of the node that are not replicated.
    fn on_applied(&mut self, turn: &mut Turn<'_>, applied: Applied) {
        let Applied { index, term, id, result, change } = applied;
        self.consensus.on_applied(index, term, self.config.keep());
        if let Some(leadership) = &mut self.leadership {
            leadership.on_lease_change(&change, id.counter, turn.now);
        }
        match change {
            Change::None | Change::Granted { .. } | Change::Revoked { .. } | Change::Checkpointed { .. } => {}
            Change::TermStarted => self.on_term_started(turn.now),
            Change::Conf(command) => self.on_conf_applied(turn, index, &command),
            Change::Published { member } if member == self.config.id() => {
                self.phase.on_published(turn, &self.config);
            }
            Change::Published { .. } => {}
            Change::Compacted { revision, before, is_clean: true } => {
                self.integrity.hashes.begin(revision, before)
            }
            Change::Compacted { .. } => {}
            // During a replay, `end_applying` reports those that are still in force.
            Change::Versions | Change::Alarm { .. } | Change::Version(_) if self.replay.is_applying() => {}
            Change::Versions => self.cluster.versions.on_change(turn, self.state.versions),
            Change::Alarm { member, alarm, is_raised } => {
                turn.note(Note::Alarm { member, alarm, is_raised });
            }
            Change::Version(version) => turn.note(Note::StateVersion { version }),
            Change::Auth(event) => self.authentication.on_event(event, index, turn.now),
        }
        self.track_size();
        if matches!(result, Some(Ok(_))) {
            self.quota.on_applied(self.applier.needed_bytes(), self.quota_bytes(), self.state.kv.bytes());
        }
        if id.member != self.config.id() {
            return;
        }
        if id.epoch != self.proposals.epoch {
            return detect_newer_run(turn, self.state.seen.epoch(self.config.id()), self.proposals.epoch);
        }
        let Some(waiting) = self.proposals.take_waiting(id.counter) else { return };
        let (Some(caller), Some(result)) = (waiting.caller, result) else { return };
        if waiting.physical && self.state.kv.is_compacting() {
            self.pending.wait(caller, Event::Compacted, result, None);
        } else {
            self.reply(turn, caller, result);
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
        match self.state.members.get(member) {
            Some(_) if self.replay.has_connected(index) => {}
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
        let leave_ns = match self.consensus.was_removed_without_leader() {
            true => LEAVE_NS.max(ELECTION_ROUNDS * self.config.election_timeout_ns()),
            false => LEAVE_NS,
        };
        if since_ns >= leave_ns && (self.consensus.is_dispensable() || since_ns >= timeout_ns) {
            turn.halt("the member has been permanently removed from the cluster".to_owned());
        }
    }
}

//! Passes the messages of other members to the parts that they concern.

use super::{Node, Turn, View};
use crate::base::{LogIndex, MemberId};
use crate::boundary::Note;
use crate::peer::{Caller, PeerMessage};
use crate::raft::MessageError;
use crate::verdict::Reason;

impl Node {
    /// Messages to `member` may have been lost.
    pub(super) fn on_unreachable(&mut self, turn: &mut Turn<'_>, member: MemberId) {
        let is_news = !self.cluster.is_unreachable(member);
        if is_news && self.consensus.leader() == Some(member) && !self.machine.state.follows_etcd() {
            self.requests.proposals.repeat_forwarded();
        }

        self.cluster.on_unreachable(member, turn.now);
        self.log_proposals(turn);
        self.consensus.report_unreachable(member);
    }

    /// Drops a message that no correct member sends. If it shows that this member has lost entries, the member stops.
    fn on_invalid_message(&mut self, turn: &mut Turn<'_>, from: MemberId, error: MessageError) {
        match error {
            MessageError::Lie(what) => turn.note(Note::PeerRefused { from, what }),
            MessageError::LostEntries { commit, last } => {
                let reason = Reason::LostEntries { committed: LogIndex(commit), last: LogIndex(last) };
                self.halt_for_loss(turn, reason);
            }
        }
    }

    pub(super) fn on_peer(&mut self, turn: &mut Turn<'_>, from: MemberId, message: PeerMessage) {
        if from == self.config.id()
            || self.machine.state.members.is_removed(from)
            || self.trust.has_other_history(self.own(), from)
        {
            return;
        }
        // A response must not depend on anything that a power loss could still undo.
        if !self.consensus.is_booted() && !matches!(message, PeerMessage::Raft(_)) {
            return;
        }
        let is_new_connection = self.cluster.on_message_from(from, turn.now);
        match message {
            PeerMessage::Raft(message)
                if self.etcd_move.declines(turn.now, &self.view(), &message)
                    && self.consensus.is_valid(from, &message) => {}
            PeerMessage::Raft(message) => {
                if let Err(error) = self.consensus.step(from, *message) {
                    self.on_invalid_message(turn, from, error);
                }
            }
            PeerMessage::Ping => {
                self.etcd_move.on_ping(
                    turn.now,
                    &View::new(&self.config, &self.machine, &self.consensus),
                    from,
                );
                if is_new_connection {
                    turn.send(from, PeerMessage::Ping);
                }
            }
            // Reports of unknown members are not kept.
            PeerMessage::StateVersion { .. } | PeerMessage::Release { .. }
                if self.machine.state.members.get(from).is_none() => {}
            PeerMessage::StateVersion { state_version } => self.on_state_version(turn, from, state_version),
            PeerMessage::Release { version } => {
                self.cluster.versions.releases.insert(from, (version, turn.now));
            }
            PeerMessage::Forward { commands } => {
                self.requests.proposals.log_forwarded(&mut self.consensus, &self.machine.state, commands)
            }
            PeerMessage::Request { epoch, number, request } => {
                let caller = Caller::Peer { member: from, epoch, number };
                let view = &View::new(&self.config, &self.machine, &self.consensus);
                self.requests.on_request(turn, view, &self.cluster, caller, request);
            }
            PeerMessage::Response { epoch, number, response } => {
                // Responses to requests of an earlier run are ignored.
                if epoch == self.requests.epoch() {
                    let view = &View::new(&self.config, &self.machine, &self.consensus);
                    self.requests.on_response(turn, view, number, &response);
                }
            }
            PeerMessage::SnapshotChunk(_)
                if self.consensus.is_installing()
                    || self.consensus.is_absent()
                    || self.integrity.distrusts(from)
                    || self.consensus.removed_at().is_some() => {}
            PeerMessage::SnapshotChunk(chunk) => {
                self.checkpoint.on_chunk(turn, from, chunk, &self.config, &self.machine.state);
            }
            PeerMessage::SnapshotAck { transfer, next } => {
                if let Some(leadership) = &mut self.leadership {
                    leadership.snapshots.on_ack(&mut self.consensus, from, transfer, next);
                }
            }
        }
    }

    fn on_state_version(&mut self, turn: &mut Turn<'_>, from: MemberId, state_version: u32) {
        self.cluster.versions.state_versions.insert(from, (state_version, turn.now));

        // Until the next tick, changes would get no stamps.
        if self.requests.proposals.stamper.has_clock() {
            let view = &View::new(&self.config, &self.machine, &self.consensus);
            self.cluster.versions.offer_state_version(turn, view, &mut self.requests.proposals, false);
        }
    }
}

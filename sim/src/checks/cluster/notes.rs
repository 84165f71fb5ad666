//! An operator who reads the notes of a process knows its state: each change has a note, and each note is a change.

use std::collections::BTreeSet;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Note};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Alarm;

use super::{Checks, Turn};
use crate::world::environment::Environment;

/// The state of a process according to its notes.
#[derive(Debug, Default)]
pub struct Noted {
    leads: bool,
    leader: Option<(MemberId, u64)>,
    alarms: BTreeSet<(MemberId, Alarm)>,
    is_published: bool,
    is_removed: bool,
    state_version: u32,
    /// The last compaction that it has finished, and the last one that it has hashed.
    compacted: Option<i64>,
    hashed: Option<i64>,
    /// The last compaction that it may have found in a snapshot, or replayed. It needs no note.
    inherited: Option<i64>,
}

impl Noted {
    /// Returns false if the note repeats an earlier one, or contradicts the state after its turn.
    fn take(&mut self, env: &Environment, turn: &Turn<'_>, note: &Note, has_new_state: bool) -> bool {
        let gauges = &turn.gauges;
        match *note {
            Note::BecameLeader { term } => !std::mem::replace(&mut self.leads, true) && term == gauges.term,
            Note::LostLeader { .. } => std::mem::replace(&mut self.leads, false),
            Note::LeaderChanged { before, leader, term } => {
                let known = std::mem::replace(&mut self.leader, leader.map(|leader| (leader, term)));
                known.map(|(known, _)| known) == before && known != self.leader
            }
            Note::Alarm { member, alarm, is_raised: true } => {
                // The end of a replay reports all alarms, also those of an earlier snapshot.
                self.alarms.insert((member, alarm)) || has_new_state || turn.was_replaying
            }
            Note::Alarm { member, alarm, is_raised: false } => {
                self.alarms.remove(&(member, alarm)) || has_new_state
            }
            Note::Published { .. } => {
                // The state does not record which run has proposed an entry of etcd.
                let is_of_this_run = env.plan.settings.begins_with_etcd
                    || turn.node.state().seen.epoch(turn.node.id()) == turn.node.epoch();
                !std::mem::replace(&mut self.is_published, true) && is_of_this_run
            }
            Note::Removed => !std::mem::replace(&mut self.is_removed, true),
            Note::StateVersion { version, .. } => {
                std::mem::replace(&mut self.state_version, version) < version
                    && version <= turn.node.state().version
            }
            Note::Compacted { revision } => {
                self.compacted.replace(revision) < Some(revision) && revision <= gauges.compact_revision
            }
            Note::CompactionHash { revision, .. } => {
                self.hashed.replace(revision) < Some(revision) && revision <= gauges.compact_revision
            }
            Note::SnapshotInstalled { index } | Note::SnapshotSending { index, .. } => {
                index.0 <= gauges.applied
            }
            _ => true,
        }
    }

    /// A change of the state that has no note.
    fn omission(&self, turn: &Turn<'_>) -> Option<String> {
        let gauges = &turn.gauges;
        let is_compaction_noted = self.compacted.max(self.inherited) >= Some(gauges.compact_revision);
        let leader = turn.node.election_status().leader.map(|leader| (leader, gauges.term));
        if self.leads != gauges.is_leader {
            Some(format!("its leadership from {} to {}", self.leads, gauges.is_leader))
        } else if self.leader != leader && !turn.effects.iter().any(acknowledges_snapshot) {
            Some(format!("its leader from {:?} to {leader:?}", self.leader))
        } else if turn.node.is_replaying() {
            None
        } else if !self.alarms.iter().eq(&turn.node.state().alarms) {
            Some(format!("the alarms from {:?} to {:?}", self.alarms, turn.node.state().alarms))
        } else if !gauges.is_compacting && !is_compaction_noted && !turn.node.is_loading() {
            Some(format!("the compact revision from {:?} to {}", self.compacted, gauges.compact_revision))
        } else {
            None
        }
    }
}

impl Checks {
    pub fn check_notes(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let noted = &mut self.runs[m].noted;
        // The changes that a snapshot contains have no notes.
        let mut has_new_state = false;
        for effect in turn.effects {
            let Effect::Note(note) = effect else { continue };
            has_new_state |= matches!(note, Note::SnapshotInstalled { .. });
            if !noted.take(env, turn, note, has_new_state) {
                let what =
                    format!("{m} reports {note:?}, which has not happened now", m = env.plan.names.of(m));
                return env.fail("report", "note-is-true", what);
            }
        }
        if has_new_state {
            noted.alarms = turn.node.state().alarms.iter().copied().collect();
        }
        if has_new_state || turn.was_replaying {
            noted.inherited = Some(turn.gauges.compact_revision);
        }
        if let Some(what) = noted.omission(turn) {
            env.fail(
                "report",
                "change-has-note",
                format!("{m} does not report a change of {what}", m = env.plan.names.of(m)),
            );
        }
    }
}

/// Raft receives a complete snapshot at the end of a turn. If that shows a new leader, the next turn has the note.
fn acknowledges_snapshot(effect: &Effect) -> bool {
    matches!(effect, Effect::Send { message: PeerMessage::SnapshotAck { .. }, .. })
}

//! Finds out whether two logs differ although Raft takes them for equal.
//!
//! Raft compares only indexes and terms. Those repeat in another cluster with the same ids, and after a member has
//! forgotten a vote. The ids of requests do not repeat, so an introduction describes its log by them, in two ways:
//!
//! - *Samples* are the requests in single entries. They serve as long as both members have these entries in memory.
//! - *Fingerprints* cover the requests in all entries up to one. They follow from the state, so they need no entries.

use std::collections::VecDeque;

use crate::base::LogIndex;
use crate::command::Command;
use crate::conf::ConfCommand;
use crate::introduction::Introduction;
use crate::node::Node;
use crate::raft::{Payload, Position};
use crate::seen::RequestId;
use crate::state::State;

/// A member knows the fingerprints of so many entries before the applied one, and of so many after it.
const DISTANCE_MAX: u64 = 1024;

/// The fingerprints of the last applied entries, newest first.
#[derive(Default)]
pub(super) struct Fingerprints {
    applied: LogIndex,
    recent: VecDeque<u64>,
}

impl Fingerprints {
    pub fn record(&mut self, state: &State) {
        let follows_last = state.applied.0 == self.applied.0 + 1;
        self.recent.truncate(if follows_last { DISTANCE_MAX as usize - 1 } else { 0 });
        self.recent.push_front(state.seen.fingerprint());
        self.applied = state.applied;
    }
}

impl Node {
    /// The last entry, and earlier ones at distances that double, since the log of the receiver may be shorter.
    pub(super) fn samples(&self) -> Vec<(Position, RequestId)> {
        let end = self.consensus.last_index().0 + 1;
        let indexes = (0..u64::BITS).map_while(|power| end.checked_sub(1 << power));
        let positions = indexes.map_while(|index| self.consensus.position_of(LogIndex(index)));
        positions.filter_map(|position| Some((position, self.request_at(position)?))).collect()
    }

    /// Those of the applied entry and of the last one.
    pub(super) fn fingerprints(&self) -> Vec<(Position, u64)> {
        let describe = |index| Some((self.consensus.position_of(index)?, self.fingerprint_at(index)?));
        [self.state().applied, self.consensus.last_index()].into_iter().filter_map(describe).collect()
    }

    /// Whether this member's log proves that the sender has another one.
    pub(super) fn log_differs_from(&self, other: &Introduction) -> bool {
        if self.history().and(other.history).is_none() {
            return false;
        }

        let consensus = &self.consensus;
        let committed_by_both = consensus.committed().min(other.committed.index);
        let has_other_term = other.committed.index <= committed_by_both
            && consensus.position_of(other.committed.index).is_some_and(|own| own != other.committed);

        // A leader has all entries of its term.
        let exceeds_leader = consensus.is_leader()
            && other.last.term == consensus.term()
            && other.last.index > consensus.last_index();

        let has_other_request = other
            .samples
            .iter()
            .any(|(position, request)| self.request_at(*position).is_some_and(|own| own != *request));

        let has_other_fingerprint = other.fingerprints.iter().any(|(position, fingerprint)| {
            let must_be_equal = position.index <= committed_by_both
                || consensus.position_of(position.index) == Some(*position);
            must_be_equal && self.fingerprint_at(position.index).is_some_and(|own| own != *fingerprint)
        });

        has_other_term || exceeds_leader || has_other_request || has_other_fingerprint
    }

    fn request_at(&self, position: Position) -> Option<RequestId> {
        request_in(self.consensus.payload_at(position)?)
    }

    fn fingerprint_at(&self, index: LogIndex) -> Option<u64> {
        let Fingerprints { applied, recent } = &self.trust.fingerprints;
        if index.0.abs_diff(applied.0) > DISTANCE_MAX {
            return None;
        }
        if index <= *applied {
            return recent.get((applied.0 - index.0) as usize).copied();
        }

        let mut seen = self.state().seen.clone();
        for unapplied in applied.0 + 1..=index.0 {
            let position = self.consensus.position_of(LogIndex(unapplied))?;
            if let Some(request) = request_in(self.consensus.payload_at(position)?) {
                seen.admit(request);
            }
        }
        Some(seen.fingerprint())
    }
}

/// The request that the state records when it applies this entry.
fn request_in(payload: Payload) -> Option<RequestId> {
    match payload {
        Payload::Empty => None,
        Payload::Command(bytes) => Command::decode_id(&bytes),
        Payload::Conf(bytes) => ConfCommand::decode(bytes)
            .ok()
            .filter(|change| !change.is_bootstrap())
            .map(|change| change.header.id),
    }
}

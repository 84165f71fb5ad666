//! Finds out whether two logs differ although Raft takes them for equal.
//!
//! Raft compares only indexes and terms. Those repeat in another cluster with the same ids, and after a member has
//! forgotten a vote. The ids of requests do not repeat, so an introduction describes its log by them, in two ways:
//!
//! - *Samples* are the requests in single entries. They serve as long as both members have these entries in memory.
//! - *Fingerprints* cover the requests in all entries up to one. They follow from the state, so they need no entries.

use std::collections::{BTreeSet, VecDeque};

use super::{Own, Trust};
use crate::base::LogIndex;
use crate::command::Command;
use crate::conf::ConfCommand;
use crate::introduction::Introduction;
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
    /// Returns whether the state has applied a request since the last call.
    pub fn record(&mut self, state: &State) -> bool {
        let has_new_request = self.recent.front() != Some(&state.seen.fingerprint());
        let follows_last = state.applied.0 == self.applied.0 + 1;
        self.recent.truncate(if follows_last { DISTANCE_MAX as usize - 1 } else { 0 });
        self.recent.push_front(state.seen.fingerprint());
        self.applied = state.applied;
        has_new_request
    }

    /// Those of the applied entry, of the committed one and of the last one. At a start, all three may differ.
    pub fn describe(&self, own: Own<'_>) -> Vec<(Position, u64)> {
        let describe = |index| Some((own.consensus.position_of(index)?, self.at(own, index)?));
        let indexes =
            BTreeSet::from([own.state.applied, own.consensus.committed(), own.consensus.last_index()]);
        indexes.into_iter().filter_map(describe).collect()
    }

    fn at(&self, own: Own<'_>, index: LogIndex) -> Option<u64> {
        let Fingerprints { applied, recent } = self;
        if index.0.abs_diff(applied.0) > DISTANCE_MAX {
            return None;
        }
        if index <= *applied {
            return recent.get((applied.0 - index.0) as usize).copied();
        }

        let mut seen = own.state.seen.clone();
        for unapplied in applied.0 + 1..=index.0 {
            let position = own.consensus.position_of(LogIndex(unapplied))?;
            if let Some(request) = request_in(own.consensus.payload_at(position)?) {
                seen.admit(request);
            }
        }
        Some(seen.fingerprint())
    }
}

impl Own<'_> {
    /// The last entry, and earlier ones at distances that double, since the log of the receiver may be shorter.
    pub(super) fn samples(&self) -> Vec<(Position, RequestId)> {
        let end = self.consensus.last_index().0 + 1;
        let indexes = (0..u64::BITS).map_while(|power| end.checked_sub(1 << power));
        let positions = indexes.map_while(|index| self.consensus.position_of(LogIndex(index)));
        positions.filter_map(|position| Some((position, self.request_at(position)?))).collect()
    }

    fn request_at(&self, position: Position) -> Option<RequestId> {
        request_in(self.consensus.payload_at(position)?)
    }
}

impl Trust {
    /// Whether this member's log proves that the sender has another one.
    pub(super) fn log_differs_from(&self, own: Own<'_>, other: &Introduction) -> bool {
        if self.history(own).and(other.history).is_none() {
            return false;
        }

        let consensus = own.consensus;
        let committed_by_both = consensus.committed().min(other.committed.index);
        let has_other_term = other.committed.index <= committed_by_both
            && consensus.position_of(other.committed.index).is_some_and(|mine| mine != other.committed);

        // A leader has all entries of its term.
        let exceeds_leader = consensus.is_leader()
            && other.last.term == consensus.term()
            && other.last.index > consensus.last_index();

        let has_other_request = other
            .samples
            .iter()
            .any(|(position, request)| own.request_at(*position).is_some_and(|mine| mine != *request));

        let has_other_fingerprint = other.fingerprints.iter().any(|(position, fingerprint)| {
            let must_be_equal = position.index <= committed_by_both
                || consensus.position_of(position.index) == Some(*position);
            must_be_equal
                && self.fingerprints.at(own, position.index).is_some_and(|mine| mine != *fingerprint)
        });

        has_other_term || exceeds_leader || has_other_request || has_other_fingerprint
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

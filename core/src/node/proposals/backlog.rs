//! The forwarded commands in a leader's log that it has not applied yet.
//!
//! A follower repeats a command after each election timeout. If its connection has only stalled, all copies arrive at
//! once, and would multiply the work of a leader that is already behind.

use std::collections::BTreeMap;

use crate::base::{LogIndex, Term};
use crate::command::RequestId;

/// With fewer unapplied entries, a copy costs less than keeping track of every command.
const TRACKED_FROM_COUNT: u64 = 64;

#[derive(Default)]
pub(super) struct Backlog {
    /// A leader's entries stay in its log only as long as its term lasts.
    term: Term,
    /// Each command is at this index or before it.
    commands: BTreeMap<RequestId, LogIndex>,
}

impl Backlog {
    pub fn contains(&self, term: Term, id: RequestId) -> bool {
        self.term == term && self.commands.contains_key(&id)
    }

    /// Notes the commands that the leader has just appended.
    pub fn add(&mut self, term: Term, applied: LogIndex, last: LogIndex, ids: Vec<RequestId>) {
        self.enter(term);
        if last.0 - applied.0 >= TRACKED_FROM_COUNT {
            self.commands.extend(ids.into_iter().map(|id| (id, last)));
        }
    }

    pub fn forget_applied(&mut self, term: Term, applied: LogIndex) {
        self.enter(term);
        self.commands.retain(|_, index| *index > applied);
    }

    pub fn len(&self) -> usize {
        self.commands.len()
    }

    fn enter(&mut self, term: Term) {
        if self.term != term {
            *self = Backlog { term, commands: BTreeMap::new() };
        }
    }
}

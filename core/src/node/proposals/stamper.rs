//! Puts the addresses of this member's clients into their proposals and, on the leader, the time into the log.

use bytes::Bytes;

use crate::base::{Instant, LogIndex, Term};
use crate::boundary::Input;
use crate::changes::ChangesQuery;
use crate::command::Command;
use crate::raft::Consensus;
use crate::stamp::{ClientAddress, Envelope, LeaderTime};
use crate::state::{STAMPS_SINCE, State};

/// Pause between two entries that only log the time, since any reader can cause them.
const TIME_ENTRY_PAUSE_NS: u64 = 20_000_000;

/// What a member knows for the stamps of its proposals.
#[derive(Default)]
pub(in crate::node) struct Stamper {
    /// `None`: the program has not passed its clock, and nothing is stamped.
    wall_ms: Option<i64>,
    /// The log should get the leader's time even without a change, so that the revision at a recent time is certain.
    /// The wish is lost without a leader, or if it is repeated within `TIME_ENTRY_PAUSE_NS`.
    is_time_wanted: bool,
    time_proposed_at: Option<Instant>,
    now: Instant,
    /// Whether all members can read envelopes.
    is_supported: bool,
    /// The time of the state, and since when it has that time.
    applied: (Option<i64>, Instant),
    /// The first entry that was not applied when this turn began.
    first_unapplied: LogIndex,
    logged: Logged,
}

/// What this member has logged as the leader of a term.
#[derive(Clone, Copy, Default)]
pub(super) struct Logged {
    term: Term,
    /// Its last reading of the wall clock, and when that was.
    time: Option<(i64, Instant)>,
    /// Whether a member that gets this far in the log can read envelopes.
    allows_envelopes: bool,
}

impl Stamper {
    pub fn begin_turn(&mut self, now: Instant, state: &State, inputs: &[Input]) {
        self.now = now;
        for input in inputs {
            if let Input::WallClock(unix_ms) = input {
                self.wall_ms = Some(*unix_ms);
            }
        }
        self.is_supported = state.version >= STAMPS_SINCE;
        self.first_unapplied = LogIndex(state.applied.0 + 1);

        let applied_ms = state.kv.stamps.clock.now_ms();
        if applied_ms != self.applied.0 {
            self.applied = (applied_ms, now);
        }
    }

    pub fn wall_ms(&self) -> Option<i64> {
        self.wall_ms
    }

    pub fn has_clock(&self) -> bool {
        self.wall_ms.is_some()
    }

    /// The envelope for the proposal of a client, if the cluster has envelopes.
    pub(super) fn envelope_of(&self, address: Option<ClientAddress>) -> Option<Envelope> {
        (self.is_supported && self.has_clock()).then_some(Envelope { address, time: None })
    }

    pub fn on_question(&mut self, query: &ChangesQuery, state: &State) {
        self.is_time_wanted |= self.wall_ms.is_some_and(|wall_ms| query.needs_newer_time(state, wall_ms));
    }

    /// Whether an entry should be proposed that only logs the time. A leader also needs one after an upgrade, so that
    /// the times of the log begin then, and not with the next change.
    pub(super) fn takes_wish_for_time(&mut self, is_leader: bool) -> bool {
        let lacks_first_time =
            self.applied.0.is_none() && self.logged.time.is_none() && is_leader && self.has_clock();
        let is_due = (std::mem::take(&mut self.is_time_wanted) || lacks_first_time)
            && self.is_supported
            && self.time_proposed_at.is_none_or(|at| self.now.since_ns(at) >= TIME_ENTRY_PAUSE_NS);
        if is_due {
            self.time_proposed_at = Some(self.now);
        }
        is_due
    }

    /// Adds the time to the first of some valid entries, if it has changed, and removes that of an earlier leader from
    /// the others. If the entries enter the log, the result has to be passed to `on_logged`.
    pub(super) fn add_time(&self, consensus: &Consensus, entries: &mut [Bytes]) -> Logged {
        let term = consensus.term();
        let mut logged =
            if self.logged.term == term { self.logged } else { Logged { term, ..Logged::default() } };
        logged.allows_envelopes |= self.is_supported;

        for entry in entries {
            // A leader that still replays its log may not know the state version. The sender of an envelope does.
            logged.allows_envelopes |= Envelope::is_on(entry);
            let time = self.next_time(consensus, &logged);
            if time.is_some() || Envelope::has_time(entry) {
                let (envelope, content) = Envelope::split(entry).expect("the entry is valid");
                *entry = Envelope { time, ..envelope }.around(content);
            }

            if time.is_some() {
                logged.time = self.wall_ms.map(|wall_ms| (wall_ms, self.now));
            }
            if !logged.allows_envelopes {
                logged.allows_envelopes = Command::state_version_of(entry) >= Some(STAMPS_SINCE);
            }
        }
        logged
    }

    fn next_time(&self, consensus: &Consensus, logged: &Logged) -> Option<LeaderTime> {
        let wall_ms = self.wall_ms.filter(|_| logged.allows_envelopes)?;
        match logged.time {
            Some((logged_ms, _)) if logged_ms == wall_ms => None,
            Some((_, at)) => Some(LeaderTime::new(wall_ms, self.now.since_ns(at), true)),
            None => Some(LeaderTime::new(wall_ms, self.least_ns_since_last_time(consensus), false)),
        }
    }

    /// How old the last time that an earlier leader has logged is at least. More would move the log into the future.
    fn least_ns_since_last_time(&self, consensus: &Consensus) -> u64 {
        let has_applied_earlier_terms = self.first_unapplied > consensus.last_index()
            || consensus.position_of(self.first_unapplied).is_some_and(|it| it.term == consensus.term());
        if has_applied_earlier_terms { self.now.since_ns(self.applied.1) } else { 0 }
    }

    pub(super) fn on_logged(&mut self, logged: Logged) {
        self.logged = logged;
    }
}

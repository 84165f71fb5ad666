//! Finds two processes that run with one id, such as a member and a copy of it in a drill.
//!
//! The first introduction of a copy looks like a restart of its original. The difference is that the original goes on.
//! So any member that keeps hearing both names the one with the weaker claim, and that one stops.

use super::hearings::Hearing;
use super::{Own, PRESENCE_NS, Trust};
use crate::base::{MemberId, Term};
use crate::introduction::Introduction;
use crate::raft::Position;
use crate::verdict::{Grounds, Reason, Remedy};

/// Introductions of 0.1.0 that arrive within this time count as one.
const PAUSE_NS: u64 = 500_000_000;

/// The same, if they are refused. A process that runs tries again after five seconds.
const LAST_WORDS_NS: u64 = 4_000_000_000;

/// Limit for the runs of one member that are compared.
const PROCESSES_MAX: usize = 4;

/// The runs of one member that have introduced themselves lately.
#[derive(Default)]
pub(super) struct Processes(Vec<Process>);

#[derive(Clone, Copy)]
struct Process {
    run: u64,
    has_moved: bool,
    is_serving: bool,
    /// Its term and the end of its log in its first introduction.
    first_term: Term,
    first_last: Position,
    /// The ticks of its first introduction, and of its last.
    first_tick: u64,
    last_tick: u64,
    /// By the count of `Hearings`: when it was first heard, and when it was last known to be alive.
    heard_at: u64,
    alive_at: u64,
}

/// When this member met a run of another one, and what that run had then.
#[derive(Clone, Copy)]
pub(super) struct FirstMeeting {
    pub tick: u64,
    pub term: Term,
    pub last: Position,
}

/// The time, and the spans that judge an introduction, in ticks.
#[derive(Clone, Copy)]
pub(super) struct Now {
    pub tick: u64,
    pub pause_ticks: u64,
    pub last_words_ticks: u64,
    pub presence_ticks: u64,
}

impl Processes {
    pub fn on_heard(&mut self, other: &Introduction, hearing: Hearing, now: Now) {
        let run = other.runs.current();
        let is_serving = other.runs.current_has_served();
        // Two starts on equal logs get the same epoch once in 65,536 times.
        let is_sender = |process: &Process| process.run == run && process.has_moved == other.has_moved;
        self.0.retain(|process| is_sender(process) || process.is_present(now));

        if let Some(process) = self.0.iter_mut().find(|process| is_sender(process)) {
            process.is_serving = is_serving;
            process.last_tick = now.tick;
            process.alive_at = process.alive_at.max(hearing.alive_at);
        } else {
            if self.0.len() == PROCESSES_MAX {
                self.0.pop();
            }
            self.0.push(Process {
                run,
                has_moved: other.has_moved,
                is_serving,
                first_term: other.term,
                first_last: other.last,
                first_tick: now.tick,
                last_tick: now.tick,
                heard_at: hearing.number,
                alive_at: hearing.alive_at,
            });
        }
    }

    /// The most that any of them had when this member met it. Either may be the one that has this member's promises.
    pub fn first_meeting(&self) -> FirstMeeting {
        FirstMeeting {
            tick: self.0.iter().map(|process| process.first_tick).max().unwrap_or_default(),
            term: self.0.iter().map(|process| process.first_term).max().unwrap_or_default(),
            last: self.0.iter().map(|process| process.first_last).max().unwrap_or_default(),
        }
    }

    /// Whether only a process with other client URLs has appeared, and so recently that its original may still follow.
    pub fn may_be_only_a_copy(&self, now: Now) -> bool {
        self.0.iter().all(|process| process.has_moved && now.tick < process.first_tick + now.presence_ticks)
    }

    pub fn has_unmoved(&self) -> bool {
        self.0.iter().any(|process| !process.has_moved)
    }

    /// The run that has to stop, if two are alive. All members must choose the same one, so the order in which they
    /// have met them does not count. One that serves clients stays. Between others, that with the member's usual
    /// client URLs does, and then that with the longer log.
    pub fn duplicate(&self, now: Now) -> Option<u64> {
        let present = || self.0.iter().filter(|process| process.is_present(now));
        let runs_beside_another = |one: &&Process| present().any(|other| one.overlaps(other));
        let claim = |process: &&Process| (process.is_serving, !process.has_moved, process.run);

        present().filter(runs_beside_another).min_by_key(claim).map(|process| process.run)
    }
}

impl Process {
    fn is_present(&self, now: Now) -> bool {
        self.last_tick + now.presence_ticks >= now.tick
    }

    /// Whether these are two processes, and each has been alive since the other one appeared.
    fn overlaps(&self, other: &Process) -> bool {
        let are_two = self.run != other.run || self.has_moved != other.has_moved;
        are_two && self.alive_at >= other.heard_at && other.alive_at >= self.heard_at
    }
}

impl Trust {
    pub(super) fn now(&self) -> Now {
        Now {
            tick: self.ticks,
            pause_ticks: self.ticks_in(PAUSE_NS),
            last_words_ticks: self.ticks_in(LAST_WORDS_NS),
            presence_ticks: self.ticks_in(PRESENCE_NS),
        }
    }

    pub(super) fn duplicate_run(&self, member: MemberId) -> Option<u64> {
        self.peers.get(&member)?.processes.duplicate(self.now())
    }

    pub(super) fn grounds_of_duplicate(&self, own: Own<'_>) -> Option<Grounds> {
        // It may have begun to serve since it was named. The other process is then named, or displaced.
        if own.is_serving {
            return None;
        }

        let run = self.public_epoch(self.settings.run);
        let witness = self.present().find(|other| other.of_receiver.duplicate_run == run)?;

        let reason = Reason::Duplicate { witness: self.named(own, witness.from) };
        Some(Grounds::new(reason, Remedy::EndCopy))
    }

    /// Whether another process has served under this member's id while this one was paused or cut off. Nothing else
    /// gives a working cluster a later run of a member that serves, with the same log.
    pub(super) fn is_displaced_for(&self, own: Own<'_>, other: &Introduction) -> bool {
        if !own.is_serving || !other.has_leader || other.history != self.history(own) {
            return false;
        }

        let mine = self.introduction(own, other.from);
        let has_same_log =
            other.of_receiver.diverged_run != mine.runs.current() && !self.log_differs_from(own, other);
        // A member that lags may know only an earlier run, from a disk that this member has lost.
        let knows_later_run = other.of_receiver.published > mine.runs.current();
        knows_later_run && mine.shares_a_run_with(other) && has_same_log
    }
}

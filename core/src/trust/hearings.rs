//! Tells a process that runs from one that has ended, however late its last introductions arrive.
//!
//! A member counts the introductions that it receives. Each of its own has that count, and the receiver echoes the last
//! one. A process that echoes a count was still alive when this member had reached it.

use std::collections::BTreeMap;

use super::processes::Now;
use crate::base::MemberId;
use crate::introduction::{Exchange, Introduction};

/// Limit for the runs of one member that are remembered. Each process with its id needs an echo of its own.
const RUNS_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Hearings {
    count: u64,
    /// Shape: the run that was heard last is at the end.
    last: BTreeMap<MemberId, Vec<Heard>>,
}

/// The last introduction of a run.
struct Heard {
    run: u64,
    /// The count of its sender.
    number: u64,
    /// When it has arrived, by the clock and by the count of this member.
    tick: u64,
    heard_at: u64,
    /// The count and the tick of this member when it began to refuse that run.
    refused_since: Option<(u64, u64)>,
}

/// The arrival of an introduction, by the count of this member.
#[derive(Clone, Copy)]
pub(super) struct Hearing {
    pub number: u64,
    /// Its sender was alive at this count.
    pub alive_at: u64,
    refused_since: Option<u64>,
}

impl Hearings {
    /// `own_run`: the epoch by which the others know this run.
    pub fn on_heard(&mut self, other: &Introduction, is_refused: bool, own_run: u64, now: Now) -> Hearing {
        self.count += 1;
        let run = other.runs.current();
        let runs = self.last.entry(other.from).or_default();
        let earlier = runs.extract_if(.., |heard| heard.run == run).next();
        if runs.len() == RUNS_MAX {
            runs.remove(0);
        }

        let refused_since =
            earlier.as_ref().and_then(|earlier| earlier.refused_since).unwrap_or((self.count, now.tick));
        let refused_since = is_refused.then_some(refused_since);
        let number = other.exchange.as_ref().map_or(0, |exchange| exchange.number);
        runs.push(Heard { run, number, tick: now.tick, heard_at: self.count, refused_since });

        let alive_at = match (&other.exchange, refused_since) {
            (Some(exchange), _) => {
                exchange.echoes.iter().find(|(run, _)| *run == own_run).map_or(0, |(_, number)| *number)
            }
            // 0.1.0 echoes nothing. Late introductions mostly arrive together, so a pause has to do as a sign of life.
            (None, Some((count, tick))) if tick + now.last_words_ticks <= now.tick => count,
            (None, Some(_)) => 0,
            (None, None) => {
                earlier.filter(|it| it.tick + now.pause_ticks <= now.tick).map_or(0, |it| it.heard_at)
            }
        };
        Hearing { number: self.count, alive_at, refused_since: refused_since.map(|(count, _)| count) }
    }

    pub fn exchange_with(&self, member: MemberId) -> Exchange {
        let runs = self.last.get(&member).into_iter().flatten();
        Exchange { number: self.count, echoes: runs.map(|heard| (heard.run, heard.number)).collect() }
    }

    pub fn contains(&self, member: MemberId) -> bool {
        self.last.contains_key(&member)
    }

    pub fn member_count(&self) -> usize {
        self.last.len()
    }

    pub fn forget_before(&mut self, oldest_tick: u64) {
        self.last.retain(|_, runs| {
            runs.retain(|heard| heard.tick >= oldest_tick);
            !runs.is_empty()
        });
    }
}

impl Hearing {
    /// Whether the sender was still alive after this member had first refused it.
    pub fn has_outlived_refusal(self) -> bool {
        self.refused_since.is_some_and(|since| self.alive_at >= since)
    }
}

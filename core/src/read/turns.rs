//! Lets each client have only a few large responses at a time.
//!
//! More would not reach it sooner. They would take memory from others, and delay the small responses on its connection.
//! So its further reads wait as soon as they turn out to be large, without any memory, and then start again.
//! Reads that were complete by then, such as those of single keys, have their own turns, and so pass lists.

use std::collections::{BTreeMap, VecDeque};

use super::job::Job;
use crate::base::{Instant, WaiterId};

/// One response is read from the store while another one is sent.
const FREE_TURNS: usize = 2;

/// A turn ends after this time at the latest, so a very long or an unread response does not stop the next ones.
const TURN_NS: u64 = 200_000_000;

/// The short reads of a client, or its others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    client: u16,
    is_short: bool,
}

/// The clients that have large responses.
#[derive(Default)]
pub(super) struct Turns {
    /// None is empty.
    by_client: BTreeMap<Lane, ClientTurns>,
    /// The clients for which a turn has ended or shrunk since `take_next` last found nothing.
    changed: Vec<Lane>,
}

#[derive(Default)]
struct ClientTurns {
    open: Vec<Turn>,
    postponed: VecDeque<(WaiterId, Job)>,
}

struct Turn {
    waiter: WaiterId,
    since: Instant,
    /// The size of its response. `None`: it is still growing.
    bytes: Option<u64>,
}

impl ClientTurns {
    /// `window_bytes`: complete responses may take this much, however many they are.
    fn has_room(&self, window_bytes: u64) -> bool {
        let growing_count = self.open.iter().filter(|turn| turn.bytes.is_none()).count();
        let complete_bytes: u64 = self.open.iter().filter_map(|turn| turn.bytes).sum();
        self.open.len() < FREE_TURNS || (growing_count < FREE_TURNS && complete_bytes < window_bytes)
    }
}

impl Turns {
    /// Returns whether a waiter has a turn, or can begin one.
    pub fn try_begin(&mut self, waiter: WaiterId, is_short: bool, now: Instant, window_bytes: u64) -> bool {
        if self.find(waiter).is_some() {
            return true;
        }

        let turns = self.by_client.entry(Lane { client: waiter.client(), is_short }).or_default();
        let may_begin = turns.postponed.is_empty() && turns.has_room(window_bytes);
        if may_begin {
            turns.open.push(Turn { waiter, since: now, bytes: None });
        }
        may_begin
    }

    pub fn postpone(&mut self, waiter: WaiterId, is_short: bool, job: Job) {
        let turns = self.by_client.entry(Lane { client: waiter.client(), is_short }).or_default();
        turns.postponed.push_back((waiter, job));
    }

    /// The lane with the turn of a waiter, its open turns, and the position among them.
    fn find(&mut self, waiter: WaiterId) -> Option<(Lane, &mut Vec<Turn>, usize)> {
        let [first, last] = [false, true].map(|is_short| Lane { client: waiter.client(), is_short });
        self.by_client.range_mut(first..=last).find_map(|(lane, turns)| {
            let position = turns.open.iter().position(|turn| turn.waiter == waiter)?;
            Some((*lane, &mut turns.open, position))
        })
    }

    /// The response to a waiter is complete, and has yet to be sent.
    pub fn on_returned(&mut self, waiter: WaiterId, bytes: u64) {
        if let Some((lane, open, position)) = self.find(waiter) {
            open[position].bytes = Some(bytes);
            self.changed.push(lane);
        }
    }

    /// Ends the turn of a waiter, if it has one.
    pub fn end(&mut self, waiter: WaiterId) {
        if let Some((lane, open, position)) = self.find(waiter) {
            open.remove(position);
            self.changed.push(lane);
        }
    }

    pub fn end_old(&mut self, now: Instant) {
        self.end_all(|turn| now.since_ns(turn.since) >= TURN_NS);
    }

    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        for turns in self.by_client.values_mut() {
            turns.postponed.retain(|(waiter, _)| !is_gone(*waiter));
        }
        self.end_all(|turn| is_gone(turn.waiter));
    }

    fn end_all(&mut self, has_ended: impl Fn(&Turn) -> bool) {
        self.by_client.retain(|_, turns| {
            turns.open.retain(|turn| !has_ended(turn));
            !turns.open.is_empty() || !turns.postponed.is_empty()
        });
        self.changed = self.by_client.keys().copied().collect();
    }

    /// Takes a postponed read whose turn has come.
    pub fn take_next(&mut self, now: Instant, window_bytes: u64) -> Option<Job> {
        while let Some(client) = self.changed.last() {
            if let Some(turns) = self.by_client.get_mut(client) {
                if turns.has_room(window_bytes)
                    && let Some((waiter, job)) = turns.postponed.pop_front()
                {
                    turns.open.push(Turn { waiter, since: now, bytes: None });
                    return Some(job);
                }
                if turns.open.is_empty() {
                    self.by_client.remove(client);
                }
            }
            self.changed.pop();
        }
        None
    }

    /// Whether `take_next` may return a read.
    pub fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub fn postponed_count(&self) -> usize {
        self.by_client.values().map(|turns| turns.postponed.len()).sum()
    }

    pub fn postponed(&self) -> impl Iterator<Item = WaiterId> {
        self.by_client.values().flat_map(|turns| &turns.postponed).map(|(waiter, _)| *waiter)
    }

    pub fn client_count(&self) -> usize {
        self.by_client.len()
    }

    pub fn assert_invariants(&self) {
        for (client, turns) in &self.by_client {
            assert!(!turns.open.is_empty() || self.changed.contains(client), "a read waits only for a turn");
        }
    }
}

//! Passes the turns of the node to its observer, and the entries of the timeline to the journal.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::clock::WallClock;
use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::{Effect, Input, Node};
use holdfast_incident::event::Run;
use holdfast_incident::{Event, Observer, TimelineEntry};
use holdfast_net::peer::{PeerNote, RoundTrips};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;

use crate::journal::JournalEntry;

/// Limit for the entries that wait for a journal whose disk has stalled. Above it, those about leases are dropped.
const WAITING_MAX: usize = 50_000;

/// Limit for the entries in one row of the journal.
const BATCH_MAX: usize = 1000;

/// Timeout for storing the last entry of a run.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeline of a running member. Its end is recorded when this is dropped, also by a panic.
pub struct TimelineWriter {
    observer: Observer,
    wall: WallClock,
    journal: mpsc::Sender<JournalEntry>,
    /// Entries for which the queue of the journal had no space.
    waiting: Vec<TimelineEntry>,
    failure: Option<String>,
    round_trips: RoundTrips,
}

impl TimelineWriter {
    /// `run`: that of a node that has just been opened, at its time 0.
    pub fn new(run: Run, wall: WallClock, journal: mpsc::Sender<JournalEntry>) -> TimelineWriter {
        let observer = Observer::new(run, Instant(0), wall.unix_ms());
        TimelineWriter {
            observer,
            wall,
            journal,
            waiting: Vec::new(),
            failure: None,
            round_trips: RoundTrips::default(),
        }
    }

    /// Reads the round trips of these connections at each tick.
    pub fn watch_links(&mut self, round_trips: RoundTrips) {
        self.round_trips = round_trips;
    }

    /// Must be called on the thread of the node.
    pub fn before_turn(
        &mut self,
        node: &Node,
        now: Instant,
        inputs: &[Input],
        address_of: impl Fn(WaiterId) -> Option<IpAddr>,
    ) {
        if matches!(inputs.last(), Some(Input::Tick)) {
            let busy = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
            self.observer.on_tick(
                now,
                self.wall.unix_ms(),
                u64::try_from(busy.as_nanos()).unwrap_or(u64::MAX),
            );
            for (member, took) in self.round_trips.take() {
                self.observer
                    .on_round_trip(member.0, u32::try_from(took.as_millis()).unwrap_or(u32::MAX).into());
            }
        }
        self.observer.before_turn(node, now, inputs, address_of);
    }

    pub fn after_turn(
        &mut self,
        node: &Node,
        effects: &[Effect],
        address_of: impl Fn(WaiterId) -> Option<IpAddr>,
    ) {
        self.observer.after_turn(node, effects, address_of);
        self.waiting.append(&mut self.observer.take_entries());
        // Half of the queue is left to the actions of operators.
        while !self.waiting.is_empty() && self.journal.capacity() > self.journal.max_capacity() / 2 {
            let entries = self.waiting.drain(..self.waiting.len().min(BATCH_MAX)).collect();
            // If the journal has ended, the member continues without it.
            self.journal.try_send(JournalEntry::Timeline { entries, stored: None }).ok();
        }
        if self.waiting.len() > WAITING_MAX {
            self.drop_waiting();
        }
    }

    /// Drops the waiting entries about leases, or all of them if that is not enough.
    fn drop_waiting(&mut self) {
        self.waiting.retain(|entry| entry.event.lease().is_none());
        self.waiting.push(TimelineEntry::new(self.wall.unix_ms(), Event::Dropped { of_leases: true }));
        if self.waiting.len() > WAITING_MAX / 2 {
            self.waiting = vec![TimelineEntry::new(self.wall.unix_ms(), Event::Dropped { of_leases: false })];
        }
    }

    pub fn on_peer_note(&mut self, note: &PeerNote) {
        match note {
            PeerNote::Connected { member, .. } => self.observer.on_connection(member.0, None),
            PeerNote::Lost { member, why, .. } | PeerNote::RefusedBy { member, why, .. } => {
                self.observer.on_connection(member.0, Some(why));
            }
            _ => {}
        }
    }

    /// The run is about to end with this error.
    pub fn fail(&mut self, why: String) {
        self.failure = Some(why);
    }
}

impl Drop for TimelineWriter {
    fn drop(&mut self) {
        let panic = std::thread::panicking().then(|| "an assertion has failed".to_owned());
        self.observer.on_stop(self.failure.take().or(panic));
        let entries = [std::mem::take(&mut self.waiting), self.observer.take_entries()].concat();
        let (stored, is_stored) = std::sync::mpsc::channel();
        if self.journal.try_send(JournalEntry::Timeline { entries, stored: Some(stored) }).is_ok() {
            // The process may end as soon as the core loop has.
            is_stored.recv_timeout(END_TIMEOUT).ok();
        }
    }
}

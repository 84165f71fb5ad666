//! The virtual time, and the queue of future events.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use holdfast_scenarios::Occurrence;

use crate::world::event::Event;

/// The virtual time, and the events that are still to come.
#[derive(Debug, Default)]
pub struct Clock {
    pub now_ns: u64,
    /// Number of moments so far.
    pub seq: u64,
    pub queue: EventQueue,
}

impl Clock {
    pub fn schedule_at(&mut self, at_ns: u64, event: Event) {
        self.queue.push(at_ns, event);
    }

    pub fn schedule_after(&mut self, pause_ns: u64, event: Event) {
        self.schedule_at(self.now_ns + pause_ns, event);
    }

    /// Advances the time to the next event, and returns it.
    pub fn advance(&mut self) -> Option<Event> {
        let (at_ns, event) = self.queue.pop()?;
        self.now_ns = at_ns;
        Some(event)
    }
}

/// Future events, ordered by time and then by the order of their creation.
#[derive(Debug, Default)]
pub struct EventQueue {
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
    pushed_count: u64,
    /// The time of the cluster's last event, and the number of its events at that time.
    handled: Occurrence,
    /// The next step of a recorded plan, and the event of the cluster that it precedes.
    placed: Option<(Occurrence, Event)>,
}

#[derive(Debug)]
struct ScheduledEvent {
    /// Time and sequence number in one integer, since the heap mainly compares events.
    order: u128,
    event: Event,
}

impl ScheduledEvent {
    fn at_ns(&self) -> u64 {
        (self.order >> 64) as u64
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &ScheduledEvent) -> Ordering {
        self.order.cmp(&other.order)
    }
}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &ScheduledEvent) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &ScheduledEvent) -> bool {
        self.order == other.order
    }
}

impl Eq for ScheduledEvent {}

impl EventQueue {
    pub fn push(&mut self, at_ns: u64, event: Event) {
        self.pushed_count += 1;
        let order = u128::from(at_ns) << 64 | u128::from(self.pushed_count);
        self.heap.push(Reverse(ScheduledEvent { order, event }));
    }

    /// Adds an event that precedes this event of the cluster, or else the first later one. There is one at a time.
    pub fn place(&mut self, before: Occurrence, event: Event) {
        self.placed = Some((before, event));
    }

    /// The time of the next event, apart from one that was placed.
    pub fn next_ns(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(next)| next.at_ns())
    }

    pub fn pop(&mut self) -> Option<(u64, Event)> {
        if let Some((before, event)) = self.placed
            && self.heap.peek().is_none_or(|Reverse(next)| before.is_met(self.position(next.at_ns())))
        {
            self.placed = None;
            return Some((before.at_ns, event));
        }
        self.heap.pop().map(|Reverse(next)| (next.at_ns(), next.event))
    }

    /// Counts an event after it was handled.
    pub fn count_handled(&mut self, at_ns: u64, event: Event) {
        if !event.is_external() {
            self.handled = Occurrence { at_ns, nth: self.position(at_ns).nth + 1 };
        }
    }

    /// The position of the cluster's next event if it happens at this time, or of the one that is being handled.
    pub fn position(&self, at_ns: u64) -> Occurrence {
        if self.handled.at_ns == at_ns { self.handled } else { Occurrence { at_ns, nth: 0 } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placed_event_follows_the_given_number_of_the_clusters_events() {
        let mut queue = EventQueue::default();
        let start = |member| Event::Start { member };
        for (at_ns, event) in [(4, start(0)), (5, Event::Crash), (5, start(1)), (5, start(2))] {
            queue.push(at_ns, event);
        }
        queue.place(Occurrence { at_ns: 5, nth: 1 }, Event::Recovery);
        let mut events = Vec::new();
        while let Some((at_ns, event)) = queue.pop() {
            queue.count_handled(at_ns, event);
            events.push(event);
        }
        assert_eq!(events, [start(0), Event::Crash, start(1), Event::Recovery, start(2)]);
    }
}

//! Watch events stay within the credit of their stream, the budget of the member, and the size of a batch. A stream is
//! ended only if it is not read while others wait.
//!
//! The node may delay an operation of a stream, so it may know of less credit than this monitor, but never of more.

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, KeyValue, StreamId};
use holdfast_core::boundary::{Effect, Event, FurtherOutput, Input, StreamOp, WatchResponse};

use super::{After, Before, Monitor, Verdict, require};
use crate::plan::SECOND;

/// What an event costs besides its keys and values.
const EVENT_BYTES: u64 = 64;
/// A client has this long to return credit.
const UNREAD_NS: u64 = 2 * SECOND;

#[derive(Debug, Default)]
pub struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// The stream that has received a large revision beyond the budget, and has not read everything since.
    /// The size of that revision does not count against the budget.
    exempt: Option<(StreamId, u64)>,
    /// Whether the only watcher has received a batch of past events in this turn that had room for more.
    has_short_batch: bool,
}

#[derive(Debug, Default)]
struct Stream {
    delivered_bytes: u64,
    returned_bytes: u64,
    watcher_count: u64,
    /// When it has last returned credit, or has had none to return.
    read_at: Instant,
}

impl Stream {
    fn unread_bytes(&self) -> u64 {
        self.delivered_bytes.saturating_sub(self.returned_bytes)
    }
}

impl Streams {
    fn unread_bytes(&self) -> u64 {
        self.open.values().map(Stream::unread_bytes).sum()
    }

    fn watcher_count(&self) -> u64 {
        self.open.values().map(|stream| stream.watcher_count).sum()
    }

    fn check_memory(&mut self, after: &After<'_>, id: StreamId, response: &WatchResponse) -> Verdict {
        let bytes = cost(&response.events);
        require!(
            "memory",
            response.credit_bytes() == bytes,
            "counts {} bytes for events of {bytes}",
            response.credit_bytes()
        );
        let held_bytes = self.unread_bytes();
        let Some(stream) = self.open.get_mut(&id) else { return Ok(()) };
        let unread_bytes = stream.unread_bytes();
        stream.delivered_bytes += bytes;
        if unread_bytes == 0 {
            stream.read_at = after.turn.now;
        }
        require!(
            "memory",
            unread_bytes < after.plan.limits.watch_credit_bytes,
            "sends events without credit"
        );
        let Some(budget_bytes) = after.plan.event_budget_bytes() else { return Ok(()) };
        let is_short = held_bytes >= budget_bytes / 2;
        require!("memory", unread_bytes == 0 || !is_short, "sends a second batch although memory is short");
        let is_large = |revision: &[Event]| revision.len() > after.plan.sizes.revision_events_max as usize;
        let budgeted_bytes = held_bytes.saturating_sub(self.exempt.map_or(0, |(_, bytes)| bytes));
        if budgeted_bytes + bytes > budget_bytes && revisions(&response.events).any(is_large) {
            require!(
                "memory",
                self.exempt.replace((id, bytes)).is_none(),
                "sends two large revisions beyond its budget"
            );
        }
        Ok(())
    }

    fn check_end(&self, after: &After<'_>, id: StreamId) -> Verdict {
        let is_unread = |stream: &Stream| {
            stream.unread_bytes() > 0 && after.turn.now.since_ns(stream.read_at) >= UNREAD_NS
        };
        let has_cause = self.open.len() > 1 && self.open.get(&id).is_some_and(is_unread);
        require!(
            "refusal",
            has_cause || after.holds("delayed inputs"),
            "ends a stream that is read, or that hinders no other"
        );
        Ok(())
    }

    /// Checks that a batch ends with the revision that fills it, and not earlier if more events follow.
    fn check_batch(&mut self, after: &After<'_>, response: &WatchResponse) -> Verdict {
        let limits = &after.plan.limits;
        let sizes = &after.plan.sizes;
        let collected_bytes_max =
            limits.watch_credit_bytes.saturating_mul(sizes.collected_credits_max.into());
        let has_room = |events: &[Event]| {
            revisions(events).count() < limits.watch_revisions_max as usize
                && cost(events) < collected_bytes_max.min(sizes.batch_bytes_max.into())
        };
        let events = &response.events[..];
        let last = revisions(events).next_back().expect("the batch is not empty");
        require!(
            "work",
            has_room(&events[..events.len() - last.len()]),
            "sends too large a batch: {} events",
            events.len()
        );
        require!("busy", !self.has_short_batch, "splits events that fit into one batch");
        self.has_short_batch = last[0].kv.mod_revision < response.revision
            && self.watcher_count() == 1
            && 2 * (size_of_val(events) + size_of::<Event>()) as u64 <= collected_bytes_max
            && after.plan.client_memory_bytes.or(after.plan.memory_limit_bytes).is_none()
            && has_room(events);
        Ok(())
    }
}

impl Monitor for Streams {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let Input::Stream { stream: id, op } = input else { return };
        let stream = self.open.entry(*id).or_default();
        match op {
            StreamOp::Credit { bytes } => {
                stream.returned_bytes += bytes;
                stream.read_at = before.now;
            }
            StreamOp::Close => drop(self.open.remove(id)),
            _ => {}
        }
        self.exempt.take_if(|(id, _)| self.open.get(id).is_none_or(|stream| stream.unread_bytes() == 0));
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let Effect::Deliver { stream: id, response } = effect else { return Ok(()) };
        if !response.events.is_empty() {
            self.check_memory(after, *id, response)?;
            return self.check_batch(after, response);
        }
        // As in etcd, a compacted watcher counts until its client cancels it.
        if let Some(stream) = self.open.get_mut(id).filter(|_| response.compact_revision == 0) {
            stream.watcher_count += u64::from(response.created);
            stream.watcher_count -= u64::from(response.canceled);
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        self.has_short_batch = false;
        if !after.turn.has_tick {
            return Ok(());
        }
        for output in after.turn.outputs {
            if let FurtherOutput::UnreadStream(id) = output {
                self.check_end(after, *id)?;
            }
        }

        let node = after.turn.node;
        let count = self.watcher_count();
        let (_, watcher_count, lagging_count) = node.watch_counts();
        let is_counted = watcher_count == count && node.watched_ranges().count() as u64 == count;
        require!("report", is_counted, "reports {watcher_count} watchers, not {count}");
        let held_bytes = node.event_memory().held_bytes;
        if after.turn.is_idle && lagging_count > 0 && after.plan.client_memory_bytes.is_none() {
            let lacks_credit =
                |stream: &Stream| stream.unread_bytes() >= after.plan.limits.watch_credit_bytes;
            let has_reason = self.open.values().any(lacks_credit) || after.holds("delayed inputs");
            require!("watch", has_reason, "lets a watcher lag although all streams have credit");
        }
        let is_right = held_bytes == self.unread_bytes() || after.holds("delayed inputs");
        require!(
            "report",
            is_right,
            "reports {held_bytes} bytes of unread events, not {}",
            self.unread_bytes()
        );
        Ok(())
    }
}

fn revisions(events: &[Event]) -> impl DoubleEndedIterator<Item = &[Event]> {
    events.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision)
}

fn cost(events: &[Event]) -> u64 {
    let bytes = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64;
    events.iter().map(|event| EVENT_BYTES + bytes(&event.kv) + event.prev_kv.as_ref().map_or(0, bytes)).sum()
}

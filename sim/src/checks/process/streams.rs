//! Watch events stay within the credit of their stream, the budget of the member, and the size of a batch. A stream is
//! ended only if it is not read while others wait.
//!
//! The node may delay an operation of a stream, so it may know of less credit than these checks, but never of more.

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, StreamId};
use holdfast_core::boundary::{Effect, Eviction, Input, StreamOp, UNREAD_NS, WatchEvent, WatchResponse};
use holdfast_core::internal::watch::WATCHER_WITHOUT_MEMORY;

use super::{After, Before, Verdict, require};

#[derive(Debug, Default)]
pub struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// The stream that has received a large revision beyond the budget, and has not read everything since.
    /// The size of that revision does not count against the budget.
    exempt: Option<(StreamId, u64)>,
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
    pub(super) fn on_input(&mut self, before: &Before<'_>, input: &Input) {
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

    pub(super) fn check(&mut self, after: &After<'_>) -> Verdict {
        for effect in after.turn.effects {
            if let Effect::Deliver { stream, response } = effect {
                self.check_delivery(after, *stream, response)?;
            }
        }
        if !after.turn.has_tick {
            return Ok(());
        }

        for effect in after.turn.effects {
            if let Effect::Evict(Eviction::UnreadStream(id)) = effect {
                self.check_end(after, *id)?;
            }
        }
        self.check_counts(after)
    }

    fn unread_bytes(&self) -> u64 {
        self.open.values().map(Stream::unread_bytes).sum()
    }

    fn check_delivery(&mut self, after: &After<'_>, id: StreamId, response: &WatchResponse) -> Verdict {
        if !response.events.is_empty() {
            self.check_memory(after, id, response)?;
            return check_batch(after, &response.events);
        }

        let may_lack_memory = after.plan.memory_limit_bytes.is_some();
        require!(
            "refusal",
            "watcher-refused-for-limit",
            may_lack_memory || response.cancel_reason != WATCHER_WITHOUT_MEMORY,
            "has no memory for a watcher, although it has no limit"
        );

        // As in etcd, a compacted watcher counts until its client cancels it.
        if let Some(stream) = self.open.get_mut(&id).filter(|_| response.compact_revision == 0) {
            stream.watcher_count += u64::from(response.created);
            stream.watcher_count -= u64::from(response.canceled);
        }
        Ok(())
    }

    fn check_memory(&mut self, after: &After<'_>, id: StreamId, response: &WatchResponse) -> Verdict {
        let bytes = response.credit_bytes();
        let content_bytes: u64 = response.events.iter().map(content_bytes).sum();
        require!(
            "memory",
            "events-cost-credit",
            bytes > content_bytes,
            "counts {bytes} bytes for events with {content_bytes}"
        );

        let held_bytes = self.unread_bytes();
        let Some(stream) = self.open.get_mut(&id) else { return Ok(()) };
        let unread_bytes = stream.unread_bytes();
        stream.delivered_bytes += bytes;
        if unread_bytes == 0 {
            stream.read_at = after.turn.now;
        }
        let credit_bytes = after.plan.limits.watch_credit_bytes;
        require!(
            "memory",
            "events-within-credit",
            unread_bytes < credit_bytes,
            "sends events while {unread_bytes} bytes are unread, and `watch_credit_bytes` is {credit_bytes}"
        );

        let Some(budget_bytes) = after.plan.event_budget_bytes() else { return Ok(()) };
        require!(
            "memory",
            "events-within-budget",
            unread_bytes == 0 || held_bytes < budget_bytes,
            "sends a second batch while {held_bytes} bytes are unread, and its budget is {budget_bytes}"
        );

        let is_large =
            |revision: &[WatchEvent]| revision.len() > after.plan.sizes.revision_events_max as usize;
        let budgeted_bytes = held_bytes.saturating_sub(self.exempt.map_or(0, |(_, bytes)| bytes)) + bytes;
        if budgeted_bytes > budget_bytes && revisions(&response.events).any(is_large) {
            require!(
                "memory",
                "one-revision-beyond-budget",
                self.exempt.replace((id, bytes)).is_none(),
                "has {budgeted_bytes} bytes of events with a second large revision; its budget is {budget_bytes}"
            );
        }
        Ok(())
    }

    fn check_end(&self, after: &After<'_>, id: StreamId) -> Verdict {
        let unread = self.open.get(&id).filter(|stream| stream.unread_bytes() > 0);
        let unread_ns = unread.map_or(0, |stream| after.turn.now.since_ns(stream.read_at));
        let count = self.open.len();

        require!(
            "refusal",
            "only-unread-stream-ends",
            (count > 1 && unread_ns >= UNREAD_NS) || after.has_delayed_inputs(),
            "ends one of {count} streams, which is unread for {unread_ns} ns; `UNREAD_NS` is {UNREAD_NS}"
        );
        Ok(())
    }

    fn check_counts(&self, after: &After<'_>) -> Verdict {
        let node = after.turn.node;
        let count: u64 = self.open.values().map(|stream| stream.watcher_count).sum();
        let (_, watcher_count, lagging_count) = node.watch_counts();
        let range_count = node.watched_ranges().count() as u64;
        require!(
            "report",
            "watchers-are-counted",
            watcher_count == count && range_count == count,
            "reports {watcher_count} watchers with {range_count} ranges, not {count}"
        );

        if after.turn.is_idle && lagging_count > 0 && after.plan.client_memory_bytes.is_none() {
            let unread_bytes = self.open.values().map(Stream::unread_bytes).max().unwrap_or(0);
            let credit_bytes = after.plan.limits.watch_credit_bytes;
            require!(
                "watch",
                "lag-needs-lack-of-credit",
                unread_bytes >= credit_bytes || after.has_delayed_inputs(),
                "lets {lagging_count} watchers lag with at most {unread_bytes} of {credit_bytes} bytes unread"
            );
        }

        let held_bytes = node.event_memory().held_bytes;
        require!(
            "report",
            "unread-events-are-counted",
            held_bytes == self.unread_bytes() || after.has_delayed_inputs(),
            "reports {held_bytes} bytes of unread events, not {}",
            self.unread_bytes()
        );
        Ok(())
    }
}

/// Checks that a batch ends with the revision that fills it, at the latest.
fn check_batch(after: &After<'_>, events: &[WatchEvent]) -> Verdict {
    let limits = &after.plan.limits;
    let sizes = &after.plan.sizes;
    let count_max = limits.watch_revisions_max as usize;
    let bytes_max = limits
        .watch_credit_bytes
        .saturating_mul(sizes.collected_credits_max.into())
        .min(sizes.batch_bytes_max.into());

    let last = revisions(events).next_back().expect("the batch is not empty");
    let earlier = &events[..events.len() - last.len()];
    let count = revisions(earlier).count();
    let bytes: u64 = earlier.iter().map(WatchEvent::credit_bytes).sum();
    require!(
        "work",
        "batch-of-events",
        count < count_max && bytes < bytes_max,
        "continues a batch of {count} revisions and {bytes} bytes; its limits are {count_max} and {bytes_max}"
    );
    Ok(())
}

fn revisions(events: &[WatchEvent]) -> impl DoubleEndedIterator<Item = &[WatchEvent]> {
    events.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision)
}

fn content_bytes(event: &WatchEvent) -> u64 {
    event.prev_kv.iter().chain([&event.kv]).map(|kv| (kv.key.len() + kv.value.len()) as u64).sum()
}

//! Checks watch streams on their own, and derives what each revision must contain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use holdfast_core::base::{KeyRange, KeyValue, WatchId};
use holdfast_core::boundary::{EventKind, StreamOp, WatchCreate, WatchEvent, WatchResponse};

use super::Conflict;
use super::brief::{Formatting, brief};
use super::history::{ClientHistory, StreamMessage, Time};
use crate::oracle::store::{Change, Store};

/// One watch from its creation to its end, with the events that it received.
pub struct ObservedWatch {
    range: KeyRange,
    create: WatchCreate,
    /// The first revision that it covers, and the first after them.
    from: i64,
    next: i64,
    /// Events as delivered, by revision.
    events: BTreeMap<i64, Vec<(WatchEvent, Time)>>,
    /// When it was created or last received something. It may miss what was compacted before that.
    last: Time,
    /// Whether the watch and its stream were open and undisturbed until the end of the run.
    stays_open: bool,
}

/// Checks every stream. Errors: what is wrong in any order of the calls, such as events out of order, repeated events,
/// incomplete revisions, responses without a request, and wrong progress notifications.
pub fn check_streams(
    history: &ClientHistory,
    compactions: &[(i64, Time)],
) -> Result<Vec<ObservedWatch>, Conflict> {
    let mut watches = Vec::new();
    for stream in &history.streams {
        let mut stream_check = StreamCheck::default();
        for (at, message) in &stream.messages {
            let step = match message {
                StreamMessage::Sent(op) => {
                    stream_check.on_op(op);
                    Ok(())
                }
                StreamMessage::Received(response) => stream_check.on_response(response, *at, compactions),
            };
            step.map_err(|what| Conflict::of("blackbox_watch_order", what, []))?;
        }
        for watched in stream_check.open.values_mut() {
            watched.stays_open = stream.stays_open;
        }
        watches.extend(stream_check.ended);
        watches.extend(stream_check.open.into_values());
    }
    Ok(watches)
}

#[derive(Default)]
struct StreamCheck {
    creates: VecDeque<WatchCreate>,
    progress_requested: u64,
    open: BTreeMap<i64, ObservedWatch>,
    ended: Vec<ObservedWatch>,
    /// Watches that a compaction ended. If their client cancels them, the member may still respond.
    compacted: BTreeSet<i64>,
}

impl StreamCheck {
    fn on_op(&mut self, op: &StreamOp) {
        match op {
            StreamOp::Create(create) => self.creates.push_back(create.clone()),
            StreamOp::Progress => self.progress_requested += 1,
            StreamOp::Cancel { .. } | StreamOp::Open { .. } | StreamOp::Credit { .. } | StreamOp::Close => {}
        }
    }

    fn on_response(
        &mut self,
        response: &WatchResponse,
        at: Time,
        compactions: &[(i64, Time)],
    ) -> Result<(), String> {
        if !response.canceled && (response.compact_revision != 0 || !response.cancel_reason.is_empty()) {
            return Err(format!("{response:?} has a cancel reason, but does not cancel the watch"));
        }
        if response.created {
            return self.on_created(response, at);
        }
        let id = response.watch_id.0;
        if response.watch_id == WatchId(-1) && response.events.is_empty() && !response.canceled {
            if self.progress_requested == 0 {
                return Err(format!("{response:?} was not requested"));
            }
            self.progress_requested -= 1;
            return self.open.values_mut().try_for_each(|watched| watched.on_progress(response, at));
        }
        if response.canceled && response.compact_revision == 0 {
            let is_known = self.end(id) || self.compacted.remove(&id);
            return if is_known { Ok(()) } else { Err(format!("{response:?} is for an unknown watch")) };
        }
        let Some(watched) = self.open.get_mut(&id) else {
            return Err(format!("{response:?} is for an unknown watch"));
        };
        if response.canceled {
            let compact = response.compact_revision;
            let is_requested = compactions.iter().any(|(to, from)| *to == compact && from.order < at.order);
            if !is_requested || watched.next >= compact {
                return Err(format!("{response:?}: the watch is at {}", watched.next));
            }
            self.end(id);
            self.compacted.insert(id);
            return Ok(());
        }
        if response.events.is_empty() {
            return if watched.create.progress_notify {
                watched.on_progress(response, at)
            } else {
                Err(format!("{response:?} was not requested"))
            };
        }
        watched.on_events(response, at)
    }

    fn on_created(&mut self, response: &WatchResponse, at: Time) -> Result<(), String> {
        let Some(create) = self.creates.pop_front() else {
            return Err(format!("{response:?} belongs to no create request"));
        };
        if response.canceled {
            return match (response.watch_id, response.compact_revision) {
                (WatchId(-1), 0) => Ok(()),
                _ => Err(format!("{response:?} is a refusal, and must have no id or compact revision")),
            };
        }
        let id = response.watch_id.0;
        if create.watch_id.0 != 0 && response.watch_id != create.watch_id {
            return Err(format!("{response:?} must have the id {}", create.watch_id));
        }
        if id < 0 || self.open.contains_key(&id) || !response.events.is_empty() {
            return Err(format!("{response:?} must be a new watch without events"));
        }
        let from = if create.start_revision > 0 { create.start_revision } else { response.revision + 1 };
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key.clone() };
        let range = KeyRange::new(key, create.range_end.clone());
        let events = BTreeMap::new();
        let watched = ObservedWatch { range, create, from, next: from, events, last: at, stays_open: false };
        self.open.insert(id, watched);
        Ok(())
    }

    fn end(&mut self, id: i64) -> bool {
        let removed = self.open.remove(&id);
        let is_known = removed.is_some();
        self.ended.extend(removed);
        is_known
    }
}

impl ObservedWatch {
    /// A progress notification guarantees that everything up to its revision has been delivered.
    fn on_progress(&mut self, response: &WatchResponse, at: Time) -> Result<(), String> {
        if response.revision + 1 < self.next {
            return Err(format!("{response:?} goes back: the watch is at {}", self.next));
        }
        self.next = response.revision + 1;
        self.last = at;
        Ok(())
    }

    /// A batch of whole revisions, after everything that came before.
    fn on_events(&mut self, response: &WatchResponse, at: Time) -> Result<(), String> {
        let mut revision = self.next;
        for event in response.events.iter() {
            if event.kv.mod_revision < revision {
                return Err(format!("{event:?} is out of order or repeated: the watch is at {revision}"));
            }
            revision = event.kv.mod_revision;
            self.events.entry(revision).or_default().push((event.clone(), at));
        }
        if revision > response.revision {
            return Err(format!("{response:?} is ahead of its own revision"));
        }
        self.next = revision + 1;
        self.last = at;
        Ok(())
    }

    /// A watch that stays open until the end receives everything that any client saw.
    pub fn end_at(&mut self, newest: i64) {
        if self.stays_open {
            self.next = self.next.max(newest + 1);
            self.last = Time::NEVER;
        }
    }

    /// Checks the events that the watch received for a revision against the store.
    pub fn check(
        &self,
        store: &Store,
        revision: i64,
        compactions: &[(i64, Time)],
        formatting: Formatting,
    ) -> Result<(), String> {
        if revision < self.from || revision >= self.next {
            return Ok(());
        }
        let received = self.events.get(&revision).map_or(&[][..], |received| &received[..]);
        let changes = store.changes(revision);
        let by = received.last().map_or(self.last, |(_, at)| *at);
        let is_compacted = compactions.iter().any(|(to, from)| *to == revision && from.order < by.order);
        let mut received = received.iter().peekable();
        for change in changes.iter().filter(|change| self.covers(change)) {
            // Compaction keeps only the last change of a key within one revision.
            let is_replaced = changes.iter().any(|c| c.kv.key == change.kv.key && c.sub > change.sub);
            match received.peek() {
                Some((event, at)) if event.kind == change.kind && event.kv == change.kv => {
                    let checked = self.check_prev(store, event, *at, compactions);
                    checked.map_err(|prev| brief!(formatting, "{event:?} must have prev_kv {prev:?}"))?;
                    received.next();
                }
                _ if is_replaced && is_compacted => {}
                other => return Err(brief!(formatting, "a watch must receive {change:?}, got {other:?}")),
            }
        }
        match received.next() {
            Some((event, _)) => {
                Err(brief!(formatting, "{event:?} does not belong to revision {revision} of this watch"))
            }
            None => Ok(()),
        }
    }

    fn covers(&self, change: &Change) -> bool {
        let is_filtered = match change.kind {
            EventKind::Put => self.create.no_put,
            EventKind::Delete => self.create.no_delete,
        };
        !is_filtered && self.range.contains(&change.kv.key)
    }

    /// Checks `prev_kv` of an event: exact, or absent if compaction may have removed it. Errors: the correct value.
    fn check_prev<'a>(
        &self,
        store: &'a Store,
        event: &WatchEvent,
        at: Time,
        compactions: &[(i64, Time)],
    ) -> Result<(), Option<&'a KeyValue>> {
        let before = event.kv.mod_revision - 1;
        // A deletion has no create revision.
        let is_create = event.kv.create_revision == event.kv.mod_revision;
        let has_prev_kv = self.create.prev_kv && !is_create;
        let expected = if has_prev_kv { store.get(&event.kv.key, before) } else { None };
        let may_be_compacted = || compactions.iter().any(|(to, from)| *to > before && from.order < at.order);
        match &event.prev_kv {
            got if got.as_ref() == expected => Ok(()),
            None if may_be_compacted() => Ok(()),
            _ => Err(expected),
        }
    }
}

//! The events and the progress notifications of one watcher.

use holdfast_core::base::KeyRange;
use holdfast_core::boundary::{EventKind, WatchCreate, WatchEvent, WatchResponse};

use super::DeliveryContext;
use crate::checks::{Broken, broken};
use crate::oracle::model::View;
use crate::oracle::store::{Change, Store};

/// A watcher, as its client sees it.
pub(super) struct Watcher {
    pub range: KeyRange,
    pub create: WatchCreate,
    /// Every matching event before this revision has been delivered.
    pub next: i64,
    /// Cancelled by a compaction, and not by the client.
    pub is_compacted: bool,
    /// It lacks no event before this revision, although its client may not know that.
    pub complete_before: i64,
    /// When the last message for this watcher arrived, in ns.
    pub received_ns: u64,
}

impl Watcher {
    /// The changes to deliver, from the watch's next revision up to `through`.
    pub fn expected<'a>(&'a self, store: &'a Store, through: i64) -> impl Iterator<Item = &'a Change> {
        store.changes_within(self.next, through).filter(|change| self.covers(change))
    }

    pub fn covers(&self, change: &Change) -> bool {
        let is_filtered = match change.kind {
            EventKind::Put => self.create.no_put,
            EventKind::Delete => self.create.no_delete,
        };
        !is_filtered && self.range.contains(&change.kv.key)
    }

    /// Takes a batch of whole revisions that ends with revision `last`.
    pub fn take(
        &mut self,
        store: &Store,
        events: &[WatchEvent],
        last: i64,
        context: &DeliveryContext<'_>,
    ) -> Result<(), Broken> {
        let mut actual = events.iter().peekable();
        for change in self.expected(store, last) {
            let is_same = actual.peek().is_some_and(|e| e.kind == change.kind && e.kv == change.kv);
            if is_same {
                self.check_prev(store, actual.next().expect("there is a next event"), context)?;
            } else if !may_be_missing(store, change, &context.view) {
                return Err(broken!(
                    "no-event-skipped",
                    "expected {change:?}, received {:?}; the watch is at {}",
                    actual.peek(),
                    self.next
                ));
            }
        }
        if let Some(event) = actual.next() {
            return Err(broken!(
                "no-extra-event",
                "{event:?} does not belong to this watch, is out of order, or was delivered twice; the watch is at {}",
                self.next
            ));
        }
        self.next = last + 1;
        Ok(())
    }

    /// Checks `prev_kv` of an event: exact, or absent if compaction may have removed it.
    fn check_prev(
        &self,
        store: &Store,
        event: &WatchEvent,
        context: &DeliveryContext<'_>,
    ) -> Result<(), Broken> {
        let before = event.kv.mod_revision - 1;
        // A deletion has no create revision.
        let is_create = event.kv.create_revision == event.kv.mod_revision;
        let expected =
            if self.create.prev_kv && !is_create { store.get(&event.kv.key, before) } else { None };
        match (&event.prev_kv, expected) {
            (actual, expected) if actual.as_ref() == expected => Ok(()),
            (None, Some(_)) if before < context.view.compact_revision() => Ok(()),
            (_, expected) => Err(broken!("previous-value", "{event:?} must have prev_kv {expected:?}")),
        }
    }

    /// A progress notification guarantees that everything up to its revision has been delivered.
    pub fn on_progress(
        &mut self,
        store: &Store,
        response: &WatchResponse,
        context: &DeliveryContext<'_>,
    ) -> Result<(), Broken> {
        if self.is_compacted {
            return Ok(());
        }
        if response.revision + 1 < self.next {
            return Err(broken!(
                "progress-never-falls",
                "{response:?} is too old: the watch is at {}",
                self.next
            ));
        }
        let missing = self
            .expected(store, response.revision)
            .find(|change| !may_be_missing(store, change, &context.view));
        if let Some(change) = missing {
            return Err(broken!(
                "progress-after-events",
                "{response:?} confirms {change:?}, which was not delivered"
            ));
        }
        self.next = response.revision + 1;
        Ok(())
    }
}

/// Whether a later change of the same revision replaced this one, and compaction may have removed it since.
pub(super) fn may_be_missing(store: &Store, change: &Change, view: &View<'_>) -> bool {
    let revision = change.kv.mod_revision;
    let is_later = |other: &&Change| other.sub > change.sub;
    view.was_compacted_at(revision)
        && store.changes(revision).iter().filter(is_later).any(|other| other.kv.key == change.kv.key)
}

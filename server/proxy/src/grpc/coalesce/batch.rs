//! The events of a feed in the form that each watcher needs. Watchers with the same options share them.

use std::sync::Arc;

use holdfast_api::wire::Events;
use holdfast_core::boundary::{EventKind, WatchEvent};

pub struct EventBatch {
    events: Arc<Vec<WatchEvent>>,
    /// The events without previous values. They are created for the first watcher that did not request previous values.
    events_without_prev_kv: Option<Arc<Vec<WatchEvent>>>,
}

impl EventBatch {
    /// `events`: sorted by revision.
    pub fn new(events: Vec<WatchEvent>) -> EventBatch {
        EventBatch { events: Arc::new(events), events_without_prev_kv: None }
    }

    /// Returns the events from revision `next` on, without the kinds in `filtered_kinds`.
    pub fn for_watcher(&mut self, next: i64, filtered_kinds: &[EventKind], with_prev_kv: bool) -> Events {
        let batch = if with_prev_kv {
            &self.events
        } else {
            let without = |event: &WatchEvent| WatchEvent { prev_kv: None, ..event.clone() };
            self.events_without_prev_kv
                .get_or_insert_with(|| Arc::new(self.events.iter().map(without).collect()))
        };
        let start = batch.partition_point(|event| event.kv.mod_revision < next);
        if filtered_kinds.is_empty() {
            return Events::from(Arc::clone(batch)).slice(start..batch.len());
        }
        let remaining = batch[start..].iter().filter(|event| !filtered_kinds.contains(&event.kind));
        Events::from(Arc::new(remaining.cloned().collect::<Vec<_>>()))
    }
}

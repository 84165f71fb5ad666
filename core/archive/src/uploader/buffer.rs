//! The changes that a watch has delivered, and that no link contains yet.

use std::collections::VecDeque;

use holdfast_core::base::KeyValue;

use super::UploadEffect;
use super::context::Context;
use crate::cursor::{Cursor, Unexpected};
use crate::link::ArchivedChange;

/// What a change needs besides its key and value: its place in a vector that doubles, and two allocations.
const CHANGE_BYTES: usize = 2 * size_of::<ArchivedChange>() + 64;

/// How long a watch may deliver nothing although the cluster has later revisions.
const SILENCE_MS_MAX: u64 = 60_000;

#[derive(Default)]
pub struct Buffer {
    /// The end of all changes.
    pub cursor: Cursor,
    /// The position of the watch while it delivers changes that the archive already has.
    repeating: Option<Cursor>,
    /// Deltas that have reached their size, each with its end.
    full: VecDeque<(Vec<ArchivedChange>, Cursor)>,
    rest: Vec<ArchivedChange>,
    rest_bytes: usize,
    /// Since when events have been expected in vain.
    silent_since_ms: Option<u64>,
}

impl Buffer {
    /// Starts a watch after `cursor`, or after `rewound` to compare the changes between the two.
    pub fn watch(context: &mut Context, cursor: Cursor, rewound: Option<Cursor>) -> Buffer {
        let start = rewound.as_ref().unwrap_or(&cursor);
        assert!(!start.is_open, "a watch begins with a whole revision");
        context.push(UploadEffect::Watch { start_revision: start.revision + 1 });
        Buffer { cursor, repeating: rewound, ..Buffer::default() }
    }

    pub fn is_repeating(&self) -> bool {
        self.repeating.is_some()
    }

    pub fn full_count(&self) -> usize {
        self.full.len()
    }

    pub fn on_events(
        &mut self,
        context: &Context,
        kvs: Vec<KeyValue>,
        is_fragment: bool,
    ) -> Result<(), Unexpected> {
        self.silent_since_ms = None;
        for kv in kvs {
            let Some(repeating) = &mut self.repeating else {
                self.add(kv, context.settings.delta_bytes_max)?;
                continue;
            };
            repeating.advance(&kv)?;
            if repeating.has_reached(&self.cursor)? {
                self.repeating = None;
            }
        }
        self.repeating.as_mut().unwrap_or(&mut self.cursor).is_open &= is_fragment;
        self.repeating.as_ref().map_or(Ok(()), |repeating| repeating.has_reached(&self.cursor).map(drop))
    }

    fn add(&mut self, kv: KeyValue, delta_bytes_max: usize) -> Result<(), Unexpected> {
        if self.rest_bytes >= delta_bytes_max {
            self.cursor.is_open &= kv.mod_revision != self.cursor.revision + 1;
            let delta = self.take_rest();
            self.full.push_back(delta);
        }
        let sub = self.cursor.advance(&kv)?;
        self.rest_bytes += CHANGE_BYTES + kv.key.len() + kv.value.len();
        self.rest.push(ArchivedChange::new(kv, sub));
        Ok(())
    }

    /// The oldest changes that fit into a delta, and their end.
    pub fn take_delta(&mut self) -> (Vec<ArchivedChange>, Cursor) {
        self.full.pop_front().unwrap_or_else(|| self.take_rest())
    }

    fn take_rest(&mut self) -> (Vec<ArchivedChange>, Cursor) {
        self.rest_bytes = 0;
        (std::mem::take(&mut self.rest), self.cursor.clone())
    }

    /// Whether events have been expected for too long.
    pub fn has_stalled(&mut self, context: &Context, expects_events: bool) -> bool {
        let now_ms = context.now.steady_ms;
        self.silent_since_ms = self.silent_since_ms.or(Some(now_ms)).filter(|_| expects_events);
        self.silent_since_ms.is_some_and(|since_ms| now_ms - since_ms > SILENCE_MS_MAX)
    }
}

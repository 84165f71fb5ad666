//! Reads the revision each second, and keeps the samples until a delta takes them.

use std::collections::VecDeque;

use prost::Message as _;

use super::context::Context;
use super::{ClusterReading, UploadEffect};
use crate::link::{ArchivedMoment, RevisionSample};
use crate::tables::Tables;

const INTERVAL_MS: u64 = 1000;

/// Larger tables are read only once for each delta, because a member copies them in one turn.
const SMALL_TABLES_BYTES: usize = 16 << 10;

/// Limit of the samples that wait for the store. Without changes of the tables, it suffices for about a day.
const WAITING_BYTES_MAX: usize = 12 << 20;

#[derive(Default)]
pub struct Sampler {
    waiting: VecDeque<RevisionSample>,
    waiting_bytes: usize,
    /// The tables to which the changes of the next sample refer.
    tables: Option<Tables>,
    /// When the read in progress began.
    began_ms: Option<u64>,
    read_at_ms: u64,
    read_tables_at_ms: u64,
}

impl Sampler {
    pub fn read_if_due(&mut self, context: &mut Context) {
        let now_ms = context.now.steady_ms;
        let is_last = context.stop_unix_ms.is_some();
        let is_due = now_ms >= self.read_at_ms || (is_last && self.waiting.is_empty());
        if !is_due || self.began_ms.is_some() || self.waiting_bytes > WAITING_BYTES_MAX {
            return;
        }
        let is_large = self.tables.as_ref().is_some_and(|tables| tables.bytes() > SMALL_TABLES_BYTES);
        let with_tables = !is_large || is_last || now_ms >= self.read_tables_at_ms;
        if with_tables {
            self.read_tables_at_ms = now_ms + context.settings.delta_interval_ms;
        }
        // Ticks come a little late, which must not add up.
        let interval_ms = INTERVAL_MS.min(context.settings.delta_interval_ms);
        self.read_at_ms = (now_ms + 1).next_multiple_of(interval_ms);
        self.began_ms = Some(now_ms);
        context.push(UploadEffect::Sample { with_tables });
    }

    /// The sample gets the time of the response, so that it contains no later write. A slow one is dropped,
    /// because it would claim that nothing was written while it was on its way.
    pub fn on_reading(&mut self, context: &Context, reading: ClusterReading) {
        let took_ms = context.now.steady_ms - self.began_ms.take().expect("a read was in progress");
        if took_ms > ArchivedMoment::PRECISION_MS.unsigned_abs() {
            return;
        }
        let sample = RevisionSample {
            moment: ArchivedMoment { unix_ms: context.now.unix_ms, revision: reading.revision },
            tables: reading.tables.as_ref().map(|tables| tables.changes_since(self.tables.as_ref())),
        };
        self.tables = reading.tables.or(self.tables.take());
        self.waiting_bytes += bytes_of(&sample);
        self.waiting.push_back(sample);
    }

    /// Makes the next sample complete, so that it can be used without those before it.
    pub fn forget_tables(&mut self) {
        self.tables = None;
    }

    /// Whether the cluster is known to have a later revision.
    pub fn has_seen_more_than(&self, revision: i64) -> bool {
        self.waiting.back().is_some_and(|sample| sample.moment.revision > revision)
    }

    pub fn take_until(&mut self, revision: i64) -> Vec<RevisionSample> {
        let count = self.waiting.iter().take_while(|sample| sample.moment.revision <= revision).count();
        let samples: Vec<RevisionSample> = self.waiting.drain(..count).collect();
        self.waiting_bytes -= samples.iter().map(bytes_of).sum::<usize>();
        samples
    }
}

fn bytes_of(sample: &RevisionSample) -> usize {
    // A map needs about twice the memory of its encoding.
    size_of::<RevisionSample>() + 2 * sample.encoded_len()
}

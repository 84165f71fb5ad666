//! Finds out whether a cluster continues the newest generation.
//!
//! Its id does not show that, because an empty successor at the same addresses has the same one. The cluster must
//! deliver the last revisions of the generation again. If it cannot, a snapshot is compared with the generation. In
//! doubt, a new generation begins, which costs only space.

use std::mem::take;

use super::bases::NewBase;
use super::buffer::Buffer;
use super::context::Context;
use super::sampler::Sampler;
use super::writer::LinkWriter;
use super::{ClusterReading, Phase, Task, UploadEffect, UploadInput, UploadNote};
use crate::catalog::Generation;
use crate::check::Continuity;
use crate::link::{CheckResult, Head, LinkSummary};
use crate::names::{LinkName, Name};
use crate::retention;

/// The pause before damage is confirmed. It is short, because nothing is saved meanwhile.
const SECOND_LOOK_MS: u64 = 3000;

#[derive(Default)]
pub struct ArchiveOpening {
    stage: Stage,
    newest: Generation,
    /// The link after which the uploader will write. In a new generation, it has the number 0.
    head: Head,
    /// What to report when the first link is stored.
    notes: Vec<UploadNote>,
    sampler: Sampler,
}

#[derive(Default)]
enum Stage {
    /// The uploader connects, and reads the catalog.
    #[default]
    Listing,
    /// The first sample comes after the catalog, so that no other uploader has stored a later revision.
    FirstSample,
    Repeating(Buffer),
    NeedsSnapshot,
    /// A snapshot is downloaded, and then compared.
    Snapshot(Box<NewBase>),
}

impl ArchiveOpening {
    pub fn begin(context: &mut Context) -> Phase {
        context.push(UploadEffect::Connect);
        Phase::Opening(Box::default())
    }

    pub fn step(&mut self, context: &mut Context, input: UploadInput) -> Option<Phase> {
        if let Some(next) = self.on_input(context, input) {
            return Some(next);
        }
        if let Stage::Repeating(buffer) = &mut self.stage
            && buffer.has_stalled(context, true)
        {
            return Some(Phase::pause(context));
        }
        match self.stage {
            Stage::Listing => return None,
            Stage::NeedsSnapshot if context.may_download() => {
                self.stage = Stage::Snapshot(NewBase::download(context, self.head.clone()).into());
            }
            _ => {}
        }
        self.sampler.read_if_due(context);
        None
    }

    fn on_input(&mut self, context: &mut Context, input: UploadInput) -> Option<Phase> {
        match (input, &mut self.stage) {
            (UploadInput::Tick, _) => {}
            (UploadInput::Connected, _) => context.start(Task::ReadCatalog),
            (UploadInput::Disconnected | UploadInput::Compared(Continuity::Overtaken), _) => {
                return Some(Phase::pause(context));
            }
            (UploadInput::Listed(mut catalog), _) => {
                self.on_listed(context, catalog.generations.pop().unwrap_or_default())
            }
            (UploadInput::Sampled(reading), Stage::FirstSample) => self.on_first_reading(context, reading),
            (UploadInput::Sampled(reading), Stage::Snapshot(base)) => {
                base.on_reading(context, &reading);
                self.sampler.on_reading(context, reading);
            }
            (UploadInput::Sampled(reading), _) => self.sampler.on_reading(context, reading),
            (UploadInput::Events { kvs, is_fragment }, Stage::Repeating(buffer)) => {
                if buffer.on_events(context, kvs, is_fragment).is_err() {
                    self.end_repetition(context);
                } else if !buffer.is_repeating() {
                    let buffer = take(buffer);
                    return Some(self.resume(buffer));
                }
            }
            (UploadInput::Compacted, _) => self.end_repetition(context),
            (UploadInput::Downloaded(download), Stage::Snapshot(base)) if base.accepts(&download) => {
                base.on_downloaded(context, download);
                if self.head.name.number == 0 {
                    let base = take(&mut **base);
                    return Some(self.begin_span(context, base));
                }
                context.start(Task::Compare(self.newest.clone().into()));
            }
            (UploadInput::Downloaded(_) | UploadInput::DownloadFailed, _) => {
                context.delay_downloads();
                return Some(Phase::pause(context));
            }
            (UploadInput::Compared(continuity), Stage::Snapshot(base)) => {
                if let Continuity::Damaged(damage) = continuity
                    && !context.confirms(damage, Task::Compare(self.newest.clone().into()), SECOND_LOOK_MS)
                {
                    return None;
                }
                let base = take(&mut **base);
                return Some(self.on_compared(context, continuity, base));
            }
            (input, _) => unreachable!("no effect of an opening has the result {input:?}"),
        }
        None
    }

    fn on_listed(&mut self, context: &mut Context, mut newest: Generation) {
        newest.shrink(context.settings.keep);
        let head = newest.head.clone().unwrap_or_default();
        if let Some(&damage) = newest.damage.first()
            && head.summary.verdict() == CheckResult::Passed
            && !context.confirms(damage, Task::ReadCatalog, SECOND_LOOK_MS)
        {
            return;
        }

        // The last uploader may have had another clock.
        if let Some(step) = head.summary.new_step_back_to(context.now.unix_ms) {
            context.on_clock_step(step);
        }

        self.newest = newest;
        self.head = head;
        self.stage = Stage::FirstSample;
    }

    fn on_first_reading(&mut self, context: &mut Context, reading: ClusterReading) {
        if let Some(reason) = self.objection(&reading) {
            self.begin_generation(reading.cluster_id, reason);
        }
        let cursor = &self.head.summary.cursor;
        self.stage = match cursor.rewound().filter(|_| !context.has_met_gap) {
            Some(rewound) => Stage::Repeating(Buffer::watch(context, cursor.clone(), Some(rewound))),
            None => Stage::NeedsSnapshot,
        };
        self.sampler.on_reading(context, reading);
    }

    /// Why the newest generation certainly cannot be continued.
    fn objection(&self, reading: &ClusterReading) -> Option<&'static str> {
        if self.newest.number == 0 {
            Some("the archive is empty")
        } else if self.newest.has_failed() {
            Some("the previous generation is damaged, or has failed a check")
        } else if reading.cluster_id != self.head.summary.cluster_id {
            Some("the cluster has another id, so it was restored or replaced")
        } else if reading.revision < self.head.summary.cursor.revision {
            Some("the revision has fallen, so the cluster was lost or restored")
        } else {
            None
        }
    }

    /// Other events do not prove another history, because a compaction may have removed some of its own revision.
    fn end_repetition(&mut self, context: &mut Context) {
        context.push(UploadEffect::CancelWatch);
        self.stage = Stage::NeedsSnapshot;
    }

    fn on_compared(&mut self, context: &mut Context, continuity: Continuity, base: NewBase) -> Phase {
        context.has_met_gap = false;
        let summary = &self.head.summary;
        // The changes of an open revision were not compared, so they cannot be continued.
        if continuity == Continuity::Seamless && !summary.cursor.is_open {
            context.push(UploadEffect::DiscardSnapshot);
            let buffer = Buffer::watch(context, summary.cursor.clone(), None);
            return self.resume(buffer);
        }
        if matches!(continuity, Continuity::Doubtful | Continuity::Damaged(_)) {
            self.begin_generation(
                summary.cluster_id,
                "the keys of the cluster do not continue the previous generation",
            );
        }
        self.begin_span(context, base)
    }

    fn begin_generation(&mut self, cluster_id: u64, reason: &'static str) {
        let generation = self.newest.number.saturating_add(1);
        let summary = LinkSummary { cluster_id, first_base: 1, ..LinkSummary::default() };
        self.head = Head { name: LinkName { generation, number: 0 }, hash: Vec::new(), summary };
        self.notes.push(UploadNote::NewGeneration { generation, reason });
    }

    fn resume(&mut self, buffer: Buffer) -> Phase {
        self.notes
            .push(UploadNote::Continued { generation: self.newest.number, after: self.head.summary.end() });
        Phase::Writing(self.writer(buffer).into())
    }

    fn begin_span(&mut self, context: &mut Context, mut base: NewBase) -> Phase {
        let buffer = Buffer::watch(context, base.begin_span(&self.head), None);
        base.upload(context);
        Phase::Writing(self.writer(buffer).with_base(base).into())
    }

    fn writer(&mut self, buffer: Buffer) -> LinkWriter {
        let ArchiveOpening { newest, head, notes, sampler, .. } = take(self);
        let mut outdated = retention::outdated(&newest);
        outdated.retain(
            |name| matches!(name, Name::Base { generation, .. } if *generation == head.name.generation),
        );

        LinkWriter::new(head, buffer, sampler, notes).with_outdated_bases(outdated)
    }
}

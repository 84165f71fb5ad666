//! Appends links to a generation, one at a time.

use bytes::Bytes;

use super::bases::{self, NewBase};
use super::buffer::Buffer;
use super::context::Context;
use super::sampler::Sampler;
use super::upkeep::Upkeep;
use super::{Phase, Task, UploadEffect, UploadInput, UploadNote};
use crate::link::{CheckResult, ClockStep, Head, LinkContents};
use crate::names::Name;
use crate::objects::ObjectFault;

/// A link that takes this much longer than its interval may have got a name that retention had freed in the meantime.
const LATE_MS: u64 = 10_000;

/// After so many refusals of its first writes, the store counts as full.
const FULL_REFUSAL_COUNT: u64 = 2;

pub struct LinkWriter {
    /// The last link that is known to be stored.
    head: Head,
    /// When that became known. `None`: another process has stored it.
    stored_ms: Option<u64>,
    /// The next link, until the store has it or has another.
    creating: Option<(Head, Bytes)>,
    /// What to report when the next link is stored.
    notes: Vec<UploadNote>,
    buffer: Buffer,
    sampler: Sampler,
    delta_at_ms: u64,
    base: Option<NewBase>,
    upkeep: Upkeep,
    /// What can make room for the first link.
    outdated_bases: Vec<Name>,
    /// The connection is of no more use. What has arrived is still saved, because the cluster may be lost.
    is_closing: bool,
}

impl LinkWriter {
    pub fn new(head: Head, buffer: Buffer, sampler: Sampler, notes: Vec<UploadNote>) -> LinkWriter {
        LinkWriter {
            head,
            stored_ms: None,
            creating: None,
            notes,
            buffer,
            sampler,
            delta_at_ms: 0,
            base: None,
            upkeep: Upkeep::default(),
            outdated_bases: Vec::new(),
            is_closing: false,
        }
    }

    pub fn with_base(self, base: NewBase) -> LinkWriter {
        LinkWriter { base: Some(base), ..self }
    }

    pub fn with_outdated_bases(self, outdated_bases: Vec<Name>) -> LinkWriter {
        LinkWriter { outdated_bases, ..self }
    }

    pub fn is_full(&self, context: &Context) -> bool {
        self.buffer.full_count() >= context.settings.waiting_deltas_max
    }

    pub fn saved_unix_ms(&self) -> i64 {
        self.head.summary.unix_ms
    }

    pub fn step(&mut self, context: &mut Context, input: UploadInput) -> Option<Phase> {
        if let Some(next) = self.on_input(context, input) {
            return Some(next);
        }
        if !self.is_closing {
            self.use_cluster(context);
        }
        if context.refused_write_count >= FULL_REFUSAL_COUNT && !self.outdated_bases.is_empty() {
            context.start(Task::Remove(std::mem::take(&mut self.outdated_bases)));
        }

        let waits_for_base = self.base.as_ref().is_some_and(|base| base.begins_span && !base.is_uploaded);
        if self.creating.is_some() || waits_for_base {
            return None;
        }
        self.upkeep.list_if_due(context, &self.head);
        let Some(mut link) = self.take_link(context) else {
            return self.is_closing.then(|| Phase::pause(context));
        };

        for step in &context.clock_steps {
            ClockStep { link: self.head.name.next().number, ..*step }.add_to(&mut link.summary.clock_steps);
        }
        let (head, bytes) = self.head.append(link);
        context.start(Task::Create(head.name, bytes.clone()));
        self.creating = Some((head, bytes));
        None
    }

    fn on_input(&mut self, context: &mut Context, input: UploadInput) -> Option<Phase> {
        match (input, &mut self.base) {
            (UploadInput::Tick, _) => {}
            (UploadInput::Disconnected, _) => self.close(context),
            (UploadInput::Sampled(reading), Some(base)) => {
                base.on_reading(context, &reading);
                self.sampler.on_reading(context, reading);
            }
            (UploadInput::Sampled(reading), _) => self.sampler.on_reading(context, reading),
            (UploadInput::Events { kvs, is_fragment }, _) => {
                if self.buffer.on_events(context, kvs, is_fragment).is_err() {
                    context.has_met_gap = true;
                    self.on_watch_lost(context);
                }
            }
            (UploadInput::Compacted, _) => self.on_watch_lost(context),
            (UploadInput::Downloaded(download), Some(base)) if base.accepts(&download) => {
                base.on_downloaded(context, download);
                base.upload(context);
            }
            (UploadInput::Downloaded(_) | UploadInput::DownloadFailed, _) => {
                // The next member may be able to send one.
                context.delay_downloads();
                self.close(context);
            }
            (UploadInput::Uploaded, Some(base)) => {
                base.is_uploaded = true;
                context.push(UploadEffect::DiscardSnapshot);
            }
            (UploadInput::Created, _) => return self.on_stored(context),
            (UploadInput::Exists, _) => context.start(Task::Read(self.head.name.next())),
            (UploadInput::Read(found), _) => return self.on_existing_link(context, found),
            (UploadInput::Listed(catalog), _) => {
                let generation = catalog.generation(self.head.name.generation).cloned().unwrap_or_default();
                if generation.last_link() > self.head.name.next().number {
                    return Some(Phase::pause(context));
                }
                self.upkeep.on_listed(context, &self.head, generation);
            }
            (UploadInput::Checked(finding), _) => self.upkeep.on_checked(context, &self.head, finding),
            (UploadInput::Removed, _) => self.upkeep.on_removed(),
            (input, _) => unreachable!("no effect of a writer has the result {input:?}"),
        }
        None
    }

    fn use_cluster(&mut self, context: &mut Context) {
        let is_behind = self.sampler.has_seen_more_than(self.buffer.cursor.complete_revision());
        if self.buffer.has_stalled(context, is_behind && !self.is_full(context)) {
            return self.on_watch_lost(context);
        }
        // The first link shows whether another uploader is at work, and the link in progress may name a base.
        let is_free = self.base.is_none() && self.stored_ms.is_some() && self.creating.is_none();
        if is_free
            && context.may_download()
            && bases::is_due(context, &self.head.summary, context.now.unix_ms)
        {
            self.base = Some(NewBase::download(context, self.head.clone()));
            self.sampler.forget_tables();
        }
        self.sampler.read_if_due(context);
    }

    fn take_link(&mut self, context: &Context) -> Option<LinkContents> {
        if let Some(base) = self.base.take_if(|base| base.may_follow(&self.head)) {
            let (link, notes) = base.link(context, &self.head);
            self.notes.extend(notes);
            return Some(link);
        }
        if let Some((link, note)) = self.upkeep.take_link(context, &self.head) {
            self.notes.push(note);
            return Some(link);
        }
        let is_awaited = self.base.as_ref().is_some_and(|base| base.is_uploaded);
        let is_last = self.is_closing || context.stop_unix_ms.is_some();
        let is_due = context.now.steady_ms >= self.delta_at_ms || self.buffer.full_count() > 0;
        if is_due || is_awaited || is_last { self.take_delta(context) } else { None }
    }

    fn take_delta(&mut self, context: &Context) -> Option<LinkContents> {
        let is_all = self.buffer.full_count() == 0;
        let (changes, cursor) = self.buffer.take_delta();
        let samples = self.sampler.take_until(cursor.complete_revision());
        if samples.is_empty() && cursor == self.head.summary.cursor {
            return None;
        }
        if is_all {
            self.delta_at_ms = context.now.steady_ms + context.settings.delta_interval_ms;
        }
        let mut link = LinkContents { changes, samples, ..self.head.successor() };
        link.summary.cursor = cursor;
        if let Some(sample) = link.samples.last() {
            link.summary.unix_ms = sample.moment.unix_ms;
        }
        Some(link)
    }

    /// The name of the next link is taken: by another uploader, or by an attempt of this one that seemed to fail.
    fn on_existing_link(
        &mut self,
        context: &mut Context,
        found: Result<Box<Head>, ObjectFault>,
    ) -> Option<Phase> {
        let (own, bytes) = self.creating.as_ref().expect("only a creation leads to a read");
        match found {
            Ok(found) if found.hash == own.hash => self.on_stored(context),
            Ok(found) if found.summary.cluster_id == own.summary.cluster_id => {
                Some(Phase::standby(context, found))
            }
            // S3 also refuses a creation while another one is in progress.
            Err(ObjectFault::Missing) => {
                context.retry(Task::Create(own.name, bytes.clone()));
                None
            }
            _ => Some(Phase::pause(context)),
        }
    }

    fn on_stored(&mut self, context: &mut Context) -> Option<Phase> {
        let (head, _) = self.creating.take().expect("a link was being created");
        let now_ms = context.now.steady_ms;
        let late_ms = context.settings.delta_interval_ms + LATE_MS;
        let is_late = self.stored_ms.replace(now_ms).is_none_or(|stored_ms| now_ms - stored_ms > late_ms);
        let bases = |head: &Head| (head.summary.last_base, head.summary.checked_base);
        self.upkeep.is_due |= is_late || bases(&head) != bases(&self.head);
        self.outdated_bases.clear();
        context.on_link_stored(&head);

        self.head = head;
        context.note(UploadNote::Head(self.head.clone().into()));
        self.notes.drain(..).for_each(|note| context.note(note));
        if self.head.summary.verdict() == CheckResult::Passed {
            return None;
        }
        context.delay_downloads();
        Some(Phase::pause(context))
    }

    fn on_watch_lost(&mut self, context: &mut Context) {
        context.note(UploadNote::WatchLost);
        context.delay_downloads();
        self.close(context);
    }

    fn close(&mut self, context: &mut Context) {
        context.push(UploadEffect::CancelWatch);
        self.is_closing = true;
    }
}

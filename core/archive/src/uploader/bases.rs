//! A base on its way from the member into the chain.

use super::context::Context;
use super::{BaseDownload, ClusterReading, Task, UploadEffect, UploadNote};
use crate::cursor::Cursor;
use crate::link::{ArchivedMoment, Base, BaseFile, Head, LinkContents, LinkSummary};
use crate::names::{BaseName, Name};

#[derive(Default)]
pub struct NewBase {
    /// The end of the chain when the download began.
    after: Head,
    began_unix_ms: i64,
    /// What the samples have seen during the download.
    seen: Vec<ArchivedMoment>,
    /// `None`: the download is in progress.
    file: Option<BaseFile>,
    /// No deltas lead to this base, because it is the first one or follows a gap.
    pub begins_span: bool,
    pub is_uploaded: bool,
}

/// Follows the wall clock, so that a restarted uploader keeps the schedule. That clock may have been set back.
pub fn is_due(context: &Context, summary: &LinkSummary, unix_ms: i64) -> bool {
    unix_ms.abs_diff(summary.scheduled_unix_ms) >= context.settings.base_interval_ms
}

impl NewBase {
    pub fn download(context: &mut Context, after: Head) -> NewBase {
        context.push(UploadEffect::Download);
        NewBase { after, began_unix_ms: context.now.unix_ms, ..NewBase::default() }
    }

    /// Whether the snapshot has all changes that the chain had. Otherwise the later links would not continue it.
    pub fn accepts(&self, download: &BaseDownload) -> bool {
        download.revision >= self.after.summary.cursor.revision
    }

    pub fn on_reading(&mut self, context: &Context, reading: &ClusterReading) {
        if self.file.is_none() {
            self.seen.push(ArchivedMoment { unix_ms: context.now.unix_ms, revision: reading.revision });
        }
    }

    pub fn on_downloaded(&mut self, context: &Context, BaseDownload { revision, hash, bytes }: BaseDownload) {
        let [a, b, c, d, ..] = hash;
        let mut name =
            BaseName { revision, unix_s: self.began_unix_ms / 1000, hash: u32::from_be_bytes([a, b, c, d]) };
        let last = self.after.summary.last_file.name;
        if name <= last {
            name.unix_s = last.unix_s + 1;
        }
        assert!(name > last, "retention relies on the order of the names");
        // The end of a long download would make an old state look recent.
        let reached = self.seen.iter().find(|moment| moment.revision >= revision);
        let unix_ms = reached.map_or(context.now.unix_ms, |moment| moment.unix_ms);
        self.file = Some(BaseFile { name, hash: hash.to_vec(), bytes, unix_ms });
    }

    /// Makes this the base with which the chain continues after `head`. Returns the position after the base.
    pub fn begin_span(&mut self, head: &Head) -> Cursor {
        self.after = head.clone();
        self.begins_span = true;
        Cursor::after(self.file().name.revision)
    }

    pub fn upload(&self, context: &mut Context) {
        context.start(Task::Upload(self.name()));
    }

    /// The deltas up to the base come first. They prove that the chain has the history from which the base is.
    pub fn may_follow(&self, head: &Head) -> bool {
        self.is_uploaded && (self.begins_span || head.summary.end().revision >= self.file().name.revision)
    }

    /// The link after `head` that names this base, and what to report when it is stored.
    pub fn link(&self, context: &Context, head: &Head) -> (LinkContents, Vec<UploadNote>) {
        let mut link = head.successor();
        let summary = &mut link.summary;
        let base = Base {
            number: head.name.next().number,
            file: self.file().clone(),
            first_link: self.after.name.next().number,
            previous_hash: self.after.hash.clone(),
            previous_base: summary.last_base,
            gap_after: (self.begins_span && summary.last_base > 0).then(|| summary.end()),
            is_scheduled: is_due(context, summary, self.began_unix_ms),
        };
        if summary.last_base == 0 {
            summary.start_unix_ms = self.began_unix_ms;
        }
        summary.last_base = base.number;
        summary.last_file = base.file.clone();
        if base.is_scheduled {
            summary.scheduled_unix_ms = self.began_unix_ms;
        }
        if self.begins_span {
            summary.cursor = Cursor::after(base.file.name.revision);
            summary.unix_ms = base.file.unix_ms;
        }
        let gap = base.gap_after.map(|after| UploadNote::Gap { after, before: base.moment() });
        link.base = Some(base);
        (link, gap.into_iter().chain([UploadNote::BaseSaved(self.name())]).collect())
    }

    fn file(&self) -> &BaseFile {
        self.file.as_ref().expect("the download is complete")
    }

    fn name(&self) -> Name {
        Name::Base { generation: self.after.name.generation, name: self.file().name }
    }
}

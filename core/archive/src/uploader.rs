//! The uploader, as a step function.
//!
//! Each connection to a member begins with an `ArchiveOpening`, which finds out whether the cluster continues the
//! newest generation. A `LinkWriter` then appends links until the connection ends. If another uploader has written a
//! link first, this one stands by until the other falls silent. It has no state of its own that would have to outlast a
//! crash.

mod bases;
mod boundary;
mod buffer;
mod context;
mod opening;
mod sampler;
mod upkeep;
mod writer;

pub use self::boundary::{
    BaseDownload, ClusterReading, Now, Task, UploadEffect, UploadInput, UploadNote, UploadSettings,
};
use self::context::Context;
use self::opening::ArchiveOpening;
use self::writer::LinkWriter;
use crate::link::Head;
use crate::names::LinkName;

/// The pause between two connections.
const RECONNECT_MS: u64 = 500;

/// How much longer than two intervals another uploader may be silent before this one takes over.
const TAKEOVER_MARGIN_MS: u64 = 2000;

pub struct Uploader {
    phase: Phase,
    context: Context,
}

enum Phase {
    Pause { until_ms: u64 },
    Opening(Box<ArchiveOpening>),
    Writing(Box<LinkWriter>),
    Standby(Standby),
}

/// Follows the links of another uploader.
struct Standby {
    next: LinkName,
    /// When the last link was found.
    found_ms: u64,
    /// `None`: a read is in progress.
    read_at_ms: Option<u64>,
}

impl Uploader {
    pub fn new(settings: UploadSettings) -> Uploader {
        Uploader { phase: Phase::Pause { until_ms: 0 }, context: Context::new(settings) }
    }

    /// Handles an input. The effects must be started in their order, and may run at the same time.
    pub fn step(&mut self, now: Now, input: UploadInput) -> Vec<UploadEffect> {
        let context = &mut self.context;
        let input = context.begin_step(now, input);
        let next = match &mut self.phase {
            Phase::Pause { until_ms } => (now.steady_ms >= *until_ms).then(|| ArchiveOpening::begin(context)),
            Phase::Opening(opening) => opening.step(context, input),
            Phase::Writing(writer) => writer.step(context, input),
            Phase::Standby(standby) => standby.step(context, input),
        };
        if let Some(next) = next {
            self.phase = next;
        }
        context.take_effects()
    }

    /// Whether there is memory for more events. A watch that is not read delays neither writes nor compactions.
    pub fn wants_events(&self) -> bool {
        !matches!(&self.phase, Phase::Writing(writer) if writer.is_full(&self.context))
    }

    /// Whether nothing from before `UploadInput::Stop` is left to save.
    pub fn has_stopped(&self) -> bool {
        self.context.stop_unix_ms.is_some_and(|stop_unix_ms| match &self.phase {
            Phase::Writing(writer) => {
                (stop_unix_ms + 1..=self.context.now.unix_ms).contains(&writer.saved_unix_ms())
            }
            _ => true,
        })
    }
}

impl Phase {
    fn pause(context: &mut Context) -> Phase {
        context.reset();
        Phase::Pause { until_ms: context.now.steady_ms + RECONNECT_MS }
    }

    fn standby(context: &mut Context, head: Box<Head>) -> Phase {
        context.reset();
        context.note(UploadNote::StandingBy);
        Standby::after(context, head)
    }
}

impl Standby {
    fn after(context: &mut Context, head: Box<Head>) -> Phase {
        let next = head.name.next();
        context.note(UploadNote::Head(head));
        context.start(Task::Read(next));
        Phase::Standby(Standby { next, found_ms: context.now.steady_ms, read_at_ms: None })
    }

    fn step(&mut self, context: &mut Context, input: UploadInput) -> Option<Phase> {
        let now_ms = context.now.steady_ms;
        let interval_ms = context.settings.delta_interval_ms;
        match input {
            UploadInput::Read(Ok(head)) => return Some(Standby::after(context, head)),
            UploadInput::Read(Err(_)) if now_ms - self.found_ms > 2 * interval_ms + TAKEOVER_MARGIN_MS => {
                // The other uploader may have written the link, and removed it together with an old base.
                context.start(Task::ReadCatalog);
            }
            UploadInput::Listed(catalog) => {
                let head = catalog.generation(self.next.generation).and_then(|it| it.head.clone());
                return Some(match head {
                    Some(head) if head.name.number >= self.next.number => {
                        Standby::after(context, head.into())
                    }
                    _ => Phase::pause(context),
                });
            }
            UploadInput::Read(Err(_)) => self.read_at_ms = Some(now_ms + interval_ms / 2),
            _ => {}
        }
        if self.read_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            context.start(Task::Read(self.next));
        }
        None
    }
}

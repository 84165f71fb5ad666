//! The journal of a member, in `DIR/member/journal`: the times of its revisions, slow requests, actions of
//! operators, and its timeline.
//!
//! No acknowledged data depends on it, because sled's `flush` is not durable on Linux. If the journal is deleted or
//! damaged, a new one is created, and only history is lost. The core loop never waits for the journal. Periodic
//! compaction uses it to continue after a restart, and `holdfastctl get --at` for revisions without a time in the log.

#[cfg(not(madsim))]
mod clocks;
#[cfg(not(madsim))]
mod events;
#[cfg(not(madsim))]
mod lease_files;
#[cfg(not(madsim))]
mod moment_file;
#[cfg(not(madsim))]
mod renewal;
mod request;
#[cfg(not(madsim))]
mod size;
#[cfg(not(madsim))]
mod stopped;
#[cfg(not(madsim))]
mod store;
#[cfg(not(madsim))]
mod thread;
#[cfg(not(madsim))]
mod timeline;

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::clock::WallClock;
use holdfast_api::proto::holdfast::v1::{Event, EventKind};
use holdfast_core::base::Instant;
use holdfast_core::boundary::PastSize;
use holdfast_core::{Gauges, Status};
use holdfast_incident::TimelineEntry;
use holdfast_net::journal::Moment;
pub use request::PendingRequest;
use tokio::sync::mpsc;
#[cfg(not(madsim))]
pub(crate) use {size::read as read_size, stopped::find_revisions};
#[cfg(not(madsim))]
pub use {stopped::read_timeline, thread::start};

use crate::event;

/// The file in the member directory with the size of the database, and the epoch of the last run that has served
/// clients.
#[cfg(not(madsim))]
pub(crate) const SIZE_FILE: &str = "db-size";

/// The name of the journal's directory in the member directory.
#[cfg(not(madsim))]
pub(crate) const DIR: &str = "journal";

/// Interval between records of the revision while it changes.
const MOMENT_NS: u64 = 100_000_000;

/// Interval while the revision does not change. The end of a run of the process is known with this precision.
const IDLE_MOMENT_NS: u64 = 60_000_000_000;

/// Messages from the core loop to the journal.
#[derive(Debug)]
pub enum JournalEntry {
    /// The current revision. `begins`: this is the first moment after a start or a full queue, so the
    /// revisions between the previous moment and this one are unknown.
    Moment {
        moment: Moment,
        begins: bool,
    },
    Event(EventKind, Event),
    /// Events of this kind were dropped because the queue was full, the last one at this time.
    Gap {
        kind: EventKind,
        until_unix_ms: i64,
    },
    /// Entries of the timeline. `stored` is dropped when they are stored.
    Timeline {
        entries: Vec<TimelineEntry>,
        stored: Option<std::sync::mpsc::Sender<()>>,
    },
    /// Requests the revisions at these ages. The result is sent to the core loop.
    Recall {
        ages_ns: Vec<u64>,
        events: mpsc::UnboundedSender<event::WorkerEvent>,
    },
}

/// Sends entries from the core loop to the journal. Does nothing if there is no journal.
#[derive(Debug, Default)]
pub struct JournalWriter {
    entries: Option<mpsc::Sender<JournalEntry>>,
    /// `--warning-unary-request-duration`.
    slow: Duration,
    /// The latest revision that this process has recorded, and its time.
    recorded: Option<(i64, Instant)>,
    /// Whether the member has published itself. From then on, its revision is at least that of its previous run.
    has_caught_up: bool,
    allows_moments: bool,
    #[cfg(not(madsim))]
    size: Option<size::SizeWriter>,
    /// The size of the database that the previous run reported last.
    past_size: Option<PastSize>,
    /// The gaps that have not been sent yet: the time of the last dropped event of each kind.
    gaps: BTreeMap<EventKind, i64>,
}

impl JournalWriter {
    pub fn new(entries: mpsc::Sender<JournalEntry>, slow: Duration) -> JournalWriter {
        JournalWriter { entries: Some(entries), slow, ..JournalWriter::default() }
    }

    /// Also writes the size of the database to the member directory.
    /// Errors: the system cannot start a thread.
    #[cfg(not(madsim))]
    pub fn with_size_writer(mut self, member: &std::path::Path) -> std::io::Result<JournalWriter> {
        self.past_size = size::read(member);
        self.size = Some(size::SizeWriter::start(member)?);
        Ok(self)
    }

    /// The size of the database that the previous run reported last.
    pub fn past_size(&self) -> Option<PastSize> {
        self.past_size
    }

    /// Writes the final size of the database when the core loop ends.
    #[cfg_attr(madsim, expect(unused_variables))]
    pub async fn end(&mut self, size: PastSize) {
        #[cfg(not(madsim))]
        if let Some(writer) = self.size.take().filter(|_| self.has_caught_up) {
            writer.end(size).await;
        }
    }

    /// Requests the revisions at these ages from the journal, if there is one. The core loop receives them as
    /// `Input::Recalled`.
    pub fn recall(&self, ages_ns: Vec<u64>, events: mpsc::UnboundedSender<event::WorkerEvent>) {
        if !ages_ns.is_empty() {
            self.write(|| JournalEntry::Recall { ages_ns, events });
        }
    }

    /// The queue of the journal, if there is one.
    pub fn queue(&self) -> Option<mpsc::Sender<JournalEntry>> {
        self.entries.clone()
    }

    /// Starts the recording of revisions.
    pub fn begin(&mut self) {
        self.has_caught_up = true;
    }

    /// The log has a time. Until then, a moment would be taken for the cluster's revision, however far the member lags.
    pub(crate) fn allow_moments(&mut self) {
        self.allows_moments = true;
    }

    /// Records the size of the database and the revision after a turn, if they are due. `epoch`: that of this run.
    #[cfg_attr(madsim, expect(unused_variables))]
    pub fn record_state(&mut self, now: Instant, wall: WallClock, epoch: u64, gauges: &Gauges) {
        #[cfg(not(madsim))]
        if let Some(writer) = self.size.as_mut().filter(|_| self.has_caught_up) {
            writer.update(now, PastSize { epoch, bytes: gauges.bytes });
        }
        if self.has_caught_up {
            self.write_gap();
        }
        if self.has_caught_up && self.allows_moments {
            self.record_revision(now, wall, gauges.revision);
        }
    }

    fn record_revision(&mut self, now: Instant, wall: WallClock, revision: i64) {
        let Some(entries) = &self.entries else { return };
        let pause_ns = |recorded| if recorded == revision { IDLE_MOMENT_NS } else { MOMENT_NS };
        if self.recorded.is_some_and(|(recorded, at)| now.since_ns(at) < pause_ns(recorded)) {
            return;
        }

        let begins = self.recorded.replace((revision, now)).is_none();
        let moment = Moment { unix_ms: wall.unix_ms(), revision };
        if entries.try_send(JournalEntry::Moment { moment, begins }).is_err() {
            // The next turn tries again, and its moment marks the gap.
            self.recorded = None;
        }
    }

    /// Returns whether a request that ends at `now` must be recorded.
    pub fn must_record(&self, now: Instant, pending: &PendingRequest) -> bool {
        self.entries.is_some() && (pending.is_operator_action() || pending.age(now) >= self.slow)
    }

    /// Records a request that ends at `now`, with its error if it has failed.
    pub fn record(&mut self, now: Instant, wall: WallClock, pending: PendingRequest, error: Option<Status>) {
        let Some(entries) = &self.entries else { return };
        let kind = pending.kind(error);
        let unix_ms = wall.unix_ms();
        // Any client can cause the other kinds, so they leave half of the queue to actions and moments.
        let reserved = if kind == EventKind::Action { 0 } else { entries.max_capacity() / 2 };
        if entries.capacity() > reserved {
            self.write(|| JournalEntry::Event(kind, pending.into_event(now, unix_ms, error)));
        } else {
            self.gaps.insert(kind, unix_ms);
        }
    }

    /// Sends one of the gaps, as soon as the queue has space for events of any kind.
    fn write_gap(&mut self) {
        if !self.gaps.is_empty()
            && self.entries.as_ref().is_some_and(|entries| entries.capacity() > entries.max_capacity() / 2)
            && let Some((kind, until_unix_ms)) = self.gaps.pop_first()
        {
            self.write(|| JournalEntry::Gap { kind, until_unix_ms });
        }
    }

    /// Sends an entry to the journal. If the queue is full, the entry is lost, because the core loop must not wait.
    fn write(&self, entry: impl FnOnce() -> JournalEntry) {
        if let Some(entries) = &self.entries {
            entries.try_send(entry()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::{Credentials, Request};
    use holdfast_net::core_handle::Origin;

    use super::*;

    #[test]
    fn moment_after_a_full_queue_marks_a_gap() {
        let (entries, mut queue) = mpsc::channel(1);
        let mut writer = JournalWriter::new(entries, Duration::MAX);
        writer.record_revision(Instant(0), WallClock::TRUE, 1);
        writer.record_revision(Instant(MOMENT_NS), WallClock::TRUE, 2);
        queue.try_recv().expect("the first moment had room");

        writer.record_revision(Instant(MOMENT_NS + 1), WallClock::TRUE, 2);
        let entry = queue.try_recv();
        assert!(matches!(entry, Ok(JournalEntry::Moment { moment, begins: true }) if moment.revision == 2));
    }

    #[test]
    fn refusals_leave_space_in_the_queue_for_actions_and_their_loss_is_reported() {
        let (entries, mut queue) = mpsc::channel(8);
        let mut writer = JournalWriter::new(entries, Duration::MAX);
        for error in [Some(Status::UserEmpty); 20].into_iter().chain([None]) {
            let pending =
                PendingRequest::new(&Request::Defragment, Instant(0), Origin::Unix, Credentials::None);
            writer.record(Instant(1), WallClock::TRUE, pending, error);
            writer.write_gap();
        }
        let mut kinds = Vec::new();
        while let Ok(JournalEntry::Event(kind, _)) = queue.try_recv() {
            kinds.push(kind);
        }
        assert_eq!(kinds, [&[EventKind::Refused; 4][..], &[EventKind::Action]].concat());
        writer.write_gap();
        assert!(matches!(queue.try_recv(), Ok(JournalEntry::Gap { kind: EventKind::Refused, .. })));
    }
}

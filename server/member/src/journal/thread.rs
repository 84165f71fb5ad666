//! Writes the journal on its own thread, so that errors of its database do not affect the member.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::TimelineResponse;
use holdfast_core::Input;
use holdfast_core::internal::past::Clocks;
use holdfast_net::journal::{Journal, JournalOwner, JournalRequest, Moment};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::clocks::MachineClocks;
use super::store::JournalStore;
use super::{DIR, JournalEntry, JournalWriter, renewal};
use crate::event;
use crate::host::system::is_disk_full;
use crate::host::worker;

/// The capacity of each queue. If it is full, entries are lost and queries wait.
const QUEUE_MAX: usize = 1024;

const WORK_PER_SIZE_CHECK: u64 = 1000;

/// Pause before a retry after an error that is no damage.
const PAUSE_SECONDS: u32 = 10;

/// An event is flushed after this time, together with those that follow. A crash can lose as much.
const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// The database is not opened with less free space, because sled damages it if its first writes fail.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Opens or creates the journal in a member directory. `slow`: requests that take longer are recorded.
/// Errors: the system cannot start a thread.
pub fn start(member: &Path, slow: Duration, owner: JournalOwner) -> io::Result<(JournalWriter, Journal)> {
    let (entries, entry_queue) = mpsc::channel(QUEUE_MAX);
    let (sender, requests) = mpsc::channel(QUEUE_MAX);
    let path = member.join(DIR);
    let writer = JournalWriter::new(entries, slow);

    let queues = Queues { entry_queue, requests, unstored_moment: None, next_request: None };
    worker::start("journal", move || run(path, queues))?;
    Ok((writer, Journal::new(sender, owner)))
}

/// The work that waits for the journal.
struct Queues {
    entry_queue: mpsc::Receiver<JournalEntry>,
    requests: mpsc::Receiver<JournalRequest>,
    /// After an error, it is tried again first. Otherwise an earlier revision would be reported for its time.
    unstored_moment: Option<JournalEntry>,
    /// It has been received, and waits for the entries that were written before it.
    next_request: Option<JournalRequest>,
}

impl Queues {
    /// `None`: the core loop has ended.
    async fn next(&mut self) -> Option<Work> {
        if let Some(moment) = self.unstored_moment.take() {
            return Some(Work::Entry(moment));
        }
        if self.next_request.is_none() {
            tokio::select! {
                biased;
                entry = self.entry_queue.recv() => return entry.map(Work::Entry),
                Some(request) = self.requests.recv() => self.next_request = Some(request),
            }
        }

        // An entry and a later request may both have arrived between the looks at the two queues.
        match self.entry_queue.try_recv() {
            Ok(entry) => Some(Work::Entry(entry)),
            Err(_) => self.next_request.take().map(Work::Request),
        }
    }
}

/// Runs until the core loop ends.
async fn run(path: PathBuf, mut queues: Queues) {
    let mut is_new = false;
    let clocks = MachineClocks::new();
    let mut bytes_max = renewal::GROWTH_BYTES_MAX;
    let open = || {
        check_free_space(path.parent().expect("it is in the member directory"))?;
        renewal::finish(&path)?;
        JournalStore::open(&path, clocks.read())
    };
    while !queues.entry_queue.is_closed() {
        let is_outgrown = || renewal::file_bytes(&path) > bytes_max;
        let error = match catch_errors(open) {
            Ok(store) => match serve(store, clocks, &mut queues, is_outgrown).await {
                Ok(None) => return,
                Ok(Some(db)) => {
                    let renewed = catch_errors(|| renewal::renew(db, &path));
                    bytes_max = renewal::file_bytes(&path) + renewal::GROWTH_BYTES_MAX;
                    let Err(error) = renewed else { continue };
                    error
                }
                Err(error) => error,
            },
            Err(StoreError::Damage(error)) if is_new => return warn!(error, "this member has no journal"),
            Err(error) => error,
        };
        is_new = matches!(error, StoreError::Damage(_));
        match error {
            StoreError::Damage(why) => {
                // It could make each new journal fail as well.
                queues.unstored_moment = None;
                recreate(&path, &why);
            }
            StoreError::FullDisk => {
                warn!(path = %path.display(), "the disk has no space for the journal; it continues when there is \
                    space");
                pause(&mut queues).await;
            }
            StoreError::OutOfFiles => {
                warn!(path = %path.display(), "too many files are open for the journal; it continues later");
                pause(&mut queues).await;
            }
            StoreError::Forbidden(error) => {
                warn!(path = %path.display(), error, "the member may not write its journal; check the owner and the \
                    mode of its files");
                pause(&mut queues).await;
            }
        }
    }
}

fn check_free_space(directory: &Path) -> io::Result<()> {
    // Some file systems report no sizes.
    let Some(space) = rustix::fs::statvfs(directory).ok().filter(|space| space.f_blocks > 0) else {
        return Ok(());
    };
    let free_blocks = if rustix::process::geteuid().is_root() { space.f_bfree } else { space.f_bavail };

    if free_blocks.saturating_mul(space.f_frsize) < FREE_BYTES_MIN {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// Waits without a database, unless the core loop ends. Queries fail meanwhile.
async fn pause(Queues { entry_queue, requests, next_request, .. }: &mut Queues) {
    *next_request = None;
    for _ in 0..PAUSE_SECONDS {
        if entry_queue.is_closed() {
            return;
        }
        let refuse = async {
            while requests.recv().await.is_some() {}
            std::future::pending::<()>().await;
        };
        timeout(Duration::from_secs(1), refuse).await.ok();
    }
}

/// Runs until the core loop ends or the database fails, and then closes it. Returns it if it has to be renewed.
async fn serve(
    mut store: JournalStore,
    clocks: MachineClocks,
    queues: &mut Queues,
    is_outgrown: impl Fn() -> bool,
) -> Result<Option<sled::Db>, StoreError> {
    if renewal::has_imported_tree(&store.db) {
        return Ok(Some(store.db));
    }

    // Opening the store may have created its trees.
    let mut flush_at = Some(Instant::now());
    for count in 1_u64.. {
        if count.is_multiple_of(WORK_PER_SIZE_CHECK) && is_outgrown() {
            break;
        }
        if flush_at.take_if(|at| *at <= Instant::now()).is_some() {
            catch_errors(|| store.db.flush())?;
        }

        let next = match flush_at {
            Some(at) => timeout(at.saturating_duration_since(Instant::now()), queues.next()).await,
            None => Ok(queues.next().await),
        };
        let Ok(work) = next else { continue };
        let Some(work) = work else { return Ok(None) };
        if matches!(
            work,
            Work::Entry(JournalEntry::Event(..) | JournalEntry::Gap { .. } | JournalEntry::Timeline { .. })
        ) {
            flush_at.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
        }

        if let Work::Entry(JournalEntry::Moment { moment, begins }) = work {
            queues.unstored_moment = Some(JournalEntry::Moment { moment, begins });
        }
        catch_errors(|| do_work(&mut store, clocks.read(), work))?;
        queues.unstored_moment = None;
    }
    Ok(Some(store.db))
}

/// Why the database cannot be used.
#[derive(Debug, PartialEq)]
enum StoreError {
    /// The disk is full. The contents are kept, and writing continues when there is space.
    FullDisk,
    /// Too many files are open. The contents are kept.
    OutOfFiles,
    /// The permissions or the file system allow no writes. The contents are kept.
    Forbidden(String),
    /// The journal is damaged, and is deleted and created again. No acknowledged data depends on it.
    Damage(String),
}

enum Work {
    Entry(JournalEntry),
    Request(JournalRequest),
}

fn do_work(store: &mut JournalStore, now: Clocks, work: Work) -> sled::Result<()> {
    match work {
        // The uptime is read here, so a moment that waited in the queue seems to be slightly younger than it is. As a
        // result, history may be kept a little longer.
        Work::Entry(JournalEntry::Moment { moment: Moment { unix_ms, revision }, begins }) => {
            store.record_revision(Clocks { unix_ms, ..now }, revision, begins)?;
        }
        Work::Entry(JournalEntry::Event(kind, event)) => store.events.add(kind, &event)?,
        Work::Entry(JournalEntry::Gap { kind, until_unix_ms }) => {
            store.events.add_gap(kind, until_unix_ms)?
        }
        Work::Entry(JournalEntry::Recall { ages_ns, events }) => {
            let moments = store.recall(&ages_ns, now)?;
            // If the core loop has ended, the result is not needed.
            events.send(event::WorkerEvent::Input(Input::Recalled { moments })).ok();
        }
        Work::Entry(JournalEntry::Timeline { entries, stored }) => {
            store.timeline.add(&entries)?;
            drop(stored);
        }
        Work::Request(JournalRequest::Timeline { request, reply }) => {
            let times = request.revisions.iter().map(|revision| Ok(store.time_of(*revision)?.unwrap_or(0)));
            let revision_unix_ms = times.collect::<sled::Result<_>>()?;
            let entries = store.timeline.read(&request)?;
            reply.send(TimelineResponse { entries, revision_unix_ms, ..TimelineResponse::default() }).ok();
        }
        Work::Request(JournalRequest::MomentAt { unix_ms, asked_ms, reply }) => {
            // The caller may have cancelled the request. The same applies to `Events`.
            reply.send(store.moment_at(unix_ms, asked_ms, now)?).ok();
        }
        Work::Request(JournalRequest::Events { since_unix_ms, reply }) => {
            reply.send(store.events.since(since_unix_ms)?).ok();
        }
    }
    Ok(())
}

fn recreate(path: &Path, error: &str) {
    warn!(path = %path.display(), error, "the journal is damaged and is created again; no data of clients is lost");
    if let Err(error) = std::fs::remove_dir_all(path) {
        warn!(path = %path.display(), %error, "cannot remove the damaged journal");
    }
}

/// Converts errors and panics of the database: sled panics on some kinds of damage.
fn catch_errors<T>(work: impl FnOnce() -> sled::Result<T>) -> Result<T, StoreError> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Err(sled::Error::Io(error))) if is_disk_full(&error) => Err(StoreError::FullDisk),
        // When sled passes an error between its threads, it keeps only the text.
        Ok(Err(error)) if error.to_string().contains("Too many open files") => Err(StoreError::OutOfFiles),
        Ok(Err(error)) if is_forbidden(&error.to_string()) => Err(StoreError::Forbidden(error.to_string())),
        Ok(done) => done.map_err(|error| StoreError::Damage(error.to_string())),
        Err(_) => Err(StoreError::Damage("the database of the journal panicked".to_owned())),
    }
}

fn is_forbidden(error: &str) -> bool {
    ["Permission denied", "Operation not permitted", "Read-only file system"]
        .iter()
        .any(|text| error.contains(text))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use holdfast_api::clock::WallClock;
    use holdfast_core::base::Instant;
    use holdfast_core::request::{Credentials, Request};
    use holdfast_net::core_handle::Origin;

    use super::*;
    use crate::journal::PendingRequest;

    async fn revision_now(journal: &Journal) -> Option<Result<i64, String>> {
        let unix_ms = WallClock::TRUE.unix_ms();
        let response =
            journal.request(|reply| JournalRequest::MomentAt { unix_ms, asked_ms: unix_ms, reply }).await?;
        Some(response.map(|moment| moment.revision).map_err(|why| why.to_string()))
    }

    async fn run_once(member: &Path, revision: i64) -> Option<Result<i64, String>> {
        let (writer, journal) =
            start(member, Duration::MAX, JournalOwner::default()).expect("a thread can be started");
        let before = revision_now(&journal).await;
        let moment = Moment { unix_ms: WallClock::TRUE.unix_ms(), revision };
        writer.write(|| JournalEntry::Moment { moment, begins: true });
        assert_eq!(revision_now(&journal).await, Some(Ok(revision)));
        let (event_sender, mut events) = mpsc::unbounded_channel();
        writer.recall(vec![0], event_sender);
        let event = events.recv().await.expect("the journal responds");
        assert!(
            matches!(event, event::WorkerEvent::Input(Input::Recalled { moments }) if moments[0].revision == revision)
        );
        drop(writer);
        // The database is closed when queries have no response any more.
        while revision_now(&journal).await.is_some() {}
        before
    }

    #[test]
    fn full_disk_is_not_treated_as_damage() {
        let failed = |kind: io::ErrorKind| catch_errors::<()>(|| Err(sled::Error::Io(kind.into())));
        assert_eq!(failed(io::ErrorKind::StorageFull), Err(StoreError::FullDisk));
        assert!(matches!(failed(io::ErrorKind::InvalidData), Err(StoreError::Damage(_))));
    }

    #[test]
    fn lack_of_files_is_not_treated_as_damage() {
        let error = sled::Error::Io(rustix::io::Errno::MFILE.into());
        assert_eq!(catch_errors::<()>(|| Err(error.clone())), Err(StoreError::OutOfFiles));
        assert_eq!(catch_errors::<()>(|| Err(error)), Err(StoreError::OutOfFiles));
    }

    #[test]
    fn lack_of_permission_is_not_treated_as_damage() {
        use rustix::io::Errno;

        for number in [Errno::ACCESS, Errno::PERM, Errno::ROFS] {
            let error = sled::Error::Io(number.into());
            assert!(matches!(catch_errors::<()>(|| Err(error.clone())), Err(StoreError::Forbidden(_))));
            assert!(matches!(catch_errors::<()>(|| Err(error)), Err(StoreError::Forbidden(_))));
        }
    }

    #[tokio::test]
    async fn damaged_or_missing_journal_is_recreated() {
        let member = tempfile::tempdir().expect("a temporary directory is created");
        let says = |before: Option<Result<i64, String>>, words| {
            before.is_some_and(|it| it.is_err_and(|why| why.contains(words)))
        };
        let empty = |before| says(before, "is empty");
        assert!(empty(run_once(member.path(), 5).await));
        assert!(says(run_once(member.path(), 6).await, "has not recorded its revision from"));
        let directory = member.path().join(DIR);
        for file in fs::read_dir(&directory).expect("the file exists") {
            let path = file.expect("the file exists").path();
            if path.is_file() {
                let length = fs::metadata(&path).expect("the file exists").len() as usize;
                fs::write(&path, vec![0xa5; length]).expect("the directory is writable");
            }
        }
        assert!(empty(run_once(member.path(), 7).await));
        fs::remove_dir_all(&directory).expect("the directory is writable");
        assert!(empty(run_once(member.path(), 8).await));
        fs::remove_dir_all(&directory).expect("the directory is writable");
        fs::write(&directory, b"a file instead of a directory").expect("the directory is writable");
        let (mut writer, journal) =
            start(member.path(), Duration::MAX, JournalOwner::default()).expect("a thread can be started");
        assert_eq!(revision_now(&journal).await, None, "there is no journal, but the member continues");
        writer.begin();
        writer.recall(vec![0], mpsc::unbounded_channel().0);
        writer.record(
            Instant(1),
            WallClock::TRUE,
            PendingRequest::new(&Request::Defragment, Instant(0), Origin::Member, Credentials::None),
            None,
        );
    }
}

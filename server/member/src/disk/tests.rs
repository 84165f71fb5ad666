//! Tests of the disk writers on a disk whose operations can be made to fail.

mod handover;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::Input;
use holdfast_core::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::checkpoint::{self, Checkpoints};
use holdfast_core::storage::recover::{self, Found, Recovered};
use holdfast_core::storage::wal::{
    Entry, EntryKind, Frame, FrameKind, FrameWriter, Identity, LayoutConfig, watermark,
};
use rustix::io::Errno;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::Disk;
use super::checkpoint_writer::CheckpointWriter;
use super::log_scrubber::{LogScrubber, ScrubRequest};
use super::log_writer::{LogWork, LogWriter, create_spares};
use super::scrubber::{FIRST_PAUSE, PASS_PAUSE};
use super::test_disk::TestDisk;
use super::watermark_writer::{DELAY, Watermarks};
use crate::event::WorkerEvent;
use crate::metrics::{self, Metrics};

const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 1 };
const IDENTITY: Identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };

fn metrics() -> Metrics {
    let server_version = "3.7.4";
    let cluster_version = "3.7";
    Metrics::new(metrics::MetricLabels {
        member_id: 2,
        extensive: false,
        server_version,
        cluster_version,
        features: &[],
    })
}

/// The channels and the disk of a running log writer.
struct Log {
    disk: TestDisk,
    work: mpsc::UnboundedSender<LogWork>,
    events: mpsc::UnboundedReceiver<WorkerEvent>,
    frames: FrameWriter,
    index: u64,
    metrics: Metrics,
}

impl Log {
    fn start() -> Log {
        let (log, writer, spares) = Log::with_workers(|disk| disk);
        tokio::spawn(writer);
        tokio::spawn(spares);
        log
    }

    /// Returns the writers of log and watermark, and the creator of spare segments, which the caller must start.
    /// `worker_disk` creates the disk of each.
    fn with_workers<D: Disk>(
        worker_disk: impl Fn(TestDisk) -> D,
    ) -> (Log, impl Future<Output = ()> + Send + 'static, impl Future<Output = ()> + Send + 'static) {
        let disk = TestDisk::default();
        let metrics = metrics();
        let (work, work_queue) = mpsc::unbounded_channel();
        let (event_sender, events) = mpsc::unbounded_channel();
        let (spares, spare_requests) = mpsc::unbounded_channel();
        let (watermarks, watermark_writer) = Watermarks::new(worker_disk(disk.clone()), [0; 2]);
        let writer = LogWriter {
            disk: worker_disk(disk.clone()),
            layout: recover::layout(IDENTITY, LAYOUT, None),
            work: work_queue,
            events: event_sender,
            spares,
            metrics: metrics.disk.clone(),
            spare_at: Instant::now(),
            watermarks,
        };
        let spares = create_spares(worker_disk(disk.clone()), spare_requests, work.downgrade());
        let log = Log { disk, work, events, frames: FrameWriter::new(Lsn(0), 0), index: 0, metrics };
        let writers = async move {
            futures_util::future::join(writer.run_alone(), watermark_writer.run()).await;
        };
        (log, writers, spares)
    }

    /// Sends the log writer a frame with one entry of about 9 kB. Returns the position after it.
    fn append(&mut self) -> Lsn {
        self.index += 1;
        let index = LogIndex(self.index);
        let data = vec![7; 9000].into();
        let entry = Entry { index, term: Term(1), kind: EntryKind::Normal, data };
        let frame = Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: vec![entry] };
        let mut bytes = BytesMut::new();
        self.frames.push(&frame, Lsn(self.frames.last().0 + 1), &mut bytes);
        let through = self.frames.last();
        self.work.send(LogWork::Append { frames: bytes.freeze(), through }).expect("the writer is running");
        through
    }

    async fn event(&mut self) -> Option<WorkerEvent> {
        self.events.recv().await
    }

    async fn persisted(&mut self) -> Lsn {
        match self.event().await {
            Some(WorkerEvent::Input(Input::Persisted { through })) => through,
            other => panic!("{other:?}"),
        }
    }

    fn entries_on_disk(&self) -> usize {
        self.found().map_or(0, |found| found.log.entries.len())
    }

    /// Returns the data that the next start would recover from the disk.
    fn found(&self) -> Option<Found> {
        let disk = &self.disk;
        let recovered =
            Recovered::read(&disk.list().expect("the directory is readable"), STATE_VERSION, |p, o, l| {
                disk.read(p, o, l)
            });
        recovered.expect("the log is not damaged").found
    }
}

#[tokio::test]
async fn appends_are_reported_in_order_over_many_segments() {
    let mut log = Log::start();
    for appended in 1..=30 {
        let through = log.append();
        assert_eq!(log.persisted().await, through);
        assert_eq!(log.entries_on_disk(), appended);
    }
    assert!(log.disk.names().iter().filter(|name| name.ends_with(".wal")).count() > 3);
    assert_eq!(log.metrics.disk.wal_fsync_seconds.get_sample_count(), 30);
    // The headers of spare segments are not counted here.
    assert!(log.metrics.disk.wal_write_bytes.get() > 30 * 3 * 4096);
}

#[tokio::test]
async fn writer_stops_after_a_failed_write() {
    for failing in ["Write", "Sync", "Rename"] {
        let mut log = Log::start();
        log.disk.fail(Some((failing, Errno::IO)));
        log.append();
        log.append();
        let Some(WorkerEvent::DiskFailed(why)) = log.event().await else {
            panic!("expected an error after {failing}")
        };
        assert!(why.to_string().starts_with("cannot write the log: "), "{why}");
        assert!(log.event().await.is_none(), "the writer has stopped");
    }
}

#[tokio::test(start_paused = true)]
async fn log_writer_waits_for_space() {
    let mut log = Log::start();
    log.append();
    log.persisted().await;
    log.disk.fail(Some(("Create", Errno::NOSPC)));
    let mut entries = 1;
    let through = loop {
        let through = log.append();
        entries += 1;
        match timeout(Duration::from_secs(30), log.persisted()).await {
            Ok(_) => assert!(entries < 1000, "only one segment and a spare one have space"),
            Err(_) => break through,
        }
    };
    log.disk.fail(None);
    assert_eq!(log.persisted().await, through);
    assert_eq!(log.entries_on_disk(), entries);
}

/// Copy-on-write file systems need free space to overwrite a block.
#[tokio::test(start_paused = true)]
async fn every_write_waits_for_space_on_a_full_disk() {
    for failing in ["Write", "Rename", "SyncDir"] {
        let mut log = Log::start();
        log.append();
        log.persisted().await;
        log.disk.fail(Some((failing, Errno::NOSPC)));
        // The entries do not fit into the current segment.
        let mut through = log.append();
        (0..9).for_each(|_| through = log.append());
        while let Ok(persisted) = timeout(Duration::from_secs(30), log.persisted()).await {
            assert!(persisted < through, "{failing}");
        }
        log.disk.fail(None);
        while log.persisted().await < through {}
        assert_eq!(log.entries_on_disk(), 11, "{failing}");
    }
}

#[tokio::test(start_paused = true)]
async fn writer_that_waits_for_space_or_files_ends_with_the_core_loop() {
    for error in [Errno::NOSPC, Errno::MFILE] {
        let (mut log, writer, _) = Log::with_workers(|disk| disk);
        let writer = tokio::spawn(writer);
        log.append();
        log.persisted().await;

        log.disk.fail(Some(("Write", error)));
        log.append();
        assert!(timeout(Duration::from_secs(30), log.persisted()).await.is_err(), "{error}");

        drop(log);
        timeout(Duration::from_secs(30), writer).await.expect("it ends").expect("it does not panic");
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_cannot_be_opened_is_not_damaged() {
    let (mut log, writer, _) = Log::with_workers(|disk| disk);
    tokio::spawn(writer);
    log.append();
    log.persisted().await;
    let mut layout = recover::layout(IDENTITY, LAYOUT, log.found().as_ref());

    let (requests, mut request_queue) = mpsc::unbounded_channel::<ScrubRequest>();
    let (events, mut findings) = mpsc::unbounded_channel();
    let disk = log.disk.clone();
    let metrics = log.metrics.disk.clone();
    tokio::spawn(LogScrubber { disk, requests, events, has_found_damage: Default::default(), metrics }.run());
    tokio::spawn(async move {
        while let Some(request) = request_queue.recv().await {
            request.respond(&mut layout);
        }
    });

    log.disk.fail(Some(("Read", Errno::MFILE)));
    assert!(timeout(10 * FIRST_PAUSE, findings.recv()).await.is_err());
    log.disk.fail(Some(("Read", Errno::IO)));
    assert!(timeout(10 * FIRST_PAUSE, findings.recv()).await.is_ok(), "it has tried again");
}

#[tokio::test(start_paused = true)]
async fn log_writer_waits_until_a_file_can_be_opened() {
    for failing in ["Create", "Write", "Sync", "SyncDir"] {
        let mut log = Log::start();
        log.disk.fail(Some((failing, Errno::MFILE)));
        let through = log.append();
        assert!(timeout(Duration::from_secs(30), log.persisted()).await.is_err(), "{failing}");
        log.disk.fail(None);
        assert_eq!(log.persisted().await, through, "{failing}");
        assert_eq!(log.entries_on_disk(), 1);
    }
}

#[tokio::test]
async fn writer_stops_if_the_disk_is_full_at_the_start() {
    let mut log = Log::start();
    log.disk.fail(Some(("Create", Errno::NOSPC)));
    log.append();
    let Some(WorkerEvent::DiskFailed(why)) = log.event().await else { panic!("expected an error") };
    assert!(
        why.to_string().starts_with("cannot write the log: create wal/0000000000000001.tmp of "),
        "{why}"
    );
}

#[tokio::test(start_paused = true)]
async fn spare_segment_is_created_when_the_last_one_is_half_full_and_a_failure_is_retried_later() {
    let spares = |log: &Log| log.disk.names().iter().filter(|name| name.contains("spare")).count();
    let append = async |log: &mut Log| {
        log.append();
        log.persisted().await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    let mut log = Log::start();
    let mut appends = 0;
    while spares(&log) == 0 {
        append(&mut log).await;
        appends += 1;
    }
    assert!((2..5).contains(&appends), "{appends} of the five appends for which the segment has space");

    let mut log = Log::start();
    log.disk.fail(Some(("Create { file: \"wal/spare", Errno::NOSPC)));
    for _ in 0..appends {
        append(&mut log).await;
    }
    assert_eq!(spares(&log), 0, "the incomplete file is removed");
    log.disk.fail(None);
    append(&mut log).await;
    assert_eq!(spares(&log), 0, "it is retried only after ten seconds");
    tokio::time::sleep(Duration::from_secs(11)).await;
    append(&mut log).await;
    assert_eq!(spares(&log), 1, "{:?}", log.disk.names());
}

#[tokio::test(start_paused = true)]
async fn watermark_is_written_at_the_start_for_each_segment_after_a_delay_and_at_the_end() {
    let mut log = Log::start();
    let disk = log.disk.clone();
    let watermark = || disk.contents().files.get(watermark::FILE).cloned();
    let is_written_by_append = async |log: &mut Log| {
        let before = watermark();
        log.append();
        log.persisted().await;
        tokio::time::sleep(Duration::from_millis(1)).await;
        watermark() != before
    };
    // A segment has space for five appends.
    for expected in [true, false, false, false, false, true, false] {
        assert_eq!(is_written_by_append(&mut log).await, expected, "append {}", log.index);
    }

    // An idle member records the append whose delay has begun, and after another delay its last one.
    assert!(!is_written_by_append(&mut log).await);
    for expected in [true, true, false] {
        let before = watermark();
        tokio::time::sleep(DELAY).await;
        assert_eq!(watermark() != before, expected);
    }

    assert!(!is_written_by_append(&mut log).await);
    let delayed = watermark();
    drop(log);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_ne!(watermark(), delayed, "the delayed watermark was that of an earlier append");
}

#[tokio::test(start_paused = true)]
async fn appends_continue_without_space_for_the_watermark() {
    let mut log = Log::start();
    log.disk.fail(Some(("Create { file: \"watermark", Errno::NOSPC)));
    for _ in 0..7 {
        let through = log.append();
        assert_eq!(log.persisted().await, through);
    }
    assert!(!log.disk.contents().files.contains_key(watermark::FILE));
}

#[tokio::test]
async fn writers_end_with_the_core_loop() {
    let Log { work, mut events, .. } = Log::start();
    drop(work);
    let ended = timeout(Duration::from_secs(10), events.recv()).await;
    assert!(ended.expect("the writer ends").is_none());
}

#[tokio::test]
async fn failed_checkpoint_leaves_no_file() {
    let disk = TestDisk::default();
    let (steps, step_queue) = mpsc::unbounded_channel();
    let (event_sender, mut events) = mpsc::unbounded_channel();
    let writer = CheckpointWriter {
        disk: disk.clone(),
        checkpoints: Checkpoints::new(vec![], vec![]),
        steps: step_queue,
        events: event_sender,
        metrics: metrics().disk,
    };
    tokio::spawn(writer.run(Default::default()));
    let bytes = Bytes::from_static(b"state");
    let begin = || CheckpointStep::Begin { index: LogIndex(9), bytes: bytes.clone() };
    let end = || CheckpointStep::End { bytes: bytes.clone() };
    let cases: [(&str, Vec<CheckpointStep>); 3] =
        [("Create", vec![begin()]), ("Write", vec![begin(), end()]), ("Sync", vec![begin(), end()])];
    for (failing, steps_before_failure) in cases {
        let last = steps_before_failure.len() - 1;
        for (number, step) in steps_before_failure.into_iter().enumerate() {
            disk.fail((number == last).then_some((failing, Errno::NOSPC)));
            steps.send(step).expect("the writer is running");
            let Some(WorkerEvent::Input(Input::Checkpointed { ok })) = events.recv().await else {
                panic!("every step reports its result")
            };
            assert_eq!(ok, number != last, "{failing}");
        }
        assert_eq!(disk.names(), Vec::<String>::new(), "{failing}");
    }
    disk.fail(None);
    for step in [begin(), end()] {
        steps.send(step).expect("the writer is running");
        assert!(matches!(events.recv().await, Some(WorkerEvent::Input(Input::Checkpointed { ok: true }))));
    }
    assert_eq!(disk.names(), ["ckpt/0000000000000009.ckpt"]);
}

/// An intact checkpoint of three megabytes, which a scrub reads in several steps.
fn long_checkpoint(index: LogIndex) -> Vec<u8> {
    let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
    let mut bytes = BytesMut::new();
    let mut writer = checkpoint::CheckpointEncoder::begin(
        &checkpoint::CheckpointHeader { identity, index, term: Term(1) },
        &mut bytes,
    );
    (0..30).for_each(|_| writer.record(1, &vec![7; 100_000], &mut bytes));
    writer.finish(&mut bytes);
    bytes.to_vec()
}

#[tokio::test(start_paused = true)]
async fn scrub_reports_damage_but_not_a_file_that_a_new_checkpoint_removes() {
    let disk = TestDisk::default();
    let indexes = vec![LogIndex(1), LogIndex(2)];
    disk.contents()
        .files
        .extend(indexes.iter().map(|index| (checkpoint_file(*index), long_checkpoint(*index))));
    let (steps, step_queue) = mpsc::unbounded_channel();
    let (event_sender, mut events) = mpsc::unbounded_channel();
    let checkpoints = Checkpoints::new(indexes, vec![]);
    let metrics = metrics().disk;
    let damaged_count = metrics.damaged_checkpoints.clone();
    let writer = CheckpointWriter {
        disk: disk.clone(),
        checkpoints,
        steps: step_queue,
        events: event_sender,
        metrics,
    };
    tokio::spawn(writer.run(Default::default()));

    tokio::time::sleep(FIRST_PAUSE + Duration::from_millis(10)).await;
    let index = LogIndex(3);
    let bytes = long_checkpoint(LogIndex(3)).into();
    for step in [CheckpointStep::Begin { index, bytes }, CheckpointStep::End { bytes: Bytes::new() }] {
        steps.send(step).expect("the writer is running");
        assert!(matches!(events.recv().await, Some(WorkerEvent::Input(Input::Checkpointed { ok: true }))));
    }
    timeout(2 * PASS_PAUSE, events.recv()).await.expect_err("all checkpoints are intact");

    disk.contents().files.get_mut(&checkpoint_file(LogIndex(2))).expect("it is kept")[2_500_000] ^= 1;
    let event = timeout(PASS_PAUSE, events.recv()).await.expect("the next pass finds the damage");
    assert!(matches!(event, Some(WorkerEvent::Input(Input::DamagedCheckpoint(LogIndex(2))))), "{event:?}");
    assert_eq!(damaged_count.get(), 1);
}

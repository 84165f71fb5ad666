//! Tests the queues between the core loop and the log's workers under schedules that `shuttle` chooses: whenever one
//! task waits, any other may run next. A lost wake-up, or a worker that never ends, is detected as a deadlock.
//!
//! The workers are the real ones, and so are their channels, whose implementation is tested by tokio itself. The test
//! takes the part of the core loop: it sends work, receives completions like `CoreLoop::collect`, and ends.
//! `member/run/schedules.rs` tests the loop itself.

use holdfast_core::Input;
use holdfast_core::base::Lsn;
use shuttle::future::{block_on, spawn};
use shuttle::rand::{Rng, thread_rng};
use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, Runner};

use super::super::test_disk::Interrupted;
use super::{Errno, Log, LogWork, WorkerEvent};

const SCHEDULES: usize = 150;

const APPENDS: u64 = 12;

/// Runs the workers with a loop that sends appends and reclaims, some immediately and some only after earlier ones have
/// completed. `fails_at`: the disk fails at this append.
fn append_in_turns(fails_at: Option<u64>) {
    let (mut log, writer, spares) = Log::with_workers(Interrupted);
    let workers = [spawn(writer), spawn(spares)];
    block_on(async move {
        let mut sent = Lsn(0);
        let mut persisted = Lsn(0);
        let mut failed = false;
        while !failed && persisted.0 < APPENDS {
            while sent.0 < APPENDS && (sent == persisted || thread_rng().gen_bool(0.5)) {
                if fails_at == Some(sent.0 + 1) {
                    log.disk.fail(Some(("Write", Errno::IO)));
                }
                sent = log.append();
            }
            let mut events = Vec::new();
            assert!(log.events.recv_many(&mut events, 16).await > 0, "the writer ended without an event");
            while let Ok(event) = log.events.try_recv() {
                events.push(event);
            }
            for event in events {
                assert!(!failed, "{event:?} after a failure");
                match event {
                    WorkerEvent::Input(Input::Persisted { through }) => {
                        assert_eq!(
                            through,
                            Lsn(persisted.0 + 1),
                            "every append is reported once and in order"
                        );
                        let found = log.found().expect("the log is not empty");
                        assert!(found.log.writer.last() >= through, "{through} is not on disk");
                        persisted = through;
                    }
                    WorkerEvent::DiskFailed(_) => failed = true,
                    other => panic!("{other:?}"),
                }
            }
            if persisted.0 > 4 && !failed {
                // The writer may have ended already, if its disk failed.
                log.work.send(LogWork::Reclaim { through: Lsn(persisted.0 - 4) }).ok();
            }
        }
        assert_eq!(failed, fails_at.is_some(), "the failure is reported");
        drop(log.work);
        for worker in workers {
            worker.await.expect("workers do not panic");
        }
        assert!(log.events.recv().await.is_none(), "there are no events after the end");
    });
}

fn explore(scheduler: impl Scheduler + 'static, fails_at: Option<u64>) {
    // The log writer sets a timer for its watermark. Nothing drives this runtime, so the timer never fires.
    let timers =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it needs no resources");
    let _entered = timers.enter();

    let mut config = Config::new();
    config.stack_size = 1 << 20;
    let schedules = Runner::new(scheduler, config).run(move || append_in_turns(fails_at));
    assert!(schedules > 0);
}

#[test]
fn appends_are_reported_in_order_and_workers_end_in_any_schedule() {
    explore(RandomScheduler::new(SCHEDULES), None);
    explore(PctScheduler::new(3, SCHEDULES), None);
}

#[test]
fn nothing_is_reported_after_a_failed_write_in_any_schedule() {
    explore(RandomScheduler::new(SCHEDULES), Some(5));
    explore(PctScheduler::new(3, SCHEDULES), Some(5));
}

//! Tests how a member ends under schedules that `shuttle` chooses: on request, and after a disk failure.
//!
//! The core loop, its workers and their channels are those of production. Time is tokio's paused clock: whenever the
//! scheduler runs the clock's task, the time of a tick passes at once. If a caller never receives a response, or a
//! worker never ends, the schedule exceeds its limit of steps.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::request::{PutRequest, RangeRequest, Request, Response};
use rustix::io::Errno;
use shuttle::future::{JoinHandle, block_on, spawn, spawn_local, yield_now};
use shuttle::rand::{Rng, thread_rng};
use shuttle::scheduler::RandomScheduler;
use shuttle::{Config, Runner};

use super::tests::{config, host};
use super::*;
use crate::disk::test_disk::{Interrupted, TestDisk};
use crate::member::boot::read;

const SCHEDULES: usize = 50;
const CLIENTS: usize = 3;

/// A member whose workers run as tasks.
struct RunningMember {
    core_handle: CoreHandle,
    events: mpsc::UnboundedSender<WorkerEvent>,
    core: JoinHandle<Result<(), ExitReason>>,
    workers: Vec<JoinHandle<()>>,
}

impl RunningMember {
    async fn start(disk: &TestDisk) -> RunningMember {
        let disk = Interrupted(disk.clone());
        let layout = LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 1 };
        let host = Host { layout, ..host(&disk) };
        let stored = read(&config(), &host, &Limits::default(), None).expect("the directory is valid");
        let assembled =
            assemble(&config(), Limits::default(), host, stored).await.expect("the disk does not fail");
        let Assembled { core_handle, events, core, inbox, writers, guards, .. } = assembled;
        let Writers { log, spares, watermark, checkpoints } = writers;
        let spares = create_spares(spares.disk, spares.requests, spares.log);
        let workers = vec![
            spawn(log.run_alone()),
            spawn(spares),
            spawn(watermark.run()),
            spawn(checkpoints.run(Default::default())),
        ];
        // The guards need timers, so they only keep their queues open.
        let core = spawn(async move {
            let _guards = guards;
            core.run(inbox).await
        });
        RunningMember { core_handle, events, core, workers }
    }

    /// Returns the result of the core loop, after all workers have ended.
    async fn end(self) -> Result<(), ExitReason> {
        let ended = self.core.await.expect("the loop does not panic");
        for worker in self.workers {
            worker.await.expect("workers do not panic");
        }
        assert_eq!(self.core_handle.call_as_root(Request::Status).await, Err(Status::Stopped));
        ended
    }
}

/// Sends puts until one fails. Returns the acknowledged keys by revision, and the error.
async fn put(core_handle: CoreHandle, client: usize) -> (BTreeMap<i64, Bytes>, Status) {
    let mut acknowledged = BTreeMap::new();
    for n in 0.. {
        let key = Bytes::from(format!("{client}-{n}"));
        let request = PutRequest { key: key.clone(), ..PutRequest::default() };
        match core_handle.call_as_root(Request::Put(request)).await {
            Ok(Response::Put(put)) => drop(acknowledged.insert(put.header.revision, key)),
            Ok(other) => panic!("{other:?}"),
            Err(status) => return (acknowledged, status),
        }
    }
    unreachable!("the member is stopped during the test")
}

/// Stops a member at a random moment, and starts it again. The new run must have all acknowledged data.
async fn stop_and_restart(disk_fails: bool) {
    let disk = TestDisk::default();
    let member = RunningMember::start(&disk).await;
    let clients: Vec<_> = (0..CLIENTS).map(|client| spawn(put(member.core_handle.clone(), client))).collect();
    for _ in 0..thread_rng().gen_range(0..600) {
        yield_now().await;
    }
    if disk_fails {
        disk.fail(Some(("Write", Errno::IO)))
    } else {
        // Nothing else ends the loop, so that it is still running.
        member.events.send(WorkerEvent::Stop).expect("the loop runs")
    }
    let ended = member.end().await;
    match ended {
        Err(ExitReason::Disk(why)) if disk_fails => {
            assert!(why.to_string().starts_with("cannot write the log: "), "{why}")
        }
        ended => assert!(!disk_fails && ended.is_ok(), "{ended:?}"),
    }
    let mut acknowledged = BTreeMap::new();
    for client in clients {
        let (puts, status) = client.await.expect("clients do not panic");
        assert_eq!(status, Status::Stopped, "every caller receives a response");
        acknowledged.extend(puts);
    }

    disk.fail(None);
    let next = RunningMember::start(&disk).await;
    for (revision, key) in acknowledged {
        let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        match next.core_handle.call_as_root(Request::Range(request)).await {
            Ok(Response::Range(range)) => assert_eq!(range.kvs[0].mod_revision, revision, "{key:?}"),
            other => panic!("{key:?} was acknowledged: {other:?}"),
        }
    }
    next.events.send(WorkerEvent::Stop).expect("the loop runs");
    next.end().await.expect("the member was stopped by the test");
}

fn explore(disk_fails: bool) {
    let mut config = Config::new();
    config.stack_size = 1 << 20;
    let schedules = Runner::new(RandomScheduler::new(SCHEDULES), config).run(move || {
        let time = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let time = Rc::new(time.expect("a runtime without sockets can be created"));
        let _runtime = time.enter();
        let is_over = Rc::new(Cell::new(false));
        let clock = {
            let time = Rc::clone(&time);
            let is_over = Rc::clone(&is_over);
            async move {
                while !is_over.get() {
                    time.block_on(tokio::time::sleep(Duration::from_millis(5)));
                    yield_now().await;
                }
            }
        };
        block_on(async move {
            let clock = spawn_local(clock);
            stop_and_restart(disk_fails).await;
            is_over.set(true);
            clock.await.expect("the clock's task does not panic");
        });
    });
    assert!(schedules > 0);
}

#[test]
fn stopping_member_responds_to_all_callers_in_any_schedule() {
    explore(false);
}

#[test]
fn nothing_is_acknowledged_after_a_disk_failure_in_any_schedule() {
    explore(true);
}

//! Tests of a whole member with a disk in memory: the core loop, its workers, and how they end.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::boundary::{StreamOp, WatchCreate};
use holdfast_core::request::{Credentials, PutRequest, RangeRequest, Request, Response};
use rustix::io::Errno;

use super::*;
use crate::config::{FlagContext, StartAction, parse};
use crate::disk::test_disk::TestDisk;

pub(super) fn config() -> ServerConfig {
    // Short ticks make the first election fast.
    let arguments = ["--name=m", "--heartbeat-interval=5", "--election-timeout=25"].map(str::to_owned);
    match parse(&arguments, &FlagContext::EMPTY) {
        Ok(StartAction::Run(config)) => *config,
        other => panic!("{other:?}"),
    }
}

/// A host with this disk, to which no other member can connect.
pub(super) fn host<D: Disk>(disk: &D) -> Host<D> {
    Host {
        disk: disk.clone(),
        clock: HostClock::system(),
        peer_listener: PeerListener::default(),
        layout: LayoutConfig::default(),
        seed: 7,
        tokens: None,
        journal: JournalWriter::default(),
        progress: Progress::default(),
    }
}

/// Starts a member and waits until it can serve clients.
async fn start_serving(disk: &TestDisk) -> StartedMember {
    let member = start(&config(), Limits::default(), host(disk)).await;
    let mut member = member.expect("the directory is valid");
    (&mut member.published).await.expect("the member publishes itself");
    member
}

async fn put(member: &StartedMember, key: &'static str, value: &'static str) -> Result<i64, Status> {
    let key = Bytes::from_static(key.as_bytes());
    let value = Bytes::from_static(value.as_bytes());
    match member
        .core_handle
        .call_as_root(Request::Put(PutRequest { key, value, ..PutRequest::default() }))
        .await?
    {
        Response::Put(put) => Ok(put.header.revision),
        other => panic!("{other:?}"),
    }
}

async fn get(member: &StartedMember, key: &'static str) -> Option<Bytes> {
    let key = Bytes::from_static(key.as_bytes());
    match member
        .core_handle
        .call_as_root(Request::Range(RangeRequest { key, ..RangeRequest::default() }))
        .await
    {
        Ok(Response::Range(range)) => range.kvs.first().map(|kv| kv.value.clone()),
        other => panic!("{other:?}"),
    }
}

async fn stop(mut member: StartedMember) {
    member.events.send(WorkerEvent::Stop).expect("the loop runs");
    (&mut member.core.ended)
        .await
        .expect("the loop does not panic")
        .expect("the member stops without an error");
    // The log writer may still have an append, and ends before this worker.
    (&mut member.watermark.ended).await.expect("the worker does not panic");
}

#[tokio::test]
async fn acknowledged_puts_exist_after_a_restart() {
    let disk = TestDisk::default();
    let member = start_serving(&disk).await;
    assert_eq!(put(&member, "a", "1").await, Ok(2));
    assert_eq!(put(&member, "a", "2").await, Ok(3));
    stop(member).await;
    let member = start_serving(&disk).await;
    assert_eq!(get(&member, "a").await, Some(Bytes::from_static(b"2")));
    assert_eq!(put(&member, "b", "3").await, Ok(4));
    assert_eq!(member.metrics.store.keys.get(), 2);
    assert_eq!(member.metrics.raft.has_leader.get(), 1);
    assert!(member.core_handle.is_leader_known());
    stop(member).await;
}

#[tokio::test]
async fn failed_flush_ends_the_member_and_acknowledges_nothing() {
    let disk = TestDisk::default();
    let mut member = start_serving(&disk).await;
    disk.fail(Some(("Sync", Errno::IO)));
    assert_eq!(put(&member, "a", "1").await, Err(Status::Stopped));
    let reason =
        (&mut member.core.ended).await.expect("the loop does not panic").expect_err("the disk failed");
    assert!(reason.to_string().starts_with("cannot write the log: flush wal/"), "{reason}");
    assert!(member.core_handle.is_stopped());
}

#[tokio::test]
async fn full_disk_keeps_writes_waiting_but_not_reads() {
    let disk = TestDisk::default();
    let member = start_serving(&disk).await;
    assert_eq!(put(&member, "a", "1").await, Ok(2));
    disk.fail(Some(("Create", Errno::NOSPC)));
    // Exceeds the first segment and its spare.
    let value: &'static str = "v".repeat(1 << 20).leak();
    let mut written = 0;
    while let Ok(put) = tokio::time::timeout(Duration::from_millis(500), put(&member, "big", value)).await {
        put.expect("the disk has space");
        written += 1;
        assert!(written < 100, "the disk is full");
    }
    assert_eq!(get(&member, "a").await, Some(Bytes::from_static(b"1")));
    disk.fail(None);
    // The put that timed out may have been applied.
    let revision = put(&member, "b", "2").await.expect("the disk has space again");
    assert!(revision >= 3 + written, "{revision}");
    stop(member).await;
}

#[tokio::test]
async fn stopped_member_responds_to_waiting_callers_and_ends_streams() {
    let disk = TestDisk::default();
    let member = start_serving(&disk).await;
    let mut stream = member.core_handle.open_stream(Credentials::None).expect("the loop runs");
    let create = WatchCreate { key: Bytes::from_static(b"a"), ..WatchCreate::default() };
    stream.send(StreamOp::Create(create));
    assert!(stream.recv().await.expect("the watch is created").created);
    put(&member, "a", "1").await.expect("the member is running");
    assert_eq!(stream.recv().await.expect("the put is an event").events.len(), 1);
    let core_handle = member.core_handle.clone();
    stop(member).await;
    assert!(stream.recv().await.is_none());
    assert_eq!(core_handle.call_as_root(Request::Status).await, Err(Status::Stopped));
}

#[tokio::test]
async fn damaged_log_is_refused_with_its_position_and_not_changed() {
    let disk = TestDisk::default();
    let member = start_serving(&disk).await;
    put(&member, "a", "1").await.expect("the member is running");
    put(&member, "a", "2").await.expect("the member is running");
    stop(member).await;
    let segment = "wal/0000000000000001.wal";
    disk.contents().files.get_mut(segment).expect("the segment exists")[4096 + 20] ^= 1;
    let before = disk.contents().files[segment].clone();
    let refusal = start(&config(), Limits::default(), host(&disk)).await;
    let refusal = refusal.err().expect("the log is damaged");
    let line = refusal.to_string();
    assert!(line.contains(&format!("{segment} at offset 4096")), "{line}");
    assert!(disk.contents().files[segment] == before, "the segment is not changed");
}

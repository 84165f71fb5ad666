//! A member that runs for years must keep nothing of what has ended. The resident memory is too noisy to show a few
//! bytes for each event, so this counts the live bytes of a process with an embedded member.
//!
//! It is a program of its own with one test, because other tests would allocate meanwhile.

#![cfg(not(madsim))]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use holdfast_api::proto::etcdserverpb::kv_client::KvClient;
use holdfast_api::proto::etcdserverpb::lease_client::LeaseClient;
use holdfast_api::proto::etcdserverpb::watch_client::WatchClient;
use holdfast_api::proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use holdfast_api::proto::v3lockpb::lock_client::LockClient;
use holdfast_api::proto::v3lockpb::{LockRequest, UnlockRequest};
use holdfast_member::embed::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// The events of the first round. Each further round doubles their number.
const FIRST_COUNT: u64 = 250;
const ROUND_COUNT: u32 = 5;

/// h2 remembers fewer streams that it has reset.
const REMEMBERED_COUNT: u64 = 8300;

/// Less than a pointer.
const BYTES_PER_EVENT_MAX: isize = 7;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
static LIVE_BYTES: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    /// The thread of the clients does not count. h2's client keeps 380 bytes of each call that it cancels.
    static IS_COUNTED: Cell<bool> = const { Cell::new(true) };
}

fn count(bytes: isize) {
    if IS_COUNTED.get() {
        LIVE_BYTES.fetch_add(bytes, Relaxed);
    }
}

struct Counting;

#[expect(unsafe_code, reason = "an allocator")]
// SAFETY: each call is passed on to the system's allocator, and the count allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: the caller has the same obligations.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: the caller has the same obligations.
        unsafe { System.dealloc(block, layout) }
    }
}

type Outcome = Result<(), Status>;

/// The member under test.
struct Site {
    url: String,
    channel: Channel,
}

impl Site {
    fn connect(url: &str) -> Channel {
        Endpoint::from_shared(url.to_owned()).expect("the URL is valid").connect_lazy()
    }

    async fn http(&self, target: &str, body: &str) -> Result<String, Status> {
        let request = format!("{target} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut socket = TcpStream::connect(self.url.trim_start_matches("http://")).await?;
        socket.write_all(request.as_bytes()).await?;

        let mut response = String::new();
        socket.read_to_string(&mut response).await?;
        assert!(response.contains("200 OK"), "{response}");
        Ok(response)
    }

    /// The least of some moments after a compaction, so that no buffer of a passing task counts. It leaves out what the
    /// member counts for its log, which grows until the next checkpoint.
    async fn live_bytes(&self) -> isize {
        let revision = put(&self.channel, "measured", 0).await.expect("it serves");
        let compaction = pb::CompactionRequest { revision, physical: true };
        KvClient::new(self.channel.clone()).compact(compaction).await.expect("it serves");

        let mut least_bytes = isize::MAX;
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_millis(25)).await;
            least_bytes = least_bytes.min(LIVE_BYTES.load(Relaxed));
        }

        let metrics = self.http("GET /metrics", "").await.expect("it serves");
        let log_bytes =
            |line: &str| line.strip_prefix(r#"holdfast_memory_bytes{part="log"} "#)?.parse::<isize>().ok();
        least_bytes - metrics.lines().find_map(log_bytes).expect("the part exists")
    }

    /// A cache fills once, but a leak grows in each round, also if it is a list that doubles. For a leak, returns the
    /// bytes for each event in all rounds.
    async fn find_leak(
        &self,
        first_count: u64,
        event: impl AsyncFn(&Channel, u64) -> Outcome,
    ) -> Option<Vec<isize>> {
        let cause = async |number| event(&self.channel, number).await.expect("it serves");
        let run = |numbers| stream::iter(numbers).for_each_concurrent(8, &cause);
        run(0..first_count).await;

        let mut growths = Vec::new();
        let mut before = self.live_bytes().await;
        for count in (0..ROUND_COUNT).map(|round| first_count << round) {
            run(count..2 * count).await;
            let after = self.live_bytes().await;

            // A larger fall proves nothing yet: it could hide a leak.
            let growth = (after - before) / count as isize;
            if growth.abs() <= BYTES_PER_EVENT_MAX {
                return None;
            }
            growths.push(growth);
            before = after;
        }
        growths.iter().all(|growth| *growth > 0).then_some(growths)
    }
}

/// Returns the revision.
async fn put(channel: &Channel, key: &str, value_len: usize) -> Result<i64, Status> {
    let put = pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; value_len].into(),
        ..Default::default()
    };
    let response = KvClient::new(channel.clone()).put(put).await?.into_inner();
    Ok(response.header.expect("each response has one").revision)
}

async fn get(channel: &Channel, key: &str, revision: i64) -> Outcome {
    let range = pb::RangeRequest { key: key.to_owned().into(), revision, ..Default::default() };
    KvClient::new(channel.clone()).range(range).await.map(drop)
}

async fn write(channel: &Channel, number: u64) -> Outcome {
    let key = format!("key/{number}");
    put(channel, &key, 10).await?;
    let deletion = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
    KvClient::new(channel.clone()).delete_range(deletion).await.map(drop)
}

async fn read(channel: &Channel, number: u64) -> Outcome {
    get(channel, "key", i64::MAX).await.expect_err("that revision is in the future");
    get(channel, &format!("key/{number}"), 0).await?;
    get(channel, "large", 0).await
}

async fn watch(channel: &Channel, number: u64) -> Outcome {
    let create = pb::WatchCreateRequest { key: format!("key/{number}").into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses = WatchClient::new(channel.clone()).watch(stream::iter([request])).await?.into_inner();
    responses.message().await.map(drop)
}

/// The member answers while the client has not ended its request.
async fn be_refused(channel: &Channel, _: u64) -> Outcome {
    let mut request = tonic::Request::new(stream::pending::<pb::WatchRequest>());
    request.metadata_mut().insert("grpc-encoding", "unknown".parse().expect("it is text"));
    WatchClient::new(channel.clone()).watch(request).await.expect_err("the member cannot decode it");
    Ok(())
}

async fn lock(channel: &Channel, number: u64) -> Outcome {
    let mut leases = LeaseClient::new(channel.clone());
    let id = leases.lease_grant(pb::LeaseGrantRequest { id: 0, ttl: 600 }).await?.into_inner().id;
    let renewals = stream::iter([pb::LeaseKeepAliveRequest { id }]);
    leases.lease_keep_alive(renewals).await?.into_inner().message().await?;

    let mut locks = LockClient::new(channel.clone());
    let request = LockRequest { name: format!("lock/{number}").into(), lease: id };
    let key = locks.lock(request).await?.into_inner().key;
    locks.unlock(UnlockRequest { key }).await?;
    leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.map(drop)
}

#[tokio::test]
async fn events_that_have_ended_leave_no_memory_behind() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = Member::start([
        &format!("--data-dir={}", scratch.path().display()),
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
        // This keeps few entries of the log in memory.
        "--memory-limit-bytes=8MiB",
    ])
    .expect("the flags are valid");
    member.wait_until_ready(Duration::from_secs(60)).expect("it starts");

    IS_COUNTED.set(false);
    let url = member.client_urls()[0].clone();
    let site = Site { channel: Site::connect(&url), url };
    put(&site.channel, "large", 20_000).await.expect("it serves");

    let connect = async |_: &Channel, _| get(&Site::connect(&site.url), "key", 0).await;
    let post = async |_: &Channel, _| site.http("POST /v3/kv/range", r#"{"key":"YQ=="}"#).await.map(drop);
    let leaks = [
        ("writes", site.find_leak(FIRST_COUNT, write).await),
        ("reads and errors", site.find_leak(FIRST_COUNT, read).await),
        ("watches", site.find_leak(FIRST_COUNT, watch).await),
        ("leases and locks", site.find_leak(FIRST_COUNT, lock).await),
        ("connections", site.find_leak(FIRST_COUNT, connect).await),
        ("requests in JSON", site.find_leak(FIRST_COUNT, post).await),
        ("refused streams", site.find_leak(REMEMBERED_COUNT, be_refused).await),
    ];
    assert!(leaks.iter().all(|(_, leak)| leak.is_none()), "bytes for each event, by round: {leaks:?}");

    let leak = async |_: &Channel, _| {
        IS_COUNTED.set(true);
        std::hint::black_box(vec![0_u8; 1000].leak());
        IS_COUNTED.set(false);
        Ok(())
    };
    assert!(site.find_leak(FIRST_COUNT, leak).await.is_some(), "this test finds a leak");
}

//! Opens many watches on one stream of a real etcd and of Holdfast, with the same random writes. Each watch must
//! receive the same events in the same order.
//!
//! Whenever a progress notification covers all watches, the test compares for each one how it was created, how it
//! ended, and its events. The number of events in one response may differ.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::pair::{Pair, plan};
use holdfast_tests::process::Program;
use holdfast_tests::script::{Request, Script};
use holdfast_tests::send::send_request;
use holdfast_tests::wait::WITHIN;
use holdfast_tests::watch_stream::WatchStream;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

const SEEDS: &[u64] = &[1, 2, 3];
/// Number of steps for each seed.
const STEPS: u64 = 400;
/// Responses that exceed this by half a megabyte are fragmented if the watch allows it.
const REQUEST_BYTES_MAX: &str = "--max-request-bytes=8000";
/// Number of differences shown for each seed.
const SHOWN_MAX: usize = 5;
/// Time after which a progress request is repeated. A server ignores it while a watch is catching up.
const PROGRESS_RETRY: Duration = Duration::from_millis(20);

/// What one stream received, by watch. Each list grows until it is compared.
#[derive(Default)]
struct WatchLog {
    by_watch: BTreeMap<i64, Vec<String>>,
    /// The watch whose response is fragmented and continues in the next message.
    fragmented: Option<i64>,
    live: BTreeSet<i64>,
    /// Watches ended by a compaction, whose cancellation is still to be confirmed.
    ended: BTreeSet<i64>,
    /// Number of requests whose responses are missing; etcd sends these independently of events.
    expected: usize,
}

impl WatchLog {
    /// Records a response. True if a compaction has ended the watch. The client must then cancel it too, as the stream
    /// sends no progress notifications otherwise.
    fn receive(&mut self, response: &pb::WatchResponse) -> bool {
        let id = response.watch_id;
        assert!(
            self.fragmented.is_none_or(|fragmented| fragmented == id),
            "a response between the fragments of another one"
        );
        self.fragmented = response.fragment.then_some(id);
        let is_compacted = response.canceled && response.compact_revision != 0;
        self.expected -= usize::from(response.created || response.canceled && !is_compacted);
        match (response.created, response.canceled) {
            (true, false) => self.live.insert(id),
            (false, true) => self.live.remove(&id),
            // A watch that could not be created is reported with id -1, which another watch may have.
            _ => false,
        };
        if response.canceled && !is_compacted && self.ended.remove(&id) {
            return false;
        }
        // A refusal has no order with the events of the watch whose id is -1.
        let is_refusal = response.created && response.canceled;
        let log = self.by_watch.entry(if is_refusal { i64::MIN } else { id }).or_default();
        if response.created || response.canceled {
            let pb::WatchResponse { created, canceled, compact_revision, cancel_reason, .. } = response;
            log.push(format!(
                "created {created} canceled {canceled} compacted {compact_revision} {cancel_reason:?}"
            ));
        }
        log.extend(response.events.iter().map(|event| format!("{event:?}")));
        is_compacted && self.ended.insert(id)
    }
}

/// One of the two servers, with its stream.
struct Side {
    name: &'static str,
    client: Client,
    stream: WatchStream,
    received: WatchLog,
}

impl Side {
    /// Opens a stream with one watch that is never cancelled, as a stream without watches sends no progress
    /// notifications.
    async fn open(name: &'static str, mut client: Client) -> Side {
        let create = pb::WatchCreateRequest { key: "stays".into(), watch_id: 1000, ..Default::default() };
        let stream = WatchStream::open(&mut client, create).await.expect("a stream");
        Side { name, client, stream, received: WatchLog { expected: 1, ..WatchLog::default() } }
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) {
        self.received.expected += 1;
        self.stream.create(create).await;
    }

    /// Cancels a watch. There is no response if it does not exist.
    async fn cancel(&mut self, id: i64) {
        self.received.expected += usize::from(self.received.live.contains(&id));
        self.stream.cancel(id).await;
    }

    /// Receives everything up to a revision.
    async fn catch_up(&mut self, revision: i64) -> BTreeMap<i64, Vec<String>> {
        let started = Instant::now();
        self.stream.request_progress().await;
        loop {
            assert!(
                started.elapsed() < WITHIN,
                "{} reports no progress up to revision {revision}",
                self.name
            );
            let Ok(response) = tokio::time::timeout(PROGRESS_RETRY, self.stream.next()).await else {
                self.stream.request_progress().await;
                continue;
            };
            let is_progress = !response.created && !response.canceled && response.events.is_empty();
            if !is_progress {
                if self.received.receive(&response) {
                    self.received.expected += 1;
                    self.stream.cancel(response.watch_id).await;
                }
            } else if self.received.expected == 0
                && response.header.is_some_and(|header| header.revision >= revision)
            {
                return std::mem::take(&mut self.received.by_watch);
            }
        }
    }
}

/// A step on both streams.
#[derive(Clone, Debug)]
enum WatchStep {
    Create(pb::WatchCreateRequest),
    Cancel(i64),
    Write(Request),
}

fn draw(rng: &mut ChaCha8Rng, script: &mut Script) -> WatchStep {
    match rng.random_range(0..10) {
        0..=2 => {
            let watch = script.draw_where(|request| matches!(request, Request::Watch(_)));
            let Request::Watch(mut create) = watch else { unreachable!("draw_where returns only watches") };
            create.fragment = rng.random_range(0..2) == 0;
            create.progress_notify = rng.random_range(0..4) == 0;
            // A watch that starts in the future would prevent progress notifications on the whole stream.
            create.start_revision = create.start_revision.min(script.revision);
            // Usually the server chooses the id; sometimes it is in use or invalid.
            create.watch_id = if rng.random_range(0..3) == 0 { rng.random_range(-2..30) } else { 0 };
            WatchStep::Create(create)
        }
        3 => WatchStep::Cancel(rng.random_range(-1..40)),
        4 | 5 => {
            // Makes the history so large that responses with it are fragmented.
            let put = |index: u32| pb::PutRequest {
                key: format!("foo/{index:02}").into(),
                value: Bytes::from(vec![b'v'; 1900]),
                ..Default::default()
            };
            let op = |put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
            let count = rng.random_range(1..5);
            let success = (0..count).map(put).map(op).collect();
            WatchStep::Write(Request::Txn(pb::TxnRequest { success, ..Default::default() }))
        }
        _ => WatchStep::Write(script.draw_where(|request| {
            matches!(
                request,
                Request::Put(_)
                    | Request::Delete(_)
                    | Request::Txn(_)
                    | Request::Compact(_)
                    | Request::Grant(_)
                    | Request::Revoke(_)
            )
        })),
    }
}

/// Runs one script on two new servers. Returns the differences, and the number of compared events.
async fn compare(etcd: &Program, seed: u64, steps: u64) -> (Vec<String>, usize) {
    let pair = Pair::start(etcd, &[REQUEST_BYTES_MAX]);
    let [theirs, ours] = pair.clients();
    let (mut theirs, mut ours) = tokio::join!(Side::open("etcd", theirs), Side::open("holdfast", ours));
    let (mut rng, mut script) = (ChaCha8Rng::seed_from_u64(seed), Script::new(seed));
    let (mut found, mut count, mut recent_steps) = (Vec::new(), 0, Vec::new());
    let mut may_be_unread = true;
    for index in 0..=steps {
        let step = draw(&mut rng, &mut script);
        // In etcd, these steps change or drop the events that it has not sent yet.
        let overtakes = matches!(step, WatchStep::Cancel(_) | WatchStep::Write(Request::Compact(_)));
        // Waits for all responses, so that a watch begins and ends between the same writes on both servers.
        if overtakes || !may_be_unread {
            let revision = script.revision;
            let (wanted, got) = tokio::join!(theirs.catch_up(revision), ours.catch_up(revision));
            count += wanted.values().map(Vec::len).sum::<usize>();
            if wanted != got {
                found.push(format!(
                    "seed {seed} step {index}, after {recent_steps:?}\n  etcd: {wanted:?}\n  ours: {got:?}\n"
                ));
                if found.len() == SHOWN_MAX {
                    break;
                }
            }
            recent_steps.clear();
        }
        match &step {
            WatchStep::Create(create) => {
                tokio::join!(theirs.create(create.clone()), ours.create(create.clone()));
            }
            WatchStep::Cancel(id) => {
                tokio::join!(theirs.cancel(*id), ours.cancel(*id));
            }
            WatchStep::Write(request) => {
                let wanted = send_request(&mut theirs.client, request.clone());
                let (wanted, got) = tokio::join!(wanted, send_request(&mut ours.client, request.clone()));
                assert_eq!(wanted, got, "seed {seed} step {index}: {request:?}");
                script.revision = script.revision.max(wanted.revision);
                if let (Request::Compact(compact), false) = (request, wanted.text.starts_with("refused")) {
                    script.compact_revision = compact.revision;
                }
            }
        }
        may_be_unread = matches!(step, WatchStep::Write(_)) && rng.random_range(0..4) > 0;
        recent_steps.push(step);
    }
    (found, count)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_events_match_etcd() {
    let Some(plan) = plan(SEEDS, STEPS) else { return };
    let mut text = String::new();
    for seed in plan.seeds {
        let (found, count) = compare(&plan.etcd, seed, plan.requests.min(STEPS)).await;
        println!("seed {seed}: {count} events and ends of watches");
        text.extend(found);
        assert!(!text.is_empty() || count > 100, "too few events: {count}");
    }
    assert!(text.is_empty(), "watches differ:\n{text}");
}

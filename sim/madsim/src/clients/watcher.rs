//! A client that watches. It resumes on any member after the last event that it received.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::boundary::StreamOp;
use holdfast_net::convert;
use holdfast_net::core_response;
#[cfg(madsim)]
use holdfast_net::listen::PACE;
use holdfast_net::proto::etcdserverpb::watch_request::RequestUnion;
use holdfast_net::proto::etcdserverpb::{self as pb, watch_client::WatchClient};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Request, Streaming};

use super::client::{Server, Shared};
use super::history::{History, StreamId};
use holdfast_sim::blackbox::history::StreamMessage;
use holdfast_sim::rng::Rng;

/// Interval of the progress requests at the end of a run.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for the events that are missing at the end of a run.
const FINAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A watcher of one range.
pub struct Watcher {
    pub servers: Vec<Server>,
    pub shared: Shared,
    pub rng: Rng,
    /// Pause of its transport between two responses, in ns; only the simulated transport has any.
    pub pace_ns: u64,
    /// When the faults end.
    pub recovery: Instant,
    /// The last revision, once the run is over.
    pub last_revision: watch::Receiver<Option<i64>>,
}

/// The range of a watcher and how far it has received events.
struct Position {
    create: pb::WatchCreateRequest,
    /// The first revision whose events it has not received; 0: the watch begins at the next revision.
    next: i64,
}

/// An open stream.
struct OpenStream {
    id: StreamId,
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    began: Instant,
    run: usize,
}

impl Watcher {
    pub async fn run(mut self) {
        let (key, range_end) = if self.rng.chance(0.6) {
            ("a".to_owned(), "z".to_owned())
        } else {
            (format!("key{}", self.rng.below(6)), String::new())
        };
        let create = pb::WatchCreateRequest {
            key: Bytes::from(key),
            range_end: Bytes::from(range_end),
            progress_notify: self.rng.chance(0.3),
            prev_kv: self.rng.chance(0.5),
            ..Default::default()
        };
        let mut position = Position { create, next: i64::from(self.rng.chance(0.5)) };
        let mut server_index = self.rng.below(self.servers.len() as u64) as usize;
        while self.last_revision.borrow().is_none() {
            if let Some(open) = self.open(server_index, &mut position).await {
                self.follow(open, &mut position, server_index).await;
            }
            server_index = (server_index + 1) % self.servers.len();
            let pause = Duration::from_nanos(self.rng.between(1_000_000, 300_000_000));
            sleep(pause).await;
        }
    }

    /// Opens a stream and creates the watch on it.
    async fn open(&mut self, server_index: usize, position: &mut Position) -> Option<OpenStream> {
        let server = self.servers[server_index].clone();
        let run = server.run_number();
        let (requests, receiver) = mpsc::unbounded_channel();
        let receiver = futures_util::stream::unfold(receiver, |mut receiver| async move {
            let request = receiver.recv().await?;
            Some((request, receiver))
        });
        let call = Request::new(receiver);
        #[cfg(madsim)]
        let call = self.with_pace(call);
        position.create.start_revision = position.next;
        let create =
            pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(position.create.clone())) };
        let began = Instant::now();
        let id = self.record(|history, _| history.open_stream(Some(run)));
        self.send(id, &requests, create);
        let mut client = WatchClient::new(server.channel());
        let responses = timeout(Duration::from_secs(5), client.watch(call)).await.ok()?.ok()?.into_inner();
        if position.next > 1 {
            self.record(|history, _| history.mark("watch_resumes"));
        }
        Some(OpenStream { id, requests, responses, began, run })
    }

    /// Receives responses until the stream breaks, the watcher leaves it, or the run is over.
    async fn follow(&mut self, mut open: OpenStream, position: &mut Position, server_index: usize) {
        let stream_duration = Duration::from_nanos(self.rng.log_between(50_000_000, 8_000_000_000));
        // Some watchers leave their stream during the faults. Slow ones leave it when the faults end.
        let leaves_during_faults = self.rng.chance(0.5) && Instant::now() + stream_duration < self.recovery;
        let was_slow = self.pace_ns > 0 && open.began < self.recovery;
        let leaves_early = leaves_during_faults || was_slow;
        let leave_time = if leaves_during_faults { Instant::now() + stream_duration } else { self.recovery };
        let mut last_revision = self.last_revision.clone();
        loop {
            if self.rng.chance(0.02) {
                self.request_progress(&open);
            }
            let response = tokio::select! {
                biased;
                response = open.responses.message() => response,
                () = sleep_until(leave_time), if leaves_early => return,
                _ = last_revision.wait_for(Option::is_some) => break,
            };
            let Ok(Some(response)) = response else { return };
            if !self.take(&open, position, server_index, &response) {
                return;
            }
        }
        let last = last_revision.borrow().expect("the run is over");
        if self.receive_until(&mut open, position, server_index, last).await {
            self.record(|history, _| history.stays_open(open.id));
        }
    }

    /// Receives until `last` has arrived or the timeout is over. False if the stream ends first.
    async fn receive_until(
        &mut self,
        open: &mut OpenStream,
        position: &mut Position,
        server_index: usize,
        last: i64,
    ) -> bool {
        let deadline = Instant::now() + FINAL_TIMEOUT;
        while position.next <= last && Instant::now() < deadline {
            self.request_progress(open);
            match timeout(PROGRESS_INTERVAL, open.responses.message()).await {
                Ok(Ok(Some(response))) if self.take(open, position, server_index, &response) => {}
                Ok(_) => return false,
                Err(_) => {}
            }
        }
        true
    }

    /// Records a response. False if it ends the watch.
    fn take(
        &self,
        open: &OpenStream,
        position: &mut Position,
        server_index: usize,
        response: &pb::WatchResponse,
    ) -> bool {
        let is_same_run = self.servers[server_index].run_number() == open.run;
        let recorded = core_response::watch_response(response);
        self.record(|history, now_ns| {
            if response.created && !is_same_run {
                history.forget_run(open.id);
            }
            history.record_message(open.id, now_ns, StreamMessage::Received(recorded));
            if !response.events.is_empty() {
                history.mark("watch_events");
            }
        });
        position.advance(response);
        !response.canceled
    }

    #[cfg(madsim)]
    fn with_pace<T>(&self, mut call: Request<T>) -> Request<T> {
        // A watcher that stays slow would not receive all events before the end of the run.
        let is_slow = Instant::now() < self.recovery;
        call.metadata_mut().insert(PACE, if is_slow { self.pace_ns.into() } else { 0.into() });
        call
    }

    fn request_progress(&self, open: &OpenStream) {
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        self.send(open.id, &open.requests, pb::WatchRequest { request_union: Some(progress) });
    }

    fn send(
        &self,
        id: StreamId,
        requests: &mpsc::UnboundedSender<pb::WatchRequest>,
        request: pb::WatchRequest,
    ) {
        let op: StreamOp = convert::stream_op(request.clone()).expect("the request has an operation");
        self.record(|history, now_ns| history.record_message(id, now_ns, StreamMessage::Sent(op)));
        // A broken stream is noticed when it is read.
        requests.send(request).ok();
    }

    fn record<T>(&self, note: impl FnOnce(&mut History, u64) -> T) -> T {
        self.shared.record(note)
    }
}

impl Position {
    fn advance(&mut self, response: &pb::WatchResponse) {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if let Some(last) = response.events.last() {
            self.next = last.kv.mod_revision + 1;
        } else if response.created {
            self.next = if self.next == 0 { revision + 1 } else { self.next };
        } else if !response.canceled {
            self.next = self.next.max(revision + 1);
        }
    }
}

//! `etcdserverpb.Watch` of the proxy. One task owns the coalescer. Further tasks read the feeds and the requests of
//! clients.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::watch::{WatchUpdate, Watcher};
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status, Streaming};

use super::caller::{CallerMetadata, refusal, status};
use super::coalesce::{Coalescer, FeedEffect, FeedId, RangeCheck, StreamId, Topic, unread_bytes};
use super::metrics::ProxyMetrics;
use super::namespace::Namespace;

/// Capacity of the queue for responses of all feeds. If it is full, the feeds wait.
const RESPONSES_MAX: usize = 64;
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

type WatchResult = Result<pb::WatchResponse, Status>;

/// An action of a client. The queue needs no limit, because each action waits for a response or follows one.
enum ClientAction {
    Open(mpsc::UnboundedSender<WatchResult>),
    Create { caller: CallerMetadata, create: pb::WatchCreateRequest, range_check: RangeCheck },
    Cancel(i64),
    RequestProgress(pb::ResponseHeader),
    Read(u64),
    Close,
}

type ActionSender = mpsc::UnboundedSender<(StreamId, ClientAction)>;

#[derive(Clone)]
pub struct ProxyWatchService {
    client: Client,
    namespace: Namespace,
    actions: ActionSender,
    streams_created: Arc<AtomicU64>,
}

impl ProxyWatchService {
    /// Must be called in the runtime in which the watches of the cluster run.
    pub fn new(client: Client, namespace: Namespace, metrics: ProxyMetrics) -> ProxyWatchService {
        let (actions, action_queue) = mpsc::unbounded_channel();
        let (responses, feed_responses) = mpsc::channel(RESPONSES_MAX);
        let feeds =
            Feeds { client: client.clone(), namespace: namespace.clone(), responses, open: HashMap::new() };
        let hub = Hub { coalescer: Coalescer::default(), feeds, clients: HashMap::new(), metrics };
        tokio::spawn(hub.run(action_queue, feed_responses));
        ProxyWatchService { client, namespace, actions, streams_created: Arc::default() }
    }
}

#[tonic::async_trait]
impl pb::watch_server::Watch for ProxyWatchService {
    type WatchStream = ResponseStream;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<ResponseStream>, Status> {
        let (metadata, _, requests) = request.into_parts();
        let stream = self.streams_created.fetch_add(1, Ordering::Relaxed);
        let (sender, responses) = mpsc::unbounded_channel();
        let caller = CallerMetadata::of(&metadata);
        let reader = Reader {
            client: caller.client(&self.client),
            caller,
            namespace: self.namespace.clone(),
            stream,
            actions: self.actions.clone(),
            sender: sender.clone(),
        };
        reader.send(ClientAction::Open(sender));
        let reader_task = tokio::spawn(reader.run(requests));
        Ok(Response::new(ResponseStream {
            responses,
            stream,
            actions: self.actions.clone(),
            taken_bytes: 0,
            reader_task,
        }))
    }
}

/// The responses to one client.
pub struct ResponseStream {
    responses: mpsc::UnboundedReceiver<WatchResult>,
    stream: StreamId,
    actions: ActionSender,
    /// Size of the last response that was given to the transport.
    taken_bytes: u64,
    reader_task: JoinHandle<()>,
}

impl Stream for ResponseStream {
    type Item = WatchResult;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchResult>> {
        // When the transport polls again, it has space for another response.
        let bytes = std::mem::take(&mut self.taken_bytes);
        if bytes > 0 {
            // The hub runs as long as the process.
            self.actions.send((self.stream, ClientAction::Read(bytes))).ok();
        }
        let result = ready!(self.responses.poll_recv(cx));
        if let Some(Ok(response)) = &result {
            self.taken_bytes = unread_bytes(response);
        }
        Poll::Ready(result)
    }
}

impl Drop for ResponseStream {
    fn drop(&mut self) {
        self.reader_task.abort();
        self.actions.send((self.stream, ClientAction::Close)).ok();
    }
}

/// Handles the requests of one client.
struct Reader {
    client: Client,
    caller: CallerMetadata,
    namespace: Namespace,
    stream: StreamId,
    actions: ActionSender,
    sender: mpsc::UnboundedSender<WatchResult>,
}

impl Reader {
    fn send(&self, action: ClientAction) {
        self.actions.send((self.stream, action)).ok();
    }

    /// Runs until the client sends no more requests. Its watchers continue after that.
    async fn run(self, mut requests: Streaming<pb::WatchRequest>) {
        loop {
            let result = match requests.message().await {
                Ok(Some(request)) => self.handle(request).await,
                Ok(None) => return,
                Err(status) => Err(status),
            };
            if let Err(status) = result {
                // The client may be gone.
                self.sender.send(Err(status)).ok();
                return;
            }
        }
    }

    /// Handles a request.
    /// Errors: the cluster does not respond, and the client has to open the stream again.
    async fn handle(&self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(mut create)) => {
                let range_check = self.check_range(&mut create).await?;
                self.send(ClientAction::Create { caller: self.caller.clone(), create, range_check });
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.send(ClientAction::Cancel(cancel.watch_id)),
            Some(RequestUnion::ProgressRequest(_)) => {
                let header = self.read_header(Bytes::from_static(b"\0"), Bytes::new()).await;
                // Without a revision there is no response, as in a member.
                header.into_iter().for_each(|header| self.send(ClientAction::RequestProgress(header)));
            }
            None => {}
        }
        Ok(())
    }

    /// Checks whether the range can be watched. The checks have the same order as in a member: start revision,
    /// permissions, range.
    async fn check_range(&self, create: &mut pb::WatchCreateRequest) -> Result<RangeCheck, Status> {
        if create.key.is_empty() {
            create.key = Bytes::from_static(b"\0");
        }
        let is_empty = !matches!(&create.range_end[..], [] | [0]) && create.range_end <= create.key;
        self.namespace.add_prefix(&mut create.key, &mut create.range_end)?;
        // Without a token, permissions do not differ between keys, so that it is sufficient to read the first one.
        let range_end = if self.caller.token.is_some() { create.range_end.clone() } else { Bytes::new() };
        let header = self.read_header(create.key.clone(), range_end).await.map_err(status);
        let refusal = match &header {
            Err(status) if status.code() == Code::Unavailable => return Err(status.clone()),
            _ if create.start_revision < 0 => Some(Refusal::Compacted.text().to_owned()),
            Err(status) => Some(refusal(status)),
            Ok(_) if is_empty => Some(EMPTY_RANGE.to_owned()),
            Ok(_) => None,
        };
        Ok(RangeCheck { header: header.unwrap_or_default(), refusal })
    }

    /// Reads the cluster's current header. Fails if the caller may not read the range.
    async fn read_header(&self, key: Bytes, range_end: Bytes) -> Result<pb::ResponseHeader, CallError> {
        let range =
            pb::RangeRequest { key, range_end, serializable: true, count_only: true, ..Default::default() };
        Ok(self.client.range(range).await?.header.unwrap_or_default())
    }
}

/// The task that owns the coalescer.
struct Hub {
    coalescer: Coalescer,
    feeds: Feeds,
    clients: HashMap<StreamId, mpsc::UnboundedSender<WatchResult>>,
    metrics: ProxyMetrics,
}

impl Hub {
    async fn run(
        mut self,
        mut actions: mpsc::UnboundedReceiver<(StreamId, ClientAction)>,
        mut feed_responses: mpsc::Receiver<(FeedId, WatchUpdate)>,
    ) {
        let mut effects = Vec::new();
        loop {
            let before = self.coalescer.counts();
            tokio::select! {
                biased;
                action = actions.recv() => match action {
                    Some((stream, action)) => self.apply_action(stream, action, &mut effects),
                    None => return,
                },
                Some((feed, responses)) = feed_responses.recv() => {
                    self.coalescer.on_response(feed, responses, &mut effects)
                }
            }
            let counts = self.coalescer.counts();
            self.metrics.watchers_shared.set(counts.watchers_shared);
            self.metrics.events_shared.inc_by(counts.events_shared - before.events_shared);
            effects.drain(..).for_each(|effect| self.perform(effect));
        }
    }

    fn apply_action(&mut self, stream: StreamId, action: ClientAction, effects: &mut Vec<FeedEffect>) {
        match action {
            ClientAction::Open(sender) => {
                self.clients.insert(stream, sender);
                self.coalescer.open(stream);
            }
            ClientAction::Create { caller, create, range_check } => {
                self.coalescer.create(stream, caller, create, range_check, effects);
            }
            ClientAction::Cancel(id) => self.coalescer.cancel(stream, id, effects),
            ClientAction::RequestProgress(header) => self.coalescer.request_progress(stream, header, effects),
            ClientAction::Read(bytes) => self.coalescer.read(stream, bytes, effects),
            ClientAction::Close => {
                self.clients.remove(&stream);
                self.coalescer.remove_stream(stream, effects);
            }
        }
    }

    fn perform(&mut self, effect: FeedEffect) {
        match effect {
            FeedEffect::Open { feed, topic, start_revision } => self.feeds.open(feed, &topic, start_revision),
            FeedEffect::RequestProgress(feed) => self.feeds.request_progress(feed),
            FeedEffect::Close(feed) => self.feeds.close(feed),
            FeedEffect::Send { stream, response } => self.send(stream, Ok(response)),
            FeedEffect::End { stream, why } => self.send(stream, Err(Status::unavailable(why))),
        }
    }

    fn send(&self, stream: StreamId, result: WatchResult) {
        // If the client is gone, its `ClientAction::Close` follows soon.
        if let Some(client) = self.clients.get(&stream) {
            client.send(result).ok();
        }
    }
}

/// The watches of the cluster.
struct Feeds {
    client: Client,
    namespace: Namespace,
    responses: mpsc::Sender<(FeedId, WatchUpdate)>,
    open: HashMap<FeedId, (mpsc::UnboundedSender<()>, JoinHandle<()>)>,
}

impl Feeds {
    fn open(&mut self, feed: FeedId, topic: &Topic, start_revision: i64) {
        let create = pb::WatchCreateRequest {
            key: topic.key.clone(),
            range_end: topic.range_end.clone(),
            start_revision,
            progress_notify: true,
            prev_kv: true,
            ..Default::default()
        };
        let watcher = Watcher::new(&topic.caller.client(&self.client), create);
        let (progress_sender, progress_requests) = mpsc::unbounded_channel();
        let following = forward_responses(
            feed,
            watcher,
            progress_requests,
            self.namespace.clone(),
            self.responses.clone(),
        );
        self.open.insert(feed, (progress_sender, tokio::spawn(following)));
    }

    fn request_progress(&self, feed: FeedId) {
        // If the feed has just ended, there is no response.
        if let Some((progress_sender, _)) = self.open.get(&feed) {
            progress_sender.send(()).ok();
        }
    }

    fn close(&mut self, feed: FeedId) {
        if let Some((_, task)) = self.open.remove(&feed) {
            task.abort();
        }
    }
}

/// Passes on the responses of a watch, which resumes by itself after a broken connection.
async fn forward_responses(
    feed: FeedId,
    mut watcher: Watcher,
    mut progress_requests: mpsc::UnboundedReceiver<()>,
    namespace: Namespace,
    responses: mpsc::Sender<(FeedId, WatchUpdate)>,
) {
    loop {
        tokio::select! {
            biased;
            Some(()) = progress_requests.recv() => watcher.request_progress(),
            update = watcher.next() => {
                let Some(mut update) = update else { return };
                namespace.remove_prefix_from_events(&mut update.events);
                if responses.send((feed, update)).await.is_err() {
                    return;
                }
            }
        }
    }
}

//! Watches that survive their streams: a broken stream is opened again, and continues where it ended.
//!
//! Source: etcd 3.7.4 client/v3/watch.go.

use std::time::Duration;

use futures_util::stream;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use holdfast_api::proto::etcdserverpb::watch_client::WatchClient;
use holdfast_api::server_info::VERSION_KEY;
use holdfast_core::Status as Refusal;
use holdfast_core::boundary::WatchEvent;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status, Streaming};

use super::{CallError, Client, error};

/// Pause before a broken stream is opened again.
const PAUSE: Duration = Duration::from_millis(100);

/// A response for the user of a watch.
#[derive(Clone, Debug, Default)]
pub struct WatchUpdate {
    pub header: Option<pb::ResponseHeader>,
    pub events: Vec<WatchEvent>,
    pub compact_revision: i64,
    pub canceled: bool,
    pub cancel_reason: String,
    /// Why the stream has ended.
    pub closed: Option<String>,
}

impl WatchUpdate {
    pub fn is_progress(&self) -> bool {
        let says_nothing = self.events.is_empty() && !self.canceled && self.compact_revision == 0;
        says_nothing && self.header.is_some_and(|header| header.revision != 0)
    }

    /// Why there will be no more responses.
    pub fn error(&self) -> Option<String> {
        if let Some(closed) = &self.closed {
            return Some(closed.clone());
        }
        if self.compact_revision != 0 {
            return Some(Refusal::Compacted.text().to_owned());
        }
        self.canceled.then(|| match self.cancel_reason.as_str() {
            "" => Refusal::FutureRev.text().to_owned(),
            text if error::is_server_error(text) => text.to_owned(),
            text => format!("rpc error: code = FailedPrecondition desc = {text}"),
        })
    }
}

/// Sends requests on an open stream.
type Requests = mpsc::UnboundedSender<pb::WatchRequest>;

/// A watch. Fragments are joined to complete responses.
pub struct Watcher {
    client: Client,
    create: pb::WatchCreateRequest,
    /// The stream ends when the server has no leader.
    requires_leader: bool,
    in_fragments: bool,
    stream: Option<(Requests, Streaming<pb::WatchResponse>)>,
    /// There will be no more responses.
    ended: bool,
}

impl Watcher {
    pub fn new(client: &Client, create: pb::WatchCreateRequest) -> Watcher {
        Watcher {
            client: client.unbounded(),
            create,
            requires_leader: false,
            in_fragments: false,
            stream: None,
            ended: false,
        }
    }

    #[must_use]
    pub fn requiring_leader(self) -> Watcher {
        Watcher { requires_leader: true, ..self }
    }

    /// Returns this watch, which does not join fragments, so that it needs less memory. If the stream breaks within a
    /// response, the rest of that is lost. An etcd is not asked for fragments unless `Config::receive_bytes_max` needs
    /// them, because its time to cut one grows with the square of the number of events.
    #[must_use]
    pub fn in_fragments(self) -> Watcher {
        Watcher { in_fragments: true, ..self }
    }

    /// Returns the next response, or `None` after the last one, which contains the reason. The future may be dropped
    /// while it waits.
    pub async fn next(&mut self) -> Option<WatchUpdate> {
        Some(self.try_next().await?.unwrap_or_else(|error| WatchUpdate {
            canceled: true,
            closed: Some(error.to_string()),
            ..WatchUpdate::default()
        }))
    }

    /// Like `next`, but returns the error of the stream itself instead of its text.
    pub async fn try_next(&mut self) -> Option<Result<WatchUpdate, CallError>> {
        let mut update = WatchUpdate::default();
        while !self.ended {
            match self.receive().await {
                Ok(response) => {
                    let is_whole = !response.fragment || self.in_fragments;
                    if let Some(update) = self.take(response, &mut update).filter(|_| is_whole) {
                        return Some(Ok(update));
                    }
                }
                Err(error) if error.is_final() => {
                    self.ended = true;
                    return Some(Err(error));
                }
                Err(_) => {
                    self.stream = None;
                    update = WatchUpdate::default();
                    sleep(PAUSE).await;
                }
            }
        }
        None
    }

    /// Waits for the first response. From then on, the server watches the keys. Must be called before anything else.
    pub async fn created(&mut self) -> Result<(), CallError> {
        self.receive().await.map(drop)
    }

    /// Requests the current revision from the server.
    pub fn request_progress(&self) {
        if let Some((requests, _)) = &self.stream {
            let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            // If the stream is broken, the request is lost. No caller waits for its response.
            requests.send(pb::WatchRequest { request_union: Some(request) }).ok();
        }
    }

    /// Returns the next response as it is. A broken stream is not opened again.
    pub async fn receive(&mut self) -> Result<pb::WatchResponse, CallError> {
        if self.stream.is_none() {
            self.stream = Some(self.open().await?);
        }
        let (_, responses) = self.stream.as_mut().expect("opened above");
        let response = responses.message().await?;
        response.ok_or_else(|| CallError::from(Status::unavailable("transport is closing")))
    }

    async fn open(&self) -> Result<(Requests, Streaming<pb::WatchResponse>), CallError> {
        let channel = self.client.channel().await?;
        let mut create = self.create.clone();
        if self.in_fragments && self.client.config().receive_bytes_max == 0 {
            let request = self.client.request(pb::StatusRequest {});
            let status = MaintenanceClient::new(channel.clone()).status(request).await;
            create.fragment &= status.is_ok_and(|status| status.metadata().contains_key(VERSION_KEY));
        }

        let (sender, receiver) = mpsc::unbounded_channel();
        let create = RequestUnion::CreateRequest(create);
        sender.send(pb::WatchRequest { request_union: Some(create) }).expect("the receiver is here");
        let requests = stream::unfold(receiver, |mut receiver| async {
            let request = receiver.recv().await?;
            Some((request, receiver))
        });
        let mut request = self.client.request(requests);
        if self.requires_leader {
            request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        }
        let mut service =
            WatchClient::new(channel).max_decoding_message_size(self.client.receive_bytes_max());
        match service.watch(request).await {
            Ok(responses) => Ok((sender, responses.into_inner())),
            // An expired token is replaced, and sent with the next stream.
            Err(status) if status.code() == Code::Unauthenticated => {
                self.client.authenticate().await?;
                Err(CallError::from(Status::unavailable(status.message())))
            }
            Err(status) => Err(status.into()),
        }
    }

    /// Adds a response to `update`. Returns the result when it is complete.
    fn take(&mut self, response: pb::WatchResponse, update: &mut WatchUpdate) -> Option<WatchUpdate> {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created && !(response.canceled || response.compact_revision != 0) {
            // If the stream breaks before the first event, the next one must begin at this revision, to miss nothing.
            if self.create.start_revision == 0 {
                self.create.start_revision = revision + 1;
            }
            return None;
        }
        if response.canceled && response.compact_revision == 0 {
            self.ended = true;
            let closed = Some(response.cancel_reason.into_owned());
            return Some(WatchUpdate { canceled: true, closed, ..WatchUpdate::default() });
        }
        self.create.start_revision = match response.events.last() {
            Some(event) => event.kv.mod_revision + 1,
            None => self.create.start_revision.max(revision + 1),
        };
        update.events.extend(response.events.iter().cloned());
        if response.fragment && !self.in_fragments {
            return None;
        }
        self.ended = response.canceled || response.compact_revision != 0;
        Some(WatchUpdate {
            header: response.header,
            events: std::mem::take(&mut update.events),
            compact_revision: response.compact_revision,
            canceled: response.canceled,
            cancel_reason: response.cancel_reason.into_owned(),
            closed: None,
        })
    }
}

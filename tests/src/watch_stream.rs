//! A watch stream that is controlled step by step.

use crate::wait::WITHIN;
use holdfast_net::proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::client::{self, Client};

pub struct WatchStream {
    /// `None` after the client has ended its requests.
    requests: Option<mpsc::Sender<pb::WatchRequest>>,
    responses: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    /// Opens a stream with the client's token and a first watch. Before a watch was created, etcd sends nothing, not
    /// even headers.
    pub async fn open(client: &mut Client, create: pb::WatchCreateRequest) -> Result<WatchStream, Status> {
        let (requests, queue) = client::requests(16);
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.try_send(request).expect("the channel has space");
        let responses = client.watch.watch(client.request(queue)).await?.into_inner();
        Ok(WatchStream { requests: Some(requests), responses })
    }

    async fn send(&self, union: RequestUnion) {
        let requests = self.requests.as_ref().expect("the client has not ended its requests");
        let request = pb::WatchRequest { request_union: Some(union) };
        requests.send(request).await.expect("the stream is open");
    }

    pub async fn create(&self, create: pb::WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(create)).await;
    }

    pub async fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })).await;
    }

    pub async fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    }

    /// Ends the client's side of the stream.
    pub fn end_requests(&mut self) {
        self.requests = None;
    }

    /// Waits for the next response.
    pub async fn next(&mut self) -> pb::WatchResponse {
        let next = tokio::time::timeout(WITHIN, self.responses.message()).await;
        next.expect("a response arrives in time")
            .expect("the stream stays open")
            .expect("the stream stays open")
    }
}

//! `etcdserverpb.Lease` of the proxy. Keep-alives of many clients share one stream to the cluster.
//!
//! If a request for the same lease is in flight, a keep-alive waits for the response to the next request: the TTL in a
//! response counts from its request, so an earlier response must not be reused. A lease expires when no client renews
//! it (etcd's proxy renews it for up to another TTL).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client};
use pb::lease_client::LeaseClient;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status, Streaming};

use super::caller::{CallerMetadata, respond, split_request, status};
use super::namespace::Namespace;

/// Pause before a broken stream is opened again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Limit for concurrent keep-alives of one client's stream.
const RENEWALS_MAX: usize = 256;

type RenewResult = Result<pb::LeaseKeepAliveResponse, Status>;
type RenewRequest = (i64, oneshot::Sender<RenewResult>);

#[derive(Clone)]
pub struct ProxyLeaseService {
    client: Client,
    namespace: Namespace,
    renewal_streams: Arc<Mutex<HashMap<CallerMetadata, Weak<RenewalStream>>>>,
    /// Runtime for the streams to the cluster.
    runtime: Handle,
}

/// The stream for all keep-alives of a caller. It ends with the last client that uses it.
struct RenewalStream {
    requests: mpsc::UnboundedSender<RenewRequest>,
    task: JoinHandle<()>,
}

impl Drop for RenewalStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RenewalStream {
    async fn renew(&self, id: i64) -> RenewResult {
        let (reply, response) = oneshot::channel();
        let gone = || Status::unavailable("the client connection is closing");
        self.requests.send((id, reply)).map_err(|_| gone())?;
        response.await.unwrap_or_else(|_| Err(gone()))
    }
}

impl ProxyLeaseService {
    /// Must be called in the runtime in which the streams to the cluster run.
    pub fn new(client: Client, namespace: Namespace) -> ProxyLeaseService {
        ProxyLeaseService { client, namespace, renewal_streams: Arc::default(), runtime: Handle::current() }
    }

    fn renewal_stream(&self, caller: CallerMetadata) -> Arc<RenewalStream> {
        let mut renewal_streams = self.renewal_streams.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(renewal_stream) = renewal_streams.get(&caller).and_then(Weak::upgrade) {
            return renewal_stream;
        }
        renewal_streams.retain(|_, renewal_stream| renewal_stream.strong_count() > 0);
        let (sender, requests) = mpsc::unbounded_channel();
        let task = self.runtime.spawn(keep_alive(caller.client(&self.client), requests));
        let renewal_stream = Arc::new(RenewalStream { requests: sender, task });
        renewal_streams.insert(caller, Arc::downgrade(&renewal_stream));
        renewal_stream
    }
}

#[tonic::async_trait]
impl pb::lease_server::Lease for ProxyLeaseService {
    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = RenewResult> + Send>>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (_, client, grant) = split_request(&self.client, request);
        respond(client.lease_grant(grant).await)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (_, client, revoke) = split_request(&self.client, request);
        respond(client.lease_revoke(revoke).await)
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (metadata, _, requests) = request.into_parts();
        let renewal_stream = self.renewal_stream(CallerMetadata::of(&metadata));
        let responses = requests.map(move |request| {
            let renewal_stream = Arc::clone(&renewal_stream);
            async move { renewal_stream.renew(request?.id).await }
        });
        Ok(Response::new(Box::pin(responses.buffered(RENEWALS_MAX))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        let mut found = client.lease_time_to_live(message).await;
        found.iter_mut().for_each(|found| self.namespace.remove_prefix_from_lease_keys(&mut found.keys));
        respond(found)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        respond(client.lease_leases(message).await)
    }
}

/// Keep-alives that wait for a response, by lease.
#[derive(Default)]
struct PendingRenewals {
    /// Keep-alives that wait for the response to a request in flight.
    sent: HashMap<i64, Vec<oneshot::Sender<RenewResult>>>,
    /// Keep-alives that arrived after that request was sent, and wait for the response to the next one.
    next: HashMap<i64, Vec<oneshot::Sender<RenewResult>>>,
}

impl PendingRenewals {
    /// Adds a keep-alive. Returns whether a request must be sent now.
    fn add(&mut self, (id, reply): RenewRequest) -> bool {
        if self.sent.contains_key(&id) {
            self.next.entry(id).or_default().push(reply);
            return false;
        }
        self.sent.insert(id, vec![reply]);
        true
    }

    /// Completes the keep-alives that wait for this response. Returns whether another request must be sent for the
    /// lease.
    fn complete(&mut self, response: &pb::LeaseKeepAliveResponse) -> bool {
        for reply in self.sent.remove(&response.id).into_iter().flatten() {
            // The client may be gone.
            reply.send(Ok(*response)).ok();
        }
        match self.next.remove(&response.id) {
            Some(replies) => {
                self.sent.insert(response.id, replies);
                true
            }
            None => false,
        }
    }

    fn fail(&mut self, status: &Status) {
        for reply in self.sent.drain().chain(self.next.drain()).flat_map(|(_, replies)| replies) {
            reply.send(Err(status.clone())).ok();
        }
    }
}

type KeepAliveSender = mpsc::UnboundedSender<pb::LeaseKeepAliveRequest>;

async fn keep_alive(client: Client, mut requests: mpsc::UnboundedReceiver<RenewRequest>) {
    let mut pending = PendingRenewals::default();
    let mut connection: Option<(KeepAliveSender, Streaming<pb::LeaseKeepAliveResponse>)> = None;
    loop {
        let Some((sender, responses)) = &mut connection else {
            if pending.sent.is_empty() {
                let Some(request) = requests.recv().await else { return };
                pending.add(request);
            }
            match open_stream(&client, pending.sent.keys().copied().collect()).await {
                Ok(opened) => connection = Some(opened),
                Err(error) if error.is_final() => pending.fail(&status(error)),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
            continue;
        };
        let due = tokio::select! {
            biased;
            request = requests.recv() => match request {
                Some(request) => (request.0, pending.add(request)),
                None => return,
            },
            response = responses.message() => match response {
                Ok(Some(response)) => (response.id, pending.complete(&response)),
                ended => {
                    if let Err(status) = ended
                        && CallError::from(status.clone()).is_final()
                    {
                        pending.fail(&status);
                    }
                    connection = None;
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }
            },
        };
        if let (id, true) = due {
            // If the stream is broken, `responses` reports it, and the requests are sent again on a new stream.
            sender.send(pb::LeaseKeepAliveRequest { id }).ok();
        }
    }
}

/// Opens a stream and sends the first requests at once, because some servers send nothing before they can respond to a
/// request.
async fn open_stream(
    client: &Client,
    ids: Vec<i64>,
) -> Result<(KeepAliveSender, Streaming<pb::LeaseKeepAliveResponse>), CallError> {
    let (sender, requests) = mpsc::unbounded_channel();
    for id in ids {
        sender.send(pb::LeaseKeepAliveRequest { id }).expect("the receiver still exists");
    }
    let requests = stream::unfold(requests, |mut requests| async {
        let request = requests.recv().await?;
        Some((request, requests))
    });
    let channel = client.channel().await?;
    let responses = LeaseClient::new(channel).lease_keep_alive(client.request(requests)).await?;
    Ok((sender, responses.into_inner()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_alive_during_a_request_waits_for_the_next_response() {
        let mut pending = PendingRenewals::default();
        let mut renew = |id| {
            let (reply, response) = oneshot::channel();
            (pending.add((id, reply)), response)
        };
        let (is_first_sent, mut first) = renew(7);
        let (is_second_sent, mut second) = renew(7);
        let (is_third_sent, mut third) = renew(7);
        assert_eq!([is_first_sent, is_second_sent, is_third_sent], [true, false, false]);
        let response = |ttl| pb::LeaseKeepAliveResponse { id: 7, ttl, ..Default::default() };
        assert!(pending.complete(&response(1)));
        assert_eq!(
            first.try_recv().expect("there is a response").expect("the response is not an error").ttl,
            1
        );
        assert!(second.try_recv().is_err());
        assert!(!pending.complete(&response(2)));
        for response in [&mut second, &mut third] {
            assert_eq!(
                response.try_recv().expect("there is a response").expect("the response is not an error").ttl,
                2
            );
        }
    }
}

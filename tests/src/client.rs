//! A minimal gRPC client of the v3 API.

use crate::wait::WITHIN;
use bytes::Bytes;
use futures_util::stream::{Stream, unfold};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::v3electionpb::election_client::ElectionClient;
use holdfast_net::proto::v3lockpb::lock_client::LockClient;
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// Limit for received messages. Servers have no limit of their own.
const RECEIVE_BYTES_MAX: usize = 1 << 30;

/// One connection, with clients for all services.
#[derive(Clone)]
pub struct Client {
    pub lock: LockClient<Channel>,
    pub election: ElectionClient<Channel>,
    pub auth: AuthClient<Channel>,
    pub kv: KvClient<Channel>,
    pub lease: LeaseClient<Channel>,
    pub cluster: ClusterClient<Channel>,
    pub maintenance: MaintenanceClient<Channel>,
    pub watch: WatchClient<Channel>,
    /// The token that `request` adds.
    pub token: Option<String>,
}

impl Client {
    /// Creates a client that connects at the first request.
    pub fn new(endpoint: &str) -> Client {
        let endpoint = Endpoint::from_shared(endpoint.to_owned()).expect("a valid URL");
        let channel = endpoint.connect_timeout(WITHIN).tcp_nodelay(true).connect_lazy();
        Client::over(channel)
    }

    /// Creates a client for an existing connection.
    pub fn over(channel: Channel) -> Client {
        Client {
            lock: LockClient::new(channel.clone()),
            election: ElectionClient::new(channel.clone()),
            auth: AuthClient::new(channel.clone()),
            kv: KvClient::new(channel.clone()).max_decoding_message_size(RECEIVE_BYTES_MAX),
            lease: LeaseClient::new(channel.clone()),
            cluster: ClusterClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            watch: WatchClient::new(channel).max_decoding_message_size(RECEIVE_BYTES_MAX),
            token: None,
        }
    }

    /// Creates a request with the token, if there is one.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let token = token.parse().expect("tokens are letters and digits");
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Puts a key, and returns the revision.
    pub async fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64, Status> {
        let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        let response = self.kv.put(request).await?.into_inner();
        Ok(response.header.expect("every response has a header").revision)
    }

    /// The value and the modification revision of a key at a revision (0: the current one).
    pub async fn get(
        &mut self,
        key: impl Into<Bytes>,
        revision: i64,
    ) -> Result<Option<(Bytes, i64)>, Status> {
        let request = pb::RangeRequest { key: key.into(), revision, ..Default::default() };
        let response = self.kv.range(request).await?.into_inner();
        Ok(response.kvs.into_iter().next().map(|kv| (kv.value.clone(), kv.mod_revision)))
    }

    /// Grants a lease of `ttl` seconds. The server chooses the id.
    pub async fn grant(&mut self, ttl: i64) -> Result<i64, Status> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        Ok(self.lease.lease_grant(request).await?.into_inner().id)
    }
}

/// The requests of a streaming call, which ends them when the sender is dropped. `capacity`: how many may wait.
pub fn requests<T: Send + 'static>(
    capacity: usize,
) -> (mpsc::Sender<T>, impl Stream<Item = T> + Send + 'static) {
    let (sender, queue) = mpsc::channel(capacity);
    (sender, unfold(queue, |mut queue| async move { Some((queue.recv().await?, queue)) }))
}

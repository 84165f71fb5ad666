//! Asks etcd's leader to renew leases, and for their remaining time. Each takes one HTTP request.
//!
//! Source: etcd 3.7.4 server/lease/leasehttp/http.go.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse};
use holdfast_etcd_files::directory::messages::{LeaseInternalRequest, LeaseInternalResponse};
use http::Request;
use prost::Message;
use tokio::task::JoinSet;

use super::client::TIMEOUT;
use super::{EtcdConnection, EtcdPeers, RequestError};

/// Limit for the requests in progress, each of which needs a connection.
const CONNECTIONS_MAX: usize = 64;

/// Limit for the requests that wait. The oldest ones are dropped, and the node repeats those that it still needs.
const WAITING_MAX: usize = 100_000;

/// The run of the node, and the number of its request.
type Id = (u64, u64);

/// A response, and its connection for the next request.
type CallResult = Result<(EtcdConnection, PeerResponse), RequestError>;

/// The requests to one member.
pub struct LeaseRequests {
    peers: Arc<EtcdPeers>,
    to: MemberId,
    waiting: BTreeMap<Id, PeerRequest>,
    sent: BTreeSet<Id>,
    calls: JoinSet<(Id, CallResult)>,
    idle: Vec<EtcdConnection>,
}

impl LeaseRequests {
    pub fn new(peers: Arc<EtcdPeers>, to: MemberId) -> LeaseRequests {
        LeaseRequests {
            peers,
            to,
            waiting: BTreeMap::new(),
            sent: BTreeSet::new(),
            calls: JoinSet::new(),
            idle: Vec::new(),
        }
    }

    /// Adds a request, unless it repeats an open one.
    pub fn add(&mut self, epoch: u64, number: u64, request: PeerRequest) {
        if !self.sent.contains(&(epoch, number)) {
            self.waiting.insert((epoch, number), request);
        }
        if self.waiting.len() > WAITING_MAX {
            self.waiting.pop_first();
        }
    }

    /// Sends waiting requests, and waits for a response. Dropping the future loses nothing.
    pub async fn next_response(&mut self) -> PeerMessage {
        while self.calls.len() < CONNECTIONS_MAX
            && let Some((id, request)) = self.waiting.pop_first()
        {
            let idle = std::iter::from_fn(|| self.idle.pop()).find(|client| !client.is_closed());
            let call = call(Arc::clone(&self.peers), self.to, idle, request);
            self.sent.insert(id);
            self.calls.spawn(async move { (id, call.await) });
        }
        let Some(ended) = self.calls.join_next().await else { return std::future::pending().await };
        let (id @ (epoch, number), result) = ended.expect("a call does not panic");
        self.sent.remove(&id);
        let (client, response) = result.ok().unzip();
        self.idle.extend(client);
        // After any failure, the node asks again on its next tick.
        PeerMessage::Response { epoch, number, response: response.unwrap_or(PeerResponse::NotLeader) }
    }
}

async fn call(
    peers: Arc<EtcdPeers>,
    to: MemberId,
    idle: Option<EtcdConnection>,
    request: PeerRequest,
) -> CallResult {
    let mut client = match idle {
        Some(client) => client,
        None => peers.client(to).await?,
    };
    let response = match request {
        PeerRequest::KeepAlive { id, .. } => {
            let renewed: Option<pb::LeaseKeepAliveResponse> =
                post(&mut client, "/leases", pb::LeaseKeepAliveRequest { id: id.0 }).await?;
            PeerResponse::KeepAlive { ttl: renewed.map_or(0, |renewed| renewed.ttl) }
        }
        PeerRequest::TimeToLive { id, keys, .. } => {
            let missing = pb::LeaseTimeToLiveResponse { ttl: -1, ..Default::default() };
            let lease = look_up(&mut client, id, keys).await?.unwrap_or(missing);
            PeerResponse::TimeToLive { ttl: lease.ttl, granted_ttl: lease.granted_ttl, keys: lease.keys }
        }
        other => unreachable!("{other:?} is not about a lease"),
    };
    Ok((client, response))
}

/// etcd responds when it has applied all entries that it knows to be committed. `None`: there is no such lease.
pub async fn look_up(
    client: &mut EtcdConnection,
    id: LeaseId,
    keys: bool,
) -> Result<Option<pb::LeaseTimeToLiveResponse>, RequestError> {
    let request = LeaseInternalRequest { request: Some(pb::LeaseTimeToLiveRequest { id: id.0, keys }) };
    let found: Option<LeaseInternalResponse> = post(client, "/leases/internal", request).await?;
    Ok(found.and_then(|found| found.response))
}

/// `None`: there is no such lease.
async fn post<T: Message + Default>(
    client: &mut EtcdConnection,
    path: &str,
    request: impl Message,
) -> Result<Option<T>, RequestError> {
    match client.call(Request::post(path), request.encode_to_vec().into(), TIMEOUT).await {
        Err(RequestError::Refused { reason, .. }) if reason == "lease not found" => Ok(None),
        response => Ok(Some(T::decode(response?.into_body())?)),
    }
}

//! Sends a request of a script to a server, and returns the response as text. Values that may differ between servers
//! are masked.

use std::fmt::Debug;
use std::time::Duration;

use crate::wait::WITHIN;
use futures_util::StreamExt;
use holdfast_net::proto::etcdserverpb as pb;
use tonic::Status;

use crate::client::{self, Client};
use crate::script::Request;

/// Interval between the progress requests of a watch. A server may leave one without a response.
const PROGRESS_EVERY: Duration = Duration::from_millis(20);

/// The response of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskedResponse {
    /// The response as text, or the code and text of the error.
    pub text: String,
    /// The revision in the header; 0 for an error.
    pub revision: i64,
}

/// Removes the ids and the term of the cluster from a header, and returns the revision.
pub(crate) fn mask(header: &mut Option<pb::ResponseHeader>) -> i64 {
    let Some(header) = header else { return 0 };
    (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
    header.revision
}

pub(crate) fn masked(body: &impl Debug, revision: i64) -> MaskedResponse {
    MaskedResponse { text: format!("{body:?}"), revision }
}

pub(crate) fn refusal(status: &Status) -> MaskedResponse {
    MaskedResponse { text: format!("refused {:?} {:?}", status.code(), status.message()), revision: 0 }
}

/// Sends a request, and waits for the whole response.
pub async fn send_request(client: &mut Client, request: Request) -> MaskedResponse {
    try_send_request(client, request).await.unwrap_or_else(|status| refusal(&status))
}

/// Sends a unary request, and applies a change to the response that makes it comparable.
macro_rules! unary {
    ($client:ident . $service:ident . $call:ident ( $body:expr )) => {
        unary!($client.$service.$call($body), |_: &mut _| ())
    };
    ($client:ident . $service:ident . $call:ident ( $body:expr ), $change:expr) => {{
        let mut body = $client.$service.$call($client.request($body)).await?.into_inner();
        let revision = crate::send::mask(&mut body.header);
        #[allow(clippy::redundant_closure_call, reason = "each call passes its own closure")]
        ($change)(&mut body);
        Ok(crate::send::masked(&body, revision))
    }};
}
pub(crate) use unary;

async fn try_send_request(client: &mut Client, request: Request) -> Result<MaskedResponse, Status> {
    match request {
        Request::Range(body) => {
            let is_undefined = has_undefined_order(&body);
            unary!(client.kv.range(body), |found: &mut pb::RangeResponse| drop_undefined_order(
                is_undefined,
                found
            ))
        }
        Request::RangeStream(body) => range_stream(client, body).await,
        Request::Put(body) => unary!(client.kv.put(body)),
        Request::Delete(body) => unary!(client.kv.delete_range(body)),
        Request::Txn(body) => unary!(client.kv.txn(body)),
        Request::Compact(body) => unary!(client.kv.compact(body)),
        Request::HashKv(body) => {
            unary!(client.maintenance.hash_kv(body), |hashed: &mut pb::HashKvResponse| hashed.hash = 0)
        }
        Request::Grant(body) => unary!(client.lease.lease_grant(body)),
        Request::Revoke(body) => unary!(client.lease.lease_revoke(body)),
        Request::TimeToLive(body) => {
            unary!(client.lease.lease_time_to_live(body), |lease: &mut pb::LeaseTimeToLiveResponse| {
                lease.ttl = lease.ttl.signum();
                lease.keys.sort();
            })
        }
        Request::Leases(body) => {
            unary!(client.lease.lease_leases(body), |all: &mut pb::LeaseLeasesResponse| all
                .leases
                .sort_by_key(|lease| lease.id))
        }
        Request::KeepAlive(body) => {
            let requests = futures_util::stream::iter([body]);
            let mut responses = client.lease.lease_keep_alive(client.request(requests)).await?.into_inner();
            let mut first = responses.message().await?;
            let revision = first.as_mut().map_or(0, |body| mask(&mut body.header));
            Ok(masked(&first, revision))
        }
        Request::Watch(body) => watch(client, body).await,
    }
}

/// Whether the order of equal elements is undefined. If etcd sorts by anything but the key, its algorithm keeps their
/// order only up to 12 elements. If no order is requested, that sort is ascending.
fn has_undefined_order(request: &pb::RangeRequest) -> bool {
    request.sort_target != 0
}

/// If there are many sorted results, only their number is compared.
fn drop_undefined_order(is_undefined: bool, found: &mut pb::RangeResponse) {
    if is_undefined && found.count > 12 {
        found.kvs.iter_mut().for_each(|kv| *kv = Default::default());
    }
}

/// Joins the chunks, because servers may split the response at different positions.
async fn range_stream(client: &mut Client, body: pb::RangeRequest) -> Result<MaskedResponse, Status> {
    let is_undefined = has_undefined_order(&body);
    let mut chunks = client.kv.range_stream(client.request(body)).await?.into_inner();
    let mut whole = pb::RangeResponse::default();
    while let Some(chunk) = chunks.message().await? {
        let chunk = chunk.range_response.unwrap_or_default();
        whole.header = chunk.header.or(whole.header);
        whole.kvs.extend(chunk.kvs);
        whole.more |= chunk.more;
        whole.count = whole.count.max(chunk.count);
    }
    let revision = mask(&mut whole.header);
    drop_undefined_order(is_undefined, &mut whole);
    Ok(masked(&whole, revision))
}

/// Everything that a watcher receives up to the current revision: the control responses, and all events in order.
async fn watch(client: &mut Client, create: pb::WatchCreateRequest) -> Result<MaskedResponse, Status> {
    use pb::watch_request::RequestUnion;
    let (requests, queue) = client::requests(4);
    let send = async |union| requests.send(pb::WatchRequest { request_union: Some(union) }).await;
    let closed = |_| Status::unavailable("the request stream is closed");
    send(RequestUnion::CreateRequest(create)).await.map_err(closed)?;
    let mut responses = client.watch.watch(client.request(queue)).await?.into_inner();
    let (mut control, mut events) = (Vec::new(), Vec::new());
    let started = std::time::Instant::now();
    while started.elapsed() < WITHIN {
        let response = match tokio::time::timeout(PROGRESS_EVERY, responses.next()).await {
            Ok(response) => {
                response.ok_or_else(|| Status::unavailable("the response stream is closed"))??
            }
            Err(_) => {
                send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await.map_err(closed)?;
                continue;
            }
        };
        let mut header = response.header;
        let revision = mask(&mut header);
        let is_progress = !response.created && !response.canceled && response.events.is_empty();
        if is_progress {
            return Ok(masked(&(control, events), revision));
        }
        events.extend(response.events.iter().map(|event| format!("{event:?}")));
        if response.created || response.canceled {
            let fields = (response.created, response.canceled, response.watch_id, response.compact_revision);
            control.push((fields, response.cancel_reason.clone(), revision));
        }
        if response.canceled {
            return Ok(masked(&(control, events), revision));
        }
    }
    Err(Status::deadline_exceeded(format!("watch never synced: {control:?} {events:?}")))
}

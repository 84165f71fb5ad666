//! The gRPC services for clients, one file for each.
//!
//! This code does not depend on sockets, HTTP or layers, so that it also runs on the simulated transport, which has
//! none of them. Each method first calls a function that makes the same checks as etcd's interceptors.

mod auth;
#[cfg(not(madsim))]
mod backup;
mod call_options;
#[cfg(not(madsim))]
mod changes;
mod clients;
mod cluster;
mod credentials;
mod election;
mod health;
mod journal;
mod keep_alive;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod range_stream;
mod refusal;
#[cfg(not(madsim))]
mod report;
mod session;
#[cfg(not(madsim))]
mod usage;
mod watch;

pub use auth::AuthService;
#[cfg(not(madsim))]
pub(crate) use backup::BackupService;
use call_options::CallOptions;
pub use call_options::timeout_of;
#[cfg(not(madsim))]
pub(crate) use changes::ChangesService;
pub use clients::ClientsService;
pub use cluster::ClusterService;
#[cfg(not(madsim))]
pub(crate) use credentials::OverTls;
use credentials::credentials;
pub use election::ElectionService;
pub use health::HealthService;
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb::ResponseHeader;
use holdfast_core::internal::changes::{ChangesAnswer, ChangesQuery};
use holdfast_core::request as core;
pub use journal::JournalService;
pub use kv::KvService;
pub use lease::LeaseService;
pub use lock::LockService;
pub use maintenance::MaintenanceService;
pub use refusal::all_refusals;
pub(crate) use refusal::refusal;
#[cfg(not(madsim))]
pub(crate) use refusal::with_grpc_go_text;
#[cfg(not(madsim))]
pub(crate) use report::ReportsService;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};
#[cfg(not(madsim))]
pub(crate) use usage::{TurnsService, UsageService};
pub use watch::WatchService;

use crate::batcher::Received;
use crate::connection_memory::Connection;
pub use crate::core_handle::gate::Gate;
pub use crate::core_handle::lease_witness::{LeaseUse, LeaseWitness, RenewalStream};
use crate::core_handle::{CoreHandle, HeldMemory, Origin};
use crate::readers::Reader;

/// A message may be longer than `--max-request-bytes` by this number of bytes.
/// Source: etcd 3.7.4 server/config/config.go (grpcOverheadBytes).
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// The etcd version that this server reports.
pub const VERSION: &str = "3.7.4";

/// Sends a request to the node, and applies the deadline and the other options in its metadata.
async fn call_core(
    core_handle: &CoreHandle,
    metadata: &MetadataMap,
    extensions: &Extensions,
    request: core::Request,
) -> Result<core::Response, Status> {
    let (response, _) = call_core_holding(core_handle, metadata, extensions, request).await?;
    Ok(response)
}

/// Like `call_core`, but also returns the memory that the node counts for a large response.
async fn call_core_holding(
    core_handle: &CoreHandle,
    metadata: &MetadataMap,
    extensions: &Extensions,
    request: core::Request,
) -> Result<(core::Response, Option<HeldMemory>), Status> {
    let options = if request.is_served_by_learner() {
        CallOptions::check_on_learner(core_handle, metadata).await?
    } else {
        CallOptions::check(core_handle, metadata).await?
    };
    let refusal = refusal::for_request(&request);
    let call = async {
        let turn = match extensions.get::<Connection>().filter(|connection| connection.is_counted()) {
            Some(connection) => {
                let turn = options.await_turn(core_handle, connection.take_turn(&request)).await?;
                Some((turn, std::time::Instant::now()))
            }
            None => None,
        };
        let received =
            core_handle.call_holding(origin(extensions), credentials(metadata, extensions), request).await;
        if let Some((turn, began)) = turn.filter(|_| received.result.is_ok()) {
            turn.on_served(began.elapsed());
        }
        Ok::<_, Status>(received)
    };
    let received = match options.deadline {
        None => call.await?,
        Some(deadline) => tokio::time::timeout(deadline, call)
            .await
            .unwrap_or(Ok(Received::of(Err(holdfast_core::Status::ContextDeadlineExceeded))))?,
    };
    let (response, held) = received.convert(refusal)?;
    if let Some(held) = &held {
        held.read_by(&Reader::of(extensions));
    }
    Ok((response, held))
}

/// Creates a response that keeps its memory until it has been sent.
pub(crate) fn respond_holding<T>(message: T, held: Option<HeldMemory>) -> tonic::Response<T> {
    let mut response = tonic::Response::new(message);
    // The simulated transport would pass the memory on to the client.
    if let Some(held) = held.filter(|_| cfg!(not(madsim))) {
        response.extensions_mut().insert(held);
    }
    response
}

/// Checks that the caller is a user, as for a Status request, and returns the header for a response. The methods that
/// etcd lacks use this check, which needs no quorum, because operators need them most when there is none.
async fn check_user(
    core_handle: &CoreHandle,
    metadata: &MetadataMap,
    extensions: &Extensions,
) -> Result<ResponseHeader, Status> {
    match call_core(core_handle, metadata, extensions, core::Request::Status).await? {
        core::Response::Status(status) => Ok(convert::header(core_handle.identity(), status.header)),
        other => mismatched("Status", &other),
    }
}

/// Like `check_user`, but the user must have the role root. Responses that contain other users need it, as UserList
/// does.
async fn check_root(
    core_handle: &CoreHandle,
    metadata: &MetadataMap,
    extensions: &Extensions,
) -> Result<ResponseHeader, Status> {
    let header = check_user(core_handle, metadata, extensions).await?;
    core_handle.check_root(credentials(metadata, extensions)).await.map_err(refusal)?;
    Ok(header)
}

/// Asks the node about the times and authors of changes.
async fn ask_about_changes(
    core_handle: &CoreHandle,
    metadata: &MetadataMap,
    extensions: &Extensions,
    query: ChangesQuery,
) -> Result<(ResponseHeader, ChangesAnswer), Status> {
    let request = core::Request::Changes(Box::new(query));
    match call_core(core_handle, metadata, extensions, request).await? {
        core::Response::Changes { header, answer } => {
            Ok((convert::header(core_handle.identity(), header), *answer))
        }
        other => mismatched("Changes", &other),
    }
}

/// The sender of a request. The port adds its address as an extension.
#[cfg(not(madsim))]
fn origin(extensions: &Extensions) -> Origin {
    extensions.get().copied().map_or(Origin::Member, origin_of)
}

#[cfg(not(madsim))]
pub(crate) fn origin_of(remote: holdfast_api::tls::Remote) -> Origin {
    match remote {
        holdfast_api::tls::Remote::Tcp(address) => Origin::Tcp(address),
        holdfast_api::tls::Remote::Unix => Origin::Unix,
    }
}

/// The simulated transport does not report the address of the caller.
#[cfg(madsim)]
fn origin(_: &Extensions) -> Origin {
    Origin::Member
}

/// Called for a response of the wrong type, which is a bug: each request has its own type of response.
pub(crate) fn mismatched(method: &str, response: &core::Response) -> ! {
    unreachable!("{method} received the response {response:?}")
}

//! The caller on whose behalf the proxy sends a request, and the conversion of the cluster's response.

use std::sync::Arc;

use holdfast_client::{CallError, Client};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// Metadata that is passed on to the cluster. Clients with different values share nothing but connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CallerMetadata {
    pub token: Option<Arc<str>>,
    pub requires_leader: bool,
}

impl CallerMetadata {
    pub fn of(metadata: &MetadataMap) -> CallerMetadata {
        let field = |name| metadata.get(name).and_then(|value| value.to_str().ok());
        let token = field("token").or_else(|| field("authorization")).map(Arc::from);
        CallerMetadata { token, requires_leader: field("hasleader") == Some("true") }
    }

    /// Returns a client that sends requests with this caller's metadata.
    pub fn client(&self, client: &Client) -> Client {
        client.on_behalf_of(self.token.as_deref().map(str::to_owned), self.requires_leader)
    }
}

/// Splits a request into its caller, a client for that caller, and the message.
pub fn split_request<T>(client: &Client, request: Request<T>) -> (CallerMetadata, Client, T) {
    let (metadata, _, message) = request.into_parts();
    let caller = CallerMetadata::of(&metadata);
    let client = caller.client(client);
    (caller, client, message)
}

/// Converts the cluster's response to a response of the proxy.
pub fn respond<T>(result: Result<T, CallError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(status)
}

pub fn status(error: CallError) -> Status {
    match error {
        CallError::Status { code, text } => Status::new(code, text),
        CallError::Connection { endpoint, why, .. } => {
            Status::unavailable(format!("connection error: {endpoint}: {why}"))
        }
        // Calls have no timeout of their own, so that this means that no connection could be established.
        CallError::TimedOut => Status::unavailable("etcdclient: no available endpoints"),
        CallError::Canceled => Status::cancelled("context canceled"),
        CallError::Own(text) => Status::unknown(text),
    }
}

/// The text of an error as it is included in other responses.
pub fn refusal(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

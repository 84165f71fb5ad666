//! Makes unary calls. Messages are encoded before the call and decoded after it, so that the code of a call is compiled
//! once instead of for each type of message.

use bytes::Bytes;
use holdfast_api::encoded::EncodedCodec;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{CallError, Client, Repeat};

impl Client {
    /// Makes a unary call. `path`: the service and the method.
    pub async fn unary<A: Message + Default>(
        &self,
        repeat: Repeat,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        self.check_size(request)?;
        decode(self.unary_encoded(repeat, path, request.encode_to_vec().into()).await?)
    }

    async fn unary_encoded(
        &self,
        repeat: Repeat,
        path: &'static str,
        request: Bytes,
    ) -> Result<Bytes, CallError> {
        let limit = self.receive_bytes_max();
        self.call(repeat, request, |channel, request| send(channel, path, request, limit)).await
    }
}

/// Decodes a response.
pub(super) fn decode<A: Message + Default>(response: Bytes) -> Result<A, CallError> {
    A::decode(response).map_err(|error| CallError::from(Status::internal(error.to_string())))
}

/// Sends an encoded request, and returns the encoded response, which may have `limit` bytes.
pub(super) async fn send(
    channel: Channel,
    path: &'static str,
    request: Request<Bytes>,
    limit: usize,
) -> Result<Response<Bytes>, Status> {
    let mut service = Grpc::new(channel).max_decoding_message_size(limit);
    let ready = service.ready().await;
    ready.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    service.unary(request, PathAndQuery::from_static(path), EncodedCodec).await
}

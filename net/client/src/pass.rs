//! Forwards calls unchanged. Only the result of the transport is checked.

use std::future::poll_fn;

use bytes::Bytes;
use http_body_util::Full;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower_service::Service as _;

use super::{CallError, Client};

impl Client {
    /// Sends a request with a complete body to a server, and to the next one if the first has not received it.
    /// Responses are returned unchanged, including errors.
    pub async fn pass(&self, request: http::Request<Bytes>) -> Result<http::Response<Body>, CallError> {
        let mut attempt = 0;
        loop {
            let picked = self.pool.pick(self.deadline).await?;
            let sent = request.clone().map(|bytes| Body::new(Full::new(bytes)));
            let error = match picked.with_endpoint(send(picked.channel.clone(), sent).await) {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            attempt += 1;
            if !error.is_unsent() || attempt >= self.pool.endpoint_count() {
                return Err(error);
            }
        }
    }
}

async fn send(mut channel: Channel, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
    let failed = |error: tonic::transport::Error| Status::from_error(Box::new(error));
    poll_fn(|cx| channel.poll_ready(cx)).await.map_err(failed)?;
    channel.call(request).await.map_err(failed)
}

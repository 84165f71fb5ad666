//! The service on the ports of a host that runs no member.

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};

use holdfast_core::status::Status as Refusal;
use hyper::body::Incoming;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use super::{Call, PlainHttp, Response, is_grpc, respond_plainly};
use crate::service::refusal;

/// Refuses all calls, so that their clients try another member.
#[derive(Clone)]
pub struct StandIn {
    /// The error for requests of the status.
    pub reason: &'static str,
    pub plain: PlainHttp,
}

impl Service<http::Request<Incoming>> for StandIn {
    type Response = Response;
    type Error = Infallible;
    type Future = Call;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Call {
        if !is_grpc(&request) {
            return respond_plainly(&self.plain, request.map(Body::new));
        }

        let status = match request.uri().path() {
            "/etcdserverpb.Maintenance/Status" => Status::unavailable(self.reason),
            _ => refusal(Refusal::DiskStalled),
        };
        Box::pin(ready(Ok(status.into_http())))
    }
}

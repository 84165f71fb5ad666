//! The service on the ports of a host that runs no member.

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};

use holdfast_api::proto::holdfast::v1::Vacancy;
use holdfast_core::Status as Refusal;
use hyper::body::Incoming;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use super::services::{CallLimits, GrpcServices};
use super::{Call, PlainHttp, Response, is_grpc, respond_plainly};
use crate::service::{ReportsService, refusal};

/// The request for a report is empty.
const LIMITS: CallLimits = CallLimits { message_bytes_max: 1024, accepts_gzip: false };

/// Reports why the host runs no member, and refuses all other calls, so that their clients try another member.
#[derive(Clone)]
pub struct StandIn {
    pub vacancy: Vacancy,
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
            "/holdfast.v1.Reports/Get" => {
                let mut services = GrpcServices::new(LIMITS);
                services.add_reports(ReportsService::Vacant(self.vacancy));
                return services.call(request.map(Body::new));
            }
            "/etcdserverpb.Maintenance/Status" => Status::unavailable(self.vacancy.text()),
            _ => refusal(Refusal::DiskStalled),
        };
        Box::pin(ready(Ok(status.into_http())))
    }
}

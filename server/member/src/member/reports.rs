//! Passes the ends of requests to the log and the metrics.

use holdfast_core::peer::{PeerMessage, PeerResponse};
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::{Node, Status};
use holdfast_net::core_handle::Origin;

use crate::logs;
use crate::logs::requests::RequestLog;
use crate::metrics::requests::{self, RequestKind, RequestTimer, SLOW_READ_MIN};
use crate::metrics::{Metrics, Share};

/// A request that has no response yet.
#[derive(Debug)]
pub struct RequestReport {
    timer: RequestTimer,
    log: RequestLog,
}

impl RequestReport {
    pub fn begin(
        node: &Node,
        metrics: &Metrics,
        origin: Origin,
        (credentials, request): (&Credentials, &Request),
    ) -> RequestReport {
        let log = RequestLog::begin(node, origin, credentials, request);
        RequestReport { timer: RequestTimer::begin(metrics, request), log }
    }

    /// `share`: the part of the node's time that is attributed to the request.
    pub fn on_reply(self, node: &Node, metrics: &Metrics, result: &Result<Response, Status>, share: Share) {
        let refusal = result.as_ref().err().copied();
        self.timer.count_ranges(metrics, result, share);
        // A follower forwards renewals and promotions, and the leader counts them.
        if metrics.raft.is_leader.get() == 1 {
            match result {
                Ok(Response::LeaseKeepAlive { ttl, .. }) if *ttl > 0 => metrics.store.lease_renewed.inc(),
                _ if self.timer.kind == RequestKind::Promotion => on_promotion(node, metrics, refusal),
                _ => {}
            }
        }
        self.end(node, metrics, refusal);
    }

    /// The client has given up, or its connection has ended.
    pub fn on_abandoned(self, node: &Node, metrics: &Metrics) {
        self.end(node, metrics, Some(Status::ContextCanceled));
    }

    fn end(self, node: &Node, metrics: &Metrics, refusal: Option<Status>) {
        let took = self.timer.end(metrics, refusal);
        self.log.end(node, refusal, took);
        let lacks_quorum = match refusal {
            Some(Status::Timeout) => true,
            Some(Status::ContextCanceled) => took >= SLOW_READ_MIN && metrics.raft.has_leader.get() == 0,
            _ => false,
        };
        if self.timer.kind == RequestKind::Read && lacks_quorum {
            logs::requests::read_timed_out(took);
        }
    }
}

/// Counts the renewals and promotions that this leader has performed for the clients of another member.
pub fn on_sent(node: &Node, metrics: &Metrics, message: &PeerMessage) {
    let PeerMessage::Response { response, .. } = message else { return };
    match response {
        PeerResponse::KeepAlive { ttl } if *ttl > 0 => metrics.store.lease_renewed.inc(),
        PeerResponse::Promoted { .. } => on_promotion(node, metrics, None),
        // Of the requests between members, only promotions have these errors.
        PeerResponse::Refused(
            status @ (Status::LearnerNotReady
            | Status::MemberNotFound
            | Status::MemberNotLearner
            | Status::MemberNotEnoughStarted),
        ) => {
            on_promotion(node, metrics, Some(*status));
            logs::requests::refused_forwarded_promotion(*status);
        }
        _ => {}
    }
}

fn on_promotion(node: &Node, metrics: &Metrics, refusal: Option<Status>) {
    requests::count_promotion(metrics, refusal);
    if let Some(status) = refusal {
        logs::requests::refused_promotion(node.id(), status);
    }
}

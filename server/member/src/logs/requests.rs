//! Logs the requests that only the receiving member sees: failed logins, invalid tokens, refused membership changes,
//! reads without a quorum, transfers of the leadership and defragmentations.
//!
//! Source: etcd 3.7.4 server/etcdserver/{server,v3_server}.go, server/etcdserver/read/read.go, server/auth/store.go.

use std::time::Duration;

use holdfast_api::go::duration::GoDuration;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::WatchResponse;
use holdfast_core::request::{AuthRequest, Credentials, Request, Secret};
use holdfast_core::{Node, Status};
use holdfast_net::core_handle::Origin;
use sha2::{Digest, Sha256};
use tracing::{error, info, warn};

use super::entries::cause;
use super::limit::LOGINS;
use super::{event_log, short};
use crate::users;

/// What the log needs to know of a request until it has ended.
#[derive(Debug)]
pub struct RequestLog {
    topic: Topic,
    origin: Origin,
    token: Option<Secret>,
}

#[derive(Debug)]
enum Topic {
    Login { user: String },
    MemberAdd,
    MemberRemove(MemberId),
    Transfer,
    Defragment,
    Other,
}

impl RequestLog {
    /// Logs the start of a request that may take long.
    pub fn begin(node: &Node, origin: Origin, credentials: &Credentials, request: &Request) -> RequestLog {
        let may_operate = || users::check_root(node, credentials).is_ok();
        let topic = match request {
            Request::Auth(AuthRequest::Authenticate { name, .. }) => Topic::Login { user: short(name) },
            Request::MemberAdd { .. } => Topic::MemberAdd,
            Request::MemberRemove { id } => Topic::MemberRemove(*id),
            Request::MoveLeader { target } if may_operate() => begin_transfer(node, *target),
            Request::HandOver => begin_hand_over(node),
            Request::Defragment if may_operate() => {
                event_log::defragmenting();
                Topic::Defragment
            }
            _ => Topic::Other,
        };
        let token = if let Credentials::Token(token) = credentials { Some(token.clone()) } else { None };
        RequestLog { topic, origin, token }
    }

    /// Logs the result of the request.
    pub fn end(&self, node: &Node, refusal: Option<Status>, took: Duration) {
        match (&self.topic, refusal) {
            (_, Some(Status::InvalidAuthToken)) => invalid_token(self.token.as_ref(), self.origin),
            (Topic::Login { user }, Some(status @ (Status::AuthFailed | Status::NoPasswordUser))) => {
                failed_login(node, user, status, self.origin);
            }
            (Topic::MemberAdd, Some(status)) => refused_addition(node.id(), status),
            (Topic::MemberRemove(id), Some(status)) => refused_removal(node.id(), *id, status),
            (Topic::Transfer, None) => info!(
                "local-member-id" = format!("{:x}", node.id()),
                "old-leader-member-id" = format!("{:x}", node.id()),
                "new-leader-member-id" = leader_of(node),
                took = %GoDuration::from(took),
                "leadership transfer finished"
            ),
            (Topic::Defragment, refusal) => event_log::defragmented(refusal.as_ref()),
            _ => {}
        }
    }
}

fn leader_of(node: &Node) -> String {
    format!("{:x}", node.election_status().leader.unwrap_or_default())
}

fn begin_transfer(node: &Node, target: MemberId) -> Topic {
    let is_voter = node.state().members.get(target).is_some_and(|member| !member.is_learner);
    if !node.gauges().is_leader || !is_voter || target == node.id() {
        return Topic::Other;
    }
    transfer_starts(node, Some(target))
}

fn begin_hand_over(node: &Node) -> Topic {
    let has_other_voter =
        node.state().members.iter().any(|member| !member.is_learner && member.id != node.id());
    let message = match (node.gauges().is_leader, has_other_voter) {
        (true, true) => return transfer_starts(node, None),
        (true, false) => "skipped leadership transfer for single voting member cluster",
        (false, _) => "skipped leadership transfer; local server is not leader",
    };
    info!(
        "local-member-id" = format!("{:x}", node.id()),
        "current-leader-member-id" = leader_of(node),
        "{message}"
    );
    Topic::Other
}

/// Without a `target`, the node chooses the successor.
fn transfer_starts(node: &Node, target: Option<MemberId>) -> Topic {
    let mut others =
        node.state().members.iter().filter(|member| !member.is_learner && member.id != node.id());
    let only_other = others.next().filter(|_| others.next().is_none()).map(|member| member.id);
    info!(
        "local-member-id" = format!("{:x}", node.id()),
        "current-leader-member-id" = leader_of(node),
        "transferee-member-id" = target.or(only_other).map(|id| format!("{id:x}")),
        "leadership transfer starting"
    );
    Topic::Transfer
}

fn failed_login(node: &Node, user: &str, status: Status, origin: Origin) {
    if node.state().auth.password_hash(user).is_ok() {
        info!(target: LOGINS, { "user-name" = user }, "invalid password");
    }
    let error = cause(status);
    let remote = address(origin);
    warn!(target: LOGINS, user, error, remote, "invalid authentication was requested");
}

/// Logs a watcher that was refused because of its token. `origin` is called only then.
pub fn watch_response(response: &WatchResponse, origin: impl FnOnce() -> Option<Origin>) {
    if response.cancel_reason.ends_with(Status::InvalidAuthToken.text()) {
        invalid_token(None, origin().unwrap_or_default());
    }
}

/// The fingerprint shows which lines are about the same token, but does not reveal it.
fn invalid_token(token: Option<&Secret>, origin: Origin) {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let fingerprint = token.map(|token| hex(&Sha256::digest(&token.0)[..6]));
    warn!("token-fingerprint" = fingerprint, remote = address(origin), "invalid auth token");
}

fn address(origin: Origin) -> Option<String> {
    if let Origin::Tcp(address) = origin { Some(address.to_string()) } else { None }
}

fn refused_addition(local: MemberId, status: Status) {
    let reason = match status {
        Status::MemberNotEnoughStarted => "not enough healthy members",
        Status::Unhealthy => {
            "local member has not been connected to majority peers, reconfigure breaks active quorum"
        }
        _ => return,
    };
    warn!(
        "local-member-id" = format!("{local:x}"),
        error = status.text(),
        "rejecting member add request; {reason}"
    );
}

fn refused_removal(local: MemberId, id: MemberId, status: Status) {
    let local = format!("{local:x}");
    let id = format!("{id:x}");
    let error = status.text();
    match status {
        Status::MemberNotEnoughStarted => warn!(
            "local-member-id" = local,
            "requested-member-remove-id" = id,
            error,
            "rejecting member remove request; not enough healthy members"
        ),
        Status::Unhealthy => warn!(
            "local-member-id" = local,
            "requested-member-remove" = id,
            error,
            "rejecting member remove request; local member has not been connected to all peers, reconfigure breaks \
             active quorum"
        ),
        _ => {}
    }
}

/// Logs that this leader has refused to promote a learner.
pub fn refused_promotion(local: MemberId, status: Status) {
    match status {
        Status::LearnerNotReady => error!("rejecting promote learner: learner is not ready"),
        Status::MemberNotEnoughStarted => warn!(
            "local-member-id" = format!("{local:x}"),
            error = status.text(),
            "rejecting member promote request; not enough healthy members"
        ),
        _ => {}
    }
}

/// Logs that this leader has refused a promotion that another member has forwarded.
pub fn refused_forwarded_promotion(status: Status) {
    warn!(error = cause(status), "failed to promote a member");
}

/// Logs that a linearizable read has ended without the confirmation of a quorum.
pub fn read_timed_out(took: Duration) {
    warn!(
        timeout = %GoDuration::from(took),
        "timed out waiting for read index response (local node might have slow network)"
    );
}

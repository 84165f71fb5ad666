//! A request that the journal may record, and the event that it becomes.

use std::time::Duration;

use holdfast_api::proto::holdfast::v1::{Event, EventKind};
use holdfast_core::base::Instant;
use holdfast_core::internal::stamp::shortened;
use holdfast_core::request::{AuthRequest, Credentials, Request};
use holdfast_core::{Code, Node, Status};
use holdfast_net::core_handle::Origin;

use crate::users;

/// A request without a response yet, with the data that the journal may record.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    name: &'static str,
    /// Whether to record the request even if it is fast, because it is an action of an operator.
    is_operator_action: bool,
    at: Instant,
    /// `None`: a client whose address may not be stored.
    origin: Option<Origin>,
    credentials: Credentials,
    /// Empty until `identify` has found the user.
    user: String,
    /// Whether `identify` has found that the sender may act as an operator.
    is_root: bool,
}

impl PendingRequest {
    pub fn new(request: &Request, at: Instant, origin: Origin, credentials: Credentials) -> PendingRequest {
        let (name, is_operator_action) = name_of(request);
        // A member reads its own users and leases in this way: for a continuous backup, and while it follows etcd.
        let is_operator_action =
            is_operator_action && (origin, request) != (Origin::Member, &Request::Backup);
        PendingRequest {
            name,
            is_operator_action,
            at,
            origin: Some(origin),
            credentials,
            user: String::new(),
            is_root: false,
        }
    }

    /// Looks up the sender. For an operator's request this must happen before the request is executed too, because the
    /// request may invalidate the token.
    pub fn identify(&mut self, node: &Node) {
        if self.user.is_empty() {
            self.user = shortened(node.user_of(&self.credentials).to_owned());
        }
        self.is_root |= users::check_root(node, &self.credentials).is_ok();
    }

    pub(crate) fn hide_address(&mut self) {
        self.origin.take_if(|origin| *origin != Origin::Member);
    }

    /// The IP address of the sender, if it has one.
    pub fn address(&self) -> Option<std::net::IpAddr> {
        if let Some(Origin::Tcp(address)) = self.origin { Some(address.ip().to_canonical()) } else { None }
    }

    pub fn is_operator_action(&self) -> bool {
        self.is_operator_action
    }

    /// How long the request has taken.
    pub(super) fn age(&self, now: Instant) -> Duration {
        Duration::from_nanos(now.since_ns(self.at))
    }

    /// Only root can cause an action, so that other clients cannot displace the actions of operators.
    pub(super) fn kind(&self, error: Option<Status>) -> EventKind {
        match error {
            _ if !self.is_operator_action => EventKind::Slow,
            None => EventKind::Action,
            Some(error) if self.is_root && may_have_taken_effect(error) => EventKind::Action,
            Some(_) => EventKind::Refused,
        }
    }

    /// The event for a request that ends at `now`.
    pub(super) fn into_event(self, now: Instant, unix_ms: i64, error: Option<Status>) -> Event {
        let took_ms = i64::try_from(self.age(now).as_millis()).unwrap_or(i64::MAX);
        let (user, certificate) = match self.credentials {
            // The member's own requests use the permissions of root.
            _ if self.origin == Some(Origin::Member) => Default::default(),
            Credentials::Certificate(_) => (String::new(), self.user),
            _ => (self.user, String::new()),
        };
        Event {
            unix_ms,
            request: self.name.to_owned(),
            took_ms,
            error: error.map_or("", Status::text).to_owned(),
            user,
            certificate,
            address: match self.origin {
                Some(Origin::Member) => "this member".to_owned(),
                Some(Origin::Tcp(address)) => address.to_string(),
                Some(Origin::Unix) => "unix socket".to_owned(),
                None => String::new(),
            },
        }
    }
}

fn may_have_taken_effect(error: Status) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Canceled | Code::DeadlineExceeded)
        || error == Status::TimeoutLeaderTransfer
}

/// The request's name in the API, and whether it is an action of an operator.
fn name_of(request: &Request) -> (&'static str, bool) {
    match request {
        Request::Range(_) => ("Range", false),
        Request::Put(_) => ("Put", false),
        Request::DeleteRange(_) => ("DeleteRange", false),
        Request::Txn(_) => ("Txn", false),
        Request::Compact(_) => ("Compact", true),
        Request::LeaseGrant(_) => ("LeaseGrant", false),
        Request::LeaseRevoke { .. } => ("LeaseRevoke", false),
        Request::LeaseKeepAlive { .. } => ("LeaseKeepAlive", false),
        Request::LeaseTimeToLive { .. } => ("LeaseTimeToLive", false),
        Request::LeaseLeases => ("LeaseLeases", false),
        Request::MemberList { .. } => ("MemberList", false),
        Request::MemberAdd { .. } => ("MemberAdd", true),
        Request::MemberRemove { .. } => ("MemberRemove", true),
        Request::MemberUpdate { .. } => ("MemberUpdate", true),
        Request::MemberPromote { .. } => ("MemberPromote", true),
        Request::MoveLeader { .. } => ("MoveLeader", true),
        Request::HandOver => ("shutdown", true),
        Request::AlarmList { .. } => ("Alarm", false),
        Request::AlarmSet { .. } => ("Alarm", true),
        Request::Status => ("Status", false),
        Request::Hash => ("Hash", false),
        Request::HashKv { .. } => ("HashKV", false),
        Request::Defragment => ("Defragment", true),
        Request::Downgrade { .. } => ("Downgrade", true),
        Request::Backup => ("Snapshot", true),
        Request::BackupHistory(_) => ("Snapshot", false),
        Request::Changes(_) => ("Changes", false),
        Request::Auth(request) => match request {
            AuthRequest::Authenticate { .. } => ("Authenticate", false),
            AuthRequest::Status
            | AuthRequest::UserGet { .. }
            | AuthRequest::UserList
            | AuthRequest::RoleGet { .. }
            | AuthRequest::RoleList => ("Auth", false),
            AuthRequest::Enable => ("AuthEnable", true),
            AuthRequest::Disable => ("AuthDisable", true),
            AuthRequest::UserAdd { .. } => ("UserAdd", true),
            AuthRequest::UserDelete { .. } => ("UserDelete", true),
            AuthRequest::UserChangePassword { .. } => ("UserChangePassword", true),
            AuthRequest::UserGrantRole { .. } => ("UserGrantRole", true),
            AuthRequest::UserRevokeRole { .. } => ("UserRevokeRole", true),
            AuthRequest::RoleAdd { .. } => ("RoleAdd", true),
            AuthRequest::RoleDelete { .. } => ("RoleDelete", true),
            AuthRequest::RoleGrantPermission { .. } => ("RoleGrantPermission", true),
            AuthRequest::RoleRevokePermission { .. } => ("RoleRevokePermission", true),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_request_is_an_action_only_if_root_may_have_changed_something() {
        let kind = |request: &Request, is_root, error| {
            let pending = PendingRequest::new(request, Instant(0), Origin::Unix, Credentials::None);
            PendingRequest { is_root, ..pending }.kind(error)
        };
        let disable = Request::Auth(AuthRequest::Disable);
        assert_eq!(kind(&disable, true, None), EventKind::Action);
        for error in [Status::Timeout, Status::ContextCanceled] {
            assert_eq!(kind(&disable, true, Some(error)), EventKind::Action);
            assert_eq!(kind(&disable, false, Some(error)), EventKind::Refused);
            assert_eq!(kind(&Request::Status, true, Some(error)), EventKind::Slow);
        }
        assert_eq!(kind(&disable, true, Some(Status::Compacted)), EventKind::Refused);
    }
}

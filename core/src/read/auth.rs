//! Permission checks for reads, and queries about users and roles.

use super::{Query, ReadContext};
use crate::auth::{Principal, Right};
use crate::base::LeaseId;
use crate::changes::ChangesQuery;
use crate::permit;
use crate::request::{AuthResponse, Header, RangeRequest, Response, UserIdentity};
use crate::state::State;
use crate::status::Status;

/// A query about users and roles. It is executed on the state; etcd sends it through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthQuery {
    /// Allowed for everyone.
    Status,
    User {
        name: String,
    },
    Users,
    Role {
        role: String,
    },
    Roles,
}

impl Query {
    /// Whether the query needs the keys attached to leases, which are incomplete while an entry is partly applied.
    pub(super) fn reads_lease_keys(&self) -> bool {
        matches!(self, Query::KeepAlive(_) | Query::TimeToLive { keys: true, .. } | Query::Leases)
    }

    /// Whether the response is dropped if users or roles have changed while the query was executed (etcd: doSerialize).
    pub(super) fn is_checked_twice(&self) -> bool {
        matches!(self, Query::Range(_) | Query::Txn(_) | Query::TimeToLive { keys: true, .. })
    }
}

/// Checks permissions in the state on which the query is executed.
pub(crate) fn check(
    query: &Query,
    identity: Option<&UserIdentity>,
    ctx: &ReadContext<'_>,
) -> Result<(), Status> {
    let State { auth, leases, .. } = ctx.state;
    let principal = auth.principal(identity);
    match query {
        Query::ReadIndex | Query::Barrier | Query::Auth(_) => Ok(()),
        Query::Range(range) => permit::check_range(auth, principal, range),
        Query::Txn(txn) => permit::check_txn(auth, leases, principal, txn),
        Query::KeepAlive(id) => {
            auth.check_known(principal)?;
            permit::check_lease_keys(auth, leases, principal, *id, Right::Write)
        }
        Query::TimeToLive { id, keys } => {
            auth.check_known(principal)?;
            if *keys { permit::check_lease_keys(auth, leases, principal, *id, Right::Read) } else { Ok(()) }
        }
        Query::Leases => {
            auth.check_known(principal)?;
            let mut ids = leases.ids();
            ids.try_for_each(|id| permit::check_lease_keys(auth, leases, principal, id, Right::Read))
        }
        Query::Members | Query::Alarms(_) => auth.check_known(principal),
        Query::HashKv { .. } | Query::DataHash { .. } | Query::Hash | Query::Downgrade(_) => {
            auth.check_admin(principal.user)
        }
        Query::Backup | Query::BackupHistory(_) => auth.check_admin(principal.user),
        Query::Changes(query) => match &**query {
            ChangesQuery::Stamps { key, range_end, .. } => {
                let range = RangeRequest {
                    key: key.clone(),
                    range_end: range_end.clone(),
                    ..RangeRequest::default()
                };
                permit::check_range(auth, principal, &range)
            }
            // Each user may request the current revision, and so may learn earlier ones too.
            ChangesQuery::RevisionAt { .. } => auth.check_known(principal),
            ChangesQuery::Times(_) | ChangesQuery::Trail { .. } => auth.check_admin(principal.user),
        },
    }
}

/// Whether this user may renew the lease.
pub(crate) fn may_renew(id: LeaseId, identity: Option<&UserIdentity>, ctx: &ReadContext<'_>) -> bool {
    check(&Query::KeepAlive(id), identity, ctx).is_ok()
}

/// Executes a query about users and roles.
pub(super) fn respond(
    query: &AuthQuery,
    principal: Principal<'_>,
    state: &State,
    header: Header,
) -> Result<Response, Status> {
    let auth = &state.auth;
    let answer = match query {
        AuthQuery::Status => {
            AuthResponse::Status { is_enabled: auth.is_enabled(), auth_revision: auth.revision() }
        }
        AuthQuery::User { name } => AuthResponse::User { roles: auth.user(principal, name)? },
        AuthQuery::Users => AuthResponse::Users(auth.users(principal)?),
        AuthQuery::Role { role } => AuthResponse::Role { permissions: auth.role(principal, role)? },
        AuthQuery::Roles => AuthResponse::Roles(auth.roles(principal)?),
    };
    Ok(Response::Auth { header, answer })
}

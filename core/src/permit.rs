//! Permission checks of whole requests: every key that is read, written or attached to a lease.
//!
//! Writes are checked when their entry is applied, with the same result on every member; reads, when they are executed.
//! These checks are in a module of their own, since they need both users and leases.
//!
//! Source: etcd 3.7.4 `server/etcdserver/apply/auth.go`.

use crate::auth::{Auth, Principal, Right};
use crate::base::{KeyRange, LeaseId};
use crate::command::Action;
use crate::keyset::SpanEnd;
use crate::lease::Leases;
use crate::request::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::status::Status;

/// Checks a command in the log. Commands that members propose by themselves have no user, and are allowed. For
/// compactions, alarms and membership changes, etcd only checks the user when proposing. Here the user in the header is
/// checked again, because the proposing member may have had old data.
pub fn check_action(
    auth: &Auth,
    leases: &Leases,
    principal: Principal<'_>,
    action: &Action,
) -> Result<(), Status> {
    match action {
        Action::Put(put) => check_put(auth, leases, principal, put),
        Action::DeleteRange(delete) => check_delete(auth, principal, delete),
        Action::Txn(txn) => check_txn(auth, leases, principal, txn),
        Action::LeaseGrant { .. } => auth.check_known(principal),
        Action::LeaseRevoke { id } => {
            auth.check_known(principal)?;
            check_lease_keys(auth, leases, principal, *id, Right::Write)
        }
        Action::Compact { .. } | Action::Alarm { .. } | Action::DowngradeSet { .. } => {
            check_named_admin(auth, principal.user)
        }
        Action::Auth(_) => auth.check_admin(principal.user),
        Action::Authenticate { user, .. } => auth.check_login(user, principal.auth_revision),
        Action::LeaseExpire { .. } | Action::LeaseCheckpoint { .. } => Ok(()),
        Action::Publish { .. } | Action::StateVersionSet { .. } | Action::ClusterVersionSet { .. } => Ok(()),
    }
}

/// Checks that a named user is an administrator. Without a name, the proposing member required no user.
pub fn check_named_admin(auth: &Auth, user: &str) -> Result<(), Status> {
    if user.is_empty() { Ok(()) } else { auth.check_admin(user) }
}

pub fn check_range(auth: &Auth, principal: Principal<'_>, range: &RangeRequest) -> Result<(), Status> {
    auth.check(principal, &KeyRange::new(range.key.clone(), range.range_end.clone()), Right::Read)
}

/// Checks a put: the key, its previous value if requested, and all keys of the lease, since a user that attaches a key
/// to a lease can also delete the others by revoking it.
fn check_put(auth: &Auth, leases: &Leases, principal: Principal<'_>, put: &PutRequest) -> Result<(), Status> {
    let key = KeyRange::single(put.key.clone());
    auth.check(principal, &key, Right::Write)?;
    check_lease_keys(auth, leases, principal, put.lease, Right::Write)?;
    if put.prev_kv { auth.check(principal, &key, Right::Read) } else { Ok(()) }
}

fn check_delete(auth: &Auth, principal: Principal<'_>, delete: &DeleteRangeRequest) -> Result<(), Status> {
    let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
    auth.check(principal, &range, Right::Write)?;
    if delete.prev_kv { auth.check(principal, &range, Right::Read) } else { Ok(()) }
}

/// Checks both branches, whichever will be executed, and all nested txns.
/// Recursion: decoding has limited the depth to `TXN_DEPTH_MAX`.
pub fn check_txn(
    auth: &Auth,
    leases: &Leases,
    principal: Principal<'_>,
    txn: &TxnRequest,
) -> Result<(), Status> {
    for compare in &txn.compare {
        let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
        auth.check(principal, &range, Right::Read)?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            RequestOp::Unset => {}
            RequestOp::Range(range) => check_range(auth, principal, range)?,
            RequestOp::Put(put) => check_put(auth, leases, principal, put)?,
            RequestOp::DeleteRange(delete) => check_delete(auth, principal, delete)?,
            RequestOp::Txn(nested) => check_txn(auth, leases, principal, nested)?,
        }
    }
    Ok(())
}

/// Checks that the user has a right to every key of a lease. A lease without keys needs no right.
/// Cost: one look-up for each granted interval that contains keys of the lease, not for each key.
pub fn check_lease_keys(
    auth: &Auth,
    leases: &Leases,
    principal: Principal<'_>,
    id: LeaseId,
    right: Right,
) -> Result<(), Status> {
    if !auth.is_enabled() {
        return Ok(());
    }
    let Some(mut key) = leases.first_key(id) else { return Ok(()) };
    let Some(rights) = auth.rights(principal)? else { return Ok(()) };
    loop {
        match rights.end_at(key, right) {
            None => return Err(Status::PermissionDenied),
            Some(SpanEnd::Unbounded) => return Ok(()),
            Some(SpanEnd::At(end)) => match leases.key_from(id, end) {
                Some(next) => key = next,
                None => return Ok(()),
            },
        }
    }
}

#[cfg(test)]
mod tests;

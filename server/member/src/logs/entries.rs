//! Logs the applied entries that change users, roles or members, and those that were refused. Every member does so.
//!
//! Source: etcd 3.7.4 server/auth/store.go, server/etcdserver/api/membership/cluster.go,
//! server/etcdserver/txn/util.go (WarnOfFailedRequest).

use holdfast_core::Status;
use holdfast_core::internal::auth::{AuthChange, PermissionKind};
use holdfast_core::internal::command::Action;
use holdfast_core::internal::entry_report::{EntryReport, Subject};
use holdfast_core::internal::members::{ConfChangeKind, Member};
use holdfast_net::core_handle::ServerInfo;
use tracing::{error, info, warn};

use super::limit::CHANGES;
use super::{List, short};

/// Limit for the roles or URLs in a field.
const ITEMS_MAX: usize = 32;

/// Logs an applied entry, unless it is an ordinary write that has succeeded.
pub fn write(report: &EntryReport, identity: &ServerInfo) {
    match (&report.subject, report.refusal) {
        (Subject::Members { change, before }, refusal) => {
            match refusal {
                None => write_members(change, before.as_ref(), identity),
                Some(status) => error!(error = cause(status), "Validation on configuration change failed"),
            }
            if report.header.id.member == identity.member_id {
                write_own_change(change, identity);
            }
        }
        (Subject::Auth { change, roles }, None) => write_auth(change, roles, report.was_auth_enabled),
        (_, Some(status)) if is_failure(report, status) => write_failure(report, status),
        _ => {}
    }
}

/// Whether etcd has begun to apply an entry. It checks before that the user may change users and roles.
pub fn is_dispatched(report: &EntryReport) -> bool {
    let is_anonymous = report.was_auth_enabled && report.header.user.is_empty();
    match report.subject {
        Subject::Auth { .. } => !is_anonymous && report.refusal != Some(Status::PermissionDenied),
        Subject::Command(_) => true,
        _ => false,
    }
}

/// Whether a refusal is worth a warning. Several clients often request the same compaction, a lease can be revoked
/// while it expires, and a member repeats a login by itself.
fn is_failure(report: &EntryReport, status: Status) -> bool {
    let is_own =
        matches!(report.subject, Subject::Command(Action::LeaseExpire { .. } | Action::Authenticate { .. }));
    is_dispatched(report) && !is_own && status != Status::Compacted
}

fn write_failure(report: &EntryReport, status: Status) {
    let content = match &report.subject {
        Subject::Command(Action::Put(put)) => {
            format!("key:{:?} value_size:{}", short(&put.key), put.value.len())
        }
        Subject::Command(Action::DeleteRange(delete)) => {
            format!("key:{:?} range_end:{:?}", short(&delete.key), short(&delete.range_end))
        }
        Subject::Command(Action::Compact { revision }) => format!("revision:{revision}"),
        Subject::Command(Action::LeaseGrant { id, .. } | Action::LeaseRevoke { id }) => {
            format!("id:{:016x}", id.0)
        }
        Subject::Auth { change, .. } => {
            if status == Status::InvalidAuthMgmt {
                write_protected(change);
            }
            names_of(change)
        }
        _ => String::new(),
    };
    let request = format!("username:{:?} {}:<{content}>", short(&report.header.user), name(&report.subject));
    warn!(request, error = cause(status), "failed to apply request");
}

/// etcd's name of a command, in its metrics too.
/// Source: etcd 3.7.4 server/etcdserver/apply/uber_applier.go (dispatch).
pub fn name(subject: &Subject) -> &'static str {
    match subject {
        Subject::Command(action) => match action {
            Action::Put(_) => "Put",
            Action::DeleteRange(_) => "DeleteRange",
            Action::Txn(_) => "Txn",
            Action::Compact { .. } => "Compaction",
            Action::LeaseGrant { .. } => "LeaseGrant",
            Action::LeaseRevoke { .. } | Action::LeaseExpire { .. } => "LeaseRevoke",
            Action::LeaseCheckpoint { .. } => "LeaseCheckpoint",
            Action::Alarm { .. } => "Alarm",
            Action::Publish { .. } => "ClusterMemberAttrSet",
            Action::StateVersionSet { .. } | Action::ClusterVersionSet { .. } => "ClusterVersionSet",
            Action::DowngradeSet { .. } => "DowngradeInfoSet",
            Action::Authenticate { .. } => "Authenticate",
            Action::Auth(_) => "unknown",
        },
        Subject::Auth { change, .. } => match change {
            AuthChange::Enable => "AuthEnable",
            AuthChange::Disable => "AuthDisable",
            AuthChange::UserAdd { .. } => "AuthUserAdd",
            AuthChange::UserDelete { .. } => "AuthUserDelete",
            AuthChange::UserChangePassword { .. } => "AuthUserChangePassword",
            AuthChange::UserGrantRole { .. } => "AuthUserGrantRole",
            AuthChange::UserRevokeRole { .. } => "AuthUserRevokeRole",
            AuthChange::RoleAdd { .. } => "AuthRoleAdd",
            AuthChange::RoleDelete { .. } => "AuthRoleDelete",
            AuthChange::RoleGrantPermission { .. } => "AuthRoleGrantPermission",
            AuthChange::RoleRevokePermission { .. } => "AuthRoleRevokePermission",
        },
        _ => "unknown",
    }
}

/// The user and the role that a change concerns.
fn names_of(change: &AuthChange) -> String {
    match change {
        AuthChange::Enable | AuthChange::Disable => String::new(),
        AuthChange::UserAdd { name, .. }
        | AuthChange::UserDelete { name }
        | AuthChange::UserChangePassword { name, .. } => format!("name:{:?}", short(name)),
        AuthChange::UserGrantRole { name, role } | AuthChange::UserRevokeRole { name, role } => {
            format!("name:{:?} role:{:?}", short(name), short(role))
        }
        AuthChange::RoleAdd { role }
        | AuthChange::RoleDelete { role }
        | AuthChange::RoleGrantPermission { role, .. }
        | AuthChange::RoleRevokePermission { role, .. } => format!("role:{:?}", short(role)),
    }
}

/// Logs an attempt to leave the cluster without an administrator.
fn write_protected(change: &AuthChange) {
    match change {
        AuthChange::UserDelete { name } => error!("user-name" = name, "cannot delete 'root' user"),
        AuthChange::RoleDelete { role } => error!("role-name" = role, "cannot delete 'root' role"),
        AuthChange::UserRevokeRole { name, role } => {
            error!("user-name" = name, "role-name" = role, "'root' user cannot revoke 'root' role");
        }
        _ => {}
    }
}

/// `roles`: those of the changed user before the change.
fn write_auth(change: &AuthChange, roles: &[String], was_enabled: bool) {
    let before = items(roles);
    match change {
        AuthChange::Enable if was_enabled => {
            info!("authentication is already enabled; ignored auth enable request");
        }
        AuthChange::Enable => info!(target: CHANGES, "enabled authentication"),
        AuthChange::Disable if was_enabled => info!(target: CHANGES, "disabled authentication"),
        AuthChange::Disable => {}
        AuthChange::UserAdd { name, .. } => {
            info!(target: CHANGES, { "user-name" = short(name) }, "added a user")
        }
        AuthChange::UserDelete { name } => {
            info!(target: CHANGES, { "user-name" = short(name), "user-roles" = ?List(&before) }, "deleted a user");
        }
        AuthChange::UserChangePassword { name, .. } => info!(
            target: CHANGES,
            { "user-name" = short(name), "user-roles" = ?List(&before) },
            "changed a password of a user"
        ),
        AuthChange::UserGrantRole { name, role } => write_granted_role(name, role, roles),
        AuthChange::UserRevokeRole { name, role } => info!(
            target: CHANGES,
            {
                "user-name" = short(name),
                "old-user-roles" = ?List(&before),
                "new-user-roles" = ?List(&items(roles.iter().filter(|other| *other != role))),
                "revoked-role-name" = short(role),
            },
            "revoked a role from a user"
        ),
        AuthChange::RoleAdd { role } => {
            info!(target: CHANGES, { "role-name" = short(role) }, "created a role")
        }
        AuthChange::RoleDelete { role } => {
            info!(target: CHANGES, { "role-name" = short(role) }, "deleted a role")
        }
        AuthChange::RoleGrantPermission { permission: None, .. } => {}
        // etcd calls the role a user here.
        AuthChange::RoleGrantPermission { role, permission: Some(permission) } => info!(
            target: CHANGES,
            {
                "user-name" = short(role),
                "permission-name" = permission_name(permission.kind),
                key = short(&permission.key),
                "range-end" = short(&permission.range_end),
            },
            "granted/updated a permission to a user"
        ),
        AuthChange::RoleRevokePermission { role, key, range_end } => info!(
            target: CHANGES,
            { "role-name" = short(role), key = short(key), "range-end" = short(range_end) },
            "revoked a permission on range"
        ),
    }
}

fn write_granted_role(name: &str, role: &String, before: &[String]) {
    match before.binary_search(role) {
        Ok(_) => warn!(
            "user-name" = short(name),
            "user-roles" = ?List(&items(before)),
            "duplicate-role-name" = short(role),
            "ignored grant role request to a user"
        ),
        Err(at) => info!(
            target: CHANGES,
            {
                "user-name" = short(name),
                "user-roles" = ?List(&items(before[..at].iter().chain([role]).chain(&before[at..]))),
                "added-role-name" = short(role),
            },
            "granted a role to a user"
        ),
    }
}

fn permission_name(kind: PermissionKind) -> &'static str {
    match kind {
        PermissionKind::Read => "READ",
        PermissionKind::Write => "WRITE",
        PermissionKind::ReadWrite => "READWRITE",
        PermissionKind::Unknown(_) => "",
    }
}

fn write_members(change: &ConfChangeKind, before: Option<&Member>, identity: &ServerInfo) {
    let cluster = format!("{:x}", identity.cluster_id);
    let local = format!("{:x}", identity.member_id);
    let id = format!("{:x}", change.member_id());
    let was_learner = before.is_some_and(|member| member.is_learner);
    match change {
        ConfChangeKind::Add { member, .. } => info!(
            "cluster-id" = cluster,
            "local-member-id" = local,
            "added-peer-id" = id,
            "added-peer-peer-urls" = ?List(&items(&member.peer_urls)),
            "added-peer-is-learner" = member.is_learner,
            "added member"
        ),
        ConfChangeKind::Remove(_) => info!(
            "cluster-id" = cluster,
            "local-member-id" = local,
            "removed-remote-peer-id" = id,
            "removed-remote-peer-urls" = ?List(&items(before.iter().flat_map(|member| &member.peer_urls))),
            "removed-remote-peer-is-learner" = was_learner,
            "removed member"
        ),
        ConfChangeKind::UpdatePeerUrls { peer_urls, .. } => info!(
            "cluster-id" = cluster,
            "local-member-id" = local,
            "updated-remote-peer-id" = id,
            "updated-remote-peer-urls" = ?List(&items(peer_urls)),
            "updated-remote-peer-is-learner" = was_learner,
            "updated member"
        ),
        ConfChangeKind::Promote(_) => {
            info!(
                "cluster-id" = cluster,
                "local-member-id" = local,
                "promoted-member-id" = id,
                "promote member"
            );
        }
    }
}

/// Logs a membership change that this member has proposed, whether or not it had an effect.
fn write_own_change(change: &ConfChangeKind, identity: &ServerInfo) {
    let kind = match change {
        ConfChangeKind::Add { member, .. } if member.is_learner => "ConfChangeAddLearnerNode",
        ConfChangeKind::Add { .. } | ConfChangeKind::Promote(_) => "ConfChangeAddNode",
        ConfChangeKind::Remove(_) => "ConfChangeRemoveNode",
        ConfChangeKind::UpdatePeerUrls { .. } => "ConfChangeUpdateNode",
    };
    info!(
        "local-member-id" = format!("{:x}", identity.member_id),
        "raft-conf-change" = kind,
        "raft-conf-change-node-id" = format!("{:x}", change.member_id()),
        "applied a configuration change through raft"
    );
}

fn items<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    texts.into_iter().take(ITEMS_MAX).map(short).collect()
}

/// The text of an error in etcd's log and metrics, which often differs from the text for clients.
pub fn cause(status: Status) -> &'static str {
    match status {
        Status::AuthFailed => "auth: authentication failed, invalid user ID or password",
        Status::AuthOldRevision => "auth: revision in header is old",
        Status::InvalidAuthMgmt => "auth: invalid auth management",
        Status::PermissionDenied => "auth: permission denied",
        Status::PermissionNotGiven => "auth: permission not given",
        Status::PermissionNotGranted => "auth: permission is not granted to the role",
        Status::RoleAlreadyExist => "auth: role already exists",
        Status::RoleEmpty => "auth: role name is empty",
        Status::RoleNotFound => "auth: role not found",
        Status::RoleNotGranted => "auth: role is not granted to the user",
        Status::RootRoleNotExist => "auth: root user does not have root role",
        Status::RootUserNotExist => "auth: root user does not exist",
        Status::UserAlreadyExist => "auth: user already exists",
        Status::UserEmpty => "auth: user name is empty",
        Status::UserNotFound => "auth: user not found",
        Status::FutureRev => "mvcc: required revision is a future revision",
        Status::LeaseExist => "lease already exists",
        Status::LeaseNotFound => "lease not found",
        Status::MemberExist => "membership: ID exists",
        Status::MemberNotFound => "membership: ID not found",
        Status::MemberNotLearner => "membership: can only promote a learner member",
        Status::NoSpace => "etcdserver: no space",
        Status::PeerUrlExist => "membership: peerURL exists",
        Status::TooManyLearners => "membership: too many learner members in cluster",
        status => status.text(),
    }
}

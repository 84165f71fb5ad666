//! Translates a command into an entry for etcd's log. `entry` translates it back when the leader sends it.
//!
//! Source: etcd 3.7.4 server/etcdserver/v3_server.go (processInternalRaftRequestOnce, UserAdd, Authenticate).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_api::proto::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::proto::{authpb, etcdserverpb as pb};
use holdfast_api::{convert, request_message};
use holdfast_core::internal::command::{Action, AuthChange, Command, CommandHeader};
use prost::Message;

use super::messages::{
    Attributes, Body, InternalRequest, Login, Proposer, Publication, RequestHeader, Unread,
};

/// `etcd_id` must differ from the ids of the requests that etcd's members wait for.
/// `None`: only a leader of Holdfast can log this command.
pub fn translate(command: Command, etcd_id: u64) -> Option<Bytes> {
    let CommandHeader { id, user, auth_revision } = command.header;
    let proposer = Proposer { member: id.member.0, epoch: id.epoch, counter: id.counter };
    let header = RequestHeader { id: etcd_id, user, auth_revision, proposer: Some(proposer) };
    Some(InternalRequest { header: Some(header), body: Some(body(command.action)?) }.encode_to_vec().into())
}

fn body(action: Action) -> Option<Body> {
    Some(match action {
        Action::Put(put) => Body::Put(request_message::put(put)),
        Action::DeleteRange(delete) => Body::DeleteRange(request_message::delete(delete)),
        Action::Txn(txn) => Body::Txn(request_message::txn(txn)),
        Action::Compact { revision } => Body::Compaction(pb::CompactionRequest { revision, physical: false }),
        Action::LeaseGrant { id, ttl } => Body::LeaseGrant(pb::LeaseGrantRequest { id: id.0, ttl }),
        Action::LeaseRevoke { id } => Body::LeaseRevoke(pb::LeaseRevokeRequest { id: id.0 }),
        Action::Alarm { activate, member, alarm } => {
            let action = if activate { AlarmAction::Activate } else { AlarmAction::Deactivate };
            Body::Alarm(pb::AlarmRequest {
                action: action.into(),
                member_id: member.0,
                alarm: alarm.number().into(),
            })
        }
        Action::Publish { member, name, client_urls } => Body::Publish(Publication {
            member_id: member.0,
            attributes: Some(Attributes { name, client_urls }),
        }),
        Action::Auth(change) => auth_body(change),
        Action::Authenticate { user, token_prefix } => {
            Body::Authenticate(Login { user, token_prefix: token_prefix.0 })
        }
        Action::LeaseExpire { .. }
        | Action::LeaseCheckpoint { .. }
        | Action::StateVersionSet { .. }
        | Action::ClusterVersionSet { .. }
        | Action::DowngradeSet { .. } => return None,
    })
}

fn auth_body(change: AuthChange) -> Body {
    match change {
        AuthChange::Enable => Body::AuthEnable(Unread {}),
        AuthChange::Disable => Body::AuthDisable(Unread {}),
        AuthChange::UserAdd { name, password_hash, no_password } => Body::UserAdd(pb::AuthUserAddRequest {
            name,
            password: String::new(),
            options: Some(authpb::UserAddOptions { no_password }),
            hashed_password: STANDARD.encode(password_hash.0),
        }),
        AuthChange::UserChangePassword { name, password_hash } => {
            let hashed_password = STANDARD.encode(password_hash.0);
            Body::UserChangePassword(pb::AuthUserChangePasswordRequest {
                name,
                password: String::new(),
                hashed_password,
            })
        }
        AuthChange::UserDelete { name } => Body::UserDelete(pb::AuthUserDeleteRequest { name }),
        AuthChange::UserGrantRole { name, role } => {
            Body::UserGrantRole(pb::AuthUserGrantRoleRequest { user: name, role })
        }
        AuthChange::UserRevokeRole { name, role } => {
            Body::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role })
        }
        AuthChange::RoleAdd { role } => Body::RoleAdd(pb::AuthRoleAddRequest { name: role }),
        AuthChange::RoleDelete { role } => Body::RoleDelete(pb::AuthRoleDeleteRequest { role }),
        AuthChange::RoleGrantPermission { role, permission } => {
            let perm = permission.map(convert::permission_message);
            Body::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: role, perm })
        }
        AuthChange::RoleRevokePermission { role, key, range_end } => {
            Body::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest { role, key, range_end })
        }
    }
}

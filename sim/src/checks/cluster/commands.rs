//! Translates log entries into commands of the model.

use holdfast_core::internal::command::{Action, AuthChange};
use holdfast_core::internal::conf::ConfChangeKind;
use holdfast_core::request::{Alarm, AuthRequest, CompactRequest, LeaseGrantRequest, Member, Request};

use crate::oracle::members::Change;
use crate::oracle::model::ModelCommand;
use crate::world::machines::passwords::password_of;

/// Translates a command.
pub fn model_command(action: Action) -> ModelCommand {
    ModelCommand::Request(match action {
        Action::Put(put) => Request::Put(put),
        Action::DeleteRange(delete) => Request::DeleteRange(delete),
        Action::Txn(txn) => Request::Txn(txn),
        Action::Compact { revision } => Request::Compact(CompactRequest { revision, physical: false }),
        Action::LeaseGrant { id, ttl } => Request::LeaseGrant(LeaseGrantRequest { id, ttl }),
        Action::LeaseRevoke { id } => Request::LeaseRevoke { id },
        Action::LeaseCheckpoint { term, items } => return ModelCommand::Checkpoint { term: term.0, items },
        Action::LeaseExpire { id, granted, term } => {
            return ModelCommand::Expire { id, granted: granted.0, term: term.0 };
        }
        Action::Alarm { activate: true, alarm: Alarm::NoSpace, member } => {
            return ModelCommand::NoSpace(member);
        }
        // Clients only disarm alarms.
        Action::Alarm { activate, member, alarm } => Request::AlarmSet { activate, member, alarm },
        Action::Publish { member, name, client_urls } => {
            return ModelCommand::Publish { member, name, client_urls };
        }
        Action::StateVersionSet { .. } | Action::ClusterVersionSet { .. } | Action::DowngradeSet { .. } => {
            return ModelCommand::Nothing;
        }
        Action::Auth(change) => Request::Auth(request_for(change)),
        Action::Authenticate { user, token_prefix } => return ModelCommand::Login { user, token_prefix },
    })
}

/// Translates a membership change.
pub fn change(kind: ConfChangeKind) -> Change {
    match kind {
        ConfChangeKind::Add { member, learners_max } => {
            let Member { id, peer_urls, is_learner, .. } = member;
            Change::Add { id, peer_urls, is_learner, learners_max }
        }
        ConfChangeKind::Remove(id) => Change::Remove(id),
        ConfChangeKind::UpdatePeerUrls { id, peer_urls } => Change::Update { id, peer_urls },
        ConfChangeKind::Promote(id) => Change::Promote(id),
    }
}

/// The client request that led to this change.
fn request_for(change: AuthChange) -> AuthRequest {
    match change {
        AuthChange::Enable => AuthRequest::Enable,
        AuthChange::Disable => AuthRequest::Disable,
        AuthChange::UserAdd { name, password_hash, no_password } => {
            AuthRequest::UserAdd { name, password: password_of(&password_hash), no_password }
        }
        AuthChange::UserDelete { name } => AuthRequest::UserDelete { name },
        AuthChange::UserChangePassword { name, password_hash } => {
            AuthRequest::UserChangePassword { name, password: password_of(&password_hash) }
        }
        AuthChange::UserGrantRole { name, role } => AuthRequest::UserGrantRole { name, role },
        AuthChange::UserRevokeRole { name, role } => AuthRequest::UserRevokeRole { name, role },
        AuthChange::RoleAdd { role } => AuthRequest::RoleAdd { role },
        AuthChange::RoleDelete { role } => AuthRequest::RoleDelete { role },
        AuthChange::RoleGrantPermission { role, permission } => {
            AuthRequest::RoleGrantPermission { role, permission }
        }
        AuthChange::RoleRevokePermission { role, key, range_end } => {
            AuthRequest::RoleRevokePermission { role, key, range_end }
        }
    }
}

//! Checks of authentication and authorization, in addition to the results that the model predicts for each entry.
//!
//! The model authorizes an entry at its log position, for the user in its header (`Model::apply_by`). This module
//! compares that user with the credentials that the client sent. It also checks refusals that are not in the log: of
//! reads, of logins, and of writes before they are proposed.

use std::ops::RangeInclusive;

use holdfast_core::Status;
use holdfast_core::request::{AuthRequest, AuthResponse, Credentials, Request, Response};

use super::matching::LogPositions;
use super::{AppliedLog, Checked};
use crate::checks::Violation;
use crate::history::{History, LogEntry, Op};
use crate::oracle::auth::EntryUser;
use crate::oracle::model::{Model, ModelCommand, is_read_only};

/// The user of these credentials at a log position; the empty user while auth is off. Errors: a token that is not
/// valid.
fn user_of(model: &Model, position: usize, credentials: &Credentials) -> Result<EntryUser, Status> {
    let revision = model.accounts_at(position).revision;
    if !model.accounts_at(position).is_enabled {
        return Ok(EntryUser::default());
    }
    Ok(match credentials {
        Credentials::None => EntryUser::default(),
        Credentials::Certificate(user) => EntryUser { user: user.clone(), auth_revision: revision },
        Credentials::Signed { user, auth_revision } => {
            EntryUser { user: user.clone(), auth_revision: *auth_revision }
        }
        Credentials::Token(token) => {
            let period = model.token(token).ok_or(Status::InvalidAuthToken)?;
            EntryUser { user: period.user.clone(), auth_revision: revision }
        }
    })
}

/// The refusal for missing permission at a log position. `None`: the request is permitted.
pub fn refusal_at(
    model: &Model,
    position: usize,
    credentials: &Credentials,
    request: &Request,
) -> Option<Status> {
    let view = model.at(position);
    match user_of(model, position, credentials) {
        Ok(by) => view.refusal(&by, request).or_else(|| view.accounts().early_refusal(&by, request)),
        Err(status) => Some(status),
    }
}

/// Whether credentials can have been valid at position `own_floor` or later. Only a token can have become invalid
/// before.
pub fn may_be_known(model: &Model, credentials: &Credentials, own_floor: usize) -> bool {
    match credentials {
        Credentials::Token(token) => model.token(token).is_some_and(|period| own_floor < period.until),
        _ => true,
    }
}

/// A log position in `span` at which a refusal for missing permission is correct. `own_floor`: what the responding run
/// of the member had applied when the request arrived. It authenticated the client at that position or later.
pub fn position_of_refusal(
    model: &Model,
    op: &Op,
    status: Status,
    span: RangeInclusive<usize>,
    own_floor: usize,
) -> Option<usize> {
    let (low, high) = (*span.start(), *span.end());
    if low > high {
        return None;
    }
    let known = own_floor.min(low)..=high;
    let exact = span.clone().find(|position| {
        refusal_at(model, *position, &op.credentials, &op.request) == Some(status)
            || matches_refused_query(model, *position, op, status)
    });
    let is_enabled_at = |position: &usize| model.accounts_at(*position).is_enabled;
    exact.or_else(|| {
        let is_allowed = match status {
            // The token may have expired, or be of an earlier run of the member.
            Status::InvalidAuthToken => {
                matches!(op.credentials, Credentials::Token(_))
                    && known.clone().any(|position| is_enabled_at(&position))
            }
            // Auth was off when the member read the credentials, and on when it checked the permission.
            Status::UserEmpty => {
                known.clone().any(|position| !is_enabled_at(&position))
                    && known.clone().any(|position| is_enabled_at(&position))
            }
            // Users or roles changed while the member was preparing the response.
            Status::AuthOldRevision if may_take_several_turns(&op.request) => {
                let revision = |position| model.accounts_at(position).revision;
                revision(own_floor.min(low)) != revision(high)
            }
            _ => false,
        };
        is_allowed.then_some(low)
    })
}

/// Whether the response may take many turns. Such a request is refused if users or roles change meanwhile.
fn may_take_several_turns(request: &Request) -> bool {
    match request {
        Request::Range(_) | Request::LeaseTimeToLive { keys: true, .. } => true,
        Request::Txn(txn) => is_read_only(txn),
        _ => false,
    }
}

/// Refusals that only reads of users and roles, and logins, can get.
fn matches_refused_query(model: &Model, position: usize, op: &Op, status: Status) -> bool {
    let Request::Auth(request) = &op.request else { return false };
    let accounts = model.accounts_at(position);
    match request {
        AuthRequest::Authenticate { name, password } => {
            accounts.login_refusal(name, password) == Some(status)
                || accounts.token_refusal(name, u64::MAX) == Some(status)
        }
        request if is_query(request) => user_of(model, position, &op.credentials)
            .and_then(|by| accounts.response(&by, request))
            .is_err_and(|actual| actual == status),
        _ => false,
    }
}

/// Whether the request only reads users and roles, so that it needs no log entry.
pub fn is_query(request: &AuthRequest) -> bool {
    matches!(
        request,
        AuthRequest::Status
            | AuthRequest::UserGet { .. }
            | AuthRequest::UserList
            | AuthRequest::RoleGet { .. }
            | AuthRequest::RoleList
    )
}

/// Whether the response to a read of users and roles is correct at a log position.
pub fn query_response_fits(model: &Model, position: usize, op: &Op, response: &Response) -> bool {
    let (Request::Auth(request), Response::Auth { header, answer: response }) = (&op.request, response)
    else {
        return false;
    };
    let view = model.at(position);
    let by = user_of(model, position, &op.credentials).unwrap_or_default();
    *header == view.header() && view.accounts().response(&by, request).as_ref() == Ok(response)
}

/// Whether a status refuses a request for missing permission, or for missing or invalid credentials.
pub fn is_refusal(status: Status) -> bool {
    matches!(
        status,
        Status::UserEmpty
            | Status::UserNotFound
            | Status::RoleNotFound
            | Status::PermissionDenied
            | Status::AuthOldRevision
            | Status::InvalidAuthToken
            | Status::AuthNotEnabled
            | Status::AuthFailed
            | Status::NoPasswordUser
    )
}

/// Whether a member may have refused a write before proposing it: for its token, or for missing permission where etcd's
/// services check that first. A refused login counts too.
pub fn is_refused_early(op: &Op) -> bool {
    let Some(Err(status)) = op.response.as_ref().map(|response| &response.result) else { return false };
    match &op.request {
        Request::Auth(AuthRequest::Authenticate { .. }) => is_refusal(*status),
        Request::Compact(_)
        | Request::AlarmSet { .. }
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke { .. } => is_refusal(*status),
        _ => *status == Status::InvalidAuthToken,
    }
}

/// Whether an entry follows the arrival of a request, and can be from its client. An entry without a user can be from
/// any client.
pub fn may_be_from(model: &Model, op: &Op, entry: &LogEntry) -> bool {
    if op.arrived.is_none_or(|arrived| arrived.seq > entry.seen.seq) {
        return false;
    }
    if entry.by.user.is_empty() {
        return true;
    }

    match &op.credentials {
        Credentials::None => false,
        Credentials::Certificate(user) => *user == entry.by.user,
        Credentials::Signed { user, auth_revision } => {
            (user, auth_revision) == (&entry.by.user, &entry.by.auth_revision)
        }
        Credentials::Token(token) => model.token(token).is_some_and(|period| period.user == entry.by.user),
    }
}

/// Checks that entries name the right user, with an auth revision that the proposer can have had; that the passwords of
/// logins were correct at the positions of their entries; and that invalid tokens are refused.
pub fn check(
    history: &History,
    applied_log: &AppliedLog,
    positions: &LogPositions,
    own_floors: &[usize],
    checked: &mut Checked,
) -> Result<(), Violation> {
    let model = &applied_log.model;
    for ((op, position), own_floor) in history.ops.iter().zip(positions).zip(own_floors) {
        let Some(position) = position else { continue };
        let entry = &history.log[position - 1];
        let own_floor = &floor_of_proposer(op, *own_floor);
        // The proposer's position is unknown, but it is within this span.
        let span = (*own_floor).min(position - 1)..=position - 1;
        let accounts = |position: usize| model.accounts_at(position);
        let is_right = match &entry.command {
            ModelCommand::Login { .. } => login_fits(model, *position, op),
            _ if entry.by.user.is_empty() => {
                op.credentials == Credentials::None
                    || span.clone().any(|position| !accounts(position).is_enabled)
            }
            _ => {
                let is_signed = matches!(op.credentials, Credentials::Signed { .. });
                // Even while auth is off, a member logs the user of a signed token, and of a certificate if it exists.
                let is_certified = matches!(op.credentials, Credentials::Certificate(_))
                    && span.clone().any(|position| accounts(position).has_user(&entry.by.user));
                let names_user = is_signed || is_certified;
                may_be_known(model, &op.credentials, *own_floor)
                    && (names_user || span.clone().any(|position| accounts(position).is_enabled))
                    && (is_signed || is_known_since(model, span.clone(), entry))
            }
        };
        checked.authorizations += u64::from(accounts(position - 1).is_enabled);
        if !is_right {
            let what = format!(
                "entry {position} names the user {:?}, but the client of {:?} sent {:?}, with entries {span:?} applied",
                entry.by, op.request, op.credentials
            );
            return Err(Violation { check: "identity", rule: "entry-names-its-user", what, at: op.call });
        }
    }
    Ok(())
}

/// What the proposer of a request had applied at least. The leader proposes a promotion, and may have applied less than
/// the member that has received it.
fn floor_of_proposer(op: &Op, own_floor: usize) -> usize {
    if matches!(op.request, Request::MemberPromote { .. }) { 0 } else { own_floor }
}

/// Whether the proposer can have been at a position with the entry's auth revision.
fn is_known_since(model: &Model, mut span: RangeInclusive<usize>, entry: &LogEntry) -> bool {
    span.any(|position| model.accounts_at(position).revision == entry.by.auth_revision)
}

/// Whether a login's password was correct at the position of its entry. If the client received no token, any password
/// will do.
fn login_fits(model: &Model, position: usize, op: &Op) -> bool {
    let Request::Auth(AuthRequest::Authenticate { name, password }) = &op.request else { return false };
    let got_token = op.response.as_ref().is_some_and(|response| {
        matches!(&response.result, Ok(Response::Auth { answer: AuthResponse::Token { .. }, .. }))
    });
    !got_token || model.at(position - 1).accounts().password_matches(name, password)
}

//! The actions that take a single step, because they change no keys.

use super::Change;
use super::admin_changes::Description;
use crate::auth::AuthEvent;
use crate::base::LogIndex;
use crate::cluster_version::ClusterVersion;
use crate::command::{Action, AuthChange, LeaseCheckpoint};
use crate::request::{Alarm, AuthResponse, Response, Secret};
use crate::stamp::StampedClient;
use crate::state::State;
use crate::status::Status;

/// Applies an action that takes a single step.
pub(super) fn apply_small(
    state: &mut State,
    index: LogIndex,
    action: Action,
    client: &StampedClient,
) -> (Result<Response, Status>, Change) {
    let header = Default::default();
    match action {
        Action::Compact { revision } => match apply_compact(state, revision) {
            Ok(change) => (Ok(Response::Compact { header }), change),
            Err(status) => (Err(status), Change::None),
        },
        Action::LeaseGrant { id, ttl } => match state.leases.grant(id, ttl, index) {
            Ok(()) => {
                // A log from before stamps must lead to the state that it has always had.
                if state.kv.stamps.clock.running_ms().is_some() {
                    state.leases.set_holder(id, client);
                }
                (Ok(Response::LeaseGrant { header, id, ttl }), Change::Granted { id, ttl })
            }
            Err(status) => (Err(status), Change::None),
        },
        Action::LeaseRevoke { .. } | Action::LeaseExpire { .. } => (Err(Status::LeaseNotFound), Change::None),
        Action::Alarm { activate, member, alarm } => {
            let changes = match (activate, alarm) {
                (_, Alarm::None) => false,
                (true, alarm) => state.alarms.insert((member, alarm)),
                (false, alarm) => state.alarms.remove(&(member, alarm)),
            };
            // Raising an existing alarm again returns it, too.
            let is_returned = changes || (activate && alarm != Alarm::None);
            let alarms = is_returned.then_some((member, alarm)).into_iter().collect();
            let change =
                if changes { Change::Alarm { member, alarm, is_raised: activate } } else { Change::None };
            (Ok(Response::AlarmList { header, alarms }), change)
        }
        Action::Publish { member, name, client_urls } => {
            state.members.publish(member, name, client_urls);
            (Ok(Response::MemberList { header, members: Vec::new() }), Change::Published { member })
        }
        Action::StateVersionSet { version } => {
            let is_raised = version > state.version;
            state.version = state.version.max(version);
            let change = if is_raised { Change::Version(version) } else { Change::None };
            (Ok(Response::MemberList { header, members: Vec::new() }), change)
        }
        Action::ClusterVersionSet { version } => {
            state.versions.cluster = version;
            (Ok(Response::Downgrade { header, version }), Change::Versions)
        }
        Action::DowngradeSet { target } => apply_downgrade(state, target),
        Action::Auth(change) => apply_auth(state, change, client),
        Action::Authenticate { user, token_prefix } => {
            let token = Secret([&token_prefix.0[..], format!(".{index}").as_bytes()].concat().into());
            let answer = AuthResponse::Token { token: token.clone(), auth_revision: state.auth.revision() };
            (Ok(Response::Auth { header, answer }), Change::Auth(AuthEvent::Login { user, token }))
        }
        Action::LeaseCheckpoint { .. } => unreachable!("it has no result"),
        Action::Put(_) | Action::DeleteRange(_) | Action::Txn(_) => {
            unreachable!("these may take several turns")
        }
    }
}

fn apply_auth(
    state: &mut State,
    change: AuthChange,
    client: &StampedClient,
) -> (Result<Response, Status>, Change) {
    let description = Description::of_auth(&change);
    match state.auth.apply(change) {
        Ok(event) => {
            description.record(state, client);
            let response = Response::Auth { header: Default::default(), answer: AuthResponse::Done };
            (Ok(response), Change::Auth(event))
        }
        Err(status) => (Err(status), Change::None),
    }
}

/// Records the remaining time of leases. Ignores leases that were removed or granted again.
pub(super) fn apply_checkpoint(
    state: &mut State,
    is_of_this_term: bool,
    mut items: Vec<LeaseCheckpoint>,
) -> Change {
    if !is_of_this_term {
        return Change::None;
    }
    items.retain(|item| state.leases.granted(item.id) == Some(item.granted));
    for item in &items {
        state.leases.checkpoint(item.id, item.left_s);
    }
    Change::Checkpointed { items }
}

/// Starts or cancels a downgrade. As in etcd, canceling succeeds even if there is no downgrade.
fn apply_downgrade(state: &mut State, target: Option<ClusterVersion>) -> (Result<Response, Status>, Change) {
    if let Some(target) = target
        && let Err(status) = state.versions.check_downgrade(target)
    {
        return (Err(status), Change::None);
    }
    let change = if state.versions.downgrade == target { Change::None } else { Change::Versions };
    state.versions.downgrade = target;
    (Ok(Response::Downgrade { header: Default::default(), version: state.versions.cluster }), change)
}

/// Compacts the history. As in etcd, a future revision is reported before a compacted one.
fn apply_compact(state: &mut State, revision: i64) -> Result<Change, Status> {
    if revision > state.kv.revision() {
        return Err(Status::FutureRev);
    }
    if revision <= state.kv.compact_revision() {
        return Err(Status::Compacted);
    }
    let before = state.kv.compact_revision();
    let is_clean = state.kv.is_compacted_at(before);
    state.kv.compact(revision);
    Ok(Change::Compacted { revision, before, is_clean })
}

//! Compares what members report about entries, ended leases and their state with the model.

use std::collections::BTreeSet;

use holdfast_core::base::Revision;
use holdfast_core::boundary::{EndedLease, EventKind};
use holdfast_core::internal::entry_report::{EntryReport, Subject};
use holdfast_core::internal::txn::Operations;
use holdfast_core::request::{
    AuthRequest, AuthResponse, LeaseGrantRequest, PutRequest, Request, RequestOp, Response, ResponseOp,
    TxnRequest, TxnResponse,
};

use super::AppliedLog;
use crate::checks::Violation;
use crate::history::{Figures, History, LogEntry, Reported};
use crate::oracle::auth::EntryUser;
use crate::oracle::model::{Model, ModelCommand};

pub(super) fn check(history: &History, applied_log: &AppliedLog) -> Result<(), Violation> {
    for (index, reported) in history.reports.range(1..=history.log.len() as u64) {
        let entry = &history.log[*index as usize - 1];
        if let Some(part) = wrong_part(applied_log, entry, *index as usize, reported) {
            let what = format!(
                "the report of entry {index} is wrong about {part}: {reported:?} for {:?}",
                entry.command
            );
            return Err(Violation { check: "report", rule: "report-matches-model", what, at: entry.seen });
        }
    }
    check_figures(history, &applied_log.model)
}

fn wrong_part(
    applied_log: &AppliedLog,
    entry: &LogEntry,
    index: usize,
    reported: &Reported,
) -> Option<&'static str> {
    let model = &applied_log.model;
    let Reported { entry: report, ended } = reported;
    let result = applied_log.expected[index - 1].as_ref().map(|expected| &expected.result);
    let has_ended = |id| model.at(index - 1).lease(id).is_some() && model.at(index).lease(id).is_none();
    let (ended_id, is_refused) = match entry.command {
        ModelCommand::Expire { id, .. } | ModelCommand::Request(Request::LeaseRevoke { id }) => {
            (has_ended(id).then_some(id), Some(!has_ended(id)))
        }
        _ => (None, result.map(Result::is_err)),
    };
    let operations = match (&entry.command, result) {
        (ModelCommand::Request(request), Some(Ok(response))) if ended_id.is_none() => {
            operations_of(request, response)
        }
        _ => Operations {
            deletes: ended_id.map_or(0, |id| model.at(index - 1).keys_of_lease(id).len() as u64),
            ..Operations::default()
        },
    };
    let has_right_status = result.is_none_or(|result| result.as_ref().err() == report.refusal.as_ref());
    let parts = [
        ("its user", report.header.user == entry.by.user),
        ("whether auth was enabled", report.was_auth_enabled == model.accounts_at(index - 1).is_enabled),
        ("its result", has_right_status && is_refused.is_none_or(|is| is == report.refusal.is_some())),
        ("its operations", report.operations == operations),
        ("what it has replaced", subject_fits(model, entry, index, report)),
        ("whether a lease has ended", ended.as_ref().map(|lease| lease.id) == ended_id),
        ("its lease", ended.as_ref().is_none_or(|lease| lease_fits(model, entry, index, lease))),
    ];
    parts.into_iter().find(|(_, is_right)| !is_right).map(|(part, _)| part)
}

fn subject_fits(model: &Model, entry: &LogEntry, index: usize, report: &EntryReport) -> bool {
    let before = model.at(index - 1);
    match (&entry.command, &report.subject) {
        (ModelCommand::Member(change), Subject::Members { before: member, .. }) => {
            member.as_ref() == before.member_table().get(change.id())
        }
        (ModelCommand::Request(Request::Auth(request)), Subject::Auth { roles, .. }) => {
            let (AuthRequest::UserDelete { name }
            | AuthRequest::UserChangePassword { name, .. }
            | AuthRequest::UserGrantRole { name, .. }
            | AuthRequest::UserRevokeRole { name, .. }) = request
            else {
                return roles.is_empty();
            };
            let user = EntryUser { user: name.clone(), auth_revision: 0 };
            match before.accounts().response(&user, &AuthRequest::UserGet { name: name.clone() }) {
                Ok(AuthResponse::User { roles: expected }) => *roles == expected,
                _ => roles.is_empty(),
            }
        }
        (ModelCommand::Member(_) | ModelCommand::Request(Request::Auth(_)), _) => false,
        (_, subject) => matches!(subject, Subject::Command(_)),
    }
}

fn lease_fits(model: &Model, entry: &LogEntry, index: usize, lease: &EndedLease) -> bool {
    let before = model.at(index - 1);
    let keys = before.keys_of_lease(lease.id);
    let first_keys = keys.iter().take(EndedLease::KEYS_MAX).map(|key| &key[..]);
    Some(lease.ttl_s) == before.lease(lease.id)
        && lease.has_expired == matches!(entry.command, ModelCommand::Expire { .. })
        && lease.index.0 == index as u64
        && lease.revision == (!keys.is_empty()).then(|| Revision(model.at(index).revision()))
        && lease.keys.iter().map(|key| &key[..]).eq(first_keys)
        && lease.key_count == keys.len().min(EndedLease::KEY_COUNT_MAX) as u64
}

/// The operations that a successful request has executed.
fn operations_of(request: &Request, response: &Response) -> Operations {
    let mut operations = Operations::default();
    match (request, response) {
        (Request::Put(put), _) => add_put(&mut operations, put),
        (Request::DeleteRange(_), _) => operations.deletes = 1,
        (Request::Txn(txn), Response::Txn(response)) => add_txn(&mut operations, txn, response),
        _ => {}
    }
    operations
}

fn add_put(operations: &mut Operations, put: &PutRequest) {
    operations.puts += 1;
    operations.put_bytes += (put.key.len() + put.value.len()) as u64;
}

fn add_txn(operations: &mut Operations, txn: &TxnRequest, response: &TxnResponse) {
    let branch = if response.succeeded { &txn.success } else { &txn.failure };
    for pair in branch.iter().zip(&response.responses) {
        match pair {
            (RequestOp::Put(put), _) => add_put(operations, put),
            (RequestOp::Txn(txn), ResponseOp::Txn(response)) => add_txn(operations, txn, response),
            (RequestOp::Range(_), _) => operations.ranges += 1,
            _ => operations.deletes += 1,
        }
    }
}

fn check_figures(history: &History, model: &Model) -> Result<(), Violation> {
    let mut leases = BTreeSet::new();
    let mut keys = 0;
    for (position, entry) in (1..).zip(&history.log) {
        let view = model.at(position);
        if view.revision() > model.at(position - 1).revision() {
            for change in model.store.changes(view.revision()) {
                keys += u64::from(change.kv.version == 1);
                keys -= u64::from(change.kind == EventKind::Delete);
            }
        }
        if let ModelCommand::Request(
            Request::LeaseGrant(LeaseGrantRequest { id, .. }) | Request::LeaseRevoke { id },
        )
        | ModelCommand::Expire { id, .. } = entry.command
        {
            leases.remove(&id);
            leases.extend(view.lease(id).map(|_| id));
        }
        let expected = Figures {
            keys,
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            auth_revision: view.accounts().revision,
            leases: leases.len() as u64,
        };
        if let Some(figures) = history.figures.get(&(position as u64)).filter(|figures| **figures != expected)
        {
            let what = format!("a member reports {figures:?} after entry {position}, not {expected:?}");
            return Err(Violation { check: "report", rule: "figures-match-model", what, at: entry.seen });
        }
    }
    Ok(())
}

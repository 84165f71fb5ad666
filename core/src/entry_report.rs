//! Describes applied entries, for the log and the metrics of each member.
//!
//! Cost: one allocation for each entry, and one for the name of its user.

use crate::auth::Principal;
use crate::base::LogIndex;
use crate::command::{Action, AuthChange, Command, CommandHeader};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::members::Member;
use crate::request::{Response, TxnRequest};
use crate::state::State;
use crate::status::Status;
use crate::txn::Operations;

/// What an applied entry has requested, and with which result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryReport {
    pub index: LogIndex,
    pub header: CommandHeader,
    pub subject: Subject,
    pub refusal: Option<Status>,
    /// The keys of a lease that has ended count as deletions.
    pub operations: Operations,
    /// Whether auth was enabled before the entry.
    pub was_auth_enabled: bool,
    /// The number of keys before the entry.
    key_count: u64,
}

/// The content of an entry, with the part of the state that it may replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Any other command. A txn lacks its compares and operations.
    Command(Action),
    /// `roles`: those that the changed user had before.
    Auth { change: AuthChange, roles: Vec<String> },
    /// `before`: the changed member, if it existed.
    Members { change: ConfChangeKind, before: Option<Member> },
}

/// Keeps the report of the entry that is being applied.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    pub is_enabled: bool,
    current: Option<Box<EntryReport>>,
}

impl Reporter {
    pub fn begin_command(&mut self, state: &State, command: &Command) {
        self.begin(state, &command.header, || match &command.action {
            Action::Auth(change) => Subject::Auth { change: change.clone(), roles: roles_of(state, change) },
            Action::Txn(_) => Subject::Command(Action::Txn(TxnRequest::default())),
            action => Subject::Command(action.clone()),
        });
    }

    pub fn begin_conf(&mut self, state: &State, ConfCommand { header, change }: &ConfCommand) {
        let before = state.members.get(change.member_id());
        self.begin(state, header, || Subject::Members { change: change.clone(), before: before.cloned() });
    }

    fn begin(&mut self, state: &State, header: &CommandHeader, subject: impl FnOnce() -> Subject) {
        self.current = self.is_enabled.then(|| {
            Box::new(EntryReport {
                index: LogIndex(state.applied.0 + 1),
                header: header.clone(),
                subject: subject(),
                refusal: None,
                operations: Operations::default(),
                was_auth_enabled: state.auth.is_enabled(),
                key_count: state.kv.live_keys(),
            })
        });
    }

    pub fn set_operations(&mut self, operations: Operations) {
        if let Some(report) = &mut self.current {
            report.operations = operations;
        }
    }

    /// Completes the report of the last entry. An entry without a result, such as a repeated one, has none.
    pub fn take(
        &mut self,
        state: &State,
        result: Option<&Result<Response, Status>>,
    ) -> Option<Box<EntryReport>> {
        let mut report = self.current.take()?;
        report.refusal = result?.as_ref().err().copied();
        if matches!(report.subject, Subject::Command(Action::LeaseRevoke { .. } | Action::LeaseExpire { .. }))
        {
            report.operations.deletes = report.key_count.saturating_sub(state.kv.live_keys());
        }
        Some(report)
    }
}

/// The roles of the user that `change` concerns, if there is one.
fn roles_of(state: &State, change: &AuthChange) -> Vec<String> {
    let (AuthChange::UserDelete { name }
    | AuthChange::UserChangePassword { name, .. }
    | AuthChange::UserGrantRole { name, .. }
    | AuthChange::UserRevokeRole { name, .. }) = change
    else {
        return Vec::new();
    };
    state.auth.user(Principal { user: name, auth_revision: 0 }, name).unwrap_or_default()
}

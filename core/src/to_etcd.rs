//! Turns the data of a stopped member into a database and a log with which etcd can continue.
//!
//! The member keeps its term, its vote and the positions of its entries, so to Raft this is a restart. The database is
//! the state at the recorded commit index. Later entries may have been acknowledged, so all are kept. etcd applies some
//! commands by other rules, and so it gets the *outcome* of each entry. An outcome depends only on the log before it,
//! so members translate equal entries equally, wherever their databases end.

use std::collections::VecDeque;
use std::fmt;

use crate::apply::{Applied, Applier, Change, Unreadable};
use crate::auth::ROOT;
use crate::backup::Backup;
use crate::base::{LogIndex, MemberId, Term};
use crate::command::{Action, Command, CommandHeader};
use crate::conf::ConfChangeKind;
use crate::ledger::{DoubtCause, Ledger};
use crate::node::{BootError, resume};
use crate::recover::Found;
use crate::request::{RequestOp, Response, ResponseOp, TxnRequest, TxnResponse};
use crate::state::{STATE_VERSION, State};
use crate::txn::complete_deletion;
use crate::wal::seal::Tail;
use crate::wal::{Entry, HardState, Identity};

/// A member on its way to etcd. Its database has to be copied before `next_entry` changes the state.
pub struct Conversion {
    pub identity: Identity,
    pub hard: HardState,
    state: State,
    /// The entries after the state.
    entries: VecDeque<Entry>,
}

/// An entry for the log of etcd.
#[derive(Debug)]
pub struct TranslatedEntry {
    pub index: LogIndex,
    pub term: Term,
    pub outcome: Outcome,
}

/// What an entry has done to the state.
#[derive(Debug)]
pub enum Outcome {
    /// The entry is empty, like the first one of a leader.
    Empty,
    /// A repeat, a refusal, or a command that etcd does not need.
    NoEffect,
    /// A command of root that has no condition.
    Command(Command),
    Members(ConfChangeKind),
}

/// Why etcd cannot continue with the data of a member.
#[derive(Debug)]
pub enum ConversionError {
    Boot(BootError),
    Entry(Unreadable),
    /// etcd would let it vote although it may have forgotten something.
    InDoubt,
    NotJoined(MemberId),
    /// No entry of etcd can skip revisions.
    NotServed,
}

impl Conversion {
    /// Applies the entries that the member knows to be committed.
    pub fn begin(found: Found, ledger: &Ledger) -> Result<Conversion, ConversionError> {
        // etcd accepts a torn append in its own log too.
        if found.log.tail() == Tail::Damaged || ledger.cause() > Some(DoubtCause::TornAppend) {
            return Err(ConversionError::InDoubt);
        }

        let identity = found.identity;
        let (mut state, boot) = resume(found, 0).map_err(ConversionError::Boot)?;
        let hard = boot.hard;
        let mut entries = VecDeque::from(boot.entries);
        while let Some(entry) = entries.pop_front_if(|entry| entry.index <= hard.commit) {
            apply(&mut state, entry)?;
        }

        let member_id = identity.member_id;
        if state.members.is_removed(member_id) {
            return Err(ConversionError::Boot(BootError::Removed { member_id }));
        }
        if state.members.get(member_id).is_none() {
            return Err(ConversionError::NotJoined(member_id));
        }
        if state.lineage.awaits_skip() {
            return Err(ConversionError::NotServed);
        }
        Ok(Conversion { identity, hard, state, entries })
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// The state without its keys. Each lease gets its whole TTL, because the renewals in the log are not translated.
    pub fn database(&self) -> Backup {
        let mut backup = Backup::of(&self.state);
        backup.leases.iter_mut().for_each(|lease| lease.remaining_s = 0);
        backup
    }

    /// Applies the next entry, and returns what etcd needs for the same result. `None`: the log has ended.
    pub fn next_entry(&mut self) -> Result<Option<TranslatedEntry>, ConversionError> {
        let Some(entry) = self.entries.pop_front() else { return Ok(None) };
        let bytes = entry.data.clone();
        let auth_revision = self.state.auth.revision();
        let Applied { index, term, result, change, .. } = apply(&mut self.state, entry)?;

        let outcome = match (change, result) {
            (Change::TermStarted, _) => Outcome::Empty,
            (Change::RevisionsSkipped, _) => return Err(ConversionError::NotServed),
            (Change::Conf(command), _) => Outcome::Members(command.change),
            (change, Some(Ok(response))) => {
                let (command, _) = Command::decode_entry(bytes).expect("it was just applied");
                let header =
                    CommandHeader { user: ROOT.to_owned(), auth_revision, ..CommandHeader::default() };
                let action = self.action_for_etcd(command.action, &change, &response);
                action.map_or(Outcome::NoEffect, |action| Outcome::Command(Command { header, action }))
            }
            _ => Outcome::NoEffect,
        };
        Ok(Some(TranslatedEntry { index, term, outcome }))
    }

    /// Translates an action that has succeeded.
    fn action_for_etcd(&self, action: Action, change: &Change, response: &Response) -> Option<Action> {
        match action {
            Action::Txn(txn) => {
                let Response::Txn(response) = response else { unreachable!("a txn has this response") };
                let success = performed_writes(txn, response);
                (!success.is_empty()).then(|| Action::Txn(TxnRequest { success, ..TxnRequest::default() }))
            }
            Action::LeaseExpire { id, .. } => Some(Action::LeaseRevoke { id }),
            Action::Alarm { .. } => (*change != Change::None).then_some(action),
            // etcd panics if it does not know the member.
            Action::Publish { member, .. } => self.state.members.get(member).map(|_| action),
            Action::Put(_)
            | Action::DeleteRange(_)
            | Action::Compact { .. }
            | Action::LeaseGrant { .. }
            | Action::LeaseRevoke { .. }
            | Action::Auth(_) => Some(action),
            Action::Authenticate { .. }
            | Action::LeaseCheckpoint { .. }
            | Action::StateVersionSet { .. }
            | Action::ClusterVersionSet { .. }
            | Action::DowngradeSet { .. } => None,
        }
    }
}

/// Applies an entry, and leaves no work for later.
pub fn apply(state: &mut State, entry: Entry) -> Result<Applied, ConversionError> {
    let mut applier = Applier::without_ranges(STATE_VERSION);
    let mut queue = VecDeque::from([entry.into()]);
    let applied = loop {
        let step = applier.step(state, &mut queue, &mut u32::MAX.clone());
        if let Some(applied) = step.map_err(ConversionError::Entry)? {
            break applied;
        }
    };

    while !complete_deletion(&mut state.kv, &mut state.leases, &mut u32::MAX.clone()) {}
    while !state.kv.compact_step(&mut u32::MAX.clone()) {}
    Ok(applied)
}

/// The puts and deletions in the branches that have run. `TXN_DEPTH_MAX` bounds the recursion.
fn performed_writes(txn: TxnRequest, response: &TxnResponse) -> Vec<RequestOp> {
    let branch = if response.succeeded { txn.success } else { txn.failure };
    let mut nested_responses = response.responses.iter().filter_map(|response| match response {
        ResponseOp::Txn(nested) => Some(nested),
        _ => None,
    });

    let mut writes = Vec::new();
    for op in branch {
        match op {
            RequestOp::Put(_) | RequestOp::DeleteRange(_) => writes.push(op),
            RequestOp::Txn(nested) => {
                let response = nested_responses.next().expect("each txn has a response");
                writes.extend(performed_writes(*nested, response));
            }
            RequestOp::Range(_) | RequestOp::Unset => {}
        }
    }
    writes
}

impl fmt::Display for ConversionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConversionError::Boot(error) => error.fmt(f),
            ConversionError::Entry(Unreadable { index, why }) => {
                write!(f, "log entry {index} cannot be applied: {why}")
            }
            ConversionError::InDoubt => write!(f, "the member may have lost writes that it has acknowledged"),
            ConversionError::NotServed => {
                write!(f, "the member has not served since its restore or forced start; start it once")
            }
            ConversionError::NotJoined(id) => {
                write!(f, "member {id:x} has not received its cluster's data yet")
            }
        }
    }
}

impl std::error::Error for ConversionError {}

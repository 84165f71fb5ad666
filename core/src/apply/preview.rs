//! Finds the members at the end of a log, before that log is applied.
//!
//! A membership change has no effect if it is a repeat, or if its user has lost the permission. So the ids of all
//! commands count, and so do the changes of users and roles. Keys and leases do not.

use super::{apply_conf, check_permission, from_etcd};
use crate::command::{Action, Command};
use crate::conf::ConfCommand;
use crate::members::Members;
use crate::state::State;
use crate::wal::{Entry, EntryKind};

/// The members that `state` will have after `entries`. An undecodable entry stops the member when it is applied.
pub fn members_after(state: &State, entries: &[Entry]) -> Members {
    let Some(last) = entries.iter().rposition(|entry| entry.kind == EntryKind::Conf) else {
        return state.members.clone();
    };
    let (members, auth, seen) = (state.members.clone(), state.auth.clone(), state.seen.clone());
    let mut outline = State { members, auth, seen, ..State::new() };
    for entry in &entries[..=last] {
        if entry.kind != EntryKind::Conf {
            preview_command(&mut outline, entry);
        } else if let Ok(command) = ConfCommand::decode(entry.data.clone()) {
            apply_conf(&mut outline, entry.index, entry.term, command);
        }
    }
    outline.members
}

fn preview_command(outline: &mut State, entry: &Entry) {
    let Ok((Command { header, action }, is_from_etcd)) = Command::decode_entry(entry.data.clone()) else {
        return;
    };
    let check = if is_from_etcd { from_etcd::check_permission } else { check_permission };
    if (is_from_etcd || outline.seen.admit(header.id))
        && let Action::Auth(change) = &action
        && check(outline, &header, &action).is_ok()
    {
        outline.auth.apply(change.clone()).ok();
    }
}

//! The cost of the responses that are copied from the state in one step: leases, members, users, stamps, and parts of
//! backups.
//!
//! One of them may exceed the work of a turn. Its cost ends that turn, so that many of them cannot add up.

use super::Query;
use crate::changes::{ChangesAnswer, TrailEntry};
use crate::request::{AuthResponse, Response};
use crate::state::State;
use crate::status::Status;
use crate::work::BYTES_PER_UNIT;

/// The memory of an item in a list, without its text: here, and when it is converted and encoded.
pub(super) const ITEM_BYTES: u64 = 48;

/// The work for a result, in bytes. An item counts as much as a key.
pub(super) fn cost_bytes(query: &Query, result: &Result<Response, Status>, state: &State) -> u64 {
    // The permission for each lease is checked, even if the request is refused in the end.
    if matches!(query, Query::Leases) {
        return state.leases.len() as u64 * BYTES_PER_UNIT;
    }
    match result {
        Ok(Response::Backup { backup, .. }) => backup.leases.len() as u64 * BYTES_PER_UNIT,
        Ok(Response::BackupHistory(chunk)) => {
            cost_of(chunk.records.iter().map(|record| record.key.len() + record.value.len()))
        }
        Ok(Response::AlarmList { alarms, .. }) => alarms.len() as u64 * BYTES_PER_UNIT,
        Ok(Response::MemberList { members, .. }) => {
            cost_of(members.iter().flat_map(|member| &member.peer_urls).map(String::len))
        }
        Ok(Response::Auth { answer, .. }) => match answer {
            AuthResponse::User { roles: names } | AuthResponse::Users(names) | AuthResponse::Roles(names) => {
                cost_of(names.iter().map(String::len))
            }
            AuthResponse::Role { permissions } => cost_of(
                permissions.iter().map(|permission| permission.key.len() + permission.range_end.len()),
            ),
            AuthResponse::Done | AuthResponse::Status { .. } | AuthResponse::Token { .. } => 0,
        },
        Ok(Response::Changes { answer, .. }) => match &**answer {
            ChangesAnswer::Stamps { stamps, .. } => stamps.len() as u64 * BYTES_PER_UNIT,
            ChangesAnswer::Times(times) => times.len() as u64 * BYTES_PER_UNIT,
            ChangesAnswer::Trail(Ok(page)) => cost_of(page.entries.iter().map(|(entry, _)| match entry {
                TrailEntry::Key { key, .. } => key.len(),
                _ => 0,
            })),
            ChangesAnswer::Trail(Err(_)) | ChangesAnswer::RevisionAt(_) => 0,
        },
        _ => 0,
    }
}

fn cost_of(item_lengths: impl Iterator<Item = usize>) -> u64 {
    item_lengths.map(|bytes| BYTES_PER_UNIT + bytes as u64).sum()
}

/// The memory that counts against the budget. Only leases do, since only administrators can make the other lists long.
pub(super) fn held_bytes(result: &Result<Response, Status>) -> u64 {
    match result {
        Ok(Response::LeaseLeases { ids, .. }) => ids.len() as u64 * ITEM_BYTES,
        _ => 0,
    }
}

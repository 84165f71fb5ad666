//! Questions about changes: their stamps, the revision at a time, and the trail of all changes.
//!
//! The answers depend only on the replicated state, so members that have applied the same entries give the same ones.
//! The program asks between two turns, and checks the caller's rights. No answer takes more work than a turn may.

use crate::base::{Key, Revision};
use crate::stamp::{AdminChange, Stamp, Stamps, UnknownTime};
use crate::state::State;

/// Limits for a page of the trail. Its last entry may exceed that for the bytes.
const PAGE_ENTRIES_MAX: usize = 1000;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Why a change has no stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoStamp {
    /// It is from etcd, from a backup, or from before state version 5.
    NotRecorded,
    /// The key had no change at that revision, or a compaction has removed it.
    NoSuchChange,
}

/// The stamp of a put or a deletion of a key.
pub fn stamp_of(state: &State, key: &[u8], revision: Revision) -> Result<Stamp, NoStamp> {
    if !state.kv.has_change(key, revision) {
        return Err(NoStamp::NoSuchChange);
    }
    state.kv.stamps.of_revision(revision).ok_or(NoStamp::NotRecorded)
}

/// The stamp of a revision, if this member still has it. Before the compact revision, that differs between members.
pub fn stamp_of_revision(state: &State, revision: Revision) -> Option<Stamp> {
    state.kv.stamps.of_revision(revision)
}

/// The last revision at or before a time.
pub fn revision_at(state: &State, unix_ms: i64) -> Result<Revision, UnknownTime> {
    state.kv.stamps.revision_at(unix_ms, state.kv.compacted()..=state.kv.current())
}

/// A place in the trail: the next change of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub revision: Revision,
    /// The number of the change within its revision.
    pub sub: u32,
    /// The number of the next change of users, roles or members.
    pub admin_number: u64,
    /// The times with which the previous change of each kind was logged, or 0. After a return to an older copy, other
    /// changes get the same numbers, but not the same times.
    pub revision_ms: i64,
    pub admin_ms: i64,
}

impl Position {
    /// Revision 1 is the empty store.
    pub const FIRST: Position =
        Position { revision: Revision(2), sub: 0, admin_number: 0, revision_ms: 0, admin_ms: 0 };

    /// Whether the trail of this state has led to the position, as far as it still has the changes before it.
    pub fn is_within(self, state: &State) -> bool {
        let Stamps { revisions, administration, .. } = &state.kv.stamps;
        let is_reached = (Position::FIRST.revision..=state.kv.current().next()).contains(&self.revision)
            && self.admin_number <= administration.numbers().end;
        if !is_reached {
            return false;
        }

        let last_revision = if self.sub > 0 { self.revision } else { self.revision.previous() };
        let revision_ms = revisions.get(last_revision).map(|row| row.unix_ms);
        let admin_ms = self.admin_number.checked_sub(1).and_then(|last| administration.logged_ms(last));

        let agree =
            |given_ms: i64, own_ms: Option<i64>| given_ms == 0 || own_ms.is_none_or(|it| it == given_ms);
        agree(self.revision_ms, revision_ms) && agree(self.admin_ms, admin_ms)
    }
}

/// A change, or a gap where changes are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrailEntry {
    Key {
        revision: Revision,
        key: Key,
        is_deletion: bool,
        stamp: Option<Stamp>,
    },
    Admin(AdminChange),
    /// These revisions are compacted.
    CompactedRevisions {
        from: Revision,
        until: Revision,
    },
    /// So many changes of users, roles and members are no longer kept.
    LostAdminChanges {
        count: u64,
    },
}

/// The next entries of the trail, each with the position after it.
pub fn trail(state: &State, mut position: Position) -> Vec<(TrailEntry, Position)> {
    let Stamps { clock, administration, .. } = &state.kv.stamps;
    let compacted = state.kv.compacted();
    let (first, sub) = (position.revision, position.sub).max((compacted, 0));

    // The mark that etcd's `--bump-revision` leaves has no key.
    let mut records = state.kv.history(first.0, sub).filter(|record| !record.key.is_empty()).peekable();
    let mut rows = state.kv.stamps.revisions.rows_from(first).peekable();
    let mut next_admin_change = None;

    let mut page = Vec::new();
    let mut key_bytes = 0;
    while page.len() < PAGE_ENTRIES_MAX && key_bytes < PAGE_BYTES_MAX {
        let lost_count = administration.numbers().start.saturating_sub(position.admin_number);
        next_admin_change = next_admin_change.or_else(|| administration.get(position.admin_number, clock));
        let next_revision = records.peek().map_or(Revision::MAX, |record| record.revision());
        let is_in_gap = position.revision < compacted;

        let entry = if lost_count > 0 {
            position.admin_number += lost_count;
            position.admin_ms = 0;
            TrailEntry::LostAdminChanges { count: lost_count }
        } else if let Some(change) = next_admin_change
            .take_if(|change| change.revision < if is_in_gap { position.revision } else { next_revision })
        {
            position.admin_ms = administration.logged_ms(position.admin_number).unwrap_or(0);
            position.admin_number += 1;
            TrailEntry::Admin(change)
        } else if is_in_gap {
            let from = position.revision;
            position = Position { revision: compacted, sub: 0, revision_ms: 0, ..position };
            TrailEntry::CompactedRevisions { from, until: compacted.previous() }
        } else if let Some(record) = records.next() {
            // A position after the whole revision is not affected by its compaction.
            let revision = record.revision();
            (position.revision, position.sub) = match records.peek() {
                Some(next) if next.revision() == revision => (revision, next.sub),
                _ => (revision.next(), 0),
            };

            while rows.next_if(|row| row.revision < revision).is_some() {}
            let row = rows.peek().filter(|row| row.revision == revision);
            let stamp = row.map(|row| state.kv.stamps.of_row(row.clone()));
            position.revision_ms = row.map_or(0, |row| row.unix_ms);
            key_bytes += record.key.len();
            TrailEntry::Key { revision, key: record.key.into(), is_deletion: record.is_tombstone(), stamp }
        } else {
            break;
        };
        page.push((entry, position));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::{Client, Detail, LeaderTime};

    #[test]
    fn trail_counts_the_changes_of_roles_that_are_no_longer_kept() {
        const ADDED_COUNT: u64 = 10_000;
        let mut state = State::new();
        let stamps = &mut state.kv.stamps;
        stamps.clock.advance(LeaderTime::new(1_800_000_000_000, 0, false), Revision(2));
        for number in 0..ADDED_COUNT {
            let details = [Detail::new("role", format!("{number:0100}"))];
            stamps.add_admin_change(Revision(1), &Client::new(String::new(), None), "role add", &details);
        }

        let mut entries = Vec::new();
        let mut position = Position::FIRST;
        while let page @ [.., (_, last)] = &trail(&state, position)[..] {
            assert!(page.len() <= PAGE_ENTRIES_MAX);
            entries.extend(page.iter().map(|(entry, _)| entry.clone()));
            position = *last;
        }

        let [TrailEntry::LostAdminChanges { count }, kept @ ..] = &entries[..] else {
            panic!("the trail begins with {:?}", entries.first())
        };
        let roles = kept.iter().map(|entry| match entry {
            TrailEntry::Admin(change) => change.details[0].value.clone(),
            other => panic!("{other:?} is no change of a role"),
        });
        assert!(roles.eq((*count..ADDED_COUNT).map(|number| format!("{number:0100}").into_bytes())));
    }
}

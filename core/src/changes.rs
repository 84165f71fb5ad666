//! Questions about changes: their stamps, the revision at a time, and the trail of all changes.
//!
//! The answers depend only on the replicated state, so members that have applied the same entries give the same ones.
//! They are reads like any other, and no answer takes more work than a turn may.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::auth::Principal;
use crate::base::{Key, KeyRange, Revision};
use crate::codec::{DecodeError, Decoder};
use crate::encoded::{self, Encoded, bytes_of};
use crate::seen::HistoryId;
use crate::stamp::{AdminChange, Author, Beginning, Stamp, Stamps, UnknownTime};
use crate::state::{STAMPS_SINCE, State};

/// Limits for a page of the trail. Its last entry may exceed that for the bytes.
const PAGE_ENTRIES_MAX: usize = 1000;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Limit for the changes or revisions in one question. Further ones get no answer.
pub const ASKED_MAX: usize = 1000;

/// If two clocks differ by more, one of them is wrong.
pub const CLOCK_DIFFERENCE_MS_MAX: i64 = 60_000;

/// A question about changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangesQuery {
    /// The stamps of changes within a range, which the user must be allowed to read. Only root learns their authors.
    Stamps {
        #[serde(with = "encoded")]
        key: Bytes,
        #[serde(with = "encoded")]
        range_end: Bytes,
        #[serde(with = "encoded")]
        changes: Vec<(Bytes, Revision)>,
        is_linearizable: bool,
    },
    /// The times of revisions, for root.
    Times(Vec<Revision>),
    /// The last revision at or before a time, for any user. If the log does not reach that time yet, the leader is
    /// asked to log its clock, and the client asks again.
    RevisionAt { unix_ms: i64 },
    /// The entries of the trail after a position, or its first ones, for root.
    Trail { after: Option<(TrailId, Position)> },
}

/// The answer to the [`ChangesQuery`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangesAnswer {
    Stamps {
        stamps: Vec<Result<ShownStamp, NoStamp>>,
        hides_authors: bool,
    },
    /// `None`: this member has no stamp. `Some(None)`: the leader's clock was wrong.
    Times(Vec<Option<Option<i64>>>),
    RevisionAt(TimeInLog),
    Trail(Result<TrailPage, NoTrail>),
}

/// What a user may see of a [`Stamp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownStamp {
    pub unix_ms: Option<i64>,
    pub author: Option<Author>,
}

impl From<Stamp> for ShownStamp {
    fn from(Stamp { unix_ms, author }: Stamp) -> ShownStamp {
        ShownStamp { unix_ms, author: Some(author) }
    }
}

/// What the log says about a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeInLog {
    /// The revision, and its own time if that is known.
    pub revision: Result<(Revision, Option<i64>), UnknownTime>,
    /// The last time in the log.
    pub now_ms: Option<i64>,
    pub beginning: Option<Beginning>,
    pub compacted: Revision,
    has_stamps: bool,
}

/// Identifies the trail of a cluster. Ids repeat after a reinstall, but the first time of the log does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrailId {
    pub began_ms: u64,
    pub history: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrailPage {
    pub trail: TrailId,
    /// Each with the position after it.
    pub entries: Vec<(TrailEntry, Position)>,
}

/// Why the trail cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoTrail {
    /// The log has no time yet.
    NotBegun,
    /// The position belongs to another cluster or history.
    ForeignPosition,
}

impl ChangesQuery {
    /// Without a quorum, a member that is cut off would report for ever that its trail has no new entry.
    pub fn is_linearizable(&self) -> bool {
        matches!(self, ChangesQuery::Trail { .. } | ChangesQuery::Stamps { is_linearizable: true, .. })
    }

    /// Whether a later reading of the leader's clock would allow a better answer.
    pub(crate) fn needs_newer_time(&self, state: &State, wall_ms: i64) -> bool {
        match *self {
            ChangesQuery::RevisionAt { unix_ms } => !TimeInLog::of(state, unix_ms).is_final(unix_ms, wall_ms),
            ChangesQuery::Trail { .. } => state.kv.stamps.clock.beginning().is_none(),
            ChangesQuery::Stamps { .. } | ChangesQuery::Times(_) => false,
        }
    }

    /// The caller has checked that the user may ask.
    pub(crate) fn answer(&self, state: &State, principal: Principal<'_>) -> ChangesAnswer {
        match self {
            ChangesQuery::Stamps { key, range_end, changes, .. } => {
                let range = KeyRange::new(key.clone(), range_end.clone());
                let hides_authors = state.auth.check_admin(principal.user).is_err();
                let answer = |(key, revision): &(Bytes, Revision)| {
                    if !range.contains(key) {
                        return Err(NoStamp::NoSuchChange);
                    }
                    let Stamp { unix_ms, author } = stamp_of(state, key, *revision)?;
                    Ok(ShownStamp { unix_ms, author: if hides_authors { None } else { Some(author) } })
                };
                ChangesAnswer::Stamps {
                    stamps: changes.iter().take(ASKED_MAX).map(answer).collect(),
                    hides_authors,
                }
            }
            ChangesQuery::Times(revisions) => {
                let time_of = |revision: &Revision| Some(state.kv.stamps.of_revision(*revision)?.unix_ms);
                ChangesAnswer::Times(revisions.iter().take(ASKED_MAX).map(time_of).collect())
            }
            ChangesQuery::RevisionAt { unix_ms } => ChangesAnswer::RevisionAt(TimeInLog::of(state, *unix_ms)),
            ChangesQuery::Trail { after } => ChangesAnswer::Trail(TrailPage::of(state, *after)),
        }
    }
}

impl TimeInLog {
    fn of(state: &State, unix_ms: i64) -> TimeInLog {
        let stamps = &state.kv.stamps;
        let with_time = |revision| (revision, stamps.of_revision(revision).and_then(|stamp| stamp.unix_ms));
        TimeInLog {
            revision: revision_at(state, unix_ms).map(with_time),
            now_ms: stamps.clock.now_ms(),
            beginning: stamps.clock.beginning(),
            compacted: Revision(state.kv.compact_revision()),
            has_stamps: state.version >= STAMPS_SINCE,
        }
    }

    /// Whether the answer needs no newer reading of the leader's clock. One that was ahead may have been set since.
    pub fn is_final(&self, unix_ms: i64, true_ms: i64) -> bool {
        let is_plausible =
            |now_ms| unix_ms < now_ms && now_ms <= true_ms.saturating_add(CLOCK_DIFFERENCE_MS_MAX);
        !self.has_stamps || self.now_ms.is_some_and(is_plausible)
    }
}

impl TrailPage {
    fn of(state: &State, after: Option<(TrailId, Position)>) -> Result<TrailPage, NoTrail> {
        let beginning = state.kv.stamps.clock.beginning().ok_or(NoTrail::NotBegun)?;
        let own = TrailId {
            began_ms: beginning.unix_ms.cast_unsigned(),
            history: state.seen.epoch(HistoryId::FOUNDER),
        };

        let (earlier, position) = after.unwrap_or((own, Position::FIRST));
        if earlier != own || !position.is_within(state) {
            return Err(NoTrail::ForeignPosition);
        }
        Ok(TrailPage { trail: own, entries: trail(state, position) })
    }
}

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

/// The last revision at or before a time.
pub fn revision_at(state: &State, unix_ms: i64) -> Result<Revision, UnknownTime> {
    state.kv.stamps.revision_at(unix_ms, state.kv.compacted()..=state.kv.current())
}

/// A place in the trail: the next change of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

impl Encoded for Vec<(Bytes, Revision)> {
    fn to_bytes(&self) -> Bytes {
        bytes_of(|e| {
            e.list_len(self.len());
            for (key, revision) in self {
                e.bytes(key).i64(revision.0);
            }
        })
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder(bytes);
        (0..d.list_len()?).map(|_| Ok((d.bytes()?, Revision(d.i64()?)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::{Detail, LeaderTime, StampedClient};

    #[test]
    fn trail_counts_the_changes_of_roles_that_are_no_longer_kept() {
        const ADDED_COUNT: u64 = 10_000;
        let mut state = State::new();
        let stamps = &mut state.kv.stamps;
        stamps.clock.advance(LeaderTime::new(1_800_000_000_000, 0, false), Revision(2));
        for number in 0..ADDED_COUNT {
            let details = [Detail::new("role", format!("{number:0100}"))];
            stamps.add_admin_change(
                Revision(1),
                &StampedClient::new(String::new(), None),
                "role add",
                &details,
            );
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

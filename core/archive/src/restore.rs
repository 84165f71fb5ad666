//! The state of a cluster at a moment.

use std::collections::{BTreeMap, HashMap};

use holdfast_core::base::{Key, KeyRange, LeaseId, LogIndex};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::mvcc::Record;

use crate::catalog::{Catalog, Generation};
use crate::clock::Ambiguous;
use crate::link::ArchivedMoment;
use crate::objects::{BaseState, DamagedObject, ObjectReadError, Objects};
use crate::replay::{Goal, Keys, LinkReplayError, Replay, Unreachable};

/// The TTL of a lease that no sample has seen. Without a lease, a restored lock would be held for ever.
pub const UNKNOWN_TTL_S: i64 = 60;

/// A state without earlier revisions, since those of an hour may not fit in memory.
#[derive(Debug)]
pub struct Restored {
    pub moment: ArchivedMoment,
    /// Its users and roles are those of the base.
    pub backup: Backup,
    pub version: ClusterVersion,
    /// Later users and roles, as in `Tables`.
    pub accounts: Option<Vec<u8>>,
    /// The next sample has other users or roles, so these may have changed before the moment.
    pub has_uncertain_accounts: bool,
    /// The leases that have got `UNKNOWN_TTL_S`.
    pub guessed_leases: Vec<LeaseId>,
    /// The base had alarms, which are not restored.
    pub had_alarms: bool,
    /// The last put of each key, in the order of revisions.
    pub records: Vec<Record>,
    /// Damaged objects without which the moment could be restored.
    pub damage: Vec<DamagedObject>,
    /// Why newer bases could not be read. The moment could be restored without them.
    pub unread_bases: Vec<ObjectReadError>,
}

#[derive(Debug, thiserror::Error)]
pub enum ArchiveRestoreError {
    #[error(transparent)]
    Replay(#[from] LinkReplayError),
    #[error("{0}")]
    Ambiguous(Ambiguous),
}

impl From<ObjectReadError> for ArchiveRestoreError {
    fn from(error: ObjectReadError) -> ArchiveRestoreError {
        ArchiveRestoreError::Replay(error.into())
    }
}

#[derive(Clone)]
struct LiveKeys<'a> {
    range: &'a KeyRange,
    records: HashMap<Key, Record>,
}

impl Keys for LiveKeys<'_> {
    fn apply(&mut self, record: Record) {
        if record.is_tombstone() {
            self.records.remove(&record.key);
        } else if self.range.contains(&record.key) {
            self.records.insert(record.key.clone(), record);
        }
    }
}

impl Restored {
    /// Cost: memory for the keys and values in `range`.
    pub fn read(
        objects: &dyn Objects,
        generation: &Generation,
        goal: Goal,
        range: &KeyRange,
    ) -> Result<Restored, ArchiveRestoreError> {
        let Replay {
            keys,
            base: BaseState { backup, version },
            moment,
            tables,
            later_tables,
            damage,
            unread_bases,
            ..
        } = replay_unless_ambiguous(objects, generation, goal, range)?;
        let mut records: Vec<Record> = keys.records.into_values().collect();
        records.sort_unstable_by_key(|record| (record.main, record.sub));

        let later = later_tables.unwrap_or_default();
        let (mut leases, accounts) = match tables {
            Some(tables) => (tables.leases, tables.accounts),
            None => (BTreeMap::from_iter(backup.leases.iter().map(|lease| (lease.id.0, lease.ttl_s))), None),
        };
        let mut guessed_leases = Vec::new();
        for id in records.iter().map(|record| record.lease.0).filter(|id| *id != 0) {
            leases.entry(id).or_insert_with(|| {
                later.granted.get(&id).copied().unwrap_or_else(|| {
                    guessed_leases.push(LeaseId(id));
                    UNKNOWN_TTL_S
                })
            });
        }

        let had_alarms = !backup.alarms.is_empty();
        let lease =
            |(id, ttl_s)| LeaseRecord { id: LeaseId(id), ttl_s, remaining_s: 0, granted: LogIndex(0) };
        let backup = Backup {
            revision: moment.revision,
            compact_revision: moment.revision,
            leases: leases.into_iter().map(lease).collect(),
            // Those of the base may have been disarmed since, and a cause that remains raises them again.
            alarms: Vec::new(),
            ..backup
        };
        let has_uncertain_accounts =
            later.accounts.is_some() && accounts.is_some() && later.accounts != accounts;
        Ok(Restored {
            moment,
            backup,
            version,
            accounts,
            has_uncertain_accounts,
            guessed_leases,
            had_alarms,
            records,
            damage,
            unread_bases,
        })
    }
}

fn replay_unless_ambiguous<'a>(
    objects: &dyn Objects,
    generation: &Generation,
    goal: Goal,
    range: &'a KeyRange,
) -> Result<Replay<LiveKeys<'a>>, ArchiveRestoreError> {
    if let Goal::Time(unix_ms) = goal
        && let Some(ambiguous) = Ambiguous::find(objects, generation, unix_ms)?
    {
        return Err(ArchiveRestoreError::Ambiguous(ambiguous));
    }

    let may_be_after_goal = |shown_ms: i64| match goal {
        Goal::Time(unix_ms) => generation.may_be_after(shown_ms, unix_ms),
        Goal::Latest | Goal::Revision(_) => false,
    };

    let empty = LiveKeys { range, records: HashMap::new() };
    let replay = match Replay::run(objects, generation, goal, &empty) {
        // After a base or a sample of a clock that was behind, the goal may only seem to be in a gap.
        Err(LinkReplayError::Unreachable(Unreachable {
            damage,
            before: Some(before),
            after: Some(after),
        })) if damage.is_empty() && may_be_after_goal(before.unix_ms) => {
            return Err(ArchiveRestoreError::Ambiguous(Ambiguous::next_to(&[before, after])));
        }
        result => result?,
    };
    let may_end_early = match (goal, replay.next) {
        (Goal::Time(unix_ms), Some(next)) => {
            generation.may_end_before(replay.moment.unix_ms..next.unix_ms, unix_ms)
        }
        _ => false,
    };
    if replay.ends_in_detour() || may_be_after_goal(replay.shown_ms) || may_end_early {
        return Err(ArchiveRestoreError::Ambiguous(Ambiguous::next_to(&[replay.moment])));
    }
    Ok(replay)
}

impl Catalog {
    /// The generation of a goal. `None`: the user must choose, because the newest may be that of an empty cluster, and
    /// because revisions can repeat.
    pub fn generation_of(&self, goal: Goal) -> Option<&Generation> {
        let has_goal = |generation: &&Generation| match (goal, generation.extent()) {
            (Goal::Time(unix_ms), Some((first, last))) => {
                (first.unix_ms..=last.unix_ms).contains(&unix_ms) || generation.is_ambiguous(unix_ms)
            }
            _ => true,
        };
        match (&self.generations[..], &self.generations.iter().filter(has_goal).collect::<Vec<_>>()[..]) {
            ([only], _) | (_, &[only]) => Some(only),
            _ => None,
        }
    }
}

//! Finds the fork of two histories, and what each has done since.
//!
//! Both sides give the same revisions to other changes, so only the changes themselves show the fork.

use std::collections::BTreeMap;

use holdfast_core::base::Key;

use super::log::{Keys, Log, SideChange, holders};

/// So many revisions without a remaining key, just before a compaction, are taken for those that a restore or a forced
/// start has skipped.
const BUMP_REVISIONS_MIN: i64 = 1_000_000;

/// How two logs differ. Each array has an element for each side.
pub struct Comparison {
    /// The last revision that both have. Unless `is_exact`, the last one that both are known to have.
    pub shared_revision: i64,
    /// False if a compaction has removed the changes around the fork, so that the keys were compared.
    pub is_exact: bool,
    /// The first revision that is known to be a side's own. Those before it may be from before the fork.
    pub first_own: [i64; 2],
    /// The deletions since the fork that a compaction has removed.
    pub hidden_deletions: [Vec<SideChange>; 2],
    /// The keys that differ now, in their order.
    pub differences: Vec<Difference>,
    pub double_locks: Vec<DoubleLock>,
}

pub struct Difference {
    /// The last change since the fork. At least one side has one.
    pub last: [Option<SideChange>; 2],
    /// Only one side has the key, and a compaction hides whether the other has had and deleted it.
    pub is_doubtful: bool,
}

/// A lock or an election that has another holder on each side.
pub struct DoubleLock {
    pub name: Key,
    pub holders: [SideChange; 2],
}

/// The revisions between which the fork lies.
struct Fork {
    shared_revision: i64,
    /// The first revision that is known to differ.
    split_revision: i64,
}

impl Difference {
    pub fn key(&self) -> &Key {
        &self.last.iter().flatten().next().expect("one side has changed the key").key
    }

    pub fn is_conflict(&self) -> bool {
        self.is_doubtful || self.last.iter().all(Option::is_some)
    }
}

impl Comparison {
    /// `shared_revision_max`: later changes are a side's own, even if they are equal.
    pub fn of(logs: &[Log; 2], shared_revision_max: i64) -> Comparison {
        let now = logs.each_ref().map(|log| log.keys_at(log.revision));
        let exact = exact_fork(logs);
        let is_exact = exact.is_some();
        let fork = exact.unwrap_or_else(|| estimated_fork(logs, &now));
        let fork = Fork {
            shared_revision: fork.shared_revision.min(shared_revision_max),
            split_revision: fork.split_revision.min(shared_revision_max.saturating_add(1)),
        };

        let mut hidden_deletions = [Vec::new(), Vec::new()];
        let mut changed: BTreeMap<&[u8], Difference> = BTreeMap::new();
        let unchanged = || Difference { last: [None, None], is_doubtful: false };
        for (side, log) in logs.iter().enumerate() {
            for change in log.after(fork.shared_revision) {
                changed.entry(&change.key).or_insert_with(unchanged).last[side] = Some(change.clone());
            }
            if log.compact_revision <= fork.shared_revision {
                continue;
            }

            let other = 1 - side;
            let has_skipped = has_skipped_after(log, fork.shared_revision);
            let at_fork = logs[other].keys_at(fork.shared_revision);
            for (key, change) in now[other].iter().filter(|(key, _)| !now[side].contains_key(*key)) {
                let Some(put) = change.put else { continue };
                let has_existed = put.create_revision <= fork.shared_revision
                    || at_fork.get(key).is_some_and(|then| then.put.is_some());
                if has_existed {
                    let deletion = SideChange { key: change.key.clone(), revision: 0, put: None };
                    changed.entry(key).or_insert_with(unchanged).last[side] = Some(deletion.clone());
                    hidden_deletions[side].push(deletion);
                } else if put.create_revision < fork.split_revision && !has_skipped {
                    changed.entry(key).or_insert_with(unchanged).is_doubtful = true;
                }
            }
            hidden_deletions[side].sort_by(|one, other| one.key.cmp(&other.key));
        }

        let content = |side: usize, key: &[u8]| now[side].get(key).and_then(|change| change.content());
        changed.retain(|key, _| content(0, key) != content(1, key));
        Comparison {
            shared_revision: fork.shared_revision,
            is_exact,
            first_own: [fork.split_revision; 2],
            hidden_deletions,
            differences: changed.into_values().collect(),
            double_locks: double_locks(&now),
        }
    }

    /// Whether a compaction hides if this side has changed the key since the fork.
    pub fn is_in_doubt(&self, difference: &Difference, side: usize) -> bool {
        let may_be_shared = |change: &SideChange| (1..self.first_own[side]).contains(&change.revision);
        difference.is_doubtful
            || (difference.is_conflict() && difference.last[side].as_ref().is_some_and(may_be_shared))
    }
}

/// `None`: the sides already differ at the later one of their compactions.
fn exact_fork([one, other]: &[Log; 2]) -> Option<Fork> {
    let start = one.compact_revision.max(other.compact_revision);
    let end = one.revision.min(other.revision);
    let [then, other_then] = [one, other].map(|log| {
        let mut keys = log.keys_at(start);
        keys.retain(|_, change| change.put.is_some());
        keys
    });
    if start > end || then != other_then {
        return None;
    }

    let later = [one.after(start), other.after(start)];
    let equal_count = later[0].iter().zip(later[1]).take_while(|(one, other)| one == other).count();
    let first_own = later.iter().filter_map(|changes| changes.get(equal_count)).map(|it| it.revision).min();
    let shared_revision = first_own.map_or(end, |revision| end.min(revision - 1));
    Some(Fork { shared_revision, split_revision: shared_revision + 1 })
}

fn estimated_fork(logs: &[Log; 2], now: &[Keys; 2]) -> Fork {
    let first_own = |side: usize| {
        let other = &logs[1 - side];
        // A compaction would have kept the change, or a later one of its key.
        let has_no_later = |change: &SideChange| {
            now[1 - side].get(&*change.key).is_some_and(|last| last.revision <= change.revision)
        };
        let is_own = |change: &&SideChange| {
            let would_be_kept = change.revision > other.compact_revision || has_no_later(change);
            would_be_kept && !other.contains(change)
        };
        logs[side].changes.iter().find(is_own).map_or(i64::MAX, |change| change.revision)
    };
    let end = logs[0].revision.min(logs[1].revision);
    let split_revision = first_own(0).min(first_own(1)).min(end + 1);

    let shared = logs[0].until(split_revision - 1).iter().rev().find(|change| logs[1].contains(change));
    Fork { shared_revision: shared.map_or(1, |change| change.revision), split_revision }
}

/// Whether the side has left the revisions after this one unused, so that it has never had the other side's.
fn has_skipped_after(log: &Log, shared_revision: i64) -> bool {
    let last_kept = log.until(log.compact_revision).last().map_or(1, |change| change.revision);
    last_kept <= shared_revision && log.compact_revision - last_kept >= BUMP_REVISIONS_MIN
}

fn double_locks(now: &[Keys; 2]) -> Vec<DoubleLock> {
    let [first, second] = now.each_ref().map(holders);
    let double = first.into_iter().filter_map(|(name, one)| {
        let other = *second.get(name).filter(|other| other.key != one.key)?;
        Some(DoubleLock { name: name.into(), holders: [one.clone(), other.clone()] })
    });
    double.collect()
}

#[cfg(test)]
mod tests {
    use super::super::log::{SidePut, digest_of};
    use super::*;

    /// The log of writes such as `k=v`, and `k` for a deletion, which begin at revision 2.
    fn log(writes: &str, compact_revision: i64) -> Log {
        let mut changes: Vec<SideChange> = Vec::new();
        for (write, revision) in writes.split(' ').zip(2..) {
            let (key, value) = write.split_once('=').map_or((write, None), |(key, value)| (key, Some(value)));
            let before = changes.iter().rfind(|it| &*it.key == key.as_bytes()).and_then(|it| it.put);
            let create_revision = before.map_or(revision, |put| put.create_revision);
            let put =
                value.map(|value| SidePut { create_revision, lease: 0, digest: digest_of(value.as_bytes()) });
            changes.push(SideChange { key: key.as_bytes().into(), revision, put });
        }

        let whole = Log::new(changes.len() as i64 + 1, 0, changes);
        let kept = whole.keys_at(compact_revision).into_values().filter(|it| it.put.is_some());
        let changes = kept.chain(whole.after(compact_revision)).cloned().collect();
        Log::new(whole.revision.max(compact_revision), compact_revision, changes)
    }

    fn compare(logs: &[Log; 2]) -> Comparison {
        Comparison::of(logs, i64::MAX)
    }

    /// Each key that differs, with the sides that have changed it.
    fn differences(comparison: &Comparison) -> String {
        let each = comparison.differences.iter().map(|it| {
            let sides = [("A", it.last[0].is_some()), ("B", it.last[1].is_some()), ("?", it.is_doubtful)];
            let sides: String = sides.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
            format!("{}:{sides}", String::from_utf8_lossy(it.key()))
        });
        each.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn fork_is_the_first_change_that_differs() {
        for compact_revision in [0, 2, 3] {
            let logs = [log("a=1 b=1 a=2 c=1 e=1", compact_revision), log("a=1 b=1 a=3 b e=1 d=1", 0)];
            let comparison = compare(&logs);
            assert_eq!((comparison.shared_revision, comparison.is_exact), (3, true));
            assert_eq!(differences(&comparison), "a:AB b:B c:A d:B");
        }
    }

    #[test]
    fn side_without_writes_ends_at_the_fork() {
        let comparison = compare(&[log("a=1", 0), log("a=1 b=1", 0)]);
        assert_eq!((comparison.shared_revision, differences(&comparison).as_str()), (2, "b:B"));
    }

    #[test]
    fn compacted_deletion_is_found_by_its_key() {
        let comparison = compare(&[log("a=1 b=1 c=1 d=1", 0), log("a=1 b=1 e=1 a f=1", 6)]);
        assert_eq!((comparison.shared_revision, comparison.is_exact), (3, false));
        assert_eq!(differences(&comparison), "a:B c:A d:A e:B f:B");
    }

    #[test]
    fn key_that_may_be_from_before_the_fork_is_doubtful() {
        let comparison = compare(&[log("a=1 b=1 c=1 d=1", 0), log("a=1 b=1 b e=1", 5)]);
        assert_eq!(differences(&comparison), "b:A? c:A? d:A e:B");
    }

    #[test]
    fn raised_revision_of_a_restore_hides_nothing() {
        let comparison = compare(&[log("a=1 b=1 c=1 a", 0), log("a=1 b=1", 1_000_000_000)]);
        assert_eq!((comparison.shared_revision, differences(&comparison).as_str()), (3, "a:A c:A"));
    }
}

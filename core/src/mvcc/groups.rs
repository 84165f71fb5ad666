//! The sizes of the groups of keys that have a quota. They are not replicated.
//!
//! After new rules, the history is counted in slices, in the order of revisions. Meanwhile a change counts only if the
//! count has passed its record.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::Rev;
use super::usage::size;
use super::{Mvcc, RecordRef};
use crate::footprint::{block_bytes, entry_bytes};
use crate::quotas::{GroupUse, Match, QuotaRules};

/// The groups of one rule. Its further names share one quota.
const GROUPS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Groups {
    counted: Option<GroupSizes>,
    counting: Option<GroupSizes>,
}

#[derive(Debug)]
pub(crate) struct GroupSizes {
    pub rules: Arc<QuotaRules>,
    /// The first record that is not counted. `None`: all are.
    next: Option<Rev>,
    /// For each rule, the records without an entry in `by_name`. While there are any, the rule gets no further entry.
    by_rule: Vec<GroupSize>,
    /// The groups of the rules with a star, each with its rule. None is empty.
    by_name: BTreeMap<Box<[u8]>, (usize, GroupSize)>,
    /// For each rule, its entries in `by_name`.
    name_counts: Vec<usize>,
    name_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupSize {
    pub bytes: u64,
    history_bytes: u64,
}

impl Mvcc {
    /// The groups by the last rules whose count is complete.
    pub(crate) fn group_sizes(&self) -> Option<&GroupSizes> {
        self.groups.counted.as_ref()
    }

    /// Whether the groups of new rules are being counted.
    pub fn is_counting(&self) -> bool {
        self.groups.counting.is_some()
    }

    /// Begins or continues to count the groups of these rules, with a unit of `work` for each record.
    pub(crate) fn count_groups(&mut self, rules: &Arc<QuotaRules>, work: &mut u32) {
        let has_rules = |sizes: &GroupSizes| Arc::ptr_eq(&sizes.rules, rules);
        let counting = self.groups.counting.take().filter(has_rules);
        self.groups.counted.take_if(|_| rules.is_empty());
        if rules.is_empty() || self.groups.counted.as_ref().is_some_and(has_rules) {
            return;
        }

        let mut sizes = counting.unwrap_or_else(|| GroupSizes::new(Arc::clone(rules)));
        for record in self.history.iter_from(sizes.next.take().unwrap_or_default()) {
            if *work == 0 {
                self.groups.counting = Some(GroupSizes { next: Some(record.rev()), ..sizes });
                return;
            }
            *work -= 1;

            sizes.change(record.key, |group| {
                let newest =
                    self.index.get(record.key, &self.history).expect("each record is in the index").newest();
                group.add(&record, !newest.live || newest.rev() != record.rev());
            });
        }
        self.groups.counted = Some(sizes);
    }
}

impl Groups {
    pub fn is_used(&self) -> bool {
        self.counted.is_some() || self.counting.is_some()
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.counted.iter().chain(&self.counting).map(|sizes| sizes.name_bytes).sum()
    }

    /// Counts the newest record of a key. `before`: the previous one, if the key existed.
    pub fn add(&mut self, record: &RecordRef, before: Option<&RecordRef>) {
        for sizes in self.counted.iter_mut().chain(&mut self.counting) {
            let is_counted = sizes.has_passed(record);
            let before = before.filter(|before| sizes.has_passed(before));
            sizes.change(record.key, |group| {
                group.history_bytes += before.map_or(0, size);
                if is_counted {
                    group.add(record, record.is_tombstone());
                }
            });
        }
    }

    pub fn remove(&mut self, record: &RecordRef) {
        for sizes in
            self.counted.iter_mut().chain(&mut self.counting).filter(|sizes| sizes.has_passed(record))
        {
            sizes.change(record.key, |group| {
                group.bytes -= size(record);
                group.history_bytes -= size(record);
            });
        }
    }
}

impl GroupSizes {
    fn new(rules: Arc<QuotaRules>) -> GroupSizes {
        let by_rule = vec![GroupSize::default(); rules.rules.len()];
        let name_counts = vec![0; rules.rules.len()];
        GroupSizes { rules, next: None, by_rule, by_name: BTreeMap::new(), name_counts, name_bytes: 0 }
    }

    fn has_passed(&self, record: &RecordRef) -> bool {
        self.next.is_none_or(|next| record.rev() < next)
    }

    fn accepts_names(&self, rule: usize) -> bool {
        self.rules.rules[rule].has_star
            && self.by_rule[rule].bytes == 0
            && self.name_counts[rule] < GROUPS_MAX
    }

    fn change(&mut self, key: &[u8], change: impl FnOnce(&mut GroupSize)) {
        let Some(Match { rule, name }) = self.rules.find(key) else { return };
        let name_bytes = entry_bytes::<Box<[u8]>, (usize, GroupSize)>() + block_bytes(name.len());
        let accepts_names = self.accepts_names(rule);
        let group = match self.by_name.get_mut(name) {
            Some((_, group)) => group,
            None if accepts_names => {
                self.name_counts[rule] += 1;
                self.name_bytes += name_bytes;
                &mut self.by_name.entry(name.into()).or_insert((rule, GroupSize::default())).1
            }
            None => return change(&mut self.by_rule[rule]),
        };

        change(group);
        if group.bytes == 0 {
            let (rule, _) = self.by_name.remove(name).expect("it has just been changed");
            self.name_counts[rule] -= 1;
            self.name_bytes -= name_bytes;
        }
    }

    /// The group that a put would count for: its name, unless it is that of the rule, and its size.
    pub fn get<'a>(&self, found: Match<'a>) -> (Option<&'a [u8]>, GroupSize) {
        match self.by_name.get(found.name) {
            Some((_, group)) => (Some(found.name), *group),
            None => (self.accepts_names(found.rule).then_some(found.name), self.by_rule[found.rule]),
        }
    }

    /// All groups that are not empty.
    pub fn uses(&self, store_quota_bytes: Option<u64>) -> impl Iterator<Item = GroupUse> {
        let of_rules = self.by_rule.iter().enumerate().map(|(rule, size)| (rule, None, size));
        let of_names = self.by_name.iter().map(|(name, (rule, size))| (*rule, Some(&name[..]), size));
        let used = of_rules.chain(of_names).filter(|(.., size)| size.bytes > 0);
        used.map(move |(rule, name, size)| size.of(self.rules.rules[rule].group(name, store_quota_bytes)))
    }
}

impl GroupSize {
    fn add(&mut self, record: &RecordRef, is_history: bool) {
        self.bytes += size(record);
        if is_history {
            self.history_bytes += size(record);
        }
    }

    pub fn of(self, group: GroupUse) -> GroupUse {
        GroupUse { bytes: self.bytes, history_bytes: self.history_bytes, ..group }
    }
}

impl Mvcc {
    /// Asserts that the size of each group equals a count from nothing.
    pub(super) fn assert_group_sizes(&self) {
        let Some(sizes) = &self.groups.counted else { return };
        let mut expected: BTreeMap<Vec<u8>, [u64; 2]> = BTreeMap::new();
        for record in self.history.iter_from(Rev::default()) {
            let Some(found) = sizes.rules.find(record.key) else { continue };
            let prefix = sizes.rules.rules[found.rule].group(sizes.get(found).0, None).prefix;
            let newest = self.newest_at(&self.index.locate(record.key, &self.history));
            let [bytes, history_bytes] = expected.entry(prefix).or_default();
            *bytes += size(&record);
            *history_bytes += if newest == Some(record) { 0 } else { size(&record) };
        }

        let counted = sizes.uses(None).map(|group| (group.prefix, [group.bytes, group.history_bytes]));
        assert_eq!(expected, counted.collect(), "each record counts for its group");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyRange, LeaseId};

    #[test]
    fn names_that_one_rule_leaks_take_no_group_from_another() {
        let rules = Arc::new("/jobs/*/ 1MB\n/teams/*/ 1MB".parse().expect("it is valid"));
        let mut store = Mvcc::new();
        store.begin();
        for number in 0..GROUPS_MAX + 10 {
            store.put(format!("/jobs/{number}/k").as_bytes(), b"v", LeaseId(0));
        }
        store.put(b"/teams/shop/k", b"v", LeaseId(0));
        store.put(b"/teams/web/k", b"v", LeaseId(0));
        store.end();

        store.count_groups(&rules, &mut u32::MAX.clone());
        let groups = store.group_sizes().expect("they are counted").uses(None);
        let teams: Vec<String> =
            groups.filter(|group| group.rule == 2).map(|group| group.to_string()).collect();
        assert_eq!(teams, ["/teams/shop/", "/teams/web/"]);
    }

    #[test]
    fn names_beyond_the_limit_share_a_group_until_it_is_empty() {
        let rules = Arc::new("*/ 1MB".parse().expect("it is valid"));
        let mut store = Mvcc::new();
        store.begin();
        for number in 0..GROUPS_MAX + 10 {
            store.put(format!("{number}/k").as_bytes(), b"v", LeaseId(0));
            store.count_groups(&rules, &mut (number as u32 % 3));
        }
        store.end();

        let group_count = |store: &Mvcc| {
            store.assert_invariants();
            store.group_sizes().expect("they are counted").uses(None).count()
        };
        assert_eq!(group_count(&store), GROUPS_MAX + 1);

        store.begin();
        store.delete_large_range(&KeyRange::all(), 1);
        store.end();
        store.write_tombstones(&mut u32::MAX.clone(), &mut |_| {});
        store.begin();
        store.put(b"other", b"v", LeaseId(0));
        store.end();
        store.compact(store.revision());
        store.compact_step(&mut u32::MAX.clone());
        assert_eq!((group_count(&store), store.groups.allocated_bytes()), (0, 0));
    }
}

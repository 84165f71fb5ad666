//! Compares what the auditor has received with what clients have sent.

use std::collections::BTreeMap;

use holdfast_core::base::{Key, LeaseId};
use holdfast_core::internal::changes::TrailEntry;
use holdfast_core::internal::stamp::{Author, Cause};
use holdfast_core::internal::state::State;

use super::Script;
use crate::small::audit::puts_of;
use crate::small::times::{KeyChange, key_changes};
use crate::small::{Outcome, require};

impl Script<'_> {
    pub(super) fn check_auditor(&mut self) -> Outcome {
        self.read_rest_of_trail()?;

        let state = self.cluster.node(0).state();
        let calls = self.cluster.calls_by_revision(state);
        key_changes(state).iter().try_for_each(|change| self.check_expiry(&calls, change))?;
        self.check_trail(&calls, state)?;
        self.check_roles()
    }

    fn read_rest_of_trail(&mut self) -> Outcome {
        loop {
            let number = self.ask_for_trail(0);
            self.cluster.await_reply(number)?.ok();
            self.trail_call = Some(number);
            if !self.take_trail_page() {
                return Ok(());
            }
        }
    }

    /// A change that no call has made is the expiry of a lease, whose author is the client that has requested it.
    fn check_expiry(&self, calls: &BTreeMap<i64, usize>, change: &KeyChange) -> Outcome {
        if calls.contains_key(&change.revision) {
            return Ok(());
        }

        let is_its_key = |(id, _): &&(LeaseId, usize)| *change.key == *format!("lease/{id}").as_bytes();
        let Some((id, grant)) = self.grants.iter().find(is_its_key) else { return Ok(()) };
        let expected = Author::new(Cause::Expiry(*id), self.cluster.client(*grant));
        let author = change.stamp.as_ref().map(|stamp| &stamp.author);
        require!(
            "read",
            "stamp-expiry",
            author == Some(&expected),
            "{change:?} has {author:?}, not {expected:?}"
        );
        Ok(())
    }

    /// The auditor has each revision once, or a gap for it, with all keys that its call has put.
    fn check_trail(&self, calls: &BTreeMap<i64, usize>, state: &State) -> Outcome {
        let mut keys: BTreeMap<i64, Vec<&Key>> = BTreeMap::new();
        let mut in_gaps = Vec::new();
        let mut last = 1;
        for entry in &self.trail {
            let (from, until) = match entry {
                TrailEntry::Key { revision, key, stamp, .. } => {
                    let is_new = !keys.entry(revision.0).or_default().contains(&key);
                    require!("read", "trail-once", is_new, "the trail repeats {entry:?}");
                    keys.entry(revision.0).or_default().push(key);
                    let change = KeyChange { revision: revision.0, key: key.clone(), stamp: stamp.clone() };
                    self.cluster.check_change(calls, &change)?;
                    self.check_expiry(calls, &change)?;
                    (revision.0, revision.0)
                }
                TrailEntry::CompactedRevisions { from, until } => {
                    in_gaps.push(from.0..=until.0);
                    (from.0, until.0)
                }
                TrailEntry::Admin(_) | TrailEntry::LostAdminChanges { .. } => continue,
            };
            require!(
                "read",
                "trail-order",
                (last..=last + 1).contains(&from),
                "{entry:?} follows revision {last}"
            );
            last = until;
        }

        let is_whole = |(revision, number): (&i64, &usize)| {
            let put_count = puts_of(&self.cluster.calls.list[*number].request).len();
            in_gaps.iter().any(|gap| gap.contains(revision))
                || keys.get(revision).map(Vec::len) >= Some(put_count)
        };
        let has_needless_gap = in_gaps.iter().any(|gap| *gap.end() >= state.kv.compact_revision());
        require!(
            "read",
            "trail-whole",
            last == state.kv.revision() && calls.iter().all(is_whole) && !has_needless_gap,
            "the trail ends at {last} of {}, lacks a key, or has too many gaps: {in_gaps:?}",
            state.kv.revision()
        );
        Ok(())
    }

    fn check_roles(&self) -> Outcome {
        let additions = self.trail.iter().filter_map(|entry| match entry {
            TrailEntry::Admin(change) if change.operation == "role add" => Some(change),
            _ => None,
        });
        let found: Vec<&[u8]> = additions.clone().map(|change| &change.details[0].value[..]).collect();
        let is_equal = found.iter().copied().eq(self.added_roles.iter().map(|(role, _)| role.as_bytes()));
        require!("read", "trail-roles", is_equal, "the trail has {} of {:?}", found.len(), self.added_roles);

        for (change, (role, number)) in additions.zip(&self.added_roles) {
            self.cluster.check_stamp(role, Some(&change.stamp), Cause::Request, *number)?;
        }
        Ok(())
    }
}

//! Compares what members say about changes with what their clients have sent, and when.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdfast_core::base::{Key, LeaseId, Revision};
use holdfast_core::internal::changes::{
    self, ASKED_MAX, ChangesAnswer, ChangesQuery, NoStamp, Position, TimeInLog, TrailEntry,
};
use holdfast_core::internal::stamp::{Author, Cause, Stamp, StampedClient};
use holdfast_core::internal::state::State;
use holdfast_core::{Request, Response};

use super::Script;
use super::answer_of;
use crate::plan::MS;
use crate::small::audit::{puts_of, revision_of_write};
use crate::small::calls::Call;
use crate::small::{Outcome, require};
use crate::world::{address_of, true_ms};

/// A change of a key, as a member knows it.
#[derive(Debug, PartialEq)]
struct KeyChange {
    revision: i64,
    key: Key,
    stamp: Option<Stamp>,
}

impl Script<'_> {
    pub(super) fn check_all(&mut self) -> Outcome {
        self.read_rest_of_trail()?;
        let times: Vec<i64> = (0..40).map(|_| true_ms(self.cluster.rng.below(self.cluster.now_ns))).collect();

        let state = self.cluster.node(0).state();
        let known = key_changes(state);
        for m in self.cluster.running() {
            let other = self.cluster.node(m).state();
            let is_equal = key_changes(other) == known
                && whole_trail(other) == whole_trail(state)
                && times
                    .iter()
                    .all(|it| changes::revision_at(other, *it) == changes::revision_at(state, *it));
            require!("read", "stamp-same-on-all", is_equal, "m{m} and m0 give different answers");
        }

        let calls = self.calls_by_revision(state);
        known.iter().try_for_each(|change| self.check_change(&calls, change))?;
        let logged_ms = known.iter().filter_map(|change| change.stamp.as_ref()?.unix_ms);
        require!("read", "stamp-times-ascend", logged_ms.is_sorted(), "the times of revisions go back");

        self.check_trail(&calls, state)?;
        self.check_roles()?;
        times.into_iter().try_for_each(|unix_ms| self.check_time(&calls, state, unix_ms))?;

        // Members have given these answers in any state.
        for call in &self.cluster.calls.list {
            if let Request::Changes(query) = &call.request
                && let ChangesQuery::RevisionAt { unix_ms } = **query
                && let Some(ChangesAnswer::RevisionAt(TimeInLog { revision: Ok((revision, _)), .. })) =
                    answer_of(call)
            {
                self.check_answer(&calls, unix_ms, revision.0)?;
            }
        }
        self.check_shown_stamps(&known)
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

    /// A client that asks any member receives the stamps that have been checked.
    fn check_shown_stamps(&mut self, known: &[KeyChange]) -> Outcome {
        let known = &known[known.len().saturating_sub(ASKED_MAX)..];
        let changes =
            known.iter().map(|change| (change.key.to_vec().into(), Revision(change.revision))).collect();
        let query =
            ChangesQuery::Stamps { key: "\0".into(), range_end: "\0".into(), changes, is_linearizable: true };
        let m = self.cluster.other_than(&[]);
        let number = self.ask(m, query);
        self.cluster.await_reply(number)?.ok();

        let stamps =
            known.iter().map(|change| change.stamp.clone().map(Into::into).ok_or(NoStamp::NotRecorded));
        let expected = ChangesAnswer::Stamps { stamps: stamps.collect(), hides_authors: false };
        let is_equal = answer_of(&self.cluster.calls.list[number]) == Some(&expected);
        require!("read", "stamp-shown", is_equal, "m{m} shows other stamps than it has");
        Ok(())
    }

    /// The numbers of the calls whose revision is known: from their response, or from the value in the store.
    fn calls_by_revision(&self, state: &State) -> BTreeMap<i64, usize> {
        let by_value: BTreeMap<Vec<u8>, i64> =
            state.kv.history(0, 0).map(|it| (it.value.to_vec(), it.main)).collect();
        let revision_of = |call: &Call| match call.response() {
            Some(Response::LeaseRevoke { header }) => Some(header.revision),
            Some(_) => revision_of_write(call),
            None => by_value.get(&puts_of(&call.request).first()?.value[..]).copied(),
        };

        let calls = self.cluster.calls.list.iter().enumerate();
        calls.filter_map(|(number, call)| Some((revision_of(call)?, number))).collect()
    }

    fn client(&self, number: usize) -> StampedClient {
        StampedClient::new(self.cluster.calls.list[number].user().to_owned(), Some(address_of(number as u64)))
    }

    /// The true times between which a call has entered the log.
    fn span_ns(&self, number: usize) -> RangeInclusive<u64> {
        let call = &self.cluster.calls.list[number];
        let reply = call.reply.as_ref().filter(|reply| reply.result.is_ok());
        call.sent_ns..=reply.map_or(self.cluster.now_ns, |reply| reply.at_ns)
    }

    fn touches_wrong_clock(&self, span_ns: &RangeInclusive<u64>) -> bool {
        // The clock that ends it also hides the times that it contradicts by its skew.
        let margin_ns = 2 * self.skew_ms as u64 * MS;
        self.wrong_ns
            .iter()
            .any(|it| it.start <= *span_ns.end() + margin_ns && *span_ns.start() <= it.end + margin_ns)
    }

    fn check_change(&self, calls: &BTreeMap<i64, usize>, change: &KeyChange) -> Outcome {
        let what = format!("revision {} of {}", change.revision, String::from_utf8_lossy(&change.key));
        if let Some(&number) = calls.get(&change.revision) {
            let cause = match self.cluster.calls.list[number].request {
                Request::LeaseRevoke { id } => Cause::Revocation(id),
                _ => Cause::Request,
            };
            return self.check_stamp(&what, change.stamp.as_ref(), cause, number);
        }

        let is_its_key = |(id, _): &&(LeaseId, usize)| *change.key == *format!("lease/{id}").as_bytes();
        let Some((id, grant)) = self.grants.iter().find(is_its_key) else { return Ok(()) };
        let expected = Author::new(Cause::Expiry(*id), self.client(*grant));
        let author = change.stamp.as_ref().map(|stamp| &stamp.author);
        require!(
            "read",
            "stamp-expiry",
            author == Some(&expected),
            "{what} has {author:?}, not {expected:?}"
        );
        Ok(())
    }

    fn check_stamp(&self, what: &str, stamp: Option<&Stamp>, cause: Cause, number: usize) -> Outcome {
        let span_ns = self.span_ns(number);
        let is_due = *span_ns.start() >= self.upgrade_ns.end;
        let is_allowed = *span_ns.end() >= self.upgrade_ns.start;
        let is_as_due = if stamp.is_some() { is_allowed } else { !is_due };
        require!("read", "stamp-since-upgrade", is_as_due, "{what}, of {span_ns:?} ns, has {stamp:?}");
        let Some(stamp) = stamp else { return Ok(()) };

        // A member that has not applied the new version yet adds no address.
        let mut expected = Author::new(cause, self.client(number));
        if !is_due && stamp.author.client.address.is_none() {
            expected.client.address = None;
        }
        require!("read", "stamp-author", stamp.author == expected, "{what} has {stamp:?}, not {expected:?}");

        let allowed_ms = true_ms(*span_ns.start()) - self.skew_ms..=true_ms(*span_ns.end()) + self.skew_ms;
        let is_right = match stamp.unix_ms {
            Some(unix_ms) => allowed_ms.contains(&unix_ms),
            None => self.touches_wrong_clock(&span_ns),
        };
        require!(
            "read",
            "stamp-time",
            is_right,
            "{what} has the time {:?}, not {allowed_ms:?}",
            stamp.unix_ms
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
                    self.check_change(
                        calls,
                        &KeyChange { revision: revision.0, key: key.clone(), stamp: stamp.clone() },
                    )?;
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
            self.check_stamp(role, Some(&change.stamp), Cause::Request, *number)?;
        }
        Ok(())
    }

    /// A time has a revision if it lies between two changes that are readable, and had right clocks.
    fn check_time(&self, calls: &BTreeMap<i64, usize>, state: &State, at_ms: i64) -> Outcome {
        let answer = changes::revision_at(state, at_ms);
        if let Ok(revision) = answer {
            return self.check_answer(calls, at_ms, revision.0);
        }

        let mut spans = calls.range(state.kv.compact_revision()..).map(|(_, number)| self.span_ns(*number));
        let before = spans.clone().rfind(|span| true_ms(*span.end()) + self.skew_ms < at_ms);
        let after = spans.find(|span| true_ms(*span.start()) - self.skew_ms > at_ms);
        let around_ns = before.zip(after).map(|(before, after)| *before.start()..=*after.end());

        let is_due =
            around_ns.is_some_and(|it| *it.start() >= self.upgrade_ns.end && !self.touches_wrong_clock(&it));
        require!("read", "stamp-time-has-revision", !is_due, "{at_ms} is refused with {answer:?}");
        Ok(())
    }

    /// The revision includes all changes that were acknowledged before the time, and none that was sent after it.
    fn check_answer(&self, calls: &BTreeMap<i64, usize>, at_ms: i64, answer: i64) -> Outcome {
        for (revision, number) in calls {
            let span_ns = self.span_ns(*number);
            let is_right = if *revision <= answer {
                true_ms(*span_ns.start()) - self.skew_ms <= at_ms
            } else {
                true_ms(*span_ns.end()) + self.skew_ms > at_ms
            };
            require!(
                "read",
                "stamp-revision-at",
                is_right,
                "{at_ms} has the revision {answer}, but revision {revision} was made in {span_ns:?} ns"
            );
        }

        let last = changes::revision_at(self.cluster.node(0).state(), at_ms);
        let at_ns = (at_ms - true_ms(0)) as u64 * MS;
        require!(
            "read",
            "stamp-answer-stays",
            last.is_err() || last == Ok(Revision(answer)) || self.touches_wrong_clock(&(at_ns..=at_ns)),
            "{at_ms} had the revision {answer}, and has {last:?} at the end"
        );
        Ok(())
    }
}

/// All changes that a client can still read, ascending by revision.
fn key_changes(state: &State) -> Vec<KeyChange> {
    let compacted = state.kv.compact_revision();
    let is_readable = |main, key: &[u8]| {
        main >= compacted || state.kv.get(key, compacted).is_some_and(|it| it.main == main)
    };

    let records = state.kv.history(0, 0).filter(|record| is_readable(record.main, record.key));
    records
        .map(|record| KeyChange {
            revision: record.main,
            key: record.key.into(),
            stamp: changes::stamp_of(state, record.key, Revision(record.main)).ok(),
        })
        .collect()
}

fn whole_trail(state: &State) -> Vec<(TrailEntry, Position)> {
    let mut trail = changes::trail(state, Position::FIRST);
    while let Some((_, position)) = trail.last()
        && let page = changes::trail(state, *position)
        && !page.is_empty()
    {
        trail.extend(page);
    }
    trail
}

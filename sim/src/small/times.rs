//! Compares what members say about changes with what their clients have sent, and when.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use holdfast_core::base::{Key, Revision};
use holdfast_core::internal::changes::{
    self, ASKED_MAX, ChangesAnswer, ChangesQuery, NoStamp, Position, ShownStamp, TimeInLog, TrailEntry,
};
use holdfast_core::internal::stamp::{Author, Cause, Stamp, StampedClient};
use holdfast_core::internal::state::State;
use holdfast_core::{Request, Response};

use super::audit::{puts_of, revision_of_write};
use super::calls::Call;
use super::cluster::Cluster;
use super::{Outcome, require};
use crate::plan::MS;
use crate::world::{address_of, true_ms};

/// What a world has done to the wall clocks, and since when its members record times.
#[derive(Default)]
pub struct Clocks {
    /// All clocks differ from the true time by at most this, unless they are wrong.
    pub skew_ms: i64,
    /// When a member with a wrong clock may have led.
    pub wrong_ns: Vec<Range<u64>>,
    /// Changes that were acknowledged before the first have no stamp. Those that were sent after the second have one.
    pub upgrade_ns: Range<u64>,
}

/// A change of a key, as a member knows it.
#[derive(Debug, PartialEq)]
pub(super) struct KeyChange {
    pub revision: i64,
    pub key: Key,
    pub stamp: Option<Stamp>,
}

impl Cluster {
    /// Checks the times and authors of a cluster whose members have all applied the same changes.
    pub(super) fn check_times(&mut self) -> Outcome {
        let now_ns = self.now_ns();
        let times: Vec<i64> = (0..40).map(|_| true_ms(self.rng.below(now_ns))).collect();

        let first = self.running().next().expect("the cluster serves");
        let state = self.node(first).state();
        let known = key_changes(state);
        for m in self.running() {
            let other = self.node(m).state();
            let is_equal = key_changes(other) == known
                && whole_trail(other) == whole_trail(state)
                && times
                    .iter()
                    .all(|it| changes::revision_at(other, *it) == changes::revision_at(state, *it));
            require!("read", "stamp-same-on-all", is_equal, "m{m} and m{first} give different answers");
        }

        let calls = self.calls_by_revision(state);
        known.iter().try_for_each(|change| self.check_change(&calls, change))?;
        let logged_ms = known.iter().filter_map(|change| change.stamp.as_ref()?.unix_ms);
        require!("read", "stamp-times-ascend", logged_ms.is_sorted(), "the times of revisions go back");

        if self.past.is_foreign {
            return self.check_shown_stamps(&known);
        }
        times.into_iter().try_for_each(|unix_ms| self.check_time(&calls, state, unix_ms))?;

        // Members have given these answers in any state.
        for call in &self.calls.list {
            if let Request::Changes(query) = &call.request
                && let ChangesQuery::RevisionAt { unix_ms } = **query
                && let Some(ChangesAnswer::RevisionAt(TimeInLog { revision: Ok((revision, _)), .. })) =
                    answer_of(call)
            {
                self.check_answer(&calls, state, unix_ms, revision.0)?;
            }
        }
        self.check_shown_stamps(&known)
    }

    /// Asks a member about changes. Returns the number of the call.
    pub(super) fn ask(&mut self, m: usize, query: ChangesQuery) -> usize {
        self.send(m, Request::Changes(Box::new(query)))
    }

    /// A client that asks any member receives the stamps that have been checked.
    fn check_shown_stamps(&mut self, known: &[KeyChange]) -> Outcome {
        let known = &known[known.len().saturating_sub(ASKED_MAX)..];
        let changes =
            known.iter().map(|change| (change.key.to_vec().into(), Revision(change.revision))).collect();
        let query =
            ChangesQuery::Stamps { key: "\0".into(), range_end: "\0".into(), changes, is_linearizable: true };
        let learners: Vec<usize> = self.running().filter(|m| self.node(*m).gauges().is_learner).collect();
        let m = self.other_than(&learners);
        let number = self.ask(m, query);
        self.await_reply(number)?.ok();

        // An automatic compaction may have come between the question and the answer.
        let left = key_changes(self.node(m).state());
        let is_right = |(change, shown): (&KeyChange, &Result<ShownStamp, NoStamp>)| {
            *shown == change.stamp.clone().map(Into::into).ok_or(NoStamp::NotRecorded)
                || (*shown == Err(NoStamp::NoSuchChange) && !left.contains(change))
        };
        let is_equal = match answer_of(&self.calls.list[number]) {
            Some(ChangesAnswer::Stamps { stamps, hides_authors: false }) => {
                stamps.len() == known.len() && known.iter().zip(stamps).all(is_right)
            }
            _ => false,
        };
        require!("read", "stamp-shown", is_equal, "m{m} shows other stamps than it has");
        Ok(())
    }

    /// The numbers of the calls whose revision is known: from their response, or from the value in the store.
    pub(super) fn calls_by_revision(&self, state: &State) -> BTreeMap<i64, usize> {
        let by_value: BTreeMap<Vec<u8>, i64> =
            state.kv.history(0, 0).map(|it| (it.value.to_vec(), it.main)).collect();

        let mut numbers = BTreeMap::new();
        for (number, call) in self.calls.list.iter().enumerate().filter(|(_, call)| !call.is_void) {
            let revision = match call.response() {
                // The revocation of a lease without keys shows the revision of an earlier change.
                Some(Response::LeaseRevoke { header }) if header.revision > call.known_revision => {
                    numbers.entry(header.revision).or_insert(number);
                    continue;
                }
                Some(_) => revision_of_write(call),
                None => puts_of(&call.request).first().and_then(|put| by_value.get(&put.value[..])).copied(),
            };
            numbers.extend(revision.map(|revision| (revision, number)));
        }
        numbers
    }

    pub(super) fn client(&self, number: usize) -> StampedClient {
        StampedClient::new(self.calls.list[number].user().to_owned(), Some(address_of(number as u64)))
    }

    /// The true times between which a call has entered the log.
    fn span_ns(&self, number: usize) -> RangeInclusive<u64> {
        let call = &self.calls.list[number];
        let reply = call.reply.as_ref().filter(|reply| reply.result.is_ok());
        call.sent_ns..=reply.map_or(self.now_ns(), |reply| reply.at_ns)
    }

    fn touches_wrong_clock(&self, span_ns: &RangeInclusive<u64>) -> bool {
        // The clock that ends it also hides the times that it contradicts by its skew.
        let margin_ns = 2 * self.clocks.skew_ms as u64 * MS;

        // After a suspension, the wall clock of a machine seems to have jumped.
        let mut wrong_ns = self.clocks.wrong_ns.iter().chain(&self.world.env.history.suspensions);
        wrong_ns.any(|it| it.start <= *span_ns.end() + margin_ns && *span_ns.start() <= it.end + margin_ns)
    }

    pub(super) fn check_change(&self, calls: &BTreeMap<i64, usize>, change: &KeyChange) -> Outcome {
        let what = format!("revision {} of {}", change.revision, String::from_utf8_lossy(&change.key));
        let Some(&number) = calls.get(&change.revision) else { return Ok(()) };
        let cause = match self.calls.list[number].request {
            Request::LeaseRevoke { id } => Cause::Revocation(id),
            _ => Cause::Request,
        };
        self.check_stamp(&what, change.stamp.as_ref(), cause, number)
    }

    pub(super) fn check_stamp(
        &self,
        what: &str,
        stamp: Option<&Stamp>,
        cause: Cause,
        number: usize,
    ) -> Outcome {
        let span_ns = self.span_ns(number);
        let is_due = *span_ns.start() >= self.clocks.upgrade_ns.end;
        let is_allowed = *span_ns.end() >= self.clocks.upgrade_ns.start;
        let is_as_due = if stamp.is_some() { is_allowed } else { !is_due };
        require!("read", "stamp-since-upgrade", is_as_due, "{what}, of {span_ns:?} ns, has {stamp:?}");
        let Some(stamp) = stamp else { return Ok(()) };

        // A member that has not applied the new version yet adds no address.
        let mut expected = Author::new(cause, self.client(number));
        if !is_due && stamp.author.client.address.is_none() {
            expected.client.address = None;
        }
        require!("read", "stamp-author", stamp.author == expected, "{what} has {stamp:?}, not {expected:?}");

        let allowed_ms =
            true_ms(*span_ns.start()) - self.clocks.skew_ms..=true_ms(*span_ns.end()) + self.clocks.skew_ms;
        let is_right = match stamp.unix_ms {
            _ if self.past.is_foreign => true,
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

    /// A time has a revision if it lies between two changes that are readable, and had right clocks.
    fn check_time(&self, calls: &BTreeMap<i64, usize>, state: &State, at_ms: i64) -> Outcome {
        let answer = changes::revision_at(state, at_ms);
        if let Ok(revision) = answer {
            return self.check_answer(calls, state, at_ms, revision.0);
        }

        let mut spans = calls.range(state.kv.compact_revision()..).map(|(_, number)| self.span_ns(*number));
        let before = spans.clone().rfind(|span| true_ms(*span.end()) + self.clocks.skew_ms < at_ms);
        let after = spans.find(|span| true_ms(*span.start()) - self.clocks.skew_ms > at_ms);
        let around_ns = before.zip(after).map(|(before, after)| *before.start()..=*after.end());

        let is_due = around_ns
            .is_some_and(|it| *it.start() >= self.clocks.upgrade_ns.end && !self.touches_wrong_clock(&it));
        require!("read", "stamp-time-has-revision", !is_due, "{at_ms} is refused with {answer:?}");
        Ok(())
    }

    /// The revision includes all changes that were acknowledged before the time, and none that was sent after it.
    fn check_answer(&self, calls: &BTreeMap<i64, usize>, state: &State, at_ms: i64, answer: i64) -> Outcome {
        for (revision, number) in calls {
            let span_ns = self.span_ns(*number);
            let is_right = if *revision <= answer {
                true_ms(*span_ns.start()) - self.clocks.skew_ms <= at_ms
            } else {
                true_ms(*span_ns.end()) + self.clocks.skew_ms > at_ms
            };
            require!(
                "read",
                "stamp-revision-at",
                is_right,
                "{at_ms} has the revision {answer}, but revision {revision} was made in {span_ns:?} ns"
            );
        }

        let last = changes::revision_at(state, at_ms);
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

pub(super) fn answer_of(call: &Call) -> Option<&ChangesAnswer> {
    match call.response()? {
        Response::Changes { answer, .. } => Some(answer),
        _ => None,
    }
}

/// All changes that a client can still read, ascending by revision.
pub(super) fn key_changes(state: &State) -> Vec<KeyChange> {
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

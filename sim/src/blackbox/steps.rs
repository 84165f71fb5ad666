//! The steps of the search: their conditions, their effects, and how they are undone.

use holdfast_core::base::LeaseId;
use holdfast_core::request::Request;

use super::Conflict;
use super::brief::brief;
use super::constraints::Op;
use super::history::{Call, Time};
use super::response::{command_of, fits, is_unversioned, may_end_lease, shows};
use super::search::{END, Search, SearchStep, Trail, step_code};
use crate::checks::history::matching::goes_through_log;
use crate::checks::history::order::is_local;
use crate::oracle::expect::Expected;
use crate::oracle::model::ModelCommand;
use crate::rng::mix;

impl Search<'_> {
    /// Takes a step. Errors: why it is impossible. Nothing has changed then.
    pub(super) fn take(&mut self, step: SearchStep) -> Result<(), Conflict> {
        self.tried += 1;
        let chain = self.chain;
        let expired_ns = self.expired_ns;
        let before = self.model.now().revision();
        let is_applied = match step {
            SearchStep::Required(at) => self.take_op(&self.constraints.required[at], true)?,
            SearchStep::Optional(at) => self.take_op(&self.constraints.optional[at], false)?,
            SearchStep::Expire(id) => {
                self.expire(id)?;
                true
            }
        };
        let revision = self.model.now().revision();
        if revision > before {
            if let Err(conflict) = self.check_maker(step, revision).and_then(|()| self.check_made(revision)) {
                self.model.remove_last();
                self.expired_ns = expired_ns;
                return Err(conflict);
            }
            self.chain = mix(self.chain, &step_code(step).to_le_bytes());
        }
        self.trail.push(Trail { step, is_applied, chain, expired_ns });
        self.update_links(step, true);
        Ok(())
    }

    /// Places a call. True: the model has an entry for it. Errors: its response is not correct here.
    fn take_op(&mut self, op: &Op, is_required: bool) -> Result<bool, Conflict> {
        let call = self.call_of(op);
        if op.until.at_ns < self.expired_ns {
            let what = brief!(
                self.formatting,
                "a lease that lasts until {} ns must have expired before {:?} returned at {} ns",
                self.expired_ns,
                call.request,
                op.until.at_ns
            );
            return Err(Conflict::of("blackbox_lease", what, [op.call]));
        }
        let now = self.model.now();
        if now.revision() < op.floor {
            let what = brief!(
                self.formatting,
                "revision {} had been seen before {:?} was sent",
                op.floor,
                call.request
            );
            return Err(Conflict::of("blackbox_real_time", what, [op.call]));
        }
        if !goes_through_log(&call.request) {
            return if fits(&self.model, call, self.revision_max(op)) {
                Ok(false)
            } else {
                let got = call.response.as_ref().map(|response| &response.result);
                let what = brief!(
                    self.formatting,
                    "{:?} returned {got:?} at revision {}",
                    call.request,
                    now.revision()
                );
                Err(Conflict::of("blackbox_read", what, [op.call]))
            };
        }
        let Some(command) = command_of(call, self.constraints.history.bounds.ttl_min_s) else {
            let got = call.response.as_ref().map(|response| &response.result);
            let what = brief!(self.formatting, "{:?} returned {got:?}", call.request);
            return Err(Conflict::of("blackbox_write", what, [op.call]));
        };
        if let (Request::LeaseRevoke { id }, true) = (&command, may_end_lease(call)) {
            self.check_lease_is_done(*id, Some(op.call))?;
        }
        let revision = now.revision();
        let compact = now.compact_revision();
        let expected =
            self.model.apply(0, &ModelCommand::Request(command)).expect("a request has a response");
        let is_correct = match &call.response {
            Some(response) if is_required => expected.agrees(&call.request, &response.result),
            _ => self.has_changed(&expected, call, revision, compact),
        };
        if is_correct {
            return Ok(true);
        }
        self.model.remove_last();
        let got = call.response.as_ref().map(|response| &response.result);
        let what = brief!(
            self.formatting,
            "{:?} returned {got:?}; after revision {revision}, the correct result is {:?}",
            call.request,
            expected.result
        );
        Err(Conflict::of("blackbox_write", what, [op.call]))
    }

    /// Whether a write without a response that was just applied changed anything. If not, it need not be placed.
    // Shortcut: with such a write, the search would only take longer.
    fn has_changed(&self, expected: &Expected, call: &Call, revision: i64, compact: i64) -> bool {
        let now = self.model.now();
        now.revision() > revision
            || now.compact_revision() != compact
            || (is_unversioned(&call.request) && expected.result.is_ok())
    }

    /// Ends a lease and deletes its keys. No later step can have happened while a renewal still guaranteed the lease.
    fn expire(&mut self, id: LeaseId) -> Result<(), Conflict> {
        self.check_lease_is_done(id, None)?;
        let renewals = self.constraints.leases.get(&id).map_or(&[][..], |lease| &lease.renewals[..]);
        let placed = renewals.iter().filter(|(op, _)| self.is_placed(*op));
        let until_ns = placed.map(|(_, until_ns)| *until_ns).fold(self.expired_ns, u64::max);
        let revision = self.model.now().revision() + 1;
        let seen = self.constraints.seen_by.get(revision as usize).copied().unwrap_or(Time::NEVER);
        if until_ns > seen.at_ns {
            let what = brief!(
                self.formatting,
                "lease {id} lasts until {until_ns} ns, but must end before revision {revision}, which \
                 was seen at {} ns",
                seen.at_ns
            );
            let calls: Vec<usize> =
                renewals.iter().map(|(op, _)| self.constraints.required[*op].call).collect();
            return Err(Conflict::of("blackbox_lease", what, calls));
        }
        self.expired_ns = until_ns;
        self.model.apply(0, &ModelCommand::Request(Request::LeaseRevoke { id }));
        Ok(())
    }

    /// Checks that a lease may end here, by call `by` or by its expiry. No later call may have found it alive, unless a
    /// later grant of the same id explains that.
    fn check_lease_is_done(&self, id: LeaseId, by: Option<usize>) -> Result<(), Conflict> {
        let Some(lease) = self.constraints.leases.get(&id) else { return Ok(()) };
        let is_later_lease = |exact: Option<i64>, until: Time| {
            let grants = lease.grants.iter().filter(|grant| !self.is_placed(**grant));
            let mut grants = grants.map(|grant| &self.constraints.required[*grant]);
            let unknown = lease.unknown_grants.iter().filter(|grant| !self.is_taken[**grant]);
            let mut unknown = unknown.map(|grant| &self.constraints.optional[*grant]);
            grants.any(|grant| {
                grant.from.order <= until.order && exact.is_none_or(|exact| grant.exact <= Some(exact))
            }) || unknown.any(|grant| grant.from.order <= until.order)
        };
        for proof in lease.proofs.iter().filter(|proof| !self.is_placed(**proof)) {
            let op = &self.constraints.required[*proof];
            if Some(op.call) != by && !is_later_lease(op.exact, op.until) {
                let what =
                    brief!(self.formatting, "lease {id} still existed for {:?}", self.call_of(op).request);
                return Err(Conflict::of("blackbox_lease", what, [op.call]));
            }
        }
        let seen = self.constraints.seen_by.get(lease.attached as usize).copied().unwrap_or(Time::NEVER);
        if lease.attached > self.model.now().revision() && !is_later_lease(Some(lease.attached), seen) {
            let what = brief!(self.formatting, "lease {id} still existed at revision {}", lease.attached);
            return Err(Conflict::of("blackbox_lease", what, []));
        }
        Ok(())
    }

    /// The request that makes a revision was sent before any client saw the revision.
    fn check_maker(&self, step: SearchStep, revision: i64) -> Result<(), Conflict> {
        if self.due.get(&(revision - 1)).is_some_and(|due| *due > 0) {
            return Err(self.after_revision(step, revision - 1));
        }
        let seen = self.constraints.seen_by.get(revision as usize).copied().unwrap_or(Time::NEVER);
        let op = match step {
            SearchStep::Required(at) => &self.constraints.required[at],
            SearchStep::Optional(at) => &self.constraints.optional[at],
            SearchStep::Expire(_) => return Ok(()),
        };
        let call = self.call_of(op);
        if op.from.order >= seen.order || self.expired_ns > seen.at_ns {
            let what = brief!(
                self.formatting,
                "revision {revision} was seen at {seen:?}, but {:?}, which makes it, was sent at {:?}",
                call.request,
                op.from
            );
            return Err(Conflict::of("blackbox_real_time", what, [op.call]));
        }
        match self.constraints.makers.get(&revision) {
            Some(maker) if !matches!(step, SearchStep::Required(at) if at == *maker) => {
                let what = brief!(self.formatting, "another call made revision {revision}");
                Err(Conflict::of("blackbox_write", what, [op.call, self.constraints.required[*maker].call]))
            }
            _ => Ok(()),
        }
    }

    /// The conflict of a call whose response has a revision that has already been passed.
    fn after_revision(&self, step: SearchStep, revision: i64) -> Conflict {
        let of = |at: usize| &self.constraints.required[at];
        let is_due = |at: &usize| of(*at).exact == Some(revision) && !self.is_placed(*at);
        let due = (0..self.constraints.required.len()).find(is_due).map(of);
        let what = brief!(
            self.formatting,
            "{:?} returned revision {revision}, so {step:?} cannot come before it",
            due.map(|op| &self.call_of(op).request)
        );
        Conflict::of("blackbox_real_time", what, due.map(|op| op.call).into_iter().collect::<Vec<_>>())
    }

    /// Checks a new revision against all watches that cover it, and against the reads that show it.
    pub(super) fn check_made(&self, revision: i64) -> Result<(), Conflict> {
        let store = &self.model.store;
        for watched in &self.constraints.watched {
            let checked = watched.check(store, revision, &self.constraints.compactions, self.formatting);
            checked.map_err(|what| Conflict::of("blackbox_watch", what, []))?;
        }
        let seen = self.constraints.facts.check(store, revision, self.formatting);
        seen.map_err(|what| Conflict::of("blackbox_read", what, []))?;
        for index in self.constraints.shown.get(&revision).into_iter().flatten() {
            let call = &self.constraints.history.calls[*index];
            let result = &call.response.as_ref().expect("it contains keys").result;
            if !shows(&self.model, call, result, revision) {
                let what =
                    brief!(self.formatting, "{:?} returned {result:?} at revision {revision}", call.request);
                let check = if is_local(&call.request) { "blackbox_local" } else { "blackbox_read" };
                return Err(Conflict::of(check, what, [*index]));
            }
        }
        Ok(())
    }

    /// The latest revision that the database can have had at the response to a call.
    fn revision_max(&self, op: &Op) -> i64 {
        let from = self.model.now().revision();
        let sent_later = |revision: &i64| {
            let maker = self.constraints.makers.get(&(revision + 1));
            maker.is_some_and(|maker| self.constraints.required[*maker].from.order >= op.until.order)
        };
        (from..self.constraints.newest()).find(sent_later).unwrap_or(self.constraints.newest().max(from))
    }

    pub(super) fn is_placed(&self, op: usize) -> bool {
        // The neighbours of a placed call no longer link to it.
        let before = self.before[op];
        let link = if before == END { self.head } else { self.next[before] };
        link != op
    }

    pub(super) fn undo(&mut self) {
        let Trail { step, is_applied, chain, expired_ns } = self.trail.pop().expect("there is a step");
        self.furthest.on_backtrack(self.trail.len());
        if is_applied {
            self.model.remove_last();
        }
        (self.chain, self.expired_ns) = (chain, expired_ns);
        self.update_links(step, false);
    }

    /// Removes a call from the list of those that are not placed, or inserts it again. Calls must be inserted in the
    /// reverse order of their removal.
    fn update_links(&mut self, step: SearchStep, is_placed: bool) {
        match step {
            SearchStep::Required(at) => {
                let (before, next) = (self.before[at], self.next[at]);
                let (forward, back) = if is_placed { (next, before) } else { (at, at) };
                if before == END {
                    self.head = forward
                } else {
                    self.next[before] = forward
                }
                if next != END {
                    self.before[next] = back;
                }
                self.remaining = if is_placed { self.remaining - 1 } else { self.remaining + 1 };
                if let Some(exact) = self.constraints.required[at].exact {
                    let due = self.due.get_mut(&exact).expect("counted when it was read");
                    *due = if is_placed { *due - 1 } else { *due + 1 };
                }
            }
            SearchStep::Optional(at) => self.is_taken[at] = is_placed,
            SearchStep::Expire(_) => return,
        }
        self.placed ^= mix(1, &step_code(step).to_le_bytes());
    }
}

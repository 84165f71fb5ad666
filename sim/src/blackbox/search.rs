//! The search for an order: depth first from the first revision on, with memory of states that failed.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{LeaseGrantRequest, Request};

use super::brief::{Formatting, brief};
use super::constraints::{Class, Constraints, Op, names_lease};
use super::furthest::{Furthest, Obstacle};
use super::history::{Call, Time};
use super::response::is_unversioned;
use super::{Conflict, Judgement};
use crate::oracle::model::Model;
use crate::oracle::store::Store;
use crate::rng::{Rng, mix};

/// Attempts before the search stops. Each starts again with the guesses in another order, and may try twice as many
/// steps as the one before. States that failed are stored and not tried again.
const ATTEMPTS: u32 = 8;
/// Steps that the first attempt may try, and the number of additional steps for each call.
const TRIES: (u64, u64) = (1000, 4);
/// Marks the end of the list of calls that are not placed.
pub(super) const END: usize = usize::MAX;

/// A step that can come next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchStep {
    Required(usize),
    Optional(usize),
    /// The lease expires.
    Expire(LeaseId),
}

/// The changes of a step, so that it can be undone.
pub(super) struct Trail {
    pub(super) step: SearchStep,
    pub(super) is_applied: bool,
    pub(super) chain: u64,
    pub(super) expired_ns: u64,
}

/// A state with several possible next steps.
struct Frame {
    /// Length of the trail before `place_calls_without_effect` extended it. After a failure the search goes back to
    /// this length.
    backtrack_to: usize,
    options: Vec<SearchStep>,
    next: usize,
    key: Key,
}

/// Everything that the rest of the search depends on: hashes of the placed calls and of the steps that made revisions,
/// the compact revision, a hash of the leases, and `expired_ns`.
type Key = (u64, u64, i64, u64, u64);

/// The order under construction.
pub(super) struct Search<'a> {
    pub(super) constraints: &'a Constraints<'a>,
    pub(super) model: Model,
    /// Required calls that are not placed, sorted by `from`, as a doubly linked list. `END` is the link at both ends.
    pub(super) next: Vec<usize>,
    pub(super) before: Vec<usize>,
    pub(super) head: usize,
    pub(super) is_taken: Vec<bool>,
    pub(super) remaining: usize,
    /// For each revision, how many of the calls that are not placed leave the database at it.
    pub(super) due: BTreeMap<i64, u64>,
    pub(super) trail: Vec<Trail>,
    /// Hash of the placed calls, independent of their order.
    pub(super) placed: u64,
    /// Hash of the steps that made revisions, in their order.
    pub(super) chain: u64,
    /// Later steps cannot have happened before this time, because a lease expired that lasted until then.
    pub(super) expired_ns: u64,
    failed: BTreeSet<Key>,
    pub(super) tried: u64,
    attempt: u32,
    /// Determines the order of guesses.
    guess: Rng,
    pub(super) furthest: Furthest,
    pub(super) formatting: Formatting,
}

/// Runs the search. Returns the order if there is one.
pub fn search(constraints: &Constraints<'_>) -> (Judgement, Option<Explanation>) {
    let mut search = Search::new(constraints);
    let verdict = search.run();
    let explained = (verdict == Judgement::Ok).then(|| search.explain());
    (verdict, explained)
}

/// An order that explains a history.
pub struct Explanation {
    pub store: Store,
    /// The call that made each revision from 2 on. `None`: a lease expired.
    pub made_by: BTreeMap<i64, Option<usize>>,
}

impl<'a> Search<'a> {
    fn new(constraints: &'a Constraints<'a>) -> Search<'a> {
        let count = constraints.required.len();
        Search {
            constraints,
            model: Model::default(),
            next: (1..=count).map(|i| if i == count { END } else { i }).collect(),
            before: (0..count).map(|i| i.checked_sub(1).unwrap_or(END)).collect(),
            head: if count == 0 { END } else { 0 },
            is_taken: vec![false; constraints.optional.len()],
            remaining: count,
            due: constraints.due.clone(),
            trail: Vec::new(),
            placed: 0,
            chain: 0,
            expired_ns: 0,
            failed: BTreeSet::new(),
            tried: 0,
            attempt: 0,
            guess: Rng::new(0),
            furthest: Furthest::default(),
            formatting: Formatting::Full,
        }
    }

    fn run(&mut self) -> Judgement {
        if let Err(conflict) = self.check_made(1) {
            return Judgement::Violation(conflict);
        }
        self.formatting = Formatting::Skip;
        let ops = self.constraints.required.len() + self.constraints.optional.len();
        let first = TRIES.0 + TRIES.1 * ops as u64;
        for attempt in 0..ATTEMPTS {
            self.guess = Rng::new(u64::from(attempt));
            self.attempt = attempt;
            self.tried = 0;
            if let Some(verdict) = self.attempt(first << attempt) {
                return verdict;
            }
            self.backtrack_to(0);
        }
        let obstacle = self.verdict();
        let newest = self.constraints.newest();
        let remaining = self.constraints.required.len();
        let why = format!(
            "no order of {remaining} ops up to revision {newest} was found in {ATTEMPTS} attempts; obstacle: {obstacle}"
        );
        Judgement::Undecided { why }
    }

    /// Searches from the first revision on. `None` if `most` steps are not enough.
    fn attempt(&mut self, most: u64) -> Option<Judgement> {
        let mut frames: Vec<Frame> = Vec::new();
        let mut backtrack_to = 0;
        loop {
            let is_possible = self.place_calls_without_effect();
            if is_possible && self.remaining == 0 && self.model.now().revision() >= self.constraints.newest()
            {
                return Some(Judgement::Ok);
            }
            let key = self.key();
            let options =
                if is_possible && !self.failed.contains(&key) { self.options() } else { Vec::new() };
            frames.push(Frame { backtrack_to, options, next: 0, key });
            if !self.advance(&mut frames) {
                return Some(Judgement::Violation(self.verdict()));
            }
            backtrack_to = self.trail.len() - 1;
            if self.tried > most {
                return None;
            }
        }
    }

    /// Takes the next possible step, going back as far as needed. False if there is none.
    fn advance(&mut self, frames: &mut Vec<Frame>) -> bool {
        while let Some(frame) = frames.last_mut() {
            let Some(step) = frame.options.get(frame.next).copied() else {
                let Frame { backtrack_to, key, .. } = frames.pop().expect("just seen");
                self.failed.insert(key);
                self.backtrack_to(backtrack_to);
                continue;
            };
            frame.next += 1;
            match self.take(step) {
                Ok(()) => return true,
                Err(_) => self.furthest.record(&self.trail, Obstacle::Step(step)),
            }
        }
        false
    }

    fn backtrack_to(&mut self, length: usize) {
        while self.trail.len() > length {
            self.undo();
        }
    }

    /// Places all calls that change nothing and fit. False if a call can no longer fit anywhere.
    fn place_calls_without_effect(&mut self) -> bool {
        let mut has_placed = true;
        while has_placed {
            has_placed = false;
            let revision = self.model.now().revision();
            let mut until = Time::NEVER;
            let mut at = self.head;
            while at != END {
                let op = &self.constraints.required[at];
                let following = self.next[at];
                if op.from.order > until.order {
                    break;
                }
                if op.exact.is_some_and(|exact| exact < revision) {
                    self.furthest.record(&self.trail, Obstacle::Late(at));
                    return false;
                }
                let is_now = op.exact.is_none_or(|exact| exact == revision);
                if op.class == Class::NoEffect && is_now {
                    match self.take(SearchStep::Required(at)) {
                        Ok(()) => {
                            has_placed = true;
                            at = following;
                            continue;
                        }
                        Err(_) => self.furthest.record(&self.trail, Obstacle::Step(SearchStep::Required(at))),
                    }
                }
                until = until.min(op.until);
                at = following;
            }
        }
        true
    }

    /// The steps that can come next and change something, the most likely first.
    fn options(&mut self) -> Vec<SearchStep> {
        let revision = self.model.now().revision();
        let maker = self.constraints.makers.get(&(revision + 1)).copied();
        let mut until = Time::NEVER;
        let mut options = Vec::new();
        let mut waiting = Vec::new();
        let mut maker_is_near = false;
        let mut at = self.head;
        while at != END {
            let op = &self.constraints.required[at];
            if op.from.order > until.order {
                break;
            }
            waiting.push(op);
            let is_now = op.exact == Some(revision) || (op.exact == Some(revision + 1) && maker.is_none());
            if op.class == Class::Unversioned && is_now {
                options.push(SearchStep::Required(at));
            }
            maker_is_near |= maker == Some(at);
            until = until.min(op.until);
            at = self.next[at];
        }
        options.extend(maker.filter(|_| maker_is_near).map(SearchStep::Required));
        let open: Vec<usize> = (0..self.constraints.optional.len())
            .filter(|o| !self.is_taken[*o] && self.constraints.optional[*o].from.order <= until.order)
            .collect();
        let is_over = revision >= self.constraints.newest() && waiting.iter().all(|op| op.exact.is_some());
        let is_open = maker.is_none() && !is_over;
        if is_open {
            let mut guesses = self.guesses(&open);
            if self.attempt > 0 {
                shuffle(&mut guesses, &mut self.guess);
            }
            options.append(&mut guesses);
        }
        options.extend(self.invisible_calls(&open, &waiting, is_open));
        options
    }

    /// Steps that can make a revision whose maker is unknown.
    fn guesses(&self, open: &[usize]) -> Vec<SearchStep> {
        let may_make = |o: &&usize| match &self.call_of(&self.constraints.optional[**o]).request {
            Request::LeaseRevoke { id } => self.has_keys(*id),
            request => !is_unversioned(request),
        };
        let leases = self.model.now().leases().into_iter().filter(|id| self.has_keys(*id));
        open.iter()
            .filter(may_make)
            .map(|o| SearchStep::Optional(*o))
            .chain(leases.map(SearchStep::Expire))
            .collect()
    }

    /// Steps that make no revision and that no client saw. They can be postponed until they matter: to a call that
    /// waits for its position or, if the next revision has no known maker, to a write without a response that may have
    /// made it.
    fn invisible_calls(&self, open: &[usize], waiting: &[&Op], is_open: bool) -> Vec<SearchStep> {
        let request = |o: usize| &self.call_of(&self.constraints.optional[o]).request;
        let matters = |lease: LeaseId| {
            waiting.iter().any(|op| names_lease(&self.call_of(op).request, lease))
                || (is_open
                    && open.iter().any(|o| !is_unversioned(request(*o)) && names_lease(request(*o), lease)))
        };
        let compaction_matters = waiting.iter().any(|op| self.depends_on_compaction(op));
        let may_matter = |o: &&usize| match request(**o) {
            Request::LeaseGrant(LeaseGrantRequest { id, .. }) => matters(*id),
            Request::LeaseRevoke { id } => !self.has_keys(*id) && matters(*id),
            Request::Compact(_) => compaction_matters,
            _ => false,
        };
        let leases = self.model.now().leases().into_iter();
        let expirations = leases.filter(|id| matters(*id) && !self.has_keys(*id));
        open.iter()
            .filter(may_matter)
            .map(|o| SearchStep::Optional(*o))
            .chain(expirations.map(SearchStep::Expire))
            .collect()
    }

    fn has_keys(&self, lease: LeaseId) -> bool {
        !self.model.now().keys_of_lease(lease).is_empty()
    }

    pub(super) fn call_of(&self, op: &Op) -> &'a Call {
        &self.constraints.history.calls[op.call]
    }

    /// Whether the response to a call can depend on a compaction.
    fn depends_on_compaction(&self, op: &Op) -> bool {
        let call = self.call_of(op);
        let is_refused = call.response.as_ref().is_some_and(|a| a.result == Err(Status::Compacted));
        is_refused || matches!(call.request, Request::Compact(_))
    }

    fn key(&self) -> Key {
        let now = self.model.now();
        let leases = now.leases().into_iter().fold(0, |sum, id| {
            let ttl = now.lease(id).unwrap_or(0);
            mix(mix(sum, &id.0.to_le_bytes()), &ttl.to_le_bytes())
        });
        (self.placed, self.chain, now.compact_revision(), leases, self.expired_ns)
    }

    /// Describes a history that no order explains: repeats the search's longest trail, and reports the obstacles at its
    /// end.
    fn verdict(&mut self) -> Conflict {
        self.backtrack_to(0);
        self.formatting = Formatting::Full;
        let Furthest { trail: steps, obstacles, .. } = std::mem::take(&mut self.furthest);
        for step in steps {
            self.take(step).expect("it could be taken before");
        }
        let conflicts = obstacles.into_iter().filter_map(|obstacle| match obstacle {
            Obstacle::Step(step) => self.take(step).err(),
            Obstacle::Late(at) => {
                let op = &self.constraints.required[at];
                let request = &self.call_of(op).request;
                let what = brief!(
                    self.formatting,
                    "{request:?} returned revision {:?}, which has already been passed",
                    op.exact
                );
                Some(Conflict::of("blackbox_real_time", what, [op.call]))
            }
        });
        let all = conflicts.reduce(|mut first, other| {
            first.what.push_str("; or ");
            first.what.push_str(&other.what);
            first.calls.extend(other.calls);
            first
        });
        let unexplained = "no call explains a revision that was seen".to_owned();
        let mut conflict =
            all.unwrap_or_else(|| Conflict::of("blackbox_unexplained_revision", unexplained, []));
        conflict.calls.dedup();
        conflict
    }

    fn explain(self) -> Explanation {
        let mut made_by = BTreeMap::new();
        let mut position = 0;
        let mut revision = 1;
        for trail in self.trail.iter().filter(|trail| trail.is_applied) {
            position += 1;
            let now = self.model.at(position).revision();
            if now > revision {
                let op = match trail.step {
                    SearchStep::Required(at) => Some(&self.constraints.required[at]),
                    SearchStep::Optional(at) => Some(&self.constraints.optional[at]),
                    SearchStep::Expire(_) => None,
                };
                made_by.insert(now, op.map(|op| op.call));
            }
            revision = now;
        }
        Explanation { store: self.model.store, made_by }
    }
}

fn shuffle(steps: &mut [SearchStep], rng: &mut Rng) {
    for end in (1..steps.len()).rev() {
        steps.swap(end, rng.below(end as u64 + 1) as usize);
    }
}

/// A unique number for a step.
pub(super) fn step_code(step: SearchStep) -> u128 {
    match step {
        SearchStep::Required(at) => at as u128,
        SearchStep::Optional(at) => (1 << 64) | at as u128,
        SearchStep::Expire(id) => (2 << 64) | u128::from(id.0 as u64),
    }
}

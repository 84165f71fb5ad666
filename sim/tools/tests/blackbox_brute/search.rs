//! A slow reference for the checks, by brute force: it tries every order of a small history as it is, and checks time,
//! watches and local reads when an order is complete. It has no bounds, no memory of failed states and no heuristics.

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{Request, Response};
use holdfast_scenarios::is_unknown;
use holdfast_sim::blackbox::brief::Formatting;
use holdfast_sim::blackbox::history::{Call, ClientHistory, StreamMessage, Time};
use holdfast_sim::blackbox::response::{command_of, fits, is_wrong_refusal, shows};
use holdfast_sim::blackbox::watch::{self, ObservedWatch};
use holdfast_sim::checks::history::matching::{goes_through_log, is_overload};
use holdfast_sim::checks::history::order::is_local;
use holdfast_sim::oracle::model::{Model, ModelCommand};
use holdfast_sim::oracle::refuse::static_refusal;

/// Largest number of calls in a history.
pub const CALLS_MAX: usize = 14;
const SECOND_NS: f64 = 1e9;
/// Precision of a member's clock.
const CLOCK_PRECISION_NS: f64 = 1e6;

/// A step of the order, and the revision after it.
#[derive(Clone, Copy)]
struct Step {
    kind: StepKind,
    revision: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StepKind {
    Call(usize),
    End(LeaseId),
}

struct Brute<'a> {
    history: &'a ClientHistory,
    /// Calls to put into the order, and whether each must be in it.
    calls: Vec<(usize, bool)>,
    watched: Vec<ObservedWatch>,
    compactions: Vec<(i64, Time)>,
    newest: i64,
    order: Vec<Step>,
    model: Model,
}

/// Whether some order explains a history of at most `CALLS_MAX` calls.
pub fn is_explained(history: &ClientHistory) -> bool {
    assert!(history.calls.len() <= CALLS_MAX, "{} calls are too many to try all orders", history.calls.len());
    let mut calls = Vec::new();
    let mut compactions = Vec::new();
    for (index, call) in history.calls.iter().enumerate() {
        let got = call.response.as_ref().map(|response| &response.result);
        if let Some(status) = static_refusal(&call.request, history.bounds.txn_ops_max) {
            match got {
                None => {}
                Some(Err(got)) if *got == status || is_unknown(*got) || is_overload(*got) => {}
                Some(_) => return false,
            }
            continue;
        }
        let is_known = got.is_some_and(|got| !got.as_ref().is_err_and(|status| is_unknown(*status)));
        let is_rejected = got.is_some_and(|got| got.as_ref().is_err_and(|status| is_overload(*status)));
        if let (Request::Compact(compact), false) =
            (&call.request, is_known && got.is_some_and(Result::is_err))
        {
            compactions.push((compact.revision, call.call));
        }
        if !is_rejected && !is_local(&call.request) && (is_known || goes_through_log(&call.request)) {
            calls.push((index, is_known));
        }
    }
    let Ok(mut watched) = watch::check_streams(history, &compactions) else {
        return false;
    };
    let newest = observations(history).map(|(_, revision)| revision).max().unwrap_or(1).max(1);
    for watch in &mut watched {
        watch.end_at(newest);
    }
    let order = Vec::new();
    Brute { history, calls, watched, compactions, newest, order, model: Model::default() }.extend()
}

/// Times at which a client saw a revision, with the revision.
fn observations(history: &ClientHistory) -> impl Iterator<Item = (Time, i64)> {
    let responses =
        history.calls.iter().filter_map(|call| Some((call.response.as_ref()?.at, call.revision()?)));
    let received =
        history.streams.iter().flat_map(|stream| &stream.messages).filter_map(
            |(at, message)| match message {
                StreamMessage::Received(response) if response.revision > 0 => Some((*at, response.revision)),
                _ => None,
            },
        );
    responses.chain(received)
}

impl Brute<'_> {
    /// Whether the order so far explains everything, or can be extended to one that does.
    fn extend(&mut self) -> bool {
        let unplaced: Vec<(usize, bool)> =
            self.calls.iter().copied().filter(|(c, _)| !self.is_placed(*c)).collect();
        if unplaced.iter().all(|(_, is_required)| !is_required) && self.is_complete() {
            return true;
        }
        for (call, is_required) in &unplaced {
            let sent = self.history.calls[*call].call.order;
            let returned_before =
                |(other, is_required): &(usize, bool)| *is_required && self.until(*other).order < sent;
            if unplaced.iter().any(returned_before) {
                continue;
            }
            if self.append(*call, *is_required) {
                if self.extend() {
                    return true;
                }
                self.undo();
            }
        }
        for id in self.model.now().leases() {
            self.model.apply(0, &ModelCommand::Request(Request::LeaseRevoke { id }));
            self.order.push(Step { kind: StepKind::End(id), revision: self.model.now().revision() });
            if self.extend() {
                return true;
            }
            self.undo();
        }
        false
    }

    fn is_placed(&self, call: usize) -> bool {
        self.order.iter().any(|step| step.kind == StepKind::Call(call))
    }

    fn until(&self, call: usize) -> Time {
        self.history.calls[call].response.as_ref().map_or(Time::NEVER, |response| response.at)
    }

    /// Appends a call to the order. False if its response would not be correct there.
    fn append(&mut self, index: usize, is_required: bool) -> bool {
        let call = &self.history.calls[index];
        if goes_through_log(&call.request) {
            let Some(command) = command_of(call, self.history.bounds.ttl_min_s) else { return false };
            let expected =
                self.model.apply(0, &ModelCommand::Request(command)).expect("a request has a response");
            let got = call.response.as_ref().map(|response| &response.result);
            if is_required && !got.is_some_and(|got| expected.agrees(&call.request, got)) {
                self.model.remove_last();
                return false;
            }
        } else if fits(&self.model, call, i64::MAX) {
            self.model.apply(0, &ModelCommand::Nothing);
        } else {
            return false;
        }
        self.order.push(Step { kind: StepKind::Call(index), revision: self.model.now().revision() });
        true
    }

    fn undo(&mut self) {
        self.order.pop();
        self.model.remove_last();
    }

    fn is_complete(&self) -> bool {
        self.model.now().revision() >= self.newest
            && self.is_seen_in_time()
            && self.no_lease_ends_early()
            && self.watched.iter().all(|watched| {
                let mut revisions = 1..=self.model.now().revision();
                revisions
                    .all(|r| watched.check(&self.model.store, r, &self.compactions, Formatting::Skip).is_ok())
            })
            && self.local_reads_are_correct()
    }

    /// No revision is seen before the request that made it was sent, or before a request that precedes it in the order
    /// was sent.
    fn is_seen_in_time(&self) -> bool {
        let mut before = 1;
        self.order.iter().all(|Step { kind, revision }| {
            let makes = (*revision > before).then_some(*revision);
            let at_start = before;
            before = *revision;
            let StepKind::Call(call) = kind else { return true };
            let sent = self.history.calls[*call].call.order;
            observations(self.history).all(|(at, seen)| {
                let is_too_early = makes.is_some_and(|made| made <= seen) && at.order <= sent;
                let is_too_late = at.order < sent && at_start < seen;
                !is_too_early && !is_too_late
            })
        })
    }

    /// Every step after the end of a lease got its response, or was seen, after the lease's time had passed.
    fn no_lease_ends_early(&self) -> bool {
        (0..self.order.len()).all(|end| {
            let StepKind::End(id) = self.order[end].kind else { return true };
            let before = end.checked_sub(1).map_or(1, |last| self.order[last].revision);
            let until_ns = self.order[..end].iter().filter_map(|step| match step.kind {
                StepKind::Call(call) => self.lease_end(&self.history.calls[call], id),
                StepKind::End(_) => None,
            });
            let Some(until_ns) = until_ns.max().filter(|_| self.grants(id) == 1) else { return true };
            let later_calls_fit = self.order[end + 1..].iter().all(|step| match step.kind {
                StepKind::Call(call) => self.until(call).at_ns >= until_ns,
                StepKind::End(_) => true,
            });
            later_calls_fit
                && observations(self.history).all(|(at, seen)| seen <= before || at.at_ns >= until_ns)
        })
    }

    /// Until when a lease lasts, according to the response to this call.
    fn lease_end(&self, call: &Call, lease: LeaseId) -> Option<u64> {
        let (Response::LeaseGrant { id, ttl, .. } | Response::LeaseKeepAlive { id, ttl, .. }) =
            call.response.as_ref()?.result.as_ref().ok()?
        else {
            return None;
        };
        let duration_ns = *ttl as f64 * SECOND_NS * (1.0 - self.history.bounds.drift) - CLOCK_PRECISION_NS;
        (*id == lease && *ttl > 0).then(|| call.call.at_ns + duration_ns as u64)
    }

    /// How many leases with this id there may have been.
    fn grants(&self, lease: LeaseId) -> usize {
        let is_grant =
            |call: &&Call| match (&call.request, call.response.as_ref().map(|response| &response.result)) {
                (Request::LeaseGrant(_), Some(Ok(Response::LeaseGrant { id, .. }))) => *id == lease,
                (Request::LeaseGrant(_), Some(Err(status))) if *status == Status::LeaseExist => false,
                (Request::LeaseGrant(grant), _) => grant.id == lease,
                _ => false,
            };
        self.history.calls.iter().filter(is_grant).count()
    }

    /// The latest revision that the run of a call's member had shown before the call.
    fn shown_before(&self, call: &Call) -> i64 {
        let is_before = |at: Time| at.order < call.call.order;
        let earlier = self.history.calls.iter().filter(|other| other.run == call.run).filter_map(|other| {
            other.response.as_ref().filter(|response| is_before(response.at)).and_then(|_| other.revision())
        });
        let streams = self.history.streams.iter().filter(|stream| stream.run == call.run);
        let received =
            streams.flat_map(|stream| &stream.messages).filter_map(|(at, message)| match message {
                StreamMessage::Received(response) if is_before(*at) => Some(response.revision),
                _ => None,
            });
        earlier.chain(received).max().unwrap_or(0)
    }

    /// Members return their own revision with each response about a lease, and their own state to local reads.
    fn local_reads_are_correct(&self) -> bool {
        self.history.calls.iter().all(|call| {
            let is_about_lease =
                matches!(call.request, Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. });
            if !is_local(&call.request) && !is_about_lease {
                return true;
            }
            let (Some(response), Some(revision)) = (&call.response, call.revision()) else {
                return is_about_lease || !is_wrong_refusal(call);
            };
            let at = match &call.request {
                Request::Range(range) if range.revision > 0 => range.revision,
                _ => revision,
            };
            revision >= self.shown_before(call)
                && at <= revision
                && (is_about_lease || shows(&self.model, call, &response.result, at))
        })
    }
}

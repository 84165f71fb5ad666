//! The calls and streams of clients, on their way to the node and back.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use holdfast_core::base::{StreamId, WaiterId};
use holdfast_core::boundary::{FurtherInput, FurtherOutput, Input, StreamOp};
use holdfast_core::{ClientAddress, Credentials, Request, Response, Status};
use holdfast_net::core_handle::state_questions::StateQuestion;
use holdfast_net::core_handle::{Inbound, Origin, Reply};

use super::CoreLoop;
use crate::journal::PendingRequest;
use crate::member::clock::MemberClock;
use crate::member::quotas;
use crate::member::reports::RequestReport;
use crate::member::restraints::Sender;
use crate::users;

/// A caller that is waiting for its reply.
pub(super) struct Waiter {
    reply: Reply,
    /// The sender and the user of a request for a lease.
    grantee: Option<Box<(Origin, String)>>,
    pub pending: PendingRequest,
    report: RequestReport,
}

/// What the outputs of a turn say about its replies.
#[derive(Default)]
pub(super) struct ReplyNotes {
    /// Those that count against the budget for responses.
    held: BTreeSet<WaiterId>,
    /// The errors of those that a prefix has no room for.
    over_quota: BTreeMap<WaiterId, String>,
}

impl ReplyNotes {
    pub fn add(&mut self, output: &FurtherOutput) {
        match output {
            FurtherOutput::ResponseHeld(waiter) => drop(self.held.insert(*waiter)),
            FurtherOutput::QuotaExceeded(waiter, group) => {
                drop(self.over_quota.insert(*waiter, quotas::refusal(group)))
            }
            _ => {}
        }
    }
}

impl<C: MemberClock> CoreLoop<C> {
    pub(super) fn on_inbound(&mut self, inbound: Inbound) {
        match inbound {
            Inbound::Call { waiter, credentials, request, mut reply, origin } => {
                self.clients.count(self.turn_at, origin, &credentials, &request);
                self.clients.note_user(origin, self.node.user_of(&credentials));
                let sender = Sender { origin, credentials: &credentials };
                if let Err((status, reason)) =
                    self.memory.restraints.check(self.turn_at, &self.node, &sender, &request)
                {
                    self.parts.metrics.memory.refused.inc_by((status == Status::TooManyRequests).into());
                    return self.responses.push_refusal(reply, status, reason);
                }

                let report =
                    RequestReport::begin(&self.node, &self.parts.metrics, origin, (&credentials, &request));
                let mut pending = PendingRequest::new(&request, self.turn_at, origin, credentials.clone());
                if !self.records_addresses {
                    pending.hide_address();
                } else if let Some(address) = address_of_writer(origin, &request) {
                    self.node.pass(FurtherInput::Sender(waiter, address));
                }
                if pending.is_operator_action() {
                    pending.identify(&self.node);
                }
                let grantee = matches!(request, Request::LeaseGrant(_))
                    .then(|| Box::new((origin, self.node.user_of(&credentials).to_owned())));
                if let Some(span) = reply.span.take() {
                    self.traced.begin(waiter, span);
                }
                self.waiters.insert(waiter, Waiter { reply, grantee, pending, report });
                self.inputs.push(Input::Client { waiter, credentials, request });
            }
            Inbound::Abandon { waiter } => {
                if let Some(Waiter { report, pending, .. }) = self.waiters.remove(&waiter) {
                    report.on_abandoned(&self.node, &self.parts.metrics);
                    self.traced.end(waiter, Some(Status::ContextCanceled));
                    // The request may still take effect.
                    self.record(pending, Some(Status::ContextCanceled));
                    self.inputs.push(Input::Abandon { waiter });
                } else if self.node.holds_response(waiter) {
                    self.inputs.push(Input::Abandon { waiter });
                }
            }
            Inbound::OpenStream { stream, origin, out } => {
                self.streams.open(stream, origin, out);
                self.end_stream_if_blocked(stream, &Credentials::None);
            }
            Inbound::Stream { stream, op } => {
                if let StreamOp::Open { credentials } = &op {
                    self.end_stream_if_blocked(stream, credentials);
                }
                self.streams.on_operation(stream, &op);
                self.inputs.push(Input::Stream { stream, op });
            }
            Inbound::Clients { reply } => {
                let unix_ms = self.parts.core_handle.identity().wall.unix_ms();
                let report = self.clients.report(self.turn_at, unix_ms, &self.node, &self.streams);
                // The caller may no longer wait.
                reply.send(report).ok();
            }
            Inbound::CheckRoot { credentials, reply } => {
                // The caller may no longer wait.
                reply.send(users::check_root(&self.node, &credentials)).ok();
            }
            Inbound::Batch(batch) if batch.is_empty() => self.answer_state_questions(),
            Inbound::Batch(batch) => batch.into_iter().for_each(|inbound| self.on_inbound(inbound)),
        }
    }

    fn answer_state_questions(&mut self) {
        for question in self.parts.core_handle.take_state_questions() {
            match question {
                StateQuestion::Read(_) if self.node.is_loading() => {}
                StateQuestion::Read(read) => read(self.node.state()),
                StateQuestion::TimeWanted => self.node.pass(FurtherInput::TimeWanted),
            }
        }
    }

    /// Writes a request that has ended to the journal, if it was slow or an action of an operator.
    fn record(&mut self, mut pending: PendingRequest, error: Option<Status>) {
        if self.parts.journal.must_record(self.turn_at, &pending) {
            pending.identify(&self.node);
            let wall = self.parts.core_handle.identity().wall;
            self.parts.journal.record(self.turn_at, wall, pending, error);
        }
    }

    /// Without its queue, the service ends the stream.
    fn end_stream_if_blocked(&mut self, stream: StreamId, credentials: &Credentials) {
        let sender = Sender { origin: self.streams.origin(stream).unwrap_or_default(), credentials };
        if self.memory.restraints.block_of(self.turn_at, &self.node, &sender).is_some() {
            self.streams.on_operation(stream, &StreamOp::Close);
        }
    }

    pub(super) fn reply(&mut self, waiter: WaiterId, result: Result<Response, Status>, notes: &ReplyNotes) {
        // If no caller waits, this is dropped here.
        let held = notes.held.contains(&waiter).then(|| self.parts.core_handle.hold(waiter));
        let Some(Waiter { reply, grantee, pending, report }) = self.waiters.remove(&waiter) else { return };
        report.on_reply(&self.node, &self.parts.metrics, &result, self.share_of_request);
        let error = result.as_ref().err().copied();
        self.traced.end(waiter, error);
        self.record(pending, error);

        if let (Ok(Response::LeaseGrant { id, .. }), Some(grantee)) = (&result, grantee) {
            let (origin, user) = *grantee;
            self.memory.restraints.on_grant(&self.node, *id, origin, user);
        }
        if let (Err(status), Some(reason)) = (&result, notes.over_quota.get(&waiter)) {
            self.parts.metrics.memory.quotas.refused.inc();
            return self.responses.push_refusal(reply, *status, reason.clone());
        }
        self.responses.push_holding(reply, result, held);
    }
}

/// The address for the author of a change. The most frequent reads are spared its cost.
fn address_of_writer(origin: Origin, request: &Request) -> Option<ClientAddress> {
    match (origin, request) {
        (Origin::Member, _) | (_, Request::Range(_) | Request::LeaseKeepAlive { .. }) => None,
        (Origin::Tcp(address), _) => {
            Some(ClientAddress::Tcp(SocketAddr::new(address.ip().to_canonical(), address.port())))
        }
        (Origin::Unix, _) => Some(ClientAddress::Unix),
    }
}

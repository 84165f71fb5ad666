//! The calls and streams of clients, on their way to the node and back.

use std::net::IpAddr;

use ahash::HashMap;
use holdfast_core::base::{StreamId, WaiterId};
use holdfast_core::boundary::{Input, StreamOp};
use holdfast_core::internal::clients::Requester;
use holdfast_core::internal::quotas::GroupUse;
use holdfast_core::{Credentials, Request, Response, Status};
use holdfast_net::core_handle::{Call, CoreHandle, Inbound, Origin, Reply, ReplyBatch};

use super::CoreLoop;
use crate::config::ServerConfig;
use crate::member::denials;
use crate::member::memory::MemoryKeeper;
use crate::member::observers::ObservedCall;
use crate::member::quotas;
use crate::member::streams::Streams;
use crate::metrics::Metrics;
use crate::users;

/// The clients that wait for a reply or for events.
pub struct Calls {
    waiters: HashMap<WaiterId, Waiter>,
    pub(super) responses: ReplyBatch,
    pub(super) streams: Streams,
    pub(super) memory: MemoryKeeper,
    /// `--record-client-addresses`.
    records_addresses: bool,
}

/// A caller that is waiting for its reply.
struct Waiter {
    reply: Reply,
    /// The sender and the user of a request for a lease.
    grantee: Option<Box<(Origin, String)>>,
    observed: ObservedCall,
}

impl Calls {
    pub fn new(config: &ServerConfig, core_handle: &CoreHandle, metrics: &Metrics) -> Calls {
        Calls {
            // The member chooses the ids, so the keys of the hash need not be secret.
            waiters: HashMap::with_hasher(ahash::RandomState::with_seeds(0, 0, 0, 0)),
            responses: ReplyBatch::default(),
            streams: Streams::new(&metrics.store.watch),
            memory: MemoryKeeper::new(config, core_handle, metrics),
            records_addresses: config.clients.record_addresses,
        }
    }

    pub(super) fn address_of(&self, waiter: WaiterId) -> Option<IpAddr> {
        self.waiters.get(&waiter)?.observed.pending.address()
    }
}

impl<D, C> CoreLoop<D, C> {
    pub(super) fn on_inbound(&mut self, inbound: Inbound) {
        let now = self.turns.began_at;
        match inbound {
            Inbound::Call(call) => self.on_call(call),
            Inbound::Abandon { waiter } => {
                if let Some(Waiter { observed, .. }) = self.calls.waiters.remove(&waiter) {
                    self.observers.on_call_ended(now, &self.node, waiter, observed, None);
                } else if !self.node.holds_response(waiter) {
                    return;
                }
                self.turns.inputs.push(Input::Abandon { waiter });
            }
            Inbound::OpenStream { stream, origin, out } => {
                self.calls.streams.open(stream, origin, out);
                self.end_stream_if_blocked(stream, &Credentials::None);
            }
            Inbound::Stream { stream, op } => {
                if let StreamOp::Open { credentials } = &op {
                    self.end_stream_if_blocked(stream, credentials);
                }
                self.calls.streams.on_operation(stream, &op);
                self.turns.inputs.push(Input::Stream { stream, op });
            }

            // The callers of these may no longer wait.
            Inbound::Clients { reply } => {
                let unix_ms = self.core_handle.identity().wall.unix_ms();
                reply.send(self.observers.clients.report(now, unix_ms, &self.node, &self.calls.streams)).ok();
            }
            Inbound::CheckRoot { credentials, reply } => {
                reply.send(users::check_root(&self.node, &credentials)).ok();
            }
            Inbound::Usage(request) => {
                self.calls.memory.serve_operator(now, &self.node, *request);
            }

            Inbound::Batch(batch) => batch.into_iter().for_each(|inbound| self.on_inbound(inbound)),
        }
    }

    fn on_call(&mut self, mut call: Call) {
        let now = self.turns.began_at;
        let origin = call.origin;
        let user = self.node.user_of(&call.credentials);
        self.observers.clients.count(now, origin, &call.credentials, &call.request);
        self.observers.clients.note_user(origin, user);

        let requester = Requester { address: origin.address(), user };
        if let Err(denial) = self.calls.memory.rules.check(now, requester, &call.request) {
            let status = denial.status();
            self.observers.metrics.memory.refused.inc_by((status == Status::TooManyRequests).into());
            return self.calls.responses.push_refusal(call.reply, status, denials::reason(now, &denial));
        }

        let grantee =
            matches!(call.request, Request::LeaseGrant(_)).then(|| Box::new((origin, user.to_owned())));
        let mut observed = self.observers.on_call(now, &self.node, &mut call);
        let address = if self.calls.records_addresses {
            origin.address()
        } else {
            observed.pending.hide_address();
            None
        };

        let Call { waiter, credentials, request, reply, .. } = call;
        self.calls.waiters.insert(waiter, Waiter { reply, grantee, observed });
        self.turns.inputs.push(Input::Client { waiter, credentials, address, request });
    }

    /// Without its queue, the service ends the stream.
    fn end_stream_if_blocked(&mut self, stream: StreamId, credentials: &Credentials) {
        let Calls { streams, memory, .. } = &mut self.calls;
        let address = streams.origin(stream).and_then(Origin::address);
        let requester = Requester { address, user: self.node.user_of(credentials) };
        if memory.rules.blocks.find(self.turns.began_at, requester).is_some() {
            streams.on_operation(stream, &StreamOp::Close);
        }
    }

    pub(super) fn reply(
        &mut self,
        waiter: WaiterId,
        result: Result<Response, Status>,
        is_held: bool,
        full_group: Option<Box<GroupUse>>,
    ) {
        // If no caller waits, this is dropped here.
        let held = is_held.then(|| self.core_handle.hold(waiter));
        let Some(Waiter { reply, grantee, observed }) = self.calls.waiters.remove(&waiter) else { return };
        self.observers.on_call_ended(self.turns.began_at, &self.node, waiter, observed, Some(&result));

        if let (Ok(Response::LeaseGrant { id, .. }), Some(grantee)) = (&result, grantee) {
            let (origin, user) = *grantee;
            let requester = Requester { address: origin.address(), user: &user };
            self.calls.memory.rules.lease_owners.on_grant(*id, requester, &self.node.state().leases);
        }
        match (result, full_group) {
            (Err(status), Some(group)) => {
                self.calls.responses.push_refusal(reply, status, quotas::refusal(&group))
            }
            (result, _) => self.calls.responses.push_holding(reply, result, held),
        }
    }
}

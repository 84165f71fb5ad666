//! Passes the requests and the watch streams of clients to the parts that serve them.

use super::memory::Refusal;
use super::pending::{Event, PendingInput};
use super::proposals::{ClientCommand, Proposer};
use super::{Node, Turn, View};
use crate::admit::Admitted;
use crate::auth::UserIdentity;
use crate::base::{Instant, StreamId, WaiterId};
use crate::boundary::{Effect, Input, StreamOp};
use crate::peer::Caller;
use crate::read::{Query, Read};
use crate::request::{Credentials, Request, Response};
use crate::stamp::ClientAddress;
use crate::status::Status;

/// The client of a request.
pub(super) struct Sender {
    pub waiter: WaiterId,
    pub credentials: Credentials,
    pub address: Option<ClientAddress>,
}

impl Node {
    pub(super) fn on_client(&mut self, turn: &mut Turn<'_>, sender: Sender, request: Request) {
        let memory_count = self.memory.promises.count();
        let quota_count = self.prefix_quotas.promises.count();
        let waiter = sender.waiter;
        self.route_request(turn, sender, request);

        // A request that is refused must not keep space from others.
        if matches!(turn.effects.last(), Some(Effect::Reply { waiter: answered, .. }) if *answered == waiter)
        {
            self.memory.promises.truncate(memory_count);
            self.prefix_quotas.promises.truncate(quota_count);
        }
    }

    fn route_request(&mut self, turn: &mut Turn<'_>, sender: Sender, request: Request) {
        let Sender { waiter, ref credentials, address } = sender;
        let admitted = self.admit(turn, credentials, request);
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        let requests = &mut self.requests;
        let caller = Caller::Local(waiter);
        let deadline = turn.deadline;
        let (admitted, identity) = match admitted {
            Ok(admitted) => admitted,
            Err(Refusal::Full) if view.state.follows_etcd() => {
                return turn.reply(caller, Err(Status::NoSpace));
            }
            Err(Refusal::Full) => return requests.refuse_for_space(turn, view, caller),
            Err(Refusal::OfRequest(status)) => return turn.reply(caller, Err(status)),
            Err(Refusal::OfGroup(group)) => {
                let result = Err(Status::TooManyRequests);
                let full_group = Some(group);
                return turn.effects.push(Effect::Reply { waiter, result, is_held: false, full_group });
            }
        };
        let checked = self.etcd_move.check(turn.now, view, &admitted, identity.as_ref());
        if let Err(status) = checked.and_then(|()| self.integrity.check(&admitted)) {
            return turn.reply(caller, Err(status));
        }

        if let Admitted::Local(Query::Changes(query)) | Admitted::Linearizable(Query::Changes(query)) =
            &admitted
        {
            requests.proposals.stamper.on_question(query, view.state);
        }
        match admitted {
            Admitted::Local(query) => requests.reads.local(Read { caller, query, identity, deadline }),
            Admitted::Linearizable(query) => {
                if !query.needs_leader() {
                    requests.authentication.keep_token(waiter, credentials);
                }
                requests.read_linearizable(Read { caller, query, identity, deadline });
            }
            Admitted::Propose { action, physical } => {
                let author = Proposer { identity, address };
                requests.propose(turn, view, caller, ClientCommand { action, author, physical });
            }
            Admitted::HashPassword { password, change } => {
                let author = Proposer { identity, address };
                requests.authentication.hash_password(turn, waiter, author, password, change);
            }
            Admitted::Login { name, password } => {
                let caller = requests.authentication.log_in(waiter, name, password);
                requests.reads.linearizable(Read { caller, query: Query::Barrier, identity: None, deadline });
            }
            Admitted::Conf(change) => {
                let author = Proposer { identity, address };
                requests.change_membership(turn, view, &self.cluster, caller, author, change);
            }
            Admitted::HandOver => self.hand_over(turn, caller),
            Admitted::MoveLeader { target } => self.move_leader(turn, caller, target),
            Admitted::Status => {
                let status = self.status();
                turn.reply(caller, Ok(Response::Status(status)));
            }
            Admitted::Defragment => {
                requests.pending.wait(caller, Event::Defragmented, Ok(Response::Defragment), None);
            }
        }
    }

    /// Checks the request of a client, and returns how to serve it, and its user.
    fn admit(
        &mut self,
        turn: &Turn<'_>,
        credentials: &Credentials,
        request: Request,
    ) -> Result<(Admitted, Option<UserIdentity>), Refusal> {
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        let (admitted, identity) = match self.requests.admit(turn, view, credentials, request) {
            Ok(admitted) => admitted,
            Err(Status::NoSpace) => return Err(Refusal::Full),
            Err(status) => return Err(Refusal::OfRequest(status)),
        };

        let promise_count = self.prefix_quotas.promises.count();
        self.promise_quotas(turn.now, &admitted, identity.as_ref())
            .and_then(|()| self.promise_memory(turn.now, &admitted))
            .inspect_err(|_| self.prefix_quotas.promises.truncate(promise_count))?;
        Ok((admitted, identity))
    }

    /// Handles an operation on a watch stream.
    pub(super) fn on_stream(&mut self, now: Instant, stream: StreamId, op: StreamOp) {
        let state = &self.machine.state;
        let authentication = &mut self.requests.authentication;
        let term = state.applied_term.0;
        match &op {
            StreamOp::Open { credentials } => return authentication.open_stream(stream, credentials.clone()),
            StreamOp::Close => authentication.close_stream(stream),
            StreamOp::Create(create) => {
                let checked = authentication.check_watch(now, stream, create, &state.auth);
                if let Err(status) = checked.and_then(|()| self.integrity.check_keys()) {
                    return self.watch.refuse(stream, create, status, &state.kv, term);
                }
            }
            StreamOp::Cancel { .. } | StreamOp::Progress | StreamOp::Credit { .. } => {}
        }
        self.watch.on_op(stream, op, now, &state.kv, term);
    }

    /// Continues inputs that have waited for an entry, if it has been applied or is no longer expected.
    pub(super) fn resume_inputs(&mut self, turn: &mut Turn<'_>) {
        for PendingInput { until, input } in self.requests.pending.take_applied(&self.machine.state, turn.now)
        {
            let view = &View::new(&self.config, &self.machine, &self.consensus);
            if let Some(next) = self.requests.delay_after(turn, view, until, &input) {
                self.requests.pending.delay(input, next);
                continue;
            }
            match input {
                Input::Client { waiter, credentials, address, request } => {
                    self.on_client(turn, Sender { waiter, credentials, address }, request);
                }
                Input::Stream { stream, op } => self.on_stream(turn.now, stream, op),
                _ => unreachable!("only requests and streams wait for an entry"),
            }
        }
    }
}

//! The requests of a small world, as their clients see them. The history has what the nodes have seen.

use bytes::Bytes;
use holdfast_core::boundary::{Note, UNREAD_NS};
use holdfast_core::request::{
    CompactRequest, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use holdfast_core::{Credentials, Request, Response, Status, WaiterId};

use super::audit::revision_of_write;
use super::cluster::{Cluster, RECOVERY_NS};
use super::{Outcome, ms, require};
use crate::describe;
use crate::world::World;
pub use crate::world::clients::NEVER;

#[derive(Default)]
pub struct Calls {
    /// By the number of the request, which is also that of its client in the world.
    pub list: Vec<Call>,
    /// The highest revision that a response has shown.
    pub revision: i64,
    /// The user of the next calls, by the name in a certificate.
    pub user: Option<&'static str>,
    /// The client of the next calls, below 16. `None`: each has its own, and passes the ports like a step of a lock.
    pub client: Option<u16>,
    /// The number in the last value that was put.
    pub value_count: u64,
    /// The acknowledged writes that have changed a key.
    pub write_count: u64,
    /// No earlier call of the load is open.
    pub(super) first_open: usize,
}

pub struct Call {
    pub member: usize,
    pub waiter: WaiterId,
    pub(super) credentials: Credentials,
    pub request: Request,
    pub sent_ns: u64,
    /// When it went to the node.
    pub admitted_ns: u64,
    /// `Calls::revision` at that time.
    pub known_revision: i64,
    pub reply: Option<Reply>,
    /// Whether the load has sent it, and not the script.
    pub is_of_load: bool,
    /// Whether its response may belong to a history that was given up. A write may then have any effect.
    pub is_void: bool,
    /// Whether its client has left, or its process has ended.
    pub is_given_up: bool,
}

pub struct Reply {
    pub at_ns: u64,
    pub result: Result<Response, Status>,
}

impl Call {
    pub fn is_open(&self) -> bool {
        self.reply.is_none() && !self.is_given_up
    }

    /// Empty if it has none.
    pub fn user(&self) -> &str {
        if let Credentials::Certificate(user) = &self.credentials { user } else { "" }
    }

    pub fn response(&self) -> Option<&Response> {
        self.reply.as_ref()?.result.as_ref().ok()
    }

    pub fn error(&self) -> Option<Status> {
        self.reply.as_ref()?.result.as_ref().err().copied()
    }

    pub fn took_ns(&self, now_ns: u64) -> u64 {
        self.reply.as_ref().map_or(now_ns, |reply| reply.at_ns) - self.sent_ns
    }

    pub fn describe(&self, now_ns: u64) -> String {
        let result = self.reply.as_ref().map_or("nothing".to_owned(), |it| describe::response(&it.result));
        let request = describe::request(&self.request);
        let took = ms(self.took_ns(now_ns));
        format!(
            "m{} gets `{request}` at {}, and answers `{result}` after {took}",
            self.member,
            ms(self.sent_ns)
        )
    }
}

impl Calls {
    /// A put whose value begins with a number that no other one has.
    pub fn put(&mut self, key: &str, value_len: u64) -> PutRequest {
        self.value_count += 1;
        let mut value = format!("{:08}", self.value_count).into_bytes();

        // Zeros look like unwritten sectors.
        let filler = if self.value_count.is_multiple_of(2) { 0 } else { b'v' };
        value.resize(value.len().max(value_len as usize), filler);
        PutRequest { key: bytes(key), value: value.into(), ..PutRequest::default() }
    }

    pub(super) fn on_process_ended(&mut self, m: usize) {
        for call in self.list.iter_mut().filter(|call| call.member == m) {
            call.is_given_up |= call.reply.is_none();
        }
    }
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// The end of the range with all keys that have this prefix. No key of a small world has the byte 0xff.
pub fn end_of(prefix: &str) -> Bytes {
    [prefix.as_bytes(), &[0xff]].concat().into()
}

pub fn get(key: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), ..RangeRequest::default() }
}

pub fn list(prefix: &str) -> RangeRequest {
    RangeRequest { range_end: end_of(prefix), ..get(prefix) }
}

pub fn delete(prefix: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(prefix), range_end: end_of(prefix), prev_kv: false }
}

impl Cluster {
    /// A request that performs this put: itself, or a txn with it in either branch, perhaps nested. Every rule about
    /// puts has to hold for all of them.
    pub fn in_any_form(&mut self, put: PutRequest) -> Request {
        if self.rng.chance(0.6) {
            return Request::Put(put);
        }

        let mut txn = self.in_any_branch(RequestOp::Put(put));
        if self.rng.chance(0.3) {
            txn = self.in_any_branch(RequestOp::Txn(Box::new(txn)));
        }
        Request::Txn(txn)
    }

    fn in_any_branch(&mut self, op: RequestOp) -> TxnRequest {
        if self.rng.chance(0.5) {
            return TxnRequest { success: vec![op], ..TxnRequest::default() };
        }

        let exists = Compare {
            result: CompareResult::Greater,
            target: CompareTarget::Version,
            key: bytes("never written"),
            union: CompareUnion::Version(0),
            range_end: Bytes::new(),
        };
        TxnRequest { compare: vec![exists], failure: vec![op], ..TxnRequest::default() }
    }

    /// Sends a request to a running member. Returns the number of the call.
    pub fn send(&mut self, m: usize, request: Request) -> usize {
        self.send_for(false, m, request)
    }

    pub(super) fn send_for(&mut self, is_of_load: bool, m: usize, request: Request) -> usize {
        let credentials =
            self.calls.user.map_or(Credentials::None, |user| Credentials::Certificate(user.into()));
        let World { env, machines, clients, .. } = &mut self.world;
        let client = clients.add_scripted_client();
        let number =
            clients.begin_request(env, machines, client, m, (request.clone(), credentials.clone())) as usize;

        let own_client = if self.members[m].ports.is_some() { 16 + (number % 4000) as u16 } else { 0 };
        let waiter = WaiterId::of_client(self.calls.client.unwrap_or(own_client), number as u64);
        env.history.ops[number].waiter = waiter;

        self.calls.list.push(Call {
            member: m,
            waiter,
            credentials,
            request,
            sent_ns: env.clock.now_ns,
            admitted_ns: env.clock.now_ns,
            known_revision: self.calls.revision,
            reply: None,
            is_of_load,
            is_void: self.past.is_given_up,
            is_given_up: false,
        });
        self.set_reading_ns(number, 0);

        if self.calls.client.is_some() {
            self.ask_account(number);
        } else {
            self.pass_to_node(number);
        }
        number
    }

    pub(super) fn pass_to_node(&mut self, number: usize) {
        if let Some(status) = self.denial_of(number) {
            return self.refuse_at_port(number, status);
        }

        self.calls.list[number].admitted_ns = self.now_ns();
        let m = self.calls.list[number].member;
        if self.machine(m).is_serving() {
            self.world.on_arrive(number as u32);
        } else {
            self.members[m].early_calls.push(number);
        }
    }

    /// How long the client of a call takes to read a large response.
    pub fn reading_ns(&self, number: usize) -> u64 {
        self.world.clients.list[number].reading_ns.expect("each call has one")
    }

    pub fn set_reading_ns(&mut self, number: usize, reading_ns: u64) {
        self.world.clients.list[number].reading_ns = Some(reading_ns);
    }

    pub(super) fn is_being_read(&self, number: usize) -> bool {
        let op = &self.world.env.history.ops[number];
        let process = self.machine(op.member).process.as_ref();
        process.is_some_and(|process| process.run == op.run && process.node.holds_response(op.waiter))
    }

    /// Waits for the response to a call.
    pub fn await_reply(&mut self, number: usize) -> Outcome<Result<Response, Status>> {
        self.pass_until(RECOVERY_NS, |cluster| !cluster.calls.list[number].is_open())?;

        let call = &self.calls.list[number];
        require!("no_progress", "small-answered", call.reply.is_some(), "{}", call.describe(self.now_ns()));
        Ok(call.reply.as_ref().expect("that was required").result.clone())
    }

    pub fn call(&mut self, m: usize, request: Request) -> Outcome<Result<Response, Status>> {
        let number = self.send(m, request);
        self.await_reply(number)
    }

    /// Waits for a call, which must have this result within this time. `because`: the reason for that result.
    pub fn expect_reply(
        &mut self,
        number: usize,
        expected: Result<(), Status>,
        within_ns: u64,
        because: &str,
    ) -> Outcome<Option<Response>> {
        let result = self.await_reply(number)?;

        let call = &self.calls.list[number];
        let what = || format!("{}; {because}", call.describe(self.now_ns()));
        let is_expected = result.as_ref().map(drop).map_err(|status| *status) == expected;
        require!("expect", "small-result", is_expected, "{}, so {expected:?} is expected", what());

        let is_in_time = call.took_ns(self.now_ns()) <= within_ns;
        require!(
            "timeout",
            "small-result-in-time",
            is_in_time,
            "{}, so {} are allowed",
            what(),
            ms(within_ns)
        );
        Ok(result.ok())
    }

    /// Sends a request that must succeed.
    pub fn succeed(&mut self, m: usize, request: Request, because: &str) -> Outcome<Response> {
        let number = self.send(m, request);
        Ok(self.expect_reply(number, Ok(()), RECOVERY_NS, because)?.expect("it has succeeded"))
    }

    /// Sends a request that must be refused promptly.
    pub fn refuse(&mut self, m: usize, request: Request, status: Status, because: &str) -> Outcome {
        let number = self.send(m, request);
        self.expect_reply(number, Err(status), self.prompt_ns(), because).map(drop)
    }

    pub fn put(&mut self, m: usize, key: &str, value_len: u64, because: &str) -> Outcome<Response> {
        let put = self.calls.put(key, value_len);
        self.succeed(m, Request::Put(put), because)
    }

    /// Compacts all history that clients know of, and waits until a member has removed it.
    pub fn compact(&mut self, m: usize) -> Outcome {
        let revision = self.calls.revision;
        let request = Request::Compact(CompactRequest { revision, physical: true });
        let sent_ns = self.now_ns();
        let mut result = self.call(m, request.clone())?;

        // guarantees.md: "A member reports a timeout at once if a snapshot has skipped the write."
        let is_skipped = self
            .notes(sent_ns)
            .any(|(report, note)| report.member == m && matches!(note, Note::SnapshotInstalled { .. }));
        if is_skipped && result == Err(Status::TimeoutDueToConnectionLost) {
            result = self.call(m, request)?;
        }

        let is_compacted = matches!(result, Ok(_) | Err(Status::Compacted));
        require!("expect", "small-compacts", is_compacted, "m{m} answers a compaction with {result:?}");

        let gauges = self.node(m).gauges();
        let is_early = result.is_ok() && gauges.compact_revision == revision && gauges.is_compacting;
        require!(
            "reply",
            "small-compaction-is-physical",
            !is_early,
            "m{m} is still removing revision {revision}"
        );
        Ok(())
    }

    /// The time for a request that meets no fault. A write at a follower takes two rounds, and each may first wait for
    /// the flush of an earlier one. The rest is for long requests that take several turns.
    pub fn prompt_ns(&self) -> u64 {
        6 * self.round_ns() + 50 * self.plan(0).turn_ns
    }

    pub(super) fn on_reply(&mut self, number: usize) {
        let response =
            self.world.env.history.ops[number].response.as_ref().expect("the world has reported it");
        let call = &mut self.calls.list[number];
        call.reply = Some(Reply { at_ns: response.at.at_ns, result: response.result.clone() });

        self.calls.write_count += u64::from(revision_of_write(call).is_some());
        if !call.is_void {
            self.calls.revision = self.calls.revision.max(response.revision().unwrap_or(0));
        }
        self.release_grants(number);
    }

    /// The client of an open call leaves.
    pub fn abandon(&mut self, number: usize) {
        let call = &mut self.calls.list[number];
        if !call.is_open() {
            return;
        }
        call.is_given_up = true;
        self.members[call.member].early_calls.retain(|early| *early != number);

        self.world.machines.abandon(&mut self.world.env, call.member, number as u32);
        self.set_reading_ns(number, 0);
        self.release_grants(number);
    }

    /// The client of a call reads the rest of its response at once.
    pub(super) fn release_response(&mut self, number: usize) {
        if self.is_being_read(number) {
            self.world.machines.on_response_sent(&mut self.world.env, number as u32);
        }
    }

    pub(super) fn on_unread_response(&mut self, m: usize, number: usize) -> Outcome {
        let call = &self.calls.list[number];
        let held_ns = call.reply.as_ref().map_or(0, |reply| self.now_ns() - reply.at_ns);
        require!(
            "refusal",
            "small-response-had-its-time",
            held_ns >= UNREAD_NS,
            "m{m} gives up a response after {}, but its client has {}",
            ms(held_ns),
            ms(UNREAD_NS)
        );

        self.calls.list[number].is_given_up |= self.reading_ns(number) == NEVER;
        Ok(())
    }
}

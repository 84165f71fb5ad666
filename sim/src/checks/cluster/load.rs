//! Counts the work of each member in a second of virtual time, and compares it with the requests that it received.
//!
//! A busy loop breaks no guarantee to clients, so only counting reveals it. The bounds are at least three times the
//! maximum in 6,500 seeds of all profiles; comments give that maximum. Requests count for the second in which a member
//! received them and for the next two, since lost responses are requested again that much later.

use std::collections::BTreeSet;

use holdfast_core::boundary::Input;
use holdfast_core::internal::command::RequestId;
use holdfast_core::internal::sizes::Sizes;
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::{Compare, CompareUnion, Request, RequestOp};
use raft::eraftpb::MessageType;

use super::Checks;
use crate::plan::SECOND;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// How often per second all data requested so far may be sent to each other member, and written to the member's own
/// disk. With each heartbeat response, and so with each read, a probing leader resends everything that a follower has
/// not acknowledged (26 times). After a restart this is written again (0.8 times).
const SENT_AGAIN_MAX: u64 = 100;

const WRITTEN_AGAIN_MAX: u64 = 3;

/// Bytes that members may send and write without requests: memberships, expired leases, empty entries.
const OWN_BYTES: u64 = 64 << 10;

/// Requests that wait in a member (maximum 190), and messages to each other member that wait for its disk (370).
const QUEUED_MAX: u64 = 600;

const HELD_MESSAGES_MAX: u64 = 1200;

/// Number of puts from which a transaction counts as large.
const MANY: usize = 100;

/// A turn does not count if the previous one did so much work, or read a further chunk of a snapshot. Greedy clients
/// and large states can keep a member busy for any time.
const USEFUL_UNITS: u64 = 20;

/// Number of turns between two checks of the queues.
const QUEUE_TURNS: u64 = 16;

const KINDS: usize = Work::Ping as usize + 1;

/// The kinds of work that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Turn,
    Append,
    Heartbeat,
    Vote,
    Forward,
    Request,
    Response,
    Transfer,
    Ping,
}

impl Work {
    fn of(message: &PeerMessage) -> Work {
        match message {
            PeerMessage::Raft(raft_message) => match raft_message.get_msg_type() {
                MessageType::MsgAppend | MessageType::MsgAppendResponse => Work::Append,
                MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => Work::Heartbeat,
                _ => Work::Vote,
            },
            PeerMessage::Forward { .. } => Work::Forward,
            PeerMessage::Request { .. } => Work::Request,
            PeerMessage::Response { .. } => Work::Response,
            PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck { .. } => Work::Transfer,
            PeerMessage::Ping | PeerMessage::StateVersion { .. } | PeerMessage::Release { .. } => Work::Ping,
        }
    }

    /// Largest number per second for a member with `others` other members. `requests` is the number of recent requests,
    /// `keys` that of keys put by large transactions.
    fn limit(self, others: u64, requests: u64, keys: u64) -> u64 {
        match self {
            // Turns with two units of work each: 2,361 without requests, 3,158 with 970. Any request, and each lagging
            // watch, may read each of many keys again.
            Work::Turn => 10_000 + 4 * requests + 40 * keys,
            // To each other member: 302 with 675 requests, 84 without any, 1,292 with 98.
            Work::Append => others * (4_000 + 4 * requests),
            // Messages held back by a stalled disk leave at once: 245 to each other member.
            Work::Heartbeat => others * (800 + requests),
            // 66 to each other member.
            Work::Vote => others * 200,
            // 14 with 18 requests, 85 with 603.
            Work::Forward => 60 + requests,
            // 161. `repeated_requests` adds those that are refused.
            Work::Request => 400 + requests,
            // To each member that follows this one, although it no longer leads: 810.
            Work::Response => others * (2_400 + 10 * requests),
            // 80 to each other member with 20 requests.
            Work::Transfer => others * (200 + requests),
            // 6 to each other member.
            Work::Ping => others * 30,
        }
    }
}

/// Work of one member in the current second.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkDone {
    times: [u64; KINDS],
    /// Most clients that waited at the same time, if there were many requests to the leader.
    waiting_max: u64,
    pub sent_bytes: u64,
    pub written_bytes: u64,
}

/// Work of all members, and the requests that caused it.
#[derive(Debug, Default)]
pub struct Load {
    second: u64,
    /// Requests and stream operations that members received in this second and in the two before it.
    requests: [u64; 3],
    /// Total size of all requests so far, and number of keys that large transactions put.
    requested_bytes: u64,
    keys: u64,
    /// The most leases that a member has had.
    pub leases_max: usize,
    /// The size of the largest request so far.
    pub request_bytes_max: u64,
    pub done: Vec<WorkDone>,
    /// A term, and the commands in its log that its leader proposed itself.
    proposed: (u64, BTreeSet<RequestId>),
    /// A turn, and the commands that were forwarded to a leader in it.
    forwarded: (u64, Vec<Proposal>),
}

impl Load {
    pub fn new(members: usize) -> Load {
        Load { done: vec![WorkDone::default(); members], ..Load::default() }
    }

    fn advance(&mut self, now_ns: u64) {
        let second = now_ns / SECOND;
        if second == self.second {
            return;
        }
        let passed = (second - self.second).min(3) as usize;
        self.requests.rotate_right(passed % 3);
        self.requests[..passed].fill(0);
        self.done.fill(WorkDone::default());
        self.second = second;
    }
}

impl Checks {
    /// Counts a turn of a member and its inputs.
    pub fn count_turn(&mut self, env: &mut Environment, machines: &Machines, m: usize, inputs: &[Input]) {
        self.load.advance(env.clock.now_ns);
        for input in inputs {
            match input {
                Input::Client { request, .. } => {
                    self.load.requests[0] += 1;
                    self.load.requested_bytes += request_bytes(request);
                    self.load.request_bytes_max = self.load.request_bytes_max.max(request_bytes(request));
                    if let Request::Txn(txn) = request
                        && txn.success.len() >= MANY
                    {
                        self.load.keys += txn.success.len() as u64;
                    }
                }
                Input::Stream { .. } => self.load.requests[0] += 1,
                _ => {}
            }
        }
        let previous = &self.runs[m].last_turn;
        if previous.work.total() < USEFUL_UNITS && !previous.has_advanced_load {
            self.count(env, machines, m, Work::Turn);
        }
        if env.counts.turns.is_multiple_of(QUEUE_TURNS) {
            self.check_queues(env, machines, m);
        }
    }

    pub fn count_send(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        message: &PeerMessage,
    ) {
        self.load.advance(env.clock.now_ns);
        self.count(env, machines, m, Work::of(message));
        if let PeerMessage::Forward { commands } = message {
            self.check_forward(env, m, commands);
        }
        self.load.done[m].sent_bytes += message_bytes(message);
        let limit = resend_factor(env)
            * SENT_AGAIN_MAX
            * (machines.announced_count as u64 - 1)
            * self.requested_bytes();
        let sent = self.load.done[m].sent_bytes;
        if sent > limit {
            let what = format!(
                "{m} sent {sent} bytes in a second, more than {limit} for requests of {} bytes",
                self.requested_bytes(),
                m = env.plan.names.of(m)
            );
            env.fail("busy", "sent-bytes", what);
        }
    }

    /// Checks that a leader proposes each of its own commands only once in a term: nothing in its log is lost while it
    /// leads.
    pub fn check_proposal(&mut self, env: &mut Environment, machines: &Machines, term: u64, id: RequestId) {
        if machines.number_of(id.member) != self.leader_of(term) {
            return;
        }
        if self.load.proposed.0 != term {
            self.load.proposed = (term, BTreeSet::new());
        }
        if !self.load.proposed.1.insert(id) {
            let what = format!("the leader of term {term} has {id:?} twice in its log");
            env.fail("busy", "leader-proposes-once", what);
        }
    }

    /// Checks that no command is forwarded to a leader twice in one turn. Even after lost messages, once is enough.
    fn check_forward(&mut self, env: &mut Environment, m: usize, commands: &[Proposal]) {
        let turn = env.counts.turns;
        if self.load.forwarded.0 != turn {
            self.load.forwarded = (turn, Vec::new());
        }
        let before = &self.load.forwarded.1;
        if commands.iter().any(|command| before.contains(command)) {
            let what =
                format!("{m} forwards a command to a leader twice in a turn", m = env.plan.names.of(m));
            return env.fail("busy", "one-forward-per-turn", what);
        }
        self.load.forwarded.1.extend_from_slice(commands);
    }

    pub fn count_append(&mut self, env: &mut Environment, m: usize, bytes: usize) {
        self.load.advance(env.clock.now_ns);
        self.load.done[m].written_bytes += bytes as u64;
        let written = self.load.done[m].written_bytes;
        let limit = WRITTEN_AGAIN_MAX * self.requested_bytes();
        if written > limit {
            let what = format!(
                "{m} wrote {written} bytes of log in a second, more than {limit} for requests of {} bytes",
                self.requested_bytes(),
                m = env.plan.names.of(m)
            );
            env.fail("busy", "written-bytes", what);
        }
    }

    /// Size of all requests so far, plus what members send and write without requests.
    fn requested_bytes(&self) -> u64 {
        self.load.requested_bytes + OWN_BYTES
    }

    fn count(&mut self, env: &mut Environment, machines: &Machines, m: usize, work: Work) {
        let requests = self.load.requests.iter().sum();
        let times = &mut self.load.done[m].times[work as usize];
        *times += 1;
        let times = *times;
        let others = machines.announced_count as u64 - 1;
        let includes_resends = matches!(work, Work::Append | Work::Turn);
        let mut limit = work.limit(others, requests, self.load.keys)
            * if includes_resends { resend_factor(env) } else { 1 };
        if work == Work::Transfer {
            // With shorter records, a snapshot has more chunks.
            let record_bytes = env.plan.all_members().map(|member| member.sizes.record_bytes_max).min();
            limit *= u64::from(Sizes::default().record_bytes_max / record_bytes.expect("there is a member"))
                .max(1);
        }
        if times > limit && work == Work::Request {
            limit += self.repeated_requests(env, machines, m);
        }
        if times > limit {
            let what = format!(
                "{m}: {work:?} {times} times in second {}, more than {limit} for {requests} requests",
                self.load.second,
                m = env.plan.names.of(m)
            );
            env.fail("busy", "turns-and-messages", what);
        }
    }

    /// Requests to a member that no longer leads are refused, and sent again with each tick until another one leads.
    fn repeated_requests(&mut self, env: &Environment, machines: &Machines, m: usize) -> u64 {
        let process = machines[m].process.as_ref().expect("it takes a turn");
        let waiting_max = &mut self.load.done[m].waiting_max;
        *waiting_max = process.node.queues().reads.max(*waiting_max);
        *waiting_max * (SECOND / env.plan.settings.heartbeat_ns + 1)
    }

    /// Checks that the queues of a member are bounded by its recent requests, and its log in memory by its limits.
    fn check_queues(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let process = machines[m].process.as_ref().expect("it takes a turn");
        let queues = process.node.queues();
        let limits = &env.plan.member(m).limits;
        let requests: u64 = self.load.requests.iter().sum();
        let others = machines.announced_count as u64 - 1;
        let bounds = [
            ("reads", queues.reads, QUEUED_MAX + 2 * requests),
            ("proposals", queues.proposals, QUEUED_MAX + 2 * requests),
            ("messages", queues.messages, others * HELD_MESSAGES_MAX + 2 * requests),
            ("bytes of log", queues.tail_bytes, limits.log_tail_bytes_max.max(limits.log_lag_bytes_max)),
        ];
        for (kind, held, limit) in bounds {
            if held > limit {
                let what = format!(
                    "{m} holds {held} {kind}; its limits and {requests} recent requests allow {limit}",
                    m = env.plan.names.of(m)
                );
                env.fail("memory", "queue-lengths", what);
            }
        }
    }
}

/// Factor for the bounds of appends and turns. If messages are reordered or lost, raft-rs resends the whole tail
/// for each append that came too early, one entry at a time if appends are small: 9,305 times in 0.2 s for a tail
/// of 320 entries. Each may cause a turn of the receiver: 10,865 in a second. Real connections keep the order and
/// lose nothing before they break.
fn resend_factor(env: &Environment) -> u64 {
    let network = &env.plan.network;
    if network.keeps_order && network.loss == 0.0 { 1 } else { 30 }
}

/// Approximate size of a message on the wire.
pub fn message_bytes(message: &PeerMessage) -> u64 {
    let bytes = match message {
        PeerMessage::Raft(raft_message) => {
            raft_message.get_entries().iter().map(|entry| 16 + entry.data.len()).sum()
        }
        PeerMessage::Forward { commands } => commands.iter().map(|command| command.bytes().len()).sum(),
        PeerMessage::SnapshotChunk(chunk) => chunk.bytes.len(),
        _ => 0,
    };
    100 + bytes as u64
}

/// Approximate size of a request in the log.
pub fn request_bytes(request: &Request) -> u64 {
    100 + match request {
        Request::Put(put) => (put.key.len() + put.value.len()) as u64,
        Request::Txn(txn) => {
            let op_bytes = |op: &RequestOp| match op {
                RequestOp::Put(put) => request_bytes(&Request::Put(put.clone())),
                RequestOp::Txn(txn) => request_bytes(&Request::Txn((**txn).clone())),
                _ => 100,
            };
            let compare_bytes = |compare: &Compare| match &compare.union {
                CompareUnion::Value(value) => value.len() as u64,
                _ => 0,
            };
            let ops = txn.success.iter().chain(&txn.failure);
            ops.map(op_bytes).chain(txn.compare.iter().map(compare_bytes)).sum()
        }
        _ => 0,
    }
}

//! The account of a member's clients: what each one holds, and what it has waiting.
//!
//! The ports ask it before a client takes anything, and the answer is to admit, to wait, to refuse, or to disconnect.
//! The node limits its own responses and events to the room that this account leaves, and reports who holds them.
//!
//! 1. A call waits for its turn while others of its kind fill the log or the memory (`turns`).
//! 2. What cannot wait is refused when the clients' share is used up, but only to the client that holds most.
//! 3. When the others have used up the overdraft as well, the client that keeps most is disconnected (`census`).
//! 4. A client that is blocked, or whose leases fill the member, is refused before the node (`rules`).
//!
//! Cost of a call: six look-ups of its connection, and no allocation.

mod blocks;
mod census;
mod holding;
mod lease_owners;
mod rules;
mod turns;

use std::collections::BTreeMap;

pub use self::blocks::{Block, BlockError, Blocks, ClientSelector};
pub use self::census::CountedClient;
use self::holding::Recent;
pub use self::holding::{Holding, InNode, MemoryHolder};
pub use self::lease_owners::LeaseOwners;
pub use self::rules::{ClientRules, Denial, Requester};
pub use self::turns::CallLane;
use self::turns::{Queues, Turns};
use crate::base::Instant;
use crate::boundary::UNREAD_NS;
use crate::memory::{ClientShare, Fraction, MODEST_BYTES};

/// Even the largest client may open this many streams to renew its leases.
const FREE_RENEWAL_STREAMS: u64 = 8;

/// What HTTP/2 keeps for a call, a stream or a frame after it has ended. Its tables never shrink.
const SLOT_BYTES: u64 = 1 << 10;

/// HTTP/2 remembers so many streams that were refused before their request had ended, each in half a slot.
const REMEMBERED_COUNT: u64 = 8192;

/// Of the free memory, for large requests. The rest is for their copies, and for other clients.
const REQUEST_BUDGET: Fraction = Fraction(1, 2);
/// Of that budget, for any connection. The rest keeps a flood on one connection from refusing the others.
const OPEN_TO_ALL: Fraction = Fraction(3, 4);
/// Of what the others have left. Only a connection that stays within this gets more, so each leaves room for the next.
const LITTLE: Fraction = Fraction(1, 2);
/// Of the budget, for connections with several large requests. A flood over many connections would fill the rest too.
const OPEN_TO_SEVERAL: Fraction = Fraction(7, 8);

/// The clients of a member. `W`: what the program knows a waiting call by.
#[derive(Debug)]
pub struct Account<W> {
    scale: Scale,
    share: ClientShare,
    /// The most that large requests may take, however much is free.
    request_bytes_max: u64,
    now: Instant,
    connections: BTreeMap<ConnectionId, Record<W>>,
    last_id: ConnectionId,
    /// The sum of all connections, without what they hold in the node. That is in `share`.
    total: Holding,
    turns: Turns,
    /// At least what the largest client held at the last census.
    largest_bytes: u64,
    /// The use beyond which the next census looks for a client to disconnect.
    review_bytes: u64,
    /// When a large connection was last closed, and what it held.
    last_disconnected: Option<(Instant, u64)>,
    idle_checked_at: Instant,
    decisions: Vec<Decision<W>>,
}

/// The sizes that tell a small client from a large one. A simulator lowers them with its limits.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// A client that holds no more is neither refused nor disconnected for the memory of others.
    pub modest_bytes: u64,
    /// A request or a response up to this size is small.
    pub small_bytes: u64,
    /// The small writes that may be on their way through the log, and the large ones, for each millisecond that a write
    /// takes by itself. A member logs and applies this much in about a millisecond.
    pub window_bytes: u64,
    /// The calls in the node. It refuses the proposals of any client when it has 5,000.
    pub running_count: u64,
}

impl Default for Scale {
    fn default() -> Scale {
        Scale {
            modest_bytes: MODEST_BYTES,
            small_bytes: 16 << 10,
            window_bytes: 256 << 10,
            running_count: 4096,
        }
    }
}

/// Numbers the connections of a run, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// What a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    pub kind: HoldingKind,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldingKind {
    /// A stream that stays open, such as a watch.
    Stream,
    RenewalStream,
    /// A call that ends with its response.
    Call,
    /// The making of a backup. The program has only a few at a time, so it is never refused.
    Backup,
    /// A further part of a large request. It counts when it arrives, so nobody can reserve memory with a length.
    Request {
        earlier_bytes: u64,
        announced_bytes: u64,
    },
    /// A part of a response that the transport has yet to send. It exists already, so it is never refused.
    Unsent,
    /// The passage of a call through the node. The bytes are the cost of a write for the log.
    Turn(CallLane),
}

#[derive(Debug, PartialEq, Eq)]
pub enum AccountAnswer {
    /// The need counts until the grant is passed to `Account::release`.
    Admit(Grant),
    /// The caller passes the need to `Account::wait`. Only turns get this answer.
    Wait,
    Refuse(Shortage),
    /// The connection is being closed.
    Disconnect,
}

#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct Grant {
    connection: ConnectionId,
    need: Need,
    /// The round of `Turns` in which it was given.
    round: u64,
    /// Whether it is for a write that has found no other one on its way.
    is_unhindered: bool,
}

/// What a refused client has too many of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Streams,
    Calls,
    LargeRequests,
}

/// An answer that nobody is asking for at the moment. The program takes these after each call of the account.
#[derive(Debug)]
pub enum Decision<W> {
    Admit(W, Grant),
    Refuse(W, Shortage),
    /// Close these connections of one client at once.
    Disconnect {
        connections: Vec<ConnectionId>,
        held_bytes: u64,
    },
    /// Ask the client of this idle connection to open a new one for its next call.
    Renew(ConnectionId),
}

#[derive(Debug)]
struct Record<W> {
    /// Equal for the connections with one address and user.
    program: u64,
    holding: Holding,
    queues: Queues<W>,
    /// When its client has last sent or received something of substance.
    active_at: Instant,
    /// When it has last taken a long piece of a response.
    sent_at: Option<Instant>,
    /// Its refused streams and large requests.
    refusals: Recent,
    /// What it has received beyond the requests of calls: messages on streams, which may wait in the transport.
    streamed: Recent,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Renewing,
    Closed,
}

impl Grant {
    /// Makes one grant of two parts of a request.
    pub fn join(&mut self, part: Grant) {
        assert_eq!(self.connection, part.connection, "the parts belong to one connection");
        self.need.bytes += part.need.bytes;
    }
}

impl<W> Default for Account<W> {
    fn default() -> Account<W> {
        Account::new(Scale::default())
    }
}

impl<W> Account<W> {
    /// An account without limits, until the first `set_share`.
    pub fn new(scale: Scale) -> Account<W> {
        Account {
            scale,
            share: ClientShare::UNLIMITED,
            request_bytes_max: u64::MAX,
            now: Instant(0),
            connections: BTreeMap::new(),
            last_id: ConnectionId(0),
            total: Holding::default(),
            turns: Turns::default(),
            largest_bytes: 0,
            review_bytes: u64::MAX,
            last_disconnected: None,
            idle_checked_at: Instant(0),
            decisions: Vec::new(),
        }
    }

    /// Counts a connection that has been accepted, and takes so much memory.
    pub fn open(&mut self, program: u64, bytes: u64) -> ConnectionId {
        self.review();

        self.last_id.0 += 1;
        let record = Record {
            program,
            holding: Holding::default(),
            queues: Queues::default(),
            active_at: self.now,
            sent_at: None,
            refusals: Recent::default(),
            streamed: Recent::default(),
            state: State::Open,
        };
        self.connections.insert(self.last_id, record);
        self.change(self.last_id, |holding| holding.socket_bytes += bytes);
        self.last_id
    }

    /// Forgets a connection and its waiting calls. Its grants count until they are released.
    pub fn close(&mut self, id: ConnectionId) {
        let Some(record) = self.connections.remove(&id) else { return };
        self.total.socket_bytes -= record.holding.socket_bytes;
        self.total.table_bytes -= record.holding.table_bytes;
        self.turns.forget(id, &record.queues);
    }

    pub fn ask(&mut self, id: ConnectionId, need: Need) -> AccountAnswer {
        self.review();

        let Some(record) = self.connections.get(&id).filter(|record| record.state != State::Closed) else {
            return AccountAnswer::Disconnect;
        };
        let holding = &record.holding;
        let shortage = match need.kind {
            HoldingKind::Turn(lane)
                if record.queues.has_waiting(lane) || !self.may_run(record, lane, need.bytes) =>
            {
                return AccountAnswer::Wait;
            }
            HoldingKind::Turn(_) | HoldingKind::Unsent | HoldingKind::Backup => None,
            HoldingKind::RenewalStream if holding.renewal_count < FREE_RENEWAL_STREAMS => None,
            HoldingKind::Stream | HoldingKind::RenewalStream => {
                self.is_excessive(holding.bytes(), need.bytes).then_some(Shortage::Streams)
            }
            // Even the largest client can send a few requests, such as those that end its leak.
            HoldingKind::Call => {
                let own_bytes = holding.call_bytes + holding.unsent_bytes;
                // The size of a call is an estimate, and the allocator cannot reuse all that thousands have freed.
                let margin_bytes = self.total.call_bytes / 2;
                self.is_excessive(own_bytes, need.bytes + margin_bytes).then_some(Shortage::Calls)
            }
            HoldingKind::Request { earlier_bytes, announced_bytes } => {
                let coming_bytes = announced_bytes.saturating_sub(earlier_bytes).max(need.bytes);
                let fits = self.fits_request(holding.request_bytes, earlier_bytes, coming_bytes);
                (!fits).then_some(Shortage::LargeRequests)
            }
        };

        let Some(shortage) = shortage else { return AccountAnswer::Admit(self.grant(id, need)) };
        if shortage != Shortage::Calls {
            self.count_refusal(id);
        }
        AccountAnswer::Refuse(shortage)
    }

    fn count_refusal(&mut self, id: ConnectionId) {
        let refusals = &mut self.connections.get_mut(&id).expect("the caller has found it").refusals;
        refusals.add(self.now, 1);

        let bytes = refusals.sum(self.now).min(REMEMBERED_COUNT) * SLOT_BYTES / 2;
        self.on_buffer_kept(id, bytes);
    }

    pub fn release(&mut self, grant: Grant) {
        let Grant { connection, need, round, .. } = grant;
        if let HoldingKind::Turn(lane) = need.kind {
            self.end_turn(connection, lane, need.bytes, round);
            return self.admit_waiting(connection);
        }

        self.total.remove(need);
        let Some(record) = self.connections.get_mut(&connection) else { return };
        record.holding.remove(need);
        if need.kind == HoldingKind::Unsent {
            record.active_at = self.now;
            self.admit_waiting(connection);
        }
    }

    /// Whether a client that holds `own_bytes` lacks the room for `bytes` more, and is about the largest one.
    fn is_excessive(&self, own_bytes: u64, bytes: u64) -> bool {
        self.free_bytes() < bytes && own_bytes > self.scale.modest_bytes.max(self.largest_bytes / 2)
    }

    /// A large request cannot wait: its unread bytes would stop the other calls of its connection. So the end of the
    /// budget is kept for the connections that hold least. A request that is alone always fits.
    fn fits_request(&self, own_bytes: u64, earlier_bytes: u64, coming_bytes: u64) -> bool {
        let budget_bytes = self.request_budget_bytes();
        let held_bytes = self.total.request_bytes;
        let left_by_others = budget_bytes.saturating_sub(held_bytes - own_bytes);

        let holds_little = own_bytes + coming_bytes <= LITTLE.of(left_by_others);
        let has_no_other = own_bytes == earlier_bytes;
        let leaves_room_for_single = held_bytes + coming_bytes <= OPEN_TO_SEVERAL.of(budget_bytes);

        held_bytes == earlier_bytes
            || held_bytes + coming_bytes <= OPEN_TO_ALL.of(budget_bytes)
            || (holds_little && (has_no_other || leaves_room_for_single))
    }

    fn request_budget_bytes(&self) -> u64 {
        let usable_bytes = REQUEST_BUDGET.of(self.free_bytes().saturating_add(self.total.request_bytes));
        usable_bytes.max(self.share.overdraft_bytes).min(self.request_bytes_max)
    }

    fn grant(&mut self, id: ConnectionId, need: Need) -> Grant {
        let record = self.connections.get_mut(&id).expect("the caller has found it");
        let is_unhindered = self.turns.has_no_writes();
        if let HoldingKind::Turn(lane) = need.kind {
            self.turns.begin(&mut record.queues, lane, need.bytes);
        } else {
            match need.kind {
                HoldingKind::Call => record.streamed.subtract(self.scale.small_bytes),
                HoldingKind::Request { .. } => record.streamed.subtract(need.bytes),
                _ => {}
            }
            record.holding.add(need);
            self.total.add(need);

            let grown_bytes =
                (record.holding.slot_count * SLOT_BYTES).saturating_sub(record.holding.table_bytes);
            record.holding.table_bytes += grown_bytes;
            self.total.table_bytes += grown_bytes;
            self.largest_bytes = self.largest_bytes.max(record.holding.bytes());
        }
        Grant { connection: id, need, round: self.turns.round, is_unhindered }
    }

    fn change(&mut self, id: ConnectionId, change: impl Fn(&mut Holding)) {
        if let Some(record) = self.connections.get_mut(&id) {
            change(&mut record.holding);
            change(&mut self.total);
        }
    }

    /// Lets time pass: about twenty times a second, and at least in each heartbeat interval.
    /// `patience_ns`: how long calls wait while none of their connection gets a turn.
    pub fn tick(&mut self, now: Instant, patience_ns: u64) {
        self.now = now;
        self.begin_round(patience_ns);
        self.close_stalled_uploads();
        self.renew_idle();
        self.review();
    }

    pub fn set_share(&mut self, share: ClientShare) {
        self.share = share;
        self.review_bytes = share.bytes_max.saturating_add(share.overdraft_bytes);
        self.largest_bytes = self.largest_bytes.min(self.used_bytes());
    }

    pub fn limit_requests(&mut self, bytes_max: u64) {
        self.request_bytes_max = bytes_max;
    }

    pub fn set_program(&mut self, id: ConnectionId, program: u64) {
        self.connections.entry(id).and_modify(|record| record.program = program);
    }

    /// Sets what each connection holds in the node. Those that are not listed hold nothing there.
    pub fn set_in_node(&mut self, in_node: &BTreeMap<ConnectionId, InNode>) {
        for (id, record) in &mut self.connections {
            record.holding.in_node = in_node.get(id).copied().unwrap_or_default();
        }
    }

    /// The transport keeps a buffer of this size for a connection, until it is closed.
    pub fn on_buffer_kept(&mut self, id: ConnectionId, bytes: u64) {
        let Some(record) = self.connections.get(&id) else { return };
        let grown_bytes = bytes.saturating_sub(record.holding.table_bytes);
        self.change(id, |holding| holding.table_bytes += grown_bytes);
    }

    /// A client has sent something that may stay in the transport, such as headers.
    pub fn on_received(&mut self, id: ConnectionId, bytes: u64) {
        if let Some(record) = self.connections.get_mut(&id) {
            record.holding.received_bytes += bytes;
            record.streamed.add(self.now, bytes);
            record.active_at = self.now;
        }
    }

    /// A client has taken a long piece of a response.
    pub fn on_sent(&mut self, id: ConnectionId) {
        if let Some(record) = self.connections.get_mut(&id) {
            record.active_at = self.now;
            record.sent_at = Some(self.now);
        }
    }

    /// The program closes a connection for a reason of its own.
    pub fn on_closing(&mut self, id: ConnectionId) {
        self.connections.entry(id).and_modify(|record| record.state = State::Closed);
    }

    pub fn take_decisions(&mut self) -> Vec<Decision<W>> {
        std::mem::take(&mut self.decisions)
    }

    /// Whether a client has recently taken a long piece of a response.
    pub fn is_receiving(&self, id: ConnectionId) -> bool {
        let sent_at = self.connections.get(&id).and_then(|record| record.sent_at);
        sent_at.is_some_and(|at| self.now.since_ns(at) < UNREAD_NS)
    }

    /// What all connections hold outside of the node.
    pub fn total(&self) -> &Holding {
        &self.total
    }

    fn used_bytes(&self) -> u64 {
        self.total.port_bytes() + self.share.node_bytes
    }

    fn free_bytes(&self) -> u64 {
        self.share.bytes_max.saturating_sub(self.used_bytes())
    }
}

#[cfg(test)]
mod tests;

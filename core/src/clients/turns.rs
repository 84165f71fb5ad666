//! The turns that connections take to send calls to the node.
//!
//! The log is one queue for all members, and nothing can pass an entry in it. So each member lets only a *window* of
//! writes into it, and the other writes wait here, where connections take turns. The window is as long as it takes to
//! keep a slow disk or a distant member busy, so a flood delays a modest write by about that write's own time. A write
//! leaves the window with its response, or after a round or two, so nothing piles up here while there is no quorum.
//!
//! But the node has room for only so many open writes, and beyond that it refuses those of every client. So while a
//! disk pauses or a leader is elected, writes wait here before they fill that room.
//!
//! Each kind of call has a lane of its own. So on a shared connection, small calls pass large ones.

use std::collections::VecDeque;

use super::{Account, ConnectionId, Decision, Grant, HoldingKind, Need, Record, Shortage, State};
use crate::base::Instant;
use crate::request::{Compare, CompareUnion, Request, RequestOp, TxnRequest};
use crate::txn::is_read_only;
use crate::work::BYTES_PER_UNIT;

/// So many calls of a connection in each lane do not wait for memory.
const FREE_CALLS: u64 = 2;

/// A small request or response, with all its copies, in multiples of its size.
const COPIES_PER_CALL: u64 = 6;

/// A comparison of a range visits any number of keys while later writes wait, so it counts as a large write.
const RANGE_COMPARISON_BYTES: u64 = 64 << 10;

const MILLISECOND_NS: u64 = 1_000_000;

/// The window does not grow further for writes that take longer. They leave it with their round.
const LONGEST_WRITE_NS: u64 = 64 * MILLISECOND_NS;

/// The node's room for open writes has a part for small writes, one for large writes, and one for the modest writers
/// that pass the window. The fourth is for the last large write, which may exceed its part.
const WRITE_ROOM_PARTS: u64 = 4;

const LANES: [CallLane; 4] = [CallLane::Get, CallLane::List, CallLane::SmallWrite, CallLane::LargeWrite];

/// The calls of a connection that keep their order while they wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallLane {
    /// Reads of single keys, and the rare requests of operators.
    Get,
    List,
    SmallWrite,
    LargeWrite,
}

/// The calls of all connections.
#[derive(Debug, Default)]
pub(super) struct Turns {
    pub round: u64,
    running_count: u64,
    /// How long a write takes that waits for no other. `None`: none has succeeded yet.
    write_ns: Option<u64>,
    /// See `Account::set_write_room`.
    write_room_bytes: Option<u64>,
    /// Whether a modest writer may be waiting only for room. Then the next room is given out by turns.
    lacks_room: bool,
    /// By lane.
    windows: [Window; LANES.len()],
    /// By lane, the connections with waiting calls. The first one has the next turn.
    rings: [VecDeque<ConnectionId>; LANES.len()],
}

/// The bytes of the open writes of a lane.
#[derive(Debug, Default)]
struct Window {
    /// Those that have begun in this round, and those of the round before.
    new_bytes: u64,
    old_bytes: u64,
    /// All of them, however old.
    open_bytes: u64,
}

/// The calls of one connection, by lane.
#[derive(Debug)]
pub(super) struct Queues<W>([Queue<W>; LANES.len()]);

#[derive(Debug)]
struct Queue<W> {
    running_count: u64,
    running_bytes: u64,
    waiting: VecDeque<(W, u64)>,
    /// When the first waiting call became the first.
    since: Instant,
}

impl Window {
    fn bytes(&self) -> u64 {
        self.new_bytes + self.old_bytes
    }
}

impl<W> Default for Queues<W> {
    fn default() -> Queues<W> {
        let empty =
            |_| Queue { running_count: 0, running_bytes: 0, waiting: VecDeque::new(), since: Instant(0) };
        Queues(LANES.map(empty))
    }
}

impl<W> Queues<W> {
    pub fn has_waiting(&self, lane: CallLane) -> bool {
        !self.0[lane as usize].waiting.is_empty()
    }

    pub fn waiting_count(&self) -> u64 {
        self.0.iter().map(|queue| queue.waiting.len() as u64).sum()
    }

    pub fn running_count(&self) -> u64 {
        self.0.iter().map(|queue| queue.running_count).sum()
    }
}

impl Turns {
    pub fn has_no_writes(&self) -> bool {
        self.windows.iter().all(|window| window.bytes() == 0)
    }

    fn room_part_bytes(&self) -> u64 {
        self.write_room_bytes.unwrap_or(u64::MAX) / WRITE_ROOM_PARTS
    }

    pub fn begin<W>(&mut self, queues: &mut Queues<W>, lane: CallLane, bytes: u64) {
        self.running_count += 1;
        let window = &mut self.windows[lane as usize];
        window.new_bytes += bytes;
        window.open_bytes += bytes;

        let queue = &mut queues.0[lane as usize];
        queue.running_count += 1;
        queue.running_bytes += bytes;
    }

    pub fn forget<W>(&mut self, id: ConnectionId, queues: &Queues<W>) {
        for lane in LANES.into_iter().filter(|lane| queues.has_waiting(*lane)) {
            self.rings[lane as usize].retain(|other| *other != id);
        }
    }
}

impl<W> Account<W> {
    /// What a request has to ask for before it goes to the node.
    pub fn turn_of(&self, request: &Request) -> Need {
        let reading = |lane| Need { kind: HoldingKind::Turn(lane), bytes: 0 };
        let bytes = match request {
            Request::Range(range) if !range.range_end.is_empty() && range.limit != 1 => {
                return reading(CallLane::List);
            }
            Request::Txn(txn) if is_read_only(txn) => return reading(CallLane::List),
            Request::Txn(txn) => txn_bytes(txn),
            Request::Put(put) => operation_bytes(&put.key, &put.value),
            Request::DeleteRange(delete) => operation_bytes(&delete.key, &delete.range_end),
            Request::LeaseGrant(_) | Request::LeaseRevoke { .. } => operation_bytes(&[], &[]),
            _ => return reading(CallLane::Get),
        };

        let lane = if bytes <= self.scale.small_bytes { CallLane::SmallWrite } else { CallLane::LargeWrite };
        Need { kind: HoldingKind::Turn(lane), bytes }
    }

    /// Passes on `Node::write_room_bytes`.
    pub fn set_write_room(&mut self, bytes: Option<u64>) {
        self.turns.write_room_bytes = bytes;
    }

    /// Queues a call that has got `Answer::Wait`. It gets a `Decision`, unless its connection is closed before.
    pub fn wait(&mut self, id: ConnectionId, need: Need, waiter: W) {
        let HoldingKind::Turn(lane) = need.kind else { unreachable!("only turns wait") };
        let record = self.connections.get_mut(&id).expect("it has just asked");
        let queue = &mut record.queues.0[lane as usize];
        if queue.waiting.is_empty() {
            queue.since = self.now;
            self.turns.rings[lane as usize].push_back(id);
        }
        queue.waiting.push_back((waiter, need.bytes));
        self.turns.lacks_room |= !self.has_room_for_modest_writers();
    }

    pub(super) fn may_run(&self, record: &Record<W>, lane: CallLane, bytes: u64) -> bool {
        let queue = &record.queues.0[lane as usize];
        let is_modest_writer =
            lane == CallLane::SmallWrite && queue.running_bytes + bytes <= self.scale.small_bytes;
        let has_window =
            self.is_window_open(lane) || (is_modest_writer && self.has_room_for_modest_writers());

        // A client that does not read gets no further responses while the memory is short.
        let unsent_bytes = record.holding.unsent_bytes;
        let has_unread = unsent_bytes > self.scale.modest_bytes.max(self.free_bytes());
        has_window && !has_unread && (queue.running_count < FREE_CALLS || self.has_room_for_calls())
    }

    fn is_window_open(&self, lane: CallLane) -> bool {
        let window = &self.turns.windows[lane as usize];
        let write_ns = self.turns.write_ns.unwrap_or(0).clamp(MILLISECOND_NS, LONGEST_WRITE_NS);
        let window_bytes_max = self.scale.window_bytes * write_ns / MILLISECOND_NS;

        window.bytes() < window_bytes_max && window.open_bytes <= self.turns.room_part_bytes()
    }

    /// Whether a modest writer may pass the window. That needs room for all the connections that wait, or those that
    /// come later could keep them waiting for ever.
    fn has_room_for_modest_writers(&self) -> bool {
        let lane = CallLane::SmallWrite as usize;
        let waiting_bytes = self.turns.rings[lane].len() as u64 * self.scale.small_bytes;
        self.turns.windows[lane].open_bytes + waiting_bytes <= 2 * self.turns.room_part_bytes()
    }

    /// Like `release`, for a call that has succeeded after this time in the node.
    pub fn release_served(&mut self, grant: Grant, took_ns: u64) {
        if matches!(grant.need.kind, HoldingKind::Turn(CallLane::SmallWrite | CallLane::LargeWrite)) {
            // A longer window makes writes slower, so only a write that has met no other may lengthen it. One such
            // write may have met an election.
            let known_ns = self.turns.write_ns.unwrap_or(took_ns);
            let limit_ns = if grant.is_unhindered { known_ns + known_ns / 4 } else { known_ns };
            self.turns.write_ns = Some(took_ns.min(limit_ns));
        }
        self.release(grant);
    }

    /// Nobody knows yet how long the responses are, and the node counts only large ones.
    fn has_room_for_calls(&self) -> bool {
        let count = self.turns.running_count;
        count < self.scale.running_count
            && count * COPIES_PER_CALL * self.scale.small_bytes <= self.free_bytes()
    }

    pub(super) fn end_turn(&mut self, id: ConnectionId, lane: CallLane, bytes: u64, round: u64) {
        self.turns.running_count -= 1;
        let window = &mut self.turns.windows[lane as usize];
        window.open_bytes -= bytes;
        match self.turns.round - round {
            0 => window.new_bytes -= bytes,
            1 => window.old_bytes -= bytes,
            _ => {}
        }

        if let Some(record) = self.connections.get_mut(&id) {
            let queue = &mut record.queues.0[lane as usize];
            queue.running_count -= 1;
            queue.running_bytes -= bytes;
        }
    }

    /// Admits the calls that can run since a connection has freed something: first by turns, then its own.
    pub(super) fn admit_waiting(&mut self, id: ConnectionId) {
        for lane in LANES {
            if self.turns.rings[lane as usize].is_empty() {
                continue;
            }

            let mut passed_count = 0;
            while self.has_turn_to_give(lane) && passed_count < self.turns.rings[lane as usize].len() {
                let ring = &mut self.turns.rings[lane as usize];
                let next = ring[0];
                ring.rotate_left(1);

                if self.admit_first(next, lane) {
                    passed_count = 0;
                } else if self.has_room_for_calls() {
                    passed_count += 1;
                } else {
                    break;
                }
            }
            while self.admit_first(id, lane) {}

            if lane == CallLane::SmallWrite {
                self.turns.lacks_room = !self.has_room_for_modest_writers();
            }
        }
    }

    fn has_turn_to_give(&self, lane: CallLane) -> bool {
        let awaits_room = lane == CallLane::SmallWrite && self.turns.lacks_room;
        self.is_window_open(lane) || (awaits_room && self.has_room_for_modest_writers())
    }

    /// Returns whether the first waiting call of a connection could run.
    fn admit_first(&mut self, id: ConnectionId, lane: CallLane) -> bool {
        let Some(record) = self.connections.get(&id).filter(|record| record.state != State::Closed) else {
            return false;
        };
        let first = record.queues.0[lane as usize].waiting.front();
        if first.is_none_or(|(_, bytes)| !self.may_run(record, lane, *bytes)) {
            return false;
        }

        let queue = &mut self.connections.get_mut(&id).expect("it was found above").queues.0[lane as usize];
        let (waiter, bytes) = queue.waiting.pop_front().expect("it was found above");
        queue.since = self.now;
        if queue.waiting.is_empty() {
            queue.waiting.shrink_to_fit();
            let ring = &mut self.turns.rings[lane as usize];
            let position = ring.iter().rposition(|other| *other == id).expect("it has waited");
            ring.remove(position);
        }

        let grant = self.grant(id, Need { kind: HoldingKind::Turn(lane), bytes });
        self.decisions.push(Decision::Admit(waiter, grant));
        true
    }

    /// Takes old writes out of the windows, and refuses the calls of connections that have long had no turn.
    pub(super) fn begin_round(&mut self, patience_ns: u64) {
        self.turns.round += 1;
        for window in &mut self.turns.windows {
            window.old_bytes = std::mem::take(&mut window.new_bytes);
        }

        for lane in LANES {
            for id in self.turns.rings[lane as usize].clone() {
                self.admit_waiting(id);

                let record = self.connections.get_mut(&id).expect("a closed connection is in no ring");
                let queue = &mut record.queues.0[lane as usize];
                if self.now.since_ns(queue.since) >= patience_ns {
                    let refuse = |(waiter, _)| Decision::Refuse(waiter, Shortage::Calls);
                    self.decisions.extend(std::mem::take(&mut queue.waiting).into_iter().map(refuse));
                    self.turns.rings[lane as usize].retain(|other| *other != id);
                }
            }
        }
    }
}

/// The cost of an operation with these two fields. Applying it takes as long as logging a kibibyte.
fn operation_bytes(key: &[u8], other: &[u8]) -> u64 {
    BYTES_PER_UNIT + (key.len() + other.len()) as u64
}

/// Both branches are in the log. Recursion: one call for each level, whose depth the decoder has limited.
fn txn_bytes(txn: &TxnRequest) -> u64 {
    let of_compare = |compare: &Compare| match &compare.union {
        _ if !compare.range_end.is_empty() => {
            RANGE_COMPARISON_BYTES + operation_bytes(&compare.key, &compare.range_end)
        }
        CompareUnion::Value(value) => operation_bytes(&compare.key, value),
        _ => operation_bytes(&compare.key, &[]),
    };
    let of_operation = |op: &RequestOp| match op {
        RequestOp::Put(put) => operation_bytes(&put.key, &put.value),
        RequestOp::DeleteRange(delete) => operation_bytes(&delete.key, &delete.range_end),
        RequestOp::Range(range) => operation_bytes(&range.key, &range.range_end),
        RequestOp::Txn(nested) => txn_bytes(nested),
        RequestOp::Unset => 0,
    };

    let operations = txn.success.iter().chain(&txn.failure);
    txn.compare.iter().map(of_compare).chain(operations.map(of_operation)).sum()
}

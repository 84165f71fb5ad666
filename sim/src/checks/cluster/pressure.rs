//! The writes that weigh on a process at this moment. They decide whether it may refuse or drop another one.

use std::collections::BTreeMap;

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, FurtherOutput, Input};
use holdfast_core::memory::Shares;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{Request, RequestOp, TxnRequest};

use super::load::{message_bytes, request_bytes};
use super::timeouts::{is_timeout, request_ns};
use super::{Checks, Turn};
use crate::checks::history::matching::goes_through_log;
use crate::world::environment::{Environment, op_of};

/// A write takes at most this much more memory than its entry, for the index and the reserve for its tombstones.
const MEMORY_PER_ENTRY_BYTE: u64 = 4;

#[derive(Debug, Default)]
pub struct Pressure {
    /// The writes of its clients that may still take memory, by the number of the request.
    writes: BTreeMap<usize, Write>,
    open_bytes: u64,
    /// No write times out before the first append of the process is durable.
    is_booted: bool,
    /// Their number and size before the responses of the current turn.
    turn_count: usize,
    turn_bytes: u64,
    /// What others have forwarded in the current turn.
    forwarded_bytes: u64,
    /// The open requests for a transfer of leadership.
    transfers: Vec<usize>,
    /// The ticks until the last transfer has surely ended.
    transfer_ticks: u32,
    /// Whether it has led in the current turn, and its log may have had no room for further entries.
    pub is_log_full: bool,
    /// When it may last have dropped proposals, by its clock.
    pub dropped_at: Option<Instant>,
}

#[derive(Debug)]
struct Write {
    bytes: u64,
    arrived: Instant,
}

impl Pressure {
    pub fn on_input(&mut self, now: Instant, input: &Input, value_bytes_max: u64) {
        match input {
            Input::Client { waiter, request: Request::MoveLeader { .. } | Request::HandOver, .. } => {
                self.transfers.push(op_of(*waiter));
            }
            Input::Client { waiter, request, .. } if goes_through_log(request) => {
                let bytes = request_bytes(request) + implied_bytes(request, value_bytes_max);
                self.open_bytes += bytes;
                self.writes.insert(op_of(*waiter), Write { bytes, arrived: now });
            }
            Input::Peer { message: message @ PeerMessage::Forward { .. }, .. } => {
                self.forwarded_bytes += message_bytes(message);
            }
            Input::Persisted { .. } if !self.is_booted => {
                self.is_booted = true;
                self.writes.values_mut().for_each(|write| write.arrived = now);
            }
            Input::Tick => self.transfer_ticks = self.transfer_ticks.saturating_sub(1),
            _ => {}
        }
    }

    /// Whether several writes are open, and all together may exceed their smallest share of the memory.
    pub fn may_lack_memory(&self, limit_bytes: u64) -> bool {
        self.turn_count > 1
            && MEMORY_PER_ENTRY_BYTE * self.turn_bytes > Shares::of(limit_bytes).queue_bytes / 2
    }

    fn end_writes(&mut self, env: &Environment, turn: &Turn<'_>) {
        self.turn_count = self.writes.len();
        self.turn_bytes = self.open_bytes;
        for effect in turn.effects {
            if let Effect::Reply { waiter, result } = effect
                && !matches!(result, Err(status) if is_timeout(*status))
                && let Some(write) = self.writes.remove(&op_of(*waiter))
            {
                self.open_bytes -= write.bytes;
            }
        }

        // The write of a client that has left may first wait for its token, and then for the leader.
        while let Some(oldest) = self.writes.first_entry().filter(|_| turn.has_tick && self.is_booted)
            && turn.now.since_ns(oldest.get().arrived) > 2 * request_ns(env, turn.member)
        {
            self.open_bytes -= oldest.remove().bytes;
        }
    }
}

/// What a write adds to the state without containing it: a user's tables, the reserve for a lease, or values that it
/// puts again.
fn implied_bytes(request: &Request, value_bytes_max: u64) -> u64 {
    const AUTH_BYTES: u64 = 1 << 10;
    const LEASE_BYTES: u64 = 70;

    match request {
        Request::Auth(_) => AUTH_BYTES,
        Request::LeaseGrant(_) => LEASE_BYTES,
        Request::Put(put) if put.ignore_value => value_bytes_max,
        Request::Txn(txn) => copied_count(txn) * value_bytes_max,
        _ => 0,
    }
}

fn copied_count(txn: &TxnRequest) -> u64 {
    let of_op = |op: &RequestOp| match op {
        RequestOp::Put(put) => put.ignore_value.into(),
        RequestOp::Txn(nested) => copied_count(nested),
        _ => 0,
    };
    txn.success.iter().chain(&txn.failure).map(of_op).sum()
}

impl Checks {
    /// Precedes the other checks of a turn.
    pub(super) fn note_pressure(&mut self, env: &Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let may_have_led = self.statuses[m].leads || self.statuses[m].led;
        let is_log_full = may_have_led && self.may_fill_log(env, turn);
        let has_bad_disk = self.is_stalled(env, m)
            || turn.outputs.iter().any(|output| matches!(output, FurtherOutput::SlowDisk { .. }));

        let run = &mut self.runs[m];
        let pressure = &mut run.pressure;
        if may_have_led && (has_bad_disk || !pressure.transfers.is_empty()) {
            pressure.transfer_ticks = env.plan.election_ticks_of(m) + 1;
        }
        if is_log_full || (may_have_led && pressure.transfer_ticks > 0) {
            pressure.dropped_at = Some(turn.now);
        }

        pressure.is_log_full = is_log_full;
        pressure.forwarded_bytes = 0;
        pressure.transfers.retain(|op| run.waits.arrival(*op).is_some());
        pressure.end_writes(env, turn);
    }

    /// The sizes of requests are estimates, and those of the leader's own commands unknown. So half the limit counts.
    fn may_fill_log(&self, env: &Environment, turn: &Turn<'_>) -> bool {
        let m = turn.member;
        let Pressure { open_bytes, forwarded_bytes, .. } = self.runs[m].pressure;
        let room_bytes =
            (env.plan.member(m).limits.proposals_bytes_max / 2).saturating_sub(open_bytes + forwarded_bytes);

        let unapplied = self.statuses[m].applied_before + 1..=turn.gauges.last_index;
        let entry_bytes = |index| {
            self.logs[m].at(index).map_or(self.load.request_bytes_max, |entry| entry.data.len() as u64)
        };
        !unapplied.is_empty() && unapplied.map(entry_bytes).sum::<u64>() >= room_bytes
    }
}

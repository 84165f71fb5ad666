//! The work of turns: it takes time, and it has a budget.
//!
//! A node counts its own work, but a bug may be exactly that it does not count something. So the checks also measure
//! what the turns have achieved: applied entries, responses, and chunks of snapshots.

use std::collections::BTreeMap;

use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::work::{BYTES_PER_UNIT, TurnWork};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{AuthResponse, Request, Response};
use holdfast_core::{Effect, Status};

use super::memory::listed_bytes;
use super::{Checks, RunObservations};
use crate::history::LogEntry;
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// A budget for the reads of one request in a turn, as a multiple of `work_max`. `TurnWork` has two kinds of reads, and
/// a slice may exceed its work by a key.
const READ_BUDGETS: u64 = 4;
/// A budget for how often a put counts its value or the previous one.
const PUT_PASSES_MAX: u64 = 6;

/// The last turn of a process.
#[derive(Debug, Default)]
pub struct LastTurn {
    /// The turns of the process so far.
    count: u64,
    pub work: TurnWork,
    /// The ticks for which the disk had not responded when it began.
    pub stalled_ticks: u64,
    /// The position in a received snapshot that it has asked for, and whether that is beyond the previous one.
    read_offset: u64,
    pub has_advanced_load: bool,
    /// What was unfinished when it began.
    was_applying: bool,
    was_deleting: bool,
    was_reading: bool,
    was_compacting: bool,
    /// By request.
    arrivals: BTreeMap<usize, Arrival>,
}

/// The state of a member before the turn in which it received a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    turn_count: u64,
    pub applied: u64,
    /// The size of its data; 0 if a compaction is removing some.
    data_bytes: u64,
}

impl Checks {
    pub fn begin_turn(&mut self, env: &Environment, machines: &Machines, m: usize) {
        let work_max = u64::from(env.plan.member(m).limits.work_max);
        let process = machines[m].process.as_ref().expect("it takes a turn");
        let RunObservations { last_turn: turn, append_ticks, .. } = &mut self.runs[m];
        turn.count += 1;
        turn.stalled_ticks = append_ticks.unwrap_or(0);
        turn.was_applying = process.node.is_applying();
        turn.was_deleting = process.node.state().kv.is_deleting();
        turn.was_reading = turn.work.reading >= work_max;
        turn.was_compacting = process.node.state().kv.is_compacting();
    }

    pub fn note_arrival(&mut self, env: &Environment, machines: &Machines, op: usize) {
        let m = env.history.ops[op].member;
        let state = machines[m].process.as_ref().expect("it takes a turn").node.state();
        let turn = &mut self.runs[m].last_turn;
        let data_bytes = if turn.was_compacting { 0 } else { state.kv.bytes() };
        turn.arrivals
            .insert(op, Arrival { turn_count: turn.count - 1, applied: state.applied.0, data_bytes });
    }

    pub fn arrival(&self, env: &Environment, op: usize) -> Arrival {
        self.runs[env.history.ops[op].member].last_turn.arrivals.get(&op).copied().unwrap_or_default()
    }

    /// Records the work that the node has counted in its turn.
    pub fn note_work(&mut self, machines: &Machines, m: usize, effects: &[Effect]) {
        let process = machines[m].process.as_ref().expect("it has just taken a turn");
        let turn = &mut self.runs[m].last_turn;
        turn.work = process.node.turn_work();

        turn.has_advanced_load = false;
        for effect in effects {
            if let Effect::ReadCheckpoint { offset, .. } = *effect {
                turn.has_advanced_load = std::mem::replace(&mut turn.read_offset, offset) < offset;
            }
        }
    }

    /// Checks the work that the node has counted, and the entries that it has applied.
    pub fn check_work(&self, env: &mut Environment, m: usize) {
        let work_max = u64::from(env.plan.member(m).limits.work_max);
        let work = self.runs[m].last_turn.work;
        // `TurnWork` states how many budgets each part has.
        let parts = [(work.applying, 1), (work.reading, 3), (work.watching, 1), (work.maintaining, 4)];
        if parts.into_iter().any(|(units, budgets)| units > budgets * work_max) {
            let what = format!(
                "{m} does {work:?} in a turn; its parts may have 1, 3, 1 and 4 times {work_max}",
                m = env.plan.names.of(m)
            );
            return env.fail("work", "work-of-turn", what);
        }
        let status = self.statuses[m];
        // A snapshot has replaced the entries up to the start of the log.
        let first = status.applied_before.max(self.logs[m].base().0);
        let entries = env.history.log.get(first as usize..status.applied as usize);

        // Work that is counted too high would leave a member idle while entries wait.
        let is_put = |entry: &LogEntry| matches!(entry.command, ModelCommand::Request(Request::Put(_)));
        let put_units_max = PUT_PASSES_MAX * (1 + self.load.request_bytes_max / BYTES_PER_UNIT);
        if let Some([entry]) = entries
            && is_put(entry)
            && status.applied == status.committed
            && !self.runs[m].last_turn.was_deleting
            && work.applying > put_units_max
        {
            let what = format!(
                "{m} counts {} units for one put; the largest request allows {put_units_max}",
                work.applying,
                m = env.plan.names.of(m)
            );
            return env.fail("work", "work-of-put", what);
        }

        // The first entry may have begun in an earlier turn, and the last one may cost more than was left.
        let Some([_, entries @ .., _]) = entries else { return };
        let length =
            |payload: &Payload| if let Payload::Command(bytes) = payload { bytes.len() as u64 } else { 0 };
        let units: u64 = entries.iter().map(|entry| 1 + length(&entry.payload) / BYTES_PER_UNIT).sum();
        if units > work_max {
            let what = format!(
                "{m} applies entries of {units} units in a turn, although `work_max` is {work_max}",
                m = env.plan.names.of(m)
            );
            env.fail("work", "entries-of-turn", what);
        }
    }

    /// Checks that a member has taken enough turns for the keys and bytes that a response has needed.
    pub fn check_sliced(
        &self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let arrival = self.arrival(env, op);
        let member = env.plan.member(m);
        let work_max = u64::from(member.limits.work_max);
        // A key counts only as far as its slice has work.
        let key_units_max =
            work_max.min(member.sizes.first_slice_work_max.min(member.sizes.slice_work_max).into());
        let units = match (&env.history.ops[op].request, result) {
            (Request::Hash, Ok(_))
                if !env.history.log[arrival.applied as usize..].iter().any(is_compaction) =>
            {
                let longest_units = 1 + self.load.request_bytes_max / BYTES_PER_UNIT;
                arrival.data_bytes / BYTES_PER_UNIT * key_units_max.min(longest_units) / longest_units
            }
            (_, Ok(response)) => listed_bytes(response)
                .into_iter()
                .map(|bytes| key_units_max.min(1 + bytes / BYTES_PER_UNIT))
                .sum(),
            _ => 0,
        };
        let counted = self.runs[m].last_turn.work.reading;
        if let Some(items) =
            result.as_ref().ok().map(copied_items).filter(|items| counted < key_units_max.min(*items))
        {
            let what =
                format!("{m} counts {counted} units for a list of {items} items", m = env.plan.names.of(m));
            return env.fail("work", "list-is-counted", what);
        }
        let turns = self.runs[m].last_turn.count - arrival.turn_count;
        if units > turns * READ_BUDGETS * work_max {
            let what = format!(
                "{m} reads {units} units in {turns} turns, although `work_max` is {work_max}",
                m = env.plan.names.of(m)
            );
            env.fail("work", "read-in-slices", what);
        }
    }

    /// Checks that a chunk of a snapshot ends with the record that reaches its limit. The first one has no history.
    pub fn check_chunk(&self, env: &mut Environment, m: usize, message: &PeerMessage) {
        let PeerMessage::SnapshotChunk(chunk) = message else { return };
        let member = env.plan.member(m);
        let record_bytes =
            u64::from(member.sizes.record_bytes_max) + self.load.request_bytes_max + BYTES_PER_UNIT;
        let bytes_max = member.limits.checkpoint_piece_bytes_max as u64 + record_bytes;
        if chunk.number > 0 && chunk.bytes.len() as u64 > bytes_max {
            let what = format!(
                "{m} sends a chunk of {} bytes, more than {bytes_max}: \
                 `checkpoint_piece_bytes_max` and a record of {record_bytes}",
                chunk.bytes.len(),
                m = env.plan.names.of(m)
            );
            env.fail("work", "snapshot-chunk-size", what);
        }
    }

    /// Records which long work a snapshot has interrupted.
    pub fn mark_interrupted_work(&self, env: &mut Environment, m: usize) {
        let last_turn = &self.runs[m].last_turn;
        env.marks.hit_if(Mark::SnapshotDuringApply, last_turn.was_applying);
        env.marks.hit_if(Mark::SnapshotDuringRead, last_turn.was_reading);
        env.marks.hit_if(Mark::SnapshotDuringCompaction, last_turn.was_compacting);
    }
}

/// Checks that a chunk of a backup ends with the record that reaches one of its limits.
pub fn check_backup_chunk(env: &mut Environment, m: usize, result: &Result<Response, Status>) {
    let Ok(Response::BackupHistory(chunk)) = result else { return };
    let sizes = env.plan.member(m).sizes;
    let count = chunk.records.len();
    let bytes: usize =
        chunk.records.iter().rev().skip(1).map(|record| record.key.len() + record.value.len()).sum();
    if count > sizes.backup_records_max as usize || bytes >= sizes.backup_bytes_max as usize {
        let what = format!(
            "{m} sends {count} records and over {bytes} bytes in a chunk; its limits are {} and {}",
            sizes.backup_records_max,
            sizes.backup_bytes_max,
            m = env.plan.names.of(m)
        );
        env.fail("work", "backup-chunk-size", what);
    }
}

/// The length of a list that a member copies in one step.
fn copied_items(response: &Response) -> u64 {
    let count = match response {
        Response::LeaseLeases { ids, .. } => ids.len(),
        Response::MemberList { members, .. } => members.len(),
        Response::Backup { backup, .. } => backup.leases.len(),
        Response::BackupHistory(chunk) => chunk.records.len(),
        Response::Auth { answer: AuthResponse::Users(names) | AuthResponse::Roles(names), .. } => names.len(),
        _ => 0,
    };
    count as u64
}

fn is_compaction(entry: &LogEntry) -> bool {
    matches!(entry.command, ModelCommand::Request(Request::Compact(_)) | ModelCommand::AutoCompaction { .. })
}

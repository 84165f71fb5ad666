//! Keeps a member within its memory limit: adds up the account, and refuses the requests that do not fit.
//!
//! All decisions are made before an entry is proposed, so members with different limits apply the same entries. A
//! member that another one's entries fill raises NOSPACE (`quota`).

use std::collections::VecDeque;

use super::Node;
use super::proposals::Proposals;
use crate::admit::Admitted;
use crate::base::{Instant, KeyRange};
use crate::command::Action;
use crate::footprint::block_bytes;
use crate::lease::{DEADLINE_BYTES, LEASE_BYTES, LEASE_RESERVE_BYTES};
use crate::memory::{MemoryAccount, ProgramMemory};
use crate::mvcc::{self, Mvcc};
use crate::request::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::state::{ALARM_BYTES, METADATA_COPIES, State};
use crate::status::Status;

/// A share of the limit is never smaller than this, so that even a tiny limit leaves a member usable.
const SMALL_SHARE_BYTES: u64 = 2 << 20;

/// The memory limit, and what the node cannot count by itself.
#[derive(Default)]
pub(super) struct Memory {
    pub limit_bytes: Option<u64>,
    pub program: ProgramMemory,
    /// Oldest first, and the sum of their bytes.
    promises: VecDeque<Promise>,
    promised_bytes: u64,
    /// The highest counter of an applied proposal of this run.
    pub applied_counter: u64,
}

/// What a proposal of this member will add when it is applied.
struct Promise {
    counter: u64,
    bytes: u64,
    at: Instant,
}

impl Memory {
    /// Forgets the proposals that have ended. They do so in order, unless one is lost. One whose client has left may
    /// still be on its way to the leader, so it counts until a later one is applied, or until its timeout.
    fn end_promises(&mut self, proposals: &Proposals, now: Instant, timeout_ns: u64) {
        let has_ended = |promise: &Promise| {
            !proposals.contains(promise.counter)
                && (promise.counter <= self.applied_counter || now.since_ns(promise.at) >= timeout_ns)
        };
        while let Some(promise) = self.promises.pop_front_if(|promise| has_ended(promise)) {
            self.promised_bytes -= promise.bytes;
        }
        if self.promises.front().is_some_and(|lost| lost.counter < self.applied_counter) {
            self.promises.retain(|promise| !has_ended(promise));
            self.promised_bytes = self.promises.iter().map(|promise| promise.bytes).sum();
        }
    }
}

/// Why a request is not admitted.
pub(super) enum Refusal {
    /// The data has reached its limit, which is a reason for the alarm.
    Full,
    /// Other requests may still be admitted.
    OfRequest(Status),
}

impl Node {
    /// The memory of this member, by its use.
    pub fn memory(&self) -> MemoryAccount {
        let mut account = MemoryAccount {
            token_bytes: self.requests.authentication.tokens.allocated_bytes(),
            watcher_bytes: self.watch.watcher_bytes(),
            log_bytes: self.consensus.allocated_bytes(),
            response_bytes: self.requests.reads.jobs.allocated_bytes() + self.watch.event_bytes(),
            program: self.memory.program,
            ..self.machine.state.memory()
        };
        self.checkpoint.add_memory(&mut account);
        if let Some(leadership) = &self.leadership {
            let deadline_bytes =
                account.reserve_bytes.min(leadership.deadlines.count() as u64 * DEADLINE_BYTES);
            account.lease_bytes += deadline_bytes;
            account.reserve_bytes -= deadline_bytes;
            account.transfer_bytes += leadership.snapshots.allocated_bytes();
        }
        account
    }

    /// Tells each part how much memory the others leave it in this turn.
    pub(super) fn divide_memory(&mut self, now: Instant) {
        let Some(limit_bytes) = self.memory.limit_bytes else { return };
        let account = self.memory();
        self.machine.quota.data_bytes_max = Some(account.data_bytes_max(limit_bytes));
        self.requests.authentication.tokens.limit(share(limit_bytes, 32));
        self.watch.watcher_bytes_max = account.watcher_bytes_max(limit_bytes);

        let jobs = &mut self.requests.reads.jobs;
        let spare_bytes = account.spare_bytes(limit_bytes).max(share(limit_bytes, 16));
        jobs.spare_bytes = Some(spare_bytes.saturating_sub(self.watch.event_bytes()));
        self.watch.set_spare_memory(spare_bytes, jobs.allocated_bytes());

        self.memory.end_promises(&self.requests.proposals, now, self.config.request_timeout_ns());
    }

    /// Sets aside the memory that a request will add.
    pub(super) fn promise_memory(&mut self, now: Instant, admitted: &Admitted) -> Result<(), Refusal> {
        let Some(limit_bytes) = self.memory.limit_bytes else {
            return Ok(());
        };
        let state = &self.machine.state;
        let mut growth = Growth::default();
        match admitted {
            Admitted::Propose { action, .. } => growth.add_action(action, state),
            Admitted::HashPassword { change, .. } => growth.metadata_bytes = state.auth.growth_bytes(change),
            _ => return Ok(()),
        }
        let promised_bytes = self.memory.promised_bytes;
        let bytes = if !self.is_replaying() {
            growth.check(&self.memory(), limit_bytes, promised_bytes, &state.kv)?
        } else if growth.added_bytes() == 0 || promised_bytes + growth.added_bytes() <= limit_bytes / 64 {
            // Only the end of the replay shows how much room there is, so little is admitted until then.
            growth.added_bytes()
        } else {
            return Err(Refusal::OfRequest(Status::TooManyRequests));
        };
        if bytes > 0 {
            self.memory.promises.push_back(Promise {
                counter: self.requests.proposals.next_counter(),
                bytes,
                at: now,
            });
            self.memory.promised_bytes += bytes;
        }
        Ok(())
    }
}

fn share(limit_bytes: u64, divisor: u64) -> u64 {
    SMALL_SHARE_BYTES.max(limit_bytes / divisor)
}

/// What a command may add to the state. Both branches of a txn count.
#[derive(Default)]
struct Growth<'a> {
    /// Its own keys, values and leases.
    data_bytes: u64,
    /// The existing values that it puts again (`ignore_value`).
    copied_bytes: u64,
    metadata_bytes: u64,
    deletions: Vec<&'a DeleteRangeRequest>,
}

impl<'a> Growth<'a> {
    fn add_action(&mut self, action: &'a Action, state: &State) {
        match action {
            Action::Put(put) => self.add_put(put, &state.kv),
            Action::DeleteRange(delete) => self.deletions.push(delete),
            Action::Txn(txn) => self.add_txn(txn, &state.kv),
            Action::LeaseGrant { .. } => self.data_bytes = LEASE_BYTES + LEASE_RESERVE_BYTES,
            Action::Auth(change) => self.metadata_bytes = state.auth.growth_bytes(change),
            Action::Alarm { activate: true, .. } => self.metadata_bytes = ALARM_BYTES,
            _ => {}
        }
    }

    /// Recursion: one call for each level of a txn, whose depth `check_request` has limited.
    fn add_txn(&mut self, txn: &'a TxnRequest, store: &Mvcc) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                RequestOp::Put(put) => self.add_put(put, store),
                RequestOp::DeleteRange(delete) => self.deletions.push(delete),
                RequestOp::Txn(nested) => self.add_txn(nested, store),
                _ => {}
            }
        }
    }

    fn add_put(&mut self, put: &PutRequest, store: &Mvcc) {
        self.data_bytes += mvcc::put_bytes(&put.key, &put.value);
        if put.ignore_value {
            self.copied_bytes +=
                store.get(&put.key, store.revision()).map_or(0, |old| block_bytes(old.value.len()));
        }
    }

    fn added_bytes(&self) -> u64 {
        self.data_bytes + self.copied_bytes + self.metadata_bytes
    }

    /// Returns the memory that the command needs, if the member has it.
    fn check(
        &self,
        account: &MemoryAccount,
        limit_bytes: u64,
        promised_bytes: u64,
        store: &Mvcc,
    ) -> Result<u64, Refusal> {
        let room_bytes = account.data_bytes_max(limit_bytes).saturating_sub(account.data_bytes());
        if self.data_bytes > 0 && self.data_bytes >= room_bytes {
            return Err(Refusal::Full);
        }
        // No alarm stops changes of users. A few always fit, so that an operator can make them during NOSPACE.
        let metadata_bytes_max =
            (account.metadata_bytes + room_bytes / (1 + METADATA_COPIES)).min(limit_bytes / 16);
        let metadata_room_bytes =
            metadata_bytes_max.max(SMALL_SHARE_BYTES).saturating_sub(account.metadata_bytes);
        if self.metadata_bytes > metadata_room_bytes || self.copied_bytes > room_bytes + SMALL_SHARE_BYTES {
            return Err(Refusal::OfRequest(Status::NoSpace));
        }
        let added_bytes = self.added_bytes();
        // The other members promise the same room, and without a leader all promises pile up.
        check_promise(
            added_bytes,
            promised_bytes,
            (room_bytes / 2 + limit_bytes / 32).min(limit_bytes / 16),
        )?;

        // Only data that was written under a higher limit lacks its reserve. It has to be deleted in parts.
        let free_bytes = account.free_bytes(limit_bytes).max(SMALL_SHARE_BYTES);
        if self.deletions.is_empty() || store.tombstone_bytes() <= free_bytes {
            return Ok(added_bytes);
        }
        let tombstone_bytes = store.deletion_bytes(self.deleted_count(store));
        if tombstone_bytes > free_bytes {
            return Err(Refusal::OfRequest(Status::NoSpace));
        }
        check_promise(tombstone_bytes, promised_bytes, free_bytes)?;
        Ok(added_bytes + tombstone_bytes)
    }

    fn deleted_count(&self, store: &Mvcc) -> u64 {
        let mut count = 0;
        for delete in &self.deletions {
            let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
            // A count of the newest keys takes O(log keys).
            store.count(&range, store.revision() + 1, None, &mut u32::MAX.clone(), &mut count);
        }
        count.unsigned_abs()
    }
}

/// Refuses a request that has to wait until the earlier ones have been applied.
fn check_promise(bytes: u64, promised_bytes: u64, bytes_max: u64) -> Result<(), Refusal> {
    if bytes > 0 && promised_bytes > 0 && promised_bytes + bytes > bytes_max {
        return Err(Refusal::OfRequest(Status::TooManyRequests));
    }
    Ok(())
}

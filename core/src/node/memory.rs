//! Keeps a member within its memory limit: adds up the account, and refuses the requests that do not fit.
//!
//! All decisions are made before an entry is proposed, so members with different limits apply the same entries. A
//! member that another one's entries fill raises NOSPACE (`quota`).

use super::promises::{AWAITS_HASH, Promise, Promises};
use super::{Node, Turn};
use crate::admit::Admitted;
use crate::base::{Instant, KeyRange};
use crate::boundary::{Effect, Eviction, Limits};
use crate::clients::{InNode, MemoryHolder};
use crate::command::{Action, RequestId};
use crate::footprint::block_bytes;
use crate::lease::{DEADLINE_BYTES, LEASE_BYTES, LEASE_RESERVE_BYTES};
use crate::memory::{MemoryAccount, ProgramMemory, Room, Shares};
use crate::mvcc::{self, Mvcc};
use crate::quotas::GroupUse;
use crate::request::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::state::{ALARM_BYTES, METADATA_COPIES, State};
use crate::status::Status;

/// Writes keep to their room for so many election timeouts without a leader, so that the next one can take them all.
const EXPECTED_ELECTIONS: u64 = 3;

/// The memory limit, and what the node cannot count by itself.
#[derive(Default)]
pub(super) struct Memory {
    pub limit_bytes: Option<u64>,
    pub program: ProgramMemory,
    pub promises: Promises,
    /// The highest counter of an applied proposal of this run.
    pub applied_counter: u64,
}

/// Why a request is not admitted.
pub(super) enum Refusal {
    /// The data has reached its limit, which is a reason for the alarm.
    Full,
    /// Other requests may still be admitted.
    OfRequest(Status),
    /// A put does not fit into the quota of this group.
    OfGroup(Box<GroupUse>),
}

impl Limits {
    /// Lowers the limits for the log in memory, so that it fits beside the data under a memory limit.
    pub fn within_memory(self, limit_bytes: u64) -> Limits {
        let Shares { queue_bytes, backlog_bytes, .. } = Shares::at_start(limit_bytes);
        Limits {
            log_tail_bytes_max: self.log_tail_bytes_max.min(queue_bytes),
            log_lag_bytes_max: self.log_lag_bytes_max.min(backlog_bytes),
            // raft-rs needs room for one message to a follower.
            proposals_bytes_max: self.proposals_bytes_max.min(queue_bytes).max(self.append_bytes_max),
            ..self
        }
    }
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

    /// How the memory limit is divided while the member holds this much. `None`: it has no limit.
    pub fn shares(&self, account: &MemoryAccount) -> Option<Shares> {
        Some(Shares::of(self.memory.limit_bytes?, self.sizes.floor_share_bytes.into(), account))
    }

    /// A sum that changes by about as much as the node allocates, frees or moves. It is cheaper than `memory`.
    pub fn memory_turnover_bytes(&self) -> u64 {
        let State { kv, leases, .. } = &self.machine.state;
        let lease_bytes = leases.len() as u64 * LEASE_RESERVE_BYTES;
        kv.allocated_bytes() + 2 * kv.retired_bytes() + lease_bytes + self.watch.watcher_bytes()
    }

    /// What each watch stream and each large response holds, and which of them wait. A holder may appear repeatedly.
    pub fn client_memory(&self) -> impl Iterator<Item = (MemoryHolder, InNode)> {
        let waiting = InNode { waiting_count: 1, ..InNode::default() };
        let jobs = &self.requests.reads.jobs;

        let streams =
            self.watch.stream_memory().chain(self.watch.waiting_streams().map(move |it| (it, waiting)));
        let held = jobs
            .held_responses()
            .map(|(it, response_bytes)| (it, InNode { response_bytes, ..InNode::default() }));
        let responses = held.chain(jobs.waiters().map(move |it| (it, waiting)));

        let streams = streams.map(|(stream, held)| (MemoryHolder::Stream(stream), held));
        streams.chain(responses.map(|(waiter, held)| (MemoryHolder::Response(waiter), held)))
    }

    /// How long a request may wait while none before it is served.
    pub fn request_timeout_ns(&self) -> u64 {
        self.config.request_timeout_ns()
    }

    /// The open writes that each member may have before the leader refuses any. `None`: writes cannot be committed, so
    /// they should not wait for each other, but get their errors in time.
    pub fn write_room_bytes(&self) -> Option<u64> {
        let voter_count = self.consensus.conf().voters.len().max(1) as u64;
        let expects_leader =
            self.trust.leaderless_ticks() < EXPECTED_ELECTIONS * u64::from(self.config.election_ticks);
        let can_commit = expects_leader && !self.consensus.has_given_up_on_disk();
        can_commit.then_some(self.config.limits.proposals_bytes_max / voter_count)
    }

    /// Tells each part how much memory the others leave it in this turn.
    pub(super) fn divide_memory(&mut self, now: Instant) {
        self.end_promises(now);
        let Some(limit_bytes) = self.memory.limit_bytes else { return };
        let account = self.memory();
        let shares = Shares::of(limit_bytes, self.sizes.floor_share_bytes.into(), &account);

        self.machine.quota.data_bytes_max = Some(shares.data_bytes);
        self.requests.authentication.tokens.limit(shares.token_bytes);
        self.watch.limit_watchers(shares.watcher_bytes, shares.watcher_overdraft_bytes);

        let room =
            Room { bytes: shares.response_bytes, largest_client_bytes: account.program.largest_client_bytes };
        let jobs = &mut self.requests.reads.jobs;
        jobs.set_room(room, self.watch.event_bytes());
        self.watch.set_room(room, jobs.allocated_bytes());
    }

    /// A proposal whose client has left may still be on its way to the leader, so it counts until a later one is
    /// applied, or until its timeout.
    fn end_promises(&mut self, now: Instant) {
        if !self.requests.proposals.refused.is_empty() {
            let refused = std::mem::take(&mut self.requests.proposals.refused);
            self.memory.promises.withdraw(|promise| refused.contains(&promise.counter));
            self.prefix_quotas.promises.withdraw(|promise| refused.contains(&promise.counter));
        }

        let applied_counter = self.memory.applied_counter;
        let has_ended = |promise: &Promise| {
            !self.requests.proposals.contains(promise.counter)
                && (promise.counter <= applied_counter
                    || now.since_ns(promise.at) >= self.config.request_timeout_ns())
        };
        self.memory.promises.end(applied_counter, has_ended);
        self.prefix_quotas.promises.end(applied_counter, has_ended);
    }

    /// Ends the promises of the proposals that a snapshot contains.
    pub(super) fn end_skipped_promises(&mut self) {
        let id = |counter| RequestId { member: self.config.id(), epoch: self.requests.epoch(), counter };
        let is_skipped = |promise: &Promise| self.machine.state.seen.contains(id(promise.counter));

        self.memory.promises.withdraw(is_skipped);
        self.prefix_quotas.promises.withdraw(is_skipped);
    }

    /// On each tick: names the clients that have to give way.
    pub(super) fn report_holders(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        let state = &self.machine.state;
        let jobs = &mut self.requests.reads.jobs;
        let unread_streams = self.watch.unread_streams(now, jobs.lacks_room());
        let mut evictions: Vec<Eviction> = unread_streams.into_iter().map(Eviction::UnreadStream).collect();
        evictions.extend(jobs.unread_responses(now).map(Eviction::UnreadResponse));
        evictions.extend(jobs.take_claim().max(self.watch.take_claim()).map(Eviction::MemoryWanted));

        if state.kv.is_compacting() && jobs.delays_compaction() && self.machine.quota.is_nearly_full(state) {
            evictions.extend(jobs.obstructing_responses(now).map(Eviction::ObstructingResponse));
        }
        turn.effects.extend(evictions.into_iter().map(Effect::Evict));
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
        let bytes = if !self.is_replaying() {
            growth.check(self, limit_bytes)?
        } else {
            // Only the end of the replay shows how much room there is, so little is admitted until then.
            let promised_bytes = self.memory.promises.total_bytes();
            check_promise(
                growth.added_bytes(),
                promised_bytes,
                Shares::at_start(limit_bytes).queue_bytes / 2,
            )?;
            growth.added_bytes()
        };
        if bytes > 0 {
            let counter = self.requests.proposals.next_counter();
            let tag = if matches!(admitted, Admitted::HashPassword { .. }) { AWAITS_HASH } else { 0 };
            self.memory.promises.add(Promise { counter, at: now, bytes, tag });
        }
        Ok(())
    }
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
    fn check(&self, node: &Node, limit_bytes: u64) -> Result<u64, Refusal> {
        let account = node.memory();
        let store = &node.machine.state.kv;
        let promised_bytes = node.memory.promises.total_bytes();
        let floor_bytes = u64::from(node.sizes.floor_share_bytes);
        let shares = Shares::of(limit_bytes, floor_bytes, &account);

        let room_bytes = shares.data_room_bytes;
        if self.data_bytes > 0 && self.data_bytes >= room_bytes {
            return Err(Refusal::Full);
        }

        // No alarm stops changes of users. A few always fit, so that an operator can make them during NOSPACE.
        let metadata_bytes_max =
            (account.metadata_bytes + room_bytes / (1 + METADATA_COPIES)).min(shares.backlog_bytes);
        let metadata_room_bytes = metadata_bytes_max.max(floor_bytes).saturating_sub(account.metadata_bytes);
        if self.metadata_bytes > metadata_room_bytes || self.copied_bytes > room_bytes + floor_bytes {
            return Err(Refusal::OfRequest(Status::NoSpace));
        }

        let added_bytes = self.added_bytes();
        let is_small = added_bytes <= node.sizes.floor_write_bytes.into();
        let overdraft_bytes = if is_small { shares.write_overdraft_bytes } else { 0 };
        check_promise(added_bytes, promised_bytes, shares.write_bytes + overdraft_bytes)?;

        // Only data that was written under a higher limit lacks its reserve. It has to be deleted in parts.
        let free_bytes = shares.tombstone_bytes;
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

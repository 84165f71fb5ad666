//! The node: one turn consumes inputs and returns effects. `Node::step` lists what happens in a turn.
//!
//! Each part of a node owns its data in one file, and its methods take what they need from the others. `Node` passes
//! inputs and results between the parts.

use rand_chacha::ChaCha8Rng;

use crate::admit::{AdmitConfig, Admitted, admit, raise_alarm};
use crate::apply::Applier;
use crate::base::{Instant, MemberId, WaiterId};
use crate::boundary::{Effect, Effects, Input, Note};
use crate::command::Action;
use crate::mvcc::CompactionHash;
use crate::peer::{Caller, PeerMessage};
use crate::raft::Consensus;
use crate::read::{Query, Read, ReadContext, Reads};
use crate::request::{Alarm, Credentials, Request, Response};
use crate::state::State;
use crate::status::Status;
use crate::txn::complete_deletion;
use crate::watch::WatchHub;
use auto_compaction::AutoCompactor;
use checkpointing::Checkpointing;
use cluster::ClusterView;
use identity::Authentication;
use integrity::Integrity;
use lead::Leadership;
use peers::detect_newer_run;
use pending::{Event, Pending};
use proposals::{ClientCommand, Proposals};
use publish::Phase;
use quota::{Quota, is_full};
use replay::Replay;
use turn::Turn;

mod auto_compaction;
mod checkpointing;
mod cluster;
mod commit;
mod figures;
mod identity;
mod incoming;
mod integrity;
mod lead;
mod leases;
mod membership;
mod open;
mod peers;
mod pending;
mod proposals;
mod publish;
mod quota;
mod replay;
mod transfer;
mod turn;
mod versions;

pub use auto_compaction::{AutoCompaction, REVISION_INTERVAL_NS};
pub use figures::{DISK_STALLED, ElectionStatus, Gauges, Queues};
pub use integrity::IntegrityChecks;
pub use open::{Boot, BootError, Config, Start};
pub use replay::PastSize;

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;

/// A member of the cluster.
pub struct Node {
    config: Config,
    phase: Phase,
    /// Chooses the ids of new leases.
    rng: ChaCha8Rng,
    /// The replicated state, the entry that is partly applied to it, and the log.
    state: State,
    applier: Applier,
    consensus: Consensus,
    /// The other members. `leadership` is `None` while this member does not lead.
    cluster: ClusterView,
    leadership: Option<Leadership>,
    /// The requests of clients and of other members, by what they wait for.
    proposals: Proposals,
    reads: Reads,
    pending: Pending,
    watch: WatchHub,
    authentication: Authentication,
    /// Work that no request waits for.
    checkpoint: Checkpointing,
    auto_compactor: Option<AutoCompactor>,
    integrity: Integrity,
    quota: Quota,
    replay: Replay,
}

/// What the parts of a node can read of each other.
#[derive(Clone, Copy)]
struct View<'a> {
    config: &'a Config,
    state: &'a State,
    consensus: &'a Consensus,
}

impl Node {
    /// Runs one turn: drains `inputs` and replaces the contents of `effects`. Work that many inputs need is done once:
    /// one proposal for consecutive writes, one read round, one append.
    pub fn step(&mut self, now: Instant, inputs: &mut Vec<Input>, effects: &mut Effects) {
        effects.list.clear();
        effects.wake_at = None;
        if self.phase == Phase::Halted {
            return inputs.clear();
        }
        let turn = &mut Turn::new(now, self.config.request_timeout_ns(), &mut effects.list);
        // 1. In the first turn, connect to the other members, except for those whose removal is in the log.
        self.cluster.connect(turn, &self.consensus, &self.replay.take_members());
        // 2. Pass each input to the part that it concerns, in order of arrival.
        for input in inputs.drain(..) {
            if !turn.is_halted {
                self.route_input(turn, input);
            }
        }
        self.drop_abandoned(turn);
        if !turn.is_halted {
            // 3. If this member leads, append the new commands to its log.
            self.log_proposals(turn);
            // 4. Apply committed entries, and respond to their callers.
            self.apply_entries(turn);
            // 5. If an entry has exceeded the quota, raise the alarm.
            self.raise_alarm(turn);
            // 6. Continue requests whose token belongs to one of these entries.
            self.resume_inputs(turn);
            // 7. Perform the duties of a leader, or forward commands to the leader.
            self.lead(turn);
            // 8. Execute reads.
            self.read(turn);
            // 9. Deliver watch events.
            self.deliver(turn);
            // 10. Write the tombstones of a large deletion, and remove compacted history.
            self.write_tombstones();
            self.compact(turn);
            // 11. Write a checkpoint, of this member's state or of one that a leader sends.
            let is_whole = self.is_state_whole();
            self.checkpoint.step(turn, &self.config, &self.state, &mut self.consensus, is_whole);
            self.checkpoint.receive(turn, &mut self.consensus, self.config.limits.work_max);
            // 12. Send the state to followers that lag too far.
            self.send_snapshots(turn);
            // 13. Return the log frames of this turn as one append, and the Raft messages that need not wait for the disk.
            self.emit(turn);
        }
        if turn.is_halted {
            self.phase = Phase::Halted;
        } else if self.has_work() {
            effects.wake_at = Some(now);
        }
    }

    /// Raises the alarm about this member's quota if an applied entry has exceeded it, and responds to clients whose
    /// requests were refused.
    fn raise_alarm(&mut self, turn: &mut Turn<'_>) {
        let (member, quota_bytes) = (self.config.id(), self.config.admit.quota_bytes);
        if is_full(&self.state, member) {
            self.pending.on_event(turn, Event::NoSpaceAlarm);
        }
        self.quota.raise_due_alarm(turn, quota_bytes, &self.state, member, &mut self.proposals);
    }

    fn emit(&mut self, turn: &mut Turn<'_>) {
        if let Some((frames, through)) = self.consensus.take_frames() {
            turn.effects.push(Effect::Append { frames, through });
        }
        while let Some(message) = self.consensus.next_message() {
            turn.send(MemberId(message.to), PeerMessage::Raft(Box::new(message)));
        }
        let disconnected =
            self.cluster.leaving.extract_if(.., |member| !self.consensus.has_held_message(*member));
        turn.effects.extend(disconnected.map(|member| Effect::Disconnect { member }));
    }

    /// Passes one input to the part that it concerns. Consecutive writes of clients are collected and proposed
    /// together, before any other input.
    fn route_input(&mut self, turn: &mut Turn<'_>, input: Input) {
        if let Some(until) = self.delay_of(turn, &input) {
            return self.pending.delay(input, until);
        }
        if !matches!(input, Input::Client { .. } | Input::Abandon { .. }) {
            self.drop_abandoned(turn);
        }
        match input {
            Input::Client { waiter, credentials, request } => {
                self.on_client(turn, waiter, &credentials, request);
            }
            Input::Abandon { waiter } => turn.abandoned.push(waiter),
            Input::Stream { stream, op } => self.on_stream(turn.now, stream, op),
            Input::PasswordHashed { job, hash } => {
                let (caller, command) = self.authentication.on_password_hashed(job, hash);
                self.propose_for_client(turn, caller, command);
            }
            Input::PasswordChecked { job, fits, entropy } => {
                let checked = self.authentication.on_password_checked(turn, job, fits, entropy);
                if let Some((caller, command)) = checked {
                    self.propose_for_client(turn, caller, command);
                }
            }
            Input::Persisted { through } => {
                self.log_proposals(turn);
                let was_booted = self.consensus.is_booted();
                self.consensus.on_persisted(through);
                if !was_booted && self.consensus.is_booted() {
                    self.start_serving(turn);
                }
                self.install(turn);
            }
            Input::Checkpointed { ok } => self.checkpoint.on_step(turn, ok, &mut self.consensus),
            Input::Peer { from, message } => {
                self.log_proposals(turn);
                self.on_peer(turn, from, message);
            }
            Input::Unreachable { member } => {
                self.cluster.on_unreachable(member, turn.now);
                self.log_proposals(turn);
                self.consensus.report_unreachable(member);
            }
            Input::Recalled { moments } => {
                if let Some(compactor) = &mut self.auto_compactor {
                    compactor.recall(turn.now, &moments);
                }
            }
            Input::Tick => {
                self.log_proposals(turn);
                self.consensus.tick();
                self.on_tick(turn);
            }
        }
    }

    /// Removes callers that no longer wait. One pass serves all of them: when a thousand clients time out together, a
    /// pass for each would block the node.
    fn drop_abandoned(&mut self, turn: &mut Turn<'_>) {
        if turn.abandoned.is_empty() {
            return;
        }
        turn.abandoned.sort_unstable();
        let is_gone = |waiter: WaiterId| turn.abandoned.binary_search(&waiter).is_ok();
        self.reads.abandon(is_gone);
        self.proposals.abandon(is_gone);
        self.pending.abandon(is_gone);
        turn.abandoned.clear();
    }

    /// Serves clients from now on, because the boot record is durable. The replayed log entries are then durable too, so
    /// responses may depend on them.
    fn start_serving(&mut self, turn: &mut Turn<'_>) {
        detect_newer_run(turn, self.state.seen.epoch(self.config.id()), self.proposals.epoch);
        if turn.is_halted {
            return;
        }
        self.cluster.ping(turn, &self.consensus, &self.state.members);
        for input in self.pending.take_booted() {
            self.route_input(turn, input);
        }
    }

    fn on_client(
        &mut self,
        turn: &mut Turn<'_>,
        waiter: WaiterId,
        credentials: &Credentials,
        request: Request,
    ) {
        let (deadline, caller) = (turn.deadline, Caller::Local(waiter));
        if self.is_learner() && !request.is_served_by_learner() {
            return self.reply(turn, caller, Err(Status::NotSupportedForLearner));
        }
        let authenticated = self.authentication.identify(turn.now, credentials, &self.state.auth);
        let identity = authenticated.as_ref().map(Option::as_ref).map_err(|status| *status);
        let admit_config = AdmitConfig { quota_bytes: self.quota_bytes(), ..self.config.admit.clone() };
        let admitted = admit(request, identity, &admit_config, &self.state, &mut self.rng);
        if admitted.as_ref().is_ok_and(|admitted| self.must_wait_for_disk(admitted)) {
            return self.reply(turn, caller, Err(Status::DiskStalled));
        }
        let identity = authenticated.unwrap_or_default();
        let read = |query: Query, identity| Read { caller, query, identity, deadline };
        match admitted {
            Ok(Admitted::Local(query)) => self.reads.local(read(query, identity)),
            Ok(Admitted::Linearizable(query)) => self.reads.linearizable(read(query, identity)),
            Ok(Admitted::Propose { action, physical }) => {
                self.propose_for_client(turn, caller, ClientCommand { action, identity, physical });
            }
            Ok(Admitted::HashPassword { password, change }) => {
                self.authentication.hash_password(turn, waiter, identity, password, change);
            }
            Ok(Admitted::Login { name, password }) => {
                let caller = self.authentication.log_in(waiter, name, password);
                self.reads.linearizable(Read { caller, query: Query::Barrier, identity: None, deadline });
            }
            Ok(Admitted::Conf(change)) => self.change_membership(turn, caller, identity, change),
            Ok(Admitted::HandOver) => self.hand_over(turn, caller),
            Ok(Admitted::MoveLeader { target }) => self.move_leader(turn, caller, target),
            Ok(Admitted::Status) => {
                let result = Ok(Response::Status(self.status()));
                turn.effects.push(Effect::Reply { waiter, result });
            }
            Ok(Admitted::Defragment) => {
                self.pending.wait(caller, Event::Defragmented, Ok(Response::Defragment), None);
            }
            Err(Status::NoSpace) => {
                // A client that then lists the alarms has to find this one: tools disarm the alarms that they find.
                // Source: etcd 3.7.4 server/etcdserver/api/v3rpc/quota.go (check).
                if !is_full(&self.state, self.config.id()) {
                    self.proposals.propose_own(turn, raise_alarm(self.config.id(), Alarm::NoSpace));
                }
                let timeout = Some((deadline, Status::NoSpace));
                self.pending.wait(caller, Event::NoSpaceAlarm, Err(Status::NoSpace), timeout);
            }
            Err(status) => turn.effects.push(Effect::Reply { waiter, result: Err(status) }),
        }
    }

    /// Proposes a command of a client, unless too many entries wait to be applied or the request is too large.
    fn propose_for_client(&mut self, turn: &mut Turn<'_>, caller: Caller, command: ClientCommand) {
        let is_revocation = matches!(command.action, Action::LeaseRevoke { .. });
        let extra = if is_revocation { self.config.limits.revokes_max } else { 0 };
        let bytes_max = self.config.admit.request_bytes_max;
        let result = match self.is_overloaded(extra) {
            true => Err(Status::TooManyRequests),
            false => self.proposals.propose_for_client(turn, caller, command, &self.state.auth, bytes_max),
        };
        if let Err(status) = result {
            self.reply(turn, caller, Err(status));
        }
    }

    /// This member's quota. It is not enforced during a replay: until the compactions of earlier runs are repeated, the
    /// data is larger than it was.
    fn quota_bytes(&self) -> Option<u64> {
        self.config.admit.quota_bytes.filter(|_| !self.is_replaying())
    }

    /// Whether more than `proposals_max + extra` committed entries wait to be applied.
    fn is_overloaded(&self, extra: usize) -> bool {
        let backlog = self.consensus.committed().0 - self.state.applied.0;
        backlog > (self.config.limits.proposals_max + extra) as u64
    }

    /// Whether the response would have to wait for a stalled disk while another voter could serve the request.
    fn must_wait_for_disk(&self, admitted: &Admitted) -> bool {
        let needs_log = matches!(
            admitted,
            Admitted::Linearizable(_)
                | Admitted::Propose { .. }
                | Admitted::Conf(_)
                | Admitted::Login { .. }
                | Admitted::HashPassword { .. }
        );
        needs_log && self.consensus.is_stalled() && !self.consensus.is_sole_voter()
    }

    fn read(&mut self, turn: &mut Turn<'_>) {
        self.send_leader_requests(turn);
        let mut work = self.config.limits.work_max;
        let mut results = Vec::new();
        let (state, hashes) = (&self.state, &self.integrity.hashes);
        let context = ReadContext { now: turn.now, state, hashes, is_applying: self.applier.is_busy() };
        self.reads.step(
            &context,
            self.leadership.as_mut().map(|leadership| &mut leadership.deadlines),
            &mut work,
            &mut results,
        );
        self.reply_all(turn, results);
    }

    fn deliver(&mut self, turn: &mut Turn<'_>) {
        let mut work = self.config.limits.work_max;
        let mut out = Vec::new();
        self.watch.step(turn.now, &self.state.kv, self.state.applied_term.0, &mut work, &mut out);
        turn.effects.extend(out.into_iter().map(|(stream, response)| Effect::Deliver { stream, response }));
    }

    fn write_tombstones(&mut self) {
        if self.state.kv.is_deleting() {
            // A tombstone costs about twice as much as a visited key.
            let mut work = self.config.limits.work_max.div_ceil(2);
            complete_deletion(&mut self.state.kv, &mut self.state.leases, &mut work);
            self.track_size();
        }
    }

    /// Continues a compaction: first computes the hash of the data to be compacted, then removes revisions, unless a
    /// reader still needs them.
    fn compact(&mut self, turn: &mut Turn<'_>) {
        let mut work = self.config.limits.work_max;
        if let Some(compaction) = self.integrity.hashes.step(&self.state.kv, &mut work)
            && !self.replay.has_compacted(compaction.revision)
        {
            let CompactionHash { revision, compact_revision, hash } = compaction;
            turn.note(Note::CompactionHash { revision, compact_revision, hash });
        }
        if self.is_compaction_runnable() && self.state.kv.compact_step(&mut work) {
            let revision = self.state.kv.compact_revision();
            if !self.replay.has_compacted(revision) {
                turn.note(Note::Compacted { revision });
            }
        }
        if !self.state.kv.is_compacting() {
            if let Some(reported_bytes) = self.replay.end_compacting() {
                self.quota.size_bytes = reported_bytes.max(self.state.kv.bytes());
            }
            self.pending.on_event(turn, Event::Compacted);
            if self.pending.on_event(turn, Event::Defragmented) {
                self.quota.size_bytes = self.state.kv.bytes();
            }
        }
    }

    fn is_compaction_runnable(&self) -> bool {
        let compact_revision = self.state.kv.compact_revision();
        self.state.kv.is_compacting()
            && !self.integrity.hashes.is_running()
            && !self.checkpoint.reads_state()
            && !self.leadership.as_ref().is_some_and(|leadership| leadership.snapshots.reads_state())
            && self.watch.pinned_revision(&self.state.kv).is_none_or(|revision| revision > compact_revision)
            && self.reads.pinned_revision().is_none_or(|revision| revision >= compact_revision)
    }

    /// Whether the state contains all of the entries up to its applied index, and nothing of later ones.
    fn is_state_whole(&self) -> bool {
        !self.applier.is_busy() && !self.consensus.is_installing()
    }

    fn has_work(&self) -> bool {
        // While a snapshot is being installed, applying waits for the disk: more turns would not help.
        let may_apply = !self.consensus.is_installing() && self.consensus.removed_at().is_none();
        // A membership change waits until the previous one is applied, and the work for leases until a transfer of
        // leadership has ended: more turns would not help either.
        let may_change = !self.consensus.has_open_change();
        let leadership = self.leadership.as_ref().filter(|_| !self.consensus.is_transferring());
        self.consensus.has_ready()
            || (may_apply && (self.applier.is_busy() || !self.consensus.output.committed.is_empty()))
            || self.reads.has_work()
            || self.watch.has_work(&self.state.kv)
            || self.integrity.hashes.is_running()
            || self.state.kv.is_deleting()
            || self.is_compaction_runnable()
            || self.checkpoint.has_work()
            || leadership.is_some_and(|leadership| leadership.deadlines.wants_reset())
            || (self.consensus.is_leader() && self.proposals.has_queued(may_change))
    }

    /// Identifies this run of the process in the ids of its proposals. Rises with each restart.
    pub fn epoch(&self) -> u64 {
        self.proposals.epoch
    }

    /// The state after the last applied entry, for tests, checkers and metrics.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Removed members that have not been sent the commit of their removal yet. When they have, there is an
    /// `Effect::Disconnect`.
    pub fn leaving_members(&self) -> &[MemberId] {
        &self.cluster.leaving
    }

    /// Whether an entry is partly applied: `state` then contains changes that its applied index does not cover yet.
    pub fn is_applying(&self) -> bool {
        self.applier.is_busy()
    }

    pub fn id(&self) -> MemberId {
        self.config.id()
    }
}

//! The node: one turn consumes inputs and returns effects. `Node::step` lists what happens in a turn.
//!
//! Each part of a node owns its data in one file, and its methods take what they need from the others. `Node` passes
//! inputs and results between the parts.

use crate::base::{ClusterId, Instant, Lsn, MemberId};
use crate::boundary::{Effect, Effects, Input};
use crate::peer::PeerMessage;
use crate::raft::{Consensus, Evidence};
use crate::request::{Credentials, Secret};
use crate::sizes::Sizes;
use crate::state::State;
use crate::trust::Trust;
use crate::watch::WatchHub;
use crate::work::{self, TurnWork};
use auto_compaction::AutoCompactor;
use checkpointing::Checkpointing;
use clients::Sender;
use cluster::ClusterView;
use etcd_move::EtcdMove;
use integrity::Integrity;
use lead::Leadership;
use log_repair::LogRepair;
use pending::Event;
use proposals::Proposals;
use publish::Phase;
use quota::is_full;
use requests::Requests;
use state_machine::StateMachine;
use turn::Turn;
use view::View;

mod authentication;
mod auto_compaction;
mod checkpointing;
mod clients;
mod cluster;
mod commit;
mod decoding;
mod disk_race;
mod etcd_move;
mod figures;
mod forced_start;
mod holdings;
mod incoming;
mod integrity;
mod lead;
mod leases;
mod log_repair;
mod memory;
mod open;
mod peers;
mod pending;
mod prefix_quotas;
mod promises;
mod proposals;
mod publish;
mod quota;
mod relief;
mod replay;
mod requests;
mod state_machine;
mod transfer;
mod trust;
mod turn;
mod versions;
mod view;

pub use auto_compaction::{AutoCompaction, REVISION_INTERVAL_NS};
pub use disk_race::LogProgress;
pub use figures::{ElectionStatus, Gauges, Queues};
pub use integrity::IntegrityChecks;
pub(crate) use open::resume;
pub use open::{Boot, BootError, Config, Start};
pub use transfer::transfer_id;

#[cfg(test)]
mod tests;

/// A member of the cluster.
pub struct Node {
    config: Config,
    sizes: Sizes,
    /// Of the current or the last turn.
    work: TurnWork,
    phase: Phase,
    consensus: Consensus,
    machine: StateMachine,
    /// The other members.
    cluster: ClusterView,
    /// `None` while this member does not lead.
    leadership: Option<Leadership>,
    requests: Requests,
    watch: WatchHub,
    checkpoint: Checkpointing,
    log_repair: Option<LogRepair>,
    trust: Trust,
    integrity: Integrity,
    auto_compactor: Option<AutoCompactor>,
    etcd_move: EtcdMove,
    memory: memory::Memory,
    prefix_quotas: prefix_quotas::PrefixQuotas,
    relief: Option<relief::Relief>,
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
        turn.sizes = self.sizes;
        self.work = TurnWork::default();
        self.divide_memory(now);
        self.requests.proposals.begin_turn(now, &self.machine.state, inputs);
        self.set_time_of_claim();
        self.requests.proposals.follow_shortened_log(self.consensus.last_index());
        // 1. In the first turn, connect to the other members, except for those whose removal is in the log.
        self.cluster.connect(turn, &self.consensus, &self.machine.replay.take_members());
        // 2. Judge this member's data, install a snapshot that has been read, and pass each input to the part that it
        //    concerns, in order.
        self.review_trust(turn);
        if self.checkpoint.is_loading() {
            self.install(turn);
        }
        for input in inputs.drain(..) {
            if !turn.is_halted {
                self.route_input(turn, input);
            }
        }
        self.requests.drop_abandoned(turn);
        self.load_snapshot(turn);
        if !turn.is_halted {
            // 3. If the leader is lost, campaign when that is due. If this member leads, log the new commands.
            self.advance_election(turn);
            self.log_proposals(turn);
            // 4. Apply committed entries, and respond to their callers.
            self.apply_entries(turn);
            // 5. If an entry has exceeded the quota, raise the alarm.
            self.raise_alarm(turn);
            // 6. Continue requests that have waited for one of these entries.
            self.resume_inputs(turn);
            // 7. Perform the duties of a leader, or forward commands to the leader.
            self.lead(turn);
            // 8. Execute reads.
            self.read(turn);
            // 9. Deliver watch events.
            self.deliver(turn);
            // 10. Write the tombstones of a large deletion, remove compacted history, and count groups of keys.
            self.write_tombstones();
            self.compact(turn);
            self.count_groups();
            // 11. Write a checkpoint, of this member's state or of one that a leader sends. It may replace a damaged
            //     log.
            self.repair_log(turn);
            self.review_snapshot(turn);
            let is_whole = self.view().is_state_whole();
            self.checkpoint.step(turn, &self.config, &self.machine.state, &mut self.consensus, is_whole);
            work::count(&mut self.work.maintaining, self.config.limits.work_max, |work| {
                self.checkpoint.receive(turn, &mut self.consensus, work);
            });
            // 12. Send the state to followers that lag too far.
            self.send_snapshots(turn);
            // 13. Return the log frames of this turn as one append, and the Raft messages that need not wait for the
            //     disk.
            self.emit(turn);
        }
        if turn.is_halted {
            self.phase = Phase::Halted;
        } else if self.has_work() {
            effects.wake_at = Some(now);
        } else {
            effects.wake_at = self.consensus.next_campaign_at(now);
        }
    }

    /// Raises the alarm about this member's quota if an applied entry has exceeded it, and responds to clients whose
    /// requests were refused.
    fn raise_alarm(&mut self, turn: &mut Turn<'_>) {
        // An alarm would stop the writes of etcd's members too.
        if self.machine.state.follows_etcd() {
            return;
        }
        if is_full(&self.machine.state, self.config.id()) {
            self.requests.pending.on_event(turn, Event::NoSpaceAlarm);
        }
        self.machine.raise_due_alarm(turn, &self.config, &mut self.requests.proposals);
    }

    fn emit(&mut self, turn: &mut Turn<'_>) {
        if !self.trust.holds_log()
            && let Some((frames, through)) = self.consensus.take_frames()
        {
            turn.effects.push(Effect::Append { frames, through });
        }
        while let Some(message) = self.consensus.next_message() {
            if !self.etcd_move.withholds(&message) {
                turn.send(MemberId(message.to), PeerMessage::Raft(Box::new(message)));
            }
        }
        let disconnected =
            self.cluster.leaving.extract_if(.., |member| !self.consensus.has_held_message(*member));
        turn.effects.extend(disconnected.map(|member| Effect::Disconnect { member }));
    }

    /// Passes one input to the part that it concerns. Consecutive writes of clients are collected and proposed
    /// together, before any other input.
    fn route_input(&mut self, turn: &mut Turn<'_>, input: Input) {
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        if let Some(until) = self.requests.delay_of(turn, view, &input) {
            return self.requests.pending.delay(input, until);
        }
        if !matches!(input, Input::Client { .. } | Input::Abandon { .. }) {
            self.requests.drop_abandoned(turn);
        }
        match input {
            Input::Client { waiter, credentials, address, request } => {
                self.on_client(turn, Sender { waiter, credentials, address }, request);
            }
            Input::Abandon { waiter } if self.holds_response(waiter) => {
                self.requests.reads.jobs.release(waiter)
            }
            Input::Abandon { waiter } => turn.abandoned.push(waiter),
            Input::Stream { stream, op } => self.on_stream(turn.now, stream, op),

            Input::Peer { from, message } => {
                self.log_proposals(turn);
                self.on_peer(turn, from, message);
            }
            Input::Introduced(other) => self.on_introduced(turn, *other),
            Input::MistakenForAnother(other) => self.on_mistaken_for_another(turn, *other),
            Input::Unreachable { member } => self.on_unreachable(turn, member),
            Input::PeerEnded(member) => self.consensus.on_ended(member, Evidence::ClosedPort),
            Input::PeerDisconnected(member) => self.consensus.on_ended(member, Evidence::NoAnswer),
            Input::RoundTrip { longest_ns } => self.consensus.on_round_trip(longest_ns),
            Input::ComparedWithEtcd(difference) => self.etcd_move.difference = difference,

            Input::Persisted { through } => self.on_persisted(turn, through),
            Input::Checkpointed { ok } => self.checkpoint.on_step(turn, ok, &mut self.consensus),
            Input::CheckpointRead(bytes) => {
                self.checkpoint.incoming().expect("a snapshot is being read").on_read(bytes);
            }
            Input::LedgerStored => self.on_ledger_stored(turn),
            Input::PasswordHashed { job, hash } => {
                let (caller, command) = self.requests.authentication.on_password_hashed(job, hash);
                let counter = self.requests.proposals.next_counter();
                self.requests.propose(turn, view, caller, command);
                self.memory.promises.on_hashed(self.requests.proposals.contains(counter).then_some(counter));
            }
            Input::PasswordChecked { job, fits, entropy } => {
                let checked = self.requests.authentication.on_password_checked(turn, job, fits, entropy);
                if let Some((caller, command)) = checked {
                    self.requests.propose(turn, view, caller, command);
                }
            }

            Input::DamagedCheckpoint(index) => self.checkpoint.on_damaged(index),
            Input::DamagedLog(through) => {
                self.log_repair = Some(LogRepair::new(through, self.consensus.last_index()));
            }
            Input::ProgramMemory(program) => {
                self.memory.program = program;
                self.divide_memory(turn.now);
            }
            Input::PrefixQuotas(rules) => self.prefix_quotas.rules = Some(rules),
            Input::LossAccepted(doubt) => self.on_loss_accepted(turn, doubt),

            // `begin_turn` has read it.
            Input::WallClock(_) => {}
            Input::Recalled { moments } => {
                if let Some(compactor) = &mut self.auto_compactor {
                    compactor.recall(turn.now, &moments);
                }
            }
            Input::Tick => self.on_tick(turn),
        }
    }

    fn on_persisted(&mut self, turn: &mut Turn<'_>, through: Lsn) {
        self.log_proposals(turn);
        let was_booted = self.consensus.is_booted();
        self.consensus.on_persisted(through);
        if !was_booted && self.consensus.is_booted() {
            self.start_serving(turn);
        }
        self.install(turn);
    }

    /// Runs the timers of all parts, once in each heartbeat interval.
    fn on_tick(&mut self, turn: &mut Turn<'_>) {
        self.trust.tick(self.consensus.hears_leader());
        self.review_trust(turn);
        if turn.is_halted {
            return;
        }
        self.advance_election(turn);
        self.log_proposals(turn);
        // Before Raft's tick, so that writes continue for a heartbeat interval between two transfers.
        self.continue_handover(turn);
        self.consensus.tick();
        self.checkpoint.tick(&self.consensus);
        self.report_holders(turn);
        self.watch.resume_waiting();
        self.requests.expire(turn, &View::new(&self.config, &self.machine, &self.consensus), &self.cluster);
        self.transfer_from_stalled_disk(turn);
        if let Some(leadership) = &mut self.leadership {
            leadership.snapshots.tick(&mut self.consensus);
        }
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        self.cluster.tick(turn, view.consensus, &view.state.members);
        let may_report = self.cluster.is_ping_tick();
        self.cluster.versions.tick(turn, view, &mut self.requests.proposals, may_report);
        self.integrity.tick(turn, view, &self.cluster, &mut self.trust, &mut self.requests);
        if let Some(compactor) = &mut self.auto_compactor {
            compactor.tick(turn, view, &mut self.requests.proposals);
        }
        if let Some(relief) = &mut self.relief {
            relief.tick(turn, view, &mut self.requests.proposals);
        }
        self.halt_if_removed(turn);
    }

    /// Serves clients from now on, because the boot record is durable. The replayed log entries are then durable too,
    /// so responses may depend on them.
    fn start_serving(&mut self, turn: &mut Turn<'_>) {
        self.detect_newer_run(turn);
        if turn.is_halted {
            return;
        }
        self.cluster.ping(turn, &self.consensus, &self.machine.state.members);
        for input in self.requests.pending.take_booted() {
            self.route_input(turn, input);
        }
    }

    fn read(&mut self, turn: &mut Turn<'_>) {
        self.requests.send_leader_requests(turn, &self.machine.state, &mut self.consensus);
        if self.checkpoint.is_loading() {
            return;
        }
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        let deadlines = self.leadership.as_mut().map(|leadership| &mut leadership.deadlines);
        self.requests.execute_reads(turn, view, deadlines);
        self.work.reading = self.requests.reads.jobs.work_done();
    }

    fn deliver(&mut self, turn: &mut Turn<'_>) {
        let mut out = Vec::new();
        let state = &self.machine.state;
        // Without work, the hub reads no keys, and still responds to the operations of streams.
        let has_keys = !self.checkpoint.is_loading() && !self.integrity.is_disputed();
        let work_max = if has_keys { self.config.limits.work_max } else { 0 };
        work::count(&mut self.work.watching, work_max, |work| {
            self.watch.step(turn.now, &state.kv, state.applied_term.0, work, &mut out);
        });
        turn.effects.extend(out.into_iter().map(|(stream, response)| Effect::Deliver { stream, response }));
    }

    fn write_tombstones(&mut self) {
        // A tombstone costs about twice as much as a visited key.
        let work_max = self.config.limits.work_max.div_ceil(2);
        work::count(&mut self.work.maintaining, work_max, |work| self.machine.write_tombstones(work));
    }

    /// Continues a compaction. If there is none, responds to the clients that wait for its end.
    fn compact(&mut self, turn: &mut Turn<'_>) {
        if self.checkpoint.is_loading() {
            return;
        }
        let may_remove = self.may_remove_history();
        let retired_before = self.machine.state.kv.retired_bytes();
        work::count(&mut self.work.maintaining, self.config.limits.work_max, |work| {
            self.machine.compact(turn, work, may_remove);
        });
        self.requests.reads.jobs.on_retired(self.machine.state.kv.retired_bytes() - retired_before);

        if !self.machine.state.kv.is_compacting() {
            self.requests.pending.on_event(turn, Event::Compacted);
            if self.requests.pending.on_event(turn, Event::Defragmented) {
                self.machine.defragment();
            }
        }
    }

    /// Whether there is compacted history, and no part of the node still reads it.
    fn may_remove_history(&self) -> bool {
        let kv = &self.machine.state.kv;
        kv.is_compacting()
            && !self.checkpoint.reads_state()
            && !self.requests.reads.jobs.delays_compaction()
            && !self.leadership.as_ref().is_some_and(|leadership| leadership.snapshots.reads_state())
            && self.watch.pinned_revision(kv).is_none_or(|revision| revision > kv.compact_revision())
            && self.requests.reads.pinned_revision().is_none_or(|revision| revision >= kv.compact_revision())
    }

    fn view(&self) -> View<'_> {
        View::new(&self.config, &self.machine, &self.consensus)
    }

    fn has_work(&self) -> bool {
        // While applying waits for the disk, more turns would not help.
        let may_apply = self.may_apply();
        // A membership change waits until the previous one is applied, and proposals and leases until a transfer of
        // leadership has ended: more turns would not help either.
        let may_change = !self.consensus.has_open_change();
        let leadership = self.leadership.as_ref().filter(|_| !self.consensus.is_transferring());
        self.consensus.has_ready()
            || (may_apply && (self.machine.is_applying() || !self.consensus.output.committed.is_empty()))
            || self.requests.reads.has_work()
            || self.requests.pending.has_work()
            || (self.watch.has_work(&self.machine.state.kv) && !self.integrity.is_disputed())
            || self.machine.has_work()
            || self.may_remove_history()
            || self.checkpoint.has_work()
            || leadership.is_some_and(|leadership| leadership.deadlines.wants_reset())
            || (leadership.is_some() && self.requests.proposals.has_queued(may_change))
    }

    /// Asserts what must hold between two turns, in each part and between them. It walks over open requests and
    /// watchers, so only tests and the simulator call it.
    pub fn assert_invariants(&self) {
        if self.phase == Phase::Halted {
            return;
        }
        let state = &self.machine.state;
        assert!(state.applied <= self.consensus.committed(), "only committed entries are applied");
        assert_eq!(self.leadership.is_some(), self.consensus.is_leader(), "only a leader has its duties");
        self.consensus.assert_invariants();
        self.machine.assert_invariants(&self.config);
        self.cluster.assert_invariants(&self.consensus);
        if let Some(leadership) = &self.leadership {
            leadership.assert_invariants(state);
        }
        self.requests.assert_invariants(&self.consensus);
        self.watch.assert_invariants(&state.kv);
        self.checkpoint.assert_invariants(state);
        self.integrity.assert_invariants(state);
        self.trust.assert_invariants(self.own());
        self.memory.promises.assert_invariants();
        self.prefix_quotas.promises.assert_invariants();
        if let Some(compactor) = &self.auto_compactor {
            compactor.assert_invariants();
        }
    }

    /// Identifies this run of the process in its log. Rises with each restart.
    pub fn epoch(&self) -> u64 {
        self.trust.run()
    }

    /// Identifies this run in the ids of its proposals. It equals [`epoch`](Node::epoch) unless the member has ever
    /// recovered from a copy that lacked a run.
    pub fn proposal_epoch(&self) -> u64 {
        self.requests.epoch()
    }

    /// The state after the last applied entry, for tests, checkers and metrics.
    pub fn state(&self) -> &State {
        &self.machine.state
    }

    /// Removed members that have not been sent the commit of their removal yet. When they have, there is an
    /// `Effect::Disconnect`.
    pub fn leaving_members(&self) -> &[MemberId] {
        &self.cluster.leaving
    }

    /// Whether an entry is partly applied: `state` then contains changes that its applied index does not cover yet.
    pub fn is_applying(&self) -> bool {
        self.machine.is_applying()
    }

    /// Whether `state` lacks its keys and leases, because those of a snapshot are being read from the disk. This
    /// happens only with [`reads_checkpoints`](crate::Options::reads_checkpoints).
    pub fn is_loading(&self) -> bool {
        self.checkpoint.is_loading()
    }

    /// Whether the node is still repeating the work of earlier runs. The duration of its turns is then no measure for
    /// requests.
    pub fn is_replaying(&self) -> bool {
        !self.machine.replay.is_done()
    }

    /// The user of a simple token, for audit records.
    pub fn user_of_token(&self, token: &Secret) -> Option<&str> {
        self.requests.authentication.user_of_token(token)
    }

    /// The name of the user that credentials belong to, for audit records; empty if there is none.
    pub fn user_of<'a>(&'a self, credentials: &'a Credentials) -> &'a str {
        match credentials {
            Credentials::None => "",
            Credentials::Certificate(user) | Credentials::Signed { user, .. } => user,
            Credentials::Token(token) => self.user_of_token(token).unwrap_or_default(),
        }
    }

    /// The id of this member.
    pub fn id(&self) -> MemberId {
        self.config.id()
    }

    /// The id of its cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.config.identity.cluster_id
    }
}

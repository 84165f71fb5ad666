//! The loop that owns the node. It collects inputs, steps the node, and performs the resulting effects.
//!
//! Cost of a turn in addition to that of the core: one wake-up, two queue drains, a reading of each clock (and one to
//! measure slow applies), and no allocation except for the oneshot channel of each caller.

mod calls;

use std::time::Duration;

use ahash::HashMap;
use holdfast_core::base::{Instant, LogIndex, WaiterId};
use holdfast_core::boundary::{CheckpointStep, Effect, Effects, FurtherInput, Input, Note};
use holdfast_core::node::{AutoCompaction, PastSize};
use holdfast_core::verdict::Verdict;
use holdfast_core::watch::WATCHER_WITHOUT_MEMORY;
use holdfast_net::core_handle::{CoreHandle, Inbound, Inbox, ReplyBatch};
use holdfast_net::peer::PeerEvent;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant as Clock;

use self::calls::{ReplyNotes, Waiter};
pub use super::exit_reason::ExitReason;
use super::memory::MemoryKeeper;
use super::recovery::RecoveryQueues;
use crate::disk::log_writer::LogWork;
use crate::event::DiskFailure;
use crate::event::Event;
use crate::host::{Progress, resident};
use crate::journal::JournalWriter;
use crate::logs::{self, event_log};
use crate::member::clients::Clients;
use crate::member::clock::MemberClock;
use crate::member::observed_node::ObservedNode;
use crate::member::passwords::Passwords;
use crate::member::reports;
use crate::member::streams::Streams;
use crate::member::traced_waits::TracedWaits;
use crate::metrics::{Metrics, Share, WorkTimes, entries, requests};
use crate::peers::Peers;
use crate::peers::unreachable_reporter::UnreachableReporter;

/// Limit for the inputs of one turn. Further inputs wait for the next turn.
const BATCH_MAX: usize = 4096;

/// How long a member that others report as removed waits for the log entry that removes it. Its own clients may have
/// requested the removal, and receive their response when that entry is applied.
const LEARN_REMOVAL_NS: u64 = 1_000_000_000;

/// Everything that the loop needs besides the node.
pub struct CoreLoopParts<C> {
    /// Receives the member's state for the services: whether a leader is known, and whether the member is a learner.
    pub core_handle: CoreHandle,
    pub inbox: Inbox,
    pub events: mpsc::UnboundedReceiver<Event>,
    pub peers: Peers,
    /// Logs why other members cannot connect to this one.
    pub unreachable_reporter: UnreachableReporter,
    pub peer_events: mpsc::UnboundedReceiver<PeerEvent>,
    pub log: mpsc::UnboundedSender<LogWork>,
    pub checkpoints: mpsc::UnboundedSender<CheckpointStep>,
    pub passwords: Passwords,
    pub metrics: Metrics,
    /// The zero of this clock is the node's `Instant(0)`.
    pub clock: C,
    /// `--heartbeat-interval`.
    pub tick_ns: u64,
    /// `--warning-apply-duration`.
    pub slow_apply: Duration,
    /// `--auto-compaction-mode`, for the log.
    pub auto_compaction: Option<AutoCompaction>,
    /// Notified once, when the member has published its name and client URLs in the log. Clients are served only
    /// after that.
    pub publish: Option<oneshot::Sender<()>>,
    pub journal: JournalWriter,
    pub progress: Progress,
}

/// The node, its queues, and the callers that are waiting.
pub struct CoreLoop<C> {
    node: ObservedNode,
    parts: CoreLoopParts<C>,
    waiters: HashMap<WaiterId, Waiter>,
    responses: ReplyBatch,
    streams: Streams,
    traced: TracedWaits,
    memory: MemoryKeeper,
    recovery: RecoveryQueues,
    clients: Clients,
    inbound: Vec<Inbound>,
    events: Vec<Event>,
    peer_events: Vec<PeerEvent>,
    inputs: Vec<Input>,
    /// Reported to the node after the turn. The end of an earlier checkpoint may be among its inputs, but not the end
    /// of a later one, whose first step has only been completed after the damage was found.
    damaged_checkpoints: Vec<LogIndex>,
    effects: Effects,
    next_tick: Instant,
    /// The time at which the latest turn began.
    turn_at: Instant,
    /// `--record-client-addresses`.
    records_addresses: bool,
    /// The last reading of the wall clock that the node has received.
    wall_ms: Option<i64>,
    /// When the node returned the effects of that turn.
    stepped_at: Clock,
    was_leader_known: bool,
    was_learner: bool,
    /// Whether this member has applied its removal from the cluster.
    is_removed: bool,
    /// When another member first reported that the cluster has removed this one.
    removal_reported_at: Option<Instant>,
    /// Whether the node was still replaying the log of earlier runs when the latest turn began.
    was_replaying: bool,
    /// The compact revision of the state that this run has started with.
    first_compact_revision: i64,
    times: WorkTimes,
    /// The part of the latest turn's duration that is attributed to each of its requests.
    share_of_request: Share,
}

impl<C: MemberClock> CoreLoop<C> {
    pub(super) fn new(
        node: ObservedNode,
        memory: MemoryKeeper,
        recovery: RecoveryQueues,
        parts: CoreLoopParts<C>,
        records_addresses: bool,
    ) -> CoreLoop<C> {
        let next_tick = Instant(parts.clock.ticking_now().0 + parts.tick_ns);
        let streams = Streams::new(&parts.metrics.store.watch);
        CoreLoop {
            first_compact_revision: node.gauges().compact_revision,
            node,
            parts,
            // The member chooses the ids, so the keys of the hash need not be secret.
            waiters: HashMap::with_hasher(ahash::RandomState::with_seeds(0, 0, 0, 0)),
            responses: ReplyBatch::default(),
            streams,
            traced: TracedWaits::default(),
            memory,
            recovery,
            clients: Clients::default(),
            inbound: Vec::with_capacity(BATCH_MAX),
            events: Vec::new(),
            peer_events: Vec::new(),
            inputs: Vec::with_capacity(BATCH_MAX),
            damaged_checkpoints: Vec::new(),
            // The first turn starts immediately: it writes the boot record of this run.
            effects: Effects { list: Vec::new(), wake_at: Some(Instant(0)) },
            next_tick,
            turn_at: Instant(0),
            records_addresses,
            wall_ms: None,
            stepped_at: Clock::now(),
            was_leader_known: false,
            was_learner: false,
            is_removed: false,
            removal_reported_at: None,
            was_replaying: true,
            times: WorkTimes::default(),
            share_of_request: Share::default(),
        }
    }

    /// Has the verdict of the node once the loop has ended.
    pub(super) fn last_verdict(&self) -> tokio::sync::watch::Receiver<Verdict> {
        self.recovery.last_verdict.subscribe()
    }

    /// Runs until `Event::Stop`. Callers that are still waiting then receive `Status::Stopped`.
    /// Errors: the node halted or the disk failed. Nothing was acknowledged after that.
    pub async fn run(mut self) -> Result<(), ExitReason> {
        let ended = self.take_turns().await;
        if let (Err(reason), Some(timeline)) = (&ended, &mut self.node.timeline) {
            timeline.fail(reason.to_string());
        }
        self.recovery.on_end(&self.node);
        ended
    }

    async fn take_turns(&mut self) -> Result<(), ExitReason> {
        loop {
            self.wait().await;
            if self.collect()? {
                let size = PastSize { epoch: self.node.epoch(), bytes: self.node.gauges().bytes };
                self.node.on_shutdown();
                self.parts.journal.end(size).await;
                return Ok(());
            }
            self.turn()?;
        }
    }

    /// Waits for an event, a message from a member, a client's request, the node's wake-up time or the tick, whichever
    /// comes first.
    async fn wait(&mut self) {
        let mut deadline = self.next_tick;
        if let Some(wake_at) = self.effects.wake_at {
            deadline = deadline.min(self.parts.clock.to_ticking(wake_at));
        }
        if deadline <= self.parts.clock.ticking_now() {
            // In the simulator, this lets other tasks run. In production the loop has its own thread and continues at
            // once.
            tokio::task::yield_now().await;
            return;
        }
        tokio::select! {
            biased;
            taken = self.parts.events.recv_many(&mut self.events, BATCH_MAX) => {
                if taken == 0 {
                    self.events.push(Event::DiskFailed(DiskFailure::WorkerEnded("each disk writer")));
                }
            }
            // `parts` contains a sender of this channel, so it is never closed.
            _ = self.parts.peer_events.recv_many(&mut self.peer_events, BATCH_MAX) => {}
            _ = self.parts.inbox.recv_many(&mut self.inbound, BATCH_MAX) => {}
            () = self.recovery.pass_next(&mut self.node) => {}
            () = tokio::time::sleep_until(self.parts.clock.when(deadline)) => {}
        }
    }

    /// Drains the queues and converts their contents to inputs: first events, then messages from members, then requests
    /// of clients, then at most one tick.
    /// Returns true when the loop must end.
    fn collect(&mut self) -> Result<bool, ExitReason> {
        while let Ok(event) = self.parts.events.try_recv() {
            self.events.push(event);
        }
        for event in self.events.drain(..) {
            match event {
                Event::Persisted(through) => self.inputs.push(Input::Persisted { through }),
                Event::Checkpointed { ok } => self.inputs.push(Input::Checkpointed { ok }),
                Event::CheckpointDamaged(index) => self.damaged_checkpoints.push(index),
                Event::PasswordHashed { job, hash } => self.inputs.push(Input::PasswordHashed { job, hash }),
                Event::PasswordChecked { job, fits, entropy } => {
                    self.inputs.push(Input::PasswordChecked { job, fits, entropy });
                }
                Event::Recalled(moments) => self.inputs.push(Input::Recalled { moments }),
                Event::ComparedWithEtcd(difference) => {
                    self.node.pass(FurtherInput::ComparedWithEtcd(difference))
                }
                Event::DiskFailed(failure) => return Err(failure.into()),
                Event::Stop => return Ok(true),
            }
        }
        self.recovery.pass_all(&mut self.node);
        self.collect_peers()?;
        while self.inbound.len() < BATCH_MAX
            && let Ok(inbound) = self.parts.inbox.try_recv()
        {
            self.inbound.push(inbound);
        }
        let mut inbound = std::mem::take(&mut self.inbound);
        for inbound in inbound.drain(..) {
            self.on_inbound(inbound);
        }
        self.inbound = inbound;
        let now = self.parts.clock.ticking_now();
        self.check_reported_removal(now)?;
        if now >= self.next_tick {
            self.inputs.push(Input::Tick);
            if let Some(round_trip) = self.parts.peers.take_round_trip() {
                self.node.pass(round_trip);
            }
            self.parts.peers.update_members(&self.node);
            self.recovery.on_tick(&self.node, now);
            self.next_tick.0 += self.parts.tick_ns;
            if now.0 > self.next_tick.0 + self.parts.tick_ns && self.parts.metrics.raft.is_leader.get() == 1 {
                // The followers receive this heartbeat more than two intervals after the previous one.
                self.parts.metrics.raft.heartbeats_late.inc();
            }
            if self.next_tick <= now {
                // After a pause of the process, the missed ticks are skipped.
                self.next_tick = Instant(now.0 + self.parts.tick_ns);
            }
        }
        Ok(false)
    }

    /// Ends the loop if another member has reported the removal of this one, unless the node is still notifying the
    /// rest.
    fn check_reported_removal(&self, now: Instant) -> Result<(), ExitReason> {
        if self.removal_reported_at.is_none_or(|at| now.since_ns(at) < LEARN_REMOVAL_NS) {
            return Ok(());
        }
        if !self.is_removed {
            event_log::write(&Note::Removed, self.parts.core_handle.identity());
            return Err(ExitReason::Removed);
        }
        // A member that was started after its removal only stays in case that no other member knows of it.
        let has_served = self.parts.publish.is_none();
        if has_served { Ok(()) } else { Err(ExitReason::Removed) }
    }

    fn collect_peers(&mut self) -> Result<(), ExitReason> {
        while self.peer_events.len() < BATCH_MAX
            && let Ok(event) = self.parts.peer_events.try_recv()
        {
            self.peer_events.push(event);
        }
        for event in self.peer_events.drain(..) {
            match event {
                // The rest of the event is dropped here, which allows connections to receive further messages.
                PeerEvent::Message { from, message, .. } => self.inputs.push(Input::Peer { from, message }),
                PeerEvent::Unreachable { member } => {
                    self.inputs.push(Input::Unreachable { member });
                    if let Some(evidence) = self.parts.peers.evidence_of_end(member) {
                        self.node.pass(evidence);
                    }
                }
                PeerEvent::Hello { from, peer_urls, outboxes } => {
                    event_log::connection_established(from, self.parts.core_handle.identity());
                    self.parts.peers.on_hello(from, peer_urls);
                    self.parts.peers.attach(from, outboxes);
                }
                PeerEvent::UnreachableFrom { from, failure } => {
                    self.parts.unreachable_reporter.report(from, &failure);
                    self.parts.peers.on_unreachable_from(from);
                }
                PeerEvent::Note(note) => {
                    event_log::write_peer(&note, self.parts.core_handle.identity());
                    self.node.timeline.iter_mut().for_each(|timeline| timeline.on_peer_note(&note));
                }
                PeerEvent::Removed => {
                    self.removal_reported_at.get_or_insert(self.parts.clock.ticking_now());
                }
                PeerEvent::Unsupported { why } => return Err(ExitReason::Halted(why)),
            }
        }
        Ok(())
    }

    /// Steps the node once, and performs the effects.
    fn turn(&mut self) -> Result<(), ExitReason> {
        let started_at = Clock::now();
        self.turn_at = self.parts.clock.now();
        let wall_ms = self.parts.core_handle.identity().wall.unix_ms();
        if self.wall_ms.replace(wall_ms) != Some(wall_ms) {
            self.node.pass(FurtherInput::WallClock(wall_ms));
        }

        self.was_replaying = self.node.is_replaying();
        let address_of = |waiter| self.waiters.get(&waiter).and_then(|waiter| waiter.pending.address());
        self.node.step(self.turn_at, &mut self.inputs, &mut self.effects, address_of);
        self.damaged_checkpoints
            .drain(..)
            .for_each(|index| self.node.pass(FurtherInput::DamagedCheckpoint(index)));
        self.stepped_at = Clock::now();
        let took = self.stepped_at - started_at;
        if took > self.parts.slow_apply && !self.was_replaying {
            self.parts.metrics.raft.slow_apply.inc();
            event_log::slow_apply(took, self.parts.slow_apply);
        }
        let completed =
            self.effects.list.iter().filter(|effect| matches!(effect, Effect::Reply { .. })).count();
        let continues = self.effects.wake_at.is_some_and(|wake_at| wake_at <= self.turn_at);
        let outputs = self.node.outputs();
        if !self.traced.is_empty() {
            self.traced.after_turn(&self.node, outputs, std::time::Instant::now() - took);
        }
        let identity = self.parts.core_handle.identity();
        let completed = completed + reports::foreign_entry_count(outputs, identity);
        self.share_of_request = self.times.share(took, completed, continues);
        reports::on_entries(outputs, identity, &self.parts.metrics, self.share_of_request);
        // The metrics are updated before the replies are sent, so that a client with its reply can already see the
        // effect in the metrics.
        self.publish(took);
        let mut effects = std::mem::take(&mut self.effects.list);
        let mut notes = ReplyNotes::default();
        for output in self.node.outputs() {
            self.recovery.on_output(output);
            notes.add(output);
        }
        let result = effects.drain(..).try_for_each(|effect| self.perform(effect, &notes));
        self.effects.list = effects;
        self.responses.flush();
        self.memory.after_turn(self.turn_at, &mut self.node);
        if self.node.is_loading() {
            self.parts.progress.advance();
        }
        if self.parts.publish.is_none() && !self.was_replaying && !self.node.state().kv.is_deleting() {
            resident::end_start();
        }
        result
    }

    fn perform(&mut self, effect: Effect, notes: &ReplyNotes) -> Result<(), ExitReason> {
        match effect {
            Effect::Append { frames, through } => self.log(LogWork::Append { frames, through })?,
            Effect::Reclaim { through } => self.log(LogWork::Reclaim { through })?,
            Effect::Reply { waiter, result } => self.reply(waiter, result, notes),
            Effect::Deliver { stream, response } => {
                if response.cancel_reason == WATCHER_WITHOUT_MEMORY {
                    self.parts.metrics.memory.refused.inc();
                }
                logs::requests::watch_response(&response, || self.streams.origin(stream));
                self.streams.deliver(stream, response, self.stepped_at);
            }
            Effect::Checkpoint(step) => {
                self.parts.progress.advance();
                let sent = self.parts.checkpoints.send(step);
                sent.map_err(|_| DiskFailure::WorkerEnded("the checkpoint writer"))?;
            }
            Effect::HashPassword { job, password } => self.parts.passwords.hash(job, password),
            Effect::CheckPassword { job, password, hash } => {
                self.parts.passwords.check(job, password, hash);
            }
            Effect::Send { to, message } => {
                reports::on_sent(&self.node, &self.parts.metrics, &message);
                if !self.parts.peers.send(to, message) {
                    self.inputs.push(Input::Unreachable { member: to });
                }
            }
            Effect::Connect { member, peer_urls } => {
                self.parts.peers.connect(member, peer_urls);
                self.parts.peers.update_members(&self.node);
            }
            Effect::Disconnect { member } => {
                self.parts.peers.update_members(&self.node);
                self.parts.peers.disconnect(member);
            }
            Effect::Note(note) => self.on_note(&note),
            Effect::Halt { .. } if self.is_removed => return Err(ExitReason::Removed),
            Effect::Halt { why } => return Err(ExitReason::of_halt(why, self.node.verdict())),
        }
        Ok(())
    }

    fn on_note(&mut self, note: &Note) {
        // The versions that the node reports at the end of a replay are not new, and only needed for the metrics.
        let is_version = matches!(note, Note::StateVersion { .. } | Note::ClusterVersion { .. });
        if !(self.was_replaying && is_version) {
            event_log::write(note, self.parts.core_handle.identity());
        }
        requests::count_note(&self.parts.metrics, note, self.parts.core_handle.identity().wall);
        if matches!(note, Note::Alarm { .. } | Note::SnapshotInstalled { .. }) {
            entries::set_alarms(&self.parts.metrics, self.node.state());
        }
        match note {
            Note::Published { .. } => {
                event_log::initial_cluster_version(self.node.state().versions.cluster);
                self.parts.journal.begin();
                self.parts.peers.update_members(&self.node);
                if let Some(publish) = self.parts.publish.take() {
                    // The receiver is gone if the process is shutting down.
                    publish.send(()).ok();
                }
            }
            Note::SnapshotInstalled { .. } => self.parts.peers.update_members(&self.node),
            Note::AutoCompaction { revision, .. } => {
                event_log::auto_compaction(*revision, self.parts.auto_compaction)
            }
            Note::Removed => self.is_removed = true,
            _ => {}
        }
    }

    fn log(&mut self, work: LogWork) -> Result<(), ExitReason> {
        self.parts.log.send(work).map_err(|_| self.log_writer_failure().into())
    }

    /// Returns why the log writer has ended. It has reported the reason before, but the event may still be in the
    /// queue.
    fn log_writer_failure(&mut self) -> DiskFailure {
        while let Ok(event) = self.parts.events.try_recv() {
            if let Event::DiskFailed(failure) = event {
                return failure;
            }
        }
        DiskFailure::WorkerEnded("the log writer")
    }

    /// Updates streams and metrics after a turn. `took`: its duration.
    fn publish(&mut self, took: Duration) {
        let gauges = self.node.gauges();
        if self.was_replaying {
            self.times.skip_replay(&gauges);
            let has_compacted =
                gauges.compacted_records > 0 || gauges.compact_revision > self.first_compact_revision;
            if has_compacted && !self.node.is_replaying() {
                event_log::compaction_replayed(gauges.compact_revision);
            }
        } else {
            self.times.record_compaction(&self.parts.metrics.work.compaction, &gauges, took)
        }
        let wall = self.parts.core_handle.identity().wall;
        if self.node.state().kv.stamps.clock.beginning().is_some() {
            self.parts.journal.allow_moments();
        }
        self.parts.journal.record_state(self.turn_at, wall, self.node.epoch(), &gauges);
        // While the disk is stalled, watches make no progress. Clients that require a leader then switch to another
        // member.
        let can_serve_watches = gauges.has_leader && !gauges.is_stalled;
        if can_serve_watches != self.was_leader_known {
            self.was_leader_known = can_serve_watches;
            if gauges.has_leader {
                self.parts.core_handle.set_leader_known(can_serve_watches);
            } else {
                self.parts.core_handle.expect_next_leader();
            }
        }
        if gauges.is_learner != self.was_learner {
            self.was_learner = gauges.is_learner;
            self.parts.core_handle.set_learner(gauges.is_learner);
        }
        let raft = &self.parts.metrics.raft;
        raft.has_leader.set(i64::from(gauges.has_leader));
        raft.is_leader.set(i64::from(gauges.is_leader));
        raft.is_learner.set(i64::from(gauges.is_learner));
        raft.committed.set(clamp(gauges.committed));
        if raft.applied.get() != clamp(gauges.applied) {
            raft.applied.set(clamp(gauges.applied));
            self.parts.progress.advance();
        }
        raft.pending.set(clamp(gauges.proposals));
        self.parts.metrics.disk.stalled.set(i64::from(gauges.is_stalled));
        let store = &self.parts.metrics.store;
        store.total_bytes.set(gauges.bytes as f64);
        store.in_use_bytes.set(gauges.bytes_in_use as f64);
        store.keys.set(clamp(gauges.keys));
        store.current_revision.set(gauges.revision);
        store.compact_revision.set(gauges.compact_revision);
        store.auth_revision.set(clamp(gauges.auth_revision));
        let (_, watchers, slow) = self.node.watch_counts();
        store.watch.streams.set(clamp(self.streams.count()));
        store.watch.watchers.set(clamp(watchers));
        store.watch.slow_watchers.set(clamp(slow));
        self.parts.metrics.memory.set(&self.node, self.parts.core_handle.request_memory());
        self.parts.metrics.work.turn_units.observe(self.node.turn_work().total() as f64);
    }
}

fn clamp(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

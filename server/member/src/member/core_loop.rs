//! The loop that owns the node. Its turn collects the inputs, steps the node, shows the result to the observers, and
//! performs the effects.
//!
//! Cost of a turn in addition to that of the core: one wake-up, a drain of each lane, a reading of each clock (and one
//! to measure slow applies), and no allocation except for the oneshot channel of each caller.

mod calls;

use std::ops::ControlFlow;

use holdfast_core::base::Instant;
use holdfast_core::boundary::{CheckpointStep, Effect, Effects, Input, Note, PastSize};
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::peer::{Introductions, PeerEvent};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant as Clock;

pub(super) use self::calls::Calls;
pub use super::exit_reason::ExitReason;
use super::inbox::Inbox;
use super::observers::{FinishedTurn, Observers};
use super::recovery::{meet, publish_introductions};
use crate::disk::Disk;
use crate::disk::log_writer::LogWork;
use crate::event::{DiskFailure, WorkerEvent};
use crate::logs::event_log;
use crate::member::clock::MemberClock;
use crate::member::observed_node::ObservedNode;
use crate::member::passwords::Passwords;
use crate::peers::Peers;
use crate::peers::unreachable_reporter::UnreachableReporter;

/// How long a member that others report as removed waits for the log entry that removes it. Its own clients may have
/// requested the removal, and receive their response when that entry is applied.
const LEARN_REMOVAL_NS: u64 = 1_000_000_000;

/// The node, the way in, and the ways out.
pub(super) struct CoreLoop<D, C> {
    pub node: ObservedNode,
    pub observers: Observers,
    pub calls: Calls,
    pub links: Links,
    pub workers: Workers<D>,
    pub core_handle: CoreHandle,
    /// The zero of this clock is the node's `Instant(0)`.
    pub clock: C,
    /// `--heartbeat-interval`.
    pub tick_ns: u64,
    /// Notified once, when the member has published its name and client URLs in the log. Clients are served only
    /// after that.
    pub publish: Option<oneshot::Sender<()>>,
    pub turns: Turns,
}

/// The connections to other members.
pub(super) struct Links {
    pub peers: Peers,
    pub introductions: Introductions,
    /// Logs why other members cannot connect to this one.
    pub unreachable_reporter: UnreachableReporter,
}

/// What performs the slow effects. Their completions arrive in the inbox.
pub(super) struct Workers<D> {
    pub log: mpsc::UnboundedSender<LogWork>,
    pub checkpoints: mpsc::UnboundedSender<CheckpointStep>,
    pub ledger: mpsc::UnboundedSender<bytes::Bytes>,
    pub passwords: Passwords,
    pub disk: D,
}

/// What one turn leaves for the next.
#[derive(Default)]
pub(super) struct Turns {
    inputs: Vec<Input>,
    effects: Effects,
    next_tick: Instant,
    /// The time at which the latest turn began.
    began_at: Instant,
    /// The last reading of the wall clock that the node has received.
    wall_ms: Option<i64>,
    /// Whether this member has applied its removal from the cluster.
    is_removed: bool,
    /// When another member first reported that the cluster has removed this one.
    removal_reported_at: Option<Instant>,
}

impl<D: Disk, C: MemberClock> CoreLoop<D, C> {
    /// Runs until `WorkerEvent::Stop`. Callers that are still waiting then receive `Status::Stopped`.
    /// Errors: the node halted or the disk failed. Nothing was acknowledged after that.
    pub async fn run(mut self, mut inbox: Inbox) -> Result<(), ExitReason> {
        let ended = self.take_turns(&mut inbox).await;
        if let (Err(reason), Some(timeline)) = (&ended, &mut self.node.timeline) {
            timeline.fail(reason.to_string());
        }
        self.observers.last_verdict.send_replace(self.node.verdict().clone());
        ended
    }

    async fn take_turns(&mut self, inbox: &mut Inbox) -> Result<(), ExitReason> {
        self.turns.next_tick = self.clock.ticking_now().plus_ns(self.tick_ns);
        // The first turn starts immediately: it writes the boot record of this run.
        self.turns.effects.wake_at = Some(Instant(0));
        loop {
            self.wait(inbox).await;
            if self.collect(inbox)?.is_break() {
                self.node.on_shutdown();
                let size = PastSize { epoch: self.node.epoch(), bytes: self.node.gauges().bytes };
                self.observers.on_shutdown(size).await;
                return Ok(());
            }
            self.turn(inbox)?;
        }
    }

    /// Waits for the inbox, the node's wake-up time or the tick, whichever comes first.
    async fn wait(&mut self, inbox: &mut Inbox) {
        let mut deadline = self.turns.next_tick;
        if let Some(wake_at) = self.turns.effects.wake_at {
            deadline = deadline.min(self.clock.to_ticking(wake_at));
        }

        if deadline <= self.clock.ticking_now() {
            // In the simulator, this lets other tasks run. In production the loop has its own thread and continues at
            // once.
            tokio::task::yield_now().await;
        } else {
            inbox.wait(self.clock.when(deadline)).await;
        }
    }

    /// Converts what has arrived to inputs, and adds the clocks. Breaks when the loop must end.
    fn collect(&mut self, inbox: &mut Inbox) -> Result<ControlFlow<()>, ExitReason> {
        for event in inbox.workers.take() {
            match event {
                WorkerEvent::Input(input) => self.turns.inputs.push(input),
                WorkerEvent::DiskFailed(failure) => return Err(failure.into()),
                WorkerEvent::Stop => return Ok(ControlFlow::Break(())),
            }
        }
        for meeting in inbox.meetings.take() {
            self.turns.inputs.extend(meet(&self.node, meeting));
        }
        for event in inbox.peers.take() {
            self.on_peer_event(event)?;
        }
        for inbound in inbox.clients.take() {
            self.on_inbound(inbound);
        }

        // A change must not get a time before its request, so the clock is read after the inbox.
        let wall_ms = self.core_handle.identity().wall.unix_ms();
        if self.turns.wall_ms.replace(wall_ms) != Some(wall_ms) {
            self.turns.inputs.push(Input::WallClock(wall_ms));
        }

        let now = self.clock.ticking_now();
        self.check_reported_removal(now)?;
        if now >= self.turns.next_tick {
            self.tick(now);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn on_peer_event(&mut self, event: PeerEvent) -> Result<(), ExitReason> {
        let Links { peers, unreachable_reporter, .. } = &mut self.links;
        match event {
            // The rest of the event is dropped here, which allows connections to receive further messages.
            PeerEvent::Message { from, message, .. } => self.turns.inputs.push(Input::Peer { from, message }),
            PeerEvent::Unreachable { member } => {
                self.turns.inputs.push(Input::Unreachable { member });
                self.turns.inputs.extend(peers.evidence_of_end(member));
            }
            PeerEvent::Hello { from, peer_urls, outboxes } => {
                event_log::connection_established(from, self.core_handle.identity());
                peers.on_hello(from, peer_urls);
                peers.attach(from, outboxes);
            }
            PeerEvent::UnreachableFrom { from, failure } => {
                unreachable_reporter.report(from, &failure);
                peers.on_unreachable_from(from);
            }
            PeerEvent::Note(note) => {
                event_log::write_peer(&note, self.core_handle.identity());
                if let Some(timeline) = &mut self.node.timeline {
                    timeline.on_peer_note(&note);
                }
            }
            PeerEvent::Removed => {
                self.turns.removal_reported_at.get_or_insert(self.clock.ticking_now());
            }
            PeerEvent::Unsupported { why } => return Err(ExitReason::Unsupported(why)),
        }
        Ok(())
    }

    /// Ends the loop if another member has reported the removal of this one, unless the node is still notifying the
    /// rest.
    fn check_reported_removal(&self, now: Instant) -> Result<(), ExitReason> {
        if self.turns.removal_reported_at.is_none_or(|at| now.since_ns(at) < LEARN_REMOVAL_NS) {
            return Ok(());
        }
        if !self.turns.is_removed {
            event_log::write(&Note::Removed, self.core_handle.identity());
            return Err(ExitReason::Removed);
        }
        // A member that was started after its removal only stays in case that no other member knows of it.
        let has_served = self.publish.is_none();
        if has_served { Ok(()) } else { Err(ExitReason::Removed) }
    }

    fn tick(&mut self, now: Instant) {
        self.turns.inputs.extend(self.links.peers.take_round_trip());
        self.turns.inputs.push(Input::Tick);
        self.links.peers.update_members(&self.node);
        publish_introductions(&self.node, &self.links.introductions);

        let next_tick = self.turns.next_tick.plus_ns(self.tick_ns);
        let raft = &self.observers.metrics.raft;
        if now > next_tick.plus_ns(self.tick_ns) && raft.is_leader.get() == 1 {
            // The followers receive this heartbeat more than two intervals after the previous one.
            raft.heartbeats_late.inc();
        }
        // After a pause of the process, the missed ticks are skipped.
        self.turns.next_tick = if next_tick <= now { now.plus_ns(self.tick_ns) } else { next_tick };
    }

    fn turn(&mut self, inbox: &mut Inbox) -> Result<(), ExitReason> {
        let Turns { inputs, effects, began_at, .. } = &mut self.turns;
        let has_tick = matches!(inputs.last(), Some(Input::Tick));
        let started_at = Clock::now();
        *began_at = self.clock.now();
        self.node.step(*began_at, inputs, effects, |waiter| self.calls.address_of(waiter));
        let stepped_at = Clock::now();

        self.observers.on_turn(&FinishedTurn {
            node: &self.node,
            streams: &self.calls.streams,
            effects: &effects.list,
            began_at: *began_at,
            took: stepped_at - started_at,
            has_tick,
            continues: effects.wake_at.is_some_and(|wake_at| wake_at <= *began_at),
        });

        let mut list = std::mem::take(&mut effects.list);
        let result = list.drain(..).try_for_each(|effect| self.perform(effect, stepped_at, inbox));
        self.turns.effects.list = list;
        self.calls.responses.flush();
        self.calls.memory.after_turn(self.turns.began_at, &self.node, &mut self.turns.inputs);
        result
    }

    fn perform(&mut self, effect: Effect, stepped_at: Clock, inbox: &mut Inbox) -> Result<(), ExitReason> {
        let Workers { log, checkpoints, ledger, passwords, disk } = &mut self.workers;
        let peers = &mut self.links.peers;
        match effect {
            Effect::Reply { waiter, result, is_held, full_group } => {
                self.reply(waiter, result, is_held, full_group)
            }
            Effect::Deliver { stream, response } => self.calls.streams.deliver(stream, response, stepped_at),
            Effect::Evict(eviction) => self.calls.memory.evict(&self.node, eviction),

            Effect::Send { to, message } => {
                if !peers.send(to, message) {
                    self.turns.inputs.push(Input::Unreachable { member: to });
                }
            }
            Effect::Connect { member, peer_urls } => {
                peers.connect(member, peer_urls);
                peers.update_members(&self.node);
            }
            Effect::Disconnect { member } => {
                peers.update_members(&self.node);
                peers.disconnect(member);
            }

            Effect::Append { frames, through } => {
                log.send(LogWork::Append { frames, through }).map_err(|_| inbox.log_writer_failure())?;
            }
            Effect::Reclaim { through } => {
                log.send(LogWork::Reclaim { through }).map_err(|_| inbox.log_writer_failure())?;
            }
            Effect::Checkpoint(step) => {
                checkpoints.send(step).map_err(|_| DiskFailure::WorkerEnded("the checkpoint writer"))?;
            }
            Effect::StoreLedger(contents) => {
                ledger.send(contents).map_err(|_| DiskFailure::WorkerEnded("the ledger writer"))?;
            }
            // This blocks the loop, but the file has just been written, and nothing is served without it.
            Effect::ReadCheckpoint { index, offset, len } => {
                let path = checkpoint_file(index);
                let bytes = disk
                    .read(&path, offset, len)
                    .map_err(|error| DiskFailure::ReadSnapshot { path, error })?;
                self.turns.inputs.push(Input::CheckpointRead(bytes));
                self.turns.effects.wake_at = Some(self.turns.began_at);
            }

            Effect::HashPassword { job, password } => passwords.hash(job, password),
            Effect::CheckPassword { job, password, hash } => passwords.check(job, password, hash),

            Effect::Note(Note::Published { .. }) => {
                peers.update_members(&self.node);
                if let Some(publish) = self.publish.take() {
                    // The receiver is gone if the process is shutting down.
                    publish.send(()).ok();
                }
            }
            Effect::Note(Note::SnapshotInstalled { .. }) => peers.update_members(&self.node),
            Effect::Note(Note::Removed) => self.turns.is_removed = true,
            Effect::Note(_) => {}
            Effect::Halt(_) if self.turns.is_removed => return Err(ExitReason::Removed),
            Effect::Halt(halt) => return Err(ExitReason::of_halt(halt)),
        }
        Ok(())
    }
}

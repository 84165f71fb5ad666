//! Everything that only watches the node: the log, the metrics, the traces, the journal, and what services know of it.

use std::time::Duration;

use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::boundary::{Effect, Note, PastSize};
use holdfast_core::internal::watch::WATCHER_WITHOUT_MEMORY;
use holdfast_core::verdict::Verdict;
use holdfast_core::{AutoCompaction, Gauges, Node, Response, Status};
use holdfast_net::core_handle::{Call, CoreHandle};
use tokio::sync::watch;

use super::clients::ClientActivity;
use super::quotas::Quotas;
use super::reports::{self, RequestReport};
use super::streams::Streams;
use super::traced_waits::TracedWaits;
use super::verdict_log::VerdictLog;
use crate::config::ServerConfig;
use crate::host::{Progress, resident};
use crate::journal::{JournalWriter, PendingRequest};
use crate::logs::{self, event_log};
use crate::metrics::{Metrics, Share, WorkTimes, entries, requests};

pub(super) struct Observers {
    core_handle: CoreHandle,
    pub metrics: Metrics,
    journal: JournalWriter,
    progress: Progress,
    quotas: Option<Quotas>,
    pub clients: ClientActivity,
    traced: TracedWaits,
    verdicts: VerdictLog,
    /// Receives the last verdict when the core loop ends.
    pub last_verdict: watch::Sender<Verdict>,

    /// `--warning-apply-duration`.
    slow_apply: Duration,
    /// `--auto-compaction-mode`, for the log.
    auto_compaction: Option<AutoCompaction>,
    /// The compact revision of the state that this run has started with.
    first_compact_revision: i64,

    is_published: bool,
    was_leader_known: bool,
    was_learner: bool,
    /// Whether the node was still replaying the log of earlier runs when the latest turn began.
    was_replaying: bool,
    times: WorkTimes,
    /// The part of the latest turn's duration that is attributed to each of its requests.
    share_of_request: Share,
}

/// A turn whose effects have not been performed yet.
pub(super) struct FinishedTurn<'a> {
    pub node: &'a Node,
    pub streams: &'a Streams,
    pub effects: &'a [Effect],
    pub began_at: Instant,
    pub took: Duration,
    pub has_tick: bool,
    /// Whether the node has work left.
    pub continues: bool,
}

/// What the observers keep of a request until it ends.
pub(super) struct ObservedCall {
    pub pending: PendingRequest,
    report: RequestReport,
}

impl Observers {
    pub fn new(
        config: &ServerConfig,
        node: &Node,
        core_handle: CoreHandle,
        metrics: Metrics,
        journal: JournalWriter,
        progress: Progress,
        quotas: Option<Quotas>,
    ) -> Observers {
        Observers {
            core_handle,
            metrics,
            journal,
            progress,
            quotas,
            clients: ClientActivity::default(),
            traced: TracedWaits::default(),
            verdicts: VerdictLog::default(),
            last_verdict: watch::Sender::default(),
            slow_apply: config.monitoring.warning_apply_duration,
            auto_compaction: config.store.auto_compaction,
            first_compact_revision: node.gauges().compact_revision,
            is_published: false,
            was_leader_known: false,
            was_learner: false,
            was_replaying: node.is_replaying(),
            times: WorkTimes::default(),
            share_of_request: Share::default(),
        }
    }

    /// A request is passed to the node.
    pub fn on_call(&mut self, now: Instant, node: &Node, call: &mut Call) -> ObservedCall {
        let Call { waiter, credentials, request, reply, origin } = call;
        if let Some(span) = reply.span.take() {
            self.traced.begin(*waiter, span);
        }

        let mut pending = PendingRequest::new(request, now, *origin, credentials.clone());
        if pending.is_operator_action() {
            pending.identify(node);
        }
        ObservedCall {
            pending,
            report: RequestReport::begin(node, &self.metrics, *origin, (credentials, request)),
        }
    }

    /// A request has its `result`. `None`: its client has given up, but it may still take effect.
    pub fn on_call_ended(
        &mut self,
        now: Instant,
        node: &Node,
        waiter: WaiterId,
        call: ObservedCall,
        result: Option<&Result<Response, Status>>,
    ) {
        let ObservedCall { mut pending, report } = call;
        let error = match result {
            Some(result) => {
                report.on_reply(node, &self.metrics, result, self.share_of_request);
                result.as_ref().err().copied()
            }
            None => {
                report.on_abandoned(node, &self.metrics);
                Some(Status::ContextCanceled)
            }
        };
        self.traced.end(waiter, error);

        if self.journal.must_record(now, &pending) {
            pending.identify(node);
            self.journal.record(now, self.core_handle.identity().wall, pending, error);
        }
    }

    /// Precedes the effects of the turn, so that a client with its reply already finds its request in the metrics.
    pub fn on_turn(&mut self, turn: &FinishedTurn<'_>) {
        let FinishedTurn { node, effects, took, .. } = *turn;
        if took > self.slow_apply && !self.was_replaying {
            self.metrics.raft.slow_apply.inc();
            event_log::slow_apply(took, self.slow_apply);
        }
        if !self.traced.is_empty() {
            self.traced.after_turn(node, effects, std::time::Instant::now() - took);
        }

        // The entries of this member have replies.
        let ends_request = |effect: &&Effect| match effect {
            Effect::Reply { .. } => true,
            Effect::Note(Note::EntryApplied(entry)) => entry.header.id.member != node.id(),
            _ => false,
        };
        self.share_of_request =
            self.times.share(took, effects.iter().filter(ends_request).count(), turn.continues);

        let gauges = node.gauges();
        self.follow_compaction(node, &gauges, took);
        if node.state().kv.stamps.clock.beginning().is_some() {
            self.journal.allow_moments();
        }
        self.journal.record_state(turn.began_at, self.core_handle.identity().wall, node.epoch(), &gauges);
        self.tell_services(&gauges);
        self.set_gauges(node, &gauges, turn.streams.count());

        for effect in effects {
            self.on_effect(turn, effect);
        }
        if turn.has_tick {
            self.on_tick(node, turn.began_at);
        }

        if node.is_loading() {
            self.progress.advance();
        }
        if self.is_published && !self.was_replaying && !node.state().kv.is_deleting() {
            resident::end_start();
        }
        self.was_replaying = node.is_replaying();
    }

    /// The run ends without a failure.
    pub async fn on_shutdown(&mut self, size: PastSize) {
        self.journal.end(size).await;
    }

    fn on_effect(&mut self, turn: &FinishedTurn<'_>, effect: &Effect) {
        match effect {
            Effect::Reply { full_group: Some(_), .. } => self.metrics.memory.quotas.refused.inc(),
            Effect::Deliver { stream, response } => {
                if response.cancel_reason == WATCHER_WITHOUT_MEMORY {
                    self.metrics.memory.refused.inc();
                }
                logs::requests::watch_response(response, || turn.streams.origin(*stream));
            }
            Effect::Send { message, .. } => reports::on_sent(turn.node, &self.metrics, message),
            Effect::Checkpoint(_) => self.progress.advance(),
            Effect::Note(note) => self.on_note(turn.node, note),
            _ => {}
        }
    }

    fn on_note(&mut self, node: &Node, note: &Note) {
        let identity = self.core_handle.identity();
        // The versions that the node reports at the end of a replay are not new, and only needed for the metrics.
        if !matches!(
            note,
            Note::StateVersion { is_replayed: true, .. } | Note::ClusterVersion { is_replayed: true, .. }
        ) {
            event_log::write(note, identity);
        }
        requests::count_note(&self.metrics, note, identity.wall);

        match note {
            Note::EntryApplied(entry) => entries::count(&self.metrics, entry, self.share_of_request),
            Note::Alarm { .. } | Note::SnapshotInstalled { .. } => {
                entries::set_alarms(&self.metrics, node.state())
            }
            Note::AutoCompaction { revision, .. } => {
                event_log::auto_compaction(*revision, self.auto_compaction)
            }
            Note::Published { .. } => {
                event_log::initial_cluster_version(node.state().versions.cluster);
                self.journal.begin();
                self.is_published = true;
            }
            _ => {}
        }
    }

    fn on_tick(&mut self, node: &Node, now: Instant) {
        self.metrics.disk.in_doubt.set(i64::from(node.is_in_doubt()));
        self.metrics.disk.others_in_doubt.set(node.members_in_doubt().collect());
        self.metrics.disk.disagreement.is_disputed.set(i64::from(node.is_disputed()));
        self.verdicts.follow(node.verdict(), now);

        let other_side = node.other_side();
        self.metrics.disk.disagreement.other_side.set(other_side.len() as i64);
        self.verdicts.follow_split(&other_side);
        if let Some(quotas) = &mut self.quotas {
            quotas.update(now, node, &self.metrics);
        }
    }

    fn follow_compaction(&mut self, node: &Node, gauges: &Gauges, took: Duration) {
        if !self.was_replaying {
            return self.times.record_compaction(&self.metrics.work.compaction, gauges, took);
        }

        self.times.skip_replay(gauges);
        let has_compacted =
            gauges.compacted_records > 0 || gauges.compact_revision > self.first_compact_revision;
        if has_compacted && !node.is_replaying() {
            event_log::compaction_replayed(gauges.compact_revision);
        }
    }

    fn tell_services(&mut self, gauges: &Gauges) {
        // While the disk is stalled, watches make no progress. Clients that require a leader then switch to another
        // member.
        let can_serve_watches = gauges.has_leader && !gauges.is_stalled;
        if can_serve_watches != self.was_leader_known {
            self.was_leader_known = can_serve_watches;
            if gauges.has_leader {
                self.core_handle.set_leader_known(can_serve_watches);
            } else {
                self.core_handle.expect_next_leader();
            }
        }
        if gauges.is_learner != self.was_learner {
            self.was_learner = gauges.is_learner;
            self.core_handle.set_learner(gauges.is_learner);
        }
    }

    fn set_gauges(&self, node: &Node, gauges: &Gauges, stream_count: u64) {
        let raft = &self.metrics.raft;
        raft.has_leader.set(i64::from(gauges.has_leader));
        raft.is_leader.set(i64::from(gauges.is_leader));
        raft.is_learner.set(i64::from(gauges.is_learner));
        raft.committed.set(clamp(gauges.committed));
        if raft.applied.get() != clamp(gauges.applied) {
            raft.applied.set(clamp(gauges.applied));
            self.progress.advance();
        }
        raft.pending.set(clamp(gauges.proposals));
        self.metrics.disk.stalled.set(i64::from(gauges.is_stalled));
        let store = &self.metrics.store;
        store.total_bytes.set(gauges.bytes as f64);
        store.in_use_bytes.set(gauges.bytes_in_use as f64);
        store.keys.set(clamp(gauges.keys));
        store.current_revision.set(gauges.revision);
        store.compact_revision.set(gauges.compact_revision);
        store.auth_revision.set(clamp(gauges.auth_revision));
        let (_, watchers, slow) = node.watch_counts();
        store.watch.streams.set(clamp(stream_count));
        store.watch.watchers.set(clamp(watchers));
        store.watch.slow_watchers.set(clamp(slow));
        self.metrics.memory.set(node, self.core_handle.connection_memory());
        self.metrics.work.turn_units.observe(node.turn_work().total() as f64);
    }
}

fn clamp(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

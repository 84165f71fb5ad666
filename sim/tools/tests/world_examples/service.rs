//! Load, quotas, compactions, streams and stalled disks.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::base::{StreamId, WatchId};
use holdfast_core::boundary::{EventKind, StreamOp, WatchEvent, WatchResponse};
use holdfast_core::internal::command::RequestId;
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::{PutRequest, Request, Response};
use holdfast_core::{AutoCompaction, Status};
use holdfast_sim::checks::cluster::past::check_past;
use holdfast_sim::checks::history::AppliedLog;
use holdfast_sim::plan::SECOND;
use holdfast_sim::world::World;

use super::{WorldExample, follower, leader, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [load(), commands(), limits(), compactions(), past_revisions(), streams(), stalls()].concat()
}

fn load() -> Vec<WorldExample> {
    vec![
        valid("a member sends a message, and writes to its log", |w| {
            w.checks.count_send(&mut w.env, &w.machines, 0, &PeerMessage::Ping);
            w.checks.count_append(&mut w.env, 0, 100);
            w.checks.count_turn(&mut w.env, &w.machines, 0, &[]);
        }),
        refused("busy", "a member sends too many bytes", |w| {
            w.checks.load.done[0].sent_bytes = 1 << 50;
            w.checks.count_send(&mut w.env, &w.machines, 0, &PeerMessage::Ping);
        }),
        refused("busy", "a member writes too many bytes", |w| w.checks.count_append(&mut w.env, 0, 1 << 50)),
        refused("busy", "a member sends too many messages", |w| {
            for _ in 0..100 {
                w.checks.count_send(&mut w.env, &w.machines, 0, &PeerMessage::Ping);
            }
        }),
        refused("busy", "a member sends too many messages over a network that loses some", |w| {
            w.env.plan.network.loss = 0.1;
            for _ in 0..100 {
                w.checks.count_send(&mut w.env, &w.machines, 0, &PeerMessage::Ping);
            }
        }),
        refused("memory", "a member keeps too much of its log in memory", |w| {
            let m = leader(w);
            let limits = &mut w.env.plan.members[m].limits;
            (limits.log_tail_bytes_max, limits.log_lag_bytes_max) = (0, 0);
            let holds_log = |w: &World| {
                let process = w.machines[m].process.as_ref();
                process.is_some_and(|process| process.node.queues().tail_bytes > 0)
            };
            w.process_events_until(holds_log);
            w.env.counts.turns = 16;
            w.checks.count_turn(&mut w.env, &w.machines, m, &[]);
        }),
    ]
}

fn forward(w: &mut World, text: &'static str) {
    let commands = vec![Proposal::Command(Bytes::from_static(text.as_bytes()))];
    w.checks.count_send(&mut w.env, &w.machines, 0, &PeerMessage::Forward { commands });
}

/// A command of this member is committed twice in the term of the leader.
fn commit_twice(w: &mut World, m: usize) {
    let term = w.checks.statuses[leader(w)].term;
    let id = RequestId { member: w.machines[m].id, epoch: 9, counter: 1 };
    for _ in 0..2 {
        w.checks.check_proposal(&mut w.env, &w.machines, term, id);
    }
}

fn commands() -> Vec<WorldExample> {
    vec![
        valid("a member forwards a command again in another turn", |w| {
            forward(w, "one");
            forward(w, "two");
            w.env.counts.turns += 1;
            forward(w, "one");
        }),
        refused("busy", "a member forwards a command twice in a turn", |w| {
            forward(w, "one");
            forward(w, "one");
        }),
        valid("the log has a command of a follower twice", |w| commit_twice(w, follower(w))),
        refused("busy", "the log has a command of the leader twice", |w| commit_twice(w, leader(w))),
    ]
}

/// The first member responds to a put of this size, which it received with or without space.
fn put(w: &mut World, bytes: usize, had_space: bool, result: Result<Response, Status>) {
    let value = Bytes::from(vec![0; bytes]);
    w.env.history.ops[0].request =
        Request::Put(PutRequest { key: Bytes::from_static(b"a"), value, ..PutRequest::default() });
    if !had_space {
        w.env.plan.members[0].quota_bytes = Some(0);
        w.checks.runs[0].quota.turn_writes = vec![0];
        w.checks.note_beyond_quota(&w.env, &w.machines, 0);
    }
    w.checks.check_limits(&mut w.env, 0, 0, &result);
}

const TOO_LARGE: usize = 100 << 20;

fn limits() -> Vec<WorldExample> {
    vec![
        valid("a member accepts a put", |w| put(w, 1, true, Ok(Response::Defragment))),
        refused("refusal", "a member accepts a put without space", |w| {
            put(w, 1, false, Ok(Response::Defragment));
        }),
        valid("a member refuses a put without space", |w| put(w, 1, false, Err(Status::NoSpace))),
        refused("refusal", "a member accepts a put that is too large", |w| {
            put(w, TOO_LARGE, true, Ok(Response::Defragment));
        }),
    ]
}

/// The plan has automatic compactions by revision: the last five are kept.
fn compact(w: &mut World, m: usize, age: i64) {
    w.env.plan.settings.auto_compaction = Some(AutoCompaction::Revision { retention: 5, every_ns: SECOND });
    let revision = w.machines[m].process.as_ref().expect("it is running").node.state().kv.revision();
    w.checks.on_auto_compaction(&mut w.env, &w.machines, m, revision - age, 1);
}

/// The plan has periodic compactions. The leader compacts at the last revision, which it has had for ever by its own
/// clock. `reached`: the revision that the cluster really had then.
fn compact_after(w: &mut World, retention_ns: u64, reached: fn(i64) -> i64) {
    w.env.plan.settings.auto_compaction = Some(AutoCompaction::Periodic { retention_ns });
    let m = leader(w);
    let process = w.machines[m].process.as_ref().expect("it is running");
    let revision = process.node.state().kv.revision();
    w.checks.runs[m].revisions = vec![(i64::MIN, revision)];
    w.checks.compactions.reached = vec![(1, reached(revision))];
    w.checks.on_auto_compaction(&mut w.env, &w.machines, m, revision, 1);
}

fn compactions() -> Vec<WorldExample> {
    vec![
        valid("a leader compacts an old revision", |w| compact(w, leader(w), 5)),
        refused("auto_compaction", "a leader compacts a revision that it must keep", |w| {
            compact(w, leader(w), 4);
        }),
        refused("auto_compaction", "a follower compacts", |w| compact(w, follower(w), 5)),
        valid("a leader that lost its leadership in this turn compacts", |w| {
            let m = leader(w);
            (w.checks.statuses[m].leads, w.checks.statuses[m].led) = (false, true);
            compact(w, m, 5);
        }),
        valid("a leader compacts a revision that is old enough", |w| compact_after(w, 1000, |last| last)),
        refused("auto_compaction", "a leader compacts a revision that is old only by its clock", |w| {
            compact_after(w, 1 << 50, |last| last);
        }),
        refused("auto_compaction", "a leader compacts a revision that the cluster reached later", |w| {
            compact_after(w, 1000, |last| last - 1);
        }),
    ]
}

/// A message with or without an event.
fn message(w: &World, has_event: bool) -> WatchResponse {
    let applied_log = AppliedLog::of(&w.env.history);
    let kv = applied_log.model.store.changes(2)[0].kv.clone();
    let event = WatchEvent { kind: EventKind::Put, kv, prev_kv: None };
    WatchResponse {
        revision: 2,
        raft_term: 1,
        watch_id: WatchId(0),
        created: false,
        canceled: false,
        compact_revision: 0,
        cancel_reason: "",
        fragment: false,
        events: Arc::new(if has_event { vec![event] } else { Vec::new() }),
    }
}

/// Opens a stream on the first member.
fn open(w: &mut World) -> StreamId {
    w.clients.slots[0].open = None;
    let credentials = w.clients.own_credentials();
    w.clients.open_stream(&mut w.env, &mut w.machines, 0, 0, (credentials, StreamOp::Progress), true);
    StreamId(w.env.history.streams.len() as u64 - 1)
}

fn deliver(w: &mut World, m: usize, stream: StreamId) {
    let message = message(w, true);
    w.clients.on_deliver(&mut w.env, &w.machines, m, stream, message, 1);
}

fn streams() -> Vec<WorldExample> {
    vec![
        valid("a member sends a message on a stream", |w| {
            let stream = open(w);
            deliver(w, 0, stream);
        }),
        refused("watch", "a member sends a message on a stream of another one", |w| {
            let stream = open(w);
            deliver(w, 1, stream);
        }),
        refused("watch", "a member sends a message on a stream that does not exist", |w| {
            deliver(w, 0, StreamId(99));
        }),
        refused("memory", "a member sends an event without credit", |w| {
            w.clients.slots[0].credit_bytes = 0;
            let message = message(w, true);
            w.clients.check_credit(&mut w.env, 0, &message);
        }),
        valid("a member sends a message without an event and without credit", |w| {
            w.clients.slots[0].credit_bytes = 0;
            let message = message(w, false);
            w.clients.check_credit(&mut w.env, 0, &message);
        }),
    ]
}

/// The disk of a member has not responded for so many ticks.
fn stall(w: &mut World, m: usize, ticks: u64) {
    w.checks.runs[m].append_ticks = Some(ticks);
    w.checks.check_stalled_leader(&mut w.env, &w.machines, m);
}

/// The first member reports the revisions that it recorded, which differ from the true ones by this.
fn report_past(w: &mut World, difference: i64, ahead_ms: i64) {
    let journal = &mut w.machines[0].journal;
    journal.ahead_ms = ahead_ms;
    journal.recorded.iter_mut().for_each(|(_, revision)| *revision += difference);
    // The times in question are random.
    for _ in 0..20 {
        w.env.clock.now_ns += 1;
        check_past(&mut w.env, &w.machines, 0);
    }
}

fn past_revisions() -> Vec<WorldExample> {
    vec![
        valid("a member knows its earlier revisions", |w| report_past(w, 0, 0)),
        refused("read", "a member reports a wrong earlier revision", |w| report_past(w, 1, 0)),
        valid("the clock of the client differs from that of the member", |w| report_past(w, 1, 1000)),
    ]
}

fn stalls() -> Vec<WorldExample> {
    vec![
        refused("stalled_leader", "a leader waits for its disk for ever", |w| stall(w, leader(w), 1000)),
        valid("a leader waits for its disk for a moment", |w| stall(w, leader(w), 1)),
        valid("a follower waits for its disk", |w| stall(w, follower(w), 1000)),
    ]
}

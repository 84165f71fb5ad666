//! Tests the checks themselves: a correct history with one change must be refused, by the right check.

use std::sync::{Arc, LazyLock};

use holdfast_core::base::WatchId;
use holdfast_core::boundary::WatchResponse;
use holdfast_core::request::{AuthRequest, Request, Response, Secret};
use holdfast_core::status::Status;
use holdfast_sim::check::{AppliedLog, check};
use holdfast_sim::history::{History, Op, RecordedResponse, StreamMessage};
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::plan::{AuthPlan, Plan, Profile};
use holdfast_sim::rng::{Rng, derive};
use holdfast_sim::world::World;

/// Number of histories on which each corruption is tried.
const HISTORIES: u64 = 24;

/// Records correct histories of a profile. `adapt` changes the plan of each, and receives its number.
pub fn record(base: u64, profile: Profile, adapt: fn(&mut Plan, u64)) -> Vec<History> {
    let run = |n| {
        let mut plan = Plan::draw(derive(base, n), profile);
        adapt(&mut plan, n);
        let history = World::new(plan, false).run().history;
        assert_eq!(check(&history).map(|_| ()), Ok(()));
        history
    };
    (0..HISTORIES).map(run).collect()
}

static WITH_WATCHES: LazyLock<Vec<History>> = LazyLock::new(|| {
    record(77, Profile::NoFaults, |plan, _| (plan.clients.ops_max, plan.streams.count) = (400, 3))
});

static WITH_USERS: LazyLock<Vec<History>> = LazyLock::new(|| {
    record(78, Profile::NoFaults, |plan, _| {
        (plan.clients.ops_max, plan.auth) = (400, Some(AuthPlan { share: 0.2 }))
    })
});

/// Applies `change` to each history, where it finds something to change. It must change at least some, and one of
/// `checks` must refuse each changed history.
fn assert_refused(checks: &[&str], change: impl FnMut(&mut History, &mut Rng) -> bool) {
    assert_refused_in(&WITH_WATCHES, checks, change);
}

fn assert_refused_in(
    histories: &[History],
    checks: &[&str],
    mut change: impl FnMut(&mut History, &mut Rng) -> bool,
) {
    let mut changed = 0;
    for (n, valid) in histories.iter().enumerate() {
        let mut corrupted = valid.clone();
        if !change(&mut corrupted, &mut Rng::new(n as u64)) {
            continue;
        }
        changed += 1;
        match check(&corrupted) {
            Ok(_) => panic!("history {n}: no check refuses it"),
            Err(violation) => {
                assert!(checks.contains(&violation.check), "history {n}: {violation:?}");
            }
        }
    }
    assert!(changed >= 3, "only {changed} histories could be changed");
}

/// A random request that passes a test.
fn random_op<'a>(
    history: &'a mut History,
    rng: &mut Rng,
    test: impl Fn(&Op, &RecordedResponse) -> bool,
) -> Option<&'a mut Op> {
    let found: Vec<usize> = (0..history.ops.len())
        .filter(|o| {
            history.ops[*o].response.as_ref().is_some_and(|response| test(&history.ops[*o], response))
        })
        .collect();
    if found.is_empty() {
        return None;
    }
    let chosen = *rng.pick(&found);
    Some(&mut history.ops[chosen])
}

fn result(op: &mut Op) -> &mut Result<Response, Status> {
    &mut op.response.as_mut().expect("chosen for its response").result
}

#[test]
fn changed_value_in_a_range_is_found() {
    assert_refused(&["read"], |history, rng| {
        let has_keys = |_: &Op, response: &RecordedResponse| matches!(&response.result, Ok(Response::Range(range)) if !range.kvs.is_empty());
        let Some(op) = random_op(history, rng, has_keys) else { return false };
        let Ok(Response::Range(range)) = result(op) else { unreachable!("tested above") };
        range.kvs[0].mod_revision -= 1;
        true
    });
}

#[test]
fn range_that_misses_an_acknowledged_write_is_found() {
    assert_refused(&["read"], |history, rng| {
        // A range of one key at the latest revision, whose key was written between two acknowledged writes.
        let applied_log = AppliedLog::of(history);
        let is_recent_read = |op: &Op, response: &RecordedResponse| {
            matches!((&op.request, &response.result), (Request::Range(range), Ok(Response::Range(got)))
                if range.revision == 0 && !range.serializable && got.header.revision > 40)
        };
        let Some(op) = random_op(history, rng, is_recent_read) else { return false };
        let Request::Range(request) = op.request.clone() else { unreachable!("tested above") };
        let Ok(Response::Range(got)) = result(op) else { unreachable!("tested above") };
        let (first, _) =
            applied_log.model.positions_of(got.header.revision - 30).expect("the history has this revision");
        let old = applied_log.model.at(first).range(&request);
        *result(op) = old.result;
        true
    });
}

#[test]
fn acknowledged_write_that_is_not_in_the_log_is_found() {
    assert_refused(&["write", "read", "state_hash", "watch"], |history, _| {
        let last = history
            .log
            .iter()
            .rposition(|entry| matches!(&entry.command, ModelCommand::Request(Request::Put(_))));
        let Some(last) = last else { return false };
        history.log.truncate(last);
        true
    });
}

#[test]
fn repeated_write_is_detected() {
    assert_refused(&["write"], |history, rng| {
        let puts: Vec<usize> = (0..history.log.len())
            .filter(|i| matches!(&history.log[*i].command, ModelCommand::Request(Request::Put(_))))
            .collect();
        if puts.is_empty() {
            return false;
        }
        let mut again = history.log[*rng.pick(&puts)].clone();
        if let Some(id) = &mut again.id {
            id.epoch = u64::MAX;
        }
        history.log.push(again);
        true
    });
}

#[test]
fn wrong_revision_of_a_write_is_found() {
    assert_refused(&["write"], |history, rng| {
        let Some(op) = random_op(history, rng, |_, response| matches!(response.result, Ok(Response::Put(_))))
        else {
            return false;
        };
        let Ok(Response::Put(put)) = result(op) else { unreachable!("tested above") };
        put.header.revision += 1;
        true
    });
}

#[test]
fn wrong_term_of_a_write_is_found() {
    assert_refused(&["write"], |history, rng| {
        let Some(op) = random_op(history, rng, |_, response| matches!(response.result, Ok(Response::Put(_))))
        else {
            return false;
        };
        let Ok(Response::Put(put)) = result(op) else { unreachable!("tested above") };
        put.header.raft_term += 1;
        true
    });
}

#[test]
fn missing_previous_value_is_found() {
    assert_refused(&["write"], |history, rng| {
        let has_prev = |_: &Op, response: &RecordedResponse| matches!(&response.result, Ok(Response::Put(put)) if put.prev_kv.is_some());
        let Some(op) = random_op(history, rng, has_prev) else { return false };
        let Ok(Response::Put(put)) = result(op) else { unreachable!("tested above") };
        put.prev_kv = None;
        true
    });
}

#[test]
fn other_branch_of_a_transaction_is_found() {
    assert_refused(&["write", "read"], |history, rng| {
        let Some(op) = random_op(history, rng, |_, response| matches!(response.result, Ok(Response::Txn(_))))
        else {
            return false;
        };
        let Ok(Response::Txn(txn)) = result(op) else { unreachable!("tested above") };
        txn.succeeded = !txn.succeeded;
        true
    });
}

#[test]
fn wrong_refusal_and_wrong_acceptance_are_detected() {
    assert_refused(&["write"], |history, rng| {
        let Some(op) = random_op(history, rng, |_, response| matches!(response.result, Ok(Response::Put(_))))
        else {
            return false;
        };
        *result(op) = Err(Status::LeaseNotFound);
        true
    });
    assert_refused(&["refusal"], |history, rng| {
        let is_malformed = |_: &Op, response: &RecordedResponse| response.result == Err(Status::EmptyKey);
        let Some(op) = random_op(history, rng, is_malformed) else { return false };
        *result(op) = Err(Status::KeyNotFound);
        true
    });
}

#[test]
fn wrong_reason_of_a_refused_read_is_found() {
    assert_refused(&["read"], |history, rng| {
        let is_compacted = |op: &Op, response: &RecordedResponse| {
            matches!(op.request, Request::Range(_)) && response.result == Err(Status::Compacted)
        };
        let Some(op) = random_op(history, rng, is_compacted) else { return false };
        *result(op) = Err(Status::FutureRev);
        true
    });
}

#[test]
fn response_before_its_entry_is_applied_is_detected() {
    assert_refused(&["write"], |history, rng| {
        let Some(op) = random_op(history, rng, |_, response| matches!(response.result, Ok(Response::Put(_))))
        else {
            return false;
        };
        op.response.as_mut().expect("chosen for its response").applied = 1;
        true
    });
}

#[test]
fn diverging_digest_and_hash_are_found() {
    assert_refused(&["state_hash"], |history, _| {
        let Some(digest) = history.digests.first().copied() else { return false };
        history.digests.push(holdfast_sim::history::Digest { hash: !digest.hash, ..digest });
        true
    });
    assert_refused(&["hash_kv"], |history, rng| {
        let is_hash =
            |_: &Op, response: &RecordedResponse| matches!(response.result, Ok(Response::HashKv { .. }));
        let Some(op) = random_op(history, rng, is_hash) else { return false };
        let mut again = op.clone();
        if let Ok(Response::HashKv { hash, .. }) = result(&mut again) {
            *hash ^= 1;
        }
        history.ops.push(again);
        true
    });
}

#[test]
fn lease_that_ends_early_or_never_is_detected() {
    assert_refused(&["lease_early"], |history, _| {
        // The end of a lease, 1.9 s earlier. Every TTL is at least 2 s. Some leases have no acknowledged renewal.
        let ends: Vec<usize> = (0..history.log.len())
            .filter(|i| matches!(history.log[*i].command, ModelCommand::Expire { .. }))
            .collect();
        ends.into_iter().any(|i| {
            let seen = history.log[i].seen;
            history.log[i].seen.at_ns = seen.at_ns.saturating_sub(1_900_000_000);
            let is_found = check(history).is_err();
            if !is_found {
                history.log[i].seen = seen;
            }
            is_found
        })
    });
    assert_refused(&["lease_late"], |history, _| {
        history.end.at_ns += 60_000_000_000;
        history.recovery_since.at_ns = 0;
        let applied_log = AppliedLog::of(history);
        // A grant of a lease that is never revoked.
        let id = holdfast_core::base::LeaseId(4242);
        let Some(last) = history.log.last().cloned() else { return false };
        let grant = holdfast_core::request::LeaseGrantRequest { id, ttl: 2 };
        let request = Request::LeaseGrant(grant);
        let mut entry = last;
        entry.command = ModelCommand::Request(request.clone());
        entry.id = Some(holdfast_core::command::RequestId { counter: u64::MAX - 1, ..Default::default() });
        let seq = history.end.seq;
        entry.seen.seq = seq + 2;
        let at = |seq| holdfast_sim::history::Moment { seq, ..history.recovery_since };
        history.ops.push(Op {
            client: 0,
            member: history.runs[entry.run].member,
            run: entry.run,
            credentials: Default::default(),
            request,
            call: at(seq),
            arrived: Some(at(seq + 1)),
            response: None,
        });
        history.log.push(entry);
        applied_log.model.position() > 0
    });
}

#[test]
fn wrong_remaining_ttl_in_a_lease_checkpoint_is_detected() {
    let checkpointed = |history: &History| -> Vec<(usize, usize)> {
        let items = |i: usize| match &history.log[i].command {
            ModelCommand::Checkpoint { items, .. } => items.clone(),
            _ => Vec::new(),
        };
        let all = (0..history.log.len()).flat_map(|i| items(i).into_iter().enumerate().map(move |x| (i, x)));
        all.filter(|(_, (_, item))| item.left_s > 0).map(|(i, (index, _))| (i, index)).collect()
    };
    let set = |history: &mut History, (i, index): (usize, usize), left_s: i64| {
        let ModelCommand::Checkpoint { items, .. } = &mut history.log[i].command else {
            unreachable!("just found")
        };
        std::mem::replace(&mut items[index].left_s, left_s)
    };
    assert_refused(&["lease_checkpoint"], |history, rng| {
        let checkpointed = checkpointed(history);
        if checkpointed.is_empty() {
            return false;
        }
        let at = *rng.pick(&checkpointed);
        set(history, at, 9);
        check(history).is_err()
    });
    assert_refused(&["lease_checkpoint"], |history, _| {
        // Two seconds less. Some leases have no acknowledged renewal, or another one after it.
        checkpointed(history).into_iter().any(|at| {
            let before = set(history, at, 1);
            set(history, at, (before - 2).max(1));
            let is_found = check(history).is_err();
            if !is_found {
                set(history, at, before);
            }
            is_found
        })
    });
}

#[test]
fn order_that_contradicts_real_time_is_found() {
    assert_refused(&["real_time"], |history, rng| {
        // The request loses its response, and seems to be sent at the end of the run, long after its entry was
        // committed.
        let is_put = |_: &Op, response: &RecordedResponse| matches!(response.result, Ok(Response::Put(_)));
        let end = history.end;
        let Some(op) = random_op(history, rng, is_put) else { return false };
        let arrived = op.arrived;
        op.call = end;
        op.arrived = arrived;
        op.response = None;
        true
    });
}

/// Deliveries with events, as indexes of stream and message.
fn with_events(history: &History) -> Vec<(usize, usize)> {
    deliveries(history, |response| !response.events.is_empty())
}

fn deliveries(history: &History, test: impl Fn(&WatchResponse) -> bool) -> Vec<(usize, usize)> {
    let mut found = Vec::new();
    for (s, stream) in history.streams.iter().enumerate() {
        for (p, (_, message)) in stream.messages.iter().enumerate() {
            if matches!(message, StreamMessage::Delivered(response, _) if test(response)) {
                found.push((s, p));
            }
        }
    }
    found
}

fn delivery(history: &mut History, (s, p): (usize, usize)) -> &mut WatchResponse {
    match &mut history.streams[s].messages[p].1 {
        StreamMessage::Delivered(response, _) => response,
        StreamMessage::Op(_) => unreachable!("chosen as a delivery"),
    }
}

/// Successive deliveries with events for one watch: the stream and both messages.
fn consecutive(history: &History) -> Vec<(usize, usize, usize)> {
    let mut pairs = Vec::new();
    for (s, stream) in history.streams.iter().enumerate() {
        let mut last = std::collections::BTreeMap::new();
        for (p, (_, message)) in stream.messages.iter().enumerate() {
            let StreamMessage::Delivered(response, _) = message else { continue };
            if response.created || response.canceled {
                last.remove(&response.watch_id.0);
            } else if !response.events.is_empty()
                && let Some(before) = last.insert(response.watch_id.0, p)
            {
                pairs.push((s, before, p));
            }
        }
    }
    pairs
}

/// Changes one random delivery that passes a test.
fn assert_refused_with_delivery(test: impl Fn(&WatchResponse) -> bool, change: impl Fn(&mut WatchResponse)) {
    assert_refused(&["watch"], |history, rng| {
        let found = deliveries(history, &test);
        if found.is_empty() {
            return false;
        }
        let chosen = *rng.pick(&found);
        change(delivery(history, chosen));
        true
    });
}

#[test]
fn lost_repeated_and_reordered_deliveries_are_found() {
    type Change = fn(&mut History, (usize, usize, usize));
    // Only deliveries followed by another one of the same watch, since a cancel may cut off the last ones.
    let changes: [Change; 3] = [
        |history, (s, a, _)| {
            history.streams[s].messages.remove(a);
        },
        |history, (s, a, _)| {
            let again = history.streams[s].messages[a].clone();
            history.streams[s].messages.insert(a, again);
        },
        |history, (s, a, b)| history.streams[s].messages.swap(a, b),
    ];
    for change in changes {
        assert_refused(&["watch"], |history, rng| {
            let pairs = consecutive(history);
            if pairs.is_empty() {
                return false;
            }
            change(history, *rng.pick(&pairs));
            true
        });
    }
}

#[test]
fn incomplete_revision_is_detected() {
    assert_refused_with_delivery(
        |response| {
            let last = response.events.last().map(|event| event.kv.mod_revision);
            response.events.iter().filter(|event| Some(event.kv.mod_revision) == last).count() > 1
        },
        |response| {
            let mut events = response.events.to_vec();
            events.pop();
            response.events = Arc::new(events);
        },
    );
}

#[test]
fn changed_event_is_found() {
    let has_events = |response: &WatchResponse| !response.events.is_empty();
    assert_refused_with_delivery(has_events, |response| {
        let mut events = response.events.to_vec();
        events[0].kv.mod_revision += 1;
        response.events = Arc::new(events);
    });
    assert_refused_with_delivery(has_events, |response| {
        let mut events = response.events.to_vec();
        events[0].kv.key = Arc::from(&b"never"[..]);
        response.events = Arc::new(events);
    });
    assert_refused_with_delivery(
        |response| response.events.iter().any(|event| event.prev_kv.is_some()),
        |response| {
            let mut events = response.events.to_vec();
            let event = events.iter_mut().find(|event| event.prev_kv.is_some()).expect("tested above");
            event.prev_kv.as_mut().expect("tested above").version += 1;
            response.events = Arc::new(events);
        },
    );
}

#[test]
fn early_progress_notification_is_detected() {
    assert_refused(&["watch"], |history, rng| {
        // A progress notification before the delivery with the last event that it covers.
        let found = with_events(history);
        if found.is_empty() {
            return false;
        }
        let (s, p) = *rng.pick(&found);
        let (at, message) = history.streams[s].messages[p].clone();
        let StreamMessage::Delivered(response, applied) = message else {
            unreachable!("chosen as a delivery")
        };
        let last = response.events.last().map_or(0, |event| event.kv.mod_revision);
        let progress = WatchResponse { watch_id: response.watch_id, revision: last, ..response };
        let progress = WatchResponse { events: Arc::new(Vec::new()), ..progress };
        history.streams[s].messages.insert(p, (at, StreamMessage::Delivered(progress, applied)));
        true
    });
}

#[test]
fn wrong_watch_control_responses_are_detected() {
    let is_created = |response: &WatchResponse| response.created && !response.canceled;
    assert_refused_with_delivery(is_created, |response| response.watch_id = WatchId(99));
    assert_refused_with_delivery(is_created, |response| response.revision += 1_000_000);
    assert_refused_with_delivery(
        |response| response.canceled && response.compact_revision > 0,
        |response| response.compact_revision += 1_000_000,
    );
    assert_refused_with_delivery(
        |response| response.created && response.canceled && !response.cancel_reason.is_empty(),
        |response| response.cancel_reason = "",
    );
}

#[test]
fn login_with_another_password_is_detected() {
    assert_refused_in(&WITH_USERS, &["identity"], |history, rng| {
        let is_login = |op: &Op, response: &RecordedResponse| {
            matches!(op.request, Request::Auth(AuthRequest::Authenticate { .. })) && response.result.is_ok()
        };
        let Some(op) = random_op(history, rng, is_login) else { return false };
        if let Request::Auth(AuthRequest::Authenticate { password, .. }) = &mut op.request {
            *password = Secret::new("another");
        }
        true
    });
}

#[test]
fn wrong_permission_decisions_are_detected() {
    let is_range = |op: &Op| matches!(&op.request, Request::Range(range) if !range.key.is_empty());
    assert_refused_in(&WITH_USERS, &["permission"], |history, rng| {
        let root = history.ops[0].credentials.clone();
        let is_by_root = |op: &Op, response: &RecordedResponse| {
            is_range(op) && op.credentials == root && response.result.is_ok()
        };
        let Some(op) = random_op(history, rng, is_by_root) else { return false };
        *result(op) = Err(Status::PermissionDenied);
        true
    });
    assert_refused_in(&WITH_USERS, &["read"], |history, rng| {
        let applied_log = AppliedLog::of(history);
        let is_denied = |op: &Op, response: &RecordedResponse| {
            is_range(op) && response.result == Err(Status::PermissionDenied)
        };
        let Some(op) = random_op(history, rng, is_denied) else { return false };
        let Request::Range(range) = op.request.clone() else { unreachable!("tested above") };
        let applied = op.response.as_ref().expect("chosen for its response").applied as usize;
        *result(op) = applied_log.model.at(applied).range(&range).result;
        true
    });
}

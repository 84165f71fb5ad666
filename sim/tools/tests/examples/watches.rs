//! Watch streams, compared with the log: `checks/history/watch.rs`.

use std::sync::Arc;

use holdfast_core::base::WatchId;
use holdfast_core::boundary::{EventKind, StreamOp, WatchCreate, WatchEvent, WatchResponse};
use holdfast_core::request::{Credentials, DeleteRangeRequest, RequestOp, Secret};

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, play, refused, valid};

pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
const INVALID_TOKEN: &str = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";

pub fn examples() -> Vec<Example> {
    let all = [events(), contents(), messages(), previous_values(), created(), refusals(), ids(), canceled()];
    let mut examples = play(Checker::Log, || ModelCluster::new(1), all);
    examples.extend(play(Checker::Log, ModelCluster::with_users, [permissions()]));
    examples
}

/// Puts a three times, after a watch of all keys was created.
pub(super) fn watched_puts(c: &mut ModelCluster) -> usize {
    let stream = c.watch(watch("a", ALL));
    for value in ["1", "2", "3"] {
        c.call(put("a", value));
    }
    stream
}

pub(super) fn change_events(c: &mut ModelCluster, stream: usize, change: impl FnOnce(&mut Vec<WatchEvent>)) {
    let response = c.last_message(stream);
    let mut events = response.events.to_vec();
    change(&mut events);
    response.events = Arc::new(events);
}

/// A watch receives the first of three puts, with a change.
fn change_first_event(c: &mut ModelCluster, change: fn(&mut WatchEvent)) {
    let stream = watched_puts(c);
    c.deliver_events(stream, 0, 2..=2);
    change_events(c, stream, |events| change(&mut events[0]));
}

/// A watch receives three puts in one message. Returns that, for an example that changes it.
fn message_of_puts(c: &mut ModelCluster) -> &mut WatchResponse {
    let stream = watched_puts(c);
    c.deliver_events(stream, 0, 2..=4);
    c.last_message(stream)
}

fn events() -> Vec<Steps> {
    vec![
        valid("a watch receives all events, in several messages", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=2);
            c.deliver_events(stream, 0, 3..=4);
        })
        .for_clients(None),
        refused("watch", "an event is missing", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 3..=4);
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "an event is delivered twice", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=3);
            c.deliver_events(stream, 0, 3..=4);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "events arrive in the wrong order", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=4);
            change_events(c, stream, |events| events.swap(0, 1));
        }),
        refused("watch", "a put is delivered as a deletion", |c| {
            change_first_event(c, |event| event.kind = EventKind::Delete);
        }),
        refused("watch", "an event has another value", |c| {
            change_first_event(c, |event| event.kv.value = bytes("9"));
        })
        .for_clients(Some("blackbox_watch")),
        valid("a watch receives only its range, without puts or without deletions", |c| {
            let stream = c.watch(WatchCreate { no_put: true, ..watch("a", "c") });
            c.create(stream, WatchCreate { no_delete: true, ..watch("a", "c") }, 1);
            c.call(put("a", "1"));
            c.call(put("c", "1"));
            c.call(delete("a", ""));
            c.deliver_events(stream, 0, 4..=4);
            c.deliver_events(stream, 1, 2..=2);
        })
        .for_clients(None),
        refused("watch", "a watch receives an event outside of its range", |c| {
            let stream = c.watch(watch("a", "c"));
            c.call(put("c", "1"));
            c.deliver_events(stream, 0, 2..=2);
        })
        .for_clients(Some("blackbox_watch")),
    ]
}

fn contents() -> Vec<Steps> {
    vec![
        refused("watch", "an event has another revision", |c| {
            change_first_event(c, |event| event.kv.mod_revision += 1);
        }),
        refused("watch", "an event has another key", |c| {
            change_first_event(c, |event| event.kv.key = Arc::from(&b"b"[..]));
        }),
        refused("watch", "a message lacks the last event of its revision", |c| {
            let stream = c.watch(watch("a", ALL));
            c.call(txn(vec![RequestOp::Put(put_op("a", "1")), RequestOp::Put(put_op("b", "1"))]));
            c.deliver_events(stream, 0, 2..=2);
            change_events(c, stream, |events| events.truncate(1));
        }),
        refused("watch", "two messages arrive in the wrong order", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 3..=4);
            c.deliver_events(stream, 0, 2..=2);
        }),
    ]
}

fn messages() -> Vec<Steps> {
    vec![
        refused("watch", "a message has an earlier revision than its events", |c| {
            message_of_puts(c).revision = 3;
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a message may be in fragments although the client does not accept them", |c| {
            message_of_puts(c).fragment = true;
        }),
        refused("watch", "a message is for a watch that does not exist", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 1, 2..=4);
        }),
        refused("watch", "a message has a later revision than its member", |c| {
            message_of_puts(c).revision = 5;
        }),
        refused("watch", "a message is from a later term", |c| {
            message_of_puts(c).raft_term = 2;
        }),
        refused("watch", "a message has a reason, but does not cancel its watch", |c| {
            message_of_puts(c).cancel_reason = COMPACTED;
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a message has a compact revision, but does not cancel its watch", |c| {
            message_of_puts(c).compact_revision = 1;
        })
        .for_clients(Some("blackbox_watch_order")),
    ]
}

/// A watch receives two puts of a key, both without previous values.
fn watch_two_puts(c: &mut ModelCluster, prev_kv: bool) -> usize {
    let stream = c.watch(WatchCreate { prev_kv, ..watch("a", ALL) });
    c.call(put("a", "1"));
    c.call(put("a", "2"));
    c.deliver_events(stream, 0, 2..=3);
    stream
}

fn previous_values() -> Vec<Steps> {
    vec![
        valid("an event has the previous value of its key", |c| {
            let stream = watch_two_puts(c, true);
            let before = c.model.store.get(b"a", 2).cloned();
            change_events(c, stream, |events| events[1].prev_kv = before);
        }),
        refused("watch", "an event lacks the previous value of its key", |c| {
            watch_two_puts(c, true);
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "a previous value has another version", |c| {
            let stream = watch_two_puts(c, true);
            let mut before = c.model.store.get(b"a", 2).expect("the key was written").clone();
            before.version += 1;
            change_events(c, stream, |events| events[1].prev_kv = Some(before));
        }),
        refused("watch", "an event has a previous value that was not requested", |c| {
            let stream = watch_two_puts(c, false);
            let before = c.model.store.get(b"a", 2).cloned();
            change_events(c, stream, |events| events[1].prev_kv = before);
        }),
        valid("a transaction deletes a key and creates it again, which has no previous value", |c| {
            c.call(put("a", "1"));
            let stream = c.watch(WatchCreate { prev_kv: true, ..watch("a", ALL) });
            c.call(replace());
            c.deliver_events(stream, 0, 3..=3);
            let before = c.model.store.get(b"a", 2).cloned();
            change_events(c, stream, |events| events[0].prev_kv = before);
        }),
        valid("after a compaction, a previous value is missing", |c| {
            c.call(put("a", "1"));
            let create = WatchCreate { prev_kv: true, start_revision: 3, ..watch("a", ALL) };
            let stream = c.watch(create);
            c.call(put("a", "2"));
            c.call(compact(3));
            c.deliver_events(stream, 0, 3..=3);
        })
        .for_clients(None),
    ]
}

/// A transaction that deletes all keys, and then puts the key a. A compaction removes the deletion.
pub(super) fn replace() -> holdfast_core::request::Request {
    let all = DeleteRangeRequest { key: bytes("a"), range_end: bytes(ALL), prev_kv: false };
    txn(vec![RequestOp::DeleteRange(all), RequestOp::Put(put_op("a", "2"))])
}

/// Replaces all keys at revision 3, and compacts at another one. A watch receives the changes of revision 3, except for
/// one.
pub(super) fn watch_replaced(
    c: &mut ModelCluster,
    compact_revision: Option<i64>,
    remove: fn(&mut Vec<WatchEvent>),
) {
    c.call(replace());
    if let Some(revision) = compact_revision {
        c.call(compact(revision));
    }
    let stream = c.watch(WatchCreate { start_revision: 3, ..watch("a", ALL) });
    c.deliver_events(stream, 0, 3..=3);
    change_events(c, stream, remove);
}

/// A watch from `start_revision` on ends because of a compaction at revision 3.
pub(super) fn compacted(c: &mut ModelCluster, start_revision: i64) -> usize {
    c.put_and_compact(3);
    let stream = c.watch(WatchCreate { start_revision, ..watch("a", ALL) });
    c.deliver_compaction(stream, 0, 3);
    stream
}

fn created() -> Vec<Steps> {
    vec![
        refused("watch", "a watch is created without a request", |c| {
            let stream = c.watch(watch("a", ALL));
            let response = WatchResponse { created: true, ..c.message(1) };
            c.deliver(stream, response);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a watch begins with an event", |c| {
            c.call(put("a", "1"));
            let stream = c.watch(watch("a", ALL));
            let events = c.events(2..=2);
            c.last_message(stream).events = Arc::new(events);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a watch begins before a revision that its member has shown", |c| {
            c.call(put("a", "1"));
            let stream = c.watch(watch("a", ALL));
            c.last_message(stream).revision = 1;
        }),
        refused("watch", "a watch begins at a later revision than its member has", |c| {
            let stream = c.watch(watch("a", ALL));
            c.last_message(stream).revision += 1;
        }),
        valid("an empty key is the key of one zero byte", |c| {
            let stream = c.watch(watch("", ""));
            c.call(put("\0", "1"));
            c.call(put("a", "1"));
            c.deliver_events(stream, 0, 2..=2);
        })
        .for_clients(None),
    ]
}

/// A member refuses a watch with this reason.
fn refuse(c: &mut ModelCluster, create: WatchCreate, cancel_reason: &'static str) -> usize {
    let stream = c.watch(create);
    let response = c.last_message(stream);
    (response.canceled, response.watch_id, response.cancel_reason) = (true, WatchId(-1), cancel_reason);
    stream
}

fn refusals() -> Vec<Steps> {
    vec![
        valid("a watch with a negative revision or an empty range is refused", |c| {
            refuse(c, WatchCreate { start_revision: -1, ..watch("a", ALL) }, COMPACTED);
            refuse(c, watch("b", "a"), EMPTY_RANGE);
        })
        .for_clients(None),
        refused("watch", "a watch with a negative revision is created", |c| {
            c.watch(WatchCreate { start_revision: -1, ..watch("a", ALL) });
        }),
        refused("watch", "a watch with an empty range is created", |c| {
            c.watch(watch("b", "a"));
        }),
        refused("watch", "a watch is refused without a reason", |c| {
            refuse(c, watch("a", ALL), "");
        }),
        refused("watch", "a watch is refused without a reason, and has an id", |c| {
            let stream = refuse(c, watch("a", ALL), "");
            c.last_message(stream).watch_id = WatchId(0);
        }),
        refused("watch", "a token is refused although auth is off", |c| {
            c.credentials = Credentials::Token(Secret::new("old"));
            refuse(c, watch("a", ALL), INVALID_TOKEN);
        }),
        refused("watch", "a watch is refused for a wrong reason", |c| {
            refuse(c, watch("b", "a"), COMPACTED);
        }),
        refused("watch", "the refusal of an empty range lacks its reason", |c| {
            refuse(c, watch("b", "a"), "");
        }),
        refused("watch", "a refused watch has an id", |c| {
            let stream = refuse(c, watch("b", "a"), EMPTY_RANGE);
            c.last_message(stream).watch_id = WatchId(0);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a refused watch has a compact revision", |c| {
            let stream = refuse(c, watch("b", "a"), EMPTY_RANGE);
            c.last_message(stream).compact_revision = 1;
        })
        .for_clients(Some("blackbox_watch_order")),
    ]
}

fn with_id(id: i64) -> WatchCreate {
    WatchCreate { watch_id: WatchId(id), ..watch("a", ALL) }
}

/// The member refuses a watch with the id 1, because that is in use.
fn refuse_duplicate(c: &mut ModelCluster, stream: usize) {
    c.create(stream, with_id(1), -1);
    let response = c.last_message(stream);
    response.canceled = true;
    response.cancel_reason = DUPLICATE_ID;
}

fn ids() -> Vec<Steps> {
    vec![
        valid("a member chooses ids that are not in use", |c| {
            let stream = c.open();
            c.create(stream, with_id(1), 1);
            c.create(stream, watch("a", ALL), 0);
            c.create(stream, watch("a", ALL), 2);
        }),
        refused("watch", "a watch has another id than requested", |c| {
            let stream = c.open();
            c.create(stream, with_id(1), 2);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a member chooses another id than the next free one", |c| {
            let stream = c.open();
            c.create(stream, watch("a", ALL), 99);
        }),
        refused("watch", "a member chooses an id that is in use", |c| {
            let stream = c.watch(watch("a", ALL));
            c.create(stream, watch("a", ALL), 0);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a member chooses the id of a canceled watch again", |c| {
            let stream = c.watch(watch("a", ALL));
            cancel(c, stream, 0);
            c.create(stream, watch("a", ALL), 0);
        }),
        valid("a requested id is refused because it is in use", |c| {
            let stream = c.open();
            c.create(stream, with_id(1), 1);
            refuse_duplicate(c, stream);
        }),
        refused("watch", "a requested id is refused although it is free", |c| {
            let stream = c.open();
            refuse_duplicate(c, stream);
        }),
        refused("watch", "a requested id belongs to two watches", |c| {
            let stream = c.open();
            c.create(stream, with_id(1), 1);
            c.create(stream, with_id(1), 1);
        }),
        valid("the id of a compacted watch is used again", |c| {
            c.put_and_compact(3);
            let stream = c.open();
            c.create(stream, WatchCreate { start_revision: 1, ..with_id(1) }, 1);
            c.deliver_compaction(stream, 1, 3);
            // The member may also refuse it.
            refuse_duplicate(c, stream);
            c.create(stream, with_id(1), 1);
        }),
    ]
}

/// A client cancels a watch, and the member responds.
fn cancel(c: &mut ModelCluster, stream: usize, id: i64) {
    c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(id) });
    c.deliver_cancel(stream, id);
}

fn canceled() -> Vec<Steps> {
    vec![
        valid("a client cancels a watch, and one that does not exist", |c| {
            let stream = c.watch(watch("a", ALL));
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(5) });
            cancel(c, stream, 0);
        })
        .for_clients(None),
        refused("watch", "a watch is canceled without a request", |c| {
            let stream = c.watch(watch("a", ALL));
            c.deliver_cancel(stream, 0);
        }),
        refused("watch", "another watch is canceled than requested", |c| {
            let stream = c.watch(watch("a", ALL));
            c.create(stream, watch("a", ALL), 1);
            cancel(c, stream, 0);
            c.last_message(stream).watch_id = WatchId(1);
        }),
        refused("watch", "a canceled watch has a reason", |c| {
            let stream = c.watch(watch("a", ALL));
            cancel(c, stream, 0);
            c.last_message(stream).cancel_reason = COMPACTED;
        }),
        refused("watch", "the first of two requests to cancel gets no response", |c| {
            let stream = c.watch(watch("a", ALL));
            c.create(stream, watch("a", ALL), 1);
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(0) });
            cancel(c, stream, 1);
        }),
        refused("watch", "a request to cancel gets no response before the next watch", |c| {
            let stream = c.watch(watch("a", ALL));
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(0) });
            c.create(stream, watch("a", ALL), 1);
        }),
        refused("watch", "a canceled watch receives an event", |c| {
            let stream = watched_puts(c);
            cancel(c, stream, 0);
            c.deliver_events(stream, 0, 2..=4);
        }),
    ]
}

fn permissions() -> Vec<Steps> {
    vec![
        valid("users watch what they may read", |c| {
            c.credentials = Credentials::Certificate("ann".to_owned());
            c.watch(watch("a", "c"));
            refuse(c, watch("z", ""), DENIED);
            refuse(c, WatchCreate { start_revision: -1, ..watch("z", "") }, COMPACTED);
        }),
        refused("watch", "a user watches a key without permission", |c| {
            c.credentials = Credentials::Certificate("ann".to_owned());
            c.watch(watch("z", ""));
        }),
        refused("watch", "a user with permission is refused", |c| {
            refuse(c, watch("a", ""), DENIED);
        }),
        refused("watch", "a user with a certificate is refused for an invalid token", |c| {
            refuse(c, watch("a", ""), INVALID_TOKEN);
        }),
        refused("watch", "a watch without permission has an id", |c| {
            c.credentials = Credentials::Certificate("ann".to_owned());
            let stream = refuse(c, watch("z", ""), DENIED);
            c.last_message(stream).watch_id = WatchId(0);
        }),
        refused("watch", "a watch without permission has a compact revision", |c| {
            c.credentials = Credentials::Certificate("ann".to_owned());
            let stream = refuse(c, watch("z", ""), DENIED);
            c.last_message(stream).compact_revision = 1;
        }),
        valid("a member that restarted does not know the token of a stream", |c| {
            let op = c.call(login("ann", "ann"));
            c.credentials = c.token(op);
            refuse(c, watch("a", ""), INVALID_TOKEN);
        }),
        refused("watch", "a stream has a token that has become invalid", |c| {
            let op = c.call(login("ann", "ann"));
            let token = c.token(op);
            c.call(change_password("ann", "new"));
            c.credentials = token;
            c.watch(watch("a", ""));
        }),
    ]
}

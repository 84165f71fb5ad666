//! Watch streams, as their clients see them: `blackbox/watch.rs`.

use holdfast_core::base::WatchId;
use holdfast_core::boundary::{EventKind, StreamOp, WatchCreate};

use super::cluster::ModelCluster;
use super::requests::*;
use super::watches::{change_events, compacted, watch_replaced, watched_puts};
use super::{Checker, Example, Steps, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(Checker::Clients, || ModelCluster::new(1), [events(), messages(), compactions()])
}

fn events() -> Vec<Steps> {
    vec![
        valid("a watch begins at an earlier revision, another at the next one", |c| {
            c.call(put("a", "1"));
            let stream = c.watch(WatchCreate { start_revision: 1, ..watch("a", ALL) });
            c.create(stream, watch("a", ALL), 1);
            c.call(put("a", "2"));
            c.deliver_events(stream, 0, 2..=3);
            c.deliver_events(stream, 1, 3..=3);
        }),
        valid("a watch does not receive an earlier key", |c| {
            let stream = c.watch(watch("b", ALL));
            c.call(put("a", "1"));
            c.call(put("b", "1"));
            c.deliver_events(stream, 0, 3..=3);
        }),
        refused("blackbox_watch", "a deletion is delivered as a put", |c| {
            let stream = watched_puts(c);
            c.call(delete("a", ""));
            c.deliver_events(stream, 0, 2..=5);
            change_events(c, stream, |events| events[3].kind = EventKind::Put);
        }),
        valid("a stream ends before the last event", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=3);
        }),
    ]
}

fn messages() -> Vec<Steps> {
    vec![
        refused("blackbox_watch_order", "a watch that does not exist is canceled", |c| {
            let stream = c.watch(watch("a", ALL));
            c.deliver_cancel(stream, 1);
        }),
        refused("blackbox_watch_order", "a new watch has a negative id", |c| {
            let stream = c.open();
            c.create(stream, watch("a", ALL), -2);
        }),
        refused("blackbox_watch_order", "an event has no watch", |c| {
            let stream = watched_puts(c);
            c.stream_op(stream, StreamOp::Progress);
            c.deliver_events(stream, -1, 2..=4);
        }),
        refused("blackbox_watch_order", "a watch without an id is canceled", |c| {
            let stream = c.watch(watch("a", ALL));
            c.stream_op(stream, StreamOp::Progress);
            c.deliver_cancel(stream, -1);
        }),
    ]
}

fn compactions() -> Vec<Steps> {
    vec![
        valid("a watch ends because of a compaction, and its client cancels it", |c| {
            let stream = compacted(c, 1);
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(0) });
            c.deliver_cancel(stream, 0);
        }),
        refused("blackbox_watch_order", "a watch ends because of a compaction that was not requested", |c| {
            let stream = compacted(c, 1);
            c.last_message(stream).compact_revision = 2;
        }),
        refused("blackbox_watch_order", "a watch ends although its revision is not compacted", |c| {
            compacted(c, 3);
        }),
        refused("blackbox_watch_order", "a watch ends because of a later compaction", |c| {
            let stream = compacted(c, 1);
            let response = c.history.streams[stream].messages.pop().expect("just added");
            let call = c.history.ops[3].call;
            let at = response.0;
            c.history.streams[stream].messages.push((call, response.1));
            assert!(call < at);
        }),
        refused("blackbox_watch", "a deletion within a revision is missing after another compaction", |c| {
            c.call(put("a", "1"));
            watch_replaced(c, Some(2), |events| drop(events.remove(0)));
        }),
        refused("blackbox_watch", "a deletion within a revision is missing before the compaction", |c| {
            c.call(put("a", "1"));
            watch_replaced(c, None, |events| drop(events.remove(0)));
            c.call(compact(3));
        }),
        refused("blackbox_watch", "a compaction removes the deletion of another key", |c| {
            c.call(put("b", "1"));
            watch_replaced(c, Some(3), |events| drop(events.remove(0)));
        }),
        refused("blackbox_watch", "a previous value is missing after an earlier compaction", |c| {
            c.call(put("b", "1"));
            c.call(put("a", "1"));
            let stream = c.watch(WatchCreate { prev_kv: true, ..watch("a", ALL) });
            c.call(put("a", "2"));
            c.call(compact(2));
            c.deliver_events(stream, 0, 4..=4);
        }),
        refused("blackbox_watch", "a previous value is missing before the compaction", |c| {
            c.call(put("a", "1"));
            let stream = c.watch(WatchCreate { prev_kv: true, ..watch("a", ALL) });
            c.call(put("a", "2"));
            c.deliver_events(stream, 0, 3..=3);
            c.call(compact(3));
        }),
    ]
}

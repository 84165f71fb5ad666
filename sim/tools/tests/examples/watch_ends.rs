//! Progress notifications, compactions, and the ends of streams: `checks/history/watch.rs`.

use holdfast_core::base::{MemberId, WatchId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchResponse};
use holdfast_sim::history::Lull;

use super::cluster::ModelCluster;
use super::requests::*;
use super::watches::{COMPACTED, change_events, compacted, replace, watch_replaced, watched_puts};
use super::{Checker, Example, Steps, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(
        Checker::Log,
        || ModelCluster::new(1),
        [compactions(), replaced_changes(), progress(), silence(), excused_silence(), ends(), lulls()],
    )
}

fn compactions() -> Vec<Steps> {
    vec![
        valid("a watch ends because its revision is compacted", |c| {
            compacted(c, 1);
        }),
        refused("watch", "a watch ends because of a compaction that did not happen", |c| {
            let stream = compacted(c, 1);
            c.last_message(stream).compact_revision = 4;
        }),
        refused("watch", "a watch ends although its revision is not compacted", |c| {
            let stream = c.watch(WatchCreate { start_revision: 3, ..watch("a", ALL) });
            c.call(put("a", "1"));
            c.call(put("a", "2"));
            c.call(compact(3));
            c.deliver_compaction(stream, 0, 3);
        }),
        refused("watch", "a watch ends twice because of a compaction", |c| {
            let stream = compacted(c, 1);
            let again = c.last_message(stream).clone();
            c.deliver(stream, again);
        }),
        refused("watch", "a compacted watch receives an event", |c| {
            let stream = compacted(c, 1);
            c.deliver_events(stream, 0, 2..=4);
        }),
        refused("watch", "the end of a compacted watch has a revision", |c| {
            let stream = compacted(c, 1);
            c.last_message(stream).revision = 3;
        }),
        refused("watch", "a compacted watch is not canceled", |c| {
            let stream = compacted(c, 1);
            c.last_message(stream).canceled = false;
        }),
        refused("watch", "the end of a compacted watch has a reason", |c| {
            let stream = compacted(c, 1);
            c.last_message(stream).cancel_reason = COMPACTED;
        }),
        valid("a client cancels a compacted watch, with or without a response", |c| {
            let stream = compacted(c, 1);
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(0) });
            c.create(stream, watch("a", ALL), 1);
        }),
    ]
}

fn replaced_changes() -> Vec<Steps> {
    vec![
        valid("a compaction removes a deletion within a revision", |c| {
            c.call(put("a", "1"));
            watch_replaced(c, Some(3), |events| drop(events.remove(0)));
        })
        .for_clients(None),
        refused("watch", "a deletion within a revision is missing without a compaction", |c| {
            c.call(put("a", "1"));
            watch_replaced(c, None, |events| drop(events.remove(0)));
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "a compaction removes the last change of a key", |c| {
            c.call(put("a", "1"));
            watch_replaced(c, Some(3), |events| drop(events.pop()));
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "a compaction removes the deletion of another key", |c| {
            c.call(put("a", "1"));
            c.call(put("b", "1"));
            c.call(replace());
            c.call(compact(4));
            let stream = c.watch(WatchCreate { start_revision: 4, ..watch("a", ALL) });
            c.deliver_events(stream, 0, 4..=4);
            change_events(c, stream, |events| drop(events.remove(1)));
        }),
    ]
}

fn progress() -> Vec<Steps> {
    vec![
        valid("a client requests progress, and a watch reports it by itself", |c| {
            let stream = c.watch(WatchCreate { progress_notify: true, ..watch("a", ALL) });
            c.stream_op(stream, StreamOp::Progress);
            c.call(put("a", "1"));
            c.deliver_events(stream, 0, 2..=2);
            c.deliver(stream, c.message(-1));
            c.deliver(stream, c.message(0));
        })
        .for_clients(None),
        refused("watch", "progress is reported without a request", |c| {
            let stream = c.watch(watch("a", ALL));
            c.deliver(stream, c.message(-1));
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a stream without watches reports progress", |c| {
            let stream = c.open();
            c.stream_op(stream, StreamOp::Progress);
            c.deliver(stream, c.message(-1));
        }),
        refused("watch", "a watch reports progress without having been asked to", |c| {
            let stream = c.watch(watch("a", ALL));
            c.deliver(stream, c.message(0));
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "progress is reported before an event was delivered", |c| {
            let stream = watched_puts(c);
            c.stream_op(stream, StreamOp::Progress);
            c.deliver(stream, c.message(-1));
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "progress is reported for a revision before the last event", |c| {
            let stream = watched_puts(c);
            c.stream_op(stream, StreamOp::Progress);
            c.deliver_events(stream, 0, 2..=4);
            let response = WatchResponse { revision: 2, ..c.message(-1) };
            c.deliver(stream, response);
        })
        .for_clients(Some("blackbox_watch_order")),
        refused("watch", "a compacted watch reports progress", |c| {
            c.put_and_compact(3);
            let create = WatchCreate { start_revision: 1, progress_notify: true, ..watch("a", ALL) };
            let stream = c.watch(create);
            c.deliver_compaction(stream, 0, 3);
            c.deliver(stream, c.message(0));
        }),
        valid("the progress of a stream does not concern a compacted watch", |c| {
            let stream = compacted(c, 1);
            c.stream_op(stream, StreamOp::Progress);
            c.deliver(stream, c.message(-1));
        }),
    ]
}

/// A watch that reports its progress.
fn reporting(start_revision: i64) -> WatchCreate {
    WatchCreate { progress_notify: true, start_revision, ..watch("a", ALL) }
}

/// Without faults, an idle watch that reports its progress does so at least every 10 s.
fn silence() -> Vec<Steps> {
    vec![
        refused("watch", "an idle watch does not report its progress", |c| {
            c.watch(reporting(0));
            c.recover();
            c.wait(20.0);
        }),
        refused("watch", "a watch of the next revision does not report its progress", |c| {
            c.call(put("a", "1"));
            c.watch(reporting(3));
            c.recover();
            c.wait(20.0);
        }),
        valid("a watch of a revision that was made after the faults need not report its progress", |c| {
            c.watch(reporting(3));
            c.recover();
            c.call(put("a", "1"));
            c.wait(20.0);
        }),
        valid("a watch need not report its progress", |c| {
            c.watch(watch("a", ALL));
            c.recover();
            c.wait(20.0);
        }),
        valid("an idle watch reports its progress", |c| {
            let stream = c.watch(reporting(0));
            c.recover();
            c.wait(9.0);
            c.deliver(stream, c.message(0));
            c.wait(9.0);
        }),
        valid("a watch receives events, so it need not report its progress", |c| {
            let stream = c.watch(reporting(0));
            c.recover();
            c.wait(9.0);
            c.call(put("a", "1"));
            c.deliver_events(stream, 0, 2..=2);
            c.wait(9.0);
        }),
    ]
}

/// A watch that cannot report its progress need not do so.
fn excused_silence() -> Vec<Steps> {
    vec![
        valid("a watch of a later revision does not report its progress", |c| {
            c.watch(reporting(9));
            c.recover();
            c.wait(20.0);
        }),
        valid("a watch with undelivered events does not report its progress", |c| {
            c.watch(reporting(0));
            c.recover();
            c.call(put("a", "1"));
            c.wait(20.0);
        }),
        valid("the stream of an idle watch is closed", |c| {
            let stream = c.watch(reporting(0));
            c.recover();
            c.wait(5.0);
            c.stream_op(stream, StreamOp::Close);
            c.wait(20.0);
        }),
        valid("a compacted watch does not report its progress", |c| {
            c.put_and_compact(3);
            let stream = c.watch(reporting(1));
            c.deliver_compaction(stream, 0, 3);
            c.recover();
            c.wait(20.0);
        }),
        valid("a removed member does not report progress", |c| {
            c.watch(reporting(0));
            c.history.ids[0] = MemberId(99);
            c.recover();
            c.wait(20.0);
        }),
    ]
}

/// A stream that is open until the end without faults receives everything.
fn ends() -> Vec<Steps> {
    vec![
        valid("an open stream has received everything", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=4);
            c.history.streams[stream].stays_open = true;
        })
        .for_clients(None),
        refused("watch", "an open stream lacks the last event", |c| {
            let stream = watched_puts(c);
            c.deliver_events(stream, 0, 2..=3);
            c.history.streams[stream].stays_open = true;
        })
        .for_clients(Some("blackbox_watch")),
        refused("watch", "an open stream lacks the response to a request", |c| {
            let stream = c.watch(watch("a", ALL));
            c.stream_op(stream, StreamOp::Create(watch("a", ALL)));
            c.history.streams[stream].stays_open = true;
        }),
        refused("watch", "an open stream lacks the response to a cancel request", |c| {
            let stream = c.watch(watch("a", ALL));
            c.stream_op(stream, StreamOp::Cancel { watch_id: WatchId(0) });
            c.history.streams[stream].stays_open = true;
        }),
        valid("a compacted watch on an open stream receives nothing", |c| {
            let stream = compacted(c, 1);
            c.history.streams[stream].stays_open = true;
        }),
    ]
}

/// A watch of `a` has received nothing when its member is idle after a put of this key.
fn rest_after_put(c: &mut ModelCluster, key: &'static str) {
    let stream = c.watch(watch("a", ""));
    c.call(put(key, "1"));
    let lull = Lull { at: c.moment(), applied: c.history.log.len() as u64 };
    c.history.lulls.insert(stream, vec![lull]);
}

fn lulls() -> Vec<Steps> {
    vec![
        valid("a member is idle, and has no event for a watch", |c| rest_after_put(c, "b")),
        refused("watch", "a member is idle, but has not delivered an event", |c| rest_after_put(c, "a")),
    ]
}

//! Messages that wait to be sent to one member on one connection.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use holdfast_core::peer::PeerMessage;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::{ConnectionKind, DialFailure};

/// Limits of the queued bytes. That for messages holds 1.5 seconds of 20,000 small puts a second, so that no message is
/// lost if the other member pauses for a moment. That for snapshots is twice what the leader has in flight.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
const SNAPSHOT_BYTES_MAX: usize = 8 << 20;

/// A running member answers a new connection within this time and these round trips: for the name, TCP, TLS and the
/// hello, and one to spare.
const ANSWER_TIME_MIN: Duration = Duration::from_millis(50);
const ANSWER_ROUND_TRIPS: u32 = 5;

/// Whether a message was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PostResult {
    Queued,
    /// The message was dropped because the outbox is full.
    Full,
    /// The message was dropped because the other member cannot be reached.
    Unreachable,
}

/// The outboxes of one other member, one for each kind of connection.
#[derive(Clone, Debug)]
pub struct Outboxes {
    pub messages: Arc<Outbox>,
    pub snapshots: Arc<Outbox>,
}

impl Default for Outboxes {
    fn default() -> Outboxes {
        Outboxes::within(usize::MAX)
    }
}

impl Outboxes {
    /// Outboxes in which the messages other than snapshots take at most so much memory.
    pub(super) fn within(bytes_max: usize) -> Outboxes {
        let messages =
            Outbox { bytes_max: bytes_max.min(MESSAGE_BYTES_MAX), ..Outbox::new(ConnectionKind::Messages) };
        Outboxes { messages: Arc::new(messages), snapshots: Arc::new(Outbox::new(ConnectionKind::Snapshots)) }
    }

    pub fn of(&self, kind: ConnectionKind) -> &Arc<Outbox> {
        match kind {
            ConnectionKind::Messages => &self.messages,
            ConnectionKind::Snapshots => &self.snapshots,
        }
    }

    /// Why the last attempt to connect failed. Each failure is returned once. A connection for snapshots can fail while
    /// one for messages is open.
    pub fn take_failure(&self) -> Option<DialFailure> {
        let messages = self.messages.take_failure();
        let snapshots = self.snapshots.take_failure();
        messages.or(snapshots)
    }
}

/// A queue with a limit in bytes. The core loop adds messages, and the connection that this member opened sends them.
/// While there is no such connection, the newest one that the other member opened sends them.
#[derive(Debug)]
pub struct Outbox {
    kind: ConnectionKind,
    bytes_max: usize,
    queue: Mutex<Queue>,
    /// Wakes the connection that this member opens.
    filled: Notify,
    /// Wakes the connections that the other member opened.
    filled_for_accepted: Notify,
    /// Ends the pause before the next attempt to connect.
    woken: Notify,
    /// Wakes `silence`.
    cut_off: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<PeerMessage>,
    bytes: usize,
    /// The connection that this member opened is established.
    is_connected: bool,
    /// The last attempt to connect failed, and the next one has not begun. Messages are dropped unless the other member
    /// has opened a connection.
    is_down: bool,
    /// Why the last attempt to connect failed, if that was not reported yet.
    failure: Option<DialFailure>,
    /// The last attempt to connect found that no process listens.
    is_port_closed: bool,
    /// That of the last probe on the open connection.
    round_trip: Duration,
    /// It outlasts a connection, and rises slowly, since a single probe may have waited behind long messages.
    usual_round_trip: Option<Duration>,
    /// While there is no connection: when the other member counts as silent.
    answer_due: Option<Instant>,
    /// The other member has given a sign of life since the last connection ended.
    has_answered: bool,
    /// `answer_due` has passed, and the core has not been told yet.
    is_silent: bool,
    /// Numbers of the open connections that the other member opened, ascending. The newest one sends the messages. It
    /// may end before an older one.
    accepted: Vec<u64>,
    /// The number of connections that the other member has opened since the start.
    accepted_count: u64,
    /// The other member needs a connection from this one, even if there is nothing to send.
    is_requested: bool,
    is_closed: bool,
}

impl Queue {
    /// Whether the accepted connection with this number sends the messages.
    fn is_for_accepted(&self, number: u64) -> bool {
        !self.is_connected && self.accepted.last() == Some(&number)
    }

    fn on_answer(&mut self) {
        self.is_port_closed = false;
        self.has_answered = true;
        self.answer_due = None;
        self.is_silent = false;
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }

    fn take(&mut self, bytes_max: usize) -> Vec<PeerMessage> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(message) = self.messages.front() {
            let next = message.size_hint();
            if !taken.is_empty() && bytes + next > bytes_max {
                break;
            }
            bytes += next;
            taken.extend(self.messages.pop_front());
        }
        self.bytes -= bytes;
        taken
    }
}

impl Outbox {
    pub fn new(kind: ConnectionKind) -> Outbox {
        Outbox {
            kind,
            bytes_max: match kind {
                ConnectionKind::Messages => MESSAGE_BYTES_MAX,
                ConnectionKind::Snapshots => SNAPSHOT_BYTES_MAX,
            },
            queue: Mutex::default(),
            filled: Notify::new(),
            filled_for_accepted: Notify::new(),
            woken: Notify::new(),
            cut_off: Notify::new(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no thread panics while it holds the lock")
    }

    /// Queues a message, or drops it.
    pub fn post(&self, message: PeerMessage) -> PostResult {
        let bytes = message.size_hint();
        let mut queue = self.queue();
        if queue.is_closed || (queue.is_down && queue.accepted.is_empty()) {
            return PostResult::Unreachable;
        }
        if !queue.messages.is_empty() && queue.bytes + bytes > self.bytes_max {
            return PostResult::Full;
        }
        // The core sends a chunk again if it is not acknowledged in time. On a slow connection the first copy may still
        // wait here, and a second one would delay the transfer further.
        if self.kind == ConnectionKind::Snapshots && queue.messages.contains(&message) {
            return PostResult::Queued;
        }
        queue.bytes += bytes;
        queue.messages.push_back(message);
        let is_for_accepted = !queue.is_connected && !queue.accepted.is_empty();
        drop(queue);
        if is_for_accepted {
            self.filled_for_accepted.notify_waiters()
        } else {
            self.filled.notify_one()
        }
        PostResult::Queued
    }

    /// Takes the oldest messages, up to `bytes_max`, and at least one if there is any.
    pub fn take(&self, bytes_max: usize) -> Vec<PeerMessage> {
        self.queue().take(bytes_max)
    }

    /// Waits until a message is queued or the outbox is closed.
    pub async fn filled(&self) {
        self.until(|queue| !queue.messages.is_empty()).await;
    }

    /// Waits until this member must open a connection: there are messages and no accepted connection that could send
    /// them, or the other member has requested one.
    pub async fn needs_connection(&self) {
        self.until(|queue| queue.is_requested || (!queue.messages.is_empty() && queue.accepted.is_empty()))
            .await;
    }

    /// Waits until the condition is true or the outbox is closed.
    async fn until(&self, condition: impl Fn(&Queue) -> bool) {
        loop {
            let filled = self.filled.notified();
            {
                let queue = self.queue();
                if queue.is_closed || condition(&queue) {
                    return;
                }
            }
            filled.await;
        }
    }

    /// Makes this member open a connection, because the other member needs one.
    pub fn request_connection(&self) {
        self.queue().is_requested = true;
        self.filled.notify_one();
    }

    /// Returns whether a connection was requested since the last call.
    pub fn take_request(&self) -> bool {
        std::mem::take(&mut self.queue().is_requested)
    }

    /// Records that this member has opened a connection, which sends all messages from now on. Messages in flight on an
    /// earlier connection may arrive after later ones.
    pub fn on_connected(&self) {
        let mut queue = self.queue();
        (queue.is_connected, queue.failure) = (true, None);
        queue.on_answer();
    }

    /// Records that the connection that this member opened has ended.
    pub fn on_disconnected(&self) {
        let mut queue = self.queue();
        queue.is_connected = false;
        queue.round_trip = Duration::ZERO;
        self.expect_answer(&mut queue);
        drop(queue);
        self.filled_for_accepted.notify_waiters();
    }

    /// Records that this member cannot open a connection. If the other member has not opened one either, drops all
    /// messages, as well as further ones until `begin_attempt`, and returns true.
    pub fn on_connect_failed(&self, failure: DialFailure) -> bool {
        let mut queue = self.queue();
        (queue.is_down, queue.failure) = (true, Some(failure));
        let is_cut_off = queue.accepted.is_empty();
        if is_cut_off {
            queue.clear();
        }
        is_cut_off
    }

    /// Records whether the last attempt has found that no process listens.
    pub(super) fn set_port_closed(&self, is_closed: bool) {
        self.queue().is_port_closed = is_closed;
    }

    /// Whether the process of the other member seems to have ended. Behind a firewall that rejects connections, or a
    /// proxy that restarts, it would still have its own connection to this member.
    pub fn has_peer_ended(&self) -> bool {
        let queue = self.queue();
        queue.is_port_closed && !queue.has_answered
    }

    /// Waits until all connections have ended, and the other member has then given no sign of life in time.
    pub(super) async fn silence(&self) {
        loop {
            let changed = self.cut_off.notified();
            let answer_due = self.queue().answer_due;
            match answer_due {
                Some(due) => sleep_until(due).await,
                None => changed.await,
            }

            let mut queue = self.queue();
            if queue.answer_due.take_if(|due| *due <= Instant::now()).is_some() {
                queue.is_silent = true;
                return;
            }
        }
    }

    /// Whether the other member has answered no new connection in time. Each such silence is returned once.
    pub fn take_silence(&self) -> bool {
        std::mem::take(&mut self.queue().is_silent)
    }

    /// Begins to wait for an answer, if the connection that has just ended was the last one.
    fn expect_answer(&self, queue: &mut Queue) {
        if !queue.is_connected && queue.accepted.is_empty() {
            let patience = ANSWER_TIME_MIN + ANSWER_ROUND_TRIPS * queue.usual_round_trip.unwrap_or_default();
            queue.has_answered = false;
            queue.answer_due = Some(Instant::now() + patience);
            self.cut_off.notify_one();
        }
    }

    /// The latest round trip to the other member; zero without a connection.
    pub fn round_trip(&self) -> Duration {
        self.queue().round_trip
    }

    pub(super) fn set_round_trip(&self, took: Duration) {
        let mut queue = self.queue();
        queue.round_trip = took;
        queue.usual_round_trip = Some(queue.usual_round_trip.map_or(took, |usual| took.min(2 * usual)));
    }

    /// Records that only a connection that the other member opens can send messages, until `begin_attempt`.
    pub fn rely_on_accepted(&self) {
        self.queue().is_down = true;
    }

    fn take_failure(&self) -> Option<DialFailure> {
        self.queue().failure.take()
    }

    /// Records that another attempt to connect begins. New messages wait for its result.
    pub fn begin_attempt(&self) {
        self.queue().is_down = false;
    }

    /// Records a hello of the other member, which shows that an attempt to connect is worthwhile.
    pub fn on_hello(&self) {
        self.queue().on_answer();
        self.wake();
    }

    /// Ends the pause before the next attempt.
    pub fn wake(&self) {
        self.woken.notify_one();
    }

    /// Waits for `wake` or `close`.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }

    /// Adds a connection that the other member opened. Returns its number, and whether messages on an earlier one may
    /// be lost.
    pub fn attach(&self) -> (u64, bool) {
        let mut queue = self.queue();
        queue.on_answer();
        queue.accepted_count += 1;
        let number = queue.accepted_count;
        let is_lost = !queue.accepted.is_empty() && !queue.is_connected;
        queue.accepted.push(number);
        drop(queue);
        self.filled_for_accepted.notify_waiters();
        (number, is_lost)
    }

    /// Removes an accepted connection that has ended. Returns whether messages on it may be lost.
    pub fn detach(&self, number: u64) -> bool {
        let mut queue = self.queue();
        let was_in_use = queue.is_for_accepted(number);
        queue.accepted.retain(|accepted| *accepted != number);
        self.expect_answer(&mut queue);
        if queue.accepted.is_empty() && queue.is_down {
            queue.clear();
        }
        drop(queue);
        self.filled.notify_one();
        self.filled_for_accepted.notify_waiters();
        was_in_use
    }

    /// Returns whether the accepted connection with this number sends the messages, and whether there are any.
    pub fn accepted_use(&self, number: u64) -> (bool, bool) {
        let queue = self.queue();
        (queue.is_for_accepted(number), !queue.messages.is_empty())
    }

    /// Waits until the accepted connection with this number has a message to send.
    pub async fn filled_for_accepted(&self, number: u64) {
        loop {
            let filled = self.filled_for_accepted.notified();
            if self.accepted_use(number) == (true, true) {
                return;
            }
            filled.await;
        }
    }

    /// Like `take`, for the accepted connection with this number. Returns nothing if another connection sends the
    /// messages.
    pub fn take_for_accepted(&self, number: u64, bytes_max: usize) -> Vec<PeerMessage> {
        let mut queue = self.queue();
        if queue.is_for_accepted(number) { queue.take(bytes_max) } else { Vec::new() }
    }

    /// Closes the outbox permanently. Its connection ends when it has sent the remaining messages.
    pub fn close(&self) {
        self.queue().is_closed = true;
        self.filled.notify_one();
        self.woken.notify_one();
    }

    pub fn is_closed(&self) -> bool {
        self.queue().is_closed
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_core::base::LogIndex;
    use holdfast_core::peer::{Proposal, SnapshotChunk};

    use super::*;

    fn forward(len: usize) -> PeerMessage {
        PeerMessage::Forward { commands: vec![Proposal::Command(Bytes::from(vec![0; len]))] }
    }

    fn chunk(number: u64) -> PeerMessage {
        let bytes = Bytes::from(vec![0; 1 << 20]);
        PeerMessage::SnapshotChunk(SnapshotChunk {
            transfer: 1,
            number,
            index: LogIndex(1),
            bytes,
            last: None,
        })
    }

    fn failure() -> DialFailure {
        DialFailure { url: "http://a:1".to_owned(), why: "connection refused".to_owned() }
    }

    #[tokio::test]
    async fn closed_port_is_no_evidence_after_a_hello() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        outbox.on_connected();
        outbox.on_disconnected();
        outbox.set_port_closed(true);
        assert!(outbox.has_peer_ended());

        outbox.on_hello();
        outbox.set_port_closed(true);
        assert!(!outbox.has_peer_ended());
    }

    #[tokio::test(start_paused = true)]
    async fn member_is_silent_five_round_trips_after_its_last_connection() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        let falls_silent_within =
            async |ms| tokio::time::timeout(Duration::from_millis(ms), outbox.silence()).await.is_ok();
        outbox.on_connected();
        outbox.set_round_trip(Duration::from_millis(10));
        let (accepted, _) = outbox.attach();

        outbox.on_disconnected();
        assert!(!falls_silent_within(1000).await, "its own connection is open");

        outbox.detach(accepted);
        assert!(!falls_silent_within(95).await);
        assert!(falls_silent_within(10).await);
        assert_eq!(
            [outbox.take_silence(), outbox.take_silence(), outbox.has_peer_ended()],
            [true, false, false]
        );

        outbox.on_connected();
        outbox.on_disconnected();
        outbox.on_hello();
        assert!(!falls_silent_within(1000).await, "it has answered");
    }

    #[test]
    fn full_outbox_drops_messages_but_empty_one_accepts_any_size() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        assert_eq!(outbox.post(forward(MESSAGE_BYTES_MAX + 1)), PostResult::Queued);
        assert_eq!(outbox.post(forward(1)), PostResult::Full);
        assert_eq!(outbox.take(1).len(), 1);
        assert_eq!(outbox.post(forward(1)), PostResult::Queued);
    }

    #[test]
    fn messages_are_taken_in_order_up_to_the_limit() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        for len in [10, 20, 30] {
            assert_eq!(outbox.post(forward(len)), PostResult::Queued);
        }
        let two = forward(10).size_hint() + forward(20).size_hint();
        assert_eq!(outbox.take(two), [forward(10), forward(20)]);
        assert_eq!(outbox.take(1), [forward(30)]);
        assert_eq!(outbox.take(1), []);
    }

    #[test]
    fn messages_are_dropped_while_the_member_is_unreachable() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        outbox.post(forward(1));
        assert!(outbox.on_connect_failed(failure()));
        assert_eq!(outbox.post(forward(1)), PostResult::Unreachable);
        assert_eq!(outbox.take(1), []);
        outbox.begin_attempt();
        assert_eq!(outbox.post(forward(1)), PostResult::Queued);
        outbox.close();
        assert_eq!(outbox.post(forward(1)), PostResult::Unreachable);
    }

    #[test]
    fn accepted_connection_sends_messages_while_this_member_cannot_connect() {
        let outbox = Outbox::new(ConnectionKind::Messages);
        let (number, is_lost) = outbox.attach();
        assert!(!is_lost);
        assert!(!outbox.on_connect_failed(failure()), "the accepted connection is open");
        assert_eq!(outbox.post(forward(1)), PostResult::Queued);
        assert_eq!(outbox.take_for_accepted(number, 1), [forward(1)]);

        outbox.on_connected();
        assert_eq!(outbox.take_failure(), None);
        assert_eq!(outbox.post(forward(2)), PostResult::Queued);
        assert_eq!(outbox.take_for_accepted(number, 1), []);
        assert_eq!(outbox.take(1), [forward(2)]);
        outbox.on_disconnected();
        assert!(!outbox.on_connect_failed(failure()));

        // The other member has restarted.
        let (next, is_lost) = outbox.attach();
        assert!(is_lost, "messages on the earlier connection may be lost");
        outbox.post(forward(3));
        assert_eq!(outbox.take_for_accepted(number, 1), []);
        // The newest connection may end first.
        assert!(outbox.detach(next));
        assert_eq!(outbox.take_for_accepted(number, 1), [forward(3)]);
        assert!(outbox.detach(number));
        assert_eq!(outbox.post(forward(4)), PostResult::Unreachable);
        assert_eq!(outbox.take(1), [], "no message waits while there is no connection");
    }

    #[test]
    fn failure_of_the_snapshot_connection_is_returned_once() {
        let outboxes = Outboxes::default();
        outboxes.messages.on_connected();
        assert_eq!(outboxes.take_failure(), None);
        outboxes.snapshots.on_connect_failed(failure());
        assert_eq!(outboxes.take_failure(), Some(failure()));
        assert_eq!(outboxes.take_failure(), None);
    }

    #[test]
    fn repeated_chunk_is_queued_once() {
        let outbox = Outbox::new(ConnectionKind::Snapshots);
        for number in [0, 1, 0, 1, 2] {
            assert_eq!(outbox.post(chunk(number)), PostResult::Queued);
        }
        assert_eq!(outbox.take(usize::MAX), [chunk(0), chunk(1), chunk(2)]);
    }
}

//! What a member sends on a connection that another one opened: responses to probes, and messages while it cannot
//! open a connection itself.
//!
//! In etcd, too, messages flow in either direction: a member receives on the connections that it opens, and opens
//! another one to send only while the other member has none.
//! Source: etcd 3.7.4 server/etcdserver/api/rafthttp/{peer,stream}.go.

use std::future::pending;
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::proto::holdfast::{PeerFrame, Unreachable};
use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;
use prometheus::IntCounter;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::outbox::{Outbox, Outboxes};
use super::receive::LastReceived;
use super::{ConnectionKind, FRAME_BYTES_MAX, PeerEvent, REPORT_EVERY, Shared};

/// Delay before a connection that another member opened may be used for messages. Usually this member can open one of
/// its own within this time, and then the messages never change to another connection.
const ATTACH_AFTER: Duration = Duration::from_millis(200);

/// Interval between two checks of a connection.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The sending half of a connection that another member opened.
pub(super) struct SendingHalf {
    pub shared: Shared,
    pub to: MemberId,
    pub kind: ConnectionKind,
    pub frames: mpsc::Sender<Result<PeerFrame, Status>>,
    pub last_received: watch::Receiver<LastReceived>,
    /// When the last frame was sent, which at first is the hello.
    pub sent_at: Instant,
    /// The outboxes for the other member. Their sender is dropped if the core loop has none for it.
    pub outboxes: oneshot::Receiver<Outboxes>,
}

impl SendingHalf {
    /// Sends until the connection ends. Errors: why this member ends it.
    pub async fn send(self) -> Result<(), Status> {
        let SendingHalf { shared, to, kind, frames, mut last_received, mut sent_at, outboxes } = self;
        let mut outboxes = pin!(receive_after_delay(outboxes));
        let mut attached: Option<AttachedOutbox> = None;
        let mut next = PeerFrame::default();
        let mut check_at = Instant::now() + CHECK_EVERY;
        // Probes can wait behind long messages for longer than the other member's read timeout. So a check sends an
        // empty frame if any has arrived since the last one that was sent.
        let mut owes_frame = false;
        loop {
            let ready = async {
                if next.probe == 0 && next.unreachable.is_none() && !owes_frame {
                    match &attached {
                        Some(attached) => attached.outbox.filled_for_accepted(attached.number).await,
                        None => pending().await,
                    }
                }
                frames.reserve().await
            };
            tokio::select! {
                biased;
                outboxes = &mut outboxes, if attached.is_none() => {
                    attached = Some(AttachedOutbox::new(shared.clone(), to, kind, outboxes));
                }
                changed = last_received.changed() => match changed {
                    Ok(()) => next.probe = last_received.borrow_and_update().probe,
                    // The receiving half has ended, and returns the reason.
                    Err(_) => return pending().await,
                },
                () = sleep_until(check_at) => {
                    check_at = Instant::now() + CHECK_EVERY;
                    let received_at = last_received.borrow().at;
                    owes_frame = received_at > sent_at;
                    if let Some(attached) = &mut attached {
                        attached.check(received_at).map_err(Status::unavailable)?;
                        next.unreachable = next.unreachable.take().or_else(|| attached.due_report());
                    }
                }
                permit = ready => {
                    // The other side has closed the connection.
                    let Ok(permit) = permit else { return Ok(()) };
                    let mut frame = take(&mut next);
                    if frame.probe > 0 {
                        frame.hello = shared.introductions.recent(to);
                    }
                    if let Some(attached) = &mut attached {
                        frame.messages = attached.take();
                    }
                    permit.send(Ok(frame));
                    (sent_at, owes_frame) = (Instant::now(), false);
                }
            }
        }
    }
}

/// Returns the outboxes `ATTACH_AFTER` after they arrive, or never if their sender is dropped.
async fn receive_after_delay(outboxes: oneshot::Receiver<Outboxes>) -> Outboxes {
    match outboxes.await {
        Ok(outboxes) => {
            sleep(ATTACH_AFTER).await;
            outboxes
        }
        Err(_) => pending().await,
    }
}

/// The outbox whose messages this connection sends while this member has not opened a connection itself.
struct AttachedOutbox {
    shared: Shared,
    to: MemberId,
    kind: ConnectionKind,
    outboxes: Outboxes,
    /// The outbox in `outboxes` for connections of this `kind`.
    outbox: Arc<Outbox>,
    /// The number of this connection in the outbox.
    number: u64,
    sent_bytes: IntCounter,
    /// The earliest time for the next report to the other member that this one cannot connect to it. The first report
    /// is sent at once, since the other member has to open a connection for snapshots.
    report_at: Instant,
    /// Since when messages have waited without any being sent.
    stalled_since: Option<Instant>,
    /// Whether this connection is counted as active.
    is_active: bool,
}

impl AttachedOutbox {
    fn new(shared: Shared, to: MemberId, kind: ConnectionKind, outboxes: Outboxes) -> AttachedOutbox {
        let outbox = Arc::clone(outboxes.of(kind));
        let (number, is_lost) = outbox.attach();
        // Earlier attempts may have failed only because the other member was not running. Only a new attempt shows
        // whether this member can connect to it.
        outboxes.take_failure();
        let sent_bytes = shared.metrics.sent_bytes.with_label_values(&[&format!("{to:x}")]);
        let report_at = Instant::now();
        let attached = AttachedOutbox {
            shared,
            to,
            kind,
            outboxes,
            outbox,
            number,
            sent_bytes,
            report_at,
            stalled_since: None,
            is_active: false,
        };
        if is_lost {
            attached.report_lost();
        }
        attached
    }

    /// Takes the next messages, encoded.
    fn take(&mut self) -> Vec<bytes::Bytes> {
        self.stalled_since = None;
        let messages = self.outbox.take_for_accepted(self.number, FRAME_BYTES_MAX);
        if !messages.is_empty() {
            self.count(true);
        }
        let messages: Vec<_> = messages.iter().map(PeerMessage::encode).collect();
        self.sent_bytes.inc_by(messages.iter().map(|bytes| bytes.len() as u64).sum());
        messages
    }

    /// Checks the timeouts of a connection in use. Errors: the other member has stopped sending or receiving.
    fn check(&mut self, received_at: Instant) -> Result<(), &'static str> {
        let now = Instant::now();
        let (is_in_use, is_waiting) = self.outbox.accepted_use(self.number);
        self.count(self.is_active && is_in_use);
        if !is_in_use {
            return Ok(());
        }
        self.stalled_since = is_waiting.then(|| self.stalled_since.unwrap_or(now));
        if now - received_at > self.shared.timeouts.read {
            return Err("the member has stopped sending");
        }
        match self.stalled_since {
            Some(since) if now - since > self.shared.timeouts.write => {
                Err("the member has stopped receiving")
            }
            _ => Ok(()),
        }
    }

    /// The next report that this member cannot connect to the other one, if there is one and it is due.
    fn due_report(&mut self) -> Option<Unreachable> {
        let now = Instant::now();
        if self.kind != ConnectionKind::Messages || now < self.report_at {
            return None;
        }
        let failure = self.outboxes.take_failure()?;
        self.report_at = now + REPORT_EVERY;
        Some(Unreachable { url: failure.url, why: failure.why })
    }

    /// Counts this connection as active or inactive.
    fn count(&mut self, is_active: bool) {
        if self.kind == ConnectionKind::Messages && self.is_active != is_active {
            self.is_active = is_active;
            self.shared.count_active(self.to, is_active);
        }
    }

    /// Reports that messages on this connection may be lost.
    fn report_lost(&self) {
        if self.kind == ConnectionKind::Messages {
            self.shared.report(PeerEvent::Unreachable { member: self.to });
        }
    }
}

impl Drop for AttachedOutbox {
    fn drop(&mut self) {
        if self.outbox.detach(self.number) {
            self.report_lost();
        }
        if self.is_active {
            self.count(false);
            self.shared.count_disconnected(self.to);
        }
    }
}

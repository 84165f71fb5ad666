//! Receives messages from another member, on a connection that either side opened.

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::PeerMessage;
use prometheus::IntCounter;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::error::ReceiveError;
use super::{Greeting, PeerEvent, PeerNote, Shared};

/// Passes the messages of one member to the core.
pub(super) struct MessageReceiver {
    shared: Shared,
    from: MemberId,
    received_bytes: IntCounter,
    /// The verdict on the last introduction, until it has arrived.
    greeting: Option<oneshot::Receiver<Greeting>>,
}

impl MessageReceiver {
    pub fn new(shared: Shared, from: MemberId) -> MessageReceiver {
        let received_bytes = shared.metrics.received_bytes.with_label_values(&[&format!("{from:x}")]);
        MessageReceiver { shared, from, received_bytes, greeting: None }
    }

    /// Passes on the introduction of a frame, unless it is empty. Errors: the node has objected to an earlier one, and
    /// the connection must end.
    pub fn check_introduction(&mut self, received: Bytes) -> Result<(), ReceiveError> {
        match self.greeting.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(Greeting { objection: Some(objection), .. })) => {
                return Err(ReceiveError::Objection(objection));
            }
            // A core loop that is busy has at most one introduction of each connection in its queue.
            Some(Err(TryRecvError::Empty)) => return Ok(()),
            _ => self.greeting = None,
        }

        if !received.is_empty() {
            let introduction =
                Introduction::decode(received).map_err(ReceiveError::UnreadableIntroduction)?;
            self.greeting = Some(self.shared.introductions.ask(self.from, Some(introduction))?);
        }
        Ok(())
    }

    /// Passes messages to the core. Waits while the core still has `RECEIVED_BYTES_MAX` to process. Errors: a message
    /// cannot be decoded, and the connection must end.
    pub async fn receive(&self, messages: Vec<Bytes>) -> Result<(), ReceiveError> {
        let MessageReceiver { shared, from, received_bytes, .. } = self;
        for bytes in messages {
            received_bytes.inc_by(bytes.len() as u64);
            let permit = shared.reserve_bytes(bytes.len()).await;
            let message = PeerMessage::decode(bytes).map_err(|error| {
                shared.metrics.received_failures.with_label_values(&[&format!("{from:x}")]).inc();
                let why = ReceiveError::UnreadableMessage(error);
                shared.report(PeerEvent::Note(PeerNote::Refused { from: *from, why: why.to_string() }));
                why
            })?;
            shared.report(PeerEvent::Message { from: *from, message, permit });
        }
        Ok(())
    }
}

/// What a connection received last. The receiving half updates it, and the sending half reads it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastReceived {
    /// When the last frame arrived.
    pub at: Instant,
    /// The number of the last probe, or of the last response to a probe.
    pub probe: u64,
}

impl LastReceived {
    pub fn channel() -> (watch::Sender<LastReceived>, watch::Receiver<LastReceived>) {
        watch::channel(LastReceived { at: Instant::now(), probe: 0 })
    }

    /// Records the arrival of a frame. Only a frame with a probe wakes the sending half.
    pub fn update(sender: &watch::Sender<LastReceived>, probe: u64) {
        sender.send_if_modified(|last_received| {
            last_received.at = Instant::now();
            if probe > 0 {
                last_received.probe = probe;
            }
            probe > 0
        });
    }
}

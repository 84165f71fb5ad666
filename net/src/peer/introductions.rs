//! Passes the introductions of members (`holdfast_core::introduction`) between the connections and the core loop.
//!
//! The first one travels as the only message of the frame with the hello, and later ones as the `hello` of a probe and
//! of its response.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::introduction::{Introduction, Objection};
use tokio::sync::{mpsc, oneshot};

use super::error::ReceiveError;

/// The end of the connections.
#[derive(Clone, Debug)]
pub struct Introductions {
    meetings: mpsc::UnboundedSender<Meeting>,
    /// A recent introduction to each member, so that a probe need not wait for the core loop.
    recent: Arc<Mutex<BTreeMap<MemberId, Bytes>>>,
}

/// A connection needs the introduction of this member, and its verdict on the other one.
#[derive(Debug)]
pub struct Meeting {
    pub member: MemberId,
    /// `None`: that member has not introduced itself yet.
    pub introduction: Option<Introduction>,
    /// Whether that member has expected another one at this address.
    pub is_misdirected: bool,
    pub reply: oneshot::Sender<Greeting>,
}

/// The response to a `Meeting`.
#[derive(Debug, Default)]
pub struct Greeting {
    pub introduction: Bytes,
    pub objection: Option<Objection>,
    /// Whether that member belongs to this history, and was removed from it. A stranger with its id gets an objection.
    pub is_removed: bool,
}

impl Introductions {
    /// Also returns the end of the core loop.
    pub fn new() -> (Introductions, mpsc::UnboundedReceiver<Meeting>) {
        let (meetings, queue) = mpsc::unbounded_channel();
        (Introductions { meetings, recent: Arc::default() }, queue)
    }

    /// Replaces the introductions that probes carry.
    pub fn publish(&self, introductions: BTreeMap<MemberId, Bytes>) {
        *self.lock() = introductions;
    }

    /// Empty if there is none.
    pub(super) fn recent(&self, member: MemberId) -> Bytes {
        self.lock().get(&member).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Bytes>> {
        self.recent.lock().expect("no holder panics")
    }

    /// Asks the core loop without waiting for it. Errors: the introduction is not that of `member`.
    pub(super) fn ask(
        &self,
        member: MemberId,
        introduction: Option<Introduction>,
    ) -> Result<oneshot::Receiver<Greeting>, ReceiveError> {
        if introduction.as_ref().is_some_and(|introduction| introduction.sender() != member) {
            return Err(ReceiveError::OtherSender);
        }

        // If the core loop has ended, the receiver fails.
        let (reply, greeting) = oneshot::channel();
        self.meetings.send(Meeting { member, introduction, is_misdirected: false, reply }).ok();
        Ok(greeting)
    }

    /// Passes on an introduction that was meant for another member. Its connection is refused in any case, but
    /// only after the core loop has taken it, so that a member that redials cannot fill the queue.
    pub(super) async fn report_misdirected(&self, introduction: Introduction) {
        let member = introduction.sender();
        let (reply, taken) = oneshot::channel();
        self.meetings
            .send(Meeting { member, introduction: Some(introduction), is_misdirected: true, reply })
            .ok();
        taken.await.ok();
    }

    /// Returns when the node has taken the introduction, so that no message can overtake it.
    pub(super) async fn meet(
        &self,
        member: MemberId,
        introduction: Option<Introduction>,
    ) -> Result<Greeting, ReceiveError> {
        self.ask(member, introduction)?.await.map_err(|_| ReceiveError::Stopped)
    }
}

//! Questions about the replicated state, which the core loop answers between two turns.

use std::fmt;
use std::sync::Mutex;

use holdfast_core::state::State;
use tokio::sync::{Semaphore, oneshot};

use super::{CoreHandle, Inbound};
use crate::connection_memory::lock;

/// What a service wants from the core loop.
pub enum StateQuestion {
    /// It is dropped while the member has no whole state.
    Read(Box<dyn FnOnce(&State) + Send>),
    /// Becomes `FurtherInput::TimeWanted`.
    TimeWanted,
}

impl fmt::Debug for StateQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, StateQuestion::Read(_)) { "Read" } else { "TimeWanted" })
    }
}

#[derive(Debug)]
pub(super) struct StateQuestions {
    waiting: Mutex<Vec<StateQuestion>>,
    /// A read may take as long as a turn, so there is one at a time.
    reader: Semaphore,
}

impl Default for StateQuestions {
    fn default() -> StateQuestions {
        StateQuestions { waiting: Mutex::default(), reader: Semaphore::new(1) }
    }
}

impl CoreHandle {
    /// `None`: the core loop has ended, or the member is loading a snapshot.
    pub(crate) async fn read_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Option<T> {
        let _turn = self.shared.state_questions.reader.acquire().await.ok()?;
        let (reply, response) = oneshot::channel();
        self.ask(StateQuestion::Read(Box::new(move |state| {
            if !reply.is_closed() {
                reply.send(read(state)).ok();
            }
        })));

        tokio::select! {
            biased;
            response = response => response.ok(),
            () = self.stopped() => None,
        }
    }

    pub(crate) fn want_time(&self) {
        self.ask(StateQuestion::TimeWanted);
    }

    fn ask(&self, question: StateQuestion) {
        lock(&self.shared.state_questions.waiting).push(question);

        // An empty batch makes the loop look for questions. If the loop has ended, none is answered.
        self.send(Inbound::Batch(Vec::new())).ok();
    }

    pub fn take_state_questions(&self) -> Vec<StateQuestion> {
        std::mem::take(&mut lock(&self.shared.state_questions.waiting))
    }
}

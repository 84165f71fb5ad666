//! Passes the calls of one runtime to the core loop, and the responses back, in batches.
//!
//! Waking a runtime from another thread takes a system call and often a thread switch. Without batches, that would be
//! necessary for each response, and each would be written to its socket separately. With a `CallBatcher`, calls that
//! were read together reach the core loop together, which handles them in one turn with one read round. All responses
//! of a turn then need one wake-up.
//!
//! Cost of a call in addition to that of the `CoreHandle`: two pushes under an uncontended lock.

use std::sync::{Arc, Mutex, MutexGuard, Once};

use holdfast_core::Status;
use holdfast_core::request::Response;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::Code;

use crate::core_handle::{HeldMemory, Inbound};
use crate::spans::Span;

type CallResult = Result<Response, Status>;

/// What a caller receives.
#[derive(Debug)]
pub(crate) struct Received {
    pub result: CallResult,
    /// The memory that the node counts for the response.
    held: Option<HeldMemory>,
    /// Replaces the error for gRPC clients, if etcd has none for its cause.
    reason: Option<tonic::Status>,
}

impl Received {
    pub fn of(result: CallResult) -> Received {
        Received { result, held: None, reason: None }
    }

    /// The result for a gRPC client.
    pub fn convert(
        self,
        refusal: fn(Status) -> tonic::Status,
    ) -> Result<(Response, Option<HeldMemory>), tonic::Status> {
        match (self.result, self.reason) {
            (Ok(response), _) => Ok((response, self.held)),
            (Err(status), None) => Err(refusal(status)),
            (Err(_), Some(reason)) => Err(reason),
        }
    }
}

/// Queues for the calls and the responses of one runtime. Its tasks start with the first call, on the runtime that
/// makes the call.
#[derive(Debug)]
pub(crate) struct CallBatcher {
    started: Once,
    calls: Mutex<Vec<Inbound>>,
    called: Notify,
    replies: Mutex<Vec<(oneshot::Sender<Received>, Received)>>,
    replied: Notify,
}

impl CallBatcher {
    pub(crate) fn new() -> CallBatcher {
        CallBatcher {
            started: Once::new(),
            calls: Mutex::default(),
            called: Notify::new(),
            replies: Mutex::default(),
            replied: Notify::new(),
        }
    }

    /// Queues an input for the core loop. It is sent after all other tasks that are ready have run.
    pub(crate) fn queue(self: &Arc<CallBatcher>, inbound: Inbound, core: &mpsc::UnboundedSender<Inbound>) {
        self.started.call_once(|| {
            tokio::spawn(forward_calls(Arc::clone(self), core.clone()));
            tokio::spawn(forward_replies(Arc::clone(self)));
        });
        if push(&self.calls, inbound) {
            self.called.notify_one();
        }
    }
}

async fn forward_calls(batcher: Arc<CallBatcher>, core: mpsc::UnboundedSender<Inbound>) {
    loop {
        batcher.called.notified().await;
        // If the core loop is gone, the replies are dropped here, which callers see as `Status::Stopped`.
        core.send(Inbound::Batch(take(&batcher.calls))).ok();
    }
}

async fn forward_replies(batcher: Arc<CallBatcher>) {
    loop {
        batcher.replied.notified().await;
        for (caller, response) in take(&batcher.replies) {
            // A caller that is gone has sent `Abandon`.
            caller.send(response).ok();
        }
    }
}

/// Returns true if the queue was empty before.
fn push<T>(queue: &Mutex<Vec<T>>, item: T) -> bool {
    let mut queue = lock(queue);
    queue.push(item);
    queue.len() == 1
}

fn take<T>(queue: &Mutex<Vec<T>>) -> Vec<T> {
    std::mem::take(&mut lock(queue))
}

fn lock<T>(queue: &Mutex<T>) -> MutexGuard<'_, T> {
    queue.lock().expect("no thread panics while it holds the lock")
}

/// Returns the response of one call to its caller.
#[derive(Debug)]
pub struct Reply {
    caller: oneshot::Sender<Received>,
    batcher: Option<Arc<CallBatcher>>,
    /// The span of a traced request, for the core loop to take.
    pub span: Option<Box<Span>>,
}

impl Reply {
    pub(crate) fn new(caller: oneshot::Sender<Received>, batcher: Option<Arc<CallBatcher>>) -> Reply {
        Reply { caller, batcher, span: None }
    }

    /// Sends a response at once, without a batch. Errors: the caller is gone; contains the response.
    pub fn send(self, response: CallResult) -> Result<(), CallResult> {
        self.caller.send(Received::of(response)).map_err(|received| received.result)
    }
}

/// The responses of one turn, which are delivered in batches.
#[derive(Debug, Default)]
pub struct ReplyBatch {
    /// The `CallBatcher`s that have new responses and were not notified yet.
    waiting: Vec<Arc<CallBatcher>>,
}

impl ReplyBatch {
    /// Queues a response on the `CallBatcher` of its caller. A caller without one receives it at once.
    pub fn push(&mut self, reply: Reply, response: CallResult) {
        self.push_holding(reply, response, None);
    }

    /// Like `push`. The caller keeps `held` for as long as it keeps the response.
    pub fn push_holding(&mut self, reply: Reply, response: CallResult, held: Option<HeldMemory>) {
        self.push_received(reply, Received { held, ..Received::of(response) });
    }

    /// Like `push`, for an error with a text of its own: the client lacks a permission, or else space.
    pub fn push_refusal(&mut self, reply: Reply, status: Status, reason: String) {
        let code =
            if status == Status::PermissionDenied { Code::PermissionDenied } else { Code::ResourceExhausted };
        let reason = Some(tonic::Status::new(code, reason));
        self.push_received(reply, Received { reason, ..Received::of(Err(status)) });
    }

    fn push_received(&mut self, Reply { caller, batcher, .. }: Reply, response: Received) {
        match batcher {
            Some(batcher) => {
                if push(&batcher.replies, (caller, response)) {
                    self.waiting.push(batcher);
                }
            }
            // A caller that is gone has sent `Abandon`.
            None => drop(caller.send(response)),
        }
    }

    /// Notifies each `CallBatcher` once.
    pub fn flush(&mut self) {
        self.waiting.drain(..).for_each(|batcher| batcher.replied.notify_one());
    }
}

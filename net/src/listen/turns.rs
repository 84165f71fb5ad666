//! The turns that connections take on the thread that serves them.
//!
//! If each call were a task of the runtime, a connection with 2,000 calls would get 2,000 turns for each one of a
//! modest client. So the task of a connection runs its calls itself, in *visits* of a fraction of a millisecond.
//!
//! A connection whose last visit was much work is *busy*. Busy connections queue for their next visit, and between two
//! of those the runtime serves everything else. So a modest client waits for one visit, however many connections are
//! busy.
//!
//! Cost of a call: two allocations, and a lock that nobody else wants for each time that it is woken.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::AcqRel;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;

use crate::connection_memory::{Connection, lock};

/// A visit ends after the first step that exceeds this time.
const VISIT: Duration = Duration::from_micros(200);

/// A visit with so many steps makes its connection busy. Time would be no measure: the system can interrupt any visit.
const BUSY_STEPS: u64 = 24;

/// Receiving or sending so much counts as a step.
const BYTES_PER_STEP: u64 = 2 << 10;

/// The queue of the busy connections of a thread.
#[derive(Debug)]
pub(super) struct Turns(Semaphore);

/// Receives the calls of one connection from hyper.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<Mutex<Ready>>);

/// What a connection has to do.
#[derive(Default)]
struct Ready {
    steps: VecDeque<Step>,
    /// Wakes the task of the connection, while it has nothing to do.
    idle: Option<Waker>,
}

enum Step {
    Begin(BoxFuture<'static, ()>),
    Continue(Arc<Alarm>),
}

/// The waker of a call, or of the connection itself.
struct Alarm {
    /// The index of the call in `Running::calls`. `None`: the connection.
    slot: Option<usize>,
    is_queued: AtomicBool,
    ready: Weak<Mutex<Ready>>,
}

/// A connection with its open calls.
struct Running<'a, F> {
    connection: Pin<&'a mut F>,
    ready: &'a Arc<Mutex<Ready>>,
    calls: Vec<Option<BoxFuture<'static, ()>>>,
    free_slots: Vec<usize>,
    has_ended: bool,
}

impl Default for Turns {
    fn default() -> Turns {
        Turns(Semaphore::new(1))
    }
}

impl Turns {
    /// Runs a connection and its calls until the connection ends.
    pub async fn serve(
        &self,
        client: &Connection,
        connection: Pin<&mut impl Future<Output = ()>>,
        calls: &Calls,
    ) {
        let mut running = Running {
            connection,
            ready: &calls.0,
            calls: Vec::new(),
            free_slots: Vec::new(),
            has_ended: false,
        };
        running.new_alarm(None).wake();

        // Visits replace the runtime's own limit on the work of a task.
        unconstrained(async {
            let mut is_busy = false;
            while !running.has_ended {
                poll_fn(|cx| lock(&calls.0).poll_steps(cx)).await;
                let ready_at = Instant::now();
                let turn = if is_busy { self.0.acquire().await.ok() } else { None };

                let began = if is_busy { Instant::now() } else { ready_at };
                let moved_before = moved_bytes(client);
                let (step_count, took) = running.visit(began);
                client.on_served(began - ready_at, took);

                is_busy = step_count + (moved_bytes(client) - moved_before) / BYTES_PER_STEP >= BUSY_STEPS;
                if turn.is_some() || took >= VISIT {
                    // This ends when the runtime has looked at its sockets, and has run all that was ready.
                    yield_now().await;
                }
            }
        })
        .await;
    }
}

fn moved_bytes(client: &Connection) -> u64 {
    let traffic = client.traffic();
    traffic.received_bytes + traffic.sent_bytes
}

impl<F: Future<Output = ()>> Running<'_, F> {
    /// Returns the number of steps, and how long they took.
    fn visit(&mut self, began: Instant) -> (u64, Duration) {
        let mut step_count = 0;
        let mut took = Duration::ZERO;
        while took < VISIT && !self.has_ended {
            let Some(step) = lock(self.ready).steps.pop_front() else { break };
            self.take_step(step);
            step_count += 1;
            took = began.elapsed();
        }
        (step_count, took)
    }

    fn take_step(&mut self, step: Step) {
        let alarm = match step {
            Step::Continue(alarm) => alarm,
            Step::Begin(call) => {
                let slot = self.free_slots.pop().unwrap_or_else(|| {
                    self.calls.push(None);
                    self.calls.len() - 1
                });
                self.calls[slot] = Some(call);
                self.new_alarm(Some(slot))
            }
        };

        alarm.is_queued.swap(false, AcqRel);
        let slot = alarm.slot;
        let waker = Waker::from(alarm);
        let cx = &mut Context::from_waker(&waker);
        let Some(slot) = slot else {
            self.has_ended = self.connection.as_mut().poll(cx).is_ready();
            return;
        };

        // The alarm of a call that has ended may poll the next one in its slot, which then uses that alarm as its own.
        if self.calls[slot].take_if(|call| call.as_mut().poll(cx).is_ready()).is_some() {
            self.free_slots.push(slot);
        }
    }

    fn new_alarm(&self, slot: Option<usize>) -> Arc<Alarm> {
        Arc::new(Alarm { slot, is_queued: false.into(), ready: Arc::downgrade(self.ready) })
    }
}

impl Ready {
    fn poll_steps(&mut self, cx: &Context<'_>) -> Poll<()> {
        if !self.steps.is_empty() {
            return Poll::Ready(());
        }
        self.idle = Some(cx.waker().clone());
        Poll::Pending
    }
}

fn push(ready: &Mutex<Ready>, step: Step) {
    let mut ready = lock(ready);
    ready.steps.push_back(step);
    let idle = ready.idle.take();
    drop(ready);
    idle.into_iter().for_each(Waker::wake);
}

impl Wake for Alarm {
    fn wake(self: Arc<Alarm>) {
        if !self.is_queued.swap(true, AcqRel)
            && let Some(ready) = self.ready.upgrade()
        {
            push(&ready, Step::Continue(self));
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Calls {
    fn execute(&self, call: F) {
        push(&self.0, Step::Begin(Box::pin(call)));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    use hyper::rt::Executor;
    use tokio::sync::oneshot;

    use super::*;
    use crate::connection_memory::ConnectionMemory;
    use crate::core_handle::Origin;

    /// Serves a connection with these calls until `end`.
    async fn serve(turns: Arc<Turns>, calls: Calls, end: impl Future<Output = ()>) {
        let socket = ConnectionMemory::default().open(Origin::Unix, false);
        turns.serve(&socket.connection, pin!(end), &calls).await;
    }

    #[tokio::test]
    async fn connection_is_served_beside_others_that_always_have_work() {
        let turns = Arc::new(Turns::default());
        let step_counts: Vec<Arc<AtomicU64>> = (0..10).map(|_| Arc::default()).collect();
        for count in step_counts.clone() {
            let calls = Calls::default();
            calls.execute(poll_fn(move |cx| {
                count.fetch_add(1, Relaxed);
                cx.waker().wake_by_ref();
                Poll::Pending
            }));
            tokio::spawn(serve(Arc::clone(&turns), calls, std::future::pending()));
        }

        for _ in 0..20 {
            let (sender, response) = oneshot::channel();
            let calls = Calls::default();
            calls.execute(async { sender.send(()).expect("the connection waits") });
            serve(Arc::clone(&turns), calls, async { response.await.expect("the call has run") }).await;
            yield_now().await;
        }
        assert!(step_counts.iter().all(|count| count.load(Relaxed) > 0));
    }

    #[tokio::test]
    async fn calls_end_with_their_connection() {
        let (sender, ended) = oneshot::channel::<()>();
        let calls = Calls::default();
        calls.execute(async move {
            let _sender = sender;
            std::future::pending().await
        });

        serve(Arc::default(), calls, async {}).await;
        assert!(ended.await.is_err());
    }
}

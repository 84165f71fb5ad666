//! Runs TLS handshakes apart from the connections that are being served.
//!
//! Before a client is known, it can make the member verify a hundred signatures. So each step of a handshake runs on a
//! thread of lower priority. One that waits for its client takes no thread.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake};

use holdfast_api::tls::Remote;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, Semaphore};

use crate::background::lower_priority;

const THREADS_MAX: usize = 16;
/// The steps from one address leave half of the threads to the others. Addresses share a lane by their hash.
const THREADS_PER_LANE: usize = THREADS_MAX / 2;
const LANES: usize = 64;
/// All of the threads together then have about the weight of two others.
const NICE_STEPS: i32 = 9;

struct Threads {
    runtime: Runtime,
    hasher: RandomState,
    lanes: [Semaphore; LANES],
}

static THREADS: LazyLock<Threads> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread()
        .thread_name("handshake")
        .max_blocking_threads(THREADS_MAX)
        .on_thread_start(|| lower_priority(NICE_STEPS))
        .build()
        .expect("a runtime without sockets needs nothing from the system");
    Threads {
        runtime,
        hasher: RandomState::new(),
        lanes: std::array::from_fn(|_| Semaphore::new(THREADS_PER_LANE)),
    }
});

#[derive(Default)]
struct Readiness(Notify);

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// `None`: the handshake has panicked.
pub(super) async fn run<T: Send + 'static>(
    remote: Remote,
    handshake: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let lane = &THREADS.lanes[THREADS.hasher.hash_one(remote.ip()) as usize % LANES];
    let readiness = Arc::new(Readiness::default());
    let mut handshake = Box::pin(handshake);
    loop {
        let permit = lane.acquire().await.expect("the semaphore is never closed");
        let waker = Arc::clone(&readiness).into();
        let port_runtime = Handle::current();
        let step = THREADS.runtime.spawn_blocking(move || {
            let _held = (permit, port_runtime.enter());
            (handshake.as_mut().poll(&mut Context::from_waker(&waker)), handshake)
        });

        match step.await.ok()? {
            (Poll::Ready(result), _) => return Some(result),
            (Poll::Pending, rest) => handshake = rest,
        }
        readiness.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn busy_handshake_stops_neither_its_port_nor_another_handshake() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let busy = run(Remote::Unix, async move { receiver.recv() });
        let other = run(Remote::Unix, async move {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            sender.send(7)
        });
        assert_eq!(tokio::join!(busy, other), (Some(Ok(7)), Some(Ok(()))));
    }
}

//! Starts workers such as the core loop and the disk writers: OS threads in production, tasks in the simulation.
//!
//! No other module decides where futures run. A thread of its own keeps a blocking `write` from delaying sockets, and
//! costs one wake-up per batch.

use std::future::Future;
#[cfg(not(madsim))]
use std::{cell::RefCell, convert::Infallible, sync::mpsc};

use tokio::sync::oneshot;

/// A running worker. `ended` resolves to the result of its future, or fails if it panicked.
#[derive(Debug)]
pub struct Worker<T> {
    pub ended: oneshot::Receiver<T>,
}

/// Runs the future that `create_future` returns on a thread named `name`.
/// Errors: the system cannot start a thread.
#[cfg(not(madsim))]
pub fn start<T, F>(
    name: &str,
    create_future: impl FnOnce() -> F + Send + 'static,
) -> std::io::Result<Worker<T>>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    start_on(tokio::runtime::Builder::new_current_thread().enable_time().build()?, name, create_future)
}

/// Runs a future that uses sockets on a thread named `name`. Workers without sockets are started with `start`, because
/// a runtime without socket support needs no system call to wake up.
#[cfg(not(madsim))]
pub fn start_with_sockets<T, F>(
    name: &str,
    create_future: impl FnOnce() -> F + Send + 'static,
) -> std::io::Result<Worker<T>>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    start_on(tokio::runtime::Builder::new_current_thread().enable_all().build()?, name, create_future)
}

#[cfg(not(madsim))]
fn start_on<T, F>(
    runtime: tokio::runtime::Runtime,
    name: &str,
    create_future: impl FnOnce() -> F + Send + 'static,
) -> std::io::Result<Worker<T>>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    super::memory::pass_empty_pages(&runtime);
    let (end, ended) = oneshot::channel();
    let token = TOKEN.with_borrow(Clone::clone);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        TOKEN.set(token);
        // If the process is shutting down, the receiver may be gone.
        end.send(runtime.block_on(create_future())).ok();
    })?;
    Ok(Worker { ended })
}

#[cfg(not(madsim))]
thread_local! {
    /// Workers inherit it from the thread that starts them, and drop it when their thread ends.
    static TOKEN: RefCell<Option<mpsc::Sender<Infallible>>> = const { RefCell::new(None) };
}

/// Calls `run`, and then waits for the end of all workers that it has started, and of theirs.
#[cfg(not(madsim))]
pub(crate) fn join_all_after<T>(run: impl FnOnce() -> T) -> T {
    let (token, tokens) = mpsc::channel();
    TOKEN.set(Some(token));
    let result = run();

    TOKEN.set(None);
    let Err(mpsc::RecvError) = tokens.recv();
    result
}

#[cfg(madsim)]
pub use start as start_with_sockets;

/// Runs the future that `create_future` returns as a task of the simulated machine.
#[cfg(madsim)]
pub fn start<T, F>(
    _name: &str,
    create_future: impl FnOnce() -> F + Send + 'static,
) -> std::io::Result<Worker<T>>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let (end, ended) = oneshot::channel();
    let future = create_future();
    tokio::spawn(async move {
        end.send(future.await).ok();
    });
    Ok(Worker { ended })
}

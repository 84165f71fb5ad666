//! Runs a member inside another program, like etcd's package `embed`.
//!
//! It is the member of the `holdfast` program, with the same flags, files and ports, on threads of its own. But the
//! process stays yours: the member catches no signal, never exits, reads no `ETCD_` variable, and sends nothing to
//! systemd. Its log lines are events of the crate `tracing`.
//!
//! ```no_run
//! use holdfast_server::embed::Member;
//!
//! let member = Member::start(["--data-dir", "example.etcd"])?;
//! member.wait_until_ready(std::time::Duration::from_secs(60))?;
//! println!("serving on {}", member.client_urls()[0]);
//! member.stop()?;
//! # Ok::<(), holdfast_server::embed::Error>(())
//! ```

mod children;
mod flags;
mod thread;

use std::fmt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::watch;

use self::children::Children;
use self::thread::{Phase, SharedPhase};
use crate::logs::announce;
use crate::serve::{ServeError, Setup};

/// A member that runs in this process. Dropping it stops it, like [`stop`](Member::stop).
///
/// Its methods block the calling thread, and need no runtime. In a task of tokio, call them with `spawn_blocking`.
#[derive(Debug)]
#[must_use = "the member stops when this value is dropped"]
pub struct Member {
    client_urls: Vec<String>,
    client_http_urls: Vec<String>,
    metrics_urls: Vec<String>,
    phase: Arc<SharedPhase>,
    is_stopping: watch::Sender<bool>,
    /// `None`: it has been joined.
    thread: Option<JoinHandle<()>>,
}

/// Why a member does not serve clients.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The flags are refused. Each string describes one problem.
    #[error("{}", .0.join("; "))]
    Flags(Vec<String>),
    /// The member cannot start or continue, for instance because its port is in use, or its disk has failed. The text
    /// is the one with which the `holdfast` program would exit.
    #[error(transparent)]
    Failed(Arc<dyn std::error::Error + Send + Sync>),
    /// The cluster has removed the member, so it has stopped.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// The member is still starting, for instance because it reads much data, or cannot reach a majority. It keeps
    /// trying.
    #[error(
        "the member is not ready after {0:?}; its log, the events of the crate `tracing`, says what it waits for"
    )]
    NotReady(Duration),
}

/// Prints the message too, because `unwrap` and a `main` that returns this error would otherwise hide the remedy.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<ServeError> for Error {
    fn from(error: ServeError) -> Error {
        Error::Failed(Arc::new(error))
    }
}

impl Member {
    /// Binds the ports, and starts the member in the background. So one thread can start all members of a cluster.
    ///
    /// `flags` are those of the `holdfast` program, and may name a `--config-file`. Relative paths refer to the working
    /// directory at this call.
    ///
    /// Errors: a flag is refused, a certificate or a key cannot be used, or a port is in use.
    /// [`wait_until_ready`](Member::wait_until_ready) returns those of the data directory and of the initial cluster.
    pub fn start(flags: impl IntoIterator<Item = impl Into<String>>) -> Result<Member, Error> {
        let mut config = flags::parse(&flags.into_iter().map(Into::into).collect::<Vec<String>>())?;
        announce::remarks(&config.remarks);
        crate::host::memory::apply_limit(&mut config.memory);

        let children = Children::watch().map_err(ServeError::Runtime)?;
        let mut setup = Setup::new(&config)?;
        setup.connection_limits.clients = crate::host::open_files::embedded_client_limit();

        let client_urls = flags::bound_urls(&setup.ports.clients);
        let client_http_urls = flags::bound_urls(&setup.ports.http);
        let metrics_urls = flags::bound_urls(&setup.ports.metrics);
        flags::advertise_chosen_ports(&mut config, &setup.ports.clients);

        let phase = Arc::new(SharedPhase::default());
        let (is_stopping, stop) = watch::channel(false);
        let thread =
            thread::start(config, setup, children, Arc::clone(&phase), stop).map_err(ServeError::Thread)?;
        Ok(Member { client_urls, client_http_urls, metrics_urls, phase, is_stopping, thread: Some(thread) })
    }

    /// The URLs of `--listen-client-urls`, in alphabetical order, as in etcd. In place of a port 0, they have the one
    /// that the system has chosen.
    pub fn client_urls(&self) -> &[String] {
        &self.client_urls
    }

    /// The URLs of `--listen-client-http-urls`, with the ports that the system has chosen.
    pub fn client_http_urls(&self) -> &[String] {
        &self.client_http_urls
    }

    /// The URLs of `--listen-metrics-urls`, with the ports that the system has chosen.
    pub fn metrics_urls(&self) -> &[String] {
        &self.metrics_urls
    }

    /// Waits until the member has found a leader, and serves clients. Errors: it has ended, or the time has passed.
    pub fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        match self.phase.wait(timeout, |phase| !matches!(phase, Phase::Starting)) {
            Phase::Starting => Err(Error::NotReady(timeout)),
            Phase::Serving => Ok(()),
            Phase::Ended(result) => result,
        }
    }

    /// Waits at most for `timeout`, and returns why the member has ended by itself. `None`: it is still running.
    pub fn wait_until_ended(&self, timeout: Duration) -> Option<Error> {
        match self.phase.wait(timeout, |phase| matches!(phase, Phase::Ended(_))) {
            Phase::Starting | Phase::Serving => None,
            Phase::Ended(result) => result.err(),
        }
    }

    /// Shuts the member down as SIGTERM would: a leader hands over, and calls in flight may complete. When this
    /// returns, the ports and the data directory are free. Errors: the member had already ended by itself.
    pub fn stop(mut self) -> Result<(), Error> {
        self.join();
        self.wait_until_ended(Duration::ZERO).map_or(Ok(()), Err)
    }

    fn join(&mut self) {
        self.is_stopping.send_replace(true);
        if let Some(thread) = self.thread.take() {
            // The thread catches the panics of the member, and reports them in its phase.
            thread.join().ok();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.join();
    }
}

//! The limit of open files, and its division among the ports.

use std::sync::OnceLock;

use holdfast_net::listen::ConnectionLimit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors that are reserved for the log, checkpoints, other members and metrics.
/// Source: etcd 3.7.4 server/embed/etcd.go (reservedInternalFDNum).
const RESERVED: u64 = 150;

/// Limit of the connections to metrics ports. It is separate, so that metrics are available when the other limit is
/// reached.
const METRICS_CONNECTIONS_MAX: usize = 16;

/// `OPEN_MAX` of macOS. Its hard limit is often infinite, but it may refuse a soft limit above this one.
const OPEN_MAX: u64 = 10_240;

/// The connection limits of the ports.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    pub clients: ConnectionLimit,
    pub metrics: ConnectionLimit,
}

/// The limit of open files is too low to serve clients.
#[derive(Debug, thiserror::Error)]
#[error(
    "file descriptor limit of etcd process is too low; please set higher: it is {0}, and {RESERVED} are reserved for \
     files of the server"
)]
pub struct TooFewFiles(u64);

/// Raises the soft limit of open files to the hard limit, as Go programs do. The default, often 1024, exists for
/// programs that use `select`.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum: limit.maximum });
    if raise(limit.maximum).is_err() && limit.current.is_some_and(|current| current < OPEN_MAX) {
        // If that fails too, the limit is unchanged. `connection_limits` returns an error if it is too low.
        raise(Some(OPEN_MAX)).ok();
    }
}

/// Divides the limit of open files among the ports.
/// Source: etcd 3.7.4 server/embed/etcd.go (configureClientListeners).
pub fn connection_limits() -> Result<ConnectionLimits, TooFewFiles> {
    // The system returns `None` if there is no limit.
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    match limit.checked_sub(RESERVED) {
        None | Some(0) => Err(TooFewFiles(limit)),
        Some(available) => Ok(ConnectionLimits {
            clients: ConnectionLimit::new(usize::try_from(available).unwrap_or(usize::MAX)),
            metrics: ConnectionLimit::new(METRICS_CONNECTIONS_MAX),
        }),
    }
}

/// The limit for the clients of all members that share their process with a program: half of its open files.
pub(crate) fn embedded_client_limit() -> ConnectionLimit {
    static LIMIT: OnceLock<ConnectionLimit> = OnceLock::new();

    let half = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2;
    LIMIT.get_or_init(|| ConnectionLimit::new(usize::try_from(half).unwrap_or(usize::MAX))).clone()
}

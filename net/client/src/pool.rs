//! Connections to all endpoints, which are established at once, kept open, and used in turn.
//!
//! An endpoint that cannot be reached is tried again with growing pauses, while the others serve the calls. If no
//! endpoint can be reached within `--dial-timeout`, the reason is logged for each, and calls continue to wait: the
//! server may just be starting.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

use super::connect::{Connector, Http2Error};
use super::{CallError, Config, ConnectError, Endpoint, KEEPALIVE_TIMEOUT};
use crate::log;

/// Limits of the pauses between two attempts to connect.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a server may take to send its first HTTP/2 frame on a new connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// gRPC servers do not accept pings in shorter intervals.
const KEEPALIVE_MIN: Duration = Duration::from_secs(10);
/// How long a call waits for a connection if there has been one before.
const LOST_WAIT: Duration = Duration::from_millis(50);

/// The state of the connection to an endpoint.
#[derive(Clone)]
enum Link {
    /// Not connected; contains the last error, if there was one.
    Trying(Option<Http2Error>),
    Ready(Channel),
}

struct Member {
    endpoint: String,
    link: watch::Receiver<Link>,
    /// Notified when the connection cannot be used any more.
    lost: Arc<Notify>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A connection with its endpoint.
pub struct Picked {
    pub channel: Channel,
    member: Arc<Member>,
}

impl Picked {
    /// Adds the endpoint to a connection error. If there was no connection, starts to connect again.
    pub fn with_endpoint<T>(&self, response: Result<T, Status>) -> Result<T, CallError> {
        let (why, unsent) = match response.map_err(CallError::from) {
            Err(CallError::Connection { why, unsent, .. }) => (why, unsent),
            other => return other,
        };
        if unsent {
            self.member.lost.notify_one();
        }
        Err(CallError::Connection { endpoint: self.member.endpoint.clone(), why, unsent })
    }
}

pub struct Pool {
    config: Arc<Config>,
    members: RwLock<Vec<Arc<Member>>>,
    next: AtomicUsize,
    /// Notified when the state of any connection changes.
    changed: Arc<watch::Sender<()>>,
    /// When the endpoints that cannot be reached are logged. `None`: never.
    warn_at: Option<Instant>,
    connect_until: Option<Instant>,
    /// Whether there has been a connection before.
    has_connected: AtomicBool,
    reconnects: bool,
}

impl Pool {
    /// Starts to connect to all endpoints.
    ///
    /// Errors: there are no endpoints.
    pub(crate) fn open(config: Arc<Config>, reconnects: bool) -> Result<Pool, ConnectError> {
        let now = Instant::now();
        let after = |timeout: Duration| (!timeout.is_zero()).then(|| now + timeout);
        let pool = Pool {
            members: RwLock::default(),
            next: AtomicUsize::new(0),
            changed: Arc::new(watch::Sender::new(())),
            warn_at: after(config.dial_timeout),
            connect_until: after(config.connect_timeout),
            has_connected: AtomicBool::new(false),
            reconnects,
            config,
        };

        pool.replace_endpoints(&pool.config.endpoints)?;
        // Clients that start at the same time should not all begin with the same member.
        pool.next.store(rand::random_range(0..pool.endpoint_count()), Ordering::Relaxed);
        Ok(pool)
    }

    /// Replaces the endpoints. Connections to endpoints that are not in the new list close when their calls have ended.
    ///
    /// Errors: the list is empty. The old endpoints are kept then.
    pub(crate) fn replace_endpoints(&self, endpoints: &[String]) -> Result<(), ConnectError> {
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoints);
        }

        let known = self.members().clone();
        let mut members = Vec::new();
        for endpoint in endpoints {
            members.push(match known.iter().find(|member| member.endpoint == *endpoint) {
                Some(member) => Arc::clone(member),
                None => Arc::new(self.connect(endpoint)),
            });
        }

        *self.members.write().unwrap_or_else(PoisonError::into_inner) = members;
        self.changed.send_replace(());
        Ok(())
    }

    fn connect(&self, endpoint: &str) -> Member {
        let mut connector = Connector::new(Endpoint::parse(endpoint), self.config.tls.clone());
        connector.reconnects = self.reconnects;

        let (sender, link) = watch::channel(Link::Trying(None));
        let lost = Arc::new(Notify::new());
        let reporter =
            LinkReporter { link: sender, lost: Arc::clone(&lost), changed: Arc::clone(&self.changed) };
        let task = tokio::spawn(reporter.stay_connected(connector, Arc::clone(&self.config)));
        Member { endpoint: endpoint.to_owned(), link, lost, task }
    }

    fn members(&self) -> RwLockReadGuard<'_, Vec<Arc<Member>>> {
        self.members.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of endpoints; at least one.
    pub fn endpoint_count(&self) -> usize {
        self.members().len()
    }

    /// The endpoints as they were given.
    pub fn endpoints(&self) -> Vec<String> {
        self.members().iter().map(|member| member.endpoint.clone()).collect()
    }

    /// Returns the connection to the next endpoint that is available. Waits for the first connection.
    ///
    /// Errors: there is none at `deadline`, or within `connect_timeout`; or there has been one before, and there is
    /// none now.
    pub async fn pick(&self, deadline: Option<Instant>) -> Result<Picked, CallError> {
        let had_one = self.has_connected.load(Ordering::Relaxed);
        let retry_until = if had_one { Some(Instant::now() + LOST_WAIT) } else { self.connect_until };
        let until = [deadline, retry_until].into_iter().flatten().min();
        let mut warn_at = self.warn_at.filter(|at| !had_one && until.is_none_or(|until| *at < until));
        let mut has_warned = false;
        let mut changed = self.changed.subscribe();
        loop {
            changed.borrow_and_update();
            if let Some(picked) = self.ready() {
                self.has_connected.store(true, Ordering::Relaxed);
                return Ok(picked);
            }
            let has_changed = match warn_at.or(until) {
                Some(until) => matches!(timeout_at(until, changed.changed()).await, Ok(Ok(()))),
                None => changed.changed().await.is_ok(),
            };
            if has_changed {
                continue;
            }
            if had_one && until == retry_until {
                return Err(self.none_left());
            }
            if !has_warned {
                self.log_failures();
                has_warned = true;
            }
            if warn_at.take().is_none() {
                return Err(CallError::TimedOut);
            }
        }
    }

    fn ready(&self) -> Option<Picked> {
        let start = self.next.fetch_add(1, Ordering::Relaxed);
        let members = self.members();
        let count = members.len();
        (0..count).find_map(|step| {
            let member = &members[(start + step) % count];
            match &*member.link.borrow() {
                Link::Ready(channel) => Some(Picked { channel: channel.clone(), member: Arc::clone(member) }),
                Link::Trying(_) => None,
            }
        })
    }

    /// Each endpoint that cannot be reached, with the reason.
    fn failures(&self) -> Vec<(String, String)> {
        let why = |member: &Arc<Member>| match &*member.link.borrow() {
            Link::Trying(Some(why)) => why.to_string(),
            _ => "no answer within the time given".to_owned(),
        };
        self.members().iter().map(|member| (member.endpoint.clone(), why(member))).collect()
    }

    fn none_left(&self) -> CallError {
        let (endpoint, why) = self.failures().swap_remove(0);
        CallError::Connection { endpoint, why, unsent: true }
    }

    fn log_failures(&self) {
        for (endpoint, why) in self.failures() {
            log::warn("endpoint cannot be reached", &[("endpoint", &endpoint), ("error", &why)]);
        }
    }
}

/// How the task of an endpoint reports to the pool.
struct LinkReporter {
    link: watch::Sender<Link>,
    lost: Arc<Notify>,
    changed: Arc<watch::Sender<()>>,
}

impl LinkReporter {
    /// Connects to the endpoint, and again when the connection is reported lost. tonic repairs a broken connection
    /// itself while the endpoint can be reached.
    async fn stay_connected(self, connector: Connector, config: Arc<Config>) {
        // The connector ignores this address. It has its own, and the settings for TLS.
        let mut endpoint = tonic::transport::Endpoint::from_static("http://localhost")
            .origin(connector.origin())
            .keep_alive_timeout(match config.keepalive_timeout {
                Duration::ZERO => KEEPALIVE_TIMEOUT,
                timeout => timeout,
            })
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(1 << 21);
        if !config.keepalive_time.is_zero() {
            endpoint = endpoint.http2_keep_alive_interval(config.keepalive_time.max(KEEPALIVE_MIN));
        }
        let mut pause = PAUSE_MIN;
        loop {
            match connect(&endpoint, &connector).await {
                Ok(channel) => {
                    self.set(Link::Ready(channel));
                    self.lost.notified().await;
                    self.set(Link::Trying(None));
                    pause = PAUSE_MIN;
                }
                Err(why) => {
                    self.set(Link::Trying(Some(why)));
                    sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    fn set(&self, link: Link) {
        self.link.send_replace(link);
        self.changed.send_replace(());
    }
}

/// Connects, and waits for the server's first frame.
async fn connect(
    endpoint: &tonic::transport::Endpoint,
    connector: &Connector,
) -> Result<Channel, Http2Error> {
    let channel = endpoint.connect_with_connector(connector.clone()).await;
    let channel = channel.map_err(|error| Http2Error::transport(&error))?;
    let greeted = timeout(HANDSHAKE_TIMEOUT, connector.wait_for_http2()).await;
    greeted.map_err(|_| Http2Error::Silent)??;
    Ok(channel)
}

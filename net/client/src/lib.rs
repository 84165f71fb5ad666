//! A client of a cluster, which alternates between endpoints, repeats calls where that is safe, and renews its token.
//!
//! Source: etcd 3.7.4 client/v3 (client.go, retry.go, retry_interceptor.go).

pub mod connect;
pub mod discovery;
pub mod endpoint;
pub mod error;
pub mod keys;
pub mod lease;
pub mod log;
pub mod page;
pub mod pass;
pub mod pool;
mod protection;
pub mod queue;
pub mod rpc;
pub mod tls;
mod unary;
pub mod watch;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::Status as Refusal;
use prost::Message;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub use self::endpoint::Endpoint;
pub use self::error::{CallError, ConnectError};
use self::pool::Pool;
pub use self::protection::ChannelError;
use self::unary::{decode, send};

/// Maximum length of a sent message, unless `--max-request-bytes` is set.
const SEND_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Pause between two attempts of a call, each time that a majority of the endpoints has been tried.
const PAUSE: Duration = Duration::from_millis(25);
/// Maximum number of attempts of a call that may be repeated and has no deadline.
const ATTEMPTS_MAX: usize = 100;
/// How long a server may take to respond to a ping by default. Source: grpc-go internal/transport/defaults.go.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The version of the API, which is sent with each call.
const API_VERSION: &str = "3.7";

/// How the client authenticates itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginMethod {
    Anonymous,
    Password { user: String, password: String },
    Token(String),
}

#[derive(Clone, Debug)]
pub struct Config {
    pub endpoints: Vec<String>,
    /// After this time, the endpoints that cannot be reached are logged. It is also the time limit for the login with a
    /// password. Zero: no limit.
    pub dial_timeout: Duration,
    /// How long calls without a deadline wait for the first connection. Zero: forever.
    pub connect_timeout: Duration,
    /// Zero: no pings.
    pub keepalive_time: Duration,
    /// Zero: 20 seconds.
    pub keepalive_timeout: Duration,
    /// 0: `SEND_BYTES_MAX`.
    pub send_bytes_max: usize,
    /// 0: no limit.
    pub receive_bytes_max: usize,
    pub tls: Option<Arc<tls::ClientTls>>,
    pub identity: LoginMethod,
}

impl Config {
    /// The configuration of a client without TLS, user and limits.
    pub fn new(endpoints: Vec<String>) -> Config {
        Config {
            endpoints,
            dial_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(5),
            keepalive_time: Duration::ZERO,
            keepalive_timeout: KEEPALIVE_TIMEOUT,
            send_bytes_max: 0,
            receive_bytes_max: 0,
            tls: None,
            identity: LoginMethod::Anonymous,
        }
    }

    /// Returns this configuration with a single endpoint.
    #[must_use]
    pub fn at(&self, endpoint: &str) -> Config {
        Config { endpoints: vec![endpoint.to_owned()], ..self.clone() }
    }
}

/// Whether a call may be repeated if it is not known whether the server has executed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    Safe,
    Never,
}

/// A client of a cluster. Clones share their connections and token.
#[derive(Clone)]
pub struct Client {
    config: Arc<Config>,
    pool: Arc<Pool>,
    caller: Arc<Caller>,
    deadline: Option<Instant>,
}

/// The user for whom calls are made.
struct Caller {
    identity: LoginMethod,
    token: Mutex<Option<String>>,
    /// Calls are refused by members that know no leader.
    requires_leader: bool,
}

impl Client {
    /// Starts to connect to all endpoints. This waits for a connection only if there is a password to check.
    pub async fn connect(config: Config) -> Result<Client, ConnectError> {
        Client::open(config, true).await
    }

    /// Like `connect`, but a connection that has ended is not replaced. So an endpoint is always the same process.
    pub async fn without_reconnection(config: Config) -> Result<Client, ConnectError> {
        Client::open(config, false).await
    }

    /// Like `connect`, but one endpoint that accepts the login is enough. Others may lack a leader, or belong to
    /// another cluster with another password.
    pub async fn connect_to_any(config: Config) -> Result<Client, ConnectError> {
        let client = Client::without_login(config, true)?;
        let Err(error) = client.log_in().await else { return Ok(client) };
        if client.config.endpoints.len() == 1 {
            return Err(error);
        }

        let connect = |endpoint: &String| Box::pin(Client::connect(client.config.at(endpoint)));
        let (accepted, _) =
            select_ok(client.config.endpoints.iter().map(connect)).await.map_err(|_| error)?;
        Ok(Client { caller: accepted.caller, ..client })
    }

    async fn open(config: Config, reconnects: bool) -> Result<Client, ConnectError> {
        let client = Client::without_login(config, reconnects)?;
        client.log_in().await?;
        Ok(client)
    }

    fn without_login(config: Config, reconnects: bool) -> Result<Client, ConnectError> {
        let Config { send_bytes_max, receive_bytes_max, .. } = config;
        if receive_bytes_max > 0 && send_bytes_max > receive_bytes_max {
            return Err(ConnectError::SendLimitTooHigh { send_bytes_max, receive_bytes_max });
        }

        let config = Arc::new(config);
        let pool = Pool::open(Arc::clone(&config), reconnects)?;
        let caller =
            Caller { identity: config.identity.clone(), token: Mutex::default(), requires_leader: false };
        Ok(Client { config, pool: Arc::new(pool), caller: Arc::new(caller), deadline: None })
    }

    async fn log_in(&self) -> Result<(), ConnectError> {
        let bounded = match self.config.dial_timeout {
            Duration::ZERO => self.clone(),
            dial_timeout => self.clone().until(Instant::now() + dial_timeout),
        };
        bounded.authenticate().await.map_err(ConnectError::Login)
    }

    /// Returns a client that shares the connections and uses this token, or none.
    #[must_use]
    pub fn on_behalf_of(&self, token: Option<String>, requires_leader: bool) -> Client {
        let identity = token.clone().map_or(LoginMethod::Anonymous, LoginMethod::Token);
        let caller = Caller { identity, token: Mutex::new(token), requires_leader };
        Client { caller: Arc::new(caller), ..self.clone() }
    }

    /// Returns this client with a deadline for its calls.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Client {
        Client { deadline: Some(deadline), ..self }
    }

    /// Returns this client without a deadline.
    #[must_use]
    pub fn unbounded(&self) -> Client {
        Client { deadline: None, ..self.clone() }
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Makes one attempt of a call on a connection of the caller's choice, as this client's user.
    pub async fn unary_on<T: Message + Default>(
        &self,
        channel: Channel,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, CallError> {
        let request = self.request(Bytes::from(request.encode_to_vec()));
        decode(send(channel, path, request, self.receive_bytes_max()).await?.into_inner())
    }

    /// Logs in with the password, or uses the given token. If authentication is disabled, there is no token.
    async fn authenticate(&self) -> Result<(), CallError> {
        let token = match &self.caller.identity {
            LoginMethod::Anonymous => None,
            LoginMethod::Token(token) => Some(token.clone()),
            LoginMethod::Password { user, password } if user.is_empty() || password.is_empty() => None,
            LoginMethod::Password { user, password } => {
                let request = pb::AuthenticateRequest { name: user.clone(), password: password.clone() };
                match self.authenticate_rpc(request).await {
                    Ok(response) => Some(response.token),
                    Err(error) if error.is(Refusal::AuthNotEnabled) => None,
                    Err(error) => return Err(error),
                }
            }
        };
        *self.caller.token.lock().expect("no panic while it is held") = token;
        Ok(())
    }

    async fn authenticate_rpc(
        &self,
        request: pb::AuthenticateRequest,
    ) -> Result<pb::AuthenticateResponse, CallError> {
        let request = Bytes::from(request.encode_to_vec());
        let limit = self.receive_bytes_max();
        let call = |channel, request| send(channel, "/etcdserverpb.Auth/Authenticate", request, limit);
        let mut attempt = 0;
        loop {
            let error = match self.once(request.clone(), &call).await {
                Ok(response) => return decode(response),
                Err(error) => error,
            };
            if !error.is_unavailable() {
                return Err(error);
            }
            self.pause(&mut attempt, error).await?;
        }
    }

    /// Makes a call, and repeats it while that is safe and the deadline has not passed.
    pub async fn call<Q, A, F>(
        &self,
        repeat: Repeat,
        request: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut attempt = 0;
        let mut has_refreshed = false;
        loop {
            let error = match self.once(request.clone(), &call).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // The error may mean an empty user name in the request itself. A new token does not help then.
            if has_refreshed && error.is(Refusal::UserEmpty) {
                return Err(error);
            }
            // A learner refuses calls that a voter at another endpoint serves. And a request that was not sent to one
            // endpoint can be sent to the next.
            let is_for_another = error.is(Refusal::NotSupportedForLearner) && self.pool.endpoint_count() > 1
                || error.is_unsent() && attempt + 1 < self.pool.endpoint_count();
            if self.may_refresh(&error) {
                self.authenticate().await?;
                has_refreshed = true;
            } else if is_for_another {
                // The next attempt goes to the next endpoint.
            } else if repeat == Repeat::Never || !error.is_unavailable() {
                return Err(error);
            }
            self.pause(&mut attempt, error).await?;
        }
    }

    /// Makes one attempt at the next endpoint.
    async fn once<Q, A, F>(
        &self,
        request: Q,
        call: &impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A, CallError>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        // A write must not take effect if it was certain to be reported as failed, as with a timeout of 0.
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(CallError::TimedOut);
        }
        let picked = self.pool.pick(self.deadline).await?;
        let channel = picked.channel.clone();
        let request = self.request(request);
        let response = match self.deadline {
            Some(deadline) => {
                timeout_at(deadline, call(channel, request)).await.map_err(|_| CallError::TimedOut)?
            }
            None => call(channel, request).await,
        };
        picked.with_endpoint(response).map(Response::into_inner)
    }

    /// Replaces the endpoints by the client URLs of the cluster's members. If the configured endpoints use TLS, URLs
    /// without it are left out.
    /// Source: etcd 3.7.4 client/v3/client.go (Sync).
    ///
    /// Errors: the list of members cannot be read, or contains no usable URLs.
    pub async fn sync_endpoints(&self) -> Result<(), CallError> {
        let members = self.member_list(pb::MemberListRequest { linearizable: true }).await?.members;
        let members = members.into_iter().filter(|member| !member.name.is_empty() && !member.is_learner);
        // Even an anonymous client may pass on the tokens of others.
        let urls = members.flat_map(|member| member.client_ur_ls);
        let endpoints: Vec<String> = urls.filter(|url| self.config.protects_secrets(url)).collect();
        self.set_endpoints(&endpoints)
    }

    /// Replaces the endpoints of this client and its clones. Errors: the list is empty.
    pub fn set_endpoints(&self, endpoints: &[String]) -> Result<(), CallError> {
        self.pool.replace_endpoints(endpoints).map_err(|error| CallError::Own(error.to_string()))
    }

    /// The endpoints that are in use.
    pub fn endpoints(&self) -> Vec<String> {
        self.pool.endpoints()
    }

    /// The TLS settings. `None`: no TLS, unless an endpoint requires it.
    pub fn tls(&self) -> Option<Arc<tls::ClientTls>> {
        self.config.tls.clone()
    }

    /// Returns the connection to the next endpoint.
    pub async fn channel(&self) -> Result<Channel, CallError> {
        self.pool.pick(self.deadline).await.map(|picked| picked.channel)
    }

    /// Adds the metadata of each request: the API version and the token.
    pub fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", AsciiMetadataValue::from_static(API_VERSION));
        if self.caller.requires_leader {
            metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        }
        let token = self.caller.token.lock().expect("no panic while it is held").clone();
        if let Some(token) = token.and_then(|token| AsciiMetadataValue::try_from(token).ok()) {
            metadata.insert("token", token);
        }
        request
    }

    /// Returns whether a new token may help: the old one has expired, or roles have changed since it was issued.
    /// Source: etcd 3.7.4 client/v3/retry_interceptor.go (shouldRefreshToken).
    fn may_refresh(&self, error: &CallError) -> bool {
        // The only token is the given one.
        if matches!(self.caller.identity, LoginMethod::Token(_)) {
            return false;
        }
        // Without a user and a password there was no token in the first place, see `authenticate`.
        let has_password = matches!(&self.caller.identity,
            LoginMethod::Password { user, password } if !user.is_empty() && !password.is_empty());
        let is_lost = error.is(Refusal::InvalidAuthToken) || error.is(Refusal::UserEmpty);
        // A user that is identified by a certificate has no token, and only has to repeat the call.
        (has_password && is_lost) || error.is(Refusal::AuthOldRevision)
    }

    /// Waits before the next attempt, if a majority of the endpoints has been tried since the last pause.
    ///
    /// Errors: the deadline has passed, or there were too many attempts.
    async fn pause(&self, attempt: &mut usize, error: CallError) -> Result<(), CallError> {
        *attempt += 1;
        if attempt.is_multiple_of(self.pool.endpoint_count() / 2 + 1) {
            tokio::time::sleep(PAUSE).await;
        }
        match self.deadline {
            Some(deadline) if Instant::now() >= deadline => {
                log::warn("the last attempt failed", &[("error", &error.to_string())]);
                Err(CallError::TimedOut)
            }
            None if *attempt >= ATTEMPTS_MAX => Err(error),
            _ => Ok(()),
        }
    }

    /// Errors: the request is longer than `--max-request-bytes`.
    fn check_size(&self, request: &impl Message) -> Result<(), CallError> {
        let limit = match self.config.send_bytes_max {
            0 => SEND_BYTES_MAX,
            limit => limit,
        };
        let size = request.encoded_len();
        if size > limit {
            let text = format!("trying to send message larger than max ({size} vs. {limit})");
            return Err(CallError::from(Status::resource_exhausted(text)));
        }
        Ok(())
    }

    /// Maximum length of a received message.
    pub fn receive_bytes_max(&self) -> usize {
        match self.config.receive_bytes_max {
            0 => i32::MAX as usize,
            limit => limit,
        }
    }
}

impl Client {
    /// Waits for `future`. Errors: the deadline has passed.
    pub async fn bounded<T>(&self, future: impl Future<Output = T>) -> Result<T, CallError> {
        match self.deadline {
            Some(deadline) => timeout_at(deadline, future).await.map_err(|_| CallError::TimedOut),
            None => Ok(future.await),
        }
    }
}

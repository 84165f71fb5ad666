//! Finds the members of a new cluster with etcd's v3 discovery: `--discovery-token` and `--discovery-endpoints`.
//!
//! The discovery service is any etcd v3 cluster. The operator stores the size of the new cluster under the token. Each
//! member stores its peer URLs next to it, and waits until the expected number of members have registered. The first
//! ones to register form the cluster.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/v3discovery/discovery.go. Keys and texts are the same.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::go::duration::GoDuration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_end;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client, Config, LoginMethod, tls};
use holdfast_core::base::KeyValue;
use holdfast_core::internal::members::derive_member_id;
use thiserror::Error;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::config::{ClusterSettings, DiscoveryService, parse_initial_cluster};

const REGISTRY: &str = "/_etcd/registry";
/// How often the pause between attempts is doubled. The longest pause is about four minutes.
const DOUBLINGS_MAX: u32 = 8;

/// Why a member cannot join through the discovery service. Retries would not help.
#[derive(Debug, Error)]
#[error("failed to join discovery cluster ({0})")]
pub struct DiscoveryError(Refusal);

#[derive(Debug, Error, PartialEq, Eq)]
enum Refusal {
    #[error("discovery: size key not found")]
    NoSize,
    #[error("discovery: size key is bad")]
    InvalidSize,
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: invalid peer URL")]
    InvalidUrl,
    /// A certificate file cannot be used, or the password is wrong.
    #[error("{0}")]
    InvalidClient(String),
}

/// Registers this member, and waits until all members have registered. Returns the settings with these members.
pub async fn join(
    settings: &ClusterSettings,
    service: &DiscoveryService,
) -> Result<ClusterSettings, DiscoveryError> {
    let token = &service.token;
    let endpoints = service.endpoints.join(",");
    info!(
        "discovery-token" = token,
        "discovery-endpoints" = endpoints,
        "Bootstrapping cluster using v3 discovery."
    );
    let found = match Registry::open(settings, service).await {
        Ok(mut registry) => registry.join().await,
        Err(refusal) => Err(refusal),
    };
    match found {
        Ok(initial_cluster) => {
            info!(
                "discovery-token" = token,
                cluster = initial_cluster,
                "discovery joined cluster successfully"
            );
            Ok(ClusterSettings { initial_cluster, ..settings.clone() })
        }
        Err(refusal) => {
            error!("discovery-token" = token, error = %refusal, "discovery failed to join cluster");
            let error = DiscoveryError(refusal);
            warn!(
                "discovery-token" = token,
                "discovery-endpoints" = endpoints,
                %error,
                "failed to bootstrap; discovery token was already used"
            );
            warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
            Err(error)
        }
    }
}

/// Why a request to the service failed.
enum Failure {
    Refused(Refusal),
    /// The service did not respond. A retry may succeed.
    NoResponse,
}

/// Logs that a part of the cluster's data, at `key`, could not be read.
fn no_response(part: &str, key: &str, error: &CallError) -> Failure {
    let detail = "failed to get cluster from discovery service";
    warn!(%error, key, detail, "failed to get cluster {part} from discovery service");
    Failure::NoResponse
}

/// A client for the data of one cluster in the discovery service.
struct Registry {
    client: Client,
    request_timeout: Duration,
    /// The key with the size of the cluster.
    size_key: String,
    /// The prefix of the keys of all members.
    members_key: String,
    own_key: String,
    /// This member as `NAME=URL` for each URL, joined with `,`.
    own: String,
    /// Failed calls since the last successful one.
    failures: u32,
}

impl Registry {
    async fn open(settings: &ClusterSettings, service: &DiscoveryService) -> Result<Registry, Refusal> {
        let client = client_config(service)?;
        let client =
            Client::connect(client).await.map_err(|error| Refusal::InvalidClient(error.to_string()))?;
        // As in etcd, additional slashes in the token are ignored.
        let token: Vec<&str> = service.token.split('/').filter(|part| !part.is_empty()).collect();
        let cluster_key = format!("{REGISTRY}/{}", token.join("/"));
        let members_key = format!("{cluster_key}/members");
        let urls: Vec<String> =
            settings.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
        let member_id = derive_member_id(&urls, &settings.initial_cluster_token);
        Ok(Registry {
            client,
            request_timeout: service.request_timeout,
            size_key: format!("{cluster_key}/_config/size"),
            own_key: format!("{members_key}/{member_id:x}"),
            members_key,
            own: settings.own_cluster(),
            failures: 0,
        })
    }

    /// Registers this member, and returns the whole cluster in the format of `--initial-cluster`.
    async fn join(&mut self) -> Result<String, Refusal> {
        // If the cluster is already full, the member must not register.
        self.list_members().await?;
        self.register().await;
        let mut registrations = self.list_members().await?;
        while !registrations.is_complete() {
            info!(
                "clusterSize" = registrations.size,
                "found-peers" = registrations.members.len(),
                "waiting for peers from discovery service"
            );
            if !self.watch(&mut registrations).await {
                self.back_off("watching for peers").await;
                registrations = self.list_members().await?;
            }
        }
        let found = registrations.members.len();
        info!(
            "clusterSize" = registrations.size,
            "found-peers" = found,
            "found all needed peers from discovery service"
        );
        registrations.initial_cluster()
    }

    /// Returns the registered members. Retries until the service responds.
    /// Errors: the cluster is full and this member is not part of it, or its size is missing or invalid.
    async fn list_members(&mut self) -> Result<Registrations, Refusal> {
        loop {
            match self.read().await {
                Ok(registrations) => {
                    self.failures = 0;
                    return if registrations.has_capacity_for(&self.own_key) {
                        Ok(registrations)
                    } else {
                        Err(Refusal::Full)
                    };
                }
                Err(Failure::Refused(refusal)) => return Err(refusal),
                Err(Failure::NoResponse) => self.back_off("cluster status check").await,
            }
        }
    }

    async fn read(&self) -> Result<Registrations, Failure> {
        let found = self.client().get(self.size_key.as_bytes()).await;
        let found = found.map_err(|error| no_response("size", &self.size_key, &error))?;
        let size = found.kvs.first().ok_or(Failure::Refused(Refusal::NoSize))?;
        let size = read_size(&size.value).ok_or(Failure::Refused(Refusal::InvalidSize))?;
        let (key, range_end) = self.range();
        let range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let found = self.client().range(range).await;
        let found = found.map_err(|error| no_response("members", &self.members_key, &error))?;
        let revision = found.header.map_or(0, |header| header.revision);
        let mut registrations = Registrations { size, revision, members: Vec::new() };
        found.kvs.iter().for_each(|kv| registrations.add(kv));
        Ok(registrations)
    }

    async fn register(&mut self) {
        loop {
            let put = pb::PutRequest {
                key: self.own_key.clone().into(),
                value: self.own.clone().into(),
                ..Default::default()
            };
            let Err(error) = self.client().put(put).await else { break };
            warn!(error = %error, "memberKey" = self.own_key, "failed to register members itself to the discovery \
                service");
            self.back_off("register member itself").await;
        }
        self.failures = 0;
        info!("memberKey" = self.own_key, "memberInfo" = self.own, "register member itself successfully");
    }

    /// Adds members when they register, until the cluster is complete. Returns false if the watch ends before that.
    async fn watch(&self, registrations: &mut Registrations) -> bool {
        let (key, range_end) = self.range();
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: registrations.revision + 1,
            ..Default::default()
        };
        let mut watcher = Watcher::new(&self.client, create);
        while let Some(update) = watcher.next().await {
            update.events.iter().for_each(|event| registrations.add(&event.kv));
            if registrations.is_complete() {
                return true;
            }
            if let Some(error) = update.error() {
                warn!(error, "the watch on the discovery service has ended");
            }
        }
        false
    }

    /// The key range of all members.
    fn range(&self) -> (Vec<u8>, Vec<u8>) {
        let key = self.members_key.clone().into_bytes();
        let end = prefix_end(&key);
        (key, end)
    }

    fn client(&self) -> Client {
        self.client.clone().until(Instant::now() + self.request_timeout)
    }

    async fn back_off(&mut self, reason: &str) {
        self.failures += 1;
        let pause = Duration::from_secs(1 << self.failures.min(DOUBLINGS_MAX));
        let backoff = GoDuration(i64::try_from(pause.as_nanos()).expect("the pause is a few minutes"));
        warn!(reason, %backoff, "retry connecting to discovery service");
        sleep(pause).await;
    }
}

/// The registered members, in the order of registration.
struct Registrations {
    size: usize,
    revision: i64,
    members: Vec<Registered>,
}

struct Registered {
    create_revision: i64,
    key: String,
    /// `NAME=URL` for each URL, joined with `,`.
    urls: String,
}

impl Registrations {
    fn add(&mut self, kv: &KeyValue) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let key = text(&kv.key);
        let urls = text(&kv.value);
        let refusal = match () {
            () if !urls.contains('=') => Some("invalid peer info returned from discovery service"),
            () if self.members.iter().any(|member| member.key == key) => {
                Some("found duplicate peer from discovery service")
            }
            () => None,
        };
        if let Some(refusal) = refusal {
            return warn!("memberKey" = key, "memberInfo" = urls, "{refusal}");
        }
        info!("memberKey" = key, "memberInfo" = urls, "found peer from discovery service");
        self.members.push(Registered { create_revision: kv.create_revision, key, urls });
        // More members than needed may have registered at the same time. The first ones form the cluster.
        self.members.sort_by_key(|member| member.create_revision);
    }

    fn is_complete(&self) -> bool {
        self.members.len() >= self.size
    }

    /// Returns whether the member with this key is part of the cluster, or can still become part of it.
    fn has_capacity_for(&self, key: &str) -> bool {
        !self.is_complete() || self.members[..self.size].iter().any(|member| member.key == key)
    }

    fn initial_cluster(&self) -> Result<String, Refusal> {
        let members: Vec<&str> = self.members.iter().take(self.size).map(|member| &*member.urls).collect();
        let cluster = members.join(",");
        match parse_initial_cluster(&cluster) {
            Ok(_) => Ok(cluster),
            Err(_) => Err(Refusal::InvalidUrl),
        }
    }
}

/// Parses the cluster's size, which must not be 0.
fn read_size(value: &[u8]) -> Option<usize> {
    std::str::from_utf8(value).ok()?.parse().ok().filter(|size| *size > 0)
}

/// The settings of the client for the discovery service.
/// Errors: a certificate file cannot be read or used.
fn client_config(service: &DiscoveryService) -> Result<Config, Refusal> {
    let tls = tls::ClientTls::new(&tls::Flags {
        cert: service.cert.clone(),
        key: service.key.clone(),
        cacert: service.cacert.clone(),
        server_name: service.server_name.clone(),
        insecure_transport: service.insecure_transport,
        insecure_skip_verify: service.insecure_skip_tls_verify,
    })
    .map_err(|error| Refusal::InvalidClient(error.to_string()))?;
    let (user, password) = match (service.user.split_once(':'), service.password.as_str()) {
        (Some((user, password)), "") => (user, password),
        (_, password) => (service.user.as_str(), password),
    };
    let identity = match service.auth_token.as_str() {
        "" if user.is_empty() => LoginMethod::Anonymous,
        "" => LoginMethod::Password { user: user.to_owned(), password: password.to_owned() },
        token => LoginMethod::Token(token.to_owned()),
    };
    Ok(Config {
        endpoints: service.endpoints.clone(),
        dial_timeout: service.dial_timeout,
        connect_timeout: service.dial_timeout,
        keepalive_time: service.keepalive_time,
        keepalive_timeout: service.keepalive_timeout,
        send_bytes_max: service.send_bytes_max,
        receive_bytes_max: service.receive_bytes_max,
        tls: tls.map(Arc::new),
        identity,
    })
}

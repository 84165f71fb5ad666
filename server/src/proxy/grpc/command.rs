//! `holdfast grpc-proxy start`, with the same flags as in etcd.
//!
//! Source: etcd 3.7.4 server/etcdmain/grpc_proxy.go.

use std::sync::Arc;
use std::time::Duration;

use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::client::{Client, Config, discovery};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_net::listen::{self, GrpcServices, Options, PlainHttp};
use holdfast_net::tls::{Acceptor, PortRole, Settings};
use tokio::sync::watch;
use tower_layer::Layer as _;
use tracing::{info, warn};

use super::cluster::ProxyClusterService;
use super::kv::ProxyKvService;
use super::lease::ProxyLeaseService;
use super::leasing::Leasing;
use super::metrics::ProxyMetrics;
use super::namespace::Namespace;
use super::order::Order;
use super::plain_http::PlainEndpoints;
use super::router::{LIMITS, ProxyRouter};
use super::security;
use super::watch::ProxyWatchService;
use crate::config::Url;
use crate::host::supervisor::{Signals, notify_ready};
use crate::http::grpc_count::CountCalls;
use crate::http::ports::{Port, PortOptions, serve_all, thread_count};
use crate::logs::{self, LogLevel, LogSettings};

/// Time that calls in flight have to complete after a signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the duration after which a call is logged. By default none are, because members log their slow requests
/// themselves.
fn slow_after(parsed: &ParsedArgs) -> Duration {
    if parsed.bool("experimental-enable-grpc-logging") { Duration::ZERO } else { Duration::MAX }
}

pub static GRPC_PROXY: Spec = Spec::holder(
    "grpc-proxy <subcommand>",
    "Proxies gRPC calls, coalesces watches and lease renewals, and caches serializable reads",
    &[&START],
);

static START: Spec =
    Spec::leaf("start", "Starts the gRPC proxy", |parsed| Box::pin(start(parsed))).flags(FLAGS);

static FLAGS: &[Flag] = &[
    Flag::text(
        "advertise-client-url",
        "127.0.0.1:23790",
        "address at which clients reach this proxy, for member lists and /proxy/health",
    ),
    Flag::bool("auto-tls", "serve TLS with a generated self-signed certificate, unless --cert-file is set"),
    Flag::text("cacert", "", "CA certificates with which to verify the cluster"),
    Flag::text("cert", "", "TLS client certificate to present to the cluster; its common name must be empty"),
    Flag::text("cert-file", "", "TLS server certificate to present to clients"),
    Flag::text("client-crl-file", "", "certificate revocation list (CRL) for client certificates"),
    Flag::text("data-dir", "default.proxy", "directory in which --auto-tls stores its certificate"),
    Flag::bool("debug", "log at debug level"),
    Flag::duration(
        "dial-keepalive-time",
        "0s",
        "time without data from the cluster before a ping; at least 10s (0 disables pings)",
    ),
    Flag::duration(
        "dial-keepalive-timeout",
        "20s",
        "time to wait for the cluster's response to a ping before disconnecting",
    ),
    Flag::text(
        "discovery-srv",
        "",
        "DNS domain whose SRV records list the endpoints; preferred to --endpoints",
    ),
    Flag::text("discovery-srv-name", "", "suffix of the service name in SRV queries"),
    Flag::bool("enable-pprof", "has no effect: it serves Go profiles, and this proxy is not written in Go"),
    Flag::texts("endpoints", "127.0.0.1:2379", "client endpoints of the cluster, separated by commas"),
    Flag::duration(
        "endpoints-auto-sync-interval",
        "0s",
        "time between updates of the endpoints from the member list (0 disables them)",
    ),
    Flag::bool("experimental-enable-grpc-logging", "log each unary call, with its keys and sizes"),
    Flag::text(
        "experimental-leasing-prefix",
        "",
        "cache linearizable reads, and store the ownership of cached keys under this prefix",
    ),
    Flag::bool(
        "experimental-serializable-ordering",
        "never let a serializable read return an older revision than an earlier one",
    ),
    Flag::duration(
        "grpc-keepalive-interval",
        "2h0m0s",
        "time without data from a client before a ping (0 resets it and the timeout)",
    ),
    Flag::duration("grpc-keepalive-min-time", "5s", "has no effect: clients may ping as often as they want"),
    Flag::duration(
        "grpc-keepalive-timeout",
        "20s",
        "time to wait for a client's response to a ping (0 resets it and the interval)",
    ),
    Flag::bool("insecure-discovery", "also use SRV records of endpoints without TLS"),
    Flag::bool(
        "insecure-skip-tls-verify",
        "accept any certificate from the cluster; insecure, and meant for tests",
    ),
    Flag::text("key", "", "private key of --cert"),
    Flag::text("key-file", "", "private key of --cert-file"),
    Flag::text("listen-addr", "127.0.0.1:23790", "host:port on which to accept clients"),
    Flag::texts(
        "listen-cipher-suites",
        "",
        "TLS 1.2 cipher suites to allow for clients (empty allows all supported suites)",
    ),
    Flag::uint(
        "max-concurrent-streams",
        "4294967295",
        "maximum number of concurrent calls on one client connection",
    ),
    Flag::int("max-recv-bytes", "2147483647", "maximum size of a response from the cluster, in bytes"),
    Flag::int("max-send-bytes", "1572864", "maximum size of a request to the cluster, in bytes"),
    Flag::text("metrics-addr", "", "additional URL on which to serve only metrics and health checks"),
    Flag::text(
        "namespace",
        "",
        "prefix that the proxy adds to the keys of requests and removes from responses",
    ),
    Flag::bool(
        "permit-without-stream",
        "has no effect: the cluster is pinged only while a call is in progress",
    ),
    Flag::text(
        "resolver-prefix",
        "",
        "key prefix under which proxies register; member lists then contain the proxies",
    ),
    Flag::int("resolver-ttl", "0", "TTL of this proxy's registration under --resolver-prefix, in seconds"),
    Flag::uint(
        "self-signed-cert-validity",
        "1",
        "validity of the certificate that --auto-tls generates, in years",
    ),
    Flag::text(
        "tls-max-version",
        "",
        "newest TLS version to allow for clients: TLS1.2 or TLS1.3 (empty means TLS1.3)",
    ),
    Flag::text("tls-min-version", "TLS1.2", "oldest TLS version to allow for clients: TLS1.2 or TLS1.3"),
    Flag::text(
        "trusted-ca-file",
        "",
        "CA certificates with which to verify clients; each must then present a certificate",
    ),
];

fn check(parsed: &ParsedArgs) -> CommandResult {
    let (prefix, ttl) = (parsed.text("resolver-prefix"), parsed.int("resolver-ttl"));
    if !prefix.is_empty() && ttl < 1 {
        return Err(Exit::error(format!("invalid resolver-ttl {ttl}")));
    }
    if prefix.is_empty() && ttl > 0 {
        return Err(Exit::error("invalid resolver-prefix \"\""));
    }
    if !prefix.is_empty() && parsed.text("advertise-client-url").is_empty() {
        return Err(Exit::error("invalid advertise-client-url \"\""));
    }
    Ok(())
}

async fn start(parsed: &ParsedArgs) -> CommandResult {
    check(parsed)?;
    let level = if parsed.bool("debug") { LogLevel::Debug } else { LogLevel::Info };
    logs::init(&LogSettings { level, ..LogSettings::default() }).map_err(Exit::error)?;
    let server_settings = security::server_settings(parsed)?;
    let acceptor =
        server_settings.clone().map(|settings| Acceptor::new(settings, PortRole::Clients).map(Arc::new));
    let acceptor = acceptor.transpose().map_err(Exit::error)?;
    let address = parsed.text("listen-addr");
    let port = bind(&format!("{}://{address}", if acceptor.is_some() { "https" } else { "http" }))?;
    let metrics_address = parsed.text("metrics-addr");
    let metrics_port = if metrics_address.is_empty() { None } else { Some(bind(&metrics_address)?) };
    if metrics_port.as_ref().is_some_and(|port| port.is_secure) && acceptor.is_none() {
        return Err(Exit::error(format!(
            "{metrics_address}: there is no certificate (--cert-file, --key-file)"
        )));
    }
    let mut signals =
        Signals::catch().map_err(|error| Exit::error(format!("cannot catch signals: {error}")))?;
    info!(address, "listening for gRPC proxy client requests");

    let client = Client::new(cluster(parsed).await?).await?;
    let metrics = ProxyMetrics::new();
    let own_config = own_client_config(parsed, server_settings.as_ref())?;
    let plain = PlainEndpoints { client: client.clone(), metrics: metrics.clone(), own_config }.serve();
    let kv = tokio::select! {
        biased;
        ending = signals.next() => ending.exit(),
        kv = new_kv_service(parsed, &client, &metrics) => kv,
    };
    let router = CountCalls::new(&metrics.grpc, slow_after(parsed)).layer(router(
        parsed,
        kv.clone(),
        Arc::clone(&plain),
    ));
    let stop = watch::Sender::new(false);
    let thread_error = |error| Exit::error(format!("cannot start a thread: {error}"));
    let port_options = PortOptions { options: options(parsed), acceptor, threads: thread_count() };
    let mut serving =
        serve_all(&[port], || router.clone(), &port_options, &stop.subscribe()).map_err(thread_error)?;
    if let Some(port) = metrics_port {
        info!(address = metrics_address, "gRPC proxy listening for metrics");
        let port_options = PortOptions { threads: 1, ..port_options };
        let router = listen::HttpRouter::plain_only(plain);
        serving.extend(
            serve_all(&[port], || router.clone(), &port_options, &stop.subscribe()).map_err(thread_error)?,
        );
    }
    tokio::spawn(sync_endpoints(client, parsed.duration("endpoints-auto-sync-interval")));
    info!(address, "started gRPC proxy");
    notify_ready();

    let ending = signals.next().await;
    stop.send_replace(true);
    futures_util::future::join_all(serving).await;
    if let Some(leasing) = &kv.leasing {
        leasing.stop(&kv).await;
    }
    ending.exit()
}

fn bind(url: &str) -> Result<Port, Exit> {
    let url = Url::parse(url).map_err(Exit::error)?;
    Port::bind(&url, false).map_err(|refusal| Exit::error(refusal.to_string()))
}

fn options(parsed: &ParsedArgs) -> Options {
    Options {
        streams_max: u32::try_from(parsed.uint("max-concurrent-streams")).unwrap_or(u32::MAX),
        keepalive_interval: parsed.duration("grpc-keepalive-interval"),
        keepalive_timeout: parsed.duration("grpc-keepalive-timeout"),
        grace: DRAIN_TIMEOUT,
        ..Options::default()
    }
}

/// Returns the settings of the client for the cluster.
async fn cluster(parsed: &ParsedArgs) -> Result<Config, Exit> {
    let bytes = |name| usize::try_from(parsed.int(name)).unwrap_or(0);
    Ok(Config {
        keepalive_time: parsed.duration("dial-keepalive-time"),
        keepalive_timeout: parsed.duration("dial-keepalive-timeout"),
        send_bytes_max: bytes("max-send-bytes"),
        receive_bytes_max: bytes("max-recv-bytes"),
        tls: security::client_config(parsed)?,
        ..Config::new(endpoints(parsed).await?)
    })
}

/// Returns the endpoints from SRV records, or those of `--endpoints` if there are none.
async fn endpoints(parsed: &ParsedArgs) -> Result<Vec<String>, Exit> {
    let domain = parsed.text("discovery-srv");
    if !domain.is_empty() {
        let found = discovery::endpoints(&domain, &parsed.text("discovery-srv-name")).await;
        let accepts_plain = parsed.bool("insecure-discovery");
        let found: Vec<String> = found
            .map_err(Exit::error)?
            .into_iter()
            .filter(|endpoint| accepts_plain || endpoint.starts_with("https://"))
            // The system does not find a name with a final dot in /etc/hosts.
            .map(|endpoint| endpoint.replace(".:", ":"))
            .collect();
        if !found.is_empty() {
            info!(endpoints = found.join(","), "discovered endpoints by SRV records");
            return Ok(found);
        }
    }
    Ok(parsed.list("endpoints"))
}

/// Returns the settings of a client for this proxy itself; `None` without an advertised URL.
fn own_client_config(
    parsed: &ParsedArgs,
    server_settings: Option<&Settings>,
) -> Result<Option<Config>, Exit> {
    let advertised = parsed.text("advertise-client-url");
    if advertised.is_empty() {
        return Ok(None);
    }
    Ok(Some(Config { tls: security::own_tls(server_settings)?, ..Config::new(vec![advertised]) }))
}

async fn new_kv_service(parsed: &ParsedArgs, client: &Client, metrics: &ProxyMetrics) -> ProxyKvService {
    let is_ordered = parsed.bool("experimental-serializable-ordering");
    let leasing_prefix = parsed.text("experimental-leasing-prefix");
    let leasing = (!leasing_prefix.is_empty()).then(|| Arc::new(Leasing::new(&leasing_prefix)));
    let kv = ProxyKvService {
        client: client.clone(),
        namespace: Namespace::new(&parsed.text("namespace")),
        cache: Arc::default(),
        order: if is_ordered { Order::start(client).await } else { Order::default() },
        leasing: leasing.clone(),
        metrics: metrics.clone(),
    };
    if let Some(leasing) = leasing {
        tokio::spawn(leasing.run(kv.clone()));
    }
    kv
}

fn router(parsed: &ParsedArgs, kv: ProxyKvService, plain: PlainHttp) -> ProxyRouter {
    let (client, namespace, metrics) = (kv.client.clone(), kv.namespace.clone(), kv.metrics.clone());
    let cluster = ProxyClusterService {
        client: client.clone(),
        namespace: namespace.clone(),
        advertised: parsed.text("advertise-client-url"),
        prefix: parsed.text("resolver-prefix"),
    };
    if !cluster.prefix.is_empty() {
        tokio::spawn(cluster.clone().stay_registered(parsed.int("resolver-ttl")));
    }
    let mut services = GrpcServices::new(LIMITS);
    services.add_kv(kv);
    services.add_watch(ProxyWatchService::new(client.clone(), namespace.clone(), metrics));
    services.add_lease(ProxyLeaseService::new(client.clone(), namespace));
    services.add_cluster(cluster);
    ProxyRouter { client, services: Arc::new(services), plain }
}

/// Updates the endpoints when members are added or removed.
async fn sync_endpoints(client: Client, interval: Duration) {
    if interval.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(interval).await;
        let before = client.endpoints();
        match client.sync_endpoints().await {
            Ok(()) if client.endpoints() != before => {
                info!(endpoints = client.endpoints().join(","), "set etcd endpoints by autoSync");
            }
            Ok(()) => {}
            Err(error) => warn!(%error, "Auto sync endpoints failed."),
        }
    }
}

//! `holdfast grpc-proxy start`, with the same flags as in etcd.
//!
//! Source: etcd 3.7.4 server/etcdmain/grpc_proxy.go.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::tls::{Acceptor, PortRole, TlsSettings};
use holdfast_client::{Client, Config, discovery};
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit, bad_connection};
use holdfast_member::config::Url;
use holdfast_member::config::{LogLevel, LogSettings, PING_INTERVAL_MIN};
use holdfast_member::host::supervisor::{StopSignals, notify_ready};
use holdfast_member::http::grpc_count::CountCalls;
use holdfast_member::http::ports::{Port, PortOptions, serve_all, thread_count};
use holdfast_member::logs;
use holdfast_net::listen::{self, GrpcServices, PlainHttp, SocketOptions};
use tokio::sync::watch;
use tower_layer::Layer as _;
use tracing::{info, warn};

use super::cluster::ProxyClusterService;
use super::flags;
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

/// Time that calls in flight have to complete after a signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the duration after which a call is logged. By default none are, because members log their slow requests
/// themselves.
fn slow_after(parsed: &ParsedArgs) -> Duration {
    if parsed.get(flags::EXPERIMENTAL_ENABLE_GRPC_LOGGING) { Duration::ZERO } else { Duration::MAX }
}

pub static GRPC_PROXY: Spec = Spec::holder(
    "grpc-proxy <subcommand>",
    "Proxies gRPC calls, coalesces watches and lease renewals, and caches serializable reads",
    &[&START],
);

static START: Spec =
    Spec::leaf("start", "Starts the gRPC proxy", |parsed| Box::pin(start(parsed))).flags(flags::FLAGS);

fn check(parsed: &ParsedArgs) -> CommandResult {
    let prefix = parsed.get(flags::RESOLVER_PREFIX);
    let ttl = parsed.get(flags::RESOLVER_TTL);
    if !prefix.is_empty() && ttl < 1 {
        return Err(Exit::error(format!("invalid resolver-ttl {ttl}")));
    }
    if prefix.is_empty() && ttl > 0 {
        return Err(Exit::error("invalid resolver-prefix \"\""));
    }
    if !prefix.is_empty() && parsed.get(flags::ADVERTISE_CLIENT_URL).is_empty() {
        return Err(Exit::error("invalid advertise-client-url \"\""));
    }
    Ok(())
}

async fn start(parsed: &ParsedArgs) -> CommandResult {
    check(parsed)?;
    let level = if parsed.get(flags::DEBUG) { LogLevel::Debug } else { LogLevel::Info };
    logs::init(&LogSettings { level, ..LogSettings::default() }).map_err(Exit::error)?;
    let server_settings = security::server_settings(parsed)?;
    let acceptor =
        server_settings.clone().map(|settings| Acceptor::new(settings, PortRole::Clients).map(Arc::new));
    let acceptor = acceptor.transpose().map_err(Exit::error)?;
    let address = parsed.get(flags::LISTEN_ADDR);
    let port = bind(&format!("{}://{address}", if acceptor.is_some() { "https" } else { "http" }))?;
    let metrics_address = parsed.get(flags::METRICS_ADDR);
    let metrics_port = if metrics_address.is_empty() { None } else { Some(bind(&metrics_address)?) };
    if metrics_port.as_ref().is_some_and(|port| port.is_secure) && acceptor.is_none() {
        return Err(Exit::error(format!(
            "{metrics_address}: there is no certificate (--cert-file, --key-file)"
        )));
    }
    let mut signals =
        StopSignals::catch().map_err(|error| Exit::error(format!("cannot catch signals: {error}")))?;
    info!(address, "listening for gRPC proxy client requests");

    let client = Client::connect(cluster(parsed).await?).await.map_err(bad_connection)?;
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
    tokio::spawn(sync_endpoints(client, parsed.interval(flags::ENDPOINTS_AUTO_SYNC_INTERVAL)));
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

fn options(parsed: &ParsedArgs) -> SocketOptions {
    let defaults = SocketOptions::default();
    // Unlike in a member, 0 resets only the flag that has it.
    let or_default =
        |flag, default| Some(parsed.get(flag)).filter(|time: &Duration| !time.is_zero()).unwrap_or(default);
    SocketOptions {
        streams_max: u32::try_from(parsed.get(flags::MAX_CONCURRENT_STREAMS)).unwrap_or(u32::MAX),
        keepalive_interval: or_default(flags::GRPC_KEEPALIVE_INTERVAL, defaults.keepalive_interval)
            .max(PING_INTERVAL_MIN),
        keepalive_timeout: or_default(flags::GRPC_KEEPALIVE_TIMEOUT, defaults.keepalive_timeout),
        grace: DRAIN_TIMEOUT,
        ..defaults
    }
}

/// Returns the settings of the client for the cluster.
async fn cluster(parsed: &ParsedArgs) -> Result<Config, Exit> {
    let bytes = |flag: Flag<i64>| usize::try_from(parsed.get(flag)).unwrap_or(0);
    Ok(Config {
        keepalive_time: parsed.get(flags::DIAL_KEEPALIVE_TIME),
        keepalive_timeout: parsed.get(flags::DIAL_KEEPALIVE_TIMEOUT),
        send_bytes_max: bytes(flags::MAX_SEND_BYTES),
        receive_bytes_max: bytes(flags::MAX_RECV_BYTES),
        tls: security::client_config(parsed)?,
        ..Config::new(endpoints(parsed).await?)
    })
}

/// Returns the endpoints from SRV records, or those of `--endpoints` if there are none.
async fn endpoints(parsed: &ParsedArgs) -> Result<Vec<String>, Exit> {
    let domain = parsed.get(flags::DISCOVERY_SRV);
    if !domain.is_empty() {
        let found = discovery::endpoints(&domain, &parsed.get(flags::DISCOVERY_SRV_NAME)).await;
        let accepts_plain = parsed.get(flags::INSECURE_DISCOVERY);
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
    Ok(parsed.get(flags::ENDPOINTS))
}

/// Returns the settings of a client for this proxy itself; `None` without an advertised URL.
fn own_client_config(
    parsed: &ParsedArgs,
    server_settings: Option<&TlsSettings>,
) -> Result<Option<Config>, Exit> {
    let advertised = parsed.get(flags::ADVERTISE_CLIENT_URL);
    if advertised.is_empty() {
        return Ok(None);
    }
    Ok(Some(Config { tls: security::own_tls(server_settings)?, ..Config::new(vec![advertised]) }))
}

async fn new_kv_service(parsed: &ParsedArgs, client: &Client, metrics: &ProxyMetrics) -> ProxyKvService {
    let is_ordered = parsed.get(flags::EXPERIMENTAL_SERIALIZABLE_ORDERING);
    let leasing_prefix = parsed.get(flags::EXPERIMENTAL_LEASING_PREFIX);
    let leasing = (!leasing_prefix.is_empty()).then(|| Arc::new(Leasing::new(&leasing_prefix)));
    let kv = ProxyKvService {
        client: client.clone(),
        namespace: Namespace::new(&parsed.get(flags::NAMESPACE)),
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
    let client = kv.client.clone();
    let namespace = kv.namespace.clone();
    let metrics = kv.metrics.clone();
    let cluster = ProxyClusterService {
        client: client.clone(),
        namespace: namespace.clone(),
        advertised: parsed.get(flags::ADVERTISE_CLIENT_URL),
        prefix: parsed.get(flags::RESOLVER_PREFIX),
    };
    if !cluster.prefix.is_empty() {
        tokio::spawn(cluster.clone().stay_registered(parsed.get(flags::RESOLVER_TTL)));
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

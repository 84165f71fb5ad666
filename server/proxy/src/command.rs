//! `holdfast gateway start`, with the same flags as in etcd.
//!
//! Source: etcd 3.7.4 server/etcdmain/gateway.go, util.go.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::dial::look_up;
use holdfast_api::go::system::error_text;
use holdfast_api::tls::{Socket, TlsDialer, TlsSettings};
use holdfast_client::discovery;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_line;
use holdfast_member::config::LogSettings;
use holdfast_member::host::supervisor::notify_ready;
use holdfast_member::logs;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tracing::{info, warn};

use super::grpc::GRPC_PROXY;
use super::tcp::{CONNECT_TIMEOUT, dial};
use super::{Remotes, TcpGateway, Upstream};

/// The subcommands that are not part of the server.
pub static ROOT: Spec = Spec::holder(
    "etcd",
    "A distributed key-value store that serves the etcd v3 API",
    &[&GATEWAY, &GRPC_PROXY],
);

static GATEWAY: Spec = Spec::holder(
    "gateway <subcommand>",
    "Forwards TCP connections of clients to the members of a cluster",
    &[&START],
);

const DISCOVERY_SRV: Flag<String> = Flag::text(
    "discovery-srv",
    "",
    "DNS domain whose SRV records list the endpoints; preferred to --endpoints",
);
const DISCOVERY_SRV_NAME: Flag<String> =
    Flag::text("discovery-srv-name", "", "suffix of the service name in SRV queries");
const ENDPOINTS: Flag<Vec<String>> =
    Flag::texts("endpoints", "127.0.0.1:2379", "client endpoints of the cluster, separated by commas");
const INSECURE_DISCOVERY: Flag<bool> =
    Flag::bool("insecure-discovery", "also use SRV records of endpoints without TLS");
const LISTEN_ADDR: Flag<String> =
    Flag::text("listen-addr", "127.0.0.1:23790", "host:port on which to accept clients");
const RETRY_DELAY: Flag<Duration> = Flag::duration(
    "retry-delay",
    "1m0s",
    "time between attempts to reconnect to a failed endpoint (0 means 5m)",
);
const TRUSTED_CA_FILE: Flag<String> = Flag::text(
    "trusted-ca-file",
    "",
    "CA certificates to verify endpoints from SRV records, unless --insecure-discovery is set",
);

static START: Spec =
    Spec::leaf("start", "Starts the TCP gateway", |parsed| Box::pin(start(parsed))).flags(&[
        DISCOVERY_SRV.spec,
        DISCOVERY_SRV_NAME.spec,
        ENDPOINTS.spec,
        INSECURE_DISCOVERY.spec,
        LISTEN_ADDR.spec,
        RETRY_DELAY.spec,
        TRUSTED_CA_FILE.spec,
    ]);

/// Prints an error to standard output, as etcd does for this command, and returns exit code 1.
fn error_on_stdout(text: String) -> Exit {
    match print_line(&text) {
        Ok(()) => Exit::silent(1),
        Err(exit) => exit,
    }
}

async fn start(parsed: &ParsedArgs) -> CommandResult {
    logs::init(&LogSettings::default()).map_err(Exit::error)?;
    let remotes = remotes(parsed).await?;
    if remotes.is_empty() {
        return Err(error_on_stdout("no endpoints found".to_owned()));
    }
    let address = parsed.get(LISTEN_ADDR);
    check_no_loop(&address, &remotes).await?;
    let listener = TcpListener::bind(&address).await;
    let listener = listener
        .map_err(|error| Exit::error(format!("listen tcp {address}: bind: {}", error_text(&error))))?;
    let endpoints: Vec<String> = remotes.iter().map(Upstream::to_string).collect();
    info!(endpoints = endpoints.join(","), address, "ready to proxy client requests");
    notify_ready();
    TcpGateway::new(Remotes::new(remotes), parsed.interval(RETRY_DELAY)).run(listener).await;
    Ok(())
}

/// Returns the endpoints from SRV records, or those of `--endpoints` if there are none.
async fn remotes(parsed: &ParsedArgs) -> Result<Vec<Upstream>, Exit> {
    let domain = parsed.get(DISCOVERY_SRV);
    if !domain.is_empty() {
        let suffix = parsed.get(DISCOVERY_SRV_NAME);
        let found = discovery::services(&domain, "etcd-client", &suffix).await.map_err(Exit::error)?;
        let found = found.merged().map_err(Exit::error)?;
        let accepts_plain = parsed.get(INSECURE_DISCOVERY);
        let accepted = found.into_iter().filter(|(scheme, _)| accepts_plain || *scheme == "https");
        let mut remotes: Vec<Upstream> = accepted
            .map(|(_, record)| Upstream {
                host: record.target.trim_end_matches('.').to_owned(),
                port: record.port,
                priority: record.priority,
                weight: record.weight,
            })
            .collect();
        let ca_file = parsed.get(TRUSTED_CA_FILE);
        if !accepts_plain && !ca_file.is_empty() {
            remotes = check_certificates(remotes, ca_file, &domain).await?;
        }
        if !remotes.is_empty() {
            return Ok(remotes);
        }
    }
    parsed.get(ENDPOINTS).iter().map(|endpoint| parse_endpoint(endpoint)).collect()
}

/// Returns the endpoints that present a certificate for the domain, signed by one of these authorities.
///
/// Source: etcd 3.7.4 client/pkg/transport/tls.go (ValidateSecureEndpoints), which only checks whether they can be
/// reached.
async fn check_certificates(
    found: Vec<Upstream>,
    ca_file: String,
    domain: &str,
) -> Result<Vec<Upstream>, Exit> {
    let settings = TlsSettings { trusted_ca_file: ca_file, ..TlsSettings::default() };
    let connector = TlsDialer::new(settings).map_err(Exit::error)?;
    let mut verified = Vec::new();
    for remote in found {
        let handshake = async {
            let socket = dial(&remote.to_string()).await?;
            let connecting = connector.connect(domain, &[], Socket::Tcp(socket));
            timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| std::io::Error::other("i/o timeout"))?
        };
        match handshake.await {
            Ok(_) => verified.push(remote),
            Err(error) => {
                let detail = "failed to validate a discovered endpoint";
                warn!(endpoint = %remote, %error, detail, "failed to validate discovered endpoints");
            }
        }
    }
    Ok(verified)
}

/// Parses an endpoint: host and port, with or without a scheme.
fn parse_endpoint(endpoint: &str) -> Result<Upstream, Exit> {
    let host_and_port =
        endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest.split('/').next().unwrap_or(rest));
    split_host_port(host_and_port)
        .map(|(host, port)| Upstream { host, port, ..Upstream::default() })
        .ok_or_else(|| error_on_stdout(format!("error parsing endpoint {host_and_port:?}")))
}

fn split_host_port(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => host,
        None if host.contains(':') => return None,
        None => host,
    };
    Some((host.to_owned(), port.parse().ok()?))
}

/// Refuses an endpoint that is the gateway's own address, because the gateway would connect to itself endlessly.
async fn check_no_loop(address: &str, remotes: &[Upstream]) -> Result<(), Exit> {
    let Some((host, port)) = split_host_port(address) else {
        return Err(error_on_stdout(format!("failed to validate listen address: {address}")));
    };
    let own_addresses = resolve(&host)
        .await
        .ok_or_else(|| error_on_stdout(format!("failed to resolve listen host: {host}")))?;
    for remote in remotes {
        let Upstream { host, port: remote_port, .. } = remote;
        let unknown = || error_on_stdout(format!("failed to resolve endpoint host: {host}"));
        let remote_addresses = resolve(host).await.ok_or_else(unknown)?;
        if let Some(same) =
            remote_addresses.iter().find(|_| *remote_port == port).filter(|same| own_addresses.contains(same))
        {
            return Err(error_on_stdout(format!(
                "SRV or endpoint ({host}:{port}->{same}:{port}) should not resolve to the gateway listen addr \
                 ({address})"
            )));
        }
    }
    Ok(())
}

/// Resolves a host; `None` if it has no addresses.
async fn resolve(host: &str) -> Option<Vec<IpAddr>> {
    if host.is_empty() {
        return None;
    }
    let found = look_up(host, "0").await.ok()?;
    Some(found.iter().map(SocketAddr::ip).collect())
}

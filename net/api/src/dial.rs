//! TCP connections to host names that may have several addresses, some of which may refuse or not respond.
//!
//! The addresses are tried in order. An attempt begins when the previous one has failed, or after a short delay while
//! the previous one is still pending. The first established connection is used, and the others are closed. So one
//! reachable address is enough, even if it is the last one. Go and hyper-util only try IPv4 and IPv6 in parallel:
//! within a family, each address that does not respond delays the next one by its whole share of the time.
//!
//! Source: RFC 8305 sections 4 and 5; Go 1.26 net/dial.go and net/lookup.go for the texts of errors.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use dns_lookup::{AddrInfoHints, LookupError, LookupErrorKind, SockType, getaddrinfo};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::go::system::error_text;

/// How long an attempt is pending before the next one starts in parallel (RFC 8305 section 8).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `HOST:PORT`. The timeout `time_limit` begins when the addresses are known, because a name server may
/// need longer.
///
/// Errors: `dial tcp 10.0.0.1:2379: connect: connection refused` for each address, or why there is no address.
pub async fn dial(address: &str, time_limit: Duration) -> io::Result<TcpStream> {
    let found = match split_host_port(address) {
        Ok((host, port)) => look_up(host, port).await,
        Err(error) => Err(error),
    };
    let found = found.map_err(|error| io::Error::new(error.kind(), format!("dial tcp: {error}")))?;
    connect(&found, None, time_limit).await
}

/// Splits `HOST:PORT`; an IPv6 address is in brackets, which the returned host does not have.
///
/// Errors: the text of Go's `net.SplitHostPort`.
fn split_host_port(address: &str) -> io::Result<(&str, &str)> {
    let invalid =
        |why: &str| Err(io::Error::new(io::ErrorKind::InvalidInput, format!("address {address}: {why}")));
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((host, port)) => (host, port.strip_prefix(':')),
            None => return invalid("missing ']' in address"),
        },
        None => match address.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (address, None),
        },
    };
    match port {
        None => invalid("missing port in address"),
        Some(port) if port.contains(':') => invalid("too many colons in address"),
        Some(port) => Ok((host, port)),
    }
}

/// Resolves a host name with the system's resolver (`/etc/hosts`, DNS). The addresses are in the order in which to try
/// them. An empty host means this machine. The port may be a service name from `/etc/services`.
///
/// Errors: `lookup HOST: no such host`, or another error of the system.
pub async fn look_up(host: &str, port: &str) -> io::Result<Vec<SocketAddr>> {
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    let number = port.parse::<u16>();
    if is_number && number.is_err() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("address {port}: invalid port")));
    }
    if let (Ok(address), Ok(port)) = (without_unneeded_zone(host).parse::<IpAddr>(), number) {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    if has_octal_part(host) {
        // The system reads 10.0.0.010 as 10.0.0.8.
        let why = format!("lookup {host}: no such host: a part of an IPv4 address has a leading zero");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    let name = host.to_owned();
    let service = port.to_owned();
    let found = spawn_blocking(move || {
        let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
        let found = getaddrinfo((!name.is_empty()).then_some(&*name), Some(&service), Some(hints))?;
        found.map(|found| Ok(found?.sockaddr)).collect::<Result<Vec<SocketAddr>, LookupError>>()
    });
    match found.await.expect("a lookup does not panic") {
        Ok(found) => Ok(interleave_families(&found)),
        Err(error) => Err(lookup_error(host, port, error)),
    }
}

/// Removes the zone of an IPv6 address that is not link-local. The system refuses such an address, while Go ignores the
/// zone.
fn without_unneeded_zone(host: &str) -> &str {
    match host.split_once('%') {
        Some((ip, _)) if ip.parse::<Ipv6Addr>().is_ok_and(|ip| !ip.is_unicast_link_local()) => ip,
        _ => host,
    }
}

fn has_octal_part(host: &str) -> bool {
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    is_numeric && host.split('.').any(|part| part.len() > 1 && part.starts_with('0'))
}

fn lookup_error(host: &str, port: &str, error: LookupError) -> io::Error {
    use LookupErrorKind::{Again, NoData, NoName, Service};
    let (kind, why) = match error.kind() {
        NoName | NoData => (io::ErrorKind::NotFound, format!("lookup {host}: no such host")),
        Service => (io::ErrorKind::InvalidInput, format!("lookup tcp/{port}: unknown port")),
        Again => (io::ErrorKind::TimedOut, format!("lookup {host}: temporary failure in name resolution")),
        _ => {
            let error = io::Error::from(error);
            (error.kind(), format!("lookup {host}: {}", error_text(&error)))
        }
    };
    io::Error::new(kind, why)
}

/// Alternates between IPv4 and IPv6, beginning with the family that the system prefers.
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
        addresses.iter().partition(|address| address.is_ipv4() == prefers_ipv4);
    let longest = preferred.len().max(others.len());
    (0..longest).flat_map(|index| [preferred.get(index), others.get(index)]).flatten().copied().collect()
}

/// Connects to the first of these addresses that accepts, from the address `local` if there is one.
///
/// Errors: the cause for each address that was tried.
pub async fn connect(
    addresses: &[SocketAddr],
    local: Option<IpAddr>,
    time_limit: Duration,
) -> io::Result<TcpStream> {
    let is_suitable = |to: &&SocketAddr| local.is_none_or(|local| local.is_ipv4() == to.is_ipv4());
    let addresses: Vec<SocketAddr> = addresses.iter().filter(is_suitable).copied().collect();
    // Each address gets a share of the time, including the last one of many.
    let delay = ATTEMPT_DELAY.min(time_limit / u32::try_from(addresses.len() + 1).unwrap_or(u32::MAX));
    let mut untried = addresses.iter();
    let mut failures = Vec::new();
    let attempt_all = async {
        let mut attempts = FuturesUnordered::new();
        loop {
            match untried.next() {
                Some(&to) => attempts.push(async move { attempt(to, local).await.map_err(|why| (to, why)) }),
                None if attempts.is_empty() => return None,
                None => {}
            }
            match timeout(delay, attempts.next()).await {
                Ok(Some(Ok(stream))) => return Some(stream),
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) | Err(_) => {}
            }
        }
    };
    if let Ok(Some(stream)) = timeout(time_limit, attempt_all).await {
        return Ok(stream);
    }
    let tried = &addresses[..addresses.len() - untried.len()];
    Err(connect_error(tried, &failures))
}

/// Connects to one address. Errors: the failed system call and its error, as in Go.
async fn attempt(to: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let during = |what| {
        move |error: io::Error| io::Error::new(error.kind(), format!("{what}: {}", error_text(&error)))
    };
    let socket =
        if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(during("socket"))?;
    if let Some(local) = local {
        socket.bind(SocketAddr::new(local, 0)).map_err(during("bind"))?;
    }
    let stream = socket.connect(to).await.map_err(during("connect"))?;
    // If the system chooses the destination port as the local port, the socket is connected to itself. The server could
    // then not open its port.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "connect: connection refused"));
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn connect_error(tried: &[SocketAddr], failures: &[(SocketAddr, io::Error)]) -> io::Error {
    let causes: Vec<String> = tried
        .iter()
        .map(|address| match failures.iter().find(|(failed, _)| failed == address) {
            Some((_, why)) => format!("dial tcp {address}: {why}"),
            None => format!("dial tcp {address}: i/o timeout"),
        })
        .collect();
    if causes.is_empty() {
        io::Error::new(io::ErrorKind::AddrNotAvailable, "dial tcp: no suitable address found")
    } else {
        let kind = failures.first().map_or(io::ErrorKind::TimedOut, |(_, error)| error.kind());
        let last = failures.iter().find(|(failed, _)| Some(failed) == tried.last());
        let last_kind = last.map_or(io::ErrorKind::TimedOut, |(_, error)| error.kind());
        io::Error::new(kind, DialError { causes, last_kind })
    }
}

/// Why each address of a host has failed. The `io::Error` around it has the kind of the first failure.
#[derive(Debug, thiserror::Error)]
#[error("{}", .causes.join("; "))]
struct DialError {
    causes: Vec<String>,
    last_kind: io::ErrorKind,
}

/// Whether the last address has refused the connection. An earlier one may only lack a route, as `::1` often does.
pub fn is_refused(error: &io::Error) -> bool {
    let of_dial = error.get_ref().and_then(|error| error.downcast_ref::<DialError>());
    of_dial.map_or(error.kind(), |error| error.last_kind) == io::ErrorKind::ConnectionRefused
}

/// Returns the name of this machine. If it cannot be read, it is empty, as in etcd.
pub fn host_name() -> String {
    dns_lookup::get_hostname().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("the socket is bound");
        (listener, address)
    }

    /// The address of a closed port.
    async fn refusing() -> SocketAddr {
        listener().await.1
    }

    /// A port that does not respond while the returned sockets are open, because the queue of its listener is full.
    async fn silent() -> (SocketAddr, TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().expect("a socket can be created");
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
        let listener = socket.listen(1).expect("the socket is bound");
        let address = listener.local_addr().expect("the socket is bound");
        let mut waiting = Vec::new();
        while let Ok(stream) = timeout(Duration::from_millis(500), TcpStream::connect(address)).await {
            waiting.push(stream.expect("the port is open"));
        }
        (address, listener, waiting)
    }

    #[tokio::test]
    async fn one_reachable_address_is_enough() {
        let ((silent, ..), refusing) = (&silent().await, refusing().await);
        let (_listener, reachable) = listener().await;
        for addresses in [
            vec![reachable, *silent],
            vec![*silent, reachable],
            vec![*silent, *silent, refusing, *silent, reachable],
            vec![refusing, reachable],
        ] {
            let stream = connect(&addresses, None, TIMEOUT).await.expect("one address is reachable");
            assert_eq!(stream.peer_addr().expect("the socket is connected"), reachable);
        }
    }

    #[tokio::test]
    async fn last_of_many_addresses_is_tried_in_time() {
        let (silent, ..) = &silent().await;
        let (_listener, reachable) = listener().await;
        let addresses = [vec![*silent; 30], vec![reachable]].concat();
        connect(&addresses, None, Duration::from_secs(4)).await.expect("the last address is reachable");
    }

    #[tokio::test]
    async fn errors_contain_each_address_with_its_cause() {
        let ((silent, ..), refusing) = (&silent().await, refusing().await);
        let error = connect(&[refusing, *silent], None, Duration::from_secs(1))
            .await
            .expect_err("no address is reachable");
        let refused = format!("dial tcp {refusing}: connect: connection refused");
        assert_eq!(error.to_string(), format!("{refused}; dial tcp {silent}: i/o timeout"));
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        let error = dial(&refusing.to_string(), TIMEOUT).await.expect_err("the port is closed");
        assert_eq!(error.to_string(), refused);
    }

    #[tokio::test]
    async fn invalid_addresses_are_refused_with_the_texts_of_go() {
        for (address, why) in [
            ("localhost", "dial tcp: address localhost: missing port in address"),
            ("::1:2379", "dial tcp: address ::1:2379: too many colons in address"),
            ("tcp://a:1", "dial tcp: address tcp://a:1: too many colons in address"),
            ("[::1]", "dial tcp: address [::1]: missing port in address"),
            ("[::1:1", "dial tcp: address [::1:1: missing ']' in address"),
            ("127.0.0.1:99999", "dial tcp: address 99999: invalid port"),
            ("127.0.0.1:no-such-port", "dial tcp: lookup tcp/no-such-port: unknown port"),
            (
                "10.0.0.010:1",
                "dial tcp: lookup 10.0.0.010: no such host: a part of an IPv4 address has a leading zero",
            ),
        ] {
            let error = dial(address, TIMEOUT).await.expect_err("the address is invalid");
            assert_eq!(error.to_string(), why);
        }
    }

    #[tokio::test]
    async fn hosts_may_be_empty_or_have_a_zone() {
        let found = look_up("", "7").await.expect("an empty host name is this machine");
        assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 7), "{found:?}");
        let found = look_up("fe80::1%lo", "7").await.expect("every machine has this interface");
        assert!(matches!(found[..], [SocketAddr::V6(address)] if address.scope_id() > 0), "{found:?}");
        let found = look_up("::1%lo", "7").await.expect("the zone is ignored");
        assert_eq!(found, ["[::1]:7".parse().expect("the address is valid")]);
    }

    #[test]
    fn addresses_alternate_between_families() {
        let addresses = |texts: &[&str]| -> Vec<SocketAddr> {
            texts.iter().map(|text| text.parse().expect("the address is valid")).collect()
        };
        let found = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1", "10.0.0.2:1"]);
        let order = addresses(&["[::1]:1", "10.0.0.1:1", "[::2]:1", "10.0.0.2:1", "[::3]:1"]);
        assert_eq!(interleave_families(&found), order);
        assert_eq!(interleave_families(&found[3..]), found[3..]);
    }
}

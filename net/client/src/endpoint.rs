//! Parses endpoints as users write them.
//!
//! Source: etcd 3.7.4 client/v3/internal/endpoint/endpoint.go (translateEndpoint).

use std::path::PathBuf;

/// The address to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// `host:port`.
    Tcp(String),
    Unix(PathBuf),
}

/// Whether an endpoint requires TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// `http`: no TLS.
    Plain,
    /// `unix`, or no scheme: TLS if the flags enable it.
    AsConfigured,
    /// `https`, `unixs`: TLS.
    Tls,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The endpoint as the user wrote it.
    pub text: String,
    pub address: Address,
    pub security: Security,
    /// The authority of requests, by which proxies distinguish servers: host and port, or the name of the socket file.
    pub authority: String,
    /// The name that the server's certificate must contain: `authority` without the port.
    pub server_name: String,
}

impl Endpoint {
    pub fn parse(text: &str) -> Endpoint {
        let endpoint = |address, security, authority: &str| Endpoint {
            text: text.to_owned(),
            address,
            security,
            authority: authority.to_owned(),
            server_name: host(authority).to_owned(),
        };
        for (scheme, security) in [("unix:", Security::AsConfigured), ("unixs:", Security::Tls)] {
            let Some(path) = text.strip_prefix(scheme) else { continue };
            let path = PathBuf::from(path.strip_prefix("//").unwrap_or(path));
            let name = path.file_name().map_or(String::new(), |name| name.to_string_lossy().into_owned());
            return endpoint(Address::Unix(path), security, &name);
        }
        for (scheme, security) in [("http://", Security::Plain), ("https://", Security::Tls)] {
            let start = text.get(..scheme.len()).filter(|start| start.eq_ignore_ascii_case(scheme));
            let Some(start) = start else { continue };
            let rest = &text[start.len()..];
            let authority = rest.split(['/', '?', '#']).next().expect("a split has a first part");
            let authority = authority.rsplit('@').next().expect("a split has a first part");
            let (address, authority) = zoned(authority);
            return endpoint(Address::Tcp(address), security, &authority);
        }
        let (address, authority) = zoned(without_grpc_scheme(text));
        endpoint(Address::Tcp(address), Security::AsConfigured, &authority)
    }
}

/// Removes gRPC's schemes for server names, which users of its other clients know. etcdctl supports none of them.
/// Source: gRPC, doc/naming.md.
fn without_grpc_scheme(text: &str) -> &str {
    let schemes = ["dns:///", "passthrough:///", "dns:", "ipv4:", "ipv6:"];
    let rest = schemes.iter().find_map(|scheme| text.strip_prefix(scheme));
    // `dns:2379` is port 2379 of the host `dns`.
    rest.filter(|rest| rest.contains(':') && !rest.starts_with('/')).unwrap_or(text)
}

/// Returns the address to connect to, and the authority. Only the address contains the zone of an IPv6 address, which
/// has no meaning on other machines.
fn zoned(authority: &str) -> (String, String) {
    let address = authority.replacen("%25", "%", 1);
    match (address.split_once('%'), address.split_once(']')) {
        (Some((ip, _)), Some((_, port))) if address.starts_with('[') => {
            let authority = format!("{ip}]{port}");
            (address, authority)
        }
        _ => (authority.to_owned(), authority.to_owned()),
    }
}

/// The host that a certificate must contain: without the port, the brackets of IPv6, and the dot at the end of a full
/// name.
fn host(authority: &str) -> &str {
    if let Some(rest) = authority.strip_prefix('[') {
        return rest.split(']').next().expect("a split has a first part");
    }
    match authority.rsplit_once(':') {
        Some((host, _)) if !host.contains(':') => host.trim_end_matches('.'),
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_etcd_reads_them() {
        let tcp = |address: &str| Address::Tcp(address.to_owned());
        let unix = |path: &str| Address::Unix(path.into());
        for (text, address, security, authority, name) in [
            ("127.0.0.1:2379", tcp("127.0.0.1:2379"), Security::AsConfigured, "127.0.0.1:2379", "127.0.0.1"),
            (":2379", tcp(":2379"), Security::AsConfigured, ":2379", ""),
            ("http://a.b:1", tcp("a.b:1"), Security::Plain, "a.b:1", "a.b"),
            ("https://[::1]:1/x", tcp("[::1]:1"), Security::Tls, "[::1]:1", "::1"),
            ("HTTPS://a.b.:1", tcp("a.b.:1"), Security::Tls, "a.b.:1", "a.b"),
            ("http://[fe80::1%25lo]:1", tcp("[fe80::1%lo]:1"), Security::Plain, "[fe80::1]:1", "fe80::1"),
            ("dns:///a.b:1", tcp("a.b:1"), Security::AsConfigured, "a.b:1", "a.b"),
            ("ipv4:10.0.0.1:1", tcp("10.0.0.1:1"), Security::AsConfigured, "10.0.0.1:1", "10.0.0.1"),
            ("dns:2379", tcp("dns:2379"), Security::AsConfigured, "dns:2379", "dns"),
            ("unix:///tmp/a:1", unix("/tmp/a:1"), Security::AsConfigured, "a:1", "a"),
            ("unix://a.sock", unix("a.sock"), Security::AsConfigured, "a.sock", "a.sock"),
            ("unixs:localhost:0", unix("localhost:0"), Security::Tls, "localhost:0", "localhost"),
        ] {
            let text = text.to_owned();
            let authority = authority.to_owned();
            let server_name = name.to_owned();
            let wanted = Endpoint { text: text.clone(), address, security, authority, server_name };
            assert_eq!(Endpoint::parse(&text), wanted);
        }
    }
}

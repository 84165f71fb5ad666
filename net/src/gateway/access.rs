//! Checks of plain HTTP requests: which host names are accepted, and which web pages may send requests (CORS).
//!
//! Source: etcd 3.7.4 server/embed/serve.go (accessController), server/etcdserver/server_access_control.go.

use std::collections::BTreeSet;

use http::Version;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderMap,
    HeaderValue, ORIGIN,
};

/// `--cors` and `--host-whitelist`. An empty set, or one that contains `*`, allows all.
#[derive(Clone, Debug, Default)]
pub struct Access {
    pub origins: BTreeSet<String>,
    pub hosts: BTreeSet<String>,
}

/// A host name that is not in `--host-whitelist`.
#[derive(Debug, thiserror::Error)]
#[error(
    "holdfast refuses plain HTTP for the host name {0:?}: another site may have pointed it to this server \
     (DNS rebinding, CVE-2018-5702).\nUse TLS, or add the name to --host-whitelist."
)]
pub struct UnknownHost(String);

impl Access {
    /// Refuses a request for an unknown host name. A page of another site may have sent it (DNS rebinding,
    /// CVE-2018-5702).
    pub fn check_host<B>(&self, request: &http::Request<B>) -> Result<(), UnknownHost> {
        let header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let authority = request.uri().authority().map(|authority| authority.as_str());
        // A host in the request line takes precedence over the header (RFC 9112, section 3.2.2).
        let host = host_name(authority.or(header).unwrap_or_default());
        if allows(&self.hosts, host) {
            return Ok(());
        }
        tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
        Err(UnknownHost(host.to_owned()))
    }

    /// The headers that allow a page in a browser to read the response. `None`: the origin of the page is not allowed.
    pub fn cors_headers(&self, request: &HeaderMap) -> Option<[(http::HeaderName, HeaderValue); 3]> {
        let origin = request.get(ORIGIN);
        let origin = if allows(&self.origins, "*") {
            HeaderValue::from_static("*")
        } else {
            origin.filter(|origin| origin.to_str().is_ok_and(|o| allows(&self.origins, o)))?.clone()
        };
        Some([
            (ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE")),
            (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("accept, content-type, authorization")),
        ])
    }
}

/// Checks that a request has one Host header. Returns the error text of Go's server, or `None` if the header is valid.
/// Source: Go 1.26 net/http/server.go (conn.readRequest).
pub fn host_header_error<B>(request: &http::Request<B>) -> Option<&'static str> {
    match (request.version(), request.headers().get_all(HOST).iter().count()) {
        (Version::HTTP_11, 0) => Some("400 Bad Request: missing required Host header"),
        (Version::HTTP_10 | Version::HTTP_11, 2..) => Some("400 Bad Request: too many Host headers"),
        _ => None,
    }
}

fn allows(set: &BTreeSet<String>, name: &str) -> bool {
    set.is_empty() || set.contains("*") || set.contains(name)
}

/// Removes the port, and the brackets of an IPv6 address, as Go's `net.SplitHostPort` does.
fn host_name(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) if port.starts_with(':') => address,
        Some(_) => host,
        None => match host.split_once(':') {
            Some((name, port)) if !port.contains(':') => name,
            _ => host,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Access { origins: set(origins), hosts: set(hosts) }
    }

    #[test]
    fn hosts_are_compared_without_their_port() {
        let request =
            |host: &str| http::Request::builder().header(HOST, host).body(()).expect("the request is valid");
        let access_to_known_hosts = access(&[], &["localhost", "::1", "db.example"]);
        for host in ["localhost", "localhost:2379", "[::1]:2379", "db.example:80"] {
            access_to_known_hosts.check_host(&request(host)).unwrap_or_else(|text| panic!("{host}: {text}"));
        }
        let text = access_to_known_hosts
            .check_host(&request("evil.example:2379"))
            .expect_err("the host is not in the list")
            .to_string();
        assert!(text.contains("\"evil.example\"") && text.contains("--host-whitelist"), "{text}");
        for unrestricted in [access(&[], &["*"]), access(&[], &[])] {
            unrestricted.check_host(&request("evil.example")).expect("all hosts are allowed");
        }
    }

    #[test]
    fn host_in_the_request_line_takes_precedence() {
        let access_to_known_hosts = access(&[], &["localhost"]);
        let request = |uri: &str, host: &str| {
            http::Request::builder().uri(uri).header(HOST, host).body(()).expect("the request is valid")
        };
        access_to_known_hosts
            .check_host(&request("http://localhost/version", "evil.example"))
            .expect("the name is in the list");
        access_to_known_hosts
            .check_host(&request("http://evil.example/version", "localhost"))
            .expect_err("the host is not in the list");
    }

    #[test]
    fn http_1_1_request_has_exactly_one_host_header() {
        let request = |version, hosts: &[&str]| {
            let request = http::Request::builder().version(version);
            hosts
                .iter()
                .fold(request, |request, host| request.header(HOST, *host))
                .body(())
                .expect("the request is valid")
        };
        for (version, hosts, is_valid) in [
            (Version::HTTP_11, &["a"][..], true),
            (Version::HTTP_11, &[], false),
            (Version::HTTP_11, &["a", "b"], false),
            (Version::HTTP_10, &[], true),
            (Version::HTTP_2, &[], true),
        ] {
            assert_eq!(
                host_header_error(&request(version, hosts)).is_none(),
                is_valid,
                "{version:?} {hosts:?}"
            );
        }
    }

    #[test]
    fn allowed_origin_is_returned_to_the_client() {
        let headers =
            |origin: &'static str| HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
        let allowed =
            |access: &Access, origin| access.cors_headers(&headers(origin)).map(|all| all[1].1.clone());
        assert_eq!(allowed(&access(&["*"], &[]), "http://a").expect("all origins are allowed"), "*");
        let one = access(&["http://a"], &[]);
        assert_eq!(allowed(&one, "http://a").expect("the name is in the list"), "http://a");
        assert_eq!(allowed(&one, "http://b"), None);
        assert_eq!(one.cors_headers(&HeaderMap::new()), None);
    }
}

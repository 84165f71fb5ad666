//! The settings for queries to name servers, in `/etc/resolv.conf`.
//!
//! Source: resolv.conf(5); Go 1.26 net/dnsconfig_unix.go (dnsReadConfig) and net/dnsclient_unix.go (nameList).

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use encoding_rs::UTF_8;
use holdfast_api::go::system::error_text;

const SYSTEM_FILE: &str = "/etc/resolv.conf";
/// Further name servers are ignored, as by the system.
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: u32 = 15;

/// The settings that matter for a query; unknown lines and options are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    /// Host and port, in order. A host is an IP address, perhaps with a zone.
    pub servers: Vec<(String, String)>,
    /// Domains that are appended to names which are not fully qualified.
    pub search: Vec<String>,
    /// A name with fewer dots is tried with the search domains first.
    pub ndots: usize,
    /// The timeout of a query to one server.
    pub timeout: Duration,
    pub attempts: usize,
    /// Whether queries begin with a random server.
    pub rotates: bool,
    pub is_tcp_only: bool,
}

/// The file with the settings cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("open {path}: {}", error_text(.source))]
pub struct ResolvConfError {
    path: String,
    source: io::Error,
}

impl ResolvConf {
    /// The settings of the system, or of the file that `HOLDFAST_RESOLV_CONF` names.
    ///
    /// Errors: a file that exists and cannot be read, or that the variable names and is missing.
    pub fn read() -> Result<ResolvConf, ResolvConfError> {
        let named = std::env::var("HOLDFAST_RESOLV_CONF").ok();
        let path = named.as_deref().unwrap_or(SYSTEM_FILE);
        let mut text = match std::fs::read(path) {
            // Invalid bytes, such as those of a comment in Latin-1, spoil only their own word.
            Ok(bytes) => UTF_8.decode(&bytes).0.into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound && named.is_none() => String::new(),
            Err(source) => return Err(ResolvConfError { path: path.to_owned(), source }),
        };
        // Both variables take precedence over the file, as in resolv.conf(5).
        for (variable, keyword) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
            if let Ok(value) = std::env::var(variable) {
                text.push_str(&format!("\n{keyword} {value}"));
            }
        }
        Ok(ResolvConf::parse(&text, &holdfast_api::dial::host_name()))
    }

    /// `host_name`: the name of this machine. Its domain is searched unless `text` contains another one.
    fn parse(text: &str, host_name: &str) -> ResolvConf {
        let (config, _skipped) = resolv_conf::Config::parse_with_errors(text.as_bytes());

        let mut servers: Vec<_> = text.lines().filter_map(server).take(SERVERS_MAX).collect();
        if servers.is_empty() {
            servers = ["127.0.0.1", "::1"].map(|host| (host.to_owned(), "53".to_owned())).into();
        }

        let mut search: Vec<String> = config.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(host_name.split_once('.').map(|(_, domain)| domain.to_owned()));
        }
        search.retain(|domain| !domain.trim_end_matches('.').is_empty());

        ResolvConf {
            servers,
            search,
            ndots: config.ndots.min(NDOTS_MAX) as usize,
            timeout: Duration::from_secs(config.timeout.max(1).into()),
            attempts: config.attempts.clamp(1, u16::MAX.into()) as usize,
            rotates: config.rotate,
            is_tcp_only: config.use_vc,
        }
    }

    /// The full names that `name` may stand for, in the order in which they are tried.
    pub fn full_names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let searched = self.search.iter().map(|domain| format!("{name}.{}.", domain.trim_end_matches('.')));
        let mut names: Vec<String> = searched.collect();
        let is_first = name.matches('.').count() >= self.ndots;
        names.insert(if is_first { 0 } else { names.len() }, format!("{name}."));
        names
    }
}

/// The address in a line `nameserver`. It may have a port, as in `127.0.0.1:5353` or `[::1]:5353`, which resolv.conf(5)
/// does not allow, and for which the library would skip the line.
fn server(line: &str) -> Option<(String, String)> {
    let ["nameserver", word, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };

    if let Ok(address) = word.parse::<SocketAddr>() {
        return Some((address.ip().to_string(), address.port().to_string()));
    }
    let (address, _zone) = word.split_once('%').unwrap_or((word, ""));
    address.parse::<IpAddr>().ok()?;
    Some((word.to_owned(), "53".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_lines_do_not_hide_the_good_ones() {
        let text = "# a comment\n; another\nnameserver\nnameserver nowhere\n\tnameserver 10.0.0.1 # the first\n\
                    nameserver fe80::1%eth0\r\nnameserver 127.0.0.1:5353\nnameserver 10.0.0.4\nsortlist x\n\
                    search a.test\nsearch b.test c.test.\noptions ndots:99 timeout:0 attempts:x rotate edns0\n\
                    options whatever:3 use-vc trust-ad\n";
        let server = |host: &str, port: &str| (host.to_owned(), port.to_owned());
        let wanted = ResolvConf {
            servers: vec![
                server("10.0.0.1", "53"),
                server("fe80::1%eth0", "53"),
                server("127.0.0.1", "5353"),
            ],
            search: vec!["b.test".to_owned(), "c.test.".to_owned()],
            ndots: 15,
            timeout: Duration::from_secs(1),
            attempts: 2,
            rotates: true,
            is_tcp_only: true,
        };
        assert_eq!(ResolvConf::parse(text, "m1.d.test"), wanted);
    }

    #[test]
    fn an_empty_file_means_this_machine_and_its_domain() {
        let conf = ResolvConf::parse("", "m1.d.test");
        let server = |host: &str| (host.to_owned(), "53".to_owned());
        assert_eq!(conf.servers, [server("127.0.0.1"), server("::1")]);
        assert_eq!(conf.search, ["d.test"]);
        assert_eq!((conf.ndots, conf.attempts, conf.timeout), (1, 2, Duration::from_secs(5)));
        assert!(ResolvConf::parse("search .", "m1").search.is_empty());
    }

    #[test]
    fn names_with_few_dots_are_searched_first() {
        let conf = ResolvConf::parse("search a.test b.test.\noptions ndots:2", "");
        assert_eq!(conf.full_names("x.y.z"), ["x.y.z.", "x.y.z.a.test.", "x.y.z.b.test."]);
        assert_eq!(conf.full_names("x.y"), ["x.y.a.test.", "x.y.b.test.", "x.y."]);
        assert_eq!(conf.full_names("x."), ["x."]);
    }
}

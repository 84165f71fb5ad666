//! The settings for queries to name servers, in `/etc/resolv.conf`.
//!
//! Source: resolv.conf(5); Go 1.26 net/dnsconfig_unix.go (dnsReadConfig) and net/dnsclient_unix.go (nameList).

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::go::system::error_text;

const SYSTEM_FILE: &str = "/etc/resolv.conf";
/// Further name servers are ignored, as by the system.
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;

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
pub struct ReadError {
    path: String,
    source: io::Error,
}

impl ResolvConf {
    /// The settings of the system, or of the file that `HOLDFAST_RESOLV_CONF` names.
    ///
    /// Errors: a file that exists and cannot be read, or that the variable names and is missing.
    pub fn read() -> Result<ResolvConf, ReadError> {
        let named = std::env::var("HOLDFAST_RESOLV_CONF").ok();
        let path = named.as_deref().unwrap_or(SYSTEM_FILE);
        let mut text = match std::fs::read(path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound && named.is_none() => String::new(),
            Err(source) => return Err(ReadError { path: path.to_owned(), source }),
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
        let mut conf = ResolvConf {
            servers: Vec::new(),
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotates: false,
            is_tcp_only: false,
        };
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => conf.servers.extend(words.next().and_then(server)),
                // If there are several such lines, the last one counts.
                Some("domain") => conf.search = words.next().map(str::to_owned).into_iter().collect(),
                Some("search") => conf.search = words.map(str::to_owned).collect(),
                Some("options") => words.for_each(|option| conf.set(option)),
                _ => {}
            }
        }
        conf.servers.truncate(SERVERS_MAX);
        if conf.servers.is_empty() {
            conf.servers = ["127.0.0.1", "::1"].map(|host| (host.to_owned(), "53".to_owned())).into();
        }
        if conf.search.is_empty() {
            conf.search.extend(host_name.split_once('.').map(|(_, domain)| domain.to_owned()));
        }
        conf.search.retain(|domain| !domain.trim_end_matches('.').is_empty());
        conf
    }

    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        let number = || value.parse::<u16>().unwrap_or(0);
        match name {
            "ndots" => self.ndots = usize::from(number()).min(NDOTS_MAX),
            "timeout" => self.timeout = Duration::from_secs(number().max(1).into()),
            "attempts" => self.attempts = usize::from(number().max(1)),
            "rotate" => self.rotates = true,
            "use-vc" | "usevc" | "tcp" => self.is_tcp_only = true,
            _ => {}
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

/// Parses an IP address. It may have a port, as in `127.0.0.1:5353` or `[::1]:5353`, which resolv.conf(5) does not
/// allow.
fn server(word: &str) -> Option<(String, String)> {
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
                    options use-vc trust-ad whatever:3\n";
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
            attempts: 1,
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

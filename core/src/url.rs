//! The URLs in etcd's flags: only a scheme and an address.
//!
//! A general URL library would normalize them (remove `:80`, add `/`). Member ids are hashes of these texts, so they
//! must stay as etcd stores them.
//!
//! Source: etcd v3.7.4 client/pkg/types/urls.go (NewURLs); Go net/url (getScheme) for the texts of its errors.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
    Unix,
    Unixs,
}

impl Scheme {
    pub fn name(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
            Scheme::Unix => "unix",
            Scheme::Unixs => "unixs",
        }
    }

    /// Whether the address is a path instead of host and port.
    pub fn is_socket_file(self) -> bool {
        matches!(self, Scheme::Unix | Scheme::Unixs)
    }
}

/// A listen or advertise URL. Displayed as in etcd's member lists and logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub scheme: Scheme,
    /// An IPv6 address has no brackets, and its zone follows a `%`. For socket files, everything after `//`.
    pub host: String,
    /// 0 for socket files, and if the URL has no port (the system then chooses one).
    pub port: u16,
    /// `scheme://host:port` as given, with the scheme in lower case.
    text: String,
}

/// What is wrong with the text of a URL. It is displayed in etcd's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UrlError {
    text: String,
    fault: UrlFault,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum UrlFault {
    NoScheme,
    ColonInFirstSegment,
    Scheme,
    Host,
    Port(String),
    NotHostAndPort,
    Path,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UrlError { text, fault } = self;
        match fault {
            UrlFault::NoScheme => write!(f, "parse {text:?}: missing protocol scheme"),
            UrlFault::ColonInFirstSegment => {
                write!(f, "parse {text:?}: first path segment in URL cannot contain colon")
            }
            UrlFault::Scheme => write!(f, "URL scheme must be http, https, unix, or unixs: {text}"),
            UrlFault::Host => write!(f, "parse {text:?}: invalid character in host name"),
            UrlFault::Port(port) => write!(f, "parse {text:?}: invalid port {port:?} after host"),
            UrlFault::NotHostAndPort => write!(f, "URL address does not have the form \"host:port\": {text}"),
            UrlFault::Path => write!(f, "URL must not contain a path: {text}"),
        }
    }
}

impl std::error::Error for UrlError {}

impl Url {
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        Url::parse_trimmed(text).map_err(|fault| UrlError { text: text.to_owned(), fault })
    }

    fn parse_trimmed(text: &str) -> Result<Url, UrlFault> {
        let (scheme, after) = split_scheme(text)?;
        let scheme = match scheme.as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlFault::Scheme),
        };
        let canonical = format!("{}:{after}", scheme.name());
        let address = after.strip_prefix("//");
        if scheme.is_socket_file() {
            let host = address.unwrap_or(after).to_owned();
            return Ok(Url { scheme, host, port: 0, text: canonical });
        }
        let address = address.unwrap_or("");
        let (authority, path) = address.split_at(address.find(['/', '?', '#']).unwrap_or(address.len()));
        // The zone of an IPv6 address follows an escaped percent sign: `[fe80::1%25eth0]` (RFC 6874).
        let zone_sign = if authority.starts_with('[') { "%25" } else { "" };
        let without_sign = authority.replacen(zone_sign, "", 1);
        if without_sign
            .chars()
            .any(|c| c.is_ascii_control() || c.is_whitespace() || "<>\"\\^`{}|@%".contains(c))
        {
            return Err(UrlFault::Host);
        }
        if !authority.starts_with('[') && authority.matches(':').count() > 1 {
            let port = &authority[authority.find(':').unwrap_or(0)..];
            return Err(UrlFault::Port(port.to_owned()));
        }
        let Ok((host, port)) = split_host_port(authority) else {
            return Err(UrlFault::NotHostAndPort);
        };
        if !path.is_empty() {
            return Err(UrlFault::Path);
        }
        let port = match port {
            "" => 0,
            port => port.parse().map_err(|_| UrlFault::Port(format!(":{port}")))?,
        };
        Ok(Url { scheme, host: host.replacen("%25", "%", 1), port, text: canonical })
    }

    /// Parses a comma-separated list. The result is sorted, without duplicates.
    pub fn parse_list(text: &str) -> Result<Vec<Url>, UrlError> {
        let mut urls = text.split(',').map(Url::parse).collect::<Result<Vec<Url>, UrlError>>()?;
        urls.sort_by(|a, b| a.text.cmp(&b.text));
        urls.dedup();
        Ok(urls)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// A text that is equal for URLs of the same address. Host names other than localhost are not resolved.
    pub fn comparable(&self) -> String {
        let normalized =
            if self.host == "localhost" { self.with_host("127.0.0.1", self.port) } else { self.clone() };
        normalized.text
    }

    /// The URL with another host and port.
    pub fn with_host(&self, host: &str, port: u16) -> Url {
        let bracketed = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let text = format!("{}://{bracketed}:{port}", self.scheme.name());
        Url { scheme: self.scheme, host: host.to_owned(), port, text }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The URLs, separated by commas.
pub fn join(urls: &[Url]) -> String {
    urls.iter().map(Url::as_str).collect::<Vec<&str>>().join(",")
}

/// The scheme in lower case, and the text after its colon.
fn split_scheme(text: &str) -> Result<(String, &str), UrlFault> {
    let without_scheme = || {
        if text.split('/').next().is_some_and(|segment| segment.contains(':')) {
            return Err(UrlFault::ColonInFirstSegment);
        }
        Ok((String::new(), text))
    };
    for (at, c) in text.char_indices() {
        match c {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if at > 0 => {}
            ':' if at == 0 => return Err(UrlFault::NoScheme),
            ':' => return Ok((text[..at].to_ascii_lowercase(), &text[at + 1..])),
            _ => return without_scheme(),
        }
    }
    without_scheme()
}

/// Host, without brackets, and port.
/// Source: Go `net.SplitHostPort`.
fn split_host_port(address: &str) -> Result<(&str, &str), ()> {
    if let Some(after) = address.strip_prefix('[') {
        let (host, rest) = after.split_once(']').ok_or(())?;
        let port = rest.strip_prefix(':').ok_or(())?;
        return if port.contains([':', '[', ']']) { Err(()) } else { Ok((host, port)) };
    }
    let (host, port) = address.split_once(':').ok_or(())?;
    if port.contains(':') || address.contains(['[', ']']) { Err(()) } else { Ok((host, port)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_keeps_its_text() {
        for text in [
            "http://localhost:2379",
            "https://10.0.0.1:80",
            "http://[::1]:2379",
            "unix:///run/etcd.sock",
            "http://:1",
        ] {
            assert_eq!(Url::parse(text).map(|url| url.to_string()), Ok(text.to_owned()));
        }
        let url = Url::parse(" HTTP://[fe80::1]:2379 ").expect("a valid URL");
        assert_eq!((url.as_str(), url.host.as_str(), url.port), ("http://[fe80::1]:2379", "fe80::1", 2379));
        let url = Url::parse("http://[fe80::1%25eth0]:2379").expect("a valid URL");
        assert_eq!((url.as_str(), url.host.as_str()), ("http://[fe80::1%25eth0]:2379", "fe80::1%eth0"));
    }

    #[test]
    fn errors_have_the_texts_of_etcd() {
        for (text, error) in [
            ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("127.0.0.1:2379", "parse \"127.0.0.1:2379\": first path segment in URL cannot contain colon"),
            ("://x", "parse \"://x\": missing protocol scheme"),
            ("http://localhost", "URL address does not have the form \"host:port\": http://localhost"),
            ("http://::1:2379", "parse \"http://::1:2379\": invalid port \"::1:2379\" after host"),
            ("http://[::1]", "URL address does not have the form \"host:port\": http://[::1]"),
            ("http://localhost:1/", "URL must not contain a path: http://localhost:1/"),
            (
                "http://localhost:70000",
                "parse \"http://localhost:70000\": invalid port \":70000\" after host",
            ),
            ("http://[fe80::1%eth0]:1", "parse \"http://[fe80::1%eth0]:1\": invalid character in host name"),
            ("http://a%25b:1", "parse \"http://a%25b:1\": invalid character in host name"),
            ("http://a b:1", "parse \"http://a b:1\": invalid character in host name"),
        ] {
            assert_eq!(Url::parse(text).map_err(|error| error.to_string()), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn list_is_sorted_without_duplicates() {
        let urls = Url::parse_list("http://b:1, http://a:1,http://b:1").expect("valid URLs");
        assert_eq!(join(&urls), "http://a:1,http://b:1");
        assert!(Url::parse_list("http://b:1,").is_err());
    }
}

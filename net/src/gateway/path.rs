//! Determines what the path of a request refers to, as Go's server and mux do.
//!
//! Source: Go 1.26 net/url (unescape) and net/http/server.go (ServeMux.findHandler); etcd 3.7.4
//! server/embed/serve.go (accessController); grpc-gateway 2.29 runtime/mux.go (ServeHTTP).

use http::Uri;
use http::uri::PathAndQuery;

use crate::listen::clean_path;

/// The prefix of the gateway's routes, and the one that etcd 3.3 used.
const PREFIX: &str = "/v3/";
const OLD_PREFIX: &str = "/v3beta/";

/// What a request refers to.
#[derive(Debug, PartialEq, Eq)]
pub enum Target {
    /// A method of the gateway, by its unescaped path.
    Call(String),
    /// A page, by its unescaped path.
    Page(String),
    /// The client is redirected to this path.
    Redirect(String),
    /// `*`, which stands for the whole server and is only valid with OPTIONS.
    Server,
    /// The path contains an invalid escape sequence.
    Invalid,
}

impl Target {
    /// `has_gateway`: `--enable-grpc-gateway`.
    pub fn of(path: &str, has_gateway: bool) -> Target {
        if path == "*" {
            return Target::Server;
        }
        let Some(unescaped) = unescape(path) else { return Target::Invalid };
        let (path, unescaped) = match unescaped.strip_prefix(OLD_PREFIX) {
            Some(rest) => {
                let path = format!("{PREFIX}{rest}");
                (path.clone(), path)
            }
            None => (path.to_owned(), unescaped),
        };
        if let Some(path) = clean_path(&path) {
            return Target::Redirect(path);
        }
        // An escaped slash does not separate segments for Go's mux, but it does for the gateway.
        let first = path.split('/').nth(1).and_then(unescape);
        let has_second_segment = path.matches('/').count() > 1;
        match first.as_deref() {
            Some("v3") if has_gateway && has_second_segment => Target::Call(unescaped),
            Some("v3") if has_gateway => Target::Redirect(PREFIX.to_owned()),
            _ if unescaped.matches('/').count() > path.matches('/').count() => Target::Page(path),
            _ => Target::Page(unescaped),
        }
    }
}

/// Replaces escape sequences. `None`: a percent sign is not followed by two hexadecimal digits.
fn unescape(path: &str) -> Option<String> {
    let mut parts = path.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Replaces the path in the URI of a request. A path that is not valid in a URI is ignored.
pub fn set_path(uri: &mut Uri, path: &str) {
    if uri.path() == path {
        return;
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = std::mem::take(uri).into_parts();
    if let Ok(path) = PathAndQuery::try_from(format!("{path}{query}")) {
        parts.path_and_query = Some(path);
    }
    *uri = Uri::from_parts(parts).expect("a URI with another valid path is valid");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(path: &str) -> Target {
        Target::Call(path.to_owned())
    }

    fn page(path: &str) -> Target {
        Target::Page(path.to_owned())
    }

    fn redirect_to(path: &str) -> Target {
        Target::Redirect(path.to_owned())
    }

    #[test]
    fn paths_have_the_same_targets_as_in_etcd() {
        for (path, target) in [
            ("/v3/kv/range", call("/v3/kv/range")),
            ("/v3/kv%2Frange", call("/v3/kv/range")),
            ("/v3/kv/ran%67e", call("/v3/kv/range")),
            ("/%763/kv/range", call("/v3/kv/range")),
            ("/v3beta/kv/range", call("/v3/kv/range")),
            ("/v3/kv/range/", call("/v3/kv/range/")),
            ("/v3", redirect_to("/v3/")),
            ("//v3//kv/range", redirect_to("/v3/kv/range")),
            ("/v3beta//kv/range", redirect_to("/v3/kv/range")),
            ("/v3%2Fkv/range", page("/v3%2Fkv/range")),
            ("/v3alpha/kv/range", page("/v3alpha/kv/range")),
            ("/V3/kv/range", page("/V3/kv/range")),
            ("/%68ealth", page("/health")),
            ("/livez%2Fserializable_read", page("/livez%2Fserializable_read")),
            ("/v3/kv/range%zz", Target::Invalid),
            ("/health%", Target::Invalid),
            ("*", Target::Server),
        ] {
            assert_eq!(Target::of(path, true), target, "{path}");
        }
        assert_eq!(Target::of("/v3/kv/range", false), page("/v3/kv/range"));
    }

    #[test]
    fn changed_path_keeps_the_query() {
        let mut uri: Uri = "/%68ealth?exclude=NOSPACE".parse().expect("the URI is valid");
        set_path(&mut uri, "/health");
        assert_eq!(uri, "/health?exclude=NOSPACE");
        set_path(&mut uri, "/a b");
        assert_eq!(uri, "/health?exclude=NOSPACE", "the path is not valid in a URI");
    }
}

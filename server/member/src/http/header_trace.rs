//! Prints the headers of each HTTP/2 request to standard error, in Go's format, if `GODEBUG=http2debug=2` is set. etcd
//! does this too.

use std::fmt::Write as _;
use std::io::Write as _;
use std::task::{Context, Poll};

use chrono::Local;
use http::{Request, Version, header};
use tower_service::Service;

/// Headers with credentials, whose values are not printed.
const SECRETS: [&str; 2] = ["authorization", "token"];

/// A service whose request headers are printed if `is_on` is set.
#[derive(Clone, Debug)]
pub struct Traced<S> {
    service: S,
    is_on: bool,
}

impl<S> Traced<S> {
    /// Reads `GODEBUG` from the environment.
    pub fn new(service: S) -> Traced<S> {
        let settings = std::env::var("GODEBUG").unwrap_or_default();
        Traced { service, is_on: settings.split(',').any(|setting| setting == "http2debug=2") }
    }
}

impl<S, B> Service<Request<B>> for Traced<S>
where
    S: Service<Request<B>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> S::Future {
        if self.is_on && request.version() == Version::HTTP_2 {
            let lines = lines(&request, &Local::now().format("%Y/%m/%d %H:%M:%S").to_string());
            // The request is served even if standard error cannot be written.
            std::io::stderr().write_all(lines.as_bytes()).ok();
        }
        self.service.call(request)
    }
}

/// Returns one line for each header, pseudo-headers first.
/// Source: Go 1.26 net/http/h2_bundle.go (readMetaFrame).
fn lines<B>(request: &Request<B>, time: &str) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &str| {
        let value = if SECRETS.contains(&name) { "..." } else { value };
        writeln!(text, "{time} http2: decoded hpack field header field {name:?} = {value:?}")
            .expect("writing to a String cannot fail");
    };
    let uri = request.uri();
    line(":method", request.method().as_str());
    line(":scheme", uri.scheme_str().unwrap_or_default());
    line(":path", uri.path_and_query().map_or("", |path| path.as_str()));
    line(":authority", uri.authority().map_or("", |authority| authority.as_str()));
    for (name, value) in request.headers().iter().filter(|(name, _)| **name != header::HOST) {
        line(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_printed_as_by_go_without_secrets() {
        let request = Request::post("http://db:2379/etcdserverpb.KV/Put")
            .header("token", "root.1")
            .header("te", "trailers");
        let printed = lines(&request.body(()).expect("the request is valid"), "2026/12/18 01:02:03");
        let start = "2026/12/18 01:02:03 http2: decoded hpack field header field";
        let expected = [
            "\":method\" = \"POST\"",
            "\":scheme\" = \"http\"",
            "\":path\" = \"/etcdserverpb.KV/Put\"",
            "\":authority\" = \"db:2379\"",
            "\"token\" = \"...\"",
            "\"te\" = \"trailers\"",
        ];
        assert_eq!(printed, expected.map(|header| format!("{start} {header}\n")).concat());
    }
}

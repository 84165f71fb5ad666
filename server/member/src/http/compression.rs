//! Compresses metrics with gzip if the scraper accepts it. This reduces a response of 150 kB to a tenth.
//!
//! Source: promhttp and expfmt of Prometheus' Go client, which etcd uses to serve metrics.

use std::io::Write;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, header};

use crate::http::{HttpResponse, SCRAPE};

impl HttpResponse {
    /// Encodes metrics as the headers of the request allow. Other responses are unchanged.
    pub fn encoded_for(mut self, request: &HeaderMap) -> HttpResponse {
        if self.content_type != SCRAPE {
            return self;
        }
        if allows_utf_8(request) {
            self.content_type = SCRAPE_UTF_8;
        }
        if prefers_gzip(request) {
            self.body = gzip(&self.body);
            self.headers.push(("content-encoding", "gzip".to_owned()));
        }
        self
    }
}

/// Content type for scrapers that accept UTF-8 names. All names here are valid in every escaping scheme, so the text is
/// the same, and only the content type differs.
const SCRAPE_UTF_8: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=allow-utf-8";

/// Returns whether the scraper accepts UTF-8 names. Prometheus 3 sends the escaping scheme as a parameter of each
/// accepted type.
fn allows_utf_8(request: &HeaderMap) -> bool {
    let accepted = request.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut parameters = accepted.split([',', ';']).map(str::trim);
    parameters.find_map(|parameter| parameter.strip_prefix("escaping=")) == Some("allow-utf-8")
}

/// Returns whether the scraper prefers gzip. Gzip must have a higher weight than plain text, so `*` alone does not
/// select it.
fn prefers_gzip(request: &HeaderMap) -> bool {
    let accepted = request.get_all(header::ACCEPT_ENCODING);
    let accepted: Vec<&str> = accepted.iter().filter_map(|value| value.to_str().ok()).collect();
    let weight = |encoding| {
        let named = accepted.iter().flat_map(|value| value.split(',')).filter_map(|part| {
            let mut parameters = part.split(';').map(str::trim);
            let name = parameters.next().unwrap_or_default();
            let weight: f32 = parameters.next().unwrap_or("q=1").strip_prefix("q=")?.parse().ok()?;
            (["*", encoding].contains(&name) && (0.0..=1.0).contains(&weight)).then_some(weight)
        });
        named.fold(0.0, f32::max)
    };
    weight("gzip") > weight("identity")
}

fn gzip(plain: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail").into()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    fn request(accepted: &str) -> HeaderMap {
        let value = accepted.parse().expect("the value is valid in a header");
        HeaderMap::from_iter([(header::ACCEPT_ENCODING, value)])
    }

    #[test]
    fn gzip_requires_a_higher_weight_than_plain_text() {
        for accepted in ["gzip", "deflate, gzip;q=0.5", "gzip;q=1.0, identity; q=0.5", "gzip;q=1.0;x=y"] {
            assert!(prefers_gzip(&request(accepted)), "{accepted}");
        }
        for accepted in ["", "*", "gzip;q=0", "identity, gzip", "gzip;q=often", "gzip;q=2", "zstd"] {
            assert!(!prefers_gzip(&request(accepted)), "{accepted}");
        }
        assert!(!prefers_gzip(&HeaderMap::new()));
    }

    #[test]
    fn only_metrics_are_compressed() {
        let page = HttpResponse::ok(SCRAPE, "etcd_server_has_leader 1\n").encoded_for(&request("gzip"));
        assert_eq!(page.headers, [("content-encoding", "gzip".to_owned())]);
        let mut text = String::new();
        GzDecoder::new(&page.body[..]).read_to_string(&mut text).expect("the body is valid gzip");
        assert_eq!(text, "etcd_server_has_leader 1\n");
        let accepted =
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6, text/plain;q=0.3";
        let headers = HeaderMap::from_iter([(
            header::ACCEPT,
            accepted.parse().expect("the value is valid in a header"),
        )]);
        assert_eq!(HttpResponse::ok(SCRAPE, "").encoded_for(&headers).content_type, SCRAPE_UTF_8);
        let other = HttpResponse::ok("application/json", "{}");
        assert_eq!(other.clone().encoded_for(&request("gzip")), other);
    }
}

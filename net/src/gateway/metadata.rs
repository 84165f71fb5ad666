//! Converts the headers of an HTTP request to the metadata of a gRPC call.
//!
//! Source: grpc-gateway 2.29 runtime/context.go (annotateContext, timeoutDecode). It copies many HTTP headers with the
//! prefix `grpcgateway-`; this module copies only the one that etcd reads.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use http::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use tonic::Status;

/// Headers with this prefix become metadata, whose name is the rest of the header's name.
const PREFIX: &str = "grpc-metadata-";
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Units of a timeout with their length in nanoseconds, the shortest first.
const UNITS: [(char, u64); 6] = [
    ('n', 1),
    ('u', 1_000),
    ('m', 1_000_000),
    ('S', 1_000_000_000),
    ('M', 60 * 1_000_000_000),
    ('H', 3600 * 1_000_000_000),
];
/// A gRPC timeout has at most eight digits.
const TIMEOUT_MAX: u64 = 99_999_999;

/// Returns the credentials, the deadline, and the headers with the prefix `Grpc-Metadata-`.
/// Errors: the deadline is malformed or has passed, or a binary value is not base64.
pub fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut metadata = HeaderMap::new();
    if let Some(timeout) = headers.get(TIMEOUT).filter(|timeout| !timeout.is_empty())
        && let Some(timeout) = read_timeout(timeout)?
    {
        metadata.insert(TIMEOUT, timeout);
    }
    for (name, value) in headers {
        if name == AUTHORIZATION {
            metadata.append(name.clone(), value.clone());
        } else if name == ACCEPT {
            metadata.append(HeaderName::from_static("grpcgateway-accept"), value.clone());
        } else if let Some(rest) = name.as_str().strip_prefix(PREFIX) {
            if rest.ends_with("-bin") && !is_base64(value.as_bytes()) {
                return Err(Status::invalid_argument(format!("invalid binary header {name}: not base64")));
            }
            if let Ok(name) = HeaderName::from_bytes(rest.as_bytes())
                && !rest.starts_with("grpc-")
            {
                metadata.append(name, value.clone());
            }
        }
    }
    Ok(metadata)
}

fn is_base64(value: &[u8]) -> bool {
    if value.len().is_multiple_of(4) {
        STANDARD.decode(value).is_ok()
    } else {
        STANDARD_NO_PAD.decode(value).is_ok()
    }
}

/// Converts a timeout to gRPC's format, which has at most eight digits. `None`: the timeout is 0, which means that
/// there is none.
fn read_timeout(timeout: &HeaderValue) -> Result<Option<HeaderValue>, Status> {
    let text = String::from_utf8_lossy(timeout.as_bytes());
    let invalid = || Status::invalid_argument(format!("invalid grpc-timeout: {text}"));
    let unit = text.chars().last().and_then(|last| UNITS.iter().find(|(unit, _)| *unit == last));
    let (_, unit_ns) = unit.ok_or_else(invalid)?;
    let count: i64 = text[..text.len() - 1].parse().map_err(|_| invalid())?;
    let Ok(count) = u64::try_from(count) else {
        return Err(Status::deadline_exceeded("context deadline exceeded"));
    };
    let ns = count.saturating_mul(*unit_ns);
    let notations = UNITS.iter().map(|(unit, unit_ns)| (ns.div_ceil(*unit_ns), unit));
    let (count, unit) = notations
        .into_iter()
        .find(|(count, _)| *count <= TIMEOUT_MAX)
        .expect("any timeout in hours has at most eight digits");
    let converted =
        HeaderValue::try_from(format!("{count}{unit}")).expect("digits and a letter are valid in a header");
    Ok((count > 0).then_some(converted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(from: &[(&'static str, &'static str)]) -> HeaderMap {
        let header = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        from.iter().map(header).collect()
    }

    #[test]
    fn metadata_is_the_same_as_with_grpc_gateway() {
        let from = [
            ("authorization", "Bearer t.1"),
            ("accept", "*/*"),
            ("grpc-timeout", "3S"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-trace-bin", "AAE"),
            ("grpc-metadata-grpc-status", "0"),
            ("grpc-metadata-", "x"),
            ("cookie", "x"),
        ];
        let metadata = metadata(&headers(&from)).expect("the headers are valid");
        let mut names: Vec<_> = metadata.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["authorization", "grpc-timeout", "grpcgateway-accept", "hasleader", "trace-bin"]);
    }

    #[test]
    fn timeouts_are_read_as_by_grpc_gateway() {
        let read = |text: &'static str| {
            let metadata = metadata(&headers(&[("grpc-timeout", text)]))?;
            Ok(metadata
                .get(TIMEOUT)
                .map(|timeout| timeout.to_str().expect("the timeout is ASCII").to_owned()))
        };
        for (text, expected) in [
            ("3S", Some("3000000u")),
            ("1n", Some("1n")),
            ("123456789S", Some("2057614M")),
            ("9223372036854775807H", Some("5124096H")),
            ("0S", None),
            ("", None),
        ] {
            let timeout: Result<_, Status> = read(text);
            assert_eq!(timeout.expect(text).as_deref(), expected, "{text}");
        }
        for (text, code) in [
            ("abc", tonic::Code::InvalidArgument),
            ("1", tonic::Code::InvalidArgument),
            ("S", tonic::Code::InvalidArgument),
            ("-1S", tonic::Code::DeadlineExceeded),
        ] {
            assert_eq!(read(text).expect_err(text).code(), code, "{text}");
        }
    }

    #[test]
    fn binary_value_must_be_base64() {
        let refused =
            metadata(&headers(&[("grpc-metadata-trace-bin", "!!")])).expect_err("the value is not base64");
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    }
}

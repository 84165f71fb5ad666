//! The credentials of a call: the token in its metadata, or the certificate of its connection.

use std::sync::Arc;

use holdfast_core::request::{Credentials, Secret};
use tonic::Extensions;
use tonic::metadata::MetadataMap;

use crate::connection_memory::Connection;
use crate::headers;

/// The metadata in which gRPC clients and clients of the JSON gateway send their token. The first field takes
/// precedence.
/// Source: etcd 3.7.4 `api/v3rpc/rpctypes/metadatafields.go`, `server/auth/store.go` (AuthInfoFromCtx).
const FIELDS: [&str; 2] = ["token", "authorization"];

const BEARER: &[u8] = b"Bearer ";

/// A field that etcd's JSON gateway adds to its calls. etcd ignores the certificate of a call that has it. A client can
/// only lose rights by sending it.
const GATEWAY: &str = "grpcgateway-accept";

/// An extension of each request that has arrived over TLS. Only the port adds extensions, whereas a client can write
/// any field of the metadata, so the user must never be passed there.
#[derive(Clone, Debug)]
#[cfg_attr(madsim, allow(dead_code, reason = "the simulated transport has no TLS"))]
pub(crate) struct OverTls {
    /// The common name of the client certificate, if this port authenticates users by certificates.
    pub(crate) user: Option<Arc<str>>,
}

/// Returns the token in the metadata of a request. If there is none, returns the user of the client certificate. The
/// node checks the credentials. While authentication is disabled, it ignores them, even if the token is invalid.
pub fn credentials(metadata: &MetadataMap, extensions: &Extensions) -> Credentials {
    let credentials = find(metadata, extensions);
    if credentials != Credentials::None
        && let Some(connection) = extensions.get::<Connection>()
    {
        connection.on_credentials(&credentials);
    }
    credentials
}

fn find(metadata: &MetadataMap, extensions: &Extensions) -> Credentials {
    let Some(field) = FIELDS.iter().find_map(|field| headers::find(metadata.as_ref(), field)) else {
        return certificate_user(metadata, extensions);
    };
    let bytes = field.as_bytes();
    let token = bytes.strip_prefix(BEARER).unwrap_or(bytes);
    Credentials::Token(Secret::new(token.to_vec()))
}

/// Returns the user of the client certificate. Source: etcd 3.7.4 `server/auth/store.go` (AuthInfoFromTLS).
fn certificate_user(metadata: &MetadataMap, extensions: &Extensions) -> Credentials {
    match extensions.get::<OverTls>() {
        Some(OverTls { user: Some(user) }) if !metadata.contains_key(GATEWAY) => {
            Credentials::Certificate(user.to_string())
        }
        _ => Credentials::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &[(&'static str, &'static str)]) -> Credentials {
        read_over_tls(None, fields)
    }

    fn read_over_tls(user: Option<&str>, fields: &[(&'static str, &'static str)]) -> Credentials {
        let mut extensions = Extensions::default();
        extensions.insert(OverTls { user: user.map(Arc::from) });
        let mut metadata = MetadataMap::new();
        for (field, value) in fields {
            metadata.append(*field, value.parse().expect("the value is ASCII"));
        }
        credentials(&metadata, &extensions)
    }

    fn token(text: &'static str) -> Credentials {
        Credentials::Token(Secret::new(text))
    }

    #[test]
    fn token_is_read_from_both_fields_with_and_without_prefix() {
        assert_eq!(read(&[]), Credentials::None);
        assert_eq!(read(&[("token", "a.1")]), token("a.1"));
        assert_eq!(read(&[("authorization", "a.1")]), token("a.1"));
        assert_eq!(read(&[("authorization", "Bearer a.1")]), token("a.1"));
        assert_eq!(
            read(&[("token", "Bearer Bearer a.1")]),
            token("Bearer a.1"),
            "only one prefix is removed"
        );
        assert_eq!(read(&[("authorization", "b.2"), ("token", "a.1")]), token("a.1"));
        assert_eq!(read(&[("token", "a.1"), ("token", "b.2")]), token("a.1"));
        assert_eq!(read(&[("token", "")]), token(""), "an empty token is still a token");
    }

    #[test]
    fn certificate_is_used_only_without_a_token() {
        let ann = Credentials::Certificate("ann".to_owned());
        assert_eq!(read_over_tls(Some("ann"), &[]), ann);
        assert_eq!(read_over_tls(Some("ann"), &[("token", "a.1")]), token("a.1"));
        assert_eq!(read_over_tls(Some("ann"), &[(GATEWAY, "x")]), Credentials::None);
        // A certificate without a common name is not the same as no credentials: it refers to a user that cannot exist.
        assert_eq!(read_over_tls(Some(""), &[]), Credentials::Certificate(String::new()));
    }
}

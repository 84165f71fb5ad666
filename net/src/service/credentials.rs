//! Reads the credentials of a call from its metadata.

use holdfast_core::request::{Credentials, Secret};
use tonic::metadata::MetadataMap;

use crate::headers;

/// The metadata in which gRPC clients and clients of the JSON gateway send their token. The first field takes
/// precedence.
/// Source: etcd 3.7.4 `api/v3rpc/rpctypes/metadatafields.go`, `server/auth/store.go` (AuthInfoFromCtx).
const FIELDS: [&str; 2] = ["token", "authorization"];

const BEARER: &[u8] = b"Bearer ";

/// The common name of the client certificate. Only the server sets this field. It is removed from requests of clients.
pub const CERTIFIED_USER: &str = "holdfast-certified-user";

/// A field that is present only in calls through the JSON gateway. These are not authenticated by the client
/// certificate.
const GATEWAY: &str = "grpcgateway-accept";

/// Returns the token in the metadata of a request. If there is none, returns the user of the client certificate. The
/// node checks the credentials. While authentication is disabled, it ignores them, even if the token is invalid.
pub fn credentials(metadata: &MetadataMap) -> Credentials {
    let Some(field) = FIELDS.iter().find_map(|field| headers::find(metadata.as_ref(), field)) else {
        return certificate_user(metadata);
    };
    let bytes = field.as_bytes();
    let token = bytes.strip_prefix(BEARER).unwrap_or(bytes);
    Credentials::Token(Secret::new(token.to_vec()))
}

/// Returns the user of the client certificate. Source: etcd 3.7.4 `server/auth/store.go` (AuthInfoFromTLS).
fn certificate_user(metadata: &MetadataMap) -> Credentials {
    let user = headers::find(metadata.as_ref(), CERTIFIED_USER).filter(|_| !metadata.contains_key(GATEWAY));
    let user = user.and_then(|user| String::from_utf8(user.as_bytes().to_vec()).ok());
    user.map_or(Credentials::None, Credentials::Certificate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &[(&'static str, &'static str)]) -> Credentials {
        let mut metadata = MetadataMap::new();
        for (field, value) in fields {
            metadata.append(*field, value.parse().expect("the value is ASCII"));
        }
        credentials(&metadata)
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
        assert_eq!(read(&[(CERTIFIED_USER, "ann")]), ann);
        assert_eq!(read(&[(CERTIFIED_USER, "ann"), ("token", "a.1")]), token("a.1"));
        assert_eq!(read(&[(CERTIFIED_USER, "ann"), (GATEWAY, "x")]), Credentials::None);
        // A certificate without a common name is not the same as no credentials: it refers to a user that cannot exist.
        assert_eq!(read(&[(CERTIFIED_USER, "")]), Credentials::Certificate(String::new()));
    }
}

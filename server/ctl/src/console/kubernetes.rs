//! The kind and the metadata of an object that Kubernetes has stored as protobuf.
//!
//! Source: k8s.io/apimachinery, pkg/runtime/generated.proto and pkg/apis/meta/v1/generated.proto.

use std::collections::BTreeMap;

use prost::Message;

use holdfast_api::clock::time_text;

use super::text::excerpt;

/// Limit for the rows about an object.
const ROWS_MAX: usize = 200;

#[derive(Message)]
struct Envelope {
    #[prost(message, tag = "1")]
    type_meta: Option<TypeMeta>,
    #[prost(message, tag = "2")]
    object: Option<Object>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

/// The other fields depend on the kind.
#[derive(Message)]
struct Object {
    #[prost(message, tag = "1")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "3")]
    namespace: String,
    #[prost(string, tag = "5")]
    uid: String,
    #[prost(message, tag = "8")]
    created: Option<Time>,
    #[prost(message, tag = "9")]
    deleted: Option<Time>,
    #[prost(btree_map = "string, string", tag = "11")]
    labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "12")]
    annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    owners: Vec<Owner>,
    #[prost(string, repeated, tag = "14")]
    finalizers: Vec<String>,
}

#[derive(Message)]
struct Time {
    #[prost(int64, optional, tag = "1")]
    seconds: Option<i64>,
}

#[derive(Message)]
struct Owner {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "3")]
    name: String,
}

/// Rows of a title and a text. `None`: the value is no such object.
pub fn describe(value: &[u8]) -> Option<Vec<(&'static str, String)>> {
    if let Some(encrypted) = value.strip_prefix(b"k8s:enc:") {
        let provider = encrypted.split(|byte| *byte == b':').next()?;
        return Some(vec![("Encrypted with", excerpt(provider, b""))]);
    }
    let envelope = Envelope::decode(value.strip_prefix(b"k8s\0")?).ok()?;
    let TypeMeta { api_version, kind } = envelope.type_meta?;
    let metadata = envelope.object?.metadata.unwrap_or_default();
    let time = |time: Option<Time>| Some(time_text(time?.seconds?.saturating_mul(1000)));
    let mut rows = vec![
        ("Kind", kind),
        ("API version", api_version),
        ("Name", metadata.name),
        ("Namespace", metadata.namespace),
        ("UID", metadata.uid),
        ("Created", time(metadata.created).unwrap_or_default()),
        ("Deleted", time(metadata.deleted).unwrap_or_default()),
    ];
    rows.extend(metadata.owners.iter().map(|owner| ("Owner", format!("{} {}", owner.kind, owner.name))));
    rows.extend(metadata.finalizers.into_iter().map(|finalizer| ("Finalizer", finalizer)));
    rows.extend(metadata.labels.iter().map(|(name, text)| ("Label", format!("{name}={text}"))));
    rows.extend(metadata.annotations.iter().map(|(name, text)| ("Annotation", format!("{name}={text}"))));
    rows.retain(|(_, text)| !text.is_empty());
    if rows.len() > ROWS_MAX {
        let omitted_count = rows.split_off(ROWS_MAX).len();
        rows.push(("Not listed", format!("{omitted_count} more")));
    }
    Some(rows.into_iter().map(|(title, text)| (title, excerpt(text.as_bytes(), b""))).collect())
}

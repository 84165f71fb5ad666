//! Fuzz targets for texts and messages between programs: JSON, tokens, messages of other members, and events.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::base::{ClusterId, KeyValue, LeaseId, LogIndex, MemberId};
use holdfast_core::boundary::{EventKind, WatchEvent};
use holdfast_core::internal::codec::Encoder;
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse, Proposal, SnapshotChunk};
use holdfast_core::request::Member;
use holdfast_member::config::JwtOptions;
use holdfast_member::tls::jwt::Jwt;
use holdfast_net::gateway::{Method, first_value_bytes, methods};
use holdfast_net::peer::{ConnectionKind, Hello, PROTOCOL};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tokens::SignedTokens;
use prost::Message;

use super::{outline, without_numbers};

fn routes() -> &'static [(&'static str, Method)] {
    static ROUTES: OnceLock<Vec<(&str, Method)>> = OnceLock::new();
    ROUTES.get_or_init(|| {
        let mut routes: Vec<_> = methods().into_iter().collect();
        routes.sort_by_key(|(path, _)| *path);
        routes
    })
}

/// Processes a request of the JSON gateway.
/// Shape: the number of its route, then the body.
pub fn json(input: &[u8]) -> String {
    let Some((route, body)) = input.split_first() else { return "nothing".to_owned() };
    let (path, method) = &routes()[usize::from(*route) % routes().len()];
    let ends = match first_value_bytes(body) {
        Ok(Some(length)) => body[..length].len().min(1),
        Ok(None) => 2,
        Err(_) => 3,
    };
    match method.request_frame(body) {
        // Lengths count as powers of two, because a slightly longer frame is not a new result.
        Ok(frame) => format!("{path} {ends} {}", frame.len().ilog2()),
        Err(status) => {
            // Positions and names in the message do not count as new results.
            let text: String = status.message().chars().filter(|c| c.is_alphabetic()).take(40).collect();
            format!("{ends} {text}")
        }
    }
}

pub fn json_seeds() -> Vec<Vec<u8>> {
    let bodies = [
        r#"{"key":"YQ==","range_end":"AA==","limit":"7","sort_order":"DESCEND","count_only":true}"#,
        r#"{"compare":[{"target":"VALUE","key":"YQ==","value":"Mg=="}],"success":[{"requestPut":{"key":"Yg=="}}]}"#,
        r#"{"create_request":{"key":"YQ==","filters":["NOPUT"],"watch_id":-1}} {"cancel_request":{}}"#,
        r#"{"name":"r","perm":{"permType":"READWRITE","key":"YQ=="},"unknown":{"x":[1e9,null,"\u00e9"]}}"#,
        r#"{"ID":"9223372036854775807","TTL":600}"#,
    ];
    let each = |(route, _)| bodies.iter().map(move |body| [&[route as u8], body.as_bytes()].concat());
    routes().iter().enumerate().flat_map(each).collect()
}

fn signer() -> &'static Jwt {
    static SIGNER: OnceLock<Jwt> = OnceLock::new();
    SIGNER.get_or_init(|| {
        let file = tempfile::NamedTempFile::new().expect("a scratch file");
        std::fs::write(file.path(), "a secret").expect("scratch is writable");
        let private_key = file.path().to_str().expect("text").to_owned();
        let (sign_method, ttl) = ("HS256".to_owned(), Duration::from_secs(1 << 30));
        Jwt::open(&JwtOptions { public_key: String::new(), private_key, sign_method, ttl }).expect("a key")
    })
}

/// Verifies a token of a client. A valid signature must only be accepted for the contents that were signed.
pub fn jwt(input: &[u8]) -> String {
    match signer().read(input) {
        Some((user, revision)) => {
            assert!(user == "ann" || user.is_empty(), "no token was signed for {user:?}");
            format!("{user} {revision}")
        }
        None => {
            let text = String::from_utf8_lossy(input);
            // Only the number of parts can be seen from outside.
            format!("refused, {} parts", text.split('.').count().min(5))
        }
    }
}

pub fn jwt_seeds() -> Vec<Vec<u8>> {
    let signed = |user: &str, revision| {
        signer().sign(user, revision).expect("the signer has a private key").into_bytes()
    };
    vec![signed("ann", 7), signed("", 0), b"eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QifQ.".to_vec()]
}

/// Decodes a message of another member. If that succeeds, encoding it again must not change it.
pub fn peer(input: &[u8]) -> String {
    match PeerMessage::decode(Bytes::copy_from_slice(input)) {
        Ok(message) => {
            let again = PeerMessage::decode(message.encode()).expect("our own bytes");
            assert_eq!(again, message);
            let text = format!("{message:?}");
            text.chars().filter(|c| c.is_alphabetic()).take(40).collect()
        }
        Err(error) => error.0.to_owned(),
    }
}

pub fn peer_seeds() -> Vec<Vec<u8>> {
    let id = LeaseId(7);
    let member = Member {
        id: MemberId(1),
        name: "m1".into(),
        peer_urls: vec!["http://a:1".into()],
        client_urls: Vec::new(),
        is_learner: true,
    };
    let request = |request| PeerMessage::Request { epoch: 3, number: 9, request };
    let response = |response| PeerMessage::Response { epoch: 3, number: 9, response };
    let bytes = Bytes::from_static(b"some bytes");
    let commands = vec![Proposal::Command(bytes.clone()), Proposal::Conf(bytes.clone())];
    let messages = [
        PeerMessage::Ping,
        PeerMessage::StateVersion { state_version: 2 },
        PeerMessage::SnapshotAck { transfer: 1, next: 2 },
        PeerMessage::Forward { commands },
        PeerMessage::SnapshotChunk(SnapshotChunk {
            transfer: 1,
            number: 0,
            index: LogIndex(5),
            bytes,
            last: None,
        }),
        request(PeerRequest::ReadIndex),
        request(PeerRequest::KeepAlive { id, identity: None }),
        request(PeerRequest::TimeToLive { id, keys: true, identity: None }),
        response(PeerResponse::NotLeader),
        response(PeerResponse::TimeToLive { ttl: 1, granted_ttl: 2, keys: vec![Bytes::from_static(b"k")] }),
        response(PeerResponse::Promoted { members: vec![member] }),
    ];
    messages.iter().map(|message| message.encode().to_vec()).chain([raft_message()]).collect()
}

/// A raft message with one entry. Source: the order of fields in core/src/peer.rs (encode_raft).
fn raft_message() -> Vec<u8> {
    let mut bytes = BytesMut::new();
    let mut e = Encoder(&mut bytes);
    e.u8(1).u8(1).u8(1);
    e.u64(1).u64(2).u64(3).u64(3).u64(9).u64(8).u64(0).u64(0).u64(0).bool(false).i64(0).bytes(b"context");
    e.list_len(1).u8(0).u64(10).u64(3).bytes(b"an entry");
    e.u64(0).u64(0).list_len(0).list_len(0);
    let message = PeerMessage::decode(bytes.clone().freeze()).expect("the format of core/src/peer.rs");
    assert!(matches!(message, PeerMessage::Raft(_)), "{message:?}");
    bytes.to_vec()
}

/// Decodes the first frame of a connection between members. Only a later protocol may have further fields.
pub fn hello(input: &[u8]) -> String {
    match Hello::decode(Bytes::copy_from_slice(input)) {
        Ok(hello) => {
            let again = hello.encode();
            assert!(input.starts_with(&again), "{hello:?} has another encoding");
            assert!(hello.protocol > PROTOCOL || input.len() == again.len(), "bytes are ignored");
            format!("{} {:?} {}", hello.protocol, hello.kind, hello.peer_urls.len().min(3))
        }
        Err(error) => without_numbers(error).chars().take(30).collect(),
    }
}

pub fn hello_seeds() -> Vec<Vec<u8>> {
    let hello = |protocol| Hello {
        protocol,
        features: 0,
        cluster_id: ClusterId(7),
        from: MemberId(1),
        to: MemberId(2),
        kind: ConnectionKind::Messages,
        peer_urls: vec!["http://a:1".to_owned(), "unix://b".to_owned()],
    };
    [PROTOCOL, PROTOCOL + 1].map(|protocol| hello(protocol).encode().to_vec()).into()
}

/// Decodes the response of a watch, as tools and proxies do. Its events and keys have decoders of our own.
pub fn events(input: &[u8]) -> String {
    let bytes = outline::expand(input, &mut |_, contents| outline::delimited(contents));
    match pb::WatchResponse::decode(&bytes[..]) {
        Ok(response) => {
            let again = response.encode_to_vec();
            assert_eq!(again.len(), response.encoded_len());
            assert_eq!(pb::WatchResponse::decode(&again[..]).as_ref(), Ok(&response));
            let shape = |event: &WatchEvent| (event.kind, event.prev_kv.is_some());
            format!("{:?}", response.events.iter().take(3).map(shape).collect::<Vec<_>>())
        }
        Err(error) => without_numbers(error),
    }
}

pub fn events_seeds() -> Vec<Vec<u8>> {
    let kv = |version| KeyValue {
        key: b"key".as_slice().into(),
        value: "value".into(),
        create_revision: 2,
        mod_revision: 1 + version,
        version,
        lease: LeaseId(7),
    };
    let events = vec![
        WatchEvent { kind: EventKind::Put, kv: kv(1), prev_kv: None },
        WatchEvent { kind: EventKind::Delete, kv: kv(2), prev_kv: Some(kv(1)) },
    ];
    let header = Some(pb::ResponseHeader { revision: 3, ..Default::default() });
    let response =
        pb::WatchResponse { header, watch_id: 1, events: Arc::new(events).into(), ..Default::default() };
    vec![outline::of_protobuf(&response.encode_to_vec())]
}

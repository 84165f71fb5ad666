use std::collections::BTreeSet;

use holdfast_api::proto::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, request_op,
};
use holdfast_api::proto::mvccpb::KeyValue;
use holdfast_core::base;
use prost::Message;

use super::*;

fn method(path: &str) -> Method {
    methods()[path].clone()
}

fn read<M: Message + Default>(path: &str, json: &str) -> M {
    let frame =
        method(path).request_frame(json.as_bytes()).unwrap_or_else(|status| panic!("{json}: {status}"));
    M::decode(frame.slice(5..)).expect("the frame is valid")
}

#[test]
fn every_route_has_a_method() {
    let all = methods();
    assert_eq!(all.len(), ROUTES.len());
    let streams: BTreeSet<_> = all
        .iter()
        .filter(|(_, method)| method.is_client_streaming || method.is_server_streaming)
        .map(|(path, _)| *path)
        .collect();
    let expected = ["/v3/election/observe", "/v3/lease/keepalive", "/v3/maintenance/snapshot", "/v3/watch"];
    assert_eq!(streams, BTreeSet::from(expected));
}

#[test]
fn both_notations_of_names_numbers_and_base64_are_accepted() {
    let expected = RangeRequest {
        key: Bytes::from_static(b"\xfb\xff"),
        range_end: Bytes::from_static(b"\0"),
        limit: 7,
        sort_order: 2,
        count_only: true,
        ..RangeRequest::default()
    };
    for json in [
        r#"{"key":"+/8=","range_end":"AA==","limit":"7","sort_order":"DESCEND","count_only":true}"#,
        r#"{"key":"-_8","rangeEnd":"AA","limit":7,"sortOrder":2,"countOnly":true,"what":[{"is":null}]} tail"#,
    ] {
        assert_eq!(read::<RangeRequest>("/v3/kv/range", json), expected, "{json}");
    }
    for json in [" \n", r#"{"sort_order":"SIDEWAYS"}"#] {
        assert_eq!(read::<RangeRequest>("/v3/kv/range", json), RangeRequest::default(), "{json}");
    }
}

#[test]
fn whole_numbers_have_any_notation_and_base64_may_have_line_breaks() {
    for limit in ["100", "1e2", "100.0", "\"100\"", "\"1e2\"", "\"1000e-1\""] {
        let json = format!("{{\"limit\":{limit}}}");
        assert_eq!(read::<RangeRequest>("/v3/kv/range", &json).limit, 100, "{json}");
    }
    assert_eq!(read::<RangeRequest>("/v3/kv/range", r#"{"key":"Zm\n9v\r\n"}"#).key, "foo");
}

#[test]
fn ambiguous_and_invalid_values_are_refused() {
    for (path, json) in [
        ("/v3/kv/range", r#"{"key":"YQ==","key":"Yg=="}"#),
        ("/v3/kv/range", r#"{"range_end":"YQ==","rangeEnd":null}"#),
        ("/v3/kv/range", r#"{"limit":9223372036854775808}"#),
        ("/v3/kv/range", r#"{"limit":"1 "}"#),
        ("/v3/kv/range", r#"{"limit":1.5}"#),
        ("/v3/kv/range", r#"{"key":"YQ="}"#),
        ("/v3/kv/range", r#"{"serializable":"true"}"#),
        ("/v3/kv/txn", r#"{"success":[{"request_put":{},"request_range":{}}]}"#),
        ("/v3/kv/txn", r#"{"success":[null]}"#),
        ("/v3/auth/user/add", r#"{"name":7}"#),
    ] {
        let refused = method(path).request_frame(json.as_bytes()).expect_err(json);
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{json}");
    }
}

#[test]
fn fields_of_a_oneof_are_read() {
    let txn: TxnRequest = read(
        "/v3/kv/txn",
        concat!(
            r#"{"compare":[{"target":"CREATE","key":"YQ==","createRevision":"0"}],"#,
            r#""success":[{"requestPut":{"key":"YQ=="}}]}"#
        ),
    );
    assert!(txn.compare[0].target_union.is_some(), "a field that is set to zero is present");
    assert!(matches!(&txn.success[0].request, Some(request_op::Request::RequestPut(put)) if put.key == "a"));
}

#[test]
fn zeros_are_omitted_and_64_bit_numbers_are_strings() {
    let header = ResponseHeader { cluster_id: u64::MAX, member_id: 1, revision: -1, raft_term: 0 };
    let kv = base::KeyValue {
        key: b"foo"[..].into(),
        value: Bytes::new(),
        create_revision: 0,
        mod_revision: 0,
        version: 1,
        lease: base::LeaseId(0),
    };
    let reply = RangeResponse { header: Some(header), kvs: vec![KeyValue(kv)], more: false, count: 1 };
    let json =
        method("/v3/kv/range").response_json(reply.encode_to_vec().into()).expect("the message is valid");
    assert_eq!(
        String::from_utf8(json).expect("JSON is UTF-8"),
        concat!(
            r#"{"header":{"cluster_id":"18446744073709551615","member_id":"1","revision":"-1"},"#,
            r#""kvs":[{"key":"Zm9v","version":"1"}],"count":"1"}"#
        )
    );
}

#[test]
fn invalid_json_is_refused_with_its_position() {
    for (json, expected) in [
        ("{", "line 1 column 1"),
        (r#"{"key":"%"}"#, "base64"),
        (r#"{"limit":"seven"}"#, "line 1"),
        ("[]", "line 1"),
    ] {
        let refused = method("/v3/kv/range").request_frame(json.as_bytes()).expect_err(json);
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{json}");
        assert!(refused.message().contains(expected), "{json}: {}", refused.message());
    }
}

#[test]
fn end_of_the_first_value_is_found() {
    assert_eq!(first_value_bytes(b"").expect("a value may follow"), None);
    assert_eq!(first_value_bytes(b" {\"a\": \"}").expect("the string may continue"), None);
    assert_eq!(first_value_bytes(b" {} {\"b\":1}").expect("the first value is complete"), Some(3));
    first_value_bytes(b"}").expect_err("a value cannot begin with a bracket");
}

//! Sends the same random JSON, valid and invalid, to the gateways of a real etcd and of Holdfast. Status codes, headers
//! and bodies must be equal.
//!
//! Masked, since they depend on the cluster or the moment: ids, terms, hashes, the remaining TTL of leases, the order
//! of leases, and the reason why JSON cannot be parsed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::http::{HttpReply as Response, send};
use holdfast_tests::json_response::{mask, mask_reason};
use holdfast_tests::json_script::JsonEncoder;
use holdfast_tests::pair::{Pair, plan};
use holdfast_tests::process::Program;
use holdfast_tests::script::{LEASES, Request, Script, is_deterministic};
use serde_json::Value;

const SEEDS: &[u64] = &[1, 2];
/// Number of requests for each seed.
const REQUESTS: u64 = 3_000;
/// Number of differences shown for each seed. After the first one the states may differ.
const SHOWN_MAX: usize = 5;

const MASKED: &[&str] = &["cluster_id", "member_id", "raft_term", "hash"];

#[derive(Clone, Debug, PartialEq)]
struct GatewayReply {
    /// Status code and content type.
    head: String,
    /// One value for each line.
    body: Vec<Value>,
}

/// Whether the server chose this lease id, as it does if the body is empty or damaged.
fn is_chosen_by_server(id: &Value) -> bool {
    let id = id.as_str().and_then(|id| id.parse::<i64>().ok());
    id.is_some_and(|id| id > i64::from(u32::MAX) && !LEASES.contains(&id))
}

fn comparable(line: &str) -> Value {
    let Ok(mut value) = serde_json::from_str(line) else { return Value::from(line) };
    mask(&mut value, MASKED);
    mask_reason(&mut value);
    if value["grantedTTL"].is_string() {
        mask(&mut value, &["TTL"]);
    }
    if is_chosen_by_server(&value["ID"]) {
        mask(&mut value, &["ID"]);
    }
    for list in ["leases", "keys"] {
        if let Value::Array(values) = &mut value[list] {
            values.retain(|value| !is_chosen_by_server(&value["ID"]));
            values.sort_by_key(Value::to_string);
        }
    }
    value
}

/// Removes the leases of keys.
fn remove_leases(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("lease");
            fields.values_mut().for_each(remove_leases);
        }
        Value::Array(values) => values.iter_mut().for_each(remove_leases),
        _ => {}
    }
}

/// Whether responses differ only in the leases of ranges with `keys_only`: etcd 3.7 omits them, 3.6 and Holdfast do
/// not (Q22).
fn differ_in_leases_of_keys(request: &str, etcd: &GatewayReply, ours: &GatewayReply) -> bool {
    let mut both = [etcd.clone(), ours.clone()];
    both.iter_mut().flat_map(|response| &mut response.body).for_each(remove_leases);
    ["keys_only", "keysOnly"].iter().any(|name| request.contains(name)) && both[0] == both[1]
}

async fn send_request(port: u16, path: &str, body: &str) -> GatewayReply {
    let response = send(port, "POST", path, &[], body).await;
    let head = format!("{} {}", response.status, response.header("content-type"));
    GatewayReply { head, body: response.text().await.lines().map(comparable).collect() }
}

/// Runs one script on two new servers. Returns the differences, and the number of successful and of refused requests.
async fn compare(etcd: &Program, seed: u64, requests: u64) -> (Vec<String>, [u64; 2]) {
    let pair = Pair::start(etcd, &[]);
    let (mut script, mut encoder) = (Script::new(seed), JsonEncoder::new(seed));
    let (mut found, mut counts) = (Vec::new(), [0; 2]);
    for index in 0..requests {
        let request = script.draw_where(is_deterministic);
        let Some((path, body)) = encoder.encode(&request) else { continue };
        let [theirs, ours] =
            pair.servers.each_ref().map(|server| send_request(server.client_port, path, &body));
        let (theirs, ours) = tokio::join!(theirs, ours);
        let is_refused = !theirs.head.starts_with("200");
        counts[usize::from(is_refused)] += 1;
        let revision = theirs.body.first().and_then(|body| body["header"]["revision"].as_str()?.parse().ok());
        script.revision = script.revision.max(revision.unwrap_or_default());
        if let (Request::Compact(compact), false) = (&request, is_refused) {
            script.compact_revision = compact.revision;
        }
        // etcd ignores invalid JSON on a stream and responds only to what came before it.
        let is_valid_json = serde_json::from_str::<Value>(&body).is_ok();
        let is_silent = (theirs.body.is_empty() || !is_valid_json && path == "/v3/lease/keepalive")
            && ours.body.iter().all(|body| body["error"]["code"] == 3);
        if theirs != ours && !is_silent && !differ_in_leases_of_keys(&body, &theirs, &ours) {
            let body: String = body.chars().take(2000).collect();
            found.push(format!(
                "seed {seed} request {index}: {path} {body}\n  etcd: {theirs:?}\n  ours: {ours:?}\n"
            ));
            if found.len() == SHOWN_MAX {
                break;
            }
        }
    }
    (found, counts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_responses_match_etcd() {
    let Some(plan) = plan(SEEDS, REQUESTS) else { return };
    let mut text = String::new();
    for seed in plan.seeds {
        let (found, [done, refused]) = compare(&plan.etcd, seed, plan.requests).await;
        println!("seed {seed}: {done} done, {refused} refused");
        assert!(!found.is_empty() || done > refused / 4, "too few requests succeed");
        text.extend(found);
    }
    assert!(text.is_empty(), "responses differ:\n{text}");
}

/// Method, path, headers and body.
type HttpRequest = (&'static str, &'static str, &'static [(&'static str, &'static str)], &'static str);

const KEY: &str = r#"{"key":"YQ=="}"#;
const RANGE: &str = "/v3/kv/range";
const FORM: &str = "application/x-www-form-urlencoded";

const HTTP_REQUESTS: &[HttpRequest] = &[
    ("POST", RANGE, &[("content-type", FORM)], KEY),
    ("POST", RANGE, &[("content-type", "application/json; charset=utf-8")], KEY),
    ("POST", RANGE, &[("content-type", "text/plain"), ("accept", "text/html")], KEY),
    ("HEAD", RANGE, &[], ""),
    ("PATCH", RANGE, &[], KEY),
    ("POST", "/v3/kv/range/", &[], KEY),
    ("POST", "/v3/kv%2Frange", &[], KEY),
    ("POST", "/%763/kv/ran%67e?pretty=true", &[], KEY),
    ("POST", "/v3%2Fkv/range", &[], KEY),
    ("GET", "//v3/kv/range?a=1&b=2", &[], ""),
    ("POST", "/v3beta/./kv/range", &[], KEY),
    ("GET", "/v3", &[], ""),
    ("GET", "/v3/kv/range%zz", &[], ""),
    ("POST", RANGE, &[("grpc-timeout", "20S")], KEY),
    ("POST", RANGE, &[("grpc-timeout", "123456789S")], KEY),
    ("POST", RANGE, &[("grpc-timeout", "20s")], KEY),
    ("POST", RANGE, &[("grpc-timeout", "-1S")], KEY),
    ("POST", RANGE, &[("grpc-metadata-hasleader", "true"), ("grpc-metadata-trace-bin", "AAE=")], KEY),
    ("POST", RANGE, &[("authorization", "Bearer unknown")], KEY),
    ("POST", "/v3/lease/keepalive", &[], r#"{"ID":"99"}"#),
    ("GET", "/%68ealth?serializable=true&exclude=NOSPACE", &[], ""),
    ("GET", "/health%2F", &[], ""),
    ("PUT", "/health", &[], ""),
    ("GET", "/livez?verbose", &[], ""),
    ("GET", "/readyz?exclude=linearizable_read&exclude=nothing", &[], ""),
    ("GET", "/readyz/data_corruption?verbose", &[], ""),
    ("DELETE", "/version", &[], ""),
    ("POST", "/debug/vars", &[], ""),
    ("GET", "/v2/keys", &[], ""),
];

/// Status, headers that describe the response, and body.
async fn describe(response: Response) -> (u16, Vec<(String, String)>, Vec<Value>) {
    const IGNORED: &[&str] = &["date", "content-length", "transfer-encoding", "connection"];
    let headers = response.headers.iter().filter(|(name, _)| !IGNORED.contains(&name.as_str()));
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let mut headers: Vec<_> = headers.map(|(name, value)| (name.to_string(), text(value))).collect();
    headers.sort();
    (response.status, headers, response.text().await.lines().map(comparable).collect())
}

#[tokio::test]
async fn unusual_http_requests_get_the_responses_of_etcd() {
    let Some(plan) = plan(SEEDS, REQUESTS) else { return };
    let pair = Pair::start(&plan.etcd, &[]);
    for (verb, path, headers, body) in HTTP_REQUESTS {
        let [theirs, ours] = pair.servers.each_ref().map(|server| async move {
            describe(send(server.client_port, verb, path, headers, body).await).await
        });
        assert_eq!(ours.await, theirs.await, "{verb} {path} {headers:?}");
    }
}

/// The default of `--max-request-bytes`.
const REQUEST_BYTES_MAX: usize = 1_572_864;

#[tokio::test]
async fn the_largest_requests_that_etcd_accepts_are_accepted() {
    let Some(plan) = plan(SEEDS, REQUESTS) else { return };
    let pair = Pair::start(&plan.etcd, &[]);
    let put = |key: usize, value: usize| {
        let encoded = |letter, bytes| STANDARD.encode(vec![letter; bytes]);
        format!(r#"{{"key":"{}","value":"{}"}}"#, encoded(b'k', key), encoded(b'v', value))
    };
    let txn = |value: usize| {
        let puts: Vec<_> = (1..=128).map(|key| format!(r#"{{"request_put":{}}}"#, put(key, value))).collect();
        format!(r#"{{"success":[{}]}}"#, puts.join(","))
    };
    // With a key of four bytes, etcd's command is 18 bytes longer than the value and the id of the request together.
    // That id takes six to ten bytes, depending on the id of the member, and so on its port.
    for (path, body, status) in [
        ("/v3/kv/put", put(4, REQUEST_BYTES_MAX - 28), 200),
        ("/v3/kv/put", put(REQUEST_BYTES_MAX - 28, 4), 200),
        ("/v3/kv/txn", txn(12_200), 200),
        ("/v3/kv/put", put(4, REQUEST_BYTES_MAX - 23), 400),
        ("/v3/kv/txn", txn(12_288), 400),
    ] {
        for server in &pair.servers {
            let response = send(server.client_port, "POST", path, &[], &body).await;
            let name = server.program().name();
            assert_eq!(response.status, status, "{name}: {path} with {} bytes of JSON", body.len());
        }
    }
}

//! The calls of Patroni, which manages PostgreSQL clusters, over the JSON gateway: leader election, failover when the
//! leader's lease ends, and the watch events of both. They also run on a real etcd if one is installed.
//!
//! Source: Patroni 4.1.5 `patroni/dcs/etcd3.py`, with the spelling used there.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::http::{HttpReply, send};
use holdfast_tests::process::{Server, http_get};
use holdfast_tests::wait::{WITHIN, until};
use serde_json::{Value, json};

const LEADER: &str = "/service/demo/leader";
/// In seconds. The first leader does not renew its lease.
const TTL: i64 = 6;

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

async fn send_request(port: u16, path: &str, body: Value) -> (u16, Value) {
    let headers = [("content-type", "application/json"), ("accept-encoding", "identity")];
    let response = send(port, "POST", &format!("/v3{path}"), &headers, &body.to_string()).await;
    let (status, text) = (response.status, response.text().await);
    (status, serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path}: {error}: {text}")))
}

async fn send_ok(port: u16, path: &str, body: Value) -> Value {
    let (status, response) = send_request(port, path, body).await;
    assert_eq!(status, 200, "{path}: {response}");
    response
}

async fn grant(port: u16, ttl: i64) -> String {
    let granted = send_ok(port, "/lease/grant", json!({ "TTL": ttl })).await;
    granted["ID"].as_str().expect("an id as text").to_owned()
}

fn leader_key(name: &str, lease: &str) -> Value {
    json!({ "request_put": { "key": base64(LEADER), "value": base64(name), "lease": lease } })
}

/// `attempt_to_acquire_leader`: succeeds if there is no leader key.
async fn acquires(port: u16, name: &str, lease: &str) -> bool {
    let is_free = json!({ "target": "CREATE", "create_revision": "0", "key": base64(LEADER) });
    let txn = json!({ "compare": [is_free], "success": [leader_key(name, lease)] });
    send_ok(port, "/kv/txn", txn).await["succeeded"] == true
}

/// `update_leader` with a new lease: succeeds if the leader key is its own or does not exist.
async fn updates(port: u16, name: &str, lease: &str) -> bool {
    let is_own = json!({ "key": base64(LEADER), "target": "VALUE", "value": base64(name) });
    let is_free = json!({ "key": base64(LEADER), "target": "CREATE", "create_revision": "0" });
    let or_else = json!({ "request_txn": { "compare": [is_free], "success": [leader_key(name, lease)] } });
    let txn = json!({ "compare": [is_own], "success": [leader_key(name, lease)], "failure": [or_else] });
    let response = send_ok(port, "/kv/txn", txn).await;
    response["succeeded"] == true || response["responses"][0]["response_txn"]["succeeded"] == true
}

/// The next event of the leader key: its type and value.
async fn next_leader(watch: &mut HttpReply) -> (String, String) {
    let line = tokio::time::timeout(WITHIN, watch.line()).await.expect("an event arrives in time");
    let message: Value = serde_json::from_str(&line.expect("the watch stays open")).expect("JSON");
    let events = message["result"]["events"].as_array().unwrap_or_else(|| panic!("{message}"));
    assert_eq!((events.len(), &events[0]["kv"]["key"]), (1, &json!(base64(LEADER))), "{message}");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    (text(&events[0]["type"]), text(&events[0]["kv"]["value"]))
}

async fn check(server: &Server) {
    let port = server.client_port;
    // etcd becomes ready shortly before it decides the version of the cluster.
    let mut version = String::new();
    until("the cluster has a version", async || {
        version = http_get(port, "/version").expect("the server reports its version");
        !version.contains("not_decided")
    })
    .await;
    assert!(version.contains("\"etcdserver\":\"3.") && version.contains("\"etcdcluster\":\"3."), "{version}");
    let login = json!({ "name": "patroni", "password": "secret" });
    let (_, refused) = send_request(port, "/auth/authenticate", login).await;
    assert_eq!(refused["message"], "etcdserver: authentication is not enabled", "{refused}");
    let members = send_ok(port, "/cluster/member/list", json!({})).await;
    assert_eq!(members["members"][0]["clientURLs"], json!([server.endpoint()]));

    // Reads all keys, and watches for changes from then on.
    let (start, end) = (base64("/service/demo/"), base64("/service/demo0"));
    let range = json!({ "key": start, "range_end": end, "serializable": true });
    let all = send_ok(port, "/kv/range", range).await;
    let create = json!({
        "key": start, "range_end": end, "start_revision": all["header"]["revision"], "filters": []
    });
    let body = json!({ "create_request": create }).to_string();
    let mut watch = send(port, "POST", "/v3/watch", &[], &body).await;
    let created = watch.line().await.expect("the watch starts");
    assert!(created.contains(r#""created":true"#), "{created}");

    let (first, second) = (grant(port, TTL).await, grant(port, 600).await);
    assert!(acquires(port, "a", &first).await);
    assert!(!acquires(port, "b", &second).await, "there is a leader");
    assert!(!updates(port, "b", &second).await, "it is not the leader");
    assert_eq!(next_leader(&mut watch).await, (String::new(), base64("a")));
    let renewed = send_ok(port, "/lease/keepalive", json!({ "ID": first })).await;
    assert_eq!(renewed["result"]["TTL"], TTL.to_string(), "{renewed}");

    // The leader stops renewing its lease.
    assert_eq!(next_leader(&mut watch).await, ("DELETE".to_owned(), String::new()));
    let expired = send_ok(port, "/lease/keepalive", json!({ "ID": first })).await;
    assert_eq!(expired["result"]["TTL"], Value::Null, "an expired lease has no TTL: {expired}");
    let put = json!({ "key": base64("/service/demo/members/a"), "value": base64("{}"), "lease": first });
    let (_, refused) = send_request(port, "/kv/put", put).await;
    assert_eq!(
        (&refused["code"], &refused["message"]),
        (&json!(5), &json!("etcdserver: requested lease not found"))
    );
    assert!(acquires(port, "b", &second).await);
    assert_eq!(next_leader(&mut watch).await, (String::new(), base64("b")));
    let third = grant(port, 600).await;
    assert!(updates(port, "b", &third).await, "it stays the leader with another lease");
    assert_eq!(next_leader(&mut watch).await, (String::new(), base64("b")));
    let is_own = json!({ "key": base64(LEADER), "target": "VALUE", "value": base64("b") });
    let delete = json!({ "request_delete_range": { "key": base64(LEADER) } });
    let released = send_ok(port, "/kv/txn", json!({ "compare": [is_own], "success": [delete] })).await;
    assert_eq!(released["succeeded"], true, "{released}");
    assert_eq!(next_leader(&mut watch).await.0, "DELETE");
}

#[tokio::test]
async fn another_node_becomes_leader_when_the_lease_expires() {
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start(program, scratch.path(), &[]);
        println!("server: {}", server.program().name());
        check(&server).await;
    }
}

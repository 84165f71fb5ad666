//! The stages in the life of a cluster. Keys are in Base64: `YQ==` is `a`, `Yg==` is `b`, and `Yw==` is `c`.

use futures_util::future::{join, join_all};
use holdfast_tests::client::Client;
use holdfast_tests::process::free_port;

use super::comparison::{Comparison, FOLLOWER, LEADER, PASSWORD, THIRD};
use super::observed::samples;

const PUT_A: &str = r#"{"key":"YQ==","value":"dmFsdWU="}"#;
const PUT_B: &str = r#"{"key":"Yg==","value":"dmFsdWU="}"#;
const KEY_A: &str = r#"{"key":"YQ=="}"#;
const KEY_B: &str = r#"{"key":"Yg=="}"#;
const PUTS_RECEIVED: &str =
    r#"grpc_server_msg_received_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;

fn login(user: &str, password: &str) -> String {
    format!(r#"{{"name":"{user}","password":"{password}"}}"#)
}

pub async fn keys(both: &Comparison) {
    for member in [LEADER, FOLLOWER] {
        both.accept(member, "kv/put", PUT_A).await;
        both.accept(member, "kv/range", KEY_A).await;
        both.accept(member, "kv/deleterange", KEY_A).await;
    }
    let writes = format!(r#"{{"success":[{{"request_put":{PUT_A}}},{{"request_put":{PUT_B}}}]}}"#);
    both.accept(FOLLOWER, "kv/txn", &writes).await;
    let reads = format!(r#"{{"success":[{{"request_range":{KEY_A}}},{{"request_range":{KEY_B}}}]}}"#);
    both.accept(FOLLOWER, "kv/txn", &reads).await;
    both.accept(THIRD, "kv/range", r#"{"key":"YQ==","serializable":true}"#).await;
    both.refuse(FOLLOWER, "kv/range", r#"{"key":"YQ==","revision":99}"#, "future revision").await;
    both.refuse(FOLLOWER, "kv/put", "{}", "key is not provided").await;
    both.refuse(FOLLOWER, "kv/put", r#"{"key":"YQ==","lease":9}"#, "lease not found").await;
}

pub async fn leases(both: &Comparison) {
    both.accept(FOLLOWER, "lease/grant", r#"{"ID":1,"TTL":600}"#).await;
    both.refuse(LEADER, "lease/grant", r#"{"ID":1,"TTL":600}"#, "already exists").await;
    for key in ["YQ==", "Yw=="] {
        both.accept(LEADER, "kv/put", &format!(r#"{{"key":"{key}","lease":1}}"#)).await;
    }
    for member in [LEADER, FOLLOWER] {
        both.accept(member, "lease/keepalive", r#"{"ID":1}"#).await;
        both.accept(member, "lease/timetolive", r#"{"ID":1}"#).await;
    }
    both.accept(FOLLOWER, "lease/revoke", r#"{"ID":1}"#).await;
    both.refuse(FOLLOWER, "lease/revoke", r#"{"ID":1}"#, "lease not found").await;
    both.accept(FOLLOWER, "lease/grant", r#"{"ID":2,"TTL":1}"#).await;
    for side in &both.sides {
        side.until_sample(LEADER, "etcd_debugging_server_lease_expired_total", 1.0).await;
    }
    both.expect_equal("the expiry of a lease").await;
}

pub async fn maintenance(both: &Comparison) {
    both.accept(FOLLOWER, "kv/compaction", r#"{"revision":4,"physical":true}"#).await;
    both.refuse(FOLLOWER, "kv/compaction", r#"{"revision":4}"#, "has been compacted").await;
    both.refuse(FOLLOWER, "kv/compaction", r#"{"revision":99}"#, "future revision").await;
    both.accept(FOLLOWER, "maintenance/defragment", "{}").await;
    both.accept(FOLLOWER, "maintenance/snapshot", "{}").await;
    both.accept(FOLLOWER, "maintenance/hashkv", "{}").await;
    both.accept(FOLLOWER, "maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"$2","alarm":"NOSPACE"}"#)
        .await;
    both.accept(FOLLOWER, "maintenance/alarm", "{}").await;
    both.refuse(FOLLOWER, "kv/put", PUT_A, "database space exceeded").await;
    both.accept(LEADER, "maintenance/alarm", r#"{"action":"DEACTIVATE","memberID":"$2","alarm":"NOSPACE"}"#)
        .await;
    both.refuse(FOLLOWER, "maintenance/transfer-leadership", r#"{"targetID":"$1"}"#, "not leader").await;
    both.accept(LEADER, "maintenance/transfer-leadership", r#"{"targetID":"$1"}"#).await;
    for side in &both.sides {
        side.until_sample(FOLLOWER, "etcd_server_is_leader", 1.0).await;
    }
    // The third member must have seen this leader before there is another one.
    both.accept(THIRD, "kv/put", PUT_A).await;
    both.accept(FOLLOWER, "maintenance/transfer-leadership", r#"{"targetID":"$0"}"#).await;
    both.accept(THIRD, "kv/put", PUT_A).await;
}

pub async fn users(both: &Comparison) {
    both.refuse(FOLLOWER, "auth/enable", "{}", "root user does not exist").await;
    both.refuse(FOLLOWER, "auth/authenticate", &login("root", PASSWORD), "not enabled").await;
    for user in ["root", "billing"] {
        both.accept(FOLLOWER, "auth/user/add", &login(user, PASSWORD)).await;
        both.accept(LEADER, "auth/role/add", &format!(r#"{{"name":"{user}"}}"#)).await;
        both.accept(THIRD, "auth/user/grant", &format!(r#"{{"user":"{user}","role":"{user}"}}"#)).await;
    }
    both.refuse(FOLLOWER, "auth/user/add", &login("billing", PASSWORD), "already exists").await;
    both.accept(FOLLOWER, "auth/user/add", r#"{"name":"robot","options":{"no_password":true}}"#).await;
    both.accept(FOLLOWER, "auth/user/grant", r#"{"user":"root","role":"billing"}"#).await;
    both.accept(FOLLOWER, "auth/user/grant", r#"{"user":"root","role":"billing"}"#).await;
    let permission = r#"{"name":"billing","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}"#;
    both.accept(FOLLOWER, "auth/role/grant", permission).await;
    both.accept(FOLLOWER, "auth/user/list", "{}").await;
    both.accept(FOLLOWER, "auth/enable", "{}").await;
}

pub async fn logins(both: &mut Comparison) {
    for user in ["billing", "unknown", "robot"] {
        let wrong = login(user, &format!("wrong {PASSWORD}"));
        both.refuse(FOLLOWER, "auth/authenticate", &wrong, "authentication failed").await;
    }
    both.refuse(FOLLOWER, "kv/put", PUT_A, "user name is empty").await;
    both.set_token(Some("invented.1"));
    both.refuse(FOLLOWER, "kv/put", PUT_A, "invalid auth token").await;
    both.refuse(FOLLOWER, "kv/range", KEY_A, "invalid auth token").await;
    both.log_in(FOLLOWER, "billing").await;
    both.accept(THIRD, "kv/put", PUT_A).await;
    both.refuse(FOLLOWER, "kv/put", PUT_B, "permission denied").await;
    both.refuse(FOLLOWER, "kv/range", KEY_B, "permission denied").await;
    both.refuse(FOLLOWER, "auth/role/add", r#"{"name":"mine"}"#, "permission denied").await;
    both.refuse(FOLLOWER, "maintenance/defragment", "{}", "permission denied").await;
}

pub async fn revocations(both: &mut Comparison) {
    both.log_in(LEADER, "root").await;
    both.accept(FOLLOWER, "auth/enable", "{}").await;
    both.refuse(FOLLOWER, "auth/user/delete", r#"{"name":"root"}"#, "invalid auth management").await;
    both.refuse(FOLLOWER, "auth/role/delete", r#"{"role":"root"}"#, "invalid auth management").await;
    both.refuse(FOLLOWER, "auth/user/revoke", r#"{"name":"root","role":"root"}"#, "invalid auth management")
        .await;
    both.accept(FOLLOWER, "auth/user/changepw", &login("billing", &format!("new {PASSWORD}"))).await;
    both.accept(FOLLOWER, "auth/role/revoke", r#"{"role":"billing","key":"YQ==","range_end":"Yg=="}"#).await;
    both.accept(FOLLOWER, "auth/user/revoke", r#"{"name":"root","role":"billing"}"#).await;
    both.accept(FOLLOWER, "auth/user/delete", r#"{"name":"billing"}"#).await;
    both.accept(FOLLOWER, "auth/role/delete", r#"{"role":"billing"}"#).await;
    both.accept(FOLLOWER, "auth/disable", "{}").await;
    both.set_token(None);
}

/// Adds a learner that never starts.
pub async fn members(both: &mut Comparison) {
    let urls = || format!(r#""peerURLs":["http://127.0.0.1:{}"]"#, free_port());
    let learner = format!(r#"{{{},"isLearner":true}}"#, urls());
    for side in &mut both.sides {
        let response = side.call(FOLLOWER, "cluster/member/add", &learner).await;
        let id = response["member"]["ID"].as_str().and_then(|id| id.parse().ok());
        side.add_id(id.unwrap_or_else(|| panic!("{response}")), "<learner>");
    }
    both.expect_equal("the addition of a learner").await;
    // The leader applies the addition before it responds to this.
    both.accept(LEADER, "kv/range", KEY_A).await;
    for member in [LEADER, FOLLOWER] {
        both.refuse(member, "cluster/member/promote", r#"{"ID":"$3"}"#, "in sync with leader").await;
    }
    both.refuse(LEADER, "cluster/member/promote", r#"{"ID":"$2"}"#, "can only promote a learner").await;
    both.accept(LEADER, "cluster/member/update", &format!(r#"{{"ID":"$3",{}}}"#, urls())).await;
    both.accept(LEADER, "cluster/member/remove", r#"{"ID":"$3"}"#).await;
    both.refuse(LEADER, "cluster/member/remove", r#"{"ID":"7"}"#, "member not found").await;
}

pub async fn restart_and_removal(both: &mut Comparison) {
    for side in &both.sides {
        // A member that stops earlier would log the last entries in its next run, or not at all.
        side.catch_up(FOLLOWER).await;
    }
    both.expect_equal("the last entries before a restart").await;
    for side in &mut both.sides {
        side.restart(FOLLOWER).await;
    }
    both.accept(FOLLOWER, "kv/put", PUT_A).await;
    // It depends on timing whether a member applies its own removal.
    both.members.retain(|member| *member != THIRD);
    both.accept(LEADER, "cluster/member/remove", r#"{"ID":"$2"}"#).await;
    for side in &mut both.sides {
        side.cluster.members[THIRD].wait_end();
    }
    both.accept(FOLLOWER, "kv/put", PUT_A).await;
    both.accept(LEADER, "kv/range", KEY_A).await;
}

/// Stops the leader, which hands over to the only other member.
pub async fn loss_of_the_quorum(both: &mut Comparison) {
    for side in &mut both.sides {
        side.cluster.members[LEADER].terminate();
    }
    for side in &both.sides {
        side.until_sample(FOLLOWER, "etcd_server_has_leader", 0.0).await;
    }
    both.expect_equal("the end of the leader").await;
    both.refuse(FOLLOWER, "cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:1"]}"#, "unhealthy").await;
    both.refuse(FOLLOWER, "cluster/member/remove", r#"{"ID":"$1"}"#, "unhealthy").await;
    for side in &both.sides {
        let before = samples(side.member(FOLLOWER)).await[PUTS_RECEIVED];
        let mut client = Client::new(&side.member(FOLLOWER).endpoint());
        tokio::select! {
            response = client.put("a", "b") => panic!("the client has not given up: {response:?}"),
            () = side.until_sample(FOLLOWER, PUTS_RECEIVED, before + 1.0) => {}
        }
        side.until_sample(FOLLOWER, "etcd_server_proposals_failed_total", 1.0).await;
    }
    both.expect_equal("a write whose client gives up").await;
    let calls = both
        .sides
        .iter()
        .map(|side| join(side.call(FOLLOWER, "kv/put", PUT_A), side.call(FOLLOWER, "kv/range", KEY_A)));
    for (put, range) in join_all(calls).await {
        assert!(put["message"].is_string() && range["message"].is_string(), "{put} {range}");
    }
    both.expect_equal("a write and a read that time out").await;
    for side in &mut both.sides {
        side.cluster.members[FOLLOWER].terminate();
    }
    both.expect_equal("the end of the last member").await;
}

//! Random histories lead to the same data and the same hashes in etcd and in Holdfast.

use std::fmt::Write as _;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::auth_script::{AuthScript, Call};
use holdfast_tests::client::Client;
use holdfast_tests::pair::{Pair, plan};
use holdfast_tests::process::{Program, Server};
use holdfast_tests::script::{Request, Script, crashes_old_etcd, is_deterministic};
use holdfast_tests::send::send_request;
use holdfast_tests::send_auth::Callers;

use super::{copy, hash, ids, releases, start};

const FLAGS: [&str; 1] = ["--bcrypt-cost=4"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_of_revisions_and_of_compactions_are_those_of_etcd() {
    let Some(plan) = plan(&[1, 2], 2000) else { return };
    for seed in plan.seeds {
        let pair = Pair::start(&plan.etcd, &[]);
        let [mut etcd, mut ours] = pair.clients();
        let mut script = Script::new(seed);
        for index in 0..plan.requests {
            let mut request = script.draw_where(is_deterministic);
            if let Request::Compact(compact) = &mut request {
                // Then both have recorded the hash of the compaction when they respond. etcd would return that of a
                // compaction at revision 0 instead of the current one.
                compact.physical = true;
                compact.revision = compact.revision.max(1);
            }
            let (response, _) = tokio::join!(
                send_request(&mut etcd, request.clone()),
                send_request(&mut ours, request.clone())
            );
            script.revision = script.revision.max(response.revision);
            if let (Request::Compact(compact), false) = (&request, response.text.starts_with("refused")) {
                script.compact_revision = compact.revision;
            }
            if index % 10 == 0 {
                let compacted = script.compact_revision.max(0);
                for revision in [0, compacted, compacted + 1, compacted.midpoint(script.revision)] {
                    let hashes = tokio::join!(hash(&mut etcd, revision), hash(&mut ours, revision));
                    assert_eq!(hashes.0, hashes.1, "seed {seed}, request {index}, revision {revision}");
                }
            }
        }
    }
}

/// etcd accepts such a transaction if its range has no end.
#[tokio::test]
async fn hash_is_that_of_etcd_if_one_revision_deletes_and_puts_a_key() {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut};
    let Some(plan) = plan(&[], 0) else { return };
    let pair = Pair::start(&plan.etcd, &[]);
    let delete = pb::DeleteRangeRequest { key: "b".into(), range_end: "\0".into(), ..Default::default() };
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    let success = [RequestDeleteRange(delete), RequestPut(put)].map(|op| pb::RequestOp { request: Some(op) });
    let txn = pb::TxnRequest { success: success.into(), ..Default::default() };
    // The transaction creates `k`, then replaces it as the only key, and then as one of two.
    for other_key in ["c", "d", "a"] {
        let mut hashes = Vec::new();
        for mut client in pair.clients() {
            let revision = client.put(other_key, "v").await.expect("served");
            client.kv.compact(pb::CompactionRequest { revision, physical: true }).await.expect("served");
            client.kv.txn(txn.clone()).await.expect("served");
            hashes.push(hash(&mut client, 0).await.expect("served"));
        }
        assert_eq!(hashes[0], hashes[1], "after {other_key}");
    }
}

/// Whether a history for this release of etcd may contain the call.
pub fn is_suitable(call: &Call, minor: u32) -> bool {
    match call {
        Call::Keys(Request::Compact(compact)) => compact.revision != 0,
        Call::Keys(request) => minor >= 7 || !crashes_old_etcd(request),
        // `view` logs in as root.
        Call::UserPassword(pb::AuthUserChangePasswordRequest { name, .. })
        | Call::UserDelete(pb::AuthUserDeleteRequest { name })
        | Call::UserRevoke(pb::AuthUserRevokeRoleRequest { name, .. }) => name != "root",
        _ => true,
    }
}

/// etcd 3.5 responds to a membership change before Raft accepts the next one, and would drop that. A read waits for
/// Raft.
async fn finish_change(client: &mut Client) {
    client.get("k", 0).await.expect("served");
}

/// Sends random requests of several users, and changes the members.
async fn make_history(server: &Server, minor: u32, seed: u64) {
    let mut client = Client::new(&server.endpoint());
    for (port, is_removed) in [(1, true), (2, false)] {
        let add =
            pb::MemberAddRequest { peer_ur_ls: vec![format!("http://127.0.0.1:{port}")], is_learner: true };
        let id = client
            .cluster
            .member_add(add.clone())
            .await
            .expect("served")
            .into_inner()
            .member
            .unwrap_or_default()
            .id;
        finish_change(&mut client).await;
        client.cluster.member_add(add).await.expect_err("the URL is taken");
        finish_change(&mut client).await;
        if is_removed {
            client.cluster.member_remove(pb::MemberRemoveRequest { id }).await.expect("served");
            finish_change(&mut client).await;
        }
    }
    let mut callers = Callers::new(client);
    let mut script = AuthScript::new(seed);
    for _ in 0..2500 {
        let (by, call) = script.draw();
        if !is_suitable(&call, minor) {
            continue;
        }
        let response = callers.request(&by, call.clone()).await;
        assert!(!response.text.contains("transport error"), "etcd has ended\n{}", server.log_tail());
        script.keys.revision = script.keys.revision.max(response.revision);
        if let (Call::Keys(Request::Compact(compact)), false) = (&call, response.text.starts_with("refused"))
        {
            script.keys.compact_revision = compact.revision;
        }
    }
    // The last requests may have deleted all keys.
    let mut root = log_in_as_root(server).await;
    let put = root.request(pb::PutRequest { key: "last".into(), ..Default::default() });
    root.kv.put(put).await.expect("root may write");
}

/// The client has no token if the history has disabled authentication.
pub async fn log_in_as_root(server: &Server) -> Client {
    let mut client = Client::new(&server.endpoint());
    // The script chooses one of these.
    for password in ["root-0", "root-1"] {
        let login = pb::AuthenticateRequest { name: "root".to_owned(), password: password.to_owned() };
        if let Ok(response) = client.auth.authenticate(login).await {
            client.token = Some(response.into_inner().token);
            break;
        }
    }
    client
}

/// Everything that clients can see of a member.
pub async fn view(server: &Server) -> String {
    let mut client = log_in_as_root(server).await;
    macro_rules! call {
        ($service:ident.$method:ident($message:expr)) => {{
            let request = client.request($message);
            let mut response = client.$service.$method(request).await.expect("root may call it").into_inner();
            response.header = None;
            response
        }};
    }
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut members = call!(cluster.member_list(pb::MemberListRequest::default())).members;
    members.sort_by_key(|member| member.id);
    let mut text = format!(
        "{:?}\n{members:?}\n{:?}\n",
        call!(kv.range(all)),
        call!(auth.auth_status(pb::AuthStatusRequest {}))
    );
    let mut add = |line: String| writeln!(text, "{line}").expect("it is a string");
    add(format!("{:?}", hash(&mut client, 0).await.expect("served")));
    add(format!("{:?}", call!(maintenance.alarm(pb::AlarmRequest::default()))));
    let mut leases = call!(lease.lease_leases(pb::LeaseLeasesRequest {})).leases;
    leases.sort_by_key(|lease| lease.id);
    for pb::LeaseStatus { id } in leases {
        let mut lease = call!(lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true }));
        lease.keys.sort();
        add(format!("lease {id} of {} s: {:?}", lease.granted_ttl, lease.keys));
    }
    for name in call!(auth.user_list(pb::AuthUserListRequest {})).users {
        let login = pb::AuthenticateRequest { name: name.clone(), password: format!("{name}-0") };
        let has_first_password = client.auth.authenticate(login).await.is_ok();
        add(format!(
            "{name} {has_first_password} {:?}",
            call!(auth.user_get(pb::AuthUserGetRequest { name: name.clone() }))
        ));
    }
    // The releases differ in what they list for the role root, which may do everything.
    for role in
        call!(auth.role_list(pb::AuthRoleListRequest {})).roles.into_iter().filter(|role| role != "root")
    {
        add(format!("{role} {:?}", call!(auth.role_get(pb::AuthRoleGetRequest { role: role.clone() }))));
    }
    text
}

/// `is_in_log`: the database is from before the history, so all of it has to be translated.
async fn compare_with_a_restart(minor: u32, etcd: Program, seed: u64, is_in_log: bool) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let etcd_flags = [FLAGS[0], "--unsafe-no-fsync", "--strict-reconfig-check=false"];
    let mut server = Server::start(etcd.clone(), scratch.path(), &etcd_flags);
    let old_ids = ids(&server).await;
    server.terminate();
    let (database, early) = (server.directory().join("member/snap/db"), scratch.path().join("early"));
    copy(&database, &early);
    start(&mut server, &etcd, &etcd_flags);
    make_history(&server, minor, seed).await;
    server.kill();
    if is_in_log {
        copy(&early, &database);
    }
    let killed = scratch.path().join("killed");
    copy(server.directory(), &killed);
    start(&mut server, &etcd, &FLAGS);
    let expected = view(&server).await;
    server.kill();
    std::fs::remove_dir_all(server.directory()).expect("it exists");
    std::fs::rename(killed, server.directory()).expect("it exists");
    for run in ["the conversion", "a restart"] {
        start(&mut server, &Program::holdfast(), &[FLAGS[0], "--from-etcd"]);
        let found = view(&server).await;
        for (expected, found) in expected.lines().zip(found.lines()) {
            assert_eq!(expected, found, "3.{minor}, seed {seed}, after {run}");
        }
        assert_eq!(expected.lines().count(), found.lines().count());
        assert!(found.contains("is_learner: true") && found.contains("mod_revision"), "{found}");
        server.kill();
    }
    assert!(server.log().contains(&format!("\"local-member-id\":\"{:x}\",\"applied-index\"", old_ids.1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn converted_member_has_what_etcd_has_after_a_restart() {
    let Some(plan) = plan(&[1], 0) else { return };
    for (minor, etcd) in releases() {
        for seed in &plan.seeds {
            compare_with_a_restart(minor, etcd.clone(), 2 * seed, true).await;
            compare_with_a_restart(minor, etcd.clone(), 2 * seed + 1, false).await;
        }
    }
}

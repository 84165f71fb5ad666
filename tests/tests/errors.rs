//! Provokes every error that a client can receive, on Holdfast and, if one is installed, on a real etcd. Code and text
//! must be equal.
//!
//! Errors that cannot be provoked from outside are listed with the reason, and with the test that covers them if there
//! is one.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures_util::stream;
use holdfast_net::proto::authpb::permission::Type::Read;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::service::all_refusals;
use holdfast_tests::auth_script::{By, Call};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::http::send;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::script::Request as Keys;
use holdfast_tests::transcript::{
    Transcript, allow, compact, get, give, grant, login, put, put_leased, role, txn, user,
};
use holdfast_tests::wait::until;
use pb::alarm_request::AlarmAction::{Activate, Deactivate};
use pb::downgrade_request::DowngradeAction;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

/// Errors that this test does not provoke: the text, and the test that covers it or the reason.
const NOT_PROVOKED: &[(&str, &str)] = &[
    (
        "there is no connection available",
        "scenarios/fast/leader_on_a_full_disk.toml, after a disk has stalled",
    ),
    (
        "etcdserver: watch canceled",
        "net/src/service/watch/tests.rs; sent on streams that the client has closed",
    ),
    (
        "etcdserver: cluster ID mismatch",
        "sent between members of etcd; Holdfast refuses such a connection when it is opened",
    ),
    ("etcdserver: too many requests", "core/src/node/tests/quirks.rs, q53"),
    ("etcdserver: leader changed", "etcd only; Holdfast repeats the read"),
    ("raft proposal dropped", "etcd only; in Holdfast, a write waits for the end of the transfer"),
    (
        "etcdserver: not capable",
        "etcd sends it for clusters with etcd 2; Holdfast until all members support a request",
    ),
    ("etcdserver: server stopped", "net/tests/loopback/calls.rs"),
    (
        "etcdserver: request timed out, possibly due to previous leader failure",
        "core/src/node/tests/cluster.rs",
    ),
    ("etcdserver: request timed out, possibly due to connection lost", "core/src/node/tests/cluster.rs"),
    (
        "etcdserver: request timed out, waiting for the applied index took too long",
        "etcd only; reads of Holdfast end with the usual timeout",
    ),
    (
        "etcdserver: cluster version not found during downgrade",
        "members serve clients only after the version is set",
    ),
    ("etcdserver: no inflight downgrade job", "cancelling without a downgrade succeeds, see Q74 below"),
    (TRANSFER_TIMED_OUT, "etcd sends it only after the caller has cancelled; Holdfast's is provoked below"),
    ("etcdserver: request canceled", "defined for etcd's clients, but never sent by its server"),
    ("etcdserver: context deadline exceeded", "defined for etcd's clients, but never sent by its server"),
    ("context canceled", "sent only after the caller has cancelled"),
    ("not a primary lessor", "lease requests wait until there is a leader"),
    ("etcdserver: unknown method", "an unknown log entry stops the member"),
];

const TRANSFER_TIMED_OUT: &str = "etcdserver: request timed out, leader transfer took too long";

/// Code and text of each error received.
#[derive(Default)]
struct ReceivedErrors(BTreeSet<(String, String)>);

impl ReceivedErrors {
    fn record<T: Debug>(&mut self, response: Result<T, Status>) -> String {
        let status = response.expect_err("a refusal");
        self.0.insert((format!("{:?}", status.code()), status.message().to_owned()));
        status.message().to_owned()
    }

    /// Adds the errors in a transcript.
    fn record_transcript(&mut self, page: &str) {
        for refusal in page.lines().filter_map(|line| line.trim().strip_prefix("refused ")) {
            let (code, text) = refusal.split_once(' ').expect("a code and a text");
            self.0.insert((code.to_owned(), text.trim_matches('"').to_owned()));
        }
    }
}

fn alarm(action: pb::alarm_request::AlarmAction, alarm: pb::AlarmType) -> pb::AlarmRequest {
    pb::AlarmRequest { action: action as i32, member_id: 7, alarm: alarm as i32 }
}

fn provoke_key_errors(transcript: &mut Transcript) {
    transcript.request(get(""));
    transcript.request(pb::PutRequest { ignore_value: true, ..put("new", "") });
    transcript.request(pb::PutRequest { ignore_value: true, ..put("new", "x") });
    transcript.request(pb::PutRequest { ignore_lease: true, ..put_leased("new", 1) });
    let reads = pb::TxnRequest { success: vec![pb::RequestOp::default(); 129], ..Default::default() };
    transcript.request(reads);
    transcript.request(txn([], [put("a", "").into(), put("a", "").into()], []));
    transcript.request(pb::RangeRequest { sort_order: 9, ..get("a") });
    transcript.request(put("a", "1"));
    transcript.request(put("a", "2"));
    transcript.request(compact(3));
    transcript.request(pb::RangeRequest { revision: 2, ..get("a") });
    transcript.request(pb::RangeRequest { revision: 99, ..get("a") });
    transcript.request(Call::Keys(Keys::RangeStream(pb::RangeRequest { sort_order: 2, ..get("a") })));
    transcript.request(Call::Keys(Keys::RangeStream(pb::RangeRequest { min_mod_revision: 1, ..get("a") })));
    transcript.request(pb::PutRequest { value: vec![b'x'; 1_600_000].into(), ..put("a", "") });
    transcript.request(pb::LeaseRevokeRequest { id: 404 });
    transcript.request(grant(1, 600));
    transcript.request(grant(1, 600));
    transcript.request(grant(2, i64::MAX));
    transcript.request(alarm(Activate, pb::AlarmType::Nospace));
    transcript.request(put("a", ""));
    transcript.request(alarm(Deactivate, pb::AlarmType::Nospace));
}

fn provoke_user_errors(transcript: &mut Transcript) {
    let root = || By::User("root");
    transcript.request(login("root", "pw"));
    transcript.request(Call::Enable);
    transcript.request(user("root", "pw"));
    transcript.request(Call::Enable);
    transcript.request(user("root", "pw"));
    transcript.request(user("", "pw"));
    transcript.request(user("long", &"p".repeat(73)));
    transcript.request(pb::AuthUserGetRequest { name: "unknown".to_owned() });
    transcript.request(role("r"));
    transcript.request(role("r"));
    transcript.request(role(""));
    transcript.request(pb::AuthRoleGetRequest { role: "none".to_owned() });
    transcript.request(pb::AuthUserRevokeRoleRequest { name: "root".to_owned(), role: "r".to_owned() });
    let (role_name, key) = ("r".to_owned(), "a".into());
    transcript.request(pb::AuthRoleRevokePermissionRequest { role: role_name, key, range_end: "".into() });
    transcript.request(pb::AuthRoleGrantPermissionRequest { name: "r".to_owned(), perm: None });
    transcript.request(allow("r", Read, "a", ""));
    transcript.request(give("root", "root"));
    transcript.request(user("ann", "pw"));
    transcript.request(give("ann", "r"));
    let options = Some(holdfast_net::proto::authpb::UserAddOptions { no_password: true });
    transcript.request(pb::AuthUserAddRequest { options, ..user("bob", "") });
    transcript.request(Call::Enable);
    transcript.request(login("root", "wrong"));
    transcript.request(login("bob", "pw"));
    transcript.request(login("root", "pw"));
    transcript.request(login("ann", "pw"));
    transcript.request_by(By::User("ann"), put("a", ""));
    transcript.request_by(By::Token("none.1"), get("a"));
    transcript.request_by(root(), pb::AuthUserDeleteRequest { name: "root".to_owned() });
    transcript.request_by(root(), alarm(Activate, pb::AlarmType::Corrupt));
    transcript.request_by(root(), put("a", ""));
}

async fn provoke_token_errors(program: Program, errors: &mut ReceivedErrors) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let secret = scratch.path().join("secret");
    std::fs::write(&secret, "shared secret").expect("scratch is writable");
    let flag = format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=10m", secret.display());
    let mut transcript = Transcript::default();
    transcript.request(user("root", "pw"));
    transcript.request(give("root", "root"));
    transcript.request(Call::Enable);
    transcript.request(login("root", "pw"));
    transcript.about("Q65 a signed token is valid until users or roles change");
    transcript.request_by(By::User("root"), user("ann", "pw"));
    transcript.request_by(By::User("root"), put("a", ""));
    errors.record_transcript(&transcript.describe(program, &[&flag]).await);
}

fn member_add_request(url: &str, is_learner: bool) -> pb::MemberAddRequest {
    pb::MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner }
}

async fn provoke_membership_errors(program: Program, errors: &mut ReceivedErrors) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &["--unsafe-no-fsync"]);
    let mut client = Client::new(&server.endpoint());
    let mut versioned = Request::new(get("a"));
    let version = MetadataValue::try_from(&b"\xff"[..]).expect("a byte");
    versioned.metadata_mut().insert("client-api-version", version);
    errors.record(client.kv.range(versioned).await);
    let id = status(&server.endpoint()).await.expect("served").leader;
    // Q53: the code of `not enough started members` is Unknown.
    let removed = client.cluster.member_remove(pb::MemberRemoveRequest { id }).await;
    assert!(removed.is_err(), "Q72: the last voter cannot be removed");
    errors.record(removed);
    errors.record(client.cluster.member_remove(pb::MemberRemoveRequest { id: 404 }).await);
    errors.record(client.cluster.member_promote(pb::MemberPromoteRequest { id }).await);
    errors.record(client.cluster.member_add(member_add_request("nowhere", true)).await);
    errors.record(client.cluster.member_add(member_add_request(&server.peer_url(), true)).await);
    errors.record(client.maintenance.move_leader(pb::MoveLeaderRequest { target_id: 404 }).await);
    // Q71: an id is derived from the URL and the current second, so adding the same URL twice within a second gives the
    // same id.
    let url = "http://127.0.0.1:1";
    let mut learner = 0;
    until("Q71: the same URL is added twice within a second", async || {
        let first = client.cluster.member_add(member_add_request(url, true)).await.expect("the only learner");
        learner = first.into_inner().member.expect("a member").id;
        let is_same = errors
            .record(client.cluster.member_add(member_add_request(url, true)).await)
            .contains("member ID");
        if !is_same {
            client.cluster.member_remove(pb::MemberRemoveRequest { id: learner }).await.expect("it exists");
        }
        is_same
    })
    .await;
    errors.record(client.cluster.member_add(member_add_request("http://127.0.0.1:2", true)).await);
    errors.record(client.cluster.member_promote(pb::MemberPromoteRequest { id: learner }).await);
}

async fn provoke_learner_errors(program: Program, errors: &mut ReceivedErrors) {
    let mut cluster = ProcessCluster::start(program, 1, &["--unsafe-no-fsync"]);
    let learner = cluster.new_member();
    let mut client = Client::new(&cluster.members[0].endpoint());
    client
        .cluster
        .member_add(member_add_request(&learner.peer_url(), true))
        .await
        .expect("adding a learner needs no quorum");
    cluster.members.push(learner);
    let all = cluster.initial_cluster();
    let learner = &mut cluster.members[1];
    learner.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    learner.spawn();
    let endpoint = learner.endpoint();
    until("the learner serves", async || status(&endpoint).await.is_ok()).await;
    errors.record(Client::new(&endpoint).watch.watch(stream::pending()).await);
}

async fn provoke_cluster_errors(program: Program, errors: &mut ReceivedErrors) {
    let is_ours = matches!(program, Program::Holdfast(_));
    let mut cluster = ProcessCluster::start(program, 3, &["--unsafe-no-fsync"]);
    let leader = cluster.leader().await;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = async |index: usize| {
        let status = status(&cluster.members[index].endpoint()).await.expect("served");
        status.header.expect("a header").member_id
    };
    let target = id(first).await;
    let mut follower = Client::new(&cluster.members[second].endpoint());
    errors.record(follower.maintenance.move_leader(pb::MoveLeaderRequest { target_id: target }).await);
    cluster.members[first].kill();
    until("the leader has noticed the loss", async || {
        let page = send(cluster.members[leader].client_port, "GET", "/metrics", &[], "").await.text().await;
        page.lines()
            .filter(|line| line.starts_with("etcd_network_active_peers{") && line.ends_with(" 1"))
            .count()
            == 1
    })
    .await;
    let mut client = Client::new(&cluster.members[leader].endpoint());
    let text =
        errors.record(client.cluster.member_add(member_add_request("http://127.0.0.1:1", false)).await);
    assert_eq!(text, "etcdserver: unhealthy cluster");
    // The target of the transfer does not respond. Until the transfer times out, etcd refuses proposals.
    let mut transfer_client = client.clone();
    let transfer = tokio::spawn(async move {
        transfer_client.maintenance.move_leader(pb::MoveLeaderRequest { target_id: target }).await
    });
    until("a write is refused, or has waited for the transfer", async || match client.put("a", "").await {
        Ok(_) => transfer.is_finished(),
        refused => errors.record(refused) == "raft proposal dropped",
    })
    .await;
    if is_ours {
        assert_eq!(errors.record(transfer.await.expect("no panic")), TRANSFER_TIMED_OUT)
    } else {
        // etcd waits until the caller cancels.
        transfer.abort()
    }
    cluster.members[second].kill();
    until("the leader has stepped down", async || {
        status(&cluster.members[leader].endpoint()).await.is_ok_and(|status| status.leader == 0)
    })
    .await;
    let mut request = Request::new(get("a"));
    request.metadata_mut().insert("hasleader", "true".parse().expect("ASCII text"));
    errors.record(client.kv.range(request).await);
    errors.record(client.kv.range(get("a")).await);
    errors.record(client.put("a", "").await);
}

async fn provoke_downgrade_errors(program: Program, errors: &mut ReceivedErrors) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &["--unsafe-no-fsync"]);
    let mut client = Client::new(&server.endpoint());
    let mut downgrade = async |action: DowngradeAction, version: &str| {
        let request = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
        client.maintenance.downgrade(request).await
    };
    // A real etcd serves clients shortly before its cluster version is set.
    until("a downgrade may begin", async || downgrade(DowngradeAction::Validate, "3.6").await.is_ok()).await;
    errors.record(downgrade(DowngradeAction::Validate, "x").await);
    errors.record(downgrade(DowngradeAction::Validate, "3.5").await);
    // Q74: cancelling a downgrade succeeds even if there is none.
    downgrade(DowngradeAction::Cancel, "").await.expect("cancelling succeeds without a downgrade");
    downgrade(DowngradeAction::Enable, "3.6").await.expect("the previous version is allowed");
    errors.record(downgrade(DowngradeAction::Enable, "3.6").await);
}

/// All errors that a program returned.
async fn provoke(program: Program) -> ReceivedErrors {
    let mut errors = ReceivedErrors::default();
    let mut transcript = Transcript::default();
    provoke_key_errors(&mut transcript);
    provoke_user_errors(&mut transcript);
    errors.record_transcript(&transcript.describe(program.clone(), &[]).await);
    provoke_token_errors(program.clone(), &mut errors).await;
    provoke_membership_errors(program.clone(), &mut errors).await;
    provoke_downgrade_errors(program.clone(), &mut errors).await;
    provoke_learner_errors(program.clone(), &mut errors).await;
    provoke_cluster_errors(program, &mut errors).await;
    errors
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_error_has_the_code_and_text_of_etcd() {
    for program in all_programs() {
        let name = program.name();
        let ReceivedErrors(errors) = provoke(program).await;
        let mut missing = Vec::new();
        for refusal in all_refusals() {
            let (code, text) = (format!("{:?}", refusal.code()), refusal.message().to_owned());
            let is_listed = NOT_PROVOKED.iter().any(|(known, _)| *known == text);
            if !errors.contains(&(code.clone(), text.clone())) && !is_listed {
                missing.push((code, text));
            }
        }
        assert!(missing.is_empty(), "{name} did not return {missing:#?}\nonly {errors:#?}");
    }
}

#[tokio::test]
async fn request_above_the_transport_limit_has_the_error_of_grpc_go() {
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start(program, scratch.path(), &[]);
        let refused =
            Client::new(&server.endpoint()).put("a", vec![0; 3 << 20]).await.expect_err("too large");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert!(refused.message().starts_with("grpc: received message larger than max ("), "{refused}");
    }
}

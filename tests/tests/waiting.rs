//! A member that restarts without a majority reports its state, and serves none of its data.

use holdfast_ctl::client::Config;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::healthpb::HealthCheckRequest;
use holdfast_net::proto::healthpb::health_check_response::ServingStatus;
use holdfast_net::proto::healthpb::health_client::HealthClient;
use holdfast_tests::client::{Client, requests};
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::http::send;
use holdfast_tests::process::{Program, Server, Signal};
use tonic::transport::Channel;

/// With this text, etcd's clients try another member.
const REFUSAL: &str = "there is no connection available";

/// Stops all members, and starts the first with the default timeouts, with which it opens its ports soon.
fn restart_alone(cluster: &mut ProcessCluster) {
    cluster.members.iter_mut().for_each(Server::kill);
    cluster.members[0].set_flags(&[]);
    cluster.members[0].spawn();
}

async fn until_it_reports(member: &Server) {
    holdfast_tests::wait::until_logged(member, &["has found no leader"]).await;
}

#[tokio::test]
async fn lone_member_reports_its_state_and_serves_keys_only_with_a_majority() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    cluster.ctl_text(&["put", "colour", "blue"]);
    restart_alone(&mut cluster);
    until_it_reports(&cluster.members[0]).await;
    let endpoint = cluster.members[0].endpoint();
    let port = cluster.members[0].client_port;

    let shown = String::from_utf8(cluster.ctl(&["cluster", "-w", "json"]).stdout).expect("it is JSON");
    assert!(shown.contains("\"waiting\"") && shown.contains("1 of 3 voting members respond"), "{shown}");
    assert!(!shown.contains("unanswered"), "{shown}");
    for (path, code) in
        [("/livez", 200), ("/metrics", 200), ("/version", 200), ("/readyz", 503), ("/health", 503)]
    {
        assert_eq!(send(port, "GET", path, &[], "").await.status, code, "{path}");
    }

    let mut client = Client::new(&endpoint);
    let read = pb::RangeRequest { key: "colour".into(), serializable: true, ..Default::default() };
    let (_sender, watches) = requests::<pb::WatchRequest>(1);
    let refusals = [
        client.kv.range(read).await.err(),
        client.put("colour", "red").await.err(),
        client.watch.watch(watches).await.err(),
        client.lease.lease_leases(pb::LeaseLeasesRequest {}).await.err(),
        client.maintenance.snapshot(pb::SnapshotRequest {}).await.err(),
        client.cluster.member_list(pb::MemberListRequest { linearizable: true }).await.err(),
    ];
    assert_eq!(refusals.each_ref().map(|it| it.as_ref().map(tonic::Status::message)), [Some(REFUSAL); 6]);
    let in_json = send(port, "POST", "/v3/kv/range", &[], r#"{"key":"Y29sb3Vy","serializable":true}"#).await;
    assert!(in_json.text().await.contains(REFUSAL));

    let channel = Channel::from_shared(endpoint).expect("it is a URL").connect_lazy();
    let health = HealthClient::new(channel).watch(HealthCheckRequest::default()).await;
    let mut health = health.expect("it is served").into_inner();
    let mut next_health = async || health.message().await.expect("it runs").expect("it is open").status();
    assert_eq!(next_health().await, ServingStatus::NotServing);

    cluster.members[1..].iter_mut().for_each(Server::spawn);
    assert_eq!(next_health().await, ServingStatus::Serving);
    assert_eq!(cluster.ctl_text(&["get", "colour"]), "colour\nblue\n");
}

#[tokio::test]
async fn lone_member_with_authentication_gives_unknown_callers_only_its_readiness() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 2, &["--bcrypt-cost=4"]);
    cluster.ctl_text(&["user", "add", "root:secret"]);
    cluster.ctl_text(&["auth", "enable"]);
    cluster.ctl_text(&["--user=root:secret", "put", "colour", "blue"]);
    restart_alone(&mut cluster);
    let member = &cluster.members[0];
    until_it_reports(member).await;

    let refusal = status(&member.endpoint()).await.expect_err("it needs a user");
    assert_eq!(refusal.message(), "etcdserver: user name is empty");
    let readiness = send(member.client_port, "GET", "/readyz", &[], "").await.text().await;
    assert!(readiness.contains("this member waits for "), "{readiness}");
}

#[tokio::test]
async fn lease_is_renewed_elsewhere_if_its_member_stops_responding() {
    let cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let leader = cluster.leader().await;
    let silent = &cluster.members[(leader + 1) % 3];
    let client =
        holdfast_ctl::client::Client::connect(Config::new(vec![silent.endpoint()])).await.expect("it runs");

    let lease = client.lease_grant(pb::LeaseGrantRequest { ttl: 9, id: 0 }).await.expect("a majority runs");
    let (mut renewals, _task) = client.keep_alive(lease.id);
    assert!(renewals.recv().await.is_some());

    client.set_endpoints(&cluster.endpoints()).expect("they are valid");
    silent.signal(Signal::STOP);
    assert!(renewals.recv().await.is_some(), "the client has given the lease up");
}

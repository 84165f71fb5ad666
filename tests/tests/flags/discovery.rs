//! Discovery flags for which tests/discovery.rs and tests/srv.rs have no test.

use holdfast_net::peer::PeerTransport;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{TlsDialer, TlsSettings};
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Schemes, Server, built, run_ctl};
use holdfast_tests::wait::until_logged;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::setup::{CLIENT_TLS, Site, accept, listen, paths};

const NO_RESPONSE: &str = "failed to get cluster size from discovery service";

/// A port that accepts connections and never responds, with the flags that name it as the discovery service.
async fn silent_service() -> (TcpListener, [String; 2]) {
    let (listener, address) = listen().await;
    (listener, [format!("--discovery-endpoints={address}"), "--discovery-token=t".to_owned()])
}

/// If a flag had no effect, the member that starts first would time out first.
#[tokio::test]
async fn discovery_times_out_as_configured() {
    let site = Site::new();
    let (_listener, [endpoints, token]) = silent_service().await;
    let spawn = async |name: &str, flags: &[&str]| {
        let member = site.spawn(name, Schemes::PLAIN, &[flags, &[&endpoints, &token]].concat());
        until_logged(&member, &["Bootstrapping cluster using v3 discovery"]).await;
        member
    };
    let mut logging_in = spawn("a", &["--discovery-user=u:p", "--discovery-dial-timeout=1h"]).await;
    let reading = spawn("b", &["--discovery-dial-timeout=1h", "--discovery-request-timeout=1h"]).await;
    let mut hasty = spawn("c", &["--discovery-user=u:p", "--discovery-dial-timeout=1ms"]).await;
    assert_eq!(hasty.wait_end().code(), Some(1));
    assert!(hasty.log().contains("failed to join discovery cluster"), "{}", hasty.log_tail());
    let hasty = spawn("d", &["--discovery-dial-timeout=1h", "--discovery-request-timeout=1ms"]).await;
    until_logged(&hasty, &[NO_RESPONSE]).await;
    assert!(!logging_in.has_ended() && !reading.log().contains(NO_RESPONSE));
}

#[tokio::test]
async fn discovery_uses_tls_unless_the_transport_may_be_insecure() {
    const TLS_HANDSHAKE: u8 = 0x16;
    let site = Site::new();
    let cases = [
        ("a", "--discovery-insecure-transport=true", b'P'),
        ("b", "--discovery-insecure-transport=false", TLS_HANDSHAKE),
    ];
    for (name, flag, first_byte) in cases {
        let (listener, [endpoints, token]) = silent_service().await;
        let _member = site.spawn(name, Schemes::PLAIN, &[&endpoints, &token, flag]);
        let mut stream = accept(&listener).await;
        assert_eq!(stream.read_u8().await.expect("the member sends first"), first_byte, "{flag}");
    }
}

/// Starts a service with authentication, whose certificate is valid only for service.test. Each of `tokens` names a
/// cluster of one member. Returns the service, and an authentication token of root, whose password is `secret`.
async fn secure_service(site: &Site, tokens: &[&str]) -> (Server, String) {
    let (cert, key) = paths(&site.issue("certificate", &["service.test"]));
    let service =
        site.start_as("service", CLIENT_TLS, &["--cert-file", &cert, "--key-file", &key, "--bcrypt-cost=4"]);
    let unverified =
        TlsDialer::new(TlsSettings { is_self_signed: true, ..TlsSettings::default() }).expect("no files");
    let channel = PeerTransport::secure(unverified).channel(&service.endpoint()).await;
    let mut client = Client::over(channel.expect("it serves"));
    for token in tokens {
        client.put(format!("/_etcd/registry/{token}/_config/size"), "1").await.expect("it serves");
    }
    let name = "root".to_owned();
    let password = "secret".to_owned();
    let user =
        pb::AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    client.auth.user_add(user).await.expect("there is no such user");
    let role = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    client.auth.user_grant_role(role).await.expect("the user exists");
    client.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a user root");
    let login = client.auth.authenticate(pb::AuthenticateRequest { name, password }).await;
    (service, login.expect("it is the password").into_inner().token)
}

#[tokio::test]
async fn member_joins_with_a_password_and_without_verification() {
    let site = Site::new();
    let (service, _) = secure_service(&site, &["t"]).await;
    let flags = [
        &format!("--discovery-endpoints={}", service.endpoint()),
        "--discovery-token=t",
        "--discovery-dial-timeout=60s",
        "--discovery-insecure-skip-tls-verify",
        "--discovery-user=root",
        "--discovery-password=secret",
    ];
    let member = site.start("one", &flags);
    assert!(member.log().contains("discovery joined cluster successfully"), "{}", member.log_tail());
}

#[tokio::test]
async fn config_file_sets_the_client_of_discovery() {
    let site = Site::new();
    let (service, auth_token) = secure_service(&site, &["a", "b", "c"]).await;
    let spawn = |name: &str, mut client: Value| {
        let mut member = Server::new(Program::holdfast(), &site.path(name), name);
        client["endpoints"] = json!([service.endpoint()]);
        client["dial-timeout"] = json!("60s");
        client["secure"] = json!({"cacert": site.ca, "server-name": "service.test"});
        client["auth"] = json!({"token": auth_token});
        let file = json!({
            "name": name,
            "data-dir": member.directory(),
            "listen-client-urls": member.endpoint(),
            "listen-peer-urls": member.peer_url(),
            "initial-advertise-peer-urls": member.peer_url(),
            "discovery-config": {"token": name, "client": client},
        });
        member.set_flags(&["--config-file", &site.write(&format!("{name}.json"), &file.to_string())]);
        member.spawn();
        member
    };
    let mut unlimited = spawn("a", json!({}));
    let small_requests = spawn("b", json!({"max-request-bytes": 10}));
    let small_responses = spawn("c", json!({"max-request-bytes": 40, "max-recv-bytes": 41}));
    unlimited.wait_ready();
    until_logged(&small_requests, &["vs. 10)"]).await;
    until_logged(&small_responses, &["the limit is: 41 bytes"]).await;
}

#[test]
fn member_finds_the_srv_records_with_its_suffix() {
    let site = Site::new();
    let mut member = Server::new(Program::holdfast(), &site.path("one"), "one");
    let resolv_conf = site.name_server("_etcd-server-blue._tcp.example.test", member.peer_port);
    member.set_variable("HOLDFAST_RESOLV_CONF", &resolv_conf.display().to_string());
    member.set_flags(&["--discovery-srv=example.test", "--discovery-srv-name=blue"]);
    member.spawn();
    member.wait_ready();
    let (_, list) = run_ctl(&built("holdfastctl"), &member, &["member", "list"]);
    assert!(list.contains(&format!("http://localhost:{}", member.peer_port)), "{list}");
}

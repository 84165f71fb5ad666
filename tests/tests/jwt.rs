//! Users authenticated by signed tokens (JWT).

use std::path::{Path, PathBuf};
use std::process::Output;

use holdfast_report::or_skip;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::http;
use holdfast_tests::process::{Program, Server, built, ctl_command};

fn send_request(server: &Server, args: &[&str]) -> (bool, String) {
    let mut command = ctl_command(&built("holdfastctl"), &server.endpoint());
    command.args(args);
    let Output { status, stdout, stderr } = command.output().expect("the tool was built");
    (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// Creates the same users and roles on each server, so that the auth revisions are equal.
fn set_up(server: &Server) {
    for line in [
        "user add root:pw",
        "user grant-role root root",
        "user add ann:secret",
        "role add r",
        "role grant-permission r readwrite a b",
        "user grant-role ann r",
        "auth enable",
    ] {
        let (ok, printed) = send_request(server, &line.split(' ').collect::<Vec<_>>());
        assert!(ok, "{line}: {printed}");
    }
}

/// `--auth-token` with a secret from a file.
fn flag(scratch: &Path) -> String {
    let secret: PathBuf = scratch.join("secret");
    std::fs::write(&secret, "shared secret").expect("scratch is writable");
    format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=10m", secret.display())
}

/// The token that a login returns.
async fn log_in(server: &Server, name: &str, password: &str) -> String {
    let body = format!("{{\"name\": \"{name}\", \"password\": \"{password}\"}}");
    let response =
        http::send(server.client_port, "POST", "/v3/auth/authenticate", &[], &body).await.text().await;
    let response: serde_json::Value = serde_json::from_str(&response).expect("JSON");
    response["token"].as_str().unwrap_or_else(|| panic!("{response}")).to_owned()
}

fn with_token(server: &Server, token: &str, args: &[&str]) -> (bool, String) {
    send_request(server, &[&["--auth-jwt-token", token], args].concat())
}

#[tokio::test]
async fn signed_token_is_valid_on_every_member_until_auth_changes() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let cluster = ProcessCluster::start(Program::holdfast(), 3, &[&flag(scratch.path()), "--bcrypt-cost=4"]);
    let [first, second, third] = &cluster.members[..] else { panic!("the cluster has three members") };
    set_up(first);
    let token = log_in(first, "ann", "secret").await;
    assert_eq!(token.split('.').count(), 3, "{token}");
    for member in [first, second, third] {
        assert_eq!(with_token(member, &token, &["put", "a", "1"]), (true, "OK\n".to_owned()));
        let (ok, printed) = with_token(member, &token, &["put", "c", "1"]);
        assert!(!ok && printed.contains("permission denied"), "{printed}");
        let (ok, printed) = with_token(member, &format!("{token}x"), &["put", "a", "1"]);
        assert!(!ok && printed.contains("invalid auth token"), "{printed}");
    }
    // With a password, a client logs in automatically, and again after a change of users or roles.
    assert!(send_request(second, &["--user=root:pw", "user", "add", "bob:pw"]).0);
    let (ok, printed) = with_token(third, &token, &["put", "a", "1"]);
    assert!(!ok && printed.contains("old"), "{printed}");
    assert!(send_request(third, &["--user=ann:secret", "get", "a"]).0);
}

#[tokio::test]
async fn tokens_are_interchangeable_with_etcd() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flag = flag(scratch.path());
    let [ours, theirs] = [(Program::holdfast(), "ours"), (etcd, "theirs")].map(|(program, name)| {
        let directory = scratch.path().join(name);
        std::fs::create_dir(&directory).expect("scratch is writable");
        let server = Server::start(program, &directory, &[&flag, "--bcrypt-cost=4"]);
        set_up(&server);
        server
    });
    for (issuer, verifier) in [(&ours, &theirs), (&theirs, &ours)] {
        let token = log_in(issuer, "ann", "secret").await;
        assert_eq!(with_token(verifier, &token, &["put", "a", "1"]), (true, "OK\n".to_owned()));
    }
}

#[test]
fn invalid_token_settings_prevent_the_start() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    for (token, text) in [
        ("jwt", "auth: invalid auth options"),
        ("jwt,sign-method=HS256", "auth: missing key data"),
        ("jwt,sign-method=RS256,pub-key=/none", "open /none: no such file or directory"),
        ("nothing", "auth: invalid auth options"),
    ] {
        let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "default");
        server.set_flags(&["--auth-token", token]);
        server.spawn();
        assert_eq!(server.wait_end().code(), Some(1), "{token}");
        assert!(server.log().contains(text), "{token}: {}", server.log_tail());
        assert!(!scratch.path().join("data").exists(), "{token}: no directory is created");
    }
}

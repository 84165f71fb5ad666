//! TLS flags of a member for which tests/tls.rs has no test.

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, free_port};
use holdfast_tests::wait::until_logged;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};

use super::setup::{PEER_TLS, Site, accepts, paths, validity_days};

#[tokio::test]
async fn peer_port_accepts_only_the_configured_certificates() {
    let site = Site::new();
    let (cert, key) = paths(&site.issue("server", &["127.0.0.1"]));
    let own = ["--peer-cert-file", &cert, "--peer-key-file", &key];
    let trusting = [&own[..], &["--peer-trusted-ca-file", &site.ca]].concat();
    let untrusted = Authority::new("other").issue(&site.path("untrusted"), "local", &["127.0.0.1"]);
    let local = site.issue("local", &["127.0.0.1"]);
    let other = site.issue("other", &["127.0.0.1"]);
    let remote = site.issue("remote", &["192.0.2.7"]);
    let clients = [None, Some(&untrusted), Some(&local), Some(&other), Some(&remote)];
    let skip = "--peer-skip-client-san-verification";
    let cases: [(&[&str], &[&str], [bool; 5]); 6] = [
        (&own, &[], [true; 5]),
        (&own, &["--peer-client-cert-auth"], [false; 5]),
        (&trusting, &[], [false, false, true, true, false]),
        (&trusting, &["--peer-cert-allowed-cn=local"], [false, false, true, false, false]),
        (&trusting, &[skip], [false, false, true, true, true]),
        (&trusting, &[skip, "--peer-cert-allowed-hostname=192.0.2.7"], [false, false, false, false, true]),
    ];
    for (number, (files, flags, expected)) in cases.into_iter().enumerate() {
        let server = site.start_as(&format!("m{number}"), PEER_TLS, &[files, flags].concat());
        for (pair, is_accepted) in clients.into_iter().zip(expected) {
            assert_eq!(
                accepts(server.peer_port, site.client(pair)).await,
                is_accepted,
                "case {number}: {pair:?}"
            );
        }
    }
}

/// Neither certificate is valid for the other's purpose.
#[test]
fn members_use_a_separate_certificate_to_connect() {
    let site = Site::new();
    let issue = |name: &str, purpose| {
        paths(&site.authority.issue_as(&site.path(name), name, |params| {
            params.subject_alt_names =
                CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address").subject_alt_names;
            params.extended_key_usages = vec![purpose];
        }))
    };
    let (cert, key) = issue("incoming", ExtendedKeyUsagePurpose::ServerAuth);
    let (client_cert, client_key) = issue("outgoing", ExtendedKeyUsagePurpose::ClientAuth);
    let incoming = ["--peer-cert-file", &cert, "--peer-key-file", &key, "--peer-trusted-ca-file", &site.ca];
    let outgoing = ["--peer-client-cert-file", &client_cert, "--peer-client-key-file", &client_key];
    let flags = [&incoming[..], &outgoing].concat();
    let mut cluster = ProcessCluster::prepare(&site.path(""), Program::holdfast(), PEER_TLS, 2, &flags);
    cluster.start_all();
    assert_eq!(cluster.ctl_text(&["member", "list"]).matches(", started, ").count(), 2);
}

#[tokio::test]
async fn config_file_sets_common_names_and_the_address_check() {
    let site = Site::new();
    let (cert, key) = paths(&site.issue("server", &["127.0.0.1"]));
    let remote = site.issue("remote", &["192.0.2.7"]);
    let other = site.issue("other", &["127.0.0.1"]);
    for skips in [false, true] {
        let mut server = Server::new(Program::holdfast(), &site.path(&format!("skips-{skips}")), "one");
        let metrics = free_port();
        let file = serde_json::json!({
            "data-dir": server.directory(),
            "listen-client-urls": format!("https://127.0.0.1:{}", server.client_port),
            "listen-metrics-urls": format!("https://127.0.0.1:{metrics}"),
            "listen-peer-urls": server.peer_url(),
            "initial-advertise-peer-urls": server.peer_url(),
            "name": "one",
            "client-transport-security": {
                "cert-file": cert, "key-file": key, "trusted-ca-file": site.ca,
                "allowed-cn": ["remote"], "skip-client-san-verification": skips,
            },
        });
        server.set_flags(&["--config-file", &site.write("config.json", &file.to_string())]);
        server.spawn();
        until_logged(&server, &["ready to serve client requests"]).await;
        assert!(accepts(server.client_port, site.client(Some(&remote))).await);
        assert!(!accepts(server.client_port, site.client(Some(&other))).await);
        assert_eq!(accepts(metrics, site.client(Some(&remote))).await, skips);
    }
}

#[test]
fn generated_certificates_have_the_configured_validity() {
    let site = Site::new();
    let flags = ["--auto-tls", "--peer-auto-tls", "--self-signed-cert-validity=3"];
    let server = site.start_as("one", Schemes::SECURE, &flags);
    for path in ["fixtures/client/cert.pem", "fixtures/peer/cert.pem"] {
        assert_eq!(validity_days(&server.directory().join(path)), 3 * 365, "{path}");
    }
}

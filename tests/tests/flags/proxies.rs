//! Flags of `gateway` and `grpc-proxy` for which tests/tcp_gateway.rs and tests/grpc_proxy.rs have no test.

use std::net::TcpStream;

use futures_util::FutureExt;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{TlsSettings, TlsVersion};
use holdfast_tests::client::Client;
use holdfast_tests::process::{Server, free_port, http_get};
use holdfast_tests::proxy_process::{ProxyProcess, free_address};
use holdfast_tests::wait::until;
use holdfast_tests::watch_stream::WatchStream;
use tonic::Code;

use super::setup::{CLIENT_TLS, Site, accepts, paths, validity_days};

fn grpc_proxy(server: &Server, flags: &[&str]) -> ProxyProcess {
    ProxyProcess::start("grpc-proxy", &[flags, &["--endpoints", &server.endpoint()]].concat(), None)
}

#[tokio::test]
async fn proxies_use_srv_records_without_tls_only_if_allowed() {
    let site = Site::new();
    let (discovered, listed) = (site.start("discovered", &[]), site.start("listed", &[]));
    let resolv_conf = site.name_server("_etcd-client-blue._tcp.example.test", discovered.client_port);
    for kind in ["gateway", "grpc-proxy"] {
        for (flag, server) in [("--insecure-discovery=false", &listed), ("--insecure-discovery", &discovered)]
        {
            let address = free_address();
            let own = ["--listen-addr", &address.to_string(), "--endpoints", &listed.endpoint()];
            let srv = ["--discovery-srv=example.test", "--discovery-srv-name=blue", flag];
            let _proxy =
                ProxyProcess::start_at(address, kind, &[&own[..], &srv].concat(), Some(&resolv_conf));
            let key = format!("{kind} {flag}");
            Client::new(&format!("http://{address}")).put(key.clone(), "v").await.expect("it serves");
            let found = Client::new(&server.endpoint()).get(key, 0).await.expect("it serves");
            assert!(found.is_some(), "{kind} {flag}");
        }
    }
}

#[tokio::test]
async fn gateway_retries_a_failed_endpoint_after_the_delay() {
    let endpoints = format!("--endpoints={}", free_address());
    let gateway = ProxyProcess::start("gateway", &[&endpoints, "--retry-delay=20ms"], None);
    let _client = TcpStream::connect(gateway.address).expect("it listens");
    // With the default delay, this would take three minutes.
    until("three attempts fail", async || gateway.log().matches("failed to activate endpoint").count() >= 3)
        .await;
}

#[tokio::test]
async fn proxy_limits_the_size_of_messages_and_the_number_of_streams() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let proxy = grpc_proxy(
        &server,
        &["--max-send-bytes=1000", "--max-recv-bytes=2000", "--max-concurrent-streams=1"],
    );
    let (mut client, mut direct) = (Client::new(&proxy.endpoint()), Client::new(&server.endpoint()));
    client.put("k", vec![0; 900]).await.expect("it is within the limit");
    assert_eq!(
        client.put("k", vec![0; 1100]).await.expect_err("it is too large").code(),
        Code::ResourceExhausted
    );
    direct.put("medium", vec![0; 1900]).await.expect("it serves");
    direct.put("large", vec![0; 2100]).await.expect("it serves");
    client.get("medium", 0).await.expect("it is within the limit");
    assert_eq!(client.get("large", 0).await.expect_err("it is too large").code(), Code::ResourceExhausted);

    let create = pb::WatchCreateRequest { key: "w".into(), ..Default::default() };
    let mut watch = WatchStream::open(&mut client, create).await.expect("it is the first stream");
    assert!(watch.next().await.created);
    let mut put = Box::pin(client.put("k", "v"));
    let mut other = Client::new(&proxy.endpoint());
    for _ in 0..20 {
        other.put("other", "v").await.expect("other connections are not affected");
        assert!((&mut put).now_or_never().is_none(), "a second stream exceeds the limit");
    }
    drop(watch);
    put.await.expect("the first stream has ended");
}

#[tokio::test]
async fn proxy_registers_its_url_with_a_lease_and_serves_a_metrics_port() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let (advertised, metrics) = (free_address().to_string(), free_port());
    let registration =
        ["--advertise-client-url", &advertised, "--resolver-prefix=proxies", "--resolver-ttl=777"];
    let metrics_url = format!("--metrics-addr=http://127.0.0.1:{metrics}");
    let proxy = grpc_proxy(&server, &[&registration[..], &[&metrics_url]].concat());
    until("the proxy registers", async || proxy.log().contains("registered session with lease")).await;
    let mut direct = Client::new(&server.endpoint());
    let range = pb::RangeRequest { key: format!("proxies/{advertised}").into(), ..Default::default() };
    let id = direct.kv.range(range).await.expect("it serves").into_inner().kvs[0].lease.0;
    let lease = direct.lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await;
    assert_eq!(lease.expect("it serves").into_inner().granted_ttl, 777);
    until("the metrics port is served", async || proxy.log().contains("started gRPC proxy")).await;
    assert!(http_get(metrics, "/proxy/metrics").is_some());
}

#[tokio::test]
async fn proxy_accepts_only_the_configured_certificates_versions_and_suites() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let (cert, key) = paths(&site.issue("proxy", &["127.0.0.1"]));
    let (valid, revoked) = (site.issue("valid", &[]), site.issue("revoked", &[]));
    site.authority.revoke(&[&revoked], &site.path("crl"), false);
    let crl = site.path("crl").display().to_string();
    let files =
        ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &site.ca, "--client-crl-file", &crl];
    let (allowed, other) =
        ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
    let client = |version, suite: &str| TlsSettings {
        version_min: version,
        version_max: version,
        cipher_suites: vec![suite.to_owned()],
        ..site.client(Some(&valid))
    };
    let proxy = grpc_proxy(
        &server,
        &[&files[..], &["--tls-max-version=TLS1.2", "--listen-cipher-suites", allowed]].concat(),
    );
    let port = proxy.address.port();
    assert!(accepts(port, client(TlsVersion::Tls12, allowed)).await);
    assert!(!accepts(port, client(TlsVersion::Tls12, other)).await);
    assert!(!accepts(port, client(TlsVersion::Tls13, allowed)).await);
    assert!(!accepts(port, site.client(Some(&revoked))).await);
    assert!(!accepts(port, site.client(None)).await);
    let proxy = grpc_proxy(&server, &[&files[..], &["--tls-min-version=TLS1.3"]].concat());
    assert!(accepts(proxy.address.port(), client(TlsVersion::Tls13, allowed)).await);
    assert!(!accepts(proxy.address.port(), client(TlsVersion::Tls12, allowed)).await);
}

#[tokio::test]
async fn proxy_generates_a_certificate_and_logs_port_checks_at_debug_level() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let directory = format!("--data-dir={}", site.path("proxy").display());
    let proxy = grpc_proxy(&server, &["--auto-tls", &directory, "--self-signed-cert-validity=3", "--debug"]);
    let generated = site.path("proxy/fixtures/proxy/cert.pem");
    assert_eq!(validity_days(&generated), 3 * 365);
    let client = TlsSettings { trusted_ca_file: generated.display().to_string(), ..TlsSettings::default() };
    assert!(accepts(proxy.address.port(), client).await);
    drop(TcpStream::connect(proxy.address).expect("it listens"));
    until("the closed connection is logged", async || proxy.log().contains("\"level\":\"debug\"")).await;
}

#[tokio::test]
async fn proxy_connects_to_a_cluster_with_tls() {
    let site = Site::new();
    let (cert, key) = paths(&site.issue("server", &["127.0.0.1"]));
    let server = site.start_as(
        "one",
        CLIENT_TLS,
        &["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &site.ca],
    );
    let (cert, key) = paths(&site.authority.issue(&site.path("proxy"), "", &[]));
    for verification in [&format!("--cacert={}", site.ca), "--insecure-skip-tls-verify"] {
        let proxy = grpc_proxy(&server, &["--cert", &cert, "--key", &key, verification]);
        Client::new(&proxy.endpoint()).put("k", "v").await.expect("both certificates are accepted");
    }
}

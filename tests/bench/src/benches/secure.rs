//! Measures puts and gets over TLS.

use std::path::Path;
use std::time::Duration;

use holdfast_net::peer::PeerTransport;
use holdfast_net::tls::{TlsDialer, TlsSettings};

use super::Figures;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server};

const CLIENTS: u32 = 64;
const KEYS: u32 = 10_000;

/// Puts, then linearizable gets, with a single member that requires client certificates. Also measures the CPU time of
/// a connection.
pub async fn over_tls(program: &Program, parent: &Path, length: Duration) -> Figures {
    let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
    let authority = Authority::new("bench");
    let ca = authority.write(&scratch.path().join("ca.pem")).to_string_lossy().into_owned();
    let pair = authority.issue(&scratch.path().join("member"), "member", &["127.0.0.1"]);
    let [cert, key] = [&pair.cert, &pair.key].map(|path| path.to_string_lossy().into_owned());
    let schemes = Schemes { client: "https", peer: "http" };
    let flags = ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca, "--client-cert-auth"];
    let server = Server::start_as(program.clone(), schemes, scratch.path(), &flags);
    let settings =
        TlsSettings { trusted_ca_file: ca, cert_file: cert, key_file: key, ..TlsSettings::default() };
    let transport = PeerTransport::secure(TlsDialer::new(settings).expect("good files"));
    let connect = async || {
        Client::over(transport.channel(&server.endpoint()).await.expect("the certificate is accepted"))
    };
    let mut clients = Vec::new();
    for _ in 0..load::CONNECTIONS {
        clients.push(connect().await);
    }

    let put = |mut client: Client, index| async move {
        client.put(load::key(index % KEYS), load::value(index)).await.map(|_| ())
    };
    let get =
        |mut client: Client, index| async move { client.get(load::key(index % KEYS), 0).await.map(|_| ()) };
    let before = server.cpu_s();
    let puts = load::closed_loops_over(&clients, CLIENTS, length, put).await;
    let between = server.cpu_s();
    let gets = load::closed_loops_over(&clients, CLIENTS, length, get).await;
    let after = server.cpu_s();
    const CONNECTIONS: u32 = 500;
    for _ in 0..CONNECTIONS {
        connect().await.get("k", 0).await.expect("served");
    }
    let connected = server.cpu_s();
    vec![
        ("puts/s", puts.per_second()),
        ("CPU us/put", (between - before) * 1e6 / puts.calls as f64),
        ("gets/s", gets.per_second()),
        ("CPU us/get", (after - between) * 1e6 / gets.calls as f64),
        ("CPU us/connection", (connected - after) * 1e6 / f64::from(CONNECTIONS)),
    ]
}

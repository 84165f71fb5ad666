//! A table of unusual chains of client certificates. Holdfast and a real etcd must both give each chain the verdict in
//! the table.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use holdfast_net::tls::default_provider;
use holdfast_net::tls::rustls::pki_types::CertificateDer;
use holdfast_net::tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use holdfast_net::tls::rustls::version::{TLS12, TLS13};
use holdfast_net::tls::rustls::{
    ClientConfig, ClientConnection, NamedGroup, StreamOwned, SupportedProtocolVersion,
};
use holdfast_net::tls::verify::Unchecked;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::pki::draft::{Draft, chain};
use holdfast_tests::pki::key::Key;
use holdfast_tests::pki::pem;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::wait::until;

use super::{CLIENTS, HERE, Pki, text};

mod encodings;
mod names;
mod paths;
mod policies;

/// A part of the reason in Holdfast's log, if a chain is refused.
type Verdict = Result<(), &'static str>;

/// The only version and the only key exchange that a client offers.
type Offer = (&'static SupportedProtocolVersion, NamedGroup);

const USUAL: &[Offer] = &[(&TLS13, NamedGroup::X25519)];

/// A server logs only the first 100 refusals in ten seconds.
const CASES_PER_SERVER: usize = 90;

#[derive(Default)]
struct Table {
    /// The roots of all rows, in PEM.
    trusted: String,
    rows: Vec<Row>,
}

struct Row {
    name: String,
    /// Shape: the client's certificate is the first.
    presented: Vec<Vec<u8>>,
    key: Key,
    verdict: Verdict,
}

impl Table {
    /// Adds a chain. The first draft is a trusted root, and the client presents all others.
    fn add(&mut self, name: &str, drafts: &[Draft], verdict: Verdict) -> &mut Row {
        let mut presented = chain(&format!("row {}", self.rows.len()), drafts);
        self.trusted += &pem("CERTIFICATE", &presented.remove(0));
        presented.reverse();
        let key = drafts.last().expect("a chain has certificates").key;
        self.rows.push(Row { name: name.to_owned(), presented, key, verdict });
        self.rows.last_mut().expect("a row was added")
    }

    /// Adds a certificate that a usual root has signed.
    fn add_leaf(&mut self, name: &str, leaf: Draft, verdict: Verdict) -> &mut Row {
        self.add(name, &[Draft::authority(), leaf], verdict)
    }

    async fn check(&self, offers: &[Offer], further_flags: &[&str]) {
        let pki = Pki::new();
        let own = pki.issue("server", HERE);
        let bundle = pki.path("bundle.pem");
        std::fs::write(&bundle, &self.trusted).expect("scratch is writable");
        let (cert, key, ca) = (text(&own.cert), text(&own.key), text(&bundle));
        let flags =
            [&["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca], further_flags].concat();
        let mut wrong = Vec::new();
        let cases: Vec<(Offer, &Row)> =
            offers.iter().flat_map(|offer| self.rows.iter().map(|row| (*offer, row))).collect();
        for program in all_programs() {
            for cases in cases.chunks(CASES_PER_SERVER) {
                let scratch = tempfile::tempdir().expect("a scratch directory");
                let server = Server::start_as(program.clone(), CLIENTS, scratch.path(), &flags);
                let found = Table::wrong_rows(&server, cases).await;
                wrong.extend(found.iter().map(|row| format!("{}, {row}", program.name())));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    /// Presents each chain to a server. Describes those that get another verdict, or another reason from Holdfast.
    async fn wrong_rows(server: &Server, cases: &[(Offer, &Row)]) -> Vec<String> {
        let logged_before = server.log().len();
        let mut wrong = Vec::new();
        let mut refused = Vec::new();
        for &(offer, row) in cases {
            let name = format!("{offer:?}: {}", row.name);
            let socket = TcpStream::connect(("127.0.0.1", server.client_port)).expect("the server listens");
            socket.set_nodelay(true).expect("the socket is open");
            let address = format!("\"{}\"", socket.local_addr().expect("the socket is open"));
            let response = row.request(socket, offer);
            match (row.verdict, response.contains("etcdserver")) {
                (Ok(()), true) => {}
                (Err(why), false) => refused.push((name, address, why)),
                (Ok(()), false) => wrong.push(format!("{name}: refused: {response}")),
                (Err(_), true) => wrong.push(format!("{name}: accepted")),
            }
        }
        if matches!(server.program(), Program::Holdfast(_)) {
            let log = || server.log().split_off(logged_before);
            until("all refusals are logged", async || {
                log().matches("rejected connection").count() >= refused.len()
            })
            .await;
            let log = log();
            for (name, address, why) in refused {
                let lines: Vec<&str> = log.lines().filter(|line| line.contains(&address)).collect();
                if !lines.iter().any(|line| line.contains(why)) {
                    wrong.push(format!("{name}: refused for another reason: {lines:?}"));
                }
            }
        }
        wrong
    }
}

impl Row {
    /// Returns the response to a request for the version, or the error. The client sends the chain without checking it.
    fn request(&self, socket: TcpStream, (version, group): Offer) -> String {
        let mut provider = default_provider();
        provider.kx_groups.retain(|offered| offered.name() == group);
        let presented = self.presented.iter().cloned().map(CertificateDer::from).collect();
        let identity = SingleCertAndKey::from(CertifiedKey::new(presented, self.key.signer()));
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[version])
            .expect("ring has both versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Unchecked))
            .with_client_cert_resolver(Arc::new(identity));
        let host = "localhost".try_into().expect("the name is valid");
        let connection = ClientConnection::new(Arc::new(config), host).expect("the configuration is valid");
        let mut stream = StreamOwned::new(connection, socket);
        let mut response = Vec::new();
        let sent = stream.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        match sent.and_then(|()| stream.read_to_end(&mut response)) {
            Err(error) if response.is_empty() => error.to_string(),
            _ => String::from_utf8_lossy(&response).into_owned(),
        }
    }
}

#[tokio::test]
async fn chains_are_accepted_and_refused_as_by_etcd() {
    let mut table = Table::default();
    encodings::fields(&mut table);
    encodings::extensions(&mut table);
    encodings::public_keys(&mut table);
    paths::signatures(&mut table);
    paths::authorities(&mut table);
    paths::unused_certificates(&mut table);
    names::constraints(&mut table);
    names::constraints_in_paths(&mut table);
    names::syntax(&mut table);
    policies::requirements(&mut table);
    policies::mappings(&mut table);
    table.check(USUAL, &[]).await;
}

#[tokio::test]
async fn signatures_of_handshakes_are_verified_as_by_etcd() {
    let mut table = Table::default();
    paths::handshakes(&mut table);
    let offers =
        [(&TLS12, NamedGroup::X25519), (&TLS12, NamedGroup::secp521r1), (&TLS13, NamedGroup::secp521r1)];
    table.check(&offers, &[]).await;
}

#[tokio::test]
async fn hosts_match_certificates_as_in_etcd() {
    let mut table = Table::default();
    names::hosts(&mut table);
    table.check(USUAL, &["--client-cert-allowed-hostname", names::ALLOWED_HOSTS]).await;
}

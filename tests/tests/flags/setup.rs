//! Servers, certificates and waits that the tests of flags share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_net::tls::certificate::Certificate;
use holdfast_net::tls::{Socket, TlsDialer, TlsSettings, files};
use holdfast_tests::dns;
use holdfast_tests::pki::{Authority, Pair};
use holdfast_tests::process::{Program, Schemes, Server};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub const CLIENT_TLS: Schemes = Schemes { client: "https", peer: "http" };
pub const PEER_TLS: Schemes = Schemes { client: "http", peer: "https" };

/// A scratch directory with a certificate authority.
pub struct Site {
    scratch: TempDir,
    pub authority: Authority,
    /// The path of the authority's certificate.
    pub ca: String,
}

impl Site {
    pub fn new() -> Site {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let authority = Authority::new("ours");
        let ca = authority.write(&scratch.path().join("ca.pem")).display().to_string();
        Site { scratch, authority, ca }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).expect("scratch is writable");
        self.path(name).display().to_string()
    }

    /// Issues a certificate whose common name is `name`.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> Pair {
        self.authority.issue(&self.path(name), name, hosts)
    }

    /// Starts a process without waiting for it. Unless the flags name others, it is the only member of its cluster.
    pub fn spawn(&self, name: &str, schemes: Schemes, flags: &[&str]) -> Server {
        let mut server = Server::new_as(Program::holdfast(), schemes, &self.path(name), name);
        server.set_flags(flags);
        server.spawn();
        server
    }

    /// Starts a member without TLS, and waits until it serves clients.
    pub fn start(&self, name: &str, flags: &[&str]) -> Server {
        self.start_as(name, Schemes::PLAIN, flags)
    }

    /// Starts a member, and waits until it serves clients.
    pub fn start_as(&self, name: &str, schemes: Schemes, flags: &[&str]) -> Server {
        let mut server = self.spawn(name, schemes, flags);
        server.wait_ready();
        server
    }

    /// Starts a name server with one SRV record for a port of localhost. Returns a resolv.conf that names the server.
    pub fn name_server(&self, service: &str, port: u16) -> PathBuf {
        let address = dns::serve(vec![(service.to_owned(), port)]);
        self.write("resolv.conf", &format!("nameserver {address}\n")).into()
    }

    /// The settings of a client that trusts the authority, and presents `pair`.
    pub fn client(&self, pair: Option<&Pair>) -> TlsSettings {
        let (cert_file, key_file) = pair.map(paths).unwrap_or_default();
        TlsSettings { trusted_ca_file: self.ca.clone(), cert_file, key_file, ..TlsSettings::default() }
    }
}

/// The paths of a certificate and its key.
pub fn paths(pair: &Pair) -> (String, String) {
    (pair.cert.display().to_string(), pair.key.display().to_string())
}

/// Whether a TLS port responds to an HTTP request of a client with these settings.
pub async fn accepts(port: u16, client: TlsSettings) -> bool {
    let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let connector = TlsDialer::new(client).expect("the files are valid");
    let Ok(mut stream) = connector.connect("127.0.0.1", &[], Socket::Tcp(socket)).await else { return false };
    let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut start = [0; 5];
    stream.write_all(request).await.is_ok()
        && stream.read_exact(&mut start).await.is_ok()
        && start == *b"HTTP/"
}

/// The number of days for which a certificate is valid.
pub fn validity_days(path: &Path) -> i64 {
    let chain = files::certificates(&path.display().to_string()).expect("the certificate was generated");
    let certificate = Certificate::read(&chain[0]).expect("the certificate is valid");
    (certificate.not_after().0 - certificate.not_before().0) / (24 * 3600)
}

/// Listens on a free port. Returns its address too.
pub async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

/// Waits for the next connection.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    let accepted = tokio::time::timeout(Duration::from_secs(60), listener.accept()).await;
    accepted.expect("a client connects").expect("the port is open").0
}

//! TLS: which certificates are accepted, what is logged about refused ones, and certificates that change while a server
//! runs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_net::peer::PeerTransport;
use holdfast_net::proto::authpb::Permission;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{TlsDialer, TlsSettings, TlsVersion};
use holdfast_report::skip;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{STEADY, status};
use holdfast_tests::etcd::{etcdctl, real_etcd};
use holdfast_tests::pki::{Authority, Pair};
use holdfast_tests::process::{Program, Schemes, Server, built, ctl_command};
use holdfast_tests::wait::until;
use holdfast_tests::wait::until_logged;
use tempfile::TempDir;
use tonic::{Request, Status};

mod chains;
mod keys;
mod kinds;

const HERE: &[&str] = &["127.0.0.1", "localhost"];
const CLIENTS: Schemes = Schemes { client: "https", peer: "http" };
/// A certificate authority, with a directory for its certificates.
struct Pki {
    scratch: TempDir,
    authority: Authority,
    ca: PathBuf,
}

impl Pki {
    fn new() -> Pki {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let authority = Authority::new("ours");
        let ca = authority.write(&scratch.path().join("ca.pem"));
        Pki { scratch, authority, ca }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn issue(&self, name: &str, hosts: &[&str]) -> Pair {
        self.authority.issue(&self.path(name), name, hosts)
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Runs a command line client against a server, with the client certificate `pair`. The client trusts the authority
/// `ca`.
fn ctl(program: &Path, server: &Server, ca: &Path, pair: Option<&Pair>, command: &[&str]) -> Output {
    let mut run = ctl_command(program, &server.endpoint());
    run.arg("--cacert").arg(ca);
    if let Some(Pair { cert, key, .. }) = pair {
        run.args(["--cert", &text(cert), "--key", &text(key)]);
    }
    run.args(command).output().expect("it can be started")
}

fn is_ok(output: &Output, expected: &str) -> bool {
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout.trim() == expected
}

/// A transport for Holdfast's own client, with these TLS settings.
fn transport(settings: TlsSettings) -> PeerTransport {
    PeerTransport::secure(TlsDialer::new(settings).expect("good files"))
}

fn trusting(ca: &Path, pair: Option<&Pair>) -> TlsSettings {
    let (cert_file, key_file) =
        pair.map_or((String::new(), String::new()), |pair| (text(&pair.cert), text(&pair.key)));
    TlsSettings { trusted_ca_file: text(ca), cert_file, key_file, ..TlsSettings::default() }
}

async fn put(transport: &PeerTransport, server: &Server, key: &str) -> Result<i64, String> {
    let channel = transport.channel(&server.endpoint()).await.map_err(|error| error.to_string())?;
    Client::over(channel).put(key.to_owned(), "v").await.map_err(|status| status.message().to_owned())
}

#[test]
fn one_port_serves_clients_with_and_without_tls() {
    let pki = Pki::new();
    let pair = pki.issue("server", HERE);
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::new_as(Program::holdfast(), CLIENTS, &scratch.path().join("data"), "one");
    let plain = format!("http://127.0.0.1:{}", server.client_port);
    let both = format!("{plain},{}", server.endpoint());
    let cluster = format!("one={}", server.peer_url());
    server.bootstrap(&["--initial-cluster", &cluster]);
    let cert = text(&pair.cert);
    let key = text(&pair.key);
    server.set_flags(&["--listen-client-urls", &both, "--cert-file", &cert, "--key-file", &key]);
    server.spawn();
    server.wait_ready();
    let mut clients = vec![built("holdfastctl")];
    match etcdctl() {
        Ok(real) => clients.push(real),
        Err(why) => skip(why),
    }
    for client in clients {
        assert!(is_ok(&ctl(&client, &server, &pki.ca, None, &["put", "k", "v"]), "OK"));
        assert!(is_ok(&ctl(&client, &server, &pki.ca, None, &["get", "k", "--print-value-only"]), "v"));
        let mut run = ctl_command(&client, &plain);
        let run = run.args(["get", "k", "--print-value-only"]);
        assert!(is_ok(&run.output().expect("it can be started"), "v"));
        let other_ca = Authority::new("other").write(&pki.path("other-ca.pem"));
        let refused = ctl(
            &client,
            &server,
            &other_ca,
            None,
            &["get", "k", "--dial-timeout=1s", "--command-timeout=1s"],
        );
        assert!(!refused.status.success());
    }
    let health = holdfast_tests::process::http_get(server.client_port, "/health");
    assert!(health.is_some_and(|body| body.contains("true")));
    let log = server.log();
    assert!(log.contains("serving client traffic securely") && log.contains("traffic insecurely"), "{log}");
}

#[tokio::test]
async fn client_without_valid_certificate_is_refused_with_the_reason() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let good = pki.issue("good", &["client.example"]);
    let untrusted = Authority::new("other").issue(&pki.path("untrusted"), "untrusted", &["client.example"]);
    let expired = pki.authority.issue_until(&pki.path("expired"), "expired", &["client.example"], 2001);
    let unwanted = pki.issue("unwanted", &["other.example"]);
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let cert = text(&own.cert);
    let key = text(&own.key);
    let ca = text(&pki.ca);
    let mut flags = vec!["--cert-file", &cert, "--key-file", &key, "--client-cert-auth"];
    flags.extend(["--trusted-ca-file", &ca, "--client-cert-allowed-hostname", "client.example"]);
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    assert!(put(&transport(trusting(&pki.ca, Some(&good))), &server, "k").await.is_ok());
    for (pair, cause) in [
        (None, "tls: client didn't provide a certificate"),
        (Some(&untrusted), "x509: certificate signed by unknown authority"),
        (Some(&expired), "x509: certificate has expired or is not yet valid: current time "),
        (Some(&unwanted), "client certificate authentication failed"),
    ] {
        let refused = put(&transport(trusting(&pki.ca, pair)), &server, "k").await;
        assert!(refused.is_err(), "{cause}");
        until_logged(&server, &["rejected connection on client endpoint", "127.0.0.1:", cause]).await;
    }
    assert!(put(&transport(trusting(&pki.ca, Some(&good))), &server, "k").await.is_ok());
}

#[tokio::test]
async fn flags_restrict_tls_versions_and_cipher_suites() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let cert = text(&own.cert);
    let key = text(&own.key);
    let named = ["--cert-file", &cert, "--key-file", &key];
    let first = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let second = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let client = |version: TlsVersion, suite: &str| {
        transport(TlsSettings {
            version_min: version,
            version_max: version,
            cipher_suites: vec![suite.to_owned()],
            ..trusting(&pki.ca, None)
        })
    };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = [&named[..], &["--tls-max-version", "TLS1.2", "--cipher-suites", first]].concat();
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    assert!(put(&client(TlsVersion::Tls12, first), &server, "k").await.is_ok());
    assert!(put(&client(TlsVersion::Tls12, second), &server, "k").await.is_err());
    assert!(put(&client(TlsVersion::Tls13, first), &server, "k").await.is_err());
    drop(server);
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = [&named[..], &["--tls-min-version", "TLS1.3"]].concat();
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    assert!(put(&client(TlsVersion::Tls12, first), &server, "k").await.is_err());
    assert!(put(&client(TlsVersion::Tls13, first), &server, "k").await.is_ok());
}

#[test]
fn auto_tls_creates_a_certificate_once() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &["--auto-tls"]);
    let client = built("holdfastctl");
    let made = server.directory().join("fixtures/client/cert.pem");
    let before = std::fs::read(&made).expect("the server created it");
    assert!(is_ok(&ctl(&client, &server, &made, None, &["put", "k", "v"]), "OK"));
    server.kill();
    server.spawn();
    server.wait_ready();
    assert_eq!(std::fs::read(&made).expect("it exists"), before);
    assert!(is_ok(&ctl(&client, &server, &made, None, &["get", "k", "--print-value-only"]), "v"));
    if let Ok(real) = etcdctl() {
        assert!(is_ok(&ctl(&real, &server, &made, None, &["get", "k", "--print-value-only"]), "v"));
    }
}

#[tokio::test]
async fn plain_request_to_a_tls_port_gets_an_error() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &["--auto-tls"]);
    let mut stream = TcpStream::connect(("127.0.0.1", server.client_port)).expect("it listens");
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n").expect("it listens");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response, then the end of the connection");
    let expected =
        "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n".to_owned();
    assert_eq!(response, expected);
    drop(stream);
    let why = "tls: first record does not look like a TLS handshake";
    until_logged(&server, &["rejected connection on client endpoint", why]).await;
}

#[test]
fn invalid_certificate_files_prevent_the_start() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let other = pki.issue("other", HERE);
    let empty = pki.path("empty.pem");
    std::fs::write(&empty, "").expect("scratch is writable");
    let cert = text(&own.cert);
    let key = text(&own.key);
    let other_key = text(&other.key);
    let empty = text(&empty);
    let missing = text(&pki.path("missing"));
    for (flags, why) in [
        (vec!["--cert-file", &missing, "--key-file", &key], "no such file or directory"),
        (vec!["--cert-file", &cert, "--key-file", &other_key], "tls: private key does not match public key"),
        (vec!["--cert-file", &key, "--key-file", &key], "the file has no certificate"),
        (vec!["--cert-file", &cert, "--key-file", &cert], "the file has no key"),
        (
            vec!["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &empty],
            "the file has no certificate",
        ),
    ] {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let mut server = Server::new_as(Program::holdfast(), CLIENTS, &scratch.path().join("data"), "one");
        server.set_flags(&flags);
        server.spawn();
        assert_eq!(server.wait_end().code(), Some(1));
        assert!(server.log_tail().contains(why), "{}", server.log_tail());
        assert!(!server.directory().exists(), "the start must not create files");
    }
}

/// Sends puts, each over a new connection, until it is stopped. None may fail.
struct Load {
    end: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Load {
    fn start(server: &Server, settings: TlsSettings) -> Load {
        let end = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        let endpoint = server.endpoint();
        let ended = Arc::clone(&end);
        let counted = Arc::clone(&count);
        let task = tokio::spawn(async move {
            let transport = transport(settings);
            while !ended.load(Ordering::Relaxed) {
                let channel = transport.channel(&endpoint).await.expect("the certificate is accepted");
                Client::over(channel).put("load", "v").await.expect("served");
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        Load { end, count, task }
    }

    /// Waits for some more puts.
    async fn wait_for_puts(&self) {
        let before = self.count.load(Ordering::Relaxed);
        until("more puts succeed", async || {
            self.task.is_finished() || self.count.load(Ordering::Relaxed) > before + 20
        })
        .await;
    }

    async fn end(self) {
        self.end.store(true, Ordering::Relaxed);
        self.task.await.expect("no put failed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_authorities_change_under_load() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let client = pki.issue("client", &[]);
    let server_ca = pki.authority.write(&pki.path("server-ca.pem"));
    let client_ca = pki.authority.write(&pki.path("client-ca.pem"));
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let cert = text(&own.cert);
    let key = text(&own.key);
    let ca = text(&server_ca);
    let flags = ["--cert-file", &cert, "--key-file", &key, "--client-cert-auth", "--trusted-ca-file", &ca];
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    let load = Load::start(&server, trusting(&client_ca, Some(&client)));
    load.wait_for_puts().await;
    // A new certificate of the same authority. The key is written first, so for a moment the two files do not match.
    pki.issue("server", HERE);
    load.wait_for_puts().await;
    // Invalid files have no effect.
    let good = std::fs::read(&server_ca).expect("it exists");
    std::fs::write(&server_ca, "rubbish").expect("scratch is writable");
    load.wait_for_puts().await;
    until_logged(&server, &["cannot be used; the previous ones are still used"]).await;
    std::fs::write(&server_ca, good).expect("scratch is writable");
    // A new authority: first both are trusted, then the certificates change, then the old one is removed.
    let next = Authority::new("next");
    next.write_with(&pki.authority, &server_ca);
    next.write_with(&pki.authority, &client_ca);
    load.wait_for_puts().await;
    next.issue(&pki.path("server"), "server", HERE);
    next.issue(&pki.path("client"), "client", &[]);
    load.wait_for_puts().await;
    next.write(&server_ca);
    next.write(&client_ca);
    load.wait_for_puts().await;
    load.end().await;
    let old = pki.issue("old", &[]);
    let refused = put(&transport(trusting(&client_ca, Some(&old))), &server, "k").await;
    assert!(refused.is_err(), "the old authority is not trusted any more");
    until_logged(&server, &["rejected connection on client endpoint", "signed by unknown authority"]).await;
    assert!(server.log().contains("certificate files have changed and were reloaded"));
}

#[tokio::test]
async fn revoked_certificate_is_refused_from_the_next_connection_on() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let first = pki.issue("first", &[]);
    let second = pki.issue("second", &[]);
    let list = pki.path("crl");
    pki.authority.revoke(&[], &list, false);
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let cert = text(&own.cert);
    let key = text(&own.key);
    let ca = text(&pki.ca);
    let crl = text(&list);
    let mut flags = vec!["--cert-file", &cert, "--key-file", &key, "--client-cert-auth"];
    flags.extend(["--trusted-ca-file", &ca, "--client-crl-file", &crl]);
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    let transports = [&first, &second].map(|pair| transport(trusting(&pki.ca, Some(pair))));
    for transport in &transports {
        assert!(put(transport, &server, "k").await.is_ok());
    }
    for (revoked, transport, other, is_text) in
        [(&first, &transports[0], &transports[1], false), (&second, &transports[1], &transports[0], true)]
    {
        pki.authority.revoke(&[revoked], &list, is_text);
        assert!(put(transport, &server, "k").await.is_err());
        let why = format!("transport: certificate serial {} revoked", hex(revoked.serial));
        until_logged(&server, &["rejected connection on client endpoint", &why]).await;
        assert!(put(other, &server, "k").await.is_ok());
    }
    std::fs::write(&list, "rubbish").expect("scratch is writable");
    assert!(put(&transports[1], &server, "k").await.is_err(), "the previous list stays in force");
    assert!(put(&transports[0], &server, "k").await.is_ok());
}

/// A serial number in hex, with an even number of digits.
fn hex(serial: u64) -> String {
    let digits = format!("{serial:x}");
    if digits.len() % 2 == 1 { format!("0{digits}") } else { digits }
}

/// Performs requests with several client certificates. Returns each result, with the error text of refused ones.
async fn request_as_users(server: &Server, ca: &Path, pairs: &[&Pair]) -> Vec<String> {
    let mut results = Vec::new();
    let mut clients = Vec::new();
    for pair in pairs {
        let transport = transport(trusting(ca, Some(pair)));
        clients.push(Client::over(
            transport.channel(&server.endpoint()).await.expect("the certificate is accepted"),
        ));
    }
    let [root, ann, unknown, nameless] = &mut clients[..] else { panic!("four of them") };
    let password = |name: &str| pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: "pw".to_owned(),
        ..Default::default()
    };
    for name in ["root", "ann"] {
        root.auth.user_add(password(name)).await.expect("auth is off");
    }
    let role = pb::AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    root.auth.role_add(pb::AuthRoleAddRequest { name: "root".to_owned() }).await.expect("auth is off");
    root.auth.user_grant_role(role).await.expect("auth is off");
    root.auth.role_add(pb::AuthRoleAddRequest { name: "some".to_owned() }).await.expect("auth is off");
    let permission = Permission { perm_type: 2, key: "a".into(), range_end: "b".into() };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "some".to_owned(), perm: Some(permission) };
    root.auth.role_grant_permission(grant).await.expect("auth is off");
    let role = pb::AuthUserGrantRoleRequest { user: "ann".to_owned(), role: "some".to_owned() };
    root.auth.user_grant_role(role).await.expect("auth is off");
    root.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
    let mut note = |what: &str, response: Result<(), Status>| {
        let response = response.map_err(|status| format!("{:?} {}", status.code(), status.message()));
        results.push(format!("{what}: {}", response.err().unwrap_or("ok".to_owned())));
    };
    note("root puts", root.put("z", "v").await.map(drop));
    note("ann puts in her range", ann.put("a1", "v").await.map(drop));
    note("ann puts elsewhere", ann.put("z", "v").await.map(drop));
    note("ann reads elsewhere", ann.get("z", 0).await.map(drop));
    note("ann adds a user", ann.auth.user_add(password("x")).await.map(drop));
    note("unknown puts", unknown.put("a1", "v").await.map(drop));
    note("nameless puts", nameless.put("a1", "v").await.map(drop));
    note("nameless adds a user", nameless.auth.user_add(password("x")).await.map(drop));
    // A token takes precedence over the certificate, even if the token is invalid.
    let login = pb::AuthenticateRequest { name: "root".to_owned(), password: "pw".to_owned() };
    ann.token = Some(ann.auth.authenticate(login).await.expect("a login").into_inner().token);
    let put = || pb::PutRequest { key: "z".into(), value: "v".into(), ..Default::default() };
    let request = ann.request(put());
    note("ann puts with root's token", ann.kv.put(request).await.map(drop));
    let mut request = Request::new(put());
    request.metadata_mut().insert("token", "no.1".parse().expect("ASCII text"));
    note("root puts with a bad token", root.kv.put(request).await.map(drop));
    // Calls with the gateway's header are not authenticated by their certificate, and clients cannot set Holdfast's
    // internal header.
    for (what, header) in [("gateway", "grpcgateway-accept"), ("forged header", "holdfast-certified-user")] {
        let mut request = Request::new(put());
        request.metadata_mut().insert(header, "root".parse().expect("ASCII text"));
        let client = if what == "gateway" { &mut *root } else { &mut *nameless };
        note(what, client.kv.put(request).await.map(drop));
    }
    results
}

#[tokio::test]
async fn users_are_identified_by_their_certificates_as_in_etcd() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let pairs = ["root", "ann", "unknown", ""].map(|name| {
        let stem = pki.path(&format!("user-{name}"));
        pki.authority.issue(&stem, name, &["client.example"])
    });
    let pairs: Vec<&Pair> = pairs.iter().collect();
    let cert = text(&own.cert);
    let key = text(&own.key);
    let ca = text(&pki.ca);
    let flags = ["--cert-file", &cert, "--key-file", &key, "--client-cert-auth", "--trusted-ca-file", &ca];
    let run = async |program: Program| {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start_as(program, CLIENTS, scratch.path(), &flags);
        request_as_users(&server, &pki.ca, &pairs).await
    };
    let ours = run(Program::holdfast()).await;
    let expected = [
        "root puts: ok",
        "ann puts in her range: ok",
        "ann puts elsewhere: PermissionDenied etcdserver: permission denied",
        "ann reads elsewhere: PermissionDenied etcdserver: permission denied",
        "ann adds a user: PermissionDenied etcdserver: permission denied",
        "unknown puts: PermissionDenied etcdserver: permission denied",
        "nameless puts: PermissionDenied etcdserver: permission denied",
        "nameless adds a user: InvalidArgument etcdserver: user name is empty",
        "ann puts with root's token: ok",
        "root puts with a bad token: Unauthenticated etcdserver: invalid auth token",
        "gateway: InvalidArgument etcdserver: user name is empty",
        "forged header: PermissionDenied etcdserver: permission denied",
    ];
    assert_eq!(ours, expected);
    match real_etcd() {
        Ok(etcd) => assert_eq!(run(etcd).await, expected),
        Err(why) => skip(why),
    }
    // With a trusted authority alone, certificates are requested but do not authenticate users.
    let flags = ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    let results = request_as_users(&server, &pki.ca, &pairs).await;
    assert_eq!(results[0], "root puts: InvalidArgument etcdserver: user name is empty");
}

/// Starts the members of a cluster without waiting until they are ready.
fn start_members(scratch: &Path, schemes: Schemes, flags: impl Fn(usize) -> Vec<String>) -> Vec<Server> {
    let name = |number: usize| format!("m{number}");
    let make =
        |number| Server::new_as(Program::holdfast(), schemes, &scratch.join(name(number)), &name(number));
    let mut members: Vec<Server> = (0..3).map(make).collect();
    let each: Vec<String> = members.iter().map(|m| format!("{}={}", m.name(), m.peer_url())).collect();
    let cluster = each.join(",");
    for (number, member) in members.iter_mut().enumerate() {
        member.bootstrap(&["--initial-cluster", &cluster]);
        let flags = flags(number);
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(STEADY.iter().copied()).collect();
        member.set_flags(&flags);
        member.spawn();
    }
    members
}

fn peer_flags(pair: &Pair, ca: &Path) -> Vec<String> {
    let named = [("cert-file", &pair.cert), ("key-file", &pair.key), ("trusted-ca-file", &ca.to_path_buf())];
    let mut flags: Vec<String> =
        named.iter().flat_map(|(flag, path)| [format!("--peer-{flag}"), text(path)]).collect();
    flags.extend(["--peer-client-cert-auth".to_owned(), "--peer-cert-allowed-cn".to_owned()]);
    flags.push("member".to_owned());
    flags
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_authenticate_with_certificates() {
    let pki = Pki::new();
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let issue = |number: usize, name: &str| {
        pki.authority.issue(&pki.path(&format!("m{number}")), name, &["127.0.0.1"])
    };
    let schemes = Schemes { client: "http", peer: "https" };
    let list = pki.path("crl");
    pki.authority.revoke(&[], &list, false);
    let crl = ["--peer-crl-file".to_owned(), text(&list)];
    let flags = |number| [&peer_flags(&issue(number, "member"), &pki.ca)[..], &crl].concat();
    let mut members = start_members(scratch.path(), schemes, flags);
    members.iter_mut().for_each(Server::wait_ready);
    let mut client = Client::new(&members[0].endpoint());
    client.put("k", "one").await.expect("served");
    for member in &members {
        let found = Client::new(&member.endpoint()).get("k", 0).await.expect("served");
        assert_eq!(found.map(|(value, _)| value), Some("one".into()), "{}", member.name());
    }
    // One member returns with a certificate whose name is not allowed. The others refuse its connections and continue.
    members[2].kill();
    issue(2, "other");
    members[2].spawn();
    until_logged(&members[0], &["rejected connection on peer endpoint", "\\\"other\\\" is not allowed"])
        .await;
    // Then with one of an unknown authority.
    members[2].kill();
    Authority::new("other").issue(&pki.path("m2"), "member", &["127.0.0.1"]);
    members[2].spawn();
    until_logged(&members[0], &["rejected connection on peer endpoint", "signed by unknown authority"]).await;
    client.put("k", "two").await.expect("two of three serve");
    // Then with one for another address.
    members[2].kill();
    pki.authority.issue(&pki.path("m2"), "member", &["10.9.8.7"]);
    members[2].spawn();
    let why = "x509: certificate is valid for 10.9.8.7, not 127.0.0.1";
    until_logged(&members[0], &["rejected connection on peer endpoint", "127.0.0.1:", why]).await;
    // Then with a revoked one.
    members[2].kill();
    let revoked = issue(2, "member");
    pki.authority.revoke(&[&revoked], &list, false);
    members[2].spawn();
    let why = format!("transport: certificate serial {} revoked", hex(revoked.serial));
    until_logged(&members[0], &["rejected connection on peer endpoint", &why]).await;
    // The certificate is replaced while the member runs, and it catches up without a restart.
    issue(2, "member");
    members[2].wait_ready();
    let found = Client::new(&members[2].endpoint()).get("k", 0).await.expect("served");
    assert_eq!(found.map(|(value, _)| value), Some("two".into()));
    let killed = status(&members[0].endpoint()).await.expect("served").header.expect("a header").member_id;
    members[0].kill();
    let endpoint = members[1].endpoint();
    until("the other two have a leader", async || {
        ![0, killed].contains(&status(&endpoint).await.expect("served").leader)
    })
    .await;
    Client::new(&endpoint).put("k", "three").await.expect("two of three serve");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_create_missing_certificates() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = |_| vec!["--peer-auto-tls".to_owned(), "--auto-tls".to_owned()];
    let mut members = start_members(scratch.path(), Schemes::SECURE, flags);
    members.iter_mut().for_each(Server::wait_ready);
    let transport_to =
        |member: &Server| transport(trusting(&member.directory().join("fixtures/client/cert.pem"), None));
    put(&transport_to(&members[0]), &members[0], "k").await.expect("served");
    let channel =
        transport_to(&members[1]).channel(&members[1].endpoint()).await.expect("the certificate is accepted");
    let found = Client::over(channel).get("k", 0).await.expect("served");
    assert!(found.is_some());
}

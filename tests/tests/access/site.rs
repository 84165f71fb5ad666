//! A member with users, all kinds of ports, and both proxies in front of it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use holdfast_net::tls::{TlsDialer, TlsSettings};
use holdfast_tests::http;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Server, free_port};
use holdfast_tests::proxy_process::ProxyProcess;
use jsonwebtoken::{EncodingKey, Header};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::callers::{Identity, Token, Tokens};

const SECRET: &str = "signs the tokens";

#[derive(Clone, Debug)]
pub enum Address {
    Tcp(u16),
    Unix(PathBuf),
}

impl Address {
    fn url(&self, is_tls: bool) -> String {
        let s = if is_tls { "s" } else { "" };
        match self {
            Address::Tcp(port) => format!("http{s}://127.0.0.1:{port}"),
            Address::Unix(path) => format!("unix{s}://{}", path.display()),
        }
    }
}

/// The two ports of one kind.
#[derive(Clone, Debug)]
pub struct Addresses {
    pub plain: Address,
    pub tls: Address,
}

impl Addresses {
    fn beside(plain: u16) -> Addresses {
        Addresses { plain: Address::Tcp(plain), tls: Address::Tcp(free_port()) }
    }

    fn of(plain: &ProxyProcess, tls: &ProxyProcess) -> Addresses {
        Addresses { plain: Address::Tcp(plain.address.port()), tls: Address::Tcp(tls.address.port()) }
    }

    fn urls(&self) -> String {
        format!("{},{}", self.plain.url(false), self.tls.url(true))
    }
}

pub struct Site {
    pub server: Server,
    pub clients: Addresses,
    pub sockets: Addresses,
    pub peers: Addresses,
    pub metrics: Addresses,
    pub tcp_gateway: Addresses,
    pub grpc_proxy: Addresses,
    _proxies: [ProxyProcess; 4],
    authority: Authority,
    kind: Tokens,
    /// By user.
    tokens: HashMap<&'static str, String>,
    scratch: TempDir,
}

fn text(path: &Path) -> String {
    path.to_str().expect("the path is text").to_owned()
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

impl Site {
    pub async fn start(program: Program, kind: Tokens) -> Site {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = |name: &str| scratch.path().join(name);
        let authority = Authority::new("clients");
        let ca = text(&authority.write(&path("ca.pem")));
        let peer_ca = text(&Authority::new("peers").write(&path("peer-ca.pem")));
        let own = authority.issue(&path("server"), "", &["127.0.0.1", "localhost"]);
        let (cert, key) = (text(&own.cert), text(&own.key));
        std::fs::write(path("secret"), SECRET).expect("scratch is writable");

        let mut server = Server::new(program, &path("data"), "one");
        let clients = Addresses::beside(server.client_port);
        let sockets = Addresses { plain: Address::Unix(path("plain")), tls: Address::Unix(path("tls")) };
        let peers = Addresses::beside(server.peer_port);
        let metrics = Addresses::beside(free_port());
        let tls = format!("--cert-file={cert} --key-file={key} --trusted-ca-file={ca}");
        let flags = [
            format!("--initial-cluster=one={} --bcrypt-cost=4 --log-level=error", server.peer_url()),
            format!("--listen-client-urls={},{}", clients.urls(), sockets.urls()),
            format!("--listen-peer-urls={} --listen-metrics-urls={}", peers.urls(), metrics.urls()),
            format!("{tls} --client-cert-auth --peer-client-cert-auth --peer-trusted-ca-file={peer_ca}"),
            format!("--peer-cert-file={cert} --peer-key-file={key}"),
            match kind {
                Tokens::Simple => "--auth-token-ttl=3600".to_owned(),
                Tokens::Signed => {
                    format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=1h", text(&path("secret")))
                }
            },
        ];
        server.set_flags(&words(&flags.join(" ")));
        server.spawn();
        server.wait_ready();

        let start = |kind, url: String, flags: &str| {
            ProxyProcess::start(kind, &words(&format!("--endpoints={url} {flags}")), None)
        };
        let proxies = [
            start("gateway", server.endpoint(), ""),
            start("gateway", clients.tls.url(true), ""),
            start("grpc-proxy", server.endpoint(), ""),
            start("grpc-proxy", server.endpoint(), &tls),
        ];
        let mut site = Site {
            server,
            clients,
            sockets,
            peers,
            metrics,
            tcp_gateway: Addresses::of(&proxies[0], &proxies[1]),
            grpc_proxy: Addresses::of(&proxies[2], &proxies[3]),
            _proxies: proxies,
            authority,
            kind,
            tokens: HashMap::new(),
            scratch,
        };
        site.fill().await;
        site
    }

    /// Creates the users, leases and keys that the table refers to.
    async fn fill(&mut self) {
        self.post("auth/role/add", json!({ "name": "read" })).await;
        self.post("auth/role/add", json!({ "name": "root" })).await;
        let permission = json!({ "permType": "READ", "key": "aw==", "range_end": "bA==" });
        self.post("auth/role/grant", json!({ "name": "read", "perm": permission })).await;
        for user in ["guest", "reader", "root", "former"] {
            self.post("auth/user/add", json!({ "name": user, "password": "pw" })).await;
        }
        for (user, role) in [("reader", "read"), ("root", "root"), ("former", "root")] {
            self.post("auth/user/grant", json!({ "user": user, "role": role })).await;
        }
        self.grant(7).await;
        self.grant(8).await;
        self.enable().await;
    }

    /// Grants a lease, and attaches the key `k/ID` to it.
    async fn grant(&self, id: i64) {
        self.post("lease/grant", json!({ "ID": id, "TTL": 3600 })).await;
        let key = if id == 7 { "ay83" } else { "ay84" };
        self.post("kv/put", json!({ "key": key, "lease": id })).await;
    }

    /// Enables authentication, and logs all users in.
    async fn enable(&mut self) {
        self.tokens.clear();
        self.post("auth/enable", json!({})).await;
        self.log_in("root").await;
        self.log_in("former").await;
        // A simple token ends like this at once. Its time would have to be waited for.
        self.post("auth/user/changepw", json!({ "name": "former", "password": "pw" })).await;
        for user in ["root", "reader", "guest"] {
            self.log_in(user).await;
        }
    }

    async fn log_in(&mut self, user: &'static str) {
        let response = self.post("auth/authenticate", json!({ "name": user, "password": "pw" })).await;
        self.tokens.insert(user, response["token"].as_str().expect("a token").to_owned());
    }

    /// Reverts a successful call of this method, if later calls depend on what it has changed.
    pub async fn undo(&mut self, method: &str) {
        match method {
            "/etcdserverpb.Auth/AuthDisable" => self.enable().await,
            "/etcdserverpb.Lease/LeaseRevoke" => self.grant(8).await,
            _ => {}
        }
    }

    /// Sends a request as root, which must succeed.
    async fn post(&self, route: &str, request: Value) -> Value {
        let token = self.tokens.get("root").map(|token| ("authorization", token.as_str()));
        let path = format!("/v3/{route}");
        let reply =
            http::send(self.server.client_port, "POST", &path, token.as_slice(), &request.to_string()).await;
        let (status, body) = (reply.status, reply.text().await);
        assert_eq!(status, 200, "{route}: {body}");
        serde_json::from_str(&body).expect("JSON")
    }

    pub fn token(&self, token: Token) -> String {
        let sign = |secret: &str, expiry: u64| {
            let claims = json!({ "username": "root", "revision": 1_000_000, "exp": expiry });
            let key = EncodingKey::from_secret(secret.as_bytes());
            jsonwebtoken::encode(&Header::default(), &claims, &key).expect("the claims are JSON")
        };
        match (token, self.kind) {
            (Token::Of(identity), _) => self.tokens[identity.name()].clone(),
            (Token::Forged, Tokens::Simple) => "AAAAAAAAAAAAAAAA.1".to_owned(),
            (Token::Forged, Tokens::Signed) => sign("another secret", 4_000_000_000),
            (Token::Expired, Tokens::Simple) => self.tokens["former"].clone(),
            (Token::Expired, Tokens::Signed) => sign(SECRET, 1_000_000_000),
        }
    }

    /// Creates a certificate, and returns a connector that presents it.
    pub fn connector(&self, identity: Identity) -> TlsDialer {
        let path = |name: &str| self.scratch.path().join(name);
        let pair = self.authority.issue(&path("client"), identity.name(), &["127.0.0.1"]);
        let (cert_file, key_file) = (text(&pair.cert), text(&pair.key));
        let settings = TlsSettings {
            trusted_ca_file: text(&path("ca.pem")),
            cert_file,
            key_file,
            ..TlsSettings::default()
        };
        TlsDialer::new(settings).expect("the files are valid")
    }
}

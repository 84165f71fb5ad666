//! Members behind nginx and HAProxy, configured as in `docs/proxies`.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::{is_installed, skip};
use holdfast_tests::client::Client;
use holdfast_tests::http;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, built, ctl_command, free_port};
use holdfast_tests::wait::until;
use pb::watch_request::RequestUnion;

/// The proxies' timeout: longer than the interval of progress notifications on a silent watch, shorter than the test.
const TIMEOUT: &str = "10s";
const NOTIFY: &str = "1s";
const IDLE_TIMEOUT: Duration = Duration::from_secs(13);

/// Ports in the configurations.
struct Ports {
    /// gRPC without TLS, JSON without TLS, both over TLS, and TLS passed through.
    grpc: u16,
    json: u16,
    secure: u16,
    passed: u16,
}

/// A proxy in front of two members. Killed when dropped.
struct Proxy {
    child: Child,
    ports: Ports,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.child.kill().expect("it is a child process");
        self.child.wait().expect("it is a child process");
    }
}

/// The members behind the proxies, and their certificates.
struct ProxySetup {
    scratch: tempfile::TempDir,
    ca: PathBuf,
    plain: Server,
    secure: Server,
}

impl ProxySetup {
    fn new() -> ProxySetup {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = |name: &str| scratch.path().join(name);
        let authority = Authority::new("ours");
        let ca = authority.write(&path("ca.pem"));
        let pair = authority.issue(&path("proxy"), "proxy", &["127.0.0.1"]);
        // HAProxy needs certificate and key in one file.
        let both = [&pair.cert, &pair.key].map(|path| std::fs::read(path).expect("it was written")).concat();
        std::fs::write(path("both.pem"), both).expect("scratch is writable");
        let notify = ["--watch-progress-notify-interval", NOTIFY];
        for folder in ["plain", "secure"] {
            std::fs::create_dir(path(folder)).expect("scratch is writable");
        }
        let plain = Server::start(Program::holdfast(), &path("plain"), &notify);
        let (cert, key) = (pair.cert.to_string_lossy(), pair.key.to_string_lossy());
        let flags = ["--cert-file", &cert, "--key-file", &key];
        let schemes = Schemes { client: "https", peer: "http" };
        let secure = Server::start_as(Program::holdfast(), schemes, &path("secure"), &flags);
        ProxySetup { scratch, ca, plain, secure }
    }

    /// Starts a proxy with its documented configuration, on free ports.
    async fn proxy(&self, program: &str, config: &str, arguments: &[&str]) -> Proxy {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/proxies");
        let mut text = std::fs::read_to_string(folder.join(config)).expect("it is documented");
        let ports = Ports { grpc: free_port(), json: free_port(), secure: free_port(), passed: free_port() };
        let members = [(2379, self.plain.client_port), (2479, self.secure.client_port)];
        let own = [(8080, ports.grpc), (8081, ports.json), (8443, ports.secure), (8444, ports.passed)];
        for (documented, port) in members.into_iter().chain(own) {
            text = text.replace(&format!("127.0.0.1:{documented}"), &format!("127.0.0.1:{port}"));
        }
        text = text.replace("1h", TIMEOUT);
        if program == "haproxy" {
            text = text.replace("proxy.pem", "both.pem");
        }
        // These directories usually belong to the packaged service.
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|name| format!("{name}_temp_path {name};")).concat();
        text = text.replace("http {\n", &format!("http {{\n{temporary}\n"));
        std::fs::write(self.scratch.path().join(config), text).expect("scratch is writable");
        let log = std::fs::File::create(self.log(program)).expect("scratch is writable");
        let child = Command::new(program)
            .args(arguments)
            .current_dir(self.scratch.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("it was found");
        let mut proxy = Proxy { child, ports };
        until(&format!("{program} listens"), async || {
            let ended = proxy.child.try_wait().expect("it is a child process");
            assert!(ended.is_none(), "{}", std::fs::read_to_string(self.log(program)).unwrap_or_default());
            TcpStream::connect(("127.0.0.1", proxy.ports.passed)).is_ok()
        })
        .await;
        proxy
    }

    fn log(&self, program: &str) -> PathBuf {
        self.scratch.path().join(program).with_extension("log")
    }

    fn ctl(&self, endpoint: &str, args: &[&str]) -> String {
        let mut command = ctl_command(&built("holdfastctl"), endpoint);
        command.arg("--cacert").arg(&self.ca).args(args);
        let Output { status, stdout, stderr } = command.output().expect("the tool was built");
        assert!(status.success(), "{endpoint} {args:?}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8_lossy(&stdout).into_owned()
    }

    /// Checks gRPC on all ports, JSON, and a watch without events for longer than the proxy's timeout.
    async fn check(&self, proxy: &Proxy, json: u16) {
        let Ports { grpc, secure, passed, .. } = proxy.ports;
        for endpoint in [
            format!("http://127.0.0.1:{grpc}"),
            format!("https://127.0.0.1:{secure}"),
            format!("https://127.0.0.1:{passed}"),
        ] {
            assert_eq!(self.ctl(&endpoint, &["put", "a", &endpoint]), "OK\n");
            assert_eq!(self.ctl(&endpoint, &["get", "a", "--print-value-only"]), format!("{endpoint}\n"));
        }
        // "YQ==" is "a".
        let response = http::send(json, "POST", "/v3/kv/range", &[], "{\"key\": \"YQ==\"}").await;
        assert_eq!(response.status, 200);
        let text = response.text().await;
        assert!(text.contains("\"count\":\"1\""), "{text}");
        self.watch(grpc).await;
    }

    async fn watch(&self, port: u16) {
        let mut client = Client::new(&format!("http://127.0.0.1:{port}"));
        let create = pb::WatchCreateRequest { key: "w".into(), progress_notify: true, ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([create]).chain(stream::pending());
        let mut responses = client.watch.watch(requests).await.expect("the proxy forwards it").into_inner();
        assert!(responses.message().await.expect("the proxy forwards it").expect("a response").created);
        let mut writer = Client::new(&self.plain.endpoint());
        let delayed_put = async {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            writer.put("w", "late").await.expect("the member serves");
        };
        let event = async {
            loop {
                let response =
                    responses.message().await.expect("the stream stays open").expect("the stream stays open");
                if let Some(event) = response.events.first() {
                    return event.kv.value.clone();
                }
            }
        };
        assert_eq!(tokio::join!(delayed_put, event).1, "late");
    }
}

#[tokio::test]
async fn a_member_is_reached_through_nginx() {
    const STREAM: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";
    if !is_installed(&["nginx"]) {
        return;
    }
    if !Path::new(STREAM).exists() {
        return skip(format!("{STREAM} is missing; install libnginx-mod-stream"));
    }
    let setup = ProxySetup::new();
    let prefix = setup.scratch.path().to_string_lossy().into_owned();
    let globals = format!("daemon off; master_process off; pid nginx.pid; load_module {STREAM};");
    let arguments = ["-p", &prefix, "-e", "stderr", "-c", "nginx.conf", "-g", &globals];
    let proxy = setup.proxy("nginx", "nginx.conf", &arguments).await;
    setup.check(&proxy, proxy.ports.json).await;
}

#[tokio::test]
async fn a_member_is_reached_through_haproxy() {
    if !is_installed(&["haproxy"]) {
        return;
    }
    let setup = ProxySetup::new();
    let proxy = setup.proxy("haproxy", "haproxy.cfg", &["-db", "-f", "haproxy.cfg"]).await;
    setup.check(&proxy, proxy.ports.grpc).await;
}

//! Kubernetes' API server and controller manager as processes, and a client of their API.

use std::fs::{self, File};
use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use holdfast_net::peer::PeerTransport;
use holdfast_net::tls::{TlsDialer, TlsSettings};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::transport::Channel;

use holdfast_tests::pki::Authority;
use holdfast_tests::process::free_port;
use holdfast_tests::wait::until;

/// The processes of a control plane, which are killed when this value is dropped. Their programs are in the `PATH`.
pub struct ControlPlane {
    directory: PathBuf,
    url: String,
    processes: Vec<Child>,
}

impl ControlPlane {
    /// Writes `ca.pem`, and a certificate for all servers and clients: `admin.pem` and `admin.key`.
    pub fn write_certificates(directory: &Path) {
        let authority = Authority::new("kubernetes");
        authority.write(&directory.join("ca.pem"));
        authority.issue(&directory.join("admin"), "admin", &["127.0.0.1"]);
    }

    /// Starts an API server in the directory with the certificates, and waits until it is ready.
    pub async fn start(directory: &Path, endpoints: &[String], flags: &[&str]) -> ControlPlane {
        let port = free_port();
        let url = format!("https://127.0.0.1:{port}");
        let mut plane = ControlPlane { directory: directory.to_owned(), url, processes: Vec::new() };
        let usual = [
            &format!("--etcd-servers={}", endpoints.join(",")),
            &format!("--secure-port={port}"),
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--tls-cert-file=admin.pem",
            "--tls-private-key-file=admin.key",
            "--client-ca-file=ca.pem",
            "--service-account-key-file=admin.pem",
            "--service-account-signing-key-file=admin.key",
            "--service-account-issuer=https://localhost",
            "--disable-admission-plugins=ServiceAccount",
            // All clients are one user here, who would get only a small share of the server.
            "--enable-priority-and-fairness=false",
        ];
        plane.spawn("kube-apiserver", &[&usual, flags].concat());
        until("the API server is ready", async || {
            plane.assert_running();
            let Ok(api) = plane.try_connect().await else { return false };
            api.read("/readyz").await.is_ok() && api.read("/api/v1/namespaces/default").await.is_ok()
        })
        .await;
        plane
    }

    /// Starts the controllers of deployments. Their process ends if it cannot renew its leadership.
    pub fn start_controllers(&mut self) {
        let config = json!({
            "current-context": "test",
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "admin" } }],
            "clusters": [{ "name": "test", "cluster": { "server": self.url, "certificate-authority": "ca.pem" } }],
            "users": [{ "name": "admin", "user": { "client-certificate": "admin.pem", "client-key": "admin.key" } }],
        });
        fs::write(self.directory.join("kubeconfig"), config.to_string()).expect("scratch is writable");
        let flags = ["--kubeconfig=kubeconfig", "--secure-port=0", "--controllers=deployment,replicaset"];
        self.spawn("kube-controller-manager", &flags);
    }

    fn spawn(&mut self, program: &str, flags: &[&str]) {
        let log =
            File::options().create(true).append(true).open(self.directory.join(format!("{program}.log")));
        let mut command = Command::new(program);
        command.args(flags).current_dir(&self.directory);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.expect("scratch is writable"));
        self.processes.push(command.spawn().unwrap_or_else(|error| panic!("{program}: {error}")));
    }

    pub fn assert_running(&mut self) {
        for process in &mut self.processes {
            let status = process.try_wait().expect("it is a child process");
            assert_eq!(status, None, "a process of Kubernetes has ended; see {}", self.directory.display());
        }
    }

    pub async fn connect(&self) -> Api {
        self.try_connect().await.expect("the API server listens")
    }

    async fn try_connect(&self) -> Result<Api, String> {
        let path = |name: &str| self.directory.join(name).display().to_string();
        let settings = TlsSettings {
            trusted_ca_file: path("ca.pem"),
            cert_file: path("admin.pem"),
            key_file: path("admin.key"),
            ..TlsSettings::default()
        };
        let connector = TlsDialer::new(settings).expect("the certificates were written");
        PeerTransport::secure(connector).channel(&self.url).await.map(Api).map_err(|error| error.to_string())
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().expect("it is a child process");
            process.wait().expect("it is a child process");
        }
    }
}

/// A connection to an API server. An error is its refusal of a request; a broken connection causes a panic.
#[derive(Clone)]
pub struct Api(Channel);

impl Api {
    /// Sends an object, or a merge patch, and returns the object of the response.
    pub async fn write(&self, verb: &str, path: &str, object: &Value) -> Result<Value, String> {
        let response = read_all(self.send(verb, path, object.to_string()).await?).await;
        Ok(serde_json::from_slice(&response).expect("the response is JSON"))
    }

    pub async fn read(&self, path: &str) -> Result<Bytes, String> {
        Ok(read_all(self.send("GET", path, String::new()).await?).await)
    }

    pub async fn get(&self, path: &str) -> Value {
        serde_json::from_slice(&self.read(path).await.expect("served")).expect("the response is JSON")
    }

    /// Passes each event to `receive`, until the server ends the watch.
    pub async fn watch(&self, path: &str, mut receive: impl FnMut(Value)) {
        let mut body = self.send("GET", path, String::new()).await.expect("served");
        let mut received = Vec::new();
        while let Some(Ok(frame)) = body.frame().await {
            received.extend(frame.into_data().unwrap_or_default());
            while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
                receive(serde_json::from_slice(received.drain(..=end).as_slice()).expect("an event is JSON"));
            }
        }
    }

    async fn send(&self, verb: &str, path: &str, body: String) -> Result<Body, String> {
        let media_type = if verb == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(verb).uri(path).header("content-type", media_type);
        let request = request.body(Body::new(Full::<Bytes>::from(body))).expect("the path is valid");
        let mut channel = self.0.clone();
        poll_fn(|context| channel.poll_ready(context)).await.expect("the connection stays open");
        let (head, body) = channel.call(request).await.expect("the connection stays open").into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        Err(format!("{verb} {path}: {}", String::from_utf8_lossy(&read_all(body).await).trim()))
    }
}

async fn read_all(body: Body) -> Bytes {
    body.collect().await.expect("the connection stays open").to_bytes()
}

//! Measures a real API server of Kubernetes with simulated nodes.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};

use super::Figures;
use crate::api_server::{Api, ControlPlane};
use crate::load::Measured;
use holdfast_tests::process::Server;

const LENGTH: Duration = Duration::from_secs(60);
const NODES: u32 = 1000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const POD_INTERVAL: Duration = Duration::from_millis(200);
const LIST_INTERVAL: Duration = Duration::from_millis(250);
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The latencies of the API server during a minute, and what its store has used meanwhile.
pub async fn api_server(server: &Server) -> Figures {
    let directory = server.directory().parent().expect("the data is in a scratch directory");
    ControlPlane::write_certificates(directory);
    let plane = ControlPlane::start(directory, &[server.endpoint()], &[]).await;
    let api = plane.connect().await;
    let mut leases = Vec::new();
    for node in 0..NODES {
        leases.push(register(&api, node).await);
    }

    let cpu_before = server.cpu_s();
    let started = Instant::now();
    let lists = tokio::spawn(list(plane.connect().await, started));
    let mut writers = JoinSet::new();
    for (node, lease) in (0..NODES).zip(leases) {
        writers.spawn(renew(api.clone(), node, lease, started));
    }
    let mut pods = interval_at(started, POD_INTERVAL);
    for pod in 0.. {
        if pods.tick().await >= started + LENGTH {
            break;
        }
        writers.spawn(start_pod(api.clone(), pod));
    }
    let writes = Measured::new(LENGTH, writers.join_all().await.concat());
    let lists = Measured::new(LENGTH, lists.await.expect("the client does not panic"));
    vec![
        ("write p99 ms", writes.quantile_ms(0.99)),
        ("list p99 ms", lists.quantile_ms(0.99)),
        ("server CPU s", server.cpu_s() - cpu_before),
        ("RSS MB", server.rss_mb()),
    ]
}

/// Creates a node, and returns its lease object.
async fn register(api: &Api, node: u32) -> Value {
    let name = format!("node-{node}");
    let images: Value =
        (0..20).map(|image| json!({ "names": [format!("image-{image}@sha256:{image:064}")] })).collect();
    let node = json!({ "metadata": { "name": name }, "status": { "images": images } });
    api.write("POST", "/api/v1/nodes", &node).await.expect("served");
    let lease = json!({ "metadata": { "name": name }, "spec": { "holderIdentity": name } });
    api.write("POST", LEASES, &lease).await.expect("served")
}

async fn renew(api: Api, node: u32, mut lease: Value, started: Instant) -> Vec<Duration> {
    let mut renewals = interval_at(started + RENEWAL_INTERVAL * node / NODES, RENEWAL_INTERVAL);
    let mut latencies = Vec::new();
    for renewal in 0..LENGTH.as_secs() / RENEWAL_INTERVAL.as_secs() {
        renewals.tick().await;
        // The API server would not store an unchanged object.
        lease["spec"]["renewTime"] = json!(format!("2026-01-01T00:00:00.{renewal:06}Z"));
        let sent = Instant::now();
        lease = api.write("PUT", &format!("{LEASES}/node-{node}"), &lease).await.expect("served");
        latencies.push(sent.elapsed());
    }
    latencies
}

/// Writes what a controller, the scheduler and a kubelet write for a new pod.
async fn start_pod(api: Api, pod: u32) -> Vec<Duration> {
    let metadata = json!({ "name": format!("pod-{pod}") });
    let spec = json!({ "containers": [{ "name": "web", "image": "web" }] });
    let node = json!({ "name": format!("node-{}", pod % NODES) });
    let mut latencies = Vec::new();
    for (verb, path, object) in [
        ("POST", PODS.to_owned(), json!({ "metadata": metadata, "spec": spec })),
        ("POST", format!("{PODS}/pod-{pod}/binding"), json!({ "metadata": metadata, "target": node })),
        ("PATCH", format!("{PODS}/pod-{pod}/status"), json!({ "status": { "phase": "Running" } })),
    ] {
        let sent = Instant::now();
        api.write(verb, &path, &object).await.expect("served");
        latencies.push(sent.elapsed());
    }
    latencies
}

async fn list(api: Api, started: Instant) -> Vec<Duration> {
    let mut lists = interval_at(started, LIST_INTERVAL);
    let mut latencies = Vec::new();
    while lists.tick().await < started + LENGTH {
        let sent = Instant::now();
        api.read("/api/v1/nodes?limit=500").await.expect("served");
        latencies.push(sent.elapsed());
    }
    latencies
}

use holdfast_core::base::{Alarm, ClusterId, MemberId};
use holdfast_net::core_handle::Call;
use holdfast_net::core_handle::{Inbound, ServerInfo};

use super::*;
use crate::metrics;

/// A node for tests, with its responses.
#[derive(Clone, Default)]
struct Node {
    status: StatusResponse,
    /// The error of linearizable reads.
    linearizable: Option<Status>,
    /// The error of serializable reads.
    serializable: Option<Status>,
}

/// Endpoints with a node that responds immediately.
fn endpoints(node: Node) -> Endpoints {
    let identity = ServerInfo {
        cluster_id: ClusterId(1),
        member_id: MemberId(2),
        request_bytes_max: 1 << 20,
        election_timeout_ms: 1000,
        wall: holdfast_api::clock::WallClock::TRUE,
    };
    let (core_handle, mut inbox) = CoreHandle::new(identity, None);
    tokio::spawn(async move {
        while let Some(inbound) = inbox.recv().await {
            let Inbound::Call(Call { request, reply, .. }) = inbound else {
                continue;
            };
            let refusal = match &request {
                Request::Range(range) if range.serializable => node.serializable,
                Request::Range(_) => node.linearizable,
                _ => None,
            };
            let response = match (refusal, request) {
                (Some(status), _) => Err(status),
                (None, Request::Status) => Ok(Response::Status(node.status.clone())),
                (None, _) => Ok(Response::Range(Default::default())),
            };
            reply.send(response).expect("the endpoints are waiting");
        }
    });
    let identity = metrics::MetricLabels {
        member_id: 2,
        extensive: false,
        server_version: "3.7.4",
        cluster_version: "3.7",
        features: &[],
    };
    let versions = ReportedVersions { server: "3.7.4", cluster: "3.7.0", storage: "3.7.0" };
    Endpoints::new(core_handle, Metrics::new(identity), versions, Duration::from_secs(7))
}

fn healthy() -> Node {
    let status = StatusResponse { leader: MemberId(2), ..StatusResponse::default() };
    Node { status, ..Node::default() }
}

fn alarmed(alarm: Alarm) -> Node {
    let mut node = healthy();
    node.status.errors = vec![Concern::Alarm(MemberId(2), alarm)];
    node
}

async fn get(node: Node, target: &str) -> (u16, String) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let response = endpoints(node).respond(Surface::Client, "GET", path, query).await;
    (response.status, String::from_utf8(response.body.to_vec()).expect("the body is text"))
}

#[tokio::test]
async fn health_contains_the_reason_of_a_failure() {
    let no_leader = Node::default();
    let slow = Node { linearizable: Some(Status::Timeout), ..healthy() };
    for (node, target, status, body) in [
        (healthy(), "/health", 200, r#"{"health":"true","reason":""}"#),
        (alarmed(Alarm::NoSpace), "/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n"),
        (alarmed(Alarm::NoSpace), "/health?exclude=NOSPACE", 200, r#"{"health":"true","reason":""}"#),
        (
            alarmed(Alarm::Corrupt),
            "/health?exclude=NOSPACE",
            503,
            "{\"health\":\"false\",\"reason\":\"ALARM CORRUPT\"}\n",
        ),
        (no_leader.clone(), "/health", 503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n"),
        (no_leader, "/health?serializable=true", 200, r#"{"health":"true","reason":""}"#),
        (
            slow,
            "/health",
            503,
            "{\"health\":\"false\",\"reason\":\"RANGE ERROR:etcdserver: request timed out\"}\n",
        ),
    ] {
        assert_eq!(get(node, target).await, (status, body.to_owned()), "{target}");
    }
}

#[tokio::test]
async fn livez_needs_no_leader_but_readyz_does() {
    let without_leader = || Node { linearizable: Some(Status::Timeout), ..Node::default() };
    assert_eq!(get(without_leader(), "/livez").await, (200, "ok\n".to_owned()));
    assert_eq!(
        get(without_leader(), "/livez?verbose").await,
        (200, "[+]serializable_read ok\nok\n".to_owned())
    );
    let (status, body) = get(without_leader(), "/readyz").await;
    assert_eq!(status, 503);
    assert!(body.contains("[-]linearizable_read failed: etcdserver: request timed out\n"), "{body}");
    assert!(body.contains("[+]serializable_read ok\n"), "{body}");
    assert_eq!(get(without_leader(), "/readyz?exclude=linearizable_read").await, (200, "ok\n".to_owned()));
}

#[tokio::test]
async fn single_check_has_its_own_path() {
    assert_eq!(get(healthy(), "/livez/serializable_read").await, (200, "ok\n".to_owned()));
    assert_eq!(get(healthy(), "/readyz/linearizable_read?verbose").await.1, "[+]linearizable_read ok\nok\n");
    assert_eq!(get(healthy(), "/livez/linearizable_read").await.0, 404);
    assert_eq!(get(healthy(), "/livezx").await.0, 404);
    let mut learner = healthy();
    learner.status.is_learner = true;
    assert_eq!(get(learner, "/readyz/non_learner").await.0, 503);
}

#[tokio::test]
async fn member_is_ready_with_a_nospace_alarm_but_not_with_a_corrupt_one() {
    assert_eq!(get(alarmed(Alarm::NoSpace), "/readyz").await.0, 200);
    let (status, body) = get(alarmed(Alarm::Corrupt), "/readyz").await;
    assert_eq!(status, 503);
    assert!(body.contains("[-]data_corruption failed: alarm activated: CORRUPT\n"), "{body}");
}

#[tokio::test]
async fn only_get_is_allowed() {
    let endpoints = endpoints(healthy());
    for path in ["/health", "/livez", "/readyz", "/readyz/non_learner", "/version"] {
        for method in ["POST", "HEAD", "PUT", "DELETE"] {
            let response = endpoints.respond(Surface::Client, method, path, "").await;
            assert_eq!((response.status, response.allow_get), (405, true), "{method} {path}");
            assert_eq!(&response.body[..], b"Method Not Allowed\n");
        }
    }
}

#[tokio::test]
async fn version_has_the_format_of_etcd() {
    let body = r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
    assert_eq!(get(healthy(), "/version").await, (200, body.to_owned()));
}

#[tokio::test]
async fn metrics_listener_has_no_version() {
    let endpoints = endpoints(healthy());
    assert_eq!(endpoints.respond(Surface::Metrics, "GET", "/version", "").await.status, 404);
    assert_eq!(endpoints.respond(Surface::Metrics, "GET", "/health", "").await.status, 200);
    let scrape = endpoints.respond(Surface::Metrics, "GET", "/metrics", "").await;
    assert_eq!(scrape.content_type, "text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
    let text = String::from_utf8(scrape.body.to_vec()).expect("the text is ASCII");
    assert!(text.contains("etcd_server_health_success 1\n"), "{text}");
}

#[tokio::test]
async fn stopped_node_fails_every_check() {
    let endpoints = endpoints(Node { serializable: Some(Status::Stopped), ..healthy() });
    let response = endpoints.respond(Surface::Client, "GET", "/livez", "").await;
    assert_eq!(response.status, 503);
    assert_eq!(&response.body[..], b"[-]serializable_read failed: etcdserver: server stopped\n\n");
}

#[tokio::test]
async fn metrics_are_compressed_on_request() {
    let page = ports::plain_http(endpoints(healthy()), Surface::Metrics);
    for (accepted, encoding) in [("gzip", Some("gzip")), ("identity", None)] {
        let request = http::Request::get("/metrics").header("accept-encoding", accepted);
        let response = page(request.body(()).expect("the request is valid")).await;
        let found = response.headers().get("content-encoding").map(|value| value.as_bytes());
        assert_eq!(found, encoding.map(str::as_bytes));
    }
}

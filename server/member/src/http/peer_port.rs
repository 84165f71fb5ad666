//! The plain HTTP endpoints of the peer port.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/etcdhttp/peer.go (paths, codes, headers). etcd has other paths there for
//! requests between members (`/raft`, `/leases`, `/members/promote`), for which Holdfast uses gRPC.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::base::ClusterId;
use holdfast_core::request::Member;
use holdfast_net::peer::{PROTOCOL, Roster};
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::warn;

use crate::http::{HttpResponse, ReportedVersions};

/// The data that the responses contain.
#[derive(Clone, Debug)]
pub struct PeerEndpoints {
    pub roster: watch::Receiver<Roster>,
    pub cluster_id: ClusterId,
    pub versions: ReportedVersions,
    /// Number of requests from the raft transport of etcd.
    pub refused_etcd_requests: Arc<AtomicU64>,
}

/// One in this many requests of etcd's raft transport is logged: about one per minute.
const REQUESTS_PER_LOG_LINE: u64 = 1200;

/// The member that sends the request, as the headers of etcd's members describe it.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestSender<'a> {
    /// `X-Server-From`.
    pub member: &'a str,
    /// `X-Server-Version`.
    pub version: &'a str,
}

impl PeerEndpoints {
    /// Responds to a request. Unknown paths result in status 404.
    pub fn respond(&self, method: &str, path: &str, sender: RequestSender<'_>) -> HttpResponse {
        let mut response = match path {
            "/members" | "/version" if method != "GET" => HttpResponse::method_not_allowed(),
            "/members" => self.members(),
            "/version" => self.versions.respond(),
            _ if path == "/raft" || path.starts_with("/raft/") => self.refuse_etcd(path, sender),
            // With 404, etcd would tell its client that the lease has expired.
            "/leases" | "/leases/internal" if method == "POST" => {
                let headers = vec![("connection", "close".to_owned())];
                HttpResponse { headers, ..HttpResponse::error(503, "holdfast does not lead etcd") }
            }
            _ => HttpResponse::error(404, "404 page not found"),
        };
        response.headers.push(("x-holdfast-peer-protocol", PROTOCOL.to_string()));
        if (path == "/members" && method == "GET") || path.starts_with("/raft") {
            response.headers.push(("x-etcd-cluster-id", format!("{:x}", self.cluster_id)));
        }
        response
    }

    fn members(&self) -> HttpResponse {
        let members: Vec<String> = self.roster.borrow().members.iter().map(member_json).collect();
        HttpResponse::ok("application/json", format!("[{}]\n", members.join(",")))
    }

    /// Refuses a request of etcd's raft transport, which is served only with `--from-etcd`. etcd retries
    /// twenty times per second, and logs the text of the response.
    /// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/stream.go (dial).
    fn refuse_etcd(&self, path: &str, sender: RequestSender<'_>) -> HttpResponse {
        if !self.refused_etcd_requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(REQUESTS_PER_LOG_LINE) {
            return HttpResponse::error(412, "incompatible version");
        }
        warn!(
            "remote-peer-id" = sender.member,
            "remote-server-version" = sender.version,
            path,
            "a real etcd tries to connect as a peer and is refused: holdfast follows etcd only with --from-etcd"
        );
        HttpResponse::error(412, "incompatible version")
    }
}

/// The format of etcd's `membership.Member`: empty fields are left out, except for the id and the peer URLs.
fn member_json(member: &Member) -> String {
    let mut object = format!(r#"{{"id":{},"peerURLs":{}"#, member.id, json!(member.peer_urls));
    let mut add = |name: &str, value: Value| {
        write!(object, r#","{name}":{value}"#).expect("writing to a String cannot fail");
    };
    if member.is_learner {
        add("isLearner", json!(true));
    }
    if !member.name.is_empty() {
        add("name", json!(member.name));
    }
    if !member.client_urls.is_empty() {
        add("clientURLs", json!(member.client_urls));
    }
    object.push('}');
    object
}

#[cfg(test)]
mod tests {
    use holdfast_core::base::MemberId;

    use super::*;

    fn endpoints() -> PeerEndpoints {
        let started = Member {
            id: MemberId(10_276_657_743_932_975_437),
            name: "default".to_owned(),
            peer_urls: vec!["http://localhost:2380".to_owned()],
            client_urls: vec!["http://localhost:2379".to_owned()],
            is_learner: false,
        };
        let added = Member {
            id: MemberId(7),
            peer_urls: vec!["http://b:2380".to_owned()],
            is_learner: true,
            ..Member::default()
        };
        let roster = Roster { members: vec![started, added], ..Roster::default() };
        let versions = ReportedVersions { server: "3.7.4", cluster: "3.7.0", storage: "3.7.0" };
        PeerEndpoints {
            roster: watch::channel(roster).1,
            cluster_id: ClusterId(0xcdf8_1819_4e3a_8c32),
            versions,
            refused_etcd_requests: Arc::default(),
        }
    }

    #[test]
    fn member_list_has_the_format_of_etcd() {
        let response = endpoints().respond("GET", "/members", RequestSender::default());
        assert_eq!((response.status, response.content_type), (200, "application/json"));
        let expected = "[{\"id\":10276657743932975437,\"peerURLs\":[\"http://localhost:2380\"],\"name\":\"default\",\
                        \"clientURLs\":[\"http://localhost:2379\"]},\
                        {\"id\":7,\"peerURLs\":[\"http://b:2380\"],\"isLearner\":true}]\n";
        assert_eq!(String::from_utf8_lossy(&response.body), expected);
        assert!(response.headers.contains(&("x-etcd-cluster-id", "cdf818194e3a8c32".to_owned())));
    }

    #[test]
    fn only_get_requests_for_known_paths_succeed() {
        let endpoints = endpoints();
        let status =
            |method: &str, path: &str| endpoints.respond(method, path, RequestSender::default()).status;
        assert_eq!(status("GET", "/version"), 200);
        assert_eq!(status("POST", "/version"), 405);
        assert_eq!(status("DELETE", "/members"), 405);
        assert_eq!(status("GET", "/members/"), 404);
        assert_eq!(status("GET", "/health"), 404);
        assert_eq!(status("GET", "/raft/stream/message/1"), 412);
        assert_eq!(status("POST", "/raft"), 412);
        assert_eq!(status("POST", "/leases"), 503);
        assert_eq!(status("GET", "/members/hashkv"), 404);
    }
}

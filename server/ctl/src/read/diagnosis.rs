//! Finds out why an endpoint does not serve: no server, no leader, TLS, or a wrong port.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::dial::is_refused;
use holdfast_api::proto::etcdserverpb::StatusRequest;
use holdfast_api::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use holdfast_client::connect::{Connector, Http2Error};
use holdfast_client::endpoint::Security;
use holdfast_client::error::is_server_error;
use holdfast_client::{CallError, Endpoint, tls};
use holdfast_core::Status as Refusal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request};

/// Timeout of the request to each endpoint.
const WITHIN: Duration = Duration::from_secs(1);

/// Why an endpoint does not serve etcd's calls.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum NoGrpc {
    #[error(transparent)]
    Unreachable(#[from] Http2Error),
    #[error("it is no port for clients, but one for members (--listen-peer-urls) or for metrics")]
    NotForClients,
}

/// The response of an endpoint.
#[derive(Debug, PartialEq, Eq)]
enum State {
    HasLeader,
    NoLeader,
    /// There is no response; contains the reason.
    Silent(String),
}

/// Why an endpoint does not respond. `None`: it does.
pub async fn why_silent(endpoint: &str, tls: Option<Arc<tls::ClientTls>>) -> Option<String> {
    match probe(endpoint, tls).await {
        State::Silent(why) => Some(why),
        State::HasLeader | State::NoLeader => None,
    }
}

/// Whether the endpoint responds, and knows no leader. It tells that to any user.
pub async fn lacks_leader(endpoint: &str, tls: Option<Arc<tls::ClientTls>>, within: Duration) -> bool {
    timeout(within, request_status(Endpoint::parse(endpoint), tls)).await == Ok(Ok(State::NoLeader))
}

/// Why calls to these endpoints fail. `None`: all respond, and know a leader.
pub async fn find_cause(endpoints: &[String], tls: Option<Arc<tls::ClientTls>>) -> Option<String> {
    let probes = endpoints.iter().map(async |it| (it.clone(), probe(it, tls.clone()).await));
    cause(&join_all(probes).await)
}

fn cause(states: &[(String, State)]) -> Option<String> {
    let has_leader = states.iter().any(|(_, state)| *state == State::HasLeader);
    let is_without_leader = !has_leader && states.iter().any(|(_, state)| *state == State::NoLeader);
    let each = states.iter().filter_map(|(endpoint, state)| match state {
        State::Silent(_) if is_without_leader => Some(format!("{endpoint} does not")),
        State::NoLeader if is_without_leader => Some(format!("{endpoint} answers")),
        State::NoLeader => Some(format!("{endpoint} has lost its leader")),
        State::Silent(why) => Some(format!("{endpoint}: {why}")),
        State::HasLeader => None,
    });
    let each = each.collect::<Vec<String>>().join(", ");
    if is_without_leader {
        // If few members answer, the others may be a majority with a leader.
        let answering = states.iter().filter(|(_, state)| *state == State::NoLeader).count();
        let are_few = states.len() == 1 || 2 * answering < states.len();
        let doubt = if are_few { ", or what answers is cut off from it" } else { "" };
        Some(format!("the cluster has no leader ({each}){doubt}"))
    } else {
        Some(each).filter(|each| !each.is_empty())
    }
}

async fn probe(endpoint: &str, tls: Option<Arc<tls::ClientTls>>) -> State {
    let parsed = Endpoint::parse(endpoint);
    let is_tls = match parsed.security {
        Security::Plain => false,
        Security::AsConfigured => tls.is_some(),
        Security::Tls => true,
    };
    let why = match timeout(WITHIN, request_status(parsed.clone(), tls)).await {
        Err(_) => return State::Silent(format!("no response within {}s", WITHIN.as_secs())),
        Ok(Ok(state)) => return state,
        Ok(Err(why)) => why,
    };
    let spoken = timeout(WITHIN, protocol(parsed)).await.unwrap_or(Ok(None));
    State::Silent(match (spoken, is_tls) {
        (Ok(Some(Protocol::Tls)), false) => "it speaks TLS, so begin the endpoint with https://".to_owned(),
        (Ok(Some(Protocol::Http)), true) => {
            "it does not speak TLS, so begin the endpoint with http://".to_owned()
        }
        (Ok(Some(Protocol::Http)), false) => NoGrpc::NotForClients.to_string(),
        (Err(error), _) if is_refused(&error) => "nothing listens there (connection refused)".to_owned(),
        _ => why.to_string(),
    })
}

/// Sends a status request that requires a leader. The leader is checked before the permissions, so that no user is
/// needed.
///
/// Errors: the endpoint does not serve gRPC.
async fn request_status(endpoint: Endpoint, tls: Option<Arc<tls::ClientTls>>) -> Result<State, NoGrpc> {
    let channel = Connector::new(endpoint, tls).channel().await?;
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
    let response = MaintenanceClient::new(channel).status(request).await;
    match response.map_err(CallError::from) {
        Err(error) if error.is(Refusal::NoLeader) => Ok(State::NoLeader),
        // A host without a member, or a proxy without a server.
        Err(CallError::Status { code: Code::Unavailable, text }) if !is_server_error(&text) => {
            Ok(State::Silent(text))
        }
        Err(CallError::Connection { why, .. }) => Err(Http2Error::Transport { cause: why }.into()),
        Err(CallError::Status { code: Code::Unimplemented | Code::Internal, .. }) => {
            Err(NoGrpc::NotForClients)
        }
        Ok(_) | Err(_) => Ok(State::HasLeader),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Protocol {
    Http,
    Tls,
}

/// Returns `None` if the server uses neither. Errors: it cannot be reached.
async fn protocol(endpoint: Endpoint) -> io::Result<Option<Protocol>> {
    let plain = Endpoint { security: Security::Plain, ..endpoint };
    // Some TLS servers close the connection at a plain request, but all refuse a record that they cannot read.
    for request in [&b"GET /version HTTP/1.0\r\n\r\n"[..], b"\x16\x03\x01\0\0"] {
        let mut stream = Connector::new(plain.clone(), None).connect().await?;
        stream.write_all(request).await?;
        let mut response = [0; 512];
        let count = stream.read(&mut response).await.unwrap_or(0);
        if let Some(found) = protocol_of(&response[..count]) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Recognizes the protocol by the first bytes of a response.
fn protocol_of(response: &[u8]) -> Option<Protocol> {
    /// The first byte of a TLS alert.
    const ALERT: u8 = 21;
    let text = String::from_utf8_lossy(response);
    match response.first()? {
        &ALERT => Some(Protocol::Tls),
        // The response of Go's HTTP servers to a plain request on a TLS port is not encrypted.
        _ if text.contains("HTTP request to an HTTPS server") => Some(Protocol::Tls),
        _ => text.starts_with("HTTP/").then_some(Protocol::Http),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(states: &[(&str, State)]) -> Option<String> {
        let owned = |state: &State| match state {
            State::HasLeader => State::HasLeader,
            State::NoLeader => State::NoLeader,
            State::Silent(why) => State::Silent(why.clone()),
        };
        let states: Vec<_> = states.iter().map(|(name, state)| ((*name).to_owned(), owned(state))).collect();
        cause(&states)
    }

    #[test]
    fn the_cause_names_each_endpoint_that_is_part_of_it() {
        let silent = |why: &str| State::Silent(why.to_owned());
        let no_leader = describe(&[("a:1", State::NoLeader), ("b:1", silent("gone"))]);
        assert_eq!(no_leader.as_deref(), Some("the cluster has no leader (a:1 answers, b:1 does not)"));
        let alone = describe(&[("a:1", State::NoLeader)]);
        assert!(
            alone.is_some_and(|text| text.ends_with("(a:1 answers), or what answers is cut off from it"))
        );
        let cut_off = describe(&[("a:1", State::NoLeader), ("b:1", State::HasLeader)]);
        assert_eq!(cut_off.as_deref(), Some("a:1 has lost its leader"));
        let gone = describe(&[("a:1", silent("gone")), ("b:1", silent("slow"))]);
        assert_eq!(gone.as_deref(), Some("a:1: gone, b:1: slow"));
        assert_eq!(describe(&[("a:1", State::HasLeader)]), None);
    }

    #[test]
    fn tls_is_detected_by_its_alert_or_by_the_error_of_go() {
        assert_eq!(protocol_of(&[21, 3, 3, 0, 2, 2, 10]), Some(Protocol::Tls));
        let go = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
        assert_eq!(protocol_of(go), Some(Protocol::Tls));
        assert_eq!(protocol_of(b"HTTP/1.1 404 Not Found\r\n"), Some(Protocol::Http));
        assert_eq!(protocol_of(b"SSH-2.0-OpenSSH"), None);
        assert_eq!(protocol_of(b""), None);
    }
}

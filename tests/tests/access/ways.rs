//! The ways into a member, and how each changes the results of the table.

use super::callers::Caller;
use super::site::{Addresses, Site};
use super::table::{OK, Row};

/// The result of a method that the port does not have.
pub const ABSENT: &str = "the method is absent";
/// The result if the TLS handshake fails, or the connection ends.
pub const CLOSED: &str = "the connection is closed";
/// The result of a call through the JSON gateway with a certificate that has a common name.
pub const NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Grpc(Shape),
    Json,
    Websocket,
}

/// The shapes of a gRPC request for which the server has different code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Small,
    /// The message needs several frames.
    Large,
    Compressed,
    /// The request ends with trailers that contain root's token and name.
    Trailers,
}

/// What accepts the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Client,
    Peer,
    Metrics,
    GrpcProxy,
}

pub struct Way {
    pub name: String,
    pub protocol: Protocol,
    pub addresses: Addresses,
    port: Port,
}

pub fn all(site: &Site) -> Vec<Way> {
    use Protocol::{Grpc, Json, Websocket};
    use Shape::{Compressed, Large, Small, Trailers};
    let every = [Grpc(Small), Grpc(Large), Grpc(Compressed), Grpc(Trailers), Json, Websocket];
    let ports: [(&str, Port, &Addresses, &[Protocol]); 6] = [
        ("the client port", Port::Client, &site.clients, &every),
        ("a Unix socket", Port::Client, &site.sockets, &[Grpc(Small), Grpc(Trailers), Json]),
        ("the TCP gateway", Port::Client, &site.tcp_gateway, &[Grpc(Trailers)]),
        ("the gRPC proxy", Port::GrpcProxy, &site.grpc_proxy, &[Grpc(Small), Grpc(Trailers)]),
        ("the peer port", Port::Peer, &site.peers, &[Grpc(Trailers), Json]),
        ("the metrics port", Port::Metrics, &site.metrics, &[Grpc(Trailers), Json]),
    ];
    let mut ways = Vec::new();
    for (name, port, addresses, protocols) in ports {
        for &protocol in protocols {
            ways.push(Way {
                name: format!("{name} ({protocol:?})"),
                protocol,
                addresses: addresses.clone(),
                port,
            });
        }
    }
    ways
}

impl Way {
    /// The beginning of the result of a call; `None` if the method cannot be named in this protocol.
    pub fn expected(&self, row: &Row, caller: &Caller) -> Option<&'static str> {
        let is_grpc = matches!(self.protocol, Protocol::Grpc(_));
        if !is_grpc && row.route.is_none() {
            return None;
        }
        let is_for_peers = row.is_of(&["holdfast.Peer"]);
        let has_name = caller.certificate.is_some_and(|identity| !identity.name().is_empty());
        Some(match self.port {
            // The peer port trusts another authority than the one that has signed the certificates of clients.
            Port::Peer if caller.certificate.is_some() => CLOSED,
            Port::Peer if is_for_peers => row.result(caller.identity()),
            Port::Peer | Port::Metrics => ABSENT,
            _ if is_for_peers => ABSENT,
            Port::Client if is_grpc => row.result(caller.identity()),
            Port::Client if has_name => NAME_IGNORED,
            Port::GrpcProxy if row.is_of(&["holdfast.", "grpc.health.", "etcdserverpb.KV/RangeStream"]) => {
                ABSENT
            }
            // The list contains only the proxy itself.
            Port::GrpcProxy if row.is_of(&["etcdserverpb.Cluster/MemberList"]) => OK,
            Port::Client | Port::GrpcProxy => row.result(caller.identity_by_token()),
        })
    }

    /// Whether etcd is expected to give the same result.
    pub fn is_comparable(&self, row: &Row, caller: &Caller) -> bool {
        match self.protocol {
            _ if row.is_of(&["holdfast."]) => false,
            // grpc-go ends the connection of a request with trailers.
            Protocol::Grpc(Shape::Trailers) => false,
            // etcd responds only after the end of the request. Its gateway calls one of its ports, chosen at random, so
            // a call without a token may have the certificate of the server.
            Protocol::Websocket => {
                row.method.is_client_streaming && caller.token.is_some() && caller.certificate.is_none()
            }
            Protocol::Grpc(_) | Protocol::Json => true,
        }
    }
}

//! Exchanges one query and its response with a name server.
//!
//! Source: RFC 1035 section 4.2; RFC 5452 section 9.1; Go 1.26 net/dnsclient_unix.go (exchange).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Edns, Header, Message, MessageType, Query};
use hickory_proto::serialize::binary::BinDecodable;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// The largest datagram that servers are asked to send. It is not fragmented on usual networks.
const DATAGRAM_BYTES_MAX: u16 = 1232;

/// Sends a query as a datagram, and waits for the response. `None`: it does not fit into a datagram.
pub async fn query_over_udp(server: SocketAddr, query: &Query) -> io::Result<Option<Message>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let request = request(query);
    socket.send(&request.to_vec().map_err(io::Error::other)?).await?;
    let mut buffer = vec![0; u16::MAX.into()];
    // Other datagrams may be forged, and must not end the query.
    loop {
        let length = socket.recv(&mut buffer).await?;
        let datagram = &buffer[..length];
        // A truncated response may end in the middle of a record, so only its header is read.
        if Header::from_bytes(datagram).is_ok_and(|header| header.id() == request.id() && header.truncated())
        {
            return Ok(None);
        }
        if let Some(response) = response_to(&request, datagram) {
            return Ok(Some(response));
        }
    }
}

/// Sends a query on a new connection, and waits for the response.
pub async fn query_over_tcp(server: SocketAddr, query: &Query) -> io::Result<Message> {
    let request = request(query);
    let encoded = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(encoded.len()).expect("a name has at most 255 bytes");
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length.to_be_bytes(), &encoded[..]].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    response_to(&request, &response).ok_or_else(|| io::Error::other("invalid response"))
}

fn request(query: &Query) -> Message {
    let mut edns = Edns::new();
    edns.set_max_payload(DATAGRAM_BYTES_MAX);
    let mut request = Message::new();
    request.set_id(rand::random()).set_recursion_desired(true).add_query(query.clone()).set_edns(edns);
    request
}

/// Decodes a message, if it is the response to `request`. Servers omit the question in some errors.
fn response_to(request: &Message, encoded: &[u8]) -> Option<Message> {
    Message::from_vec(encoded).ok().filter(|response| {
        let is_empty = response.queries().is_empty() && response.answers().is_empty();
        response.id() == request.id()
            && response.message_type() == MessageType::Response
            && (is_empty || response.queries() == request.queries())
    })
}

use std::time::Duration;

use hickory_proto::op::MessageType;
use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::CNAME;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

const NAME: &str = "_etcd-server._tcp.a.test";

/// Fills the response to a query. The arguments are the response, the name, and whether the query came over TCP.
/// Returns false to send no response.
type Respond = fn(&mut Message, &str, bool) -> bool;

fn name(text: &str) -> Name {
    Name::from_ascii(text).expect("a good name")
}

/// Adds SRV records of `owner` with these hosts.
fn add(response: &mut Message, owner: &str, targets: &[&str]) {
    for target in targets {
        let srv = RData::SRV(SRV::new(0, 0, 2380, name(target)));
        response.add_answer(Record::from_rdata(name(owner), 60, srv));
    }
}

fn responded(query: &[u8], is_tcp: bool, respond: Respond) -> Option<Vec<u8>> {
    let query = Message::from_vec(query).expect("a query");
    let mut response = Message::new();
    response.set_id(query.id()).set_message_type(MessageType::Response).set_recursion_available(true);
    response.add_queries(query.queries().to_vec());
    let full_name = query.queries()[0].name().to_ascii();
    respond(&mut response, &full_name, is_tcp).then(|| response.to_vec().expect("a good message"))
}

/// A name server on loopback, over UDP and TCP.
async fn serve(host: &str, respond: Respond) -> (String, String) {
    let streams = TcpListener::bind((host, 0)).await.expect("a port on loopback");
    let address = streams.local_addr().expect("it is bound");
    let datagrams = UdpSocket::bind(address).await.expect("the port is free for UDP, too");
    tokio::spawn(async move {
        let mut query = [0; 1500];
        while let Ok((length, from)) = datagrams.recv_from(&mut query).await {
            if let Some(response) = responded(&query[..length], false, respond) {
                datagrams.send_to(&response, from).await.expect("loopback takes all");
            }
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = streams.accept().await {
            let length = stream.read_u16().await.expect("a query begins with its length");
            let mut query = vec![0; length.into()];
            stream.read_exact(&mut query).await.expect("a whole query");
            let response = responded(&query, true, respond).expect("no test is silent over TCP");
            stream.write_u16(u16::try_from(response.len()).expect("short")).await.expect("the client reads");
            stream.write_all(&response).await.expect("the client reads");
        }
    });
    (host.to_owned(), address.port().to_string())
}

fn conf(servers: Vec<(String, String)>) -> ResolvConf {
    ResolvConf {
        servers,
        search: Vec::new(),
        ndots: 1,
        timeout: Duration::from_secs(1),
        attempts: 2,
        rotates: false,
        is_tcp_only: false,
    }
}

async fn targets(conf: &ResolvConf) -> Result<Vec<String>, SrvFailure> {
    let found = look_up(conf, NAME).await?;
    Ok(found.iter().map(|srv| srv.target().to_ascii()).collect())
}

fn three(response: &mut Message, full_name: &str, _: bool) -> bool {
    add(response, full_name, &["m1.a.test.", "m2.a.test.", "m3.a.test."]);
    true
}

fn fails(response: &mut Message, _: &str, _: bool) -> bool {
    response.set_response_code(ResponseCode::ServFail);
    true
}

const ALL: [&str; 3] = ["m1.a.test.", "m2.a.test.", "m3.a.test."];

#[tokio::test]
async fn a_truncated_response_is_completed_over_tcp() {
    let server = serve("127.0.0.1", |response, full_name, is_tcp| {
        let count = if is_tcp { ALL.len() } else { 1 };
        add(response, full_name, &ALL[..count]);
        response.set_truncated(!is_tcp);
        true
    });
    assert_eq!(targets(&conf(vec![server.await])).await.expect("over TCP"), ALL);
}

#[tokio::test]
async fn a_response_that_is_truncated_over_tcp_counts_for_nothing() {
    let server = serve("127.0.0.1", |response, full_name, _| {
        add(response, full_name, &ALL[..1]);
        response.set_truncated(true);
        true
    });
    let why = "name server 127.0.0.1: the response is truncated over TCP, too".to_owned();
    assert_eq!(targets(&conf(vec![server.await])).await, Err(SrvFailure::Unknown(why)));
}

#[tokio::test]
async fn the_next_server_responds_for_one_that_does_not() {
    let good = serve("::1", three).await;
    let silent = serve("127.0.0.1", |_, _, _| false).await;
    let lame = serve("127.0.0.1", |response, _, _| {
        response.set_recursion_available(false);
        let ns = RData::NS(hickory_proto::rr::rdata::NS(name("ns.test.")));
        response.add_name_server(Record::from_rdata(name("test."), 60, ns));
        true
    });
    for bad in [serve("127.0.0.1", fails).await, silent, lame.await] {
        assert_eq!(targets(&conf(vec![bad, good.clone()])).await.expect("the second server has them"), ALL);
    }
}

#[tokio::test]
async fn all_records_of_an_alias_are_found() {
    let server = serve("127.0.0.1", |response, full_name, _| {
        let alias = RData::CNAME(CNAME(name("_etcd._tcp.b.test.")));
        response.add_answer(Record::from_rdata(name(full_name), 60, alias));
        add(response, "_etcd._tcp.b.test.", &ALL);
        true
    });
    assert_eq!(targets(&conf(vec![server.await])).await.expect("there are some"), ALL);
}

#[tokio::test]
async fn failed_query_is_not_treated_as_missing_record() {
    let server = serve("127.0.0.1", |response, full_name, is_tcp| match full_name {
        "_etcd-server._tcp.a.test." => fails(response, full_name, is_tcp),
        _ => three(response, full_name, is_tcp),
    });
    let conf = ResolvConf { search: vec!["b.test".to_owned()], ..conf(vec![server.await]) };
    let why = "name server 127.0.0.1: server misbehaving (Server Failure)".to_owned();
    assert_eq!(targets(&conf).await, Err(SrvFailure::Unknown(why)));
}

#[tokio::test]
async fn absent_records_are_searched_for_and_the_root_is_no_target() {
    let server = serve("127.0.0.1", |response, full_name, is_tcp| match full_name {
        "_etcd-server._tcp.a.test." => {
            response.set_response_code(ResponseCode::NXDomain);
            true
        }
        "_etcd-server._tcp.a.test.b.test." => {
            add(response, full_name, &["."]);
            true
        }
        _ => three(response, full_name, is_tcp),
    });
    let conf = conf(vec![server.await]);
    assert_eq!(targets(&conf).await, Err(SrvFailure::NoSuchHost));
    let conf = ResolvConf { search: vec!["b.test".to_owned(), "c.test".to_owned()], ..conf };
    assert_eq!(targets(&conf).await.expect("the last domain has them"), ALL);
}

#[tokio::test]
async fn with_use_vc_no_datagram_is_sent() {
    let server =
        serve("127.0.0.1", |response, full_name, is_tcp| is_tcp && three(response, full_name, is_tcp));
    let conf = ResolvConf { is_tcp_only: true, ..conf(vec![server.await]) };
    assert_eq!(targets(&conf).await.expect("over TCP"), ALL);
}

/// A name server on loopback that sends the datagrams of `change` instead of a response with all records.
async fn serve_changed(change: fn(Vec<u8>) -> Vec<Vec<u8>>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port on loopback");
    let address = socket.local_addr().expect("it is bound");
    tokio::spawn(async move {
        let mut query = [0; 1500];
        let (length, from) = socket.recv_from(&mut query).await.expect("a query");
        for datagram in change(responded(&query[..length], false, three).expect("a response")) {
            socket.send_to(&datagram, from).await.expect("loopback takes all");
        }
    });
    address
}

#[tokio::test]
async fn datagrams_that_are_not_the_response_are_ignored() {
    let server = serve_changed(|response| {
        let wrong = |change: fn(&mut Message)| {
            let mut message = Message::from_vec(&response).expect("a response");
            message.answers_mut().truncate(1);
            change(&mut message);
            message.to_vec().expect("a good message")
        };
        let other_id = wrong(|message| _ = message.set_id(!message.id()));
        let other_question = wrong(|message| _ = message.queries_mut()[0].set_name(name("b.test.")));
        let no_response = wrong(|message| _ = message.set_message_type(MessageType::Query));
        vec![b"noise".to_vec(), other_id, other_question, no_response, response]
    });
    let records = query(&conf(Vec::new()), server.await, &name("a.test.")).await;
    assert_eq!(records.expect("the last datagram is the response").len(), ALL.len());
}

#[tokio::test]
async fn datagram_that_is_truncated_inside_a_record_is_recognized() {
    let server = serve_changed(|mut response| {
        const TRUNCATED: u8 = 2;
        response[2] |= TRUNCATED;
        response.pop();
        vec![response]
    });
    let query = Query::query(name("a.test."), RecordType::SRV);
    assert!(query_over_udp(server.await, &query).await.expect("there is a response").is_none());
}

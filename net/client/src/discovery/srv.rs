//! Queries the system's name servers for SRV records.
//!
//! hickory's `Resolver` is not used: it loses the records after a CNAME, and does not report whether a response over
//! TCP is complete (0.25.2, `CachingClient::handle_noerror`).
//!
//! Source: Go 1.26 net/dnsclient_unix.go (lookup, tryOneName, exchange); RFC 2782.

use std::io;
use std::net::SocketAddr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, RecordType};
use holdfast_api::dial;

use super::name_server::{query_over_tcp, query_over_udp};
use super::resolv_conf::ResolvConf;

/// Why there are no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SrvFailure {
    /// The name servers report that there are none.
    NoSuchHost,
    /// There may be some, but no name server gave a complete response.
    Unknown(String),
}

/// All SRV records of `name`, in the order of the response; at least one.
///
/// A failed query ends the search. The next name of the search list might have other records, which must not replace
/// the missing ones.
pub async fn look_up(conf: &ResolvConf, name: &str) -> Result<Vec<SRV>, SrvFailure> {
    for full_name in conf.full_names(name) {
        // As for the system, an invalid domain name does not exist.
        let Ok(full_name) = Name::from_ascii(&full_name) else { continue };
        match query_servers(conf, &full_name).await {
            Err(SrvFailure::NoSuchHost) => {}
            found => return found,
        }
    }
    Err(SrvFailure::NoSuchHost)
}

async fn query_servers(conf: &ResolvConf, name: &Name) -> Result<Vec<SRV>, SrvFailure> {
    let mut servers = conf.servers.clone();
    if conf.rotates {
        let first = rand::random_range(0..servers.len());
        servers.rotate_left(first);
    }
    let mut why = String::new();
    for _ in 0..conf.attempts {
        for (host, port) in &servers {
            let found = match dial::look_up(host, port).await {
                Ok(addresses) => query(conf, addresses[0], name).await,
                Err(error) => Err(SrvFailure::Unknown(error.to_string())),
            };
            match found {
                Err(SrvFailure::Unknown(cause)) => why = format!("name server {host}: {cause}"),
                found => return found,
            }
        }
    }
    Err(SrvFailure::Unknown(why))
}

/// Queries one server. If the response does not fit into a datagram, the query is repeated over TCP.
async fn query(conf: &ResolvConf, server: SocketAddr, name: &Name) -> Result<Vec<SRV>, SrvFailure> {
    let query = Query::query(name.clone(), RecordType::SRV);
    let datagram =
        if conf.is_tcp_only { None } else { within_timeout(conf, query_over_udp(server, &query)).await? };
    let response = match datagram {
        Some(response) => response,
        None => within_timeout(conf, query_over_tcp(server, &query)).await?,
    };
    check_response(&response)?;
    let records = response.answers().iter().filter_map(|record| match record.data() {
        RData::SRV(srv) => Some(srv.clone()),
        _ => None,
    });
    // The root as target means that there is no such service (RFC 2782).
    let records: Vec<SRV> = records.filter(|srv| !srv.target().is_root()).collect();
    if records.is_empty() { Err(SrvFailure::NoSuchHost) } else { Ok(records) }
}

async fn within_timeout<T>(
    conf: &ResolvConf,
    exchange: impl Future<Output = io::Result<T>>,
) -> Result<T, SrvFailure> {
    match tokio::time::timeout(conf.timeout, exchange).await {
        Ok(result) => {
            result.map_err(|error| SrvFailure::Unknown(holdfast_api::go::system::error_text(&error)))
        }
        Err(_) => Err(SrvFailure::Unknown("i/o timeout".to_owned())),
    }
}

/// Errors: the response has neither all records, nor shows that there are none.
fn check_response(response: &Message) -> Result<(), SrvFailure> {
    let has_authority = |kind| response.name_servers().iter().any(|record| record.record_type() == kind);
    // A server that does no recursion responds with other name servers, and without an SOA record.
    let is_referral =
        response.answers().is_empty() && has_authority(RecordType::NS) && !has_authority(RecordType::SOA);
    let why = match response.response_code() {
        _ if response.truncated() => "the response is truncated over TCP, too".to_owned(),
        ResponseCode::NoError if is_referral => "lame referral".to_owned(),
        ResponseCode::NoError | ResponseCode::NXDomain => return Ok(()),
        code => format!("server misbehaving ({code})"),
    };
    Err(SrvFailure::Unknown(why))
}

#[cfg(test)]
mod tests;

//! The clients that an operator has disconnected or blocked. A restart ends all blocks.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use holdfast_api::proto::holdfast::v1::{ClientBlock, DisconnectRequest, DisconnectResponse};
use holdfast_core::base::Instant;
use holdfast_core::request::{AuthRequest, Request};
use holdfast_net::connection_memory::Connection;
use holdfast_net::core_handle::Origin;
use tracing::warn;

const BLOCKS_MAX: usize = 256;
const BLOCK_S_MAX: u64 = 7 * 24 * 3600;
const USER_BYTES_MAX: usize = 256;
const SECOND_NS: u64 = 1_000_000_000;

/// Each with its end.
#[derive(Debug, Default)]
pub(super) struct Blocks(Vec<(Selector, Instant)>);

#[derive(Debug, PartialEq, Eq)]
enum Selector {
    Connection(SocketAddr),
    Address(IpAddr),
    Unix,
    User(String),
}

impl Blocks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|(_, end)| *end > now);
    }

    /// The error for a client that is blocked.
    pub fn refusal(&self, now: Instant, origin: Origin, user: &str) -> Option<String> {
        let (client, end) = self.0.iter().find(|(client, _)| client.matches(origin, user))?;
        Some(format!(
            "holdfast: an operator has blocked the client {client} for another {} s",
            seconds_until(*end, now)
        ))
    }

    pub fn report(&self, now: Instant) -> Vec<ClientBlock> {
        let block = |(client, end): &(Selector, Instant)| ClientBlock {
            client: client.to_string(),
            remaining_seconds: seconds_until(*end, now),
        };
        self.0.iter().map(block).collect()
    }

    /// `caller`: the number of a connection that stays open. Errors: what is wrong with the request.
    pub fn disconnect(
        &mut self,
        now: Instant,
        request: &DisconnectRequest,
        connections: &[Connection],
        caller: Option<u64>,
    ) -> Result<DisconnectResponse, String> {
        let client: Selector = request.client.parse()?;
        let was_blocked = self.0.iter().any(|(blocked, _)| *blocked == client);
        let mut response = DisconnectResponse { was_blocked, ..DisconnectResponse::default() };
        if request.unblock {
            self.0.retain(|(blocked, _)| *blocked != client);
            return Ok(response);
        }

        let is_block = request.block_seconds > 0;
        if is_block && matches!(client, Selector::Connection(_)) {
            return Err(
                "the next connection has another port; block the address without it, or user:NAME".to_owned()
            );
        }
        if request.block_seconds > BLOCK_S_MAX || is_block && !was_blocked && self.0.len() == BLOCKS_MAX {
            return Err(format!("at most {BLOCKS_MAX} clients can be blocked, each for at most a week"));
        }

        for connection in connections.iter().filter(|it| client.matches(it.origin(), &it.user())) {
            if Some(connection.number()) == caller {
                response.includes_caller = true;
            } else {
                response.closed_connections += u64::from(connection.close());
            }
        }
        warn!(
            client = client.to_string(),
            connections = response.closed_connections,
            "block-seconds" = request.block_seconds,
            "an operator has disconnected a client"
        );

        if is_block {
            self.0.retain(|(blocked, _)| *blocked != client);
            self.0.push((client, now.plus_ns(request.block_seconds * SECOND_NS)));
        }
        Ok(response)
    }
}

/// An operator needs these requests to end a block of their own address.
pub(super) fn is_never_blocked(request: &Request) -> bool {
    matches!(
        request,
        Request::Status | Request::MemberList { .. } | Request::Auth(AuthRequest::Authenticate { .. })
    )
}

fn seconds_until(end: Instant, now: Instant) -> u64 {
    end.0.saturating_sub(now.0).div_ceil(SECOND_NS)
}

impl Selector {
    fn matches(&self, origin: Origin, user: &str) -> bool {
        match (self, origin) {
            (_, Origin::Member) => false,
            (Selector::Connection(own), Origin::Tcp(address)) => *own == address,
            (Selector::Address(own), Origin::Tcp(address)) => *own == address.ip(),
            (Selector::Unix, Origin::Unix) => true,
            (Selector::User(own), _) => own == user,
            _ => false,
        }
    }
}

impl FromStr for Selector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Selector, &'static str> {
        if let Some(user) =
            text.strip_prefix("user:").filter(|user| (1..=USER_BYTES_MAX).contains(&user.len()))
        {
            return Ok(Selector::User(user.to_owned()));
        }
        if text == "unix" {
            return Ok(Selector::Unix);
        }

        let address = text.parse().map(|ip: IpAddr| Selector::Address(ip.to_canonical()));
        address
            .or_else(|_| text.parse().map(Selector::Connection))
            .map_err(|_| "a client is an IP address with or without a port, `unix`, or user:NAME")
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Connection(address) => address.fmt(f),
            Selector::Address(address) => address.fmt(f),
            Selector::Unix => f.write_str("unix"),
            Selector::User(user) => write!(f, "user:{user}"),
        }
    }
}

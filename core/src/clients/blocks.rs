//! The clients that an operator has blocked.

// These types are plain numbers, and no sockets.
use core::net::{IpAddr, SocketAddr};
use std::fmt;
use std::str::FromStr;

use super::Requester;
use crate::base::Instant;
use crate::stamp::ClientAddress;

const BLOCKS_MAX: usize = 256;
const BLOCK_S_MAX: u64 = 7 * 24 * 3600;
const USER_BYTES_MAX: usize = 256;
const SECOND_NS: u64 = 1_000_000_000;

/// Shape: at most one for each selector, in the order in which they were added.
#[derive(Debug, Default)]
pub struct Blocks(Vec<Block>);

#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    pub client: ClientSelector,
    end: Instant,
}

/// A client, as an operator names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientSelector {
    Connection(SocketAddr),
    Address(IpAddr),
    Unix,
    User(String),
}

/// What is wrong with the request of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockError {
    InvalidClient,
    HasPort,
    BeyondLimits,
}

impl Blocks {
    pub fn iter(&self) -> impl Iterator<Item = &Block> {
        self.0.iter()
    }

    /// The block that holds for a client.
    pub fn find(&self, now: Instant, requester: Requester<'_>) -> Option<&Block> {
        self.0.iter().find(|block| now < block.end && block.client.matches(requester))
    }

    /// Replaces an earlier block of this client.
    pub fn add(&mut self, now: Instant, client: ClientSelector, seconds: u64) -> Result<(), BlockError> {
        if matches!(client, ClientSelector::Connection(_)) {
            return Err(BlockError::HasPort);
        }
        let other_count = self.0.iter().filter(|block| block.client != client).count();
        if seconds > BLOCK_S_MAX || other_count == BLOCKS_MAX {
            return Err(BlockError::BeyondLimits);
        }

        self.remove(&client);
        self.0.push(Block { client, end: now.plus_ns(seconds * SECOND_NS) });
        Ok(())
    }

    pub fn remove(&mut self, client: &ClientSelector) {
        self.0.retain(|block| block.client != *client);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|block| now < block.end);
    }
}

impl Block {
    pub fn remaining_s(&self, now: Instant) -> u64 {
        self.end.0.saturating_sub(now.0).div_ceil(SECOND_NS)
    }
}

impl ClientSelector {
    pub fn matches(&self, requester: Requester<'_>) -> bool {
        let Some(address) = requester.address else { return false };
        match (self, address) {
            (ClientSelector::Connection(own), ClientAddress::Tcp(address)) => *own == address,
            (ClientSelector::Address(own), ClientAddress::Tcp(address)) => *own == address.ip(),
            (ClientSelector::Unix, ClientAddress::Unix) => true,
            (ClientSelector::User(own), _) => own == requester.user,
            _ => false,
        }
    }
}

impl FromStr for ClientSelector {
    type Err = BlockError;

    fn from_str(text: &str) -> Result<ClientSelector, BlockError> {
        if let Some(user) = text.strip_prefix("user:")
            && (1..=USER_BYTES_MAX).contains(&user.len())
        {
            return Ok(ClientSelector::User(user.to_owned()));
        }
        if text == "unix" {
            return Ok(ClientSelector::Unix);
        }
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Ok(ClientSelector::Address(ip.to_canonical()));
        }
        text.parse().map(ClientSelector::Connection).map_err(|_| BlockError::InvalidClient)
    }
}

impl fmt::Display for ClientSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientSelector::Connection(address) => address.fmt(f),
            ClientSelector::Address(address) => address.fmt(f),
            ClientSelector::Unix => f.write_str("unix"),
            ClientSelector::User(user) => write!(f, "user:{user}"),
        }
    }
}

impl fmt::Display for BlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BlockError::InvalidClient => {
                f.write_str("a client is an IP address with or without a port, `unix`, or user:NAME")
            }
            BlockError::HasPort => f.write_str(
                "the next connection has another port; block the address without it, or user:NAME",
            ),
            BlockError::BeyondLimits => {
                write!(f, "at most {BLOCKS_MAX} clients can be blocked, each for at most a week")
            }
        }
    }
}

impl std::error::Error for BlockError {}

//! Who has made a change.

// These types are plain numbers, and no sockets.
use core::net::{IpAddr, SocketAddr};
use std::fmt;

use bytes::BufMut;
use serde::{Deserialize, Serialize};

use crate::base::LeaseId;
use crate::codec::{DecodeError, put_short, take, take_short};

/// A longer name is shortened, so that a stamp has a bounded size.
pub(super) const NAME_BYTES_MAX: usize = 256;

/// Ends a name that was shortened.
pub(super) const SHORTENED: &str = "…";

/// Where a request has come from, as the member saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClientAddress {
    /// The other end of a connection.
    Tcp(SocketAddr),
    /// A Unix socket of the member's machine.
    Unix,
}

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StampedClient {
    /// Empty if it was no user.
    pub user: String,
    pub address: Option<ClientAddress>,
}

/// Why keys have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Request,
    Revocation(LeaseId),
    Expiry(LeaseId),
}

/// Who has made a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    pub cause: Cause,
    /// For an expiry, the holder of the lease: the client that has requested it.
    pub client: StampedClient,
}

/// Numbers on disk. They are never reused.
mod kind {
    pub const UNKNOWN: u8 = 0;
    pub const UNIX: u8 = 1;
    pub const IPV4: u8 = 2;
    pub const IPV6: u8 = 3;
}

impl StampedClient {
    pub fn new(user: String, address: Option<ClientAddress>) -> StampedClient {
        StampedClient { user: shortened(user), address }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        put_text(bytes, self.user.as_bytes());
        ClientAddress::encode(self.address, bytes);
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<StampedClient, DecodeError> {
        let user = take_name(bytes)?.to_owned();
        Ok(StampedClient { user, address: ClientAddress::decode(bytes)? })
    }
}

impl Author {
    pub fn new(cause: Cause, client: StampedClient) -> Author {
        Author { cause, client }
    }
}

impl ClientAddress {
    /// Appends an address, or that there is none.
    pub fn encode(address: Option<ClientAddress>, bytes: &mut impl BufMut) {
        let Some(ClientAddress::Tcp(socket)) = address else {
            return bytes.put_u8(if address.is_some() { kind::UNIX } else { kind::UNKNOWN });
        };

        match socket.ip() {
            IpAddr::V4(ip) => {
                bytes.put_u8(kind::IPV4);
                bytes.put_slice(&ip.octets());
            }
            IpAddr::V6(ip) => {
                bytes.put_u8(kind::IPV6);
                bytes.put_slice(&ip.octets());
            }
        }
        bytes.put_u16_le(socket.port());
    }

    /// Takes what `encode` has appended from the front of `bytes`.
    #[inline(always)]
    pub fn decode(bytes: &mut &[u8]) -> Result<Option<ClientAddress>, DecodeError> {
        let ip = match take(bytes)? {
            [kind::UNKNOWN] => return Ok(None),
            [kind::UNIX] => return Ok(Some(ClientAddress::Unix)),
            [kind::IPV4] => IpAddr::from(take::<4>(bytes)?),
            [kind::IPV6] => IpAddr::from(take::<16>(bytes)?),
            _ => return Err(DecodeError("unknown kind of address")),
        };
        let port = u16::from_le_bytes(take(bytes)?);
        Ok(Some(ClientAddress::Tcp(SocketAddr::new(ip, port))))
    }

    pub(super) fn is_same_host(one: &Option<ClientAddress>, other: &Option<ClientAddress>) -> bool {
        match (one, other) {
            (Some(ClientAddress::Tcp(one)), Some(ClientAddress::Tcp(other))) => one.ip() == other.ip(),
            _ => one == other,
        }
    }

    /// 0 for a Unix socket.
    pub(super) fn port(self) -> u16 {
        if let ClientAddress::Tcp(socket) = self { socket.port() } else { 0 }
    }

    pub(super) fn with_port(mut self, port: u16) -> ClientAddress {
        if let ClientAddress::Tcp(socket) = &mut self {
            socket.set_port(port);
        }
        self
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddress::Tcp(socket) => socket.fmt(f),
            ClientAddress::Unix => f.write_str("unix socket"),
        }
    }
}

/// At most the first 256 bytes of a name, and a mark if there were more.
pub fn shortened(name: String) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    [&name[..name.floor_char_boundary(NAME_BYTES_MAX)], SHORTENED].concat()
}

pub(super) fn put_text(bytes: &mut Vec<u8>, text: &[u8]) {
    put_short(bytes, text.len() as u64);
    bytes.extend_from_slice(text);
}

pub(super) fn take_text<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let len = usize::try_from(take_short(bytes)?).unwrap_or(usize::MAX);
    bytes.split_off(..len).ok_or(DecodeError("a length is beyond the end of the bytes"))
}

pub(super) fn take_name<'a>(bytes: &mut &'a [u8]) -> Result<&'a str, DecodeError> {
    str::from_utf8(take_text(bytes)?).map_err(|_| DecodeError("a text is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_name_is_shortened_between_characters() {
        assert_eq!(shortened("ann".to_owned()), "ann");
        assert_eq!(shortened(format!("a{}", "ä".repeat(1000))), format!("a{}…", "ä".repeat(127)));
    }
}

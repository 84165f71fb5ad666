//! The first frame of each side of a connection: the sender, the intended receiver and the protocol.
//!
//! Shape (`core/src/codec.rs`): magic, protocol u32, features u32, cluster u64, from u64, to u64, kind u8, peer URLs.
//! Fields that a later protocol adds at the end are skipped. Adjacent protocol versions are compatible, so that a
//! cluster can be upgraded member by member: the newer member then uses the older protocol.
//!
//! Builds before 0.1.0 have the same protocol number as 0.1.0. They differ by the introduction beside the hello: they
//! send none, or one that lacks the last fields.

use std::fmt;

use bytes::{Bytes, BytesMut};
use holdfast_core::base::{ClusterId, MemberId};
use holdfast_core::internal::codec::{DecodeError, Decoder, Encoder};
use holdfast_core::introduction::Introduction;

use super::ConnectionKind;

const MAGIC: u64 = u64::from_le_bytes(*b"HFASTPEE");

/// The peer protocol of this version.
pub const PROTOCOL: u32 = 1;

/// Beginnings of the texts of `HelloError`. A refused member receives only the text, and recognizes the cause by them.
pub const CLUSTER_MISMATCH: &str = "cluster ID mismatch";
pub const MEMBER_MISMATCH: &str = "member ID mismatch";
pub const VERSION_MISMATCH: &str = "incompatible version";

/// How one side of a connection introduces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub protocol: u32,
    /// Features that the receiver must support, as bits. None are defined yet.
    pub features: u32,
    pub cluster_id: ClusterId,
    pub from: MemberId,
    /// The member that the sender expects at the other end.
    pub to: MemberId,
    pub kind: ConnectionKind,
    pub peer_urls: Vec<String>,
}

/// Why a member refuses the hello of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelloError {
    /// The frame does not begin with `MAGIC`.
    NotHoldfast,
    /// The frame cannot be decoded.
    Damaged(&'static str),
    /// The protocol versions are not adjacent.
    Protocol { remote: u32 },
    /// The sender runs a build from which a cluster cannot roll to this release.
    TooOld,
    /// The sender requires features that this version does not support.
    Features { unknown: u32 },
    /// The sender belongs to another cluster.
    Cluster { local: ClusterId, remote: ClusterId },
    /// The sender expects another member here, or is not the member that this one expects.
    Member { expected: MemberId, got: MemberId },
    /// Another process runs with the id of this member.
    SameId { id: MemberId },
}

impl fmt::Display for HelloError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HelloError::NotHoldfast => {
                write!(f, "not a member of a holdfast cluster (no magic in its hello)")
            }
            HelloError::Damaged(what) => write!(f, "its hello is damaged: {what}"),
            HelloError::Protocol { remote } => write!(
                f,
                "{VERSION_MISMATCH}: it uses peer protocol {remote}, but this program supports only {PROTOCOL} and \
                 adjacent versions"
            ),
            HelloError::TooOld => write!(
                f,
                "{VERSION_MISMATCH}: a member with a build before 0.1.0 cannot work with release {release}; first \
                 roll all members to 0.1.0 and wait until one has logged state-version 5, or stop all members and \
                 start {release} on their data",
                release = env!("CARGO_PKG_VERSION")
            ),
            HelloError::Features { unknown } => {
                write!(
                    f,
                    "{VERSION_MISMATCH}: it requires features {unknown:#x}, which this program does not support"
                )
            }
            HelloError::Cluster { local, remote } => {
                // Both members log this text, so it must be correct for both sides.
                write!(
                    f,
                    "{CLUSTER_MISMATCH}: a member of cluster {remote:x} connected to a member of cluster {local:x}; \
                     all \
                     members of a cluster must start with the same --initial-cluster and --initial-cluster-token"
                )
            }
            HelloError::Member { expected, got } => {
                write!(f, "{MEMBER_MISMATCH}: expected {expected:x}, got {got:x}")
            }
            HelloError::SameId { id } => write!(f, "another process runs with this member's ID {id:x}"),
        }
    }
}

impl Hello {
    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(128);
        let mut e = Encoder(&mut buffer);
        e.u64(MAGIC).u32(self.protocol).u32(self.features);
        e.u64(self.cluster_id.0).u64(self.from.0).u64(self.to.0);
        e.u8(match self.kind {
            ConnectionKind::Messages => 0,
            ConnectionKind::Snapshots => 1,
        });
        e.strs(&self.peer_urls);
        buffer.freeze()
    }

    /// Errors: the bytes are not a hello, or this version does not support its protocol or its features.
    pub fn decode(bytes: Bytes) -> Result<Hello, HelloError> {
        let mut d = Decoder(bytes);
        if d.u64() != Ok(MAGIC) {
            return Err(HelloError::NotHoldfast);
        }
        let damaged = |error: DecodeError| HelloError::Damaged(error.0);
        let protocol = d.u32().map_err(damaged)?;
        let features = d.u32().map_err(damaged)?;
        if protocol.abs_diff(PROTOCOL) > 1 || protocol == 0 {
            return Err(HelloError::Protocol { remote: protocol });
        }
        if features != 0 {
            return Err(HelloError::Features { unknown: features });
        }
        Hello::decode_body(d, protocol).map_err(damaged)
    }

    fn decode_body(mut d: Decoder, protocol: u32) -> Result<Hello, DecodeError> {
        let cluster_id = ClusterId(d.u64()?);
        let from = MemberId(d.u64()?);
        let to = MemberId(d.u64()?);
        let kind = match d.u8()? {
            0 => ConnectionKind::Messages,
            1 => ConnectionKind::Snapshots,
            _ => return Err(DecodeError("unknown kind of connection")),
        };
        let peer_urls = d.strings()?;
        if protocol <= PROTOCOL {
            d.finish()?;
        }
        Ok(Hello { protocol, features: 0, cluster_id, from, to, kind, peer_urls })
    }

    /// Checks the hello of the other side. `expected`: the member that must have sent it; `None`: any member of the
    /// cluster.
    pub fn check(
        &self,
        cluster_id: ClusterId,
        local_member: MemberId,
        expected: Option<MemberId>,
    ) -> Result<(), HelloError> {
        if self.cluster_id != cluster_id {
            return Err(HelloError::Cluster { local: cluster_id, remote: self.cluster_id });
        }
        if self.from == local_member {
            return Err(HelloError::SameId { id: local_member });
        }
        if self.to != local_member {
            return Err(HelloError::Member { expected: local_member, got: self.to });
        }
        match expected {
            Some(expected) if expected != self.from => Err(HelloError::Member { expected, got: self.from }),
            _ => Ok(()),
        }
    }
}

/// Reads the introduction in the `messages` of a frame with a hello.
pub(super) fn introduction_in(messages: &[Bytes]) -> Result<Introduction, HelloError> {
    let bytes = messages.first().cloned().unwrap_or_default();
    Introduction::decode(bytes).map_err(|_| HelloError::TooOld)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> Hello {
        Hello {
            protocol: PROTOCOL,
            features: 0,
            cluster_id: ClusterId(7),
            from: MemberId(1),
            to: MemberId(2),
            kind: ConnectionKind::Snapshots,
            peer_urls: vec!["http://a:1".to_owned()],
        }
    }

    #[test]
    fn encoded_hello_is_decoded() {
        assert_eq!(Hello::decode(hello().encode()), Ok(hello()));
    }

    #[test]
    fn adjacent_protocol_is_accepted_with_additional_fields() {
        let newer = Hello { protocol: PROTOCOL + 1, ..hello() };
        let mut bytes = BytesMut::from(&newer.encode()[..]);
        bytes.extend_from_slice(b"fields of a later version");
        assert_eq!(Hello::decode(bytes.freeze()), Ok(newer));
        let incompatible = Hello { protocol: PROTOCOL + 2, ..hello() };
        assert_eq!(Hello::decode(incompatible.encode()), Err(HelloError::Protocol { remote: PROTOCOL + 2 }));
    }

    #[test]
    fn invalid_hello_is_refused_with_its_error() {
        assert_eq!(Hello::decode(Bytes::new()), Err(HelloError::NotHoldfast));
        assert_eq!(Hello::decode(Bytes::from_static(b"GET /raft HTTP/1.1")), Err(HelloError::NotHoldfast));
        let encoded = hello().encode();
        let truncated = Hello::decode(encoded.slice(..encoded.len() - 1));
        assert!(matches!(truncated, Err(HelloError::Damaged(_))), "{truncated:?}");
        let features = Hello { features: 4, ..hello() };
        assert_eq!(Hello::decode(features.encode()), Err(HelloError::Features { unknown: 4 }));
    }

    #[test]
    fn hello_of_another_cluster_or_member_is_refused() {
        let cluster = ClusterId(7);
        let local_member = MemberId(2);
        let check =
            |hello: Hello, expected: Option<u64>| hello.check(cluster, local_member, expected.map(MemberId));
        assert_eq!(check(hello(), None), Ok(()));
        assert_eq!(check(hello(), Some(1)), Ok(()));
        let other_cluster = Hello { cluster_id: ClusterId(8), ..hello() };
        let local = cluster;
        let remote = ClusterId(8);
        assert_eq!(check(other_cluster, None), Err(HelloError::Cluster { local, remote }));
        let misdirected = Hello { to: MemberId(3), ..hello() };
        let error = HelloError::Member { expected: local_member, got: MemberId(3) };
        assert_eq!(check(misdirected, None), Err(error));
        let same_id = Hello { from: local_member, ..hello() };
        assert_eq!(check(same_id, None), Err(HelloError::SameId { id: local_member }));
        let error = HelloError::Member { expected: MemberId(4), got: MemberId(1) };
        assert_eq!(check(hello(), Some(4)), Err(error));
    }
}

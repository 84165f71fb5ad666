//! What a member that follows etcd reports about its data, until the takeover.

use crate::proto::holdfast::v1::EtcdEquality;
use crate::proto::holdfast::v1::etcd_equality::Kind;

/// The result of the comparisons with etcd since the member has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Equality {
    Unknown,
    /// The time and the revisions between the first and the last comparison.
    Equal {
        seconds: u64,
        writes: u64,
    },
    Different,
    /// Only etcd's leader could hash the data, and there is so much that it would pause writes.
    Deferred,
}

impl From<EtcdEquality> for Equality {
    fn from(message: EtcdEquality) -> Equality {
        match message.kind() {
            Kind::Unknown => Equality::Unknown,
            Kind::Equal => Equality::Equal { seconds: message.seconds, writes: message.writes },
            Kind::Different => Equality::Different,
            Kind::Deferred => Equality::Deferred,
        }
    }
}

impl From<Equality> for EtcdEquality {
    fn from(equality: Equality) -> EtcdEquality {
        let (kind, seconds, writes) = match equality {
            Equality::Unknown => (Kind::Unknown, 0, 0),
            Equality::Equal { seconds, writes } => (Kind::Equal, seconds, writes),
            Equality::Different => (Kind::Different, 0, 0),
            Equality::Deferred => (Kind::Deferred, 0, 0),
        };
        EtcdEquality { kind: kind.into(), seconds, writes }
    }
}

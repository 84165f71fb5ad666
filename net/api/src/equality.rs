//! What a member that follows etcd reports about its data, in a header of the response to Status.

use std::fmt;

/// The name of the header. A member sends it only until the takeover.
pub const HEADER: &str = "holdfast-follows-etcd";

/// The result of the comparisons with etcd since the member has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

impl Equality {
    pub fn parse(text: &str) -> Equality {
        let equal = || {
            let (seconds, writes) = text.strip_prefix("equal ")?.split_once(' ')?;
            Some(Equality::Equal { seconds: seconds.parse().ok()?, writes: writes.parse().ok()? })
        };
        match text {
            "deferred" => Equality::Deferred,
            "different" => Equality::Different,
            _ => equal().unwrap_or(Equality::Unknown),
        }
    }
}

impl fmt::Display for Equality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Equality::Unknown => f.write_str("unknown"),
            Equality::Deferred => f.write_str("deferred"),
            Equality::Equal { seconds, writes } => write!(f, "equal {seconds} {writes}"),
            Equality::Different => f.write_str("different"),
        }
    }
}

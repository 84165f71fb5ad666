//! What needs attention at a member.

use std::fmt::{self, Display, Formatter};

use crate::base::{Alarm, MemberId};
use crate::status::Status;

/// An error in the response to Status. Clients receive its text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Concern {
    /// The member knows no leader.
    NoLeader,
    /// Its disk does not complete writes.
    DiskStalled,
    /// It follows etcd, and has other data or members. The text says which.
    DiffersFromEtcd(&'static str),
    /// Its keys differ from those of another member, and no majority shows which are right.
    DisputedData,
    /// Its verdict is to wait. `next_step` is empty if it needs only time. A member in doubt cannot vote.
    Waits { reason: String, next_step: String, is_in_doubt: bool },
    /// It exchanges no messages with another member. The text names that one, and the reason.
    RefusesMember(String),
    /// Its log is damaged. The text says when it will be repaired.
    DamagedLog(String),
    /// A member has raised an alarm. The id 0 stands for the whole cluster.
    Alarm(MemberId, Alarm),
}

impl Display for Concern {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Concern::NoLeader => f.write_str(Status::NoLeader.text()),
            Concern::DiskStalled => {
                f.write_str("the disk does not return a write of the log: it is full, slow or broken")
            }
            Concern::DisputedData => f.write_str(
                "the keys of this member differ from those of another one, and no majority shows which are right; \
                 start any voter that is down, or see docs/operate/troubleshooting.md#data-differs-between-members",
            ),
            Concern::DiffersFromEtcd(text) => f.write_str(text),
            Concern::Waits { reason, next_step, .. } if next_step.is_empty() => f.write_str(reason),
            Concern::Waits { reason, next_step, .. } => write!(f, "{reason}; {next_step}"),
            Concern::RefusesMember(text) | Concern::DamagedLog(text) => f.write_str(text),
            // etcd lists each alarm in the text format of protobuf.
            // Source: etcd 3.7.4 server/etcdserver/api/v3rpc/maintenance.go (Status).
            Concern::Alarm(member, alarm) => write!(f, "memberID:{member} alarm:{}", alarm.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concerns_that_etcd_has_too_have_its_texts() {
        assert_eq!(Concern::NoLeader.to_string(), "etcdserver: no leader");
        assert_eq!(Concern::Alarm(MemberId(26), Alarm::NoSpace).to_string(), "memberID:26 alarm:NOSPACE");
    }
}

//! A verdict in words. The log, the exit line, the status and `holdfastctl cluster` all show these.

use std::fmt::{self, Display, Formatter};

use super::{Awaited, Grounds, Named, NextStep, Reason, Refused, Remedy};
use crate::ledger::DoubtCause;

const DIFFERENT_DATA: &str = "docs/operate/troubleshooting.md#data-differs-between-members";
const LOST_MAJORITY: &str = "docs/operate/clustering.md#after-the-loss-of-a-majority";
const OLD_DIRECTORY: &str = "docs/operate/troubleshooting.md#the-data-directory-is-empty-or-old";
const TWO_HISTORIES: &str = "docs/operate/troubleshooting.md#members-refuse-each-other";
const WAITING: &str = "docs/operate/troubleshooting.md#a-member-waits-for-another";

impl Display for Grounds {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.reason)?;
        // Its directory is the right one, so the usual advice would mislead.
        if self.reason == Reason::DifferentData {
            let advice = "; while a majority runs without this member, keep its directory, and replace it";
            return write!(f, "{advice}; see {DIFFERENT_DATA}");
        }
        if self.next_step == NextStep::default() { Ok(()) } else { write!(f, "; {}", self.next_step) }
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Reason::NoMajority { lacking } => write!(
                f,
                "this member waits for {}: a leader needs a majority that has all writes",
                with_ids(lacking)
            ),
            Reason::Doubt { own, cause, awaited } => {
                write!(f, "this member waits for {awaited}: {}", doubt(own, *cause))
            }
            Reason::AloneInDoubt { own, cause } => {
                write!(f, "{}, and there is no other voter", doubt(own, *cause))
            }
            Reason::Claimed { by } => write!(
                f,
                "this member waits for the cluster of {}, which counts it as a voter, although its own data has no \
                 other voter",
                with_id(by)
            ),
            Reason::LaterRun { witness: Some(witness) } => {
                write!(f, "{} knows of a later run of this member", with_id(witness))
            }
            Reason::LaterRun { witness: None } => {
                write!(f, "a later run of this member has proposed entries in the log")
            }
            Reason::LostEntries { committed, last } => {
                write!(
                    f,
                    "the cluster relies on this member for entry {committed}, but its log ends at {last}"
                )
            }
            Reason::Outvoted { by, objection } => {
                write!(f, "{} work without this member, and {objection}", with_ids(by))
            }
            Reason::ForcedOut { by } => write!(
                f,
                "{} was started with --force-new-cluster, which has removed this member",
                with_id(by)
            ),
            Reason::DifferentData => write!(f, "the keys of this member differ from those of a majority"),
            Reason::Removed => write!(f, "the member has been permanently removed from the cluster"),
            Reason::Duplicate { witness } => write!(
                f,
                "{} knows another process with the ID of this member, so one of the two runs on a copy",
                with_id(witness)
            ),
        }
    }
}

/// Names the member in doubt each time. After the name of an awaited member, "its log" would mean the wrong one.
fn doubt(own: &Named, cause: DoubtCause) -> String {
    let finding = match cause {
        DoubtCause::MissingCommit => {
            "a learner or a member that has left knows of a committed entry that no running voter has"
                .to_owned()
        }
        DoubtCause::TornAppend => format!("the last write in the log of {own} is incomplete"),
        DoubtCause::DamagedLedger => format!("the file member/ledger of {own} is damaged"),
        DoubtCause::OlderLog => format!("the data of {own} is older than what another member has seen"),
        DoubtCause::DamagedAppend => format!("the last write in the log of {own} is damaged"),
        DoubtCause::Outdated => format!("the cluster has refused this data directory of {own}"),
        DoubtCause::DifferentData => format!("the keys of {own} differ from those of a majority"),
    };
    format!("{finding}, so {own} may lack acknowledged writes")
}

impl Display for Awaited {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Awaited::Voters(voters) => write!(f, "{}", with_ids(voters)),
            Awaited::AnyMember => write!(f, "another member to name the voters"),
            Awaited::OwnLog => write!(f, "the replay of its log"),
            Awaited::Entry { index, holders } if holders.is_empty() => write!(f, "entry {index}"),
            Awaited::Entry { index, holders } => write!(f, "entry {index} from {}", with_ids(holders)),
            Awaited::Operator => write!(f, "an operator, since a majority is damaged"),
        }
    }
}

impl Display for NextStep {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if !self.start.is_empty() {
            let whose = if self.start.len() == 1 { "its" } else { "their" };
            write!(f, "start {} with {whose} own data", names(&self.start))?;
        }

        match &self.remedy {
            None => Ok(()),
            Some(remedy) if self.start.is_empty() => write!(f, "{remedy}"),
            Some(remedy) => write!(f, "; only if that data is lost for good, {remedy}"),
        }
    }
}

impl Display for Remedy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Remedy::RemoveLost => {
                write!(f, "take its member out with `holdfastctl member remove`; see {WAITING}")
            }
            Remedy::AcceptLoss(members) => write!(
                f,
                "run `holdfastutl accept-loss` for {}, unless a learner or a backup has newer data; see {WAITING}",
                names(members)
            ),
            Remedy::Force(newest) => write!(
                f,
                "start {newest}, which has the newest data that this member has met, with --force-new-cluster, \
                 after a start without it; see {LOST_MAJORITY}"
            ),
            Remedy::Replace => write!(
                f,
                "if the right data directory cannot be mounted, check the data of the cluster, and run `holdfastctl \
                 member replace` while a majority runs, or else see {LOST_MAJORITY}; keep this directory; see \
                 {OLD_DIRECTORY}"
            ),
            Remedy::Rejoin => write!(
                f,
                "check the data of that cluster, move this directory away and keep it, and add the member again; see \
                 {LOST_MAJORITY}"
            ),
            Remedy::Choose(other) => write!(
                f,
                "find out whether {other} or this member has the right data, stop the other side, and keep all \
                 directories; see {TWO_HISTORIES}"
            ),
            Remedy::EndCopy => write!(
                f,
                "if this is the copy, leave it stopped; if it is the original, end the copy, and start this one again"
            ),
        }
    }
}

impl Display for Refused {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Refused { member, objection } = self;
        write!(f, "this member refuses {}, because {objection}; ", with_id(member))?;

        if objection.is_foreign() {
            write!(f, "keep both data directories until you know which one is right")
        } else {
            write!(f, "{member} needs its own data, or `holdfastctl member replace`")
        }
    }
}

impl Display for Named {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { write!(f, "member {:x}", self.id) } else { write!(f, "{}", self.name) }
    }
}

fn with_id(member: &Named) -> String {
    if member.name.is_empty() { member.to_string() } else { format!("{member} ({:x})", member.id) }
}

fn with_ids(members: &[Named]) -> String {
    members.iter().map(with_id).collect::<Vec<_>>().join(" and ")
}

fn names(members: &[Named]) -> String {
    members.iter().map(Named::to_string).collect::<Vec<_>>().join(" and ")
}

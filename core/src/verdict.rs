//! The verdict of a member on its own data: whether it may serve, and if not, why, and what an operator can do.
//!
//! A node that [keeps a ledger](crate::Options::keeps_ledger) draws it from its files and from the
//! [introductions](crate::introduction) of the others. A program reads it with [`Node::verdict`](crate::Node::verdict).
//! Each part is displayed as a clause for the operator.

mod words;

use crate::base::{LogIndex, MemberId};
use crate::introduction::Objection;
use crate::ledger::DoubtCause;

/// What a member does with its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing keeps it from serving clients.
    Serve {
        /// If this member has seen the cluster start again: the member with whose data it has continued.
        newest: Option<Named>,
    },
    /// It runs, but cannot serve yet.
    Wait(Grounds),
    /// Its process ends, and its data stays where it is.
    Stop(Grounds),
    /// Its own history has ended its membership, so its host may move the data away and join again.
    SetAside(Grounds),
}

/// Why a member does not serve, and what leads on from there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grounds {
    /// What the member has found.
    pub reason: Reason,
    /// What the operator can do.
    pub next_step: NextStep,
}

/// What a member has found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Reason {
    /// It cannot have a leader, because these voters are absent or in doubt.
    NoMajority { lacking: Vec<Named> },
    /// This member, `own`, may have forgotten votes or entries.
    Doubt { own: Named, cause: DoubtCause, awaited: Awaited },
    /// It has such a doubt, and no other voter that could end it.
    AloneInDoubt { own: Named, cause: DoubtCause },
    /// Its data has no other voter, but a member with other data counts it as a voter.
    Claimed { by: Named },
    /// The cluster has had a run of this member that its directory lacks, and it cannot make up for that. Without a
    /// witness, its own log shows that run.
    LaterRun { witness: Option<Named> },
    /// The leader relies on it for the entry `committed`, but its log ends at `last`.
    LostEntries { committed: LogIndex, last: LogIndex },
    /// These members are a majority with a leader, and have other data.
    Outvoted { by: Vec<Named>, objection: Objection },
    /// A forced start has removed it, and `by` belongs to that cluster.
    ForcedOut { by: Named },
    /// A committed entry has removed it.
    Removed,
    /// The witness knows another process with the id of this member, which has the better claim.
    Duplicate { witness: Named },
    /// A majority has other keys at the same revision.
    DifferentData,
}

/// What a member in doubt waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Awaited {
    /// The introductions of these voters.
    Voters(Vec<Named>),
    /// The introduction of any member, because its own log does not show who the voters are.
    AnyMember,
    /// Its own log has to be applied and stored.
    OwnLog,
    /// The entry with this index, which these voters have.
    Entry { index: LogIndex, holders: Vec<Named> },
    /// An operator, because a majority is damaged.
    Operator,
}

/// What an operator can do. If both fields are empty, the member needs only time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextStep {
    /// The members to start, each with its own data. That gives up nothing, so it comes first.
    pub start: Vec<Named>,
    /// What helps if the data of those members is lost for good, or if there are none to start.
    pub remedy: Option<Remedy>,
}

/// A step that only an operator may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Remove the members that cannot be started. The cluster has a leader.
    RemoveLost,
    /// Run `holdfastutl accept-loss` for these members.
    AcceptLoss(Vec<Named>),
    /// Start this member, which has the newest data, with `--force-new-cluster`.
    Force(Named),
    /// Replace this member by a new one, in a cluster that still lists it.
    Replace,
    /// Move the data away, and add a new member to a cluster that no longer lists this one.
    Rejoin,
    /// Decide whether the data of this member or of that one is right, and stop the side with the other.
    Choose(Named),
    /// Of two processes with one id, end the one on the copy, and start the other if it has stopped.
    EndCopy,
}

/// A member, as an operator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// Its id.
    pub id: MemberId,
    /// Empty if it has not started, or is unknown.
    pub name: String,
}

/// Another member with which this one exchanges no messages.
pub(crate) struct Refused {
    pub member: Named,
    pub objection: Objection,
}

impl Default for Verdict {
    fn default() -> Verdict {
        Verdict::Serve { newest: None }
    }
}

impl Verdict {
    /// `None`: the member serves.
    pub fn grounds(&self) -> Option<&Grounds> {
        match self {
            Verdict::Serve { .. } => None,
            Verdict::Wait(grounds) | Verdict::Stop(grounds) | Verdict::SetAside(grounds) => Some(grounds),
        }
    }

    /// Whether the member has stopped with data that lags behind its own cluster, or is damaged. Its host may then
    /// ask for its removal. Data of another history may be the only right one, so it needs an operator.
    pub fn allows_replacement(&self) -> bool {
        let Verdict::Stop(Grounds { reason, .. }) = self else { return false };
        matches!(reason, Reason::LaterRun { .. } | Reason::LostEntries { .. } | Reason::DifferentData)
    }
}

impl Grounds {
    /// Grounds for which no member has to be started first.
    pub fn new(reason: Reason, remedy: Remedy) -> Grounds {
        Grounds { reason, next_step: NextStep { start: Vec::new(), remedy: Some(remedy) } }
    }
}

//! Introductions: what two members tell each other before they exchange messages.
//!
//! Raft assumes that a member keeps its disk. An introduction lets both sides check that: it has the history and the
//! runs of its sender, and what the sender remembers of the receiver.
//!
//! A program that has set [`keeps_ledger`](crate::Options::keeps_ledger) does this for each connection:
//!
//! 1. When it is open, both sides send [`Node::introduction`](crate::Node::introduction).
//! 2. Each side calls [`Node::judge`](crate::Node::judge), and then passes
//!    [`Input::Introduced`](crate::Input::Introduced), whatever the result.
//! 3. Messages follow only if neither side has an [`Objection`].
//!
//! A member that runs etcd is accepted without one. The program repeats the exchange about once a second, with
//! [`Node::repeated_introduction`](crate::Node::repeated_introduction).

mod codec;

use std::collections::BTreeSet;
use std::fmt;

use crate::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
use crate::ledger::{DoubtCause, Sighting};
use crate::lineage::{LastChange, Lineage};
use crate::raft::Position;
use crate::seen::HistoryId;
use crate::wal::frame::boot_record_of;

/// What a member tells another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Introduction {
    pub(crate) from: MemberId,
    /// `None`: it has nothing from a leader yet, and can join any history.
    pub(crate) history: Option<HistoryId>,
    pub(crate) runs: Runs,
    /// The last durable frame of its log.
    pub(crate) frame: Lsn,
    pub(crate) term: Term,
    pub(crate) last: Position,
    pub(crate) committed: Position,
    /// The voters after the entry `applied`.
    pub(crate) voters: Vec<MemberId>,
    pub(crate) applied: LogIndex,
    /// The later entries of its log that add a voter, each with that voter.
    pub(crate) coming_voters: Vec<(LogIndex, MemberId)>,
    pub(crate) has_leader: bool,
    pub(crate) doubt: Option<DoubtCause>,
    /// It needs no further evidence of a loss, because it has stored a doubt or has caught up.
    pub(crate) is_warned: bool,
    /// This run has forced or restored a cluster, which has neither writes nor other members yet.
    pub(crate) is_unused_founder: bool,
    /// If it turns out to lack a run, it recovers like a member that lacks the end of its log.
    pub(crate) may_skip_runs: bool,
    /// Its data has other client URLs for it than this process.
    pub(crate) has_moved: bool,
    pub(crate) of_receiver: Recollection,
    /// The first runs of the members that it has seen.
    pub(crate) first_runs: Vec<(MemberId, u64)>,
    /// `None`: the sender runs 0.1.0.
    pub(crate) exchange: Option<Exchange>,
    /// The leaderships of its log. A repeated introduction has only those from the entry `committed` on.
    pub(crate) lineage: Lineage,
    /// The last time in its log, and the time of its clock. 0: unknown.
    pub(crate) logged_ms: i64,
    pub(crate) wall_ms: i64,
    /// How far that clock is ahead of the receiver's, which sets this.
    pub(crate) ahead_ms: i64,
    /// `None`: the sender runs 0.1.0.
    pub(crate) cluster_id: Option<ClusterId>,
    /// A repeated introduction has none.
    pub(crate) last_change: LastChange,
    /// The runs that have to stop because a majority has other keys, each with its member.
    pub(crate) differing_runs: Vec<(MemberId, u64)>,
}

/// The place of an introduction among the others: see `trust::hearings`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exchange {
    /// How many introductions this run of the sender has received.
    pub number: u64,
    /// The runs of the receiver that it has heard lately, each with the number of its last introduction.
    pub echoes: Vec<(u64, u64)>,
}

/// The runs of a member, by their epochs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs {
    /// The first run in its directory, or 0 if that is unknown.
    pub first: u64,
    /// All runs that began at the frame `since` or later, oldest first. The last one is the current run.
    pub epochs: Vec<u64>,
    pub since: Lsn,
    /// The newest run with a proposal in its own log or state, or 0.
    pub published: u64,
}

/// What a member remembers of another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recollection {
    /// The newest run of the other with a proposal in this member's log or state, or 0.
    pub published: u64,
    pub sighting: Sighting,
    /// On a leader: the last entry that the other has acknowledged.
    pub acknowledged: Position,
    pub is_removed: bool,
    /// The run of the other whose log differs from this member's, or 0.
    pub diverged_run: u64,
    /// The run of the other that has to stop because a second one is alive, or 0.
    pub duplicate_run: u64,
}

/// Why two members must not exchange messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection {
    /// Their data began with different restores or forced starts, or only one of them with such a start.
    OtherHistory,
    /// Their data began alike, but has developed apart.
    Diverged,
    /// This one of the two has an empty directory, or an older one with which it cannot recover.
    Outdated(MemberId),
}

impl Objection {
    /// Whether the two have different histories, so that nothing shows which one is right.
    pub fn is_foreign(self) -> bool {
        matches!(self, Objection::OtherHistory | Objection::Diverged)
    }
}

impl Introduction {
    /// The member that introduces itself.
    pub fn sender(&self) -> MemberId {
        self.from
    }

    /// Whether the sender says that it belongs to this cluster. Members of 0.1.0 name none.
    pub fn names_cluster(&self, id: ClusterId) -> bool {
        self.cluster_id == Some(id)
    }

    /// Compares the introductions of two members to each other. The order does not matter.
    pub(crate) fn compare(&self, other: &Introduction) -> Result<(), Objection> {
        if let (Some(own), Some(others)) = (self.history, other.history) {
            if own != others {
                return Err(Objection::OtherHistory);
            }
            if self.contradicts(other) || other.contradicts(self) {
                return Err(Objection::Diverged);
            }
        }

        // If neither is what the other remembers, neither has lost anything: they have never met.
        if self.is_stranger_to(other) && other.is_stranger_to(self) {
            return Err(Objection::Diverged);
        }
        if self.has_served_elsewhere(other) || other.has_served_elsewhere(self) {
            return Err(Objection::Diverged);
        }
        self.check_not_outdated(other)?;
        other.check_not_outdated(self)
    }

    /// Terms never fall along the committed entries of one cluster.
    fn contradicts(&self, other: &Introduction) -> bool {
        self.committed.index <= other.committed.index && self.committed.term > other.committed.term
    }

    fn is_stranger_to(&self, other: &Introduction) -> bool {
        let Recollection { published, sighting, .. } = other.of_receiver;
        !self.runs.may_include(published) || self.runs.began_otherwise(sighting)
    }

    /// Whether the sender has served clients from another directory than the one with which the witness has known it.
    /// A cluster that has removed the witness remembers too little of it for the two to be strangers both ways.
    pub(crate) fn has_served_elsewhere(&self, witness: &Introduction) -> bool {
        self.runs.have_served() && self.runs.began_otherwise(witness.of_receiver.sighting)
    }

    /// Checks that the sender has had the run that the witness has in its log, or can do without it.
    fn check_not_outdated(&self, witness: &Introduction) -> Result<(), Objection> {
        if !self.lacks_run_known_to(witness) || self.is_older_copy_for(witness) {
            return Ok(());
        }

        // The word of a stranger does not make a directory outdated that has served clients.
        let is_stranger = self.runs.have_served() && !self.shares_a_run_with(witness);
        let has_diverged = is_stranger || self.has_gone_further_than(witness);
        Err(if has_diverged { Objection::Diverged } else { Objection::Outdated(self.from) })
    }

    /// Whether the log of the witness has a run of the sender that the sender's directory has not had.
    pub(crate) fn lacks_run_known_to(&self, witness: &Introduction) -> bool {
        !self.runs.may_include(witness.of_receiver.published)
    }

    /// Whether the sender lacks such a run only because it is an earlier copy of the right directory, and will recover.
    pub(crate) fn is_older_copy_for(&self, witness: &Introduction) -> bool {
        self.lacks_run_known_to(witness)
            && self.may_skip_runs
            && self.runs.have_served()
            && !self.has_gone_further_than(witness)
            && self.shares_a_run_with(witness)
    }

    /// Whether a sender that lacks a run has something of its own in its place.
    fn has_gone_further_than(&self, witness: &Introduction) -> bool {
        let runs = &self.runs;
        let missed = witness.of_receiver.published;
        let has_served_since = runs.current_has_served()
            || (runs.may_include(runs.published) && boot_record_of(runs.published) >= boot_record_of(missed));

        // A member that has gone back to etcd and moved again has forgotten its runs, but is not an older copy.
        has_served_since || self.committed > witness.last
    }

    /// Whether both know the same run of any member, and each has the directory with which the other has known it.
    /// Epochs are partly random, so that shows a common past, which equal ids do not. The order does not matter.
    pub(crate) fn shares_a_run_with(&self, other: &Introduction) -> bool {
        let began_otherwise = self.runs.began_otherwise(other.of_receiver.sighting)
            || other.runs.began_otherwise(self.of_receiver.sighting);
        let shares_a_leader = || {
            let others = other.recent_lineage();
            self.recent_lineage().iter().any(|own| others.elected_in(own.term) == Some(own.claim.id))
        };
        let shares_a_run = !self.known_runs(other.from).is_disjoint(&other.known_runs(self.from));
        !began_otherwise && (shares_a_run || shares_a_leader())
    }

    pub(crate) fn compare_clock(&mut self, own_wall_ms: i64) {
        if own_wall_ms > 0 && self.wall_ms > 0 {
            self.ahead_ms = self.wall_ms - own_wall_ms;
        }
    }

    /// The latest time that the sender's clock may have shown at a time of the receiver's. If that lies in the future,
    /// the receiver's clock has been set since, and their present difference means nothing.
    pub(crate) fn time_there(&self, unix_ms: i64, own_wall_ms: i64) -> i64 {
        let is_comparable = (1..=own_wall_ms).contains(&unix_ms);
        if is_comparable { unix_ms.saturating_add(self.ahead_ms.max(0)) } else { unix_ms }
    }

    /// The part of the lineage that every introduction has.
    pub(crate) fn recent_lineage(&self) -> Lineage {
        self.lineage.since(self.committed.index)
    }

    /// All runs that this introduction to `receiver` names, each with its member.
    fn known_runs(&self, receiver: MemberId) -> BTreeSet<(MemberId, u64)> {
        let Recollection { published, sighting, .. } = self.of_receiver;
        let own = self.runs.epochs.iter().copied().chain([self.runs.first, self.runs.published]);
        let own = own.map(|run| (self.from, run));
        let of_receiver = [published, sighting.first_run, sighting.run].map(|run| (receiver, run));

        let all = own.chain(of_receiver).chain(self.first_runs.iter().copied());
        all.filter(|(member, run)| *member != HistoryId::FOUNDER && *run != 0).collect()
    }

    /// Whether the sender's log lacks something that `other` has seen in it.
    pub(crate) fn is_behind_recollection_of(&self, other: &Introduction) -> bool {
        let Recollection { sighting, acknowledged, .. } = other.of_receiver;
        // The leader of a later term may have overwritten the entries.
        let lacks_entries = self.term <= other.term && self.last < acknowledged;
        lacks_entries || self.frame < sighting.frame || self.runs.end_before(sighting)
    }

    /// `None`: a power failure could still undo the run.
    pub(crate) fn sighting(&self) -> Option<Sighting> {
        let run = self.runs.current();
        (self.frame >= boot_record_of(run)).then_some(Sighting {
            first_run: self.runs.first,
            run,
            frame: self.frame,
        })
    }
}

impl Runs {
    pub fn current(&self) -> u64 {
        self.epochs.last().copied().unwrap_or(0)
    }

    /// Whether the log has a proposal of the current run.
    pub fn current_has_served(&self) -> bool {
        self.published == self.current()
    }

    /// Whether the log has a proposal of one of these runs.
    fn have_served(&self) -> bool {
        self.published != 0 && self.may_include(self.published)
    }

    /// False only if it is certain that the directory has not had this run.
    fn may_include(&self, epoch: u64) -> bool {
        if boot_record_of(epoch) >= self.since {
            return self.epochs.contains(&epoch);
        }
        epoch == self.published || boot_record_of(epoch) != boot_record_of(self.published)
    }

    fn began_otherwise(&self, sighting: Sighting) -> bool {
        self.first != 0 && sighting.first_run != 0 && self.first != sighting.first_run
    }

    /// Whether the directory has lost the frame of `sighting`.
    pub fn end_before(&self, sighting: Sighting) -> bool {
        let replaces_frame = |epoch: &u64| *epoch > sighting.run && boot_record_of(*epoch) <= sighting.frame;
        self.began_otherwise(sighting)
            || !self.may_include(sighting.run)
            || self.epochs.iter().any(replaces_frame)
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Objection::OtherHistory => write!(
                f,
                "their data has different histories: one was restored or started with --force-new-cluster without the \
                 other, or they were restored from different backups, by different releases, or with different \
                 --keep-revisions or --bump-revision"
            ),
            Objection::Diverged => write!(
                f,
                "their data has different histories: it belongs to two clusters with equal ids, or to two copies of one"
            ),
            Objection::Outdated(member) => {
                write!(f, "the data directory of member {member:x} is empty, or older than its last run")
            }
        }
    }
}

impl std::error::Error for Objection {}

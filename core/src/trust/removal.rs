//! Decides whether a member may set its data aside, because another one reports that it has been removed.
//!
//! The ids of clusters and members repeat after a reinstall or a restore, so a list of removed ids proves nothing. The
//! witness must share a run with this member, which only their common history can have given it. The removal must be in
//! the member's own history, or in a forced one that has taken over all of its requests.

use bytes::Bytes;

use super::{Own, Trust};
use crate::base::MemberId;
use crate::introduction::{Introduction, Objection, Recollection, Runs};
use crate::ledger::Ledger;
use crate::verdict::{Grounds, Named, Reason, Remedy, Verdict};

/// What another host says about a member that is about to start.
#[derive(Clone, Debug, Default)]
pub struct HostReport {
    /// The introduction of its member to this one. `None`: it runs no member of this cluster, or is silent.
    pub introduction: Option<Introduction>,
    /// Whether it has this member's cluster id, and lists this member's id as removed.
    pub lists_as_removed: bool,
}

/// A directory with which no node can be opened, because it is damaged or has no log.
#[derive(Clone, Debug)]
pub struct Remains {
    /// `None`: the ledger is lost, or has no run of another member.
    ledger: Option<Ledger>,
}

impl Trust {
    /// Whether this member may tell the sender that it has been removed, which makes that one stop.
    pub fn confirms_removal(&self, own: Own<'_>, other: &Introduction) -> bool {
        let mine = self.introduction(own, other.from);
        mine.of_receiver.is_removed && self.shares_history(own, &mine, other)
    }

    /// `reports`: one for each other host.
    pub fn verdict_before_start(&self, own: Own<'_>, reports: &[HostReport]) -> Verdict {
        let introductions = || reports.iter().filter_map(|report| report.introduction.as_ref());
        let witnesses = || introductions().filter(|other| other.of_receiver.is_removed);
        let shares_history =
            |other: &Introduction| self.shares_history(own, &self.introduction(own, other.from), other);

        if witnesses().any(shares_history) {
            return set_aside(Reason::Removed);
        }

        // A cluster that works has not been lost, whatever the operator of the forced one has assumed.
        if introductions().any(|other| other.has_leader && shares_history(other)) {
            return Verdict::default();
        }
        let is_superseded_by = |other: &&Introduction| {
            let peers = introductions().filter(|peer| shares_history(peer));
            self.is_forced_out_by(own, other)
                && self.is_contained_in(own, other)
                && !self.has_gone_on(own, peers, other)
        };
        match witnesses().find(is_superseded_by) {
            Some(forced) => set_aside(Reason::ForcedOut { by: self.named(own, forced.from) }),
            None => Verdict::default(),
        }
    }

    /// A member that has nothing from a leader can join any history, and has nothing to lose.
    fn shares_history(&self, own: Own<'_>, mine: &Introduction, other: &Introduction) -> bool {
        let is_foreign = self.judge(own, other).is_err_and(Objection::is_foreign);
        !is_foreign && (mine.history.and(other.history).is_none() || mine.shares_a_run_with(other))
    }
}

impl Remains {
    /// `owner`: the member whose id the files have. `ledger`: the contents of that file, if it exists.
    pub fn new(owner: MemberId, ledger: Option<Bytes>) -> Remains {
        let ledger = ledger.and_then(|contents| Ledger::decode(contents).ok());
        Remains { ledger: ledger.filter(|ledger| ledger.owner == owner && !ledger.sightings.is_empty()) }
    }

    /// Whether the report is from another cluster than these files, although it has the same id.
    pub fn is_stranger(&self, report: &HostReport) -> bool {
        self.shares_a_run_with(report) == Some(false)
    }

    /// [`Verdict::SetAside`] if the cluster of these files has removed their member, and [`Verdict::Stop`] if most
    /// hosts belong to another one. `None`: the host has to ask again. `reports`: one for each other host.
    pub fn verdict(&self, reports: &[HostReport]) -> Option<Verdict> {
        let is_proved =
            |report: &HostReport| report.lists_as_removed && self.shares_a_run_with(report) == Some(true);

        // Where no history can be compared, as without a ledger, no single host is believed.
        let is_unproved =
            |report: &&HostReport| report.lists_as_removed && self.shares_a_run_with(report).is_none();
        let is_said_by_most = 2 * reports.iter().filter(is_unproved).count() > reports.len();

        if reports.iter().any(is_proved) || is_said_by_most {
            return Some(set_aside(Reason::Removed));
        }

        let strangers = reports.iter().filter(|report| self.is_stranger(report));
        let senders = strangers.filter_map(|report| report.introduction.as_ref()).map(|other| other.from);
        let by: Vec<Named> = senders.map(|id| Named { id, name: String::new() }).collect();
        let is_outvoted = 2 * by.len() > reports.len();
        let reason = Reason::Outvoted { by, objection: Objection::Diverged };
        is_outvoted.then(|| Verdict::Stop(Grounds::new(reason, Remedy::Replace)))
    }

    /// `None`: one of the two has nothing to compare.
    fn shares_a_run_with(&self, report: &HostReport) -> Option<bool> {
        let ledger = self.ledger.as_ref()?;
        let other = report.introduction.as_ref().filter(|other| other.history.is_some())?;

        let sighting = ledger.sightings.get(&other.from).copied().unwrap_or_default();
        let remembered = Introduction {
            from: ledger.owner,
            runs: Runs { first: ledger.first_run, ..Runs::default() },
            of_receiver: Recollection { sighting, ..Recollection::default() },
            first_runs: ledger.first_runs(),
            ..Introduction::default()
        };
        Some(remembered.shares_a_run_with(other))
    }
}

fn set_aside(reason: Reason) -> Verdict {
    Verdict::SetAside(Grounds::new(reason, Remedy::Rejoin))
}

//! Times at which so many members were down that no majority was left.

use std::collections::BTreeSet;

use super::WhyAnswer;
use super::leader::voters;
use crate::event::Id;
use crate::incident::Incident;
use crate::trouble::{Trouble, TroubleCause};

const SHARED_CAUSE: &str =
    "Look for what these members share, such as a host, a power supply or a deployment.";

/// Whether it shows that a process did not run. A member without a timeline may only have been cut off.
pub fn is_absence(trouble: &Trouble) -> bool {
    matches!(
        trouble.cause,
        TroubleCause::Killed | TroubleCause::Failed | TroubleCause::Shutdown | TroubleCause::Paused
    )
}

/// The absences of several voters, without which no majority is left.
pub struct Outage {
    pub troubles: Vec<Trouble>,
    absent: BTreeSet<Id>,
    voter_count: usize,
}

impl Outage {
    /// `None`: a majority of the voters at this time has none of these troubles.
    pub fn of(incident: &Incident, at_ms: i64, mut troubles: Vec<Trouble>) -> Option<Outage> {
        let voters = voters(incident, at_ms);
        troubles.retain(|it| is_absence(it) && voters.contains(&it.member));
        let absent: BTreeSet<Id> = troubles.iter().map(|it| it.member).collect();
        let has_majority = voters.len() - absent.len() > voters.len() / 2;
        (absent.len() > 1 && !has_majority).then_some(Outage { troubles, absent, voter_count: voters.len() })
    }

    pub fn sentence(&self, incident: &Incident) -> String {
        let paused_count = self.troubles.iter().filter(|it| it.cause == TroubleCause::Paused).count();
        let state = match paused_count {
            0 => "down",
            _ if paused_count == self.troubles.len() => "paused",
            _ => "down or paused",
        };
        if self.absent.len() == self.voter_count {
            return format!("All {} members were {state} at the same time.", self.voter_count);
        }
        let names = incident.names().list(self.absent.iter().copied());
        format!("{names} were {state} at the same time, so the cluster had no majority.")
    }
}

impl WhyAnswer {
    pub(super) fn advise_on_outage(&mut self) {
        self.advise(SHARED_CAUSE);
    }
}

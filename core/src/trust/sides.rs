//! The sides of a split brain: whether this member and the others have gone on without each other.
//!
//! A side that has done so is reported, and nothing stops it. Only an operator can choose between two of them.

use super::{Own, Refusal, Trust};
use crate::introduction::{Introduction, Objection};
use crate::lineage::LastChange;
use crate::verdict::{Grounds, Named, Reason, Refused, Remedy};

impl Trust {
    pub fn last_change(&self, own: Own<'_>) -> LastChange {
        own.state.last_change().max(self.origin.last_write)
    }

    /// Whether a client has changed a key or user in this member's log since the cluster of `other` began.
    pub(super) fn has_written_without(&self, own: Own<'_>, other: &Introduction) -> bool {
        let change = self.last_change(own);
        let unix_ms = other.time_there(change.unix_ms, own.wall_ms);
        own.consensus.lineage().has_changed_apart_from(&other.lineage, LastChange { unix_ms, ..change })
    }

    /// Whether each of the two has a leader, or writes of its own.
    fn is_split_from(&self, own: Own<'_>, other: &Introduction) -> bool {
        let has_other_written =
            || other.lineage.has_changed_apart_from(own.consensus.lineage(), other.last_change);
        (own.consensus.hears_leader() || self.has_written_without(own, other))
            && (other.has_leader || has_other_written())
    }

    /// The members that this one has met on the other side.
    pub fn other_side(&self, own: Own<'_>) -> Vec<Named> {
        let foreign = self.all_refusals().filter(|it| it.objection.is_foreign()).map(|it| &it.introduction);
        self.all_named(own, foreign.filter(|other| self.is_split_from(own, other)).map(|other| other.from))
    }

    /// The refusals that the status reports. An error there makes a member look unhealthy, so one with a leader only
    /// reports a second cluster.
    pub fn refused(&self, own: Own<'_>) -> impl Iterator<Item = Refused> {
        let matters = move |refusal: &&Refusal| {
            !own.consensus.hears_leader()
                || self.is_split_from(own, &refusal.introduction)
                || self.is_claimed_by(own, refusal)
        };
        self.all_refusals().filter(matters).map(move |refusal| Refused {
            member: self.named(own, refusal.introduction.from),
            objection: refusal.objection,
        })
    }

    pub(super) fn all_refusals(&self) -> impl Iterator<Item = &Refusal> {
        self.refusals.values().chain(&self.other_cluster)
    }

    /// A member with another cluster id expects one of its own at this address. Its ids mean nothing here.
    pub(super) fn on_other_cluster(&mut self, introduction: Introduction) {
        if introduction.has_leader || introduction.last_change != LastChange::default() {
            let objection = Objection::OtherHistory;
            self.other_cluster =
                Some(Refusal { objection, introduction, tick: self.ticks, may_be_late: false });
        }
    }

    /// A cluster gets another id by a restore, but the flags of its first member still found the old one. So a lone
    /// member that has never been written to stops for a working cluster that expects a member at its address.
    pub(super) fn grounds_of_other_cluster(&self, own: Own<'_>) -> Option<Grounds> {
        let Refusal { objection, introduction: other, .. } = self.other_cluster.as_ref()?;
        let is_empty = own.state.kv.revision() <= 1 && self.last_change(own) == LastChange::default();
        let is_new = self.origin.members.iter().count() == 1 && own.state.members.iter().count() <= 1;
        if !other.has_leader || !is_empty || !is_new {
            return None;
        }

        let by = self.named(own, other.from);
        Some(Grounds::new(
            Reason::Outvoted { by: vec![by.clone()], objection: *objection },
            Remedy::Choose(by),
        ))
    }
}

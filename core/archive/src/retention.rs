//! `--keep`: which objects of a generation may be removed.
//!
//! The link of a passed check raises `Summary::first_base`, and objects are removed only after that. So a removal does
//! no harm however late it arrives, and a reader can tell a removed object from a lost one. Only a store that is too
//! full for that link loses its oldest bases first.

use crate::catalog::Generation;
use crate::names::Name;

/// The oldest base to keep when the base `checked` has passed its check. `None`: all are kept.
///
/// Only scheduled bases count. Otherwise a few gaps in a row would displace the backups of days.
pub fn first_base(generation: &Generation, checked: u64, keep: usize) -> Option<u64> {
    let mut counted = generation.bases.iter().filter(|base| base.is_scheduled && base.number <= checked);
    counted.nth_back(keep.checked_sub(1)?).map(|base| base.number)
}

/// The objects to remove.
pub fn outdated(generation: &Generation) -> Vec<Name> {
    let bases = generation.listed_bases.iter().map(|name| generation.base_name(*name));
    let links = generation.listed_links.iter().map(|number| Name::Link(generation.link_name(*number)));
    bases.chain(links).filter(|name| generation.is_outdated(*name)).collect()
}

impl Generation {
    /// Whether an object of this generation is older than the oldest base that is kept. This includes bases that no
    /// link has ever named. After a failure, nothing is outdated.
    pub fn is_outdated(&self, name: Name) -> bool {
        !self.has_failed() && self.is_given_up(name)
    }

    /// Whether `--keep` may have removed an object.
    pub fn is_given_up(&self, name: Name) -> bool {
        let oldest = self.bases.iter().find(|base| base.number >= self.first_base());
        oldest.is_some_and(|oldest| match name {
            Name::Link(link) => link.number < oldest.first_link.min(self.first_base()),
            Name::Base { name, .. } => name < oldest.file.name && oldest.number == self.first_base(),
        })
    }

    /// Applies a lower `--keep` to the bases that have passed their checks. The next link records that.
    pub(crate) fn shrink(&mut self, keep: usize) {
        let checked = self.head.as_ref().map_or(0, |head| head.summary.checked_base);
        let first = first_base(self, checked, keep).filter(|first| *first > self.first_base());
        let (Some(first), Some(head)) = (first, &mut self.head) else { return };

        head.summary.first_base = first;
        self.bases.retain(|base| base.number >= first);
        self.damage = self.damage.iter().copied().filter(|damage| !self.is_given_up(damage.name)).collect();
    }
}

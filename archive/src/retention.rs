//! `--keep`: which objects of a generation may be removed.
//!
//! The link of a passed check raises `Summary::first_base`, and objects are removed only after that. So a removal does
//! no harm however late it arrives, and a reader can tell a removed object from a lost one.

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
        self.bases.first().filter(|_| !self.has_failed()).is_some_and(|oldest| match name {
            Name::Link(link) => link.number < oldest.first_link,
            Name::Base { name, .. } => name < oldest.file.name,
            Name::Reservation(_) => false,
        })
    }
}

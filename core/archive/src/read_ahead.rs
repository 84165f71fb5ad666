//! Reads the links of a catalog from a distant store in a few round trips.
//!
//! Each base names the link of the one before it, so a walk takes a round trip for each. But any link leads to a base,
//! so several walks can begin at once.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use crate::link::{BaseFile, Link};
use crate::names::{LinkName, Name};
use crate::objects::{BaseState, ObjectReadError, Objects, Visit};

/// How many walks there are. Each begins with a delta that the catalog does not need.
const WALKS_MAX: usize = 12;

/// A shorter walk would not pay for that delta.
const BASES_PER_WALK_MIN: usize = 3;

/// Serves only a `Catalog`, since its links have lost their changes and samples.
pub(crate) struct ReadAhead<'a> {
    objects: &'a dyn Objects,
    /// The result of the first list.
    names: Cell<Option<Vec<Name>>>,
    links: BTreeMap<LinkName, Link>,
}

impl<'a> ReadAhead<'a> {
    /// Errors: there is no list. A link that cannot be read is left to the catalog, which reports it.
    pub fn new(objects: &'a dyn Objects) -> Result<ReadAhead<'a>, ObjectReadError> {
        let names = objects.list()?;
        let listed = BTreeSet::from_iter(names.iter().filter_map(|name| match name {
            Name::Link(link) => Some(*link),
            _ => None,
        }));

        let base_count = names.iter().filter(|name| matches!(name, Name::Base { .. })).count();
        let walk_count = (base_count / BASES_PER_WALK_MIN).min(WALKS_MAX);
        let links_per_walk = listed.len().div_ceil(walk_count.max(1)).max(1);
        let mut next = Vec::from_iter(listed.iter().rev().step_by(links_per_walk).take(walk_count).copied());

        let mut links = BTreeMap::new();
        while !next.is_empty() {
            let mut earlier = BTreeSet::new();
            for mut link in objects.links(&next).into_iter().flatten() {
                earlier.insert(earlier_base(&link));
                link.contents.changes = Vec::new();
                link.contents.samples = Vec::new();
                links.insert(link.name, link);
            }
            next = earlier.intersection(&listed).filter(|name| !links.contains_key(name)).copied().collect();
        }
        Ok(ReadAhead { objects, names: Cell::new(Some(names)), links })
    }
}

fn earlier_base(link: &Link) -> LinkName {
    let contents = &link.contents;
    let number = contents.base.as_ref().map_or(contents.summary.last_base, |base| base.previous_base);
    LinkName { number, ..link.name }
}

impl Objects for ReadAhead<'_> {
    fn list(&self) -> Result<Vec<Name>, ObjectReadError> {
        self.names.take().map_or_else(|| self.objects.list(), Ok)
    }

    fn link(&self, name: LinkName) -> Result<Link, ObjectReadError> {
        self.links.get(&name).cloned().map_or_else(|| self.objects.link(name), Ok)
    }

    fn base(&self, generation: u32, file: &BaseFile, visit: Visit<'_>) -> Result<BaseState, ObjectReadError> {
        self.objects.base(generation, file, visit)
    }
}

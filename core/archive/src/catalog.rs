//! What an archive contains. Cost: a list of all objects, and a read of one small link for each base.

use std::collections::{BTreeMap, BTreeSet};

use crate::link::{ArchivedMoment, Base, CheckResult, ClockStep, Head};
use crate::names::{BaseName, LinkName, Name};
use crate::objects::{DamagedObject, ObjectFault, ObjectReadError, Objects, unless_damaged};
use crate::read_ahead::ReadAhead;

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// The generations that have a link, oldest first.
    pub generations: Vec<Generation>,
    /// The newest base of each generation whose links end at an earlier revision, or are all missing.
    pub bases_beyond_links: Vec<Name>,
}

#[derive(Clone, Debug, Default)]
pub struct Generation {
    pub number: u32,
    /// The last link that is intact.
    pub head: Option<Head>,
    /// Oldest first: the bases that are kept and, after `Catalog::read_all`, the outdated ones that still exist.
    pub bases: Vec<Base>,
    /// The damage that shows without a read of all objects.
    pub damage: Vec<DamagedObject>,
    /// Those of the last link and of the links of `bases`, oldest first.
    pub clock_steps: Vec<ClockStep>,
    /// The links at which a gap ends.
    pub(crate) gaps: BTreeSet<u64>,
    pub(crate) listed_links: BTreeSet<u64>,
    pub(crate) listed_bases: BTreeSet<BaseName>,
}

impl Catalog {
    pub fn read(objects: &dyn Objects) -> Result<Catalog, ObjectReadError> {
        let catalog = Catalog::read_once(objects)?;
        if catalog.generations.iter().all(|generation| generation.damage.is_empty()) {
            return Ok(catalog);
        }
        // A list is not atomic, so an object may only seem to be missing while an uploader is at work.
        Catalog::read_once(objects)
    }

    /// Like `read`, with the bases that `--keep` has given up. A copy that never deletes still has them.
    pub fn read_all(objects: &dyn Objects) -> Result<Catalog, ObjectReadError> {
        let objects = &ReadAhead::new(objects)?;
        let mut catalog = Catalog::read(objects)?;
        for generation in &mut catalog.generations {
            generation.add_outdated_bases(objects)?;
        }
        Ok(catalog)
    }

    fn read_once(objects: &dyn Objects) -> Result<Catalog, ObjectReadError> {
        let mut catalog = Catalog::default();
        let mut listed: BTreeMap<u32, Generation> = BTreeMap::new();
        for name in objects.list()? {
            match name {
                Name::Link(link) => {
                    listed.entry(link.generation).or_default().listed_links.insert(link.number)
                }
                Name::Base { generation, name } => {
                    listed.entry(generation).or_default().listed_bases.insert(name)
                }
            };
        }

        for (number, mut generation) in listed {
            generation.number = number;
            generation.read_kept_bases(objects)?;
            generation.find_missing();

            catalog.bases_beyond_links.extend(generation.base_beyond_links());
            if !generation.listed_links.is_empty() {
                catalog.generations.push(generation);
            }
        }
        Ok(catalog)
    }

    pub fn generation(&self, number: u32) -> Option<&Generation> {
        self.generations.iter().find(|generation| generation.number == number)
    }
}

impl Generation {
    /// The number of the last link, even if that is damaged.
    pub fn last_link(&self) -> u64 {
        self.listed_links.last().copied().unwrap_or(0)
    }

    /// The first and the last moment, without regard to gaps and damage.
    pub fn extent(&self) -> Option<(ArchivedMoment, ArchivedMoment)> {
        let last = self.head.as_ref()?.summary.end().not_before(self.bases.last()?.moment());
        Some((self.bases.first()?.moment(), last))
    }

    pub fn has_failed(&self) -> bool {
        !self.damage.is_empty()
            || self.head.as_ref().is_none_or(|head| head.summary.verdict() != CheckResult::Passed)
    }

    /// After a mismatch, the moment of the last base that has passed its check. Later ones may be wrong.
    pub fn disputed_after(&self) -> Option<ArchivedMoment> {
        let summary = &self.head.as_ref()?.summary;
        let checked = self.bases.iter().rfind(|base| base.number <= summary.checked_base);
        (summary.verdict() == CheckResult::Mismatch).then(|| checked.map(Base::moment).unwrap_or_default())
    }

    pub(crate) fn link_name(&self, number: u64) -> LinkName {
        LinkName { generation: self.number, number }
    }

    pub(crate) fn base_name(&self, name: BaseName) -> Name {
        Name::Base { generation: self.number, name }
    }

    pub(crate) fn first_base(&self) -> u64 {
        self.head.as_ref().map_or(1, |head| head.summary.first_base.max(1))
    }

    fn base_beyond_links(&self) -> Option<Name> {
        let newest = self.listed_bases.last()?;
        let is_beyond = self.extent().is_none_or(|(_, last)| last.revision < newest.revision);
        is_beyond.then(|| self.base_name(*newest))
    }

    fn read_kept_bases(&mut self, objects: &dyn Objects) -> Result<(), ObjectReadError> {
        let mut damage = Vec::new();
        let mut number = self.last_link();
        while number >= self.first_base() {
            number = self.walk_back(objects, number, &mut damage)?;
        }

        self.damage = damage;
        Ok(())
    }

    fn add_outdated_bases(&mut self, objects: &dyn Objects) -> Result<(), ObjectReadError> {
        let first_base = self.first_base();
        let mut below = first_base;
        while let Some(&number) = self.listed_links.range(1..below).next_back() {
            below = self.walk_back(objects, number, &mut Vec::new())? + 1;
        }

        self.bases.retain(|base| base.number >= first_base || self.listed_bases.contains(&base.file.name));
        Ok(())
    }

    /// Adds the base that a link names, and returns the link of the base before it, or 0. If the link is damaged, the
    /// one before it shows the way.
    fn walk_back(
        &mut self,
        objects: &dyn Objects,
        number: u64,
        damage: &mut Vec<DamagedObject>,
    ) -> Result<u64, ObjectReadError> {
        let Some(link) = unless_damaged(objects.link(self.link_name(number)), damage)? else {
            return Ok(self.listed_links.range(..number).next_back().copied().unwrap_or(0));
        };
        self.head.get_or_insert_with(|| link.head());

        let oldest_known = self.clock_steps.first().map_or(u64::MAX, |step| step.link);
        let steps = link.contents.summary.clock_steps.iter().filter(|step| step.link < oldest_known);
        self.clock_steps.splice(..0, steps.copied());

        let mut earlier = link.contents.summary.last_base;
        if let Some(base) = link.contents.base {
            earlier = base.previous_base;
            self.gaps.extend(base.gap_after.and(Some(base.number)));
            self.bases.insert(0, base);
        }
        Ok(earlier.min(number - 1))
    }

    /// Of several missing links in a row, only the first is named.
    fn find_missing(&mut self) {
        let Some(oldest) = self.bases.first() else { return };
        let successors = self.listed_links.range(oldest.first_link..).map(|number| number.saturating_add(1));
        let links = [oldest.first_link].into_iter().chain(successors);
        let links = links.filter(|number| *number < self.last_link() && !self.listed_links.contains(number));
        let bases =
            self.bases.iter().map(|base| base.file.name).filter(|name| !self.listed_bases.contains(name));
        let links = links.map(|number| Name::Link(self.link_name(number)));
        let missing: Vec<Name> = links.chain(bases.map(|name| self.base_name(name))).collect();
        self.damage
            .extend(missing.into_iter().map(|name| DamagedObject { name, fault: ObjectFault::Missing }));
        self.damage.sort();
        self.damage.dedup();
    }
}

//! Reads the links that continue a base.

use std::collections::VecDeque;

use crate::catalog::Generation;
use crate::link::{Base, Link, LinkContents};
use crate::names::{LinkName, Name};
use crate::objects::{DamagedObject, ObjectFault, ObjectReadError, Objects, unless_damaged};

/// How many links are requested at once.
const READ_AHEAD_COUNT: usize = 8;

pub struct Chain<'a> {
    objects: &'a dyn Objects,
    generation: &'a Generation,
    base: &'a Base,
    /// The first link that was not returned yet.
    pub next_number: u64,
    previous_hash: Vec<u8>,
    ahead: VecDeque<Result<Link, ObjectReadError>>,
}

impl<'a> Chain<'a> {
    pub fn after(objects: &'a dyn Objects, generation: &'a Generation, base: &'a Base) -> Chain<'a> {
        let previous_hash = base.previous_hash.clone();
        Chain {
            objects,
            generation,
            base,
            next_number: base.first_link,
            previous_hash,
            ahead: VecDeque::new(),
        }
    }

    /// Returns `None` at the end of the generation, at a gap, and at a damaged link, which is added to `damage`.
    pub fn next(&mut self, damage: &mut Vec<DamagedObject>) -> Result<Option<LinkContents>, ObjectReadError> {
        if self.ahead.is_empty() {
            let numbers = (self.next_number..=self.generation.last_link()).take(READ_AHEAD_COUNT);
            let names: Vec<LinkName> = numbers.map(|number| self.generation.link_name(number)).collect();
            self.ahead = self.objects.links(&names).into();
        }
        let Some(read) = self.ahead.pop_front() else { return Ok(None) };
        let Some(Link { name, hash, contents }) = unless_damaged(read, damage)? else { return Ok(None) };
        let ends_gap = contents.base.as_ref().is_some_and(|base| base.gap_after.is_some());
        if contents.previous_hash != self.previous_hash
            || ends_gap != self.generation.gaps.contains(&name.number)
        {
            damage.push(DamagedObject { name: Name::Link(name), fault: ObjectFault::Foreign });
            return Ok(None);
        }
        if ends_gap && name.number != self.base.number {
            return Ok(None);
        }
        self.previous_hash = hash;
        self.next_number += 1;
        Ok(Some(contents))
    }

    /// Whether the last link of the generation was returned.
    pub fn is_at_end(&self) -> bool {
        self.next_number > self.generation.last_link()
    }
}

//! The moments that a generation offers.

use std::ops::Range;

use crate::catalog::Generation;
use crate::chain::Chain;
use crate::link::{ArchivedMoment, Base};
use crate::names::Name;
use crate::objects::{DamagedObject, ObjectReadError, Objects, unless_damaged};

#[derive(Clone, Debug)]
pub struct Spans {
    /// Oldest first. Between two spans there is a gap, or damage.
    pub spans: Vec<RestorableSpan>,
    pub damage: Vec<DamagedObject>,
}

/// Every revision of a span can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorableSpan {
    pub first: ArchivedMoment,
    pub last: ArchivedMoment,
    /// The revisions between each of these pairs have no known times, because no uploader saw them happen.
    pub untimed: Vec<(ArchivedMoment, ArchivedMoment)>,
}

impl RestorableSpan {
    fn of(base: &Base) -> RestorableSpan {
        RestorableSpan { first: base.moment(), last: base.moment(), untimed: Vec::new() }
    }

    /// A restore begins with the newest base, so a span offers nothing after the beginning of the next. They overlap if
    /// a stray link has taken the place of a lost one, or if the clocks of two uploaders differ by less than a step.
    fn end_at_next(&mut self, next: ArchivedMoment, generation: &Generation, damage: &[DamagedObject]) {
        // The times before a step are refused as ambiguous, but they help the user to choose a revision.
        let precedes_step = damage.is_empty() && generation.is_ambiguous(self.last.unix_ms);
        if !precedes_step {
            self.last = self.last.not_after(next).not_before(self.first);
        }
    }

    /// If the last sample is of a clock that was far ahead, ends the span at the time when that clock was corrected.
    /// Cost: only if such a clock has shown the end, reads the last `links` of the span, which have its times.
    fn correct_end(
        &mut self,
        objects: &dyn Objects,
        generation: &Generation,
        links: Range<u64>,
    ) -> Result<(), ObjectReadError> {
        let detours = generation.detours().filter(|detour| detour.has_shown(self.last.unix_ms));
        let Some(detour) = detours.last() else { return Ok(()) };

        // The right clock shows the same times later, but only after others that follow the detour.
        for number in links.rev() {
            let link = unless_damaged(objects.link(generation.link_name(number)), &mut Vec::new())?;
            let samples = link.iter().flat_map(|link| &link.contents.samples);
            match samples.map(|sample| sample.moment.unix_ms).rfind(|unix_ms| !detour.has_shown(*unix_ms)) {
                Some(unix_ms) if detour.is_before(unix_ms) => return Ok(()),
                Some(_) => break,
                None => {}
            }
        }

        self.last.unix_ms = detour.end_ms().max(self.first.unix_ms);
        Ok(())
    }
}

impl Spans {
    /// Reads every object that a restore could need.
    pub fn read(objects: &dyn Objects, generation: &Generation) -> Result<Spans, ObjectReadError> {
        let mut spans: Vec<RestorableSpan> = Vec::new();
        let mut damage = generation.damage.clone();
        let mut next_number = 0;
        for base in &generation.bases {
            let read = objects.base(generation.number, &base.file, &mut drop);
            if unless_damaged(read, &mut damage)?.is_none() || base.number < next_number {
                continue;
            }
            let mut span = RestorableSpan::of(base);
            if let Some(previous) = spans.last_mut() {
                previous.end_at_next(span.first, generation, &damage);
            }
            let mut chain = Chain::after(objects, generation, base);
            let mut last = span.first;
            while let Some(link) = chain.next(&mut damage)? {
                for next in link.samples.iter().map(|sample| sample.moment.not_before(span.first)) {
                    if !last.stands_for(next.unix_ms, next) {
                        span.untimed.push((last, next));
                    }
                    last = next;
                }
                span.last = link.summary.end().not_before(span.first);
            }
            next_number = chain.next_number;
            span.correct_end(objects, generation, base.first_link..next_number)?;
            spans.push(span);
        }
        damage.sort();
        damage.dedup();
        Ok(Spans { spans, damage })
    }

    /// The spans as they are if all listed objects are intact. It does not find the revisions without times.
    /// Cost: reads one link for each span.
    pub fn assume(objects: &dyn Objects, generation: &Generation) -> Result<Spans, ObjectReadError> {
        let mut spans: Vec<RestorableSpan> = Vec::new();
        let mut damage = generation.damage.clone();
        let mut next_number = 0;

        for base in generation.bases.iter().filter(|base| generation.listed_bases.contains(&base.file.name)) {
            if base.number < next_number {
                continue;
            }
            let continues = |number: &u64| {
                generation.listed_links.contains(number)
                    && (*number == base.number || !generation.gaps.contains(number))
                    && !damage.iter().any(|damage| damage.name == Name::Link(generation.link_name(*number)))
            };

            let mut span = RestorableSpan::of(base);
            if let Some(previous) = spans.last_mut() {
                previous.end_at_next(span.first, generation, &damage);
            }
            if let Some(number) = (base.first_link..).take_while(continues).last() {
                let last = unless_damaged(objects.link(generation.link_name(number)), &mut damage)?;
                span.last =
                    last.map_or(span.first, |link| link.contents.summary.end().not_before(span.first));
                next_number = number + 1;
                span.correct_end(objects, generation, base.first_link..next_number)?;
            }
            spans.push(span);
        }
        Ok(Spans { spans, damage })
    }
}

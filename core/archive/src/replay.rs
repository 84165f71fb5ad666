//! Applies the deltas after a base, up to a moment.

use std::collections::VecDeque;
use std::fmt;

use holdfast_core::internal::mvcc::Record;

use crate::catalog::Generation;
use crate::chain::Chain;
use crate::clock::Detour;
use crate::link::{ArchivedChange, ArchivedMoment, Base, LinkContents, RevisionSample, TableChanges};
use crate::objects::{BaseState, DamagedObject, ObjectReadError, Objects, unless_damaged};
use crate::tables::Tables;

/// The moment that a user asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Latest,
    Revision(i64),
    /// Milliseconds since 1970. The result contains no write that began later.
    Time(i64),
}

/// What a replay keeps of the keys.
pub(crate) trait Keys: Clone {
    fn apply(&mut self, record: Record);
}

pub(crate) struct Replay<K> {
    pub keys: K,
    pub base: BaseState,
    /// The revision of `keys`, and the time of the last sample up to it.
    pub moment: ArchivedMoment,
    /// What the clock showed at `moment`. It is less than the time of the base if the clock has gone back since.
    pub shown_ms: i64,
    /// The tables of the last sample up to the goal. `None`: there is none after the base.
    pub tables: Option<Tables>,
    /// The changes of the tables in the first sample after the goal.
    pub later_tables: Option<TableChanges>,
    /// Damaged objects that the replay has met.
    pub damage: Vec<DamagedObject>,
    /// Why newer bases could not be read, although they may be intact.
    pub unread_bases: Vec<ObjectReadError>,
    goal: Goal,
    /// Those whose samples come before the goal, although they show a later time.
    detours: Vec<Detour>,
    /// The moment of the base.
    start: ArchivedMoment,
    /// The first sample after the goal.
    pub next: Option<ArchivedMoment>,
    /// The changes of which it is not known yet whether they are complete, and before the goal.
    pending: VecDeque<ArchivedChange>,
    /// The tables were read before the base was made, or at an unknown time.
    has_older_tables: bool,
    /// The last sample up to the goal was taken for one of a detour. After a base, it may be of the right clock.
    has_doubtful_sample: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum LinkReplayError {
    #[error(transparent)]
    Read(#[from] ObjectReadError),
    #[error("{0}")]
    Unreachable(Unreachable),
}

/// Why a goal cannot be reached, with the nearest moments that can.
#[derive(Debug)]
pub struct Unreachable {
    pub damage: Vec<DamagedObject>,
    pub before: Option<ArchivedMoment>,
    pub after: Option<ArchivedMoment>,
}

impl Goal {
    fn includes(self, moment: ArchivedMoment) -> bool {
        match self {
            Goal::Latest => true,
            Goal::Revision(revision) => moment.revision <= revision,
            Goal::Time(unix_ms) => moment.unix_ms <= unix_ms,
        }
    }
}

impl<K: Keys> Replay<K> {
    /// Begins with the newest base before the goal that is intact and can be read.
    pub fn run(
        objects: &dyn Objects,
        generation: &Generation,
        goal: Goal,
        empty: &K,
    ) -> Result<Self, LinkReplayError> {
        let mut damage = Vec::new();
        let mut unread_bases = Vec::new();
        let next_base = generation.bases.iter().map(Base::moment).find(|moment| !goal.includes(*moment));
        for base in generation.bases.iter().rev().filter(|base| goal.includes(base.moment())) {
            let mut keys = empty.clone();
            let read = objects.base(generation.number, &base.file, &mut |record| keys.apply(record));
            if let Err(error @ ObjectReadError::Unreadable(_)) = read {
                unread_bases.push(error);
                continue;
            }
            let Some(state) = unless_damaged(read, &mut damage)? else { continue };

            let replay = Replay {
                keys,
                base: state,
                moment: base.moment(),
                shown_ms: base.file.unix_ms,
                tables: None,
                later_tables: None,
                damage,
                unread_bases,
                goal,
                detours: if let Goal::Time(unix_ms) = goal {
                    generation.detours_over(unix_ms)
                } else {
                    Vec::new()
                },
                start: base.moment(),
                next: None,
                pending: VecDeque::new(),
                has_older_tables: false,
                has_doubtful_sample: false,
            };
            return replay.follow(Chain::after(objects, generation, base), next_base);
        }

        if let Some(newest) = unread_bases.into_iter().next() {
            return Err(newest.into());
        }
        if damage.is_empty() {
            damage.clone_from(&generation.damage);
        }
        Err(LinkReplayError::Unreachable(Unreachable { damage, before: None, after: next_base }))
    }

    fn follow(
        mut self,
        mut chain: Chain<'_>,
        next_base: Option<ArchivedMoment>,
    ) -> Result<Self, LinkReplayError> {
        while self.later_tables.is_none()
            && let Some(link) = chain.next(&mut self.damage)?
        {
            self.apply_link(link);
        }
        let is_reached = match self.goal {
            Goal::Latest => chain.is_at_end(),
            Goal::Revision(revision) => revision == self.moment.revision,
            Goal::Time(unix_ms) => self.stands_for(unix_ms),
        };
        if !is_reached && !self.ends_in_detour() {
            if let Some(newest) = self.unread_bases.into_iter().next() {
                return Err(newest.into());
            }
            let why = Unreachable {
                damage: self.damage,
                before: Some(self.moment),
                after: self.next.or(next_base),
            };
            return Err(LinkReplayError::Unreachable(why));
        }
        self.tables.take_if(|_| self.has_older_tables);
        Ok(self)
    }

    fn stands_for(&self, unix_ms: i64) -> bool {
        unix_ms == self.moment.unix_ms || self.next.is_some_and(|next| self.moment.stands_for(unix_ms, next))
    }

    /// Whether no sample of the corrected clock confirms the result, which may then be of another time than the goal.
    pub fn ends_in_detour(&self) -> bool {
        let Goal::Time(unix_ms) = self.goal else { return false };

        self.detours.iter().any(|detour| !detour.is_before(self.moment.unix_ms))
            || (self.has_doubtful_sample && !self.stands_for(unix_ms))
    }

    /// The right clock may later show the same times. But its first sample comes before those, as does a base.
    fn is_of_detour(&self, sample: ArchivedMoment) -> bool {
        let precedes_base = self.moment == self.start && sample.revision <= self.start.revision;
        self.detours.iter().any(|detour| {
            detour.has_shown(sample.unix_ms) && (precedes_base || !detour.is_before(self.moment.unix_ms))
        })
    }

    fn apply_link(&mut self, link: LinkContents) {
        if self.next.is_none() && self.goal != Goal::Revision(self.moment.revision) {
            self.pending.extend(link.changes.into_iter().filter(|change| change.main > self.start.revision));
        }
        let complete = link.summary.cursor.complete_revision();
        match self.goal {
            Goal::Latest => self.advance_to(complete),
            Goal::Revision(revision) => self.advance_to(complete.min(revision)),
            Goal::Time(_) => {}
        }
        link.samples.into_iter().for_each(|sample| self.apply_sample(sample));
    }

    fn apply_sample(&mut self, sample: RevisionSample) {
        let moment = sample.moment.not_before(self.start);
        let is_of_detour = self.is_of_detour(sample.moment);
        if self.next.is_some() || !(self.goal.includes(moment) || is_of_detour) {
            self.next.get_or_insert(moment);
            self.later_tables = self.later_tables.take().or(sample.tables);
            return;
        }

        self.advance_to(moment.revision);
        self.has_doubtful_sample = is_of_detour;
        if !is_of_detour {
            let follows_base = sample.moment.revision > self.start.revision;
            self.moment.unix_ms = moment.unix_ms;
            self.shown_ms = if follows_base { sample.moment.unix_ms } else { moment.unix_ms };
        }
        if let Some(changes) = sample.tables.filter(|changes| changes.is_complete || self.tables.is_some()) {
            self.tables.get_or_insert_default().apply(changes);
            self.has_older_tables = sample.moment.revision < self.start.revision || is_of_detour;
        }
    }

    fn advance_to(&mut self, revision: i64) {
        while let Some(change) = self.pending.pop_front_if(|change| change.main <= revision) {
            self.keys.apply(change.to_record());
        }
        self.moment.revision = self.moment.revision.max(revision);
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.damage.is_empty() {
            write!(f, "the archive does not have that moment; ")?;
        }
        self.damage.iter().try_for_each(|damage| write!(f, "{damage}; "))?;
        match (self.before, self.after) {
            (Some(before), Some(after)) => {
                write!(f, "the nearest moments that can be restored are {before} and {after}")
            }
            (Some(before), None) => write!(f, "the last moment that can be restored is {before}"),
            (None, Some(after)) => write!(f, "the first moment that can be restored is {after}"),
            (None, None) => write!(f, "no moment of this generation can be restored"),
        }
    }
}

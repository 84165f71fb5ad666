//! Stamps: when each change was made, and by whom.
//!
//! Both facts come from the log, so all members know the same, however late they apply an entry. The member that
//! receives a request adds the client's address, and the leader adds its time (`envelope`). Nothing is stamped until
//! the leader of the current term has done so.
//!
//! Cost: a put takes up to 17 more bytes of log, and its revision about 4 bytes of memory.

mod administration;
mod author;
mod block;
mod clock;
mod envelope;
mod revisions;

pub use administration::{AdminChange, Administration, Detail};
pub use author::{Author, Cause, ClientAddress, StampedClient, shortened};
pub(crate) use block::Row;
pub(crate) use clock::LeaderTime;
pub use clock::{Beginning, LogClock, UnknownTime};
pub use envelope::Envelope;
pub(crate) use revisions::RevisionStamps;

use crate::base::Revision;

/// When a change was made, and by whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The leader's time, in milliseconds since 1970. `None`: its clock was wrong.
    pub unix_ms: Option<i64>,
    pub author: Author,
}

/// All stamps. Part of the replicated state.
#[derive(Debug, Default)]
pub struct Stamps {
    pub clock: LogClock,
    pub(crate) revisions: RevisionStamps,
    /// The newest changes of users, roles and members.
    pub administration: Administration,
}

impl Stamps {
    /// Records the author of the newest revision.
    pub(crate) fn add_revision(&mut self, revision: Revision, author: &Author) {
        match self.clock.running_ms() {
            Some(unix_ms) => self.revisions.push(revision, unix_ms, author),
            None => self.clock.miss_revision(),
        }
    }

    /// Records a change of users, roles or members, which has followed `revision`.
    pub(crate) fn add_admin_change(
        &mut self,
        revision: Revision,
        client: &StampedClient,
        operation: &str,
        details: &[Detail],
    ) {
        if let Some(reading) = self.clock.reading() {
            self.administration.push(revision, reading, client, operation, details);
        }
    }

    /// The stamp of a revision. It is kept for as long as the store has one of the revision's changes.
    pub(crate) fn of_revision(&self, revision: Revision) -> Option<Stamp> {
        self.revisions.get(revision).map(|row| self.of_row(row))
    }

    /// The last change that a client has requested, unless revisions were skipped since. A long series of expiries
    /// counts as one, so that the search stays short.
    pub(crate) fn last_requested(&self, current: Revision) -> Option<Row> {
        const EXPIRIES_MAX: i64 = 4096;
        let is_requested = |row: &Row| !matches!(row.author.cause, Cause::Expiry(_));
        let oldest = Revision((current.0 - EXPIRIES_MAX).max(0));

        let search = || {
            self.revisions.rows_from(oldest).filter(|row| is_requested(row) || row.revision == oldest).last()
        };
        self.revisions.get(current).filter(is_requested).or_else(search)
    }

    /// When a user or a role was last changed.
    pub(crate) fn last_auth_change_ms(&self) -> Option<i64> {
        let is_of_auth = |number: &u64| {
            self.administration
                .get(*number, &self.clock)
                .is_some_and(|it| !it.operation.starts_with("member"))
        };
        self.administration.logged_ms(self.administration.numbers().rfind(is_of_auth)?)
    }

    pub(crate) fn of_row(&self, Row { revision, unix_ms, author }: Row) -> Stamp {
        Stamp { unix_ms: self.clock.counts_for(revision, unix_ms).then_some(unix_ms), author }
    }

    /// The last revision at or before a time. `readable`: the revisions that are not compacted.
    pub(crate) fn revision_at(
        &self,
        unix_ms: i64,
        readable: std::ops::RangeInclusive<Revision>,
    ) -> Result<Revision, UnknownTime> {
        self.clock.revision_at(unix_ms, readable, |revision| Some(self.revisions.get(revision)?.unix_ms))
    }
}

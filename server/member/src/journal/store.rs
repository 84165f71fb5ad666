//! The contents of the journal: past revisions with their times ("moments"), events, and the timeline. The size of each
//! is limited.
//!
//! Time and revision increase together (`Past::note`). All moments of the last hour are kept, then one per second for a
//! day, then one per minute: at most 250,000.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use holdfast_core::boundary::PastRevision;
use holdfast_core::internal::past::{Clocks, Moments, Noted, Past, Unknown};
use holdfast_net::journal::{Moment, UnknownMoment};

use super::events::JournalEvents;
use super::moment_file::MomentFile;
use super::timeline::StoredTimeline;
use crate::host::system::is_disk_full;

const MINUTE_MS: i64 = 60_000;
const MS_NS: u64 = 1_000_000;
const HOUR_NS: u64 = 3600 * 1000 * MS_NS;
const DAY_NS: u64 = 24 * HOUR_NS;

/// Ages (ns) with intervals (ms): of the moments that are older than an age, only one per interval is kept.
const RETENTION: [(u64, i64); 2] = [(HOUR_NS, 1000), (DAY_NS, MINUTE_MS)];

/// Moments older than this are removed.
const MOMENTS_KEPT_NS: u64 = 60 * DAY_NS;

/// Interval at which old moments are removed, for which the others are copied.
const CLEANING_NS: u64 = HOUR_NS;

/// Maximum difference between the clocks of a client and of this member. If it is greater, one of them is wrong.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 60_000;

/// Size of sled's cache. sled counts the pages as they are on the disk; in memory they take several times as much.
const CACHE_BYTES: u64 = 256 << 10;

/// The open database.
pub struct JournalStore {
    path: PathBuf,
    past: Past<MomentFile>,
    pub events: JournalEvents,
    pub timeline: StoredTimeline,
    pub(super) db: sled::Db,
    /// The uptime from which old moments are removed again.
    cleaning_due_ns: u64,
    /// Whether a moment was added since it was opened. If not, the last one does not stand for later times.
    has_recorded: bool,
}

impl JournalStore {
    /// Opens the database at `path`, or creates it. Errors: the disk is full, or the database is damaged. sled panics
    /// on some kinds of damage.
    pub fn open(path: &Path, now: Clocks) -> sled::Result<JournalStore> {
        let db = open_database(path)?;
        let events = JournalEvents::open(&db)?;
        let past = Past::open(MomentFile::open_or_import(&db, path)?, now)?;
        let timeline = StoredTimeline::open(&db, path)?;
        Ok(JournalStore {
            path: path.to_owned(),
            past,
            events,
            timeline,
            db,
            cleaning_due_ns: 0,
            has_recorded: false,
        })
    }

    pub fn record_revision(&mut self, now: Clocks, revision: i64, begins: bool) -> sled::Result<()> {
        self.past.note(now, revision, begins)?;
        self.has_recorded = true;
        if now.uptime_ns < self.cleaning_due_ns {
            return Ok(());
        }

        self.cleaning_due_ns = now.uptime_ns + CLEANING_NS;
        match self.remove_old_moments(now) {
            // A disk without room for the copy may still have enough for new moments.
            Err(error) if is_disk_full(&error) => Ok(()),
            result => Ok(result?),
        }
    }

    /// Removes moments according to `RETENTION` and `MOMENTS_KEPT_NS`. The ages of moments do not depend on the wall
    /// clock, which may be wrong.
    fn remove_old_moments(&mut self, now: Clocks) -> io::Result<()> {
        let oldest = self.past.moments.after(i64::MIN)?;
        if oldest.and_then(|oldest| self.kept_interval_ms(now, &oldest)).is_none() {
            return Ok(());
        }

        let path = self.path.clone();
        let mut moments = self.past.moments.read_all()?.peekable();
        let kept = std::iter::from_fn(|| {
            loop {
                match (moments.next()?, moments.peek()) {
                    (Ok(moment), Some(Ok(next))) if !self.keeps(now, &moment, next) => {}
                    (kept_or_error, _) => return Some(kept_or_error),
                }
            }
        });

        self.past.moments = MomentFile::create(&path, kept)?;
        Ok(())
    }

    /// The last moment of an interval stays, because its revision also holds for an idle time after it.
    fn keeps(&mut self, now: Clocks, moment: &Noted, next: &Noted) -> bool {
        if self.is_older(now, moment, MOMENTS_KEPT_NS) {
            return false;
        }
        let Some(interval_ms) = self.kept_interval_ms(now, moment) else { return true };

        let borders_on_gap = moment.begins || next.begins;
        borders_on_gap || moment.unix_ms / interval_ms != next.unix_ms / interval_ms
    }

    /// The interval of `RETENTION` for the age of a moment. `None`: all moments of this age are kept.
    fn kept_interval_ms(&mut self, now: Clocks, moment: &Noted) -> Option<i64> {
        let rule = RETENTION.into_iter().rfind(|(age_ns, _)| self.is_older(now, moment, *age_ns));
        rule.map(|(_, interval_ms)| interval_ms)
    }

    fn is_older(&mut self, now: Clocks, moment: &Noted, age_ns: u64) -> bool {
        // A moment of an earlier release has only a wall clock time.
        let by_wall =
            || now.unix_ms.saturating_sub(moment.unix_ms).max(0).unsigned_abs().saturating_mul(MS_NS);
        self.past.age_ns(now, moment).unwrap_or_else(by_wall) > age_ns
    }

    /// Returns the last moment at or before `unix_ms`, for a client whose clock shows `asked_ms` (0: unknown). Inner
    /// error: why the revision at that time is unknown.
    pub fn moment_at(
        &self,
        unix_ms: i64,
        asked_ms: i64,
        now: Clocks,
    ) -> sled::Result<Result<Moment, UnknownMoment>> {
        if asked_ms > 0 && asked_ms.abs_diff(now.unix_ms) > CLOCK_DIFFERENCE_MS_MAX {
            return Ok(Err(UnknownMoment::ClocksDiffer { own_ms: now.unix_ms, client_ms: asked_ms }));
        }
        let found = self.past.at(unix_ms, now)?;
        Ok(match found {
            Ok(last) if self.ends_in_gap_after(&last)? => {
                let why = Unknown::Between { from_ms: last.unix_ms, until_ms: now.unix_ms };
                Err(UnknownMoment::NotRecorded { unix_ms, why })
            }
            Ok(Noted { unix_ms, revision, .. }) => Ok(Moment { unix_ms, revision }),
            Err(why) => Err(UnknownMoment::NotRecorded { unix_ms, why }),
        })
    }

    /// Whether this is the last moment, and the revisions after it are unknown.
    fn ends_in_gap_after(&self, moment: &Noted) -> io::Result<bool> {
        let moments = &self.past.moments;
        Ok((!self.has_recorded || moments.has_lost_its_end()) && moments.after(moment.unix_ms)?.is_none())
    }

    /// The time of the first moment with this revision or a later one; `None` if the member may have reached the
    /// revision long before, because it was not running or had no journal.
    pub fn time_of(&self, revision: i64) -> sled::Result<Option<i64>> {
        // Time and revision increase together, so the time is found by bisection.
        let mut low_ms = -1;
        let mut high_ms = i64::MAX >> 16;
        while high_ms - low_ms > 1 {
            let middle_ms = low_ms + (high_ms - low_ms) / 2;
            let is_reached =
                self.past.moments.before(middle_ms + 1)?.is_some_and(|it| it.revision >= revision);
            *(if is_reached { &mut high_ms } else { &mut low_ms }) = middle_ms;
        }
        let is_first = self.past.moments.before(high_ms)?.is_none();
        Ok(self.past.moments.after(low_ms)?.filter(|it| !it.begins && !is_first).map(|it| it.unix_ms))
    }

    /// Returns the revisions at these ages, which must be ascending. The result begins with the oldest revision.
    pub fn recall(&mut self, ages_ns: &[u64], now: Clocks) -> sled::Result<Vec<PastRevision>> {
        Ok(self.past.recall(now, ages_ns)?)
    }
}

pub(super) fn open_database(path: &Path) -> sled::Result<sled::Db> {
    // sled cannot be told the mode of its files.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    // sled's own timer would flush the disk each second, also without a change.
    sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None).open()
}

/// Reads the first eight bytes. A shorter value, which this program never writes, is read as 0.
pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000_000;

    const HOUR_MS: i64 = 60 * MINUTE_MS;
    const DAY_MS: i64 = 24 * HOUR_MS;

    /// The clocks of a machine whose wall clock is correct.
    fn clocks(unix_ms: i64) -> Clocks {
        Clocks { unix_ms, boot: 1, uptime_ns: (unix_ms - START + DAY_MS).unsigned_abs() * MS_NS }
    }

    fn open_new() -> (tempfile::TempDir, JournalStore) {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let store = JournalStore::open(&directory.path().join("journal"), clocks(START))
            .expect("the database is created");
        (directory, store)
    }

    fn record(store: &mut JournalStore, unix_ms: i64, revision: i64, begins: bool) {
        store.record_revision(clocks(unix_ms), revision, begins).expect("the database is not damaged");
    }

    fn at(store: &JournalStore, unix_ms: i64) -> Result<i64, String> {
        store
            .moment_at(unix_ms, 0, clocks(START + 365 * DAY_MS))
            .expect("the database is not damaged")
            .map(|moment| moment.revision)
            .map_err(|why| why.to_string())
    }

    #[test]
    fn revision_at_a_time_is_the_last_one_before_it() {
        let (_directory, mut store) = open_new();
        assert!(at(&store, START).expect_err("the journal is empty").contains("empty"));
        record(&mut store, START, 5, true);
        record(&mut store, START + 100, 9, false);
        assert_eq!(
            (at(&store, START), at(&store, START + 99), at(&store, START + 5000)),
            (Ok(5), Ok(5), Ok(9))
        );
        let time_of = |revision| store.time_of(revision).expect("the database is not damaged");
        assert_eq!([5, 6, 9, 10].map(time_of), [None, Some(START + 100), Some(START + 100), None]);
        let early = at(&store, START - 1).expect_err("the time is before the first moment");
        assert!(early.ends_with("it begins at 2027-01-15T08:00:00.000Z"), "{early}");
        let future = store
            .moment_at(START + 1, START, clocks(START))
            .expect("the database is not damaged")
            .expect_err("the time is in the future");
        assert!(future.to_string().contains("future"), "{future}");
        let error =
            store.moment_at(START, START - HOUR_MS, clocks(START)).expect("the database is not damaged");
        assert!(
            error
                .expect_err("the clocks are different")
                .to_string()
                .contains("that of the client 2027-01-15T07:00:00")
        );
    }

    #[test]
    fn revision_is_unknown_while_the_member_was_down() {
        let (_directory, mut store) = open_new();
        record(&mut store, START, 5, true);
        record(&mut store, START + 9_000, 5, true);
        record(&mut store, START + 20_000, 70, true);
        assert_eq!(at(&store, START + 8_000), Ok(5), "the revision did not change before the restart");
        assert!(at(&store, START + 15_000).expect_err("the member was down").contains("another member"));
    }

    #[test]
    fn moments_that_contradict_a_later_one_are_removed() {
        let (_directory, mut store) = open_new();
        for second in 0..10 {
            record(&mut store, START + second * 1000, second, false);
        }
        record(&mut store, START + 5_500, 9, false);
        assert_eq!((at(&store, START + 4_900), at(&store, START + 60_000)), (Ok(4), Ok(9)));
        assert!(at(&store, START + 5_400).is_err(), "contradicting moments were removed");
        record(&mut store, START + 7_000, 3, true);
        assert_eq!((at(&store, START + 2_999), at(&store, START + 7_000)), (Ok(2), Ok(3)));
        assert!(at(&store, START + 3_999).is_err(), "contradicting moments were removed");
    }

    #[test]
    fn recalled_revision_is_never_later_than_the_real_one() {
        let (_directory, mut store) = open_new();
        for second in 0..=10 {
            record(&mut store, START + second * 1000, second, false);
        }
        let ages = [0, 1_500_000_000, 9_000_000_000, 11_000_000_000, 12_000_000_000];
        let past_revisions =
            store.recall(&ages, clocks(START + 10_500)).expect("the database is not damaged");
        let pairs: Vec<(u64, i64)> =
            past_revisions.iter().map(|past| (past.age_ns / 1_000_000, past.revision)).collect();
        assert_eq!(pairs, [(9000, 1), (1500, 9), (0, 10)]);
    }

    /// Records moments at the maximum rate for two hours.
    #[test]
    fn old_moments_are_removed_and_none_is_in_the_database() {
        let (_directory, mut store) = open_new();
        let count = |store: &JournalStore| store.past.moments.read_all().expect("the file exists").count();
        let length_ms = 2 * HOUR_MS;
        for tick in 0..=length_ms / 100 {
            record(&mut store, START + tick * 100, tick, tick == 5);
        }
        assert_eq!(count(&store), 3600 + 2 + 36_001);
        assert_eq!(at(&store, START + HOUR_MS + 150), Ok(HOUR_MS / 100 + 1));
        assert_eq!(at(&store, START + 100_850), Ok(999), "one moment per second is kept");
        assert_eq!(at(&store, START + 850), Ok(5), "the beginning of a run is kept");

        for name in store.db.tree_names() {
            assert!(store.db.open_tree(name).expect("it exists").is_empty(), "rows would take memory");
        }

        let late = START + length_ms + 2 * DAY_MS;
        record(&mut store, late, i64::MAX, false);
        assert_eq!(count(&store), 121 + 3, "one moment per minute is kept");
        record(&mut store, late + 60 * DAY_MS, i64::MAX, false);
        assert_eq!(count(&store), 2);
    }

    #[test]
    fn idle_time_after_a_burst_keeps_its_revision() {
        let (_directory, mut store) = open_new();
        for (after_ms, revision) in [(0, 3), (100, 4), (200, 6), (60_200, 6), (2 * HOUR_MS, 6)] {
            record(&mut store, START + after_ms, revision, false);
        }
        assert_eq!(at(&store, START + 30_000), Ok(6));
    }

    #[test]
    fn time_after_a_damaged_end_is_unknown() -> io::Result<()> {
        let (_directory, mut store) = open_new();
        record(&mut store, START, 5, true);
        record(&mut store, START + 1000, 6, false);

        let file = std::fs::File::options().write(true).open(store.path.join("moments"))?;
        file.set_len(file.metadata()?.len() - 1)?;
        store.past.moments = MomentFile::open(&store.path)?;
        assert!(at(&store, START + 2000).expect_err("its moment is lost").contains("has lost its record"));
        Ok(())
    }

    #[test]
    fn moments_of_an_earlier_release_are_read() {
        let (_directory, mut store) = open_new();
        let unmeasured = Noted { unix_ms: START, revision: 5, begins: true, measured: None };
        store.past.moments.insert(unmeasured).expect("the file is writable");
        record(&mut store, START + 2 * HOUR_MS, 6, false);
        assert_eq!(at(&store, START), Ok(5));
    }
}

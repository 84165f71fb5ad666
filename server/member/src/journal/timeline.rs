//! The timeline in the database of the journal. Entries about leases have files and a limit of their own, so that
//! clients cannot displace those about elections.
//!
//! Shape: a row is a batch of entries as lines of JSON, and its key is a number that rises, big endian. The tree
//! `timeline states` has, by the name of a state (`Event::state`), the last dropped row's key with the entry
//! that set it.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_incident::event::{lock_suffix, shortened};
use holdfast_incident::{Event, TimelineEntry};
use sled::{Db, IVec, Tree};

use super::lease_files::LeaseFiles;
use super::store::number;

/// About 20,000 entries, or 1,000 elections.
const EVENT_BYTES_MAX: usize = 2 << 20;

/// Where earlier releases keep the entries about leases.
pub(super) const LEASE_TREE: &str = "timeline of leases";

/// Limit for the leases that a span of time selects. The latest ones are returned.
const SELECTED_MAX: usize = 10_000;

/// What a row costs besides its entries.
const ROW_BYTES: usize = 32;

pub struct StoredTimeline {
    db: Db,
    events: Rows,
    leases: LeaseFiles,
    states: Tree,
    /// The number of the newest row.
    last_number: u64,
}

/// A tree of rows with a limit.
struct Rows {
    tree: Tree,
    bytes: usize,
    bytes_max: usize,
}

impl Rows {
    fn open(db: &Db, name: &str, bytes_max: usize) -> sled::Result<Rows> {
        let tree = db.open_tree(name)?;
        let bytes =
            tree.iter().values().map(|row| Ok(ROW_BYTES + row?.len())).sum::<sled::Result<usize>>()?;
        Ok(Rows { tree, bytes, bytes_max })
    }

    /// Adds a row, and returns those that it displaces.
    fn add(&mut self, number: u64, row: String) -> sled::Result<Vec<(IVec, IVec)>> {
        self.bytes += ROW_BYTES + row.len();
        self.tree.insert(number.to_be_bytes(), row.into_bytes())?;
        let mut dropped = Vec::new();
        while self.bytes > self.bytes_max
            && let Some((key, row)) = self.tree.pop_min()?
        {
            self.bytes -= ROW_BYTES + row.len();
            dropped.push((key, row));
        }
        Ok(dropped)
    }
}

fn row_of(entries: &[&TimelineEntry]) -> String {
    entries.iter().map(|entry| entry.to_line() + "\n").collect()
}

fn text(row: &[u8]) -> &str {
    std::str::from_utf8(row).unwrap_or_default()
}

/// The lease that a line is about. This is much faster than to parse the line, and no text can imitate it, because the
/// quotes in a text are escaped.
fn lease_of(line: &str) -> Option<i64> {
    line.split_once("\"lease\":")?.1.split(',').next()?.parse().ok()
}

fn time_of(line: &str) -> Option<i64> {
    line.strip_prefix("{\"at_ms\":")?.split(',').next()?.parse().ok()
}

impl StoredTimeline {
    /// `directory`: that of the database.
    pub fn open(db: &Db, directory: &Path) -> sled::Result<StoredTimeline> {
        let events = Rows::open(db, "timeline", EVENT_BYTES_MAX)?;
        let leases = LeaseFiles::open(directory)?;
        let newest_file = leases.read().next_back().transpose()?;
        let last_number = newest_file.and_then(|rows| Some(rows.lines().next_back()?.0)).unwrap_or(0);
        let mut timeline = StoredTimeline {
            db: db.clone(),
            events,
            leases,
            states: db.open_tree("timeline states")?,
            last_number,
        };

        if db.tree_names().contains(&LEASE_TREE.into()) {
            for row in db.open_tree(LEASE_TREE)?.range((last_number + 1).to_be_bytes()..) {
                let (key, row) = row?;
                timeline.last_number = number(&key);
                timeline.add_leases(number(&key), text(&row))?;
            }
        }

        let last_event = timeline.events.tree.last()?.map_or(0, |(key, _)| number(&key));
        timeline.last_number = timeline.last_number.max(last_event);
        Ok(timeline)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds entries. Those that are not about leases are flushed at once, because the process may be about to end.
    pub fn add(&mut self, entries: &[TimelineEntry]) -> sled::Result<()> {
        let (leases, events): (Vec<&TimelineEntry>, Vec<&TimelineEntry>) =
            entries.iter().partition(|it| it.event.lease().is_some());
        if !events.is_empty() {
            let number = self.next_number();
            for (key, row) in self.events.add(number, row_of(&events))? {
                let dropped: Vec<TimelineEntry> =
                    text(&row).lines().filter_map(TimelineEntry::from_line).collect();
                let gap = dropped
                    .last()
                    .map(|last| TimelineEntry::new(last.at_ms, Event::Dropped { of_leases: false }));
                self.keep_states(&key, dropped.into_iter().chain(gap))?;
            }
            self.db.flush()?;
        }
        if !leases.is_empty() {
            let number = self.next_number();
            self.add_leases(number, &row_of(&leases))?;
        }
        Ok(())
    }

    fn add_leases(&mut self, number: u64, row: &str) -> sled::Result<()> {
        let dropped = self.leases.add(number, row)?;
        let Some((number, line)) = dropped.as_ref().and_then(|rows| rows.lines().next_back()) else {
            return Ok(());
        };
        let gap = time_of(line).map(|at_ms| TimelineEntry::new(at_ms, Event::Dropped { of_leases: true }));
        self.keep_states(&number.to_be_bytes(), gap)
    }

    /// Keeps those entries of a dropped row that set a state.
    fn keep_states(
        &self,
        row_key: &[u8],
        entries: impl IntoIterator<Item = TimelineEntry>,
    ) -> sled::Result<()> {
        for (entry, position) in entries.into_iter().zip(0_u32..) {
            if let Some(state) = entry.event.state() {
                self.states
                    .insert(state, [row_key, &position.to_be_bytes(), entry.to_line().as_bytes()].concat())?;
            }
        }
        Ok(())
    }

    /// Returns all entries that are not about leases, and those about the selected leases, in the recorded order.
    pub fn read(&self, request: &TimelineRequest) -> sled::Result<String> {
        const STATE_KEY_BYTES: usize = 12;
        let mut rows: Vec<(Vec<u8>, String)> = Vec::new();
        for state in self.states.iter().values() {
            if let Some((key, line)) = state?.split_at_checked(STATE_KEY_BYTES) {
                rows.push((key.to_vec(), format!("{}\n", text(line))));
            }
        }
        for row in &self.events.tree {
            let (key, row) = row?;
            rows.push((key.to_vec(), text(&row).to_owned()));
        }
        let selected = self.select(request)?;
        for file in self.leases.read().take(if selected.is_empty() { 0 } else { usize::MAX }) {
            let is_selected =
                |(_, line): &(u64, &str)| lease_of(line).is_some_and(|lease| selected.contains(&lease));
            rows.extend(
                file?
                    .lines()
                    .filter(is_selected)
                    .map(|(number, line)| (number.to_be_bytes().to_vec(), format!("{line}\n"))),
            );
        }
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(rows.into_iter().map(|(_, lines)| lines).collect())
    }

    /// The leases that a request selects.
    fn select(&self, request: &TimelineRequest) -> sled::Result<BTreeSet<i64>> {
        let mut selected: BTreeSet<i64> = request.leases.iter().copied().collect();
        let span = request.expired_since_unix_ms..request.expired_until_unix_ms;
        let key =
            (!request.key.is_empty()).then(|| serde_json::Value::from(shortened(&request.key)).to_string());
        if span.is_empty() && key.is_none() {
            return Ok(selected);
        }
        let is_of_lock = |line: &str, name: &str| {
            line.contains(name.strip_suffix('"').unwrap_or(name))
                && lease_of(line).is_some_and(|lease| line.contains(&(lock_suffix(lease) + "\"")))
        };
        let is_selected = |line: &&str| {
            key.as_ref().is_some_and(|key| line.contains(key) || is_of_lock(line, key))
                || time_of(line).is_some_and(|at_ms| span.contains(&at_ms))
                    && line.contains("\"has_expired\":true")
        };
        for file in self.leases.read().rev() {
            selected.extend(file?.lines().map(|(_, line)| line).filter(is_selected).filter_map(lease_of));
            if selected.len() >= SELECTED_MAX {
                break;
            }
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_incident::event::LeaseEnd;

    use super::*;

    fn open() -> (tempfile::TempDir, StoredTimeline) {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let db = sled::Config::new().temporary(true).open().expect("the database is created");
        let timeline = StoredTimeline::open(&db, directory.path()).expect("the database is not damaged");
        (directory, timeline)
    }

    fn expiry(lease: i64, key: &str) -> TimelineEntry {
        let end = LeaseEnd { lease, has_expired: true, keys: vec![key.to_owned()], ..LeaseEnd::default() };
        TimelineEntry::new(lease, Event::LeaseEnded(end))
    }

    fn read(timeline: &StoredTimeline, request: &TimelineRequest) -> Vec<TimelineEntry> {
        let lines = timeline.read(request).expect("the database is not damaged");
        lines.lines().map(|line| TimelineEntry::from_line(line).expect("the line is whole")).collect()
    }

    #[test]
    fn leases_are_selected_by_id_key_or_time() {
        let (_directory, mut timeline) = open();
        let all = [expiry(1, "a"), expiry(12, "\"lease\":1,"), expiry(30, "a\"b")];
        timeline.add(&all).expect("the database is not damaged");
        let none = TimelineRequest::default;
        assert_eq!(read(&timeline, &none()), []);
        assert_eq!(read(&timeline, &TimelineRequest { leases: vec![1], ..none() }), all[..1]);
        assert_eq!(read(&timeline, &TimelineRequest { key: "a\"b".into(), ..none() }), all[2..]);
        let span = TimelineRequest { expired_since_unix_ms: 2, expired_until_unix_ms: 31, ..none() };
        assert_eq!(read(&timeline, &span), all[1..]);
    }

    #[test]
    fn name_of_a_lock_selects_the_leases_of_its_clients() {
        let (_directory, mut timeline) = open();
        let all = [expiry(26, "job/1a"), expiry(27, "job/1a"), expiry(28, "other/1c")];
        timeline.add(&all).expect("the database is not damaged");
        assert_eq!(
            read(&timeline, &TimelineRequest { key: "job".into(), ..TimelineRequest::default() }),
            all[..1]
        );
    }

    #[test]
    fn entries_displace_only_their_kind_and_leave_the_state_and_a_gap() {
        let (_directory, mut timeline) = open();
        timeline.events.bytes_max = 400;
        timeline.leases.file_bytes = 1;
        let leader = TimelineEntry::new(1, Event::Leader { term: 2, leader: Some(7) });
        timeline.add(std::slice::from_ref(&leader)).expect("the database is not damaged");
        for at_ms in 2..100 {
            timeline.add(&[expiry(at_ms, "k")]).expect("the database is not damaged");
        }
        let events = |timeline: &StoredTimeline| read(timeline, &TimelineRequest::default());
        assert_eq!(
            events(&timeline),
            [leader.clone(), TimelineEntry::new(35, Event::Dropped { of_leases: true })]
        );
        for at_ms in 100..120 {
            timeline
                .add(&[TimelineEntry::new(at_ms, Event::Paused { ms: 900 })])
                .expect("the database is not damaged");
        }
        let kept = events(&timeline);
        assert_eq!(kept[0], leader);
        assert_eq!(kept[2], TimelineEntry::new(kept[3].at_ms - 1, Event::Dropped { of_leases: false }));
        assert!(kept.len() < 10 && timeline.events.bytes <= 400, "{kept:?}");
    }
}

//! The events in the database of the journal. Each kind has a tree and a limit of its own.
//!
//! Shape: the key of an event is its time (ms) and a number that rises, both big endian. The tree `gaps` contains, by
//! the name of a kind, the time of the newest event that was dropped.

use holdfast_api::proto::holdfast::v1::{Event, EventKind, Gap};
use prost::Message;
use sled::{Db, Tree};

use super::store::number;

/// The name of the tree of each kind, and how many events it keeps. Earlier releases kept all kinds in `events`.
const KINDS: [(EventKind, &str, usize); 3] = [
    (EventKind::Action, "events", 10_000),
    (EventKind::Slow, "slow", 1000),
    (EventKind::Refused, "refused", 1000),
];

/// The events of all kinds.
pub struct JournalEvents {
    /// Generates the numbers in keys.
    db: Db,
    kinds: Vec<Kind>,
    gaps: Tree,
}

/// The events of one kind.
struct Kind {
    kind: EventKind,
    tree: Tree,
    count: usize,
    count_max: usize,
}

impl JournalEvents {
    pub fn open(db: &Db) -> sled::Result<JournalEvents> {
        let mut kinds = Vec::new();
        for (kind, name, count_max) in KINDS {
            let tree = db.open_tree(name)?;
            kinds.push(Kind { kind, count: tree.len(), tree, count_max });
        }
        Ok(JournalEvents { db: db.clone(), kinds, gaps: db.open_tree("gaps")? })
    }

    /// Adds an event. If its kind is at its limit, drops the oldest event of that kind.
    pub fn add(&mut self, kind: EventKind, event: &Event) -> sled::Result<()> {
        let key = [event.unix_ms.to_be_bytes(), self.db.generate_id()?.to_be_bytes()].concat();
        let events = self.kinds.iter_mut().find(|events| events.kind == kind).expect("each kind has a tree");
        events.tree.insert(key, event.encode_to_vec())?;
        events.count += 1;
        if events.count > events.count_max
            && let Some((oldest, _)) = events.tree.pop_min()?
        {
            events.count -= 1;
            self.add_gap(kind, number(&oldest).cast_signed())?;
        }
        Ok(())
    }

    /// Records that an event of this kind and time was dropped.
    pub fn add_gap(&mut self, kind: EventKind, unix_ms: i64) -> sled::Result<()> {
        if self.gap_until(kind)?.is_none_or(|until| until < unix_ms) {
            self.gaps.insert(kind.as_str_name(), &unix_ms.to_be_bytes())?;
        }
        Ok(())
    }

    fn gap_until(&self, kind: EventKind) -> sled::Result<Option<i64>> {
        Ok(self.gaps.get(kind.as_str_name())?.map(|until| number(&until).cast_signed()))
    }

    /// Returns all events since this time, oldest first, and the kinds of which some are missing.
    pub fn since(&self, unix_ms: i64) -> sled::Result<(Vec<Event>, Vec<Gap>)> {
        let mut rows = Vec::new();
        let mut gaps = Vec::new();
        for Kind { kind, tree, .. } in &self.kinds {
            for row in tree.range(unix_ms.max(0).to_be_bytes()..) {
                rows.push(row?);
            }
            if let Some(until_unix_ms) = self.gap_until(*kind)?.filter(|until| *until >= unix_ms) {
                gaps.push(Gap { kind: (*kind).into(), until_unix_ms });
            }
        }
        rows.sort();
        // Events that cannot be decoded were written by another release, and are skipped.
        let events = rows.iter().filter_map(|(_, event)| Event::decode(&event[..]).ok());
        Ok((events.collect(), gaps))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> JournalEvents {
        let db = sled::Config::new().temporary(true).open().expect("the database is created");
        JournalEvents::open(&db).expect("the database is not damaged")
    }

    /// `took_ms` identifies the event.
    fn add(events: &mut JournalEvents, kind: EventKind, unix_ms: i64, took_ms: i64) {
        events
            .add(kind, &Event { unix_ms, took_ms, ..Event::default() })
            .expect("the database is not damaged");
    }

    fn since(events: &JournalEvents, unix_ms: i64) -> (Vec<i64>, Vec<(EventKind, i64)>) {
        let (events, gaps) = events.since(unix_ms).expect("the database is not damaged");
        let gaps = gaps.iter().map(|gap| (gap.kind(), gap.until_unix_ms));
        (events.iter().map(|event| event.took_ms).collect(), gaps.collect())
    }

    #[test]
    fn events_of_all_kinds_are_returned_in_order() {
        let mut events = open();
        add(&mut events, EventKind::Action, 9, 4);
        // The clock was set back.
        add(&mut events, EventKind::Refused, 5, 1);
        add(&mut events, EventKind::Action, 5, 2);
        add(&mut events, EventKind::Action, 5, 3);
        assert_eq!(since(&events, 0), (vec![1, 2, 3, 4], vec![]));
        assert_eq!(since(&events, 6), (vec![4], vec![]));
    }

    #[test]
    fn events_displace_only_those_of_their_kind_and_leave_a_gap() {
        let mut events = open();
        add(&mut events, EventKind::Action, 1, -1);
        for unix_ms in 1..=1007 {
            add(&mut events, EventKind::Refused, unix_ms, unix_ms);
        }
        let kept = [-1].into_iter().chain(8..=1007).collect();
        assert_eq!(since(&events, 0), (kept, vec![(EventKind::Refused, 7)]));
        assert_eq!(since(&events, 8).1, [], "nothing is missing after the gap");
        events.add_gap(EventKind::Refused, 3).expect("the database is not damaged");
        assert_eq!(since(&events, 7).1, [(EventKind::Refused, 7)]);
    }
}

//! The rules of the store, with one test for each.

mod model;

use std::ops::ControlFlow;

use super::node::NODE_MAX;
use super::{HashRun, Mvcc, RecordRef, ValueRef};
use crate::base::{KeyRange, KeyValue, LeaseId, Value};

const NO_LEASE: LeaseId = LeaseId(0);

/// Makes one main revision of puts (`Some`) and deletions.
fn write(mvcc: &mut Mvcc, changes: &[(&str, Option<&str>)]) -> i64 {
    mvcc.begin();
    for &(key, text) in changes {
        match text {
            Some(text) => mvcc.put(key.as_bytes(), text.as_bytes(), NO_LEASE),
            None => mvcc.delete(key.as_bytes()),
        };
    }
    mvcc.end();
    mvcc.revision()
}

fn finish(mvcc: &mut Mvcc) {
    assert!(mvcc.compact_step(&mut u32::MAX.clone()));
    assert!(!mvcc.is_compacting());
}

/// The history: main, sub, key, and whether it is a put.
fn history(mvcc: &Mvcc) -> Vec<(i64, u32, String, bool)> {
    let name = |record: RecordRef| String::from_utf8_lossy(record.key).into_owned();
    mvcc.history(0, 0).map(|r| (r.main, r.sub, name(r), !r.is_tombstone())).collect()
}

fn scan(mvcc: &Mvcc, rev: i64) -> Vec<String> {
    let mut keys = Vec::new();
    let rest = mvcc.scan(&KeyRange::all(), rev, None, &mut 10_000, &mut |record| {
        keys.push(String::from_utf8_lossy(record.key).into_owned());
        ControlFlow::Continue(())
    });
    assert_eq!(rest, None);
    keys
}

fn hash(mvcc: &Mvcc, rev: i64, compact: i64) -> u32 {
    HashRun::new(rev, compact).step(mvcc, &mut 1000).expect("enough work")
}

fn put(main: i64, sub: u32, key: &str) -> (i64, u32, String, bool) {
    (main, sub, key.to_owned(), true)
}

fn tombstone(main: i64, sub: u32, key: &str) -> (i64, u32, String, bool) {
    (main, sub, key.to_owned(), false)
}

#[test]
fn empty_store_is_at_revision_one_and_never_compacted() {
    let mvcc = Mvcc::new();
    assert_eq!((mvcc.revision(), mvcc.compact_revision(), mvcc.live_keys()), (1, -1, 0));
    assert_eq!((mvcc.bytes(), mvcc.is_compacting()), (0, false));
}

#[test]
fn all_changes_of_a_write_share_one_revision() {
    let mut mvcc = Mvcc::new();
    assert_eq!(write(&mut mvcc, &[("a", Some("1")), ("b", Some("2")), ("a", Some("3"))]), 2);
    assert_eq!(write(&mut mvcc, &[]), 2);
    assert_eq!(write(&mut mvcc, &[("missing", None)]), 2);
    assert_eq!(history(&mvcc), [put(2, 0, "a"), put(2, 1, "b"), put(2, 2, "a")]);
}

#[test]
fn put_counts_versions_within_its_generation() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    mvcc.begin();
    let before = mvcc.put(b"k", b"2", LeaseId(9)).expect("the key exists").to_record();
    assert_eq!((before.main, before.create, before.version, &before.value[..]), (2, 2, 1, &b"1"[..]));
    mvcc.end();
    let expected = KeyValue {
        key: b"k"[..].into(),
        value: Value::from_static(b"2"),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        lease: LeaseId(9),
    };
    assert_eq!(mvcc.get(b"k", 3).map(RecordRef::to_kv), Some(expected));
    assert_eq!(mvcc.get(b"k", 2), Some(before.as_ref()));
}

#[test]
fn put_after_delete_begins_a_generation() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", Some("2"))]);
    assert_eq!(write(&mut mvcc, &[("k", None)]), 4);
    assert_eq!(mvcc.get(b"k", 4), None);
    write(&mut mvcc, &[("k", Some("3"))]);
    let now = mvcc.get(b"k", 5).expect("the key exists");
    assert_eq!((now.create, now.main, now.version), (5, 5, 1));
    assert_eq!(mvcc.get(b"k", 3).map(|record| record.version), Some(2));
}

#[test]
fn tombstone_shows_key_and_mod_revision_only() {
    let mut mvcc = Mvcc::new();
    mvcc.begin();
    mvcc.put(b"k", b"1", LeaseId(9));
    mvcc.end();
    write(&mut mvcc, &[("k", None)]);
    let tombstone = mvcc.history(3, 0).next().expect("the tombstone is in the history").to_kv();
    let key = b"k"[..].into();
    let value = Value::new();
    let expected = KeyValue { key, value, create_revision: 0, mod_revision: 3, version: 0, lease: NO_LEASE };
    assert_eq!(tombstone, expected);
}

#[test]
fn delete_then_put_in_one_revision_begins_a_generation() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", Some("2"))]);
    write(&mut mvcc, &[("k", None), ("k", Some("3"))]);
    assert_eq!(history(&mvcc)[2..], [tombstone(4, 0, "k"), put(4, 1, "k")]);
    let now = mvcc.get(b"k", 4).expect("the key exists");
    assert_eq!((now.create, now.main, now.version), (4, 4, 1));
}

#[test]
fn put_then_delete_in_one_revision_are_both_in_history() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", Some("2")), ("k", None)]);
    assert_eq!(history(&mvcc)[1..], [put(3, 0, "k"), tombstone(3, 1, "k")]);
    let put = mvcc.history(3, 0).next().expect("the put is in the history");
    assert_eq!((put.create, put.version), (2, 2));
    assert_eq!((mvcc.get(b"k", 3), mvcc.live_keys()), (None, 0));
}

#[test]
fn open_revision_is_visible_only_to_reads_at_that_revision() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("a", Some("1")), ("b", Some("1"))]);
    mvcc.begin();
    mvcc.delete(b"a");
    mvcc.put(b"c", b"2", NO_LEASE);
    assert_eq!(
        (scan(&mvcc, 2), scan(&mvcc, 3)),
        (vec!["a".into(), "b".into()], vec!["b".into(), "c".into()])
    );
    let mut counts = [0, 0];
    assert_eq!(mvcc.count(&KeyRange::all(), 2, None, &mut 10, &mut counts[0]), None);
    assert_eq!(mvcc.count(&KeyRange::all(), 3, None, &mut 10, &mut counts[1]), None);
    assert_eq!((counts, mvcc.changes()), ([2, 2], 2));
    assert_eq!(history(&mvcc).len(), 2);
    assert!(mvcc.end());
    assert_eq!(history(&mvcc).len(), 4);
}

#[test]
fn scan_continues_where_its_work_limit_was_reached() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("a", Some("1")), ("b", Some("1"))]);
    let mut visited = Vec::new();
    let mut visit = |record: RecordRef| {
        visited.push(record.key[0]);
        ControlFlow::Continue(())
    };
    let resume = mvcc.scan(&KeyRange::all(), 2, None, &mut 0, &mut visit).expect("the scan is not finished");
    let resume =
        mvcc.scan(&KeyRange::all(), 2, Some(&resume), &mut 1, &mut visit).expect("the scan is not finished");
    // Later keys are found even if the key at which the scan stopped was deleted.
    write(&mut mvcc, &[("a", None), ("aa", Some("1")), ("b", None)]);
    assert_eq!(mvcc.scan(&KeyRange::all(), 2, Some(&resume), &mut 10, &mut visit), None);
    assert_eq!(visited, b"ab");
}

#[test]
fn compaction_keeps_the_newest_earlier_change_and_all_later_ones() {
    let mut mvcc = Mvcc::new();
    for _ in 0..4 {
        write(&mut mvcc, &[("k", Some("1"))]);
    }
    write(&mut mvcc, &[("other", Some("1"))]);
    mvcc.compact(4);
    assert_eq!(mvcc.compact_revision(), 4);
    assert!(mvcc.get(b"k", 4).is_some());
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [put(4, 0, "k"), put(5, 0, "k"), put(6, 0, "other")]);
    assert_eq!(mvcc.get(b"k", 4).map(|record| record.version), Some(3));
}

#[test]
fn compaction_removes_older_tombstones_and_their_keys() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", None)]);
    write(&mut mvcc, &[("other", Some("1"))]);
    mvcc.compact(4);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [put(4, 0, "other")]);
    assert!(mvcc.index.get(b"k", &mvcc.history).is_none());
}

#[test]
fn tombstone_at_the_compact_revision_stays_until_the_next_compaction() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", None)]);
    write(&mut mvcc, &[("other", Some("1"))]);
    mvcc.compact(3);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [tombstone(3, 0, "k"), put(4, 0, "other")]);
    mvcc.compact(4);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [put(4, 0, "other")]);
}

/// Enough keys for many leaves, all put in one revision.
fn many_keys() -> (Mvcc, Vec<String>) {
    let keys: Vec<_> = (0..1000).map(|n| format!("key-{n:04}")).collect();
    let mut mvcc = Mvcc::new();
    let puts: Vec<_> = keys.iter().map(|key| (&key[..], Some("text"))).collect();
    assert_eq!(write(&mut mvcc, &puts), 2);
    (mvcc, keys)
}

#[test]
fn next_compaction_removes_tombstones_in_unchanged_subtrees() {
    let (mut mvcc, keys) = many_keys();
    write(&mut mvcc, &[(&keys[500], None)]);
    mvcc.compact(3);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc).len(), keys.len());
    write(&mut mvcc, &[(&keys[999], Some("new"))]);
    mvcc.compact(4);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc).len(), keys.len() - 1);
    assert!(mvcc.index.get(keys[500].as_bytes(), &mvcc.history).is_none());
}

#[test]
fn compaction_removes_any_share_of_the_keys_of_a_leaf() {
    // The index has three levels with these keys.
    let keys: Vec<_> = (0..20_000).map(|n| format!("key-{n:05}")).collect();
    let patterns: [fn(usize) -> bool; 4] = [|_| true, |n| n % 2 == 0, |n| n % 500 > 0, |n| n % 700 > 300];
    for is_deleted in patterns {
        for slice in [1, 50, u32::MAX] {
            let select =
                |wanted| (0..keys.len()).filter(move |n| is_deleted(*n) == wanted).map(|n| &keys[n][..]);
            let mut mvcc = Mvcc::new();
            write(&mut mvcc, &keys.iter().map(|key| (&key[..], Some("text"))).collect::<Vec<_>>());
            write(&mut mvcc, &select(true).map(|key| (key, None)).collect::<Vec<_>>());
            let revision = write(&mut mvcc, &[("last", Some("text"))]);
            mvcc.compact(revision);
            while !mvcc.compact_step(&mut slice.clone()) {}

            mvcc.assert_invariants();
            let kept: Vec<_> = select(false).chain(["last"]).collect();
            assert_eq!(history(&mvcc).iter().map(|(_, _, key, _)| key).collect::<Vec<_>>(), kept);
            assert_eq!(mvcc.index.live(), kept.len() as u64);
        }
    }
}

#[test]
fn scan_at_a_past_revision_finds_deleted_keys() {
    let (mut mvcc, keys) = many_keys();
    let deletes: Vec<_> = keys.iter().map(|key| (&key[..], None)).collect();
    write(&mut mvcc, &deletes);
    assert_eq!(scan(&mvcc, 2), keys);
    assert!(scan(&mvcc, 3).is_empty());
    // Leaves without an existing key are skipped.
    let mut work = NODE_MAX as u32 + 20;
    let none = &mut |_: RecordRef| ControlFlow::Break(());
    assert_eq!(mvcc.scan(&KeyRange::all(), 3, None, &mut work, none), None);
    assert!(work > 0);
}

#[test]
fn compaction_of_few_changes_visits_few_keys() {
    let (mut mvcc, keys) = many_keys();
    write(&mut mvcc, &[(&keys[500], Some("new"))]);
    mvcc.compact(3);
    finish(&mut mvcc);
    write(&mut mvcc, &[(&keys[900], Some("new"))]);
    mvcc.compact(4);
    let mut work = 1000;
    assert!(mvcc.compact_step(&mut work));
    assert_eq!(history(&mvcc).len(), keys.len());
    assert!(work > 1000 - 3 * NODE_MAX as u32, "{work} of 1000 left");
}

#[test]
fn tombstone_at_the_compact_revision_stays_with_a_later_put() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    write(&mut mvcc, &[("k", Some("2")), ("k", None), ("k", Some("3"))]);
    mvcc.compact(3);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [tombstone(3, 1, "k"), put(3, 2, "k")]);
    assert_eq!(mvcc.get(b"k", 3).map(|record| record.sub), Some(2));
    write(&mut mvcc, &[("other", Some("1"))]);
    mvcc.compact(4);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [put(3, 2, "k"), put(4, 0, "other")]);
}

#[test]
fn compaction_at_revision_zero_removes_nothing() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("k", Some("1"))]);
    mvcc.compact(0);
    finish(&mut mvcc);
    assert_eq!((mvcc.compact_revision(), history(&mvcc).len()), (0, 1));
}

#[test]
fn compaction_at_the_current_revision_keeps_existing_keys() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("a", Some("1")), ("b", Some("1"))]);
    write(&mut mvcc, &[("a", Some("2"))]);
    mvcc.compact(3);
    finish(&mut mvcc);
    assert_eq!(scan(&mvcc, 3), ["a", "b"]);
    assert_eq!((mvcc.revision(), history(&mvcc).len()), (3, 2));
    mvcc.history.check();
}

#[test]
fn compaction_can_start_during_the_removal_of_the_previous_one() {
    let mut mvcc = Mvcc::new();
    for n in 0..6 {
        write(&mut mvcc, &[("k", if n == 2 { None } else { Some("1") })]);
    }
    mvcc.compact(4);
    assert!(!mvcc.compact_step(&mut 2));
    mvcc.compact(6);
    finish(&mut mvcc);
    assert_eq!(history(&mvcc), [put(6, 0, "k"), put(7, 0, "k")]);
}

#[test]
fn removal_continues_while_a_revision_is_open() {
    let mut mvcc = Mvcc::new();
    for _ in 0..3 {
        write(&mut mvcc, &[("k", Some("1"))]);
    }
    mvcc.compact(4);
    mvcc.begin();
    mvcc.put(b"k", b"2", NO_LEASE);
    assert!(!mvcc.compact_step(&mut 2));
    mvcc.delete(b"k");
    while !mvcc.compact_step(&mut 1) {}
    mvcc.end();
    assert_eq!(history(&mvcc), [put(4, 0, "k"), put(5, 0, "k"), tombstone(5, 1, "k")]);
}

#[test]
fn compaction_frees_the_memory_of_overwritten_values() {
    let mut mvcc = Mvcc::new();
    let keys: Vec<_> = (0..5000).map(|n| format!("key-{n:05}")).collect();
    let mut single = (0, 0);
    for round in 0..4 {
        for key in &keys {
            write(&mut mvcc, &[(key, Some("text"))]);
        }
        if round == 0 {
            single = (mvcc.bytes(), mvcc.history.check().0);
        }
    }
    #[expect(clippy::disallowed_types, reason = "the ratio is not part of a state")]
    let times = |bytes: u64| bytes as f64 / single.0 as f64;
    assert!((4.0..4.2).contains(&times(mvcc.bytes())), "{}", times(mvcc.bytes()));
    mvcc.compact(mvcc.revision());
    while !mvcc.compact_step(&mut 100) {}
    let chunks = mvcc.history.check().0;
    assert!((1.0..1.05).contains(&times(mvcc.bytes())), "{}", times(mvcc.bytes()));
    assert!(chunks <= single.1 + 3, "{chunks} chunks, {} at first", single.1);
}

#[test]
fn readers_share_the_allocation_of_a_long_value_only() {
    let mut mvcc = Mvcc::new();
    let text = "v".repeat(2000);
    for (length, is_shared) in [(500, false), (2000, true)] {
        write(&mut mvcc, &[("k", Some(&text[..length]))]);
        let value = || mvcc.get(b"k", mvcc.revision()).expect("the key exists").to_kv().value;
        assert_eq!((value().len(), value().as_ptr() == value().as_ptr()), (length, is_shared));
    }
}

#[test]
fn hash_depends_on_every_field() {
    let value = |text: &'static str| ValueRef::Copied(text.as_bytes());
    let record = RecordRef {
        main: 5,
        sub: 0,
        key: b"key",
        value: value("text"),
        create: 3,
        version: 2,
        lease: LeaseId(7),
    };
    let variants = [
        record,
        RecordRef { main: 6, ..record },
        RecordRef { sub: 1, ..record },
        RecordRef { key: b"kez", ..record },
        RecordRef { key: b"keyt", value: value("ext"), ..record },
        RecordRef { value: value("Text"), ..record },
        RecordRef { create: 4, ..record },
        RecordRef { version: 3, ..record },
        RecordRef { lease: LeaseId(8), ..record },
        RecordRef { create: 0, version: 0, lease: NO_LEASE, value: ValueRef::EMPTY, ..record },
    ];
    let hashes = variants.map(|record| {
        let mut mvcc = Mvcc::restore(9, -1);
        mvcc.restore_record(&record);
        hash(&mvcc, 9, -1)
    });
    for (at, one) in hashes.iter().enumerate() {
        assert!(!hashes[..at].contains(one), "variant {at} has the hash of an earlier one");
    }
}

#[test]
fn hash_covers_changes_up_to_its_revision() {
    let mut mvcc = Mvcc::new();
    write(&mut mvcc, &[("a", Some("1"))]);
    let before = hash(&mvcc, 2, -1);
    write(&mut mvcc, &[("a", Some("2"))]);
    assert_eq!(hash(&mvcc, 2, -1), before);
    assert_ne!(hash(&mvcc, 3, -1), before);
}

#[test]
fn hash_excludes_tombstones_at_the_compact_revision() {
    let mut with_tombstone = Mvcc::new();
    write(&mut with_tombstone, &[("k", Some("1")), ("other", Some("1"))]);
    write(&mut with_tombstone, &[("k", None)]);
    with_tombstone.compact(3);
    let early = hash(&with_tombstone, 3, 3);
    finish(&mut with_tombstone);
    assert_eq!(hash(&with_tombstone, 3, 3), early);

    // A member that has removed the tombstone as well, as etcd did before 3.5.16.
    let mut without = Mvcc::restore(3, 3);
    let live = with_tombstone.history(0, 0).filter(|record| !record.is_tombstone());
    live.for_each(|record| without.restore_record(&record));
    assert_eq!(hash(&without, 3, 3), early);
}

#[test]
fn hash_at_the_previous_compact_revision_works_until_the_removal_starts() {
    let mut mvcc = Mvcc::new();
    for _ in 0..5 {
        write(&mut mvcc, &[("k", Some("1")), ("other", Some("2"))]);
    }
    mvcc.compact(3);
    finish(&mut mvcc);
    let expected = hash(&mvcc, 5, 3);
    mvcc.compact(5);
    assert_eq!(hash(&mvcc, 5, 3), expected);
}

#[test]
fn hash_respects_its_work_limit() {
    let mut mvcc = Mvcc::new();
    for _ in 0..10 {
        write(&mut mvcc, &[("k", Some("v"))]);
    }
    let mut run = HashRun::new(mvcc.revision(), -1);
    let slices = (1..20).find(|_| run.step(&mvcc, &mut 3).is_some());
    assert_eq!(slices, Some(4));
}

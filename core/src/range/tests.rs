//! Ranges, with one test for each rule. A name like `q01_...` contains the number of a rule in
//! docs/reference/quirks.md.

use super::*;
use crate::base::KeyValue;
use crate::base::LeaseId;
use crate::kv_fixture::{Kv, bytes, keys, put_of, range_of, text};
use crate::request::PutRequest;

/// The keys c, b and a are put in this order, then c twice more. Mod revisions: a 4, b 3, c 6; versions: 1, 1, 3.
fn store() -> Kv {
    let mut kv = Kv::new();
    for (key, value) in [("c", "1"), ("b", "3"), ("a", "2"), ("c", "1"), ("c", "1")] {
        kv.put(key, value);
    }
    kv
}

fn abc() -> RangeRequest {
    range_of("a", "d")
}

fn sorted(sort_order: SortOrder, sort_target: SortTarget) -> RangeRequest {
    RangeRequest { sort_order, sort_target, ..abc() }
}

/// The keys of a response, and whether there are more.
fn page(kv: &mut Kv, request: RangeRequest) -> (String, bool) {
    let response = kv.range(request).expect("legal");
    (keys(&response).concat(), response.more)
}

#[test]
fn q01_fresh_store_is_at_revision_one() {
    let mut kv = Kv::new();
    let response = kv.range(range_of("a", "")).expect("legal");
    assert_eq!(response, RangeResponse { header: response.header, ..Default::default() });
    assert_eq!(response.header.revision, 1);
    assert_eq!(kv.put("a", "x"), 2);
}

#[test]
fn q02_header_has_the_current_revision_not_the_requested_one() {
    let mut kv = Kv::new();
    for value in ["1", "2", "3"] {
        kv.put("a", value);
    }
    let response = kv.range(RangeRequest { revision: 2, ..range_of("a", "") }).expect("legal");
    assert_eq!((response.header.revision, response.kvs[0].mod_revision), (4, 2));
    assert_eq!(text(&response.kvs[0].value), "1");
}

#[test]
fn more_reports_keys_after_the_limit() {
    let mut kv = store();
    let limited = |limit| RangeRequest { limit, ..abc() };
    assert_eq!(page(&mut kv, limited(2)), ("ab".into(), true));
    assert_eq!(page(&mut kv, limited(3)), ("abc".into(), false));
    assert_eq!(page(&mut kv, limited(0)), ("abc".into(), false));
    assert_eq!(page(&mut kv, limited(-1)), ("abc".into(), false));
    assert_eq!(page(&mut kv, limited(i64::MAX)), ("abc".into(), false));
}

#[test]
fn q19_count_ignores_limit_and_filters() {
    let mut kv = store();
    let current = kv.mvcc.revision();
    let filtered = RangeRequest { limit: 1, min_mod_revision: current, ..abc() };
    let response = kv.range(filtered).expect("legal");
    assert_eq!((keys(&response).concat(), response.count, response.more), ("c".into(), 3, false));
    let limited = kv.range(RangeRequest { limit: 1, ..abc() }).expect("legal");
    assert_eq!((limited.count, limited.more), (3, true));
    let keys_only = kv.range(RangeRequest { limit: 1, keys_only: true, ..abc() }).expect("legal");
    assert_eq!(keys_only.count, 3);
}

#[test]
fn q20_count_only_ignores_limit_order_and_filters() {
    let mut kv = store();
    let plain = RangeRequest { count_only: true, limit: 1, ..abc() };
    let filtered = RangeRequest { max_mod_revision: -1, sort_order: SortOrder::Descend, ..plain.clone() };
    for request in [plain, filtered] {
        let response = kv.range(request).expect("legal");
        assert_eq!((response.count, response.more, response.kvs.len()), (3, false, 0));
    }
}

#[test]
fn revision_filters_are_inclusive() {
    let mut kv = store();
    let mut filtered = |min_mod_revision, max_mod_revision, min_create_revision, max_create_revision| {
        let bounds = RangeRequest {
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            ..abc()
        };
        page(&mut kv, bounds).0
    };
    assert_eq!(filtered(4, 0, 0, 0), "ac");
    assert_eq!(filtered(0, 4, 0, 0), "ab");
    assert_eq!(filtered(4, 4, 0, 0), "a");
    assert_eq!(filtered(0, 0, 3, 0), "ab");
    assert_eq!(filtered(0, 0, 0, 2), "c");
    assert_eq!(filtered(5, 0, 3, 0), "");
    assert_eq!(filtered(0, -1, 0, 0), "");
    assert_eq!(filtered(-1, 0, -1, 0), "abc");
}

#[test]
fn limit_applies_after_the_filters() {
    let mut kv = store();
    let request = RangeRequest { max_mod_revision: 4, limit: 1, ..abc() };
    assert_eq!(page(&mut kv, request.clone()), ("a".into(), true));
    assert_eq!(page(&mut kv, RangeRequest { limit: 2, ..request }), ("ab".into(), false));
}

#[test]
fn every_target_can_be_sorted_in_both_directions() {
    let mut kv = store();
    let targets = [
        (SortTarget::Key, "abc", "cba"),
        (SortTarget::Version, "abc", "cab"),
        (SortTarget::Create, "cba", "abc"),
        (SortTarget::Mod, "bac", "cab"),
        (SortTarget::Value, "cab", "bac"),
    ];
    for (target, ascending, descending) in targets {
        assert_eq!(page(&mut kv, sorted(SortOrder::Ascend, target)).0, ascending, "{target:?}");
        assert_eq!(page(&mut kv, sorted(SortOrder::Descend, target)).0, descending, "{target:?}");
        assert_eq!(page(&mut kv, sorted(SortOrder::None, target)).0, ascending, "{target:?} without order");
    }
}

#[test]
fn q21_target_without_order_sorts_after_the_limit() {
    let mut kv = Kv::new();
    for key in ["c", "b", "a"] {
        kv.put(key, "v");
    }
    let limited = |order| RangeRequest { limit: 1, ..sorted(order, SortTarget::Mod) };
    assert_eq!(page(&mut kv, limited(SortOrder::None)), ("b".into(), true));
    assert_eq!(page(&mut kv, limited(SortOrder::Ascend)), ("c".into(), true));
    assert_eq!(page(&mut kv, limited(SortOrder::Descend)), ("a".into(), true));
    let filtered = RangeRequest { min_mod_revision: 1, ..limited(SortOrder::None) };
    assert_eq!(page(&mut kv, filtered), ("c".into(), true), "with a filter, the limit applies after sorting");
}

#[test]
fn q22_keys_only_keeps_the_lease_whatever_the_order() {
    let mut kv = Kv::new();
    kv.grant(7);
    kv.put_leased("k", "v", 7);
    kv.put_leased("k", "v", 7);
    kv.put("k", "v");
    let keys_only = RangeRequest { keys_only: true, revision: 3, ..range_of("k", "") };
    for sort_target in [SortTarget::Key, SortTarget::Mod, SortTarget::Value] {
        for sort_order in [SortOrder::None, SortOrder::Descend] {
            let request = RangeRequest { sort_target, sort_order, ..keys_only.clone() };
            let found = kv.range(request).expect("legal").kvs[0].clone();
            assert_eq!((found.version, found.create_revision, found.mod_revision), (2, 2, 3));
            assert_eq!((found.lease, found.value.len()), (LeaseId(7), 0), "{sort_target:?} {sort_order:?}");
        }
    }
    let now = kv.range(RangeRequest { revision: 0, ..keys_only }).expect("legal").kvs[0].clone();
    assert_eq!((now.version, now.lease), (3, LeaseId(0)), "the last put detached the key");
}

#[test]
fn keys_only_can_be_sorted_by_value() {
    let mut kv = store();
    let by_value = RangeRequest { keys_only: true, ..sorted(SortOrder::Descend, SortTarget::Value) };
    let response = kv.range(by_value).expect("legal");
    assert_eq!(keys(&response).concat(), "bac");
    assert!(response.kvs.iter().all(|kv| kv.value.is_empty()));
    let none = kv.range(RangeRequest { keys_only: true, ..range_of("x", "z") }).expect("legal");
    assert_eq!((none.count, none.kvs.len()), (0, 0));
}

#[test]
fn q23_range_is_empty_if_its_end_is_not_after_its_key() {
    let mut kv = store();
    for (key, end) in [("b", "a"), ("b", "b")] {
        let response = kv.range(range_of(key, end)).expect("legal");
        assert_eq!((response.kvs.len(), response.count, response.more), (0, 0, false));
        let counted = kv.range(RangeRequest { count_only: true, ..range_of(key, end) }).expect("legal");
        assert_eq!(counted.count, 0);
    }
}

#[test]
fn range_end_of_one_zero_byte_includes_the_last_key() {
    let mut kv = store();
    assert_eq!(page(&mut kv, range_of("b", "\0")).0, "bc");
    assert_eq!(page(&mut kv, range_of("\0", "\0")).0, "abc");
    assert_eq!(page(&mut kv, range_of("b", "")).0, "b");
}

#[test]
fn q24_compact_revision_is_readable_and_earlier_ones_are_not() {
    let mut kv = store();
    kv.compact(5);
    let at = |revision| RangeRequest { revision, ..abc() };
    let response = kv.range(at(5)).expect("retained");
    assert_eq!(response.kvs.iter().map(|kv| kv.mod_revision).collect::<Vec<_>>(), [4, 3, 5]);
    assert_eq!(kv.range(at(4)), Err(Status::Compacted));
    assert_eq!(kv.range(at(7)), Err(Status::FutureRev));
    assert_eq!(kv.range(at(-1)).map(|response| response.count), Ok(3));
}

#[test]
fn past_revision_returns_the_key_as_it_was() {
    let mut kv = Kv::new();
    kv.grant(3);
    kv.put_leased("k", "old", 3);
    kv.revoke(3);
    kv.put("k", "new");
    let then = kv.range(RangeRequest { revision: 2, ..range_of("k", "") }).expect("retained").kvs;
    assert_eq!((then[0].version, then[0].lease, text(&then[0].value).as_str()), (1, LeaseId(3), "old"));
    assert_eq!(kv.range(RangeRequest { revision: 3, ..range_of("k", "") }).expect("retained").count, 0);
    let now = kv.range(range_of("k", "")).expect("legal").kvs;
    assert_eq!((now[0].version, now[0].create_revision, now[0].lease), (1, 4, LeaseId(0)));
}

/// 20,000 keys with repeating values, which the sorter splits into five runs.
fn large() -> Kv {
    let mut kv = Kv::new();
    for n in 0..20_000_u64 {
        let value = format!("{:03}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 55);
        kv.put_request(put_of(&format!("{n:05}"), &value, 0)).expect("legal");
    }
    kv
}

#[test]
fn large_sort_is_correct_and_sliced() {
    let kv = large();
    let mut expected: Vec<KeyValue> = Vec::new();
    let collected = all_keys(&kv.mvcc);
    expected.extend(collected);
    expected.sort_by(|a, b| b.value.cmp(&a.value).then_with(|| a.key.cmp(&b.key)));
    for limit in [0, 1, 10, 4096, 4097, 9000, 20_000, 30_000] {
        let request = RangeRequest {
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Value,
            limit,
            ..range_of("0", "\0")
        };
        let mut run = RangeRun::new(&request, kv.mvcc.revision());
        let mut steps = 0;
        let response = loop {
            let mut work = 500;
            steps += 1;
            if let Some(response) = run.step(&kv.mvcc, &mut work) {
                break response;
            }
        };
        let returned = if limit == 0 { 20_000 } else { (limit as usize).min(20_000) };
        assert!(response.kvs == expected[..returned], "limit {limit}");
        assert_eq!((response.count, response.more), (20_000, returned < 20_000));
        // Reading alone takes 20,000 / 500 steps, and no step may do the work of many.
        assert!(steps >= 40, "{steps} steps with limit {limit}");
    }
}

fn all_keys(mvcc: &Mvcc) -> Vec<KeyValue> {
    let mut kvs = Vec::new();
    let all = KeyRange::all();
    let rest = mvcc.scan(&all, mvcc.revision(), None, &mut u32::MAX.clone(), &mut |record| {
        kvs.push(record.to_kv());
        ControlFlow::Continue(())
    });
    assert_eq!(rest, None);
    kvs
}

#[test]
fn writes_between_the_steps_do_not_affect_a_range() {
    let mut kv = store();
    let request = RangeRequest { sort_order: SortOrder::Descend, ..range_of("a", "\0") };
    let pinned = kv.mvcc.revision();
    let expected = kv.range(request.clone()).expect("legal");
    let mut run = RangeRun::new(&request, pinned);
    assert_eq!(run.revision(), pinned);
    let response = loop {
        if let Some(response) = run.step(&kv.mvcc, &mut 1) {
            break response;
        }
        kv.put("aa", "later");
        kv.delete("b", "");
        kv.put_request(PutRequest { value: bytes("other"), ..put_of("c", "", 0) }).expect("legal");
    };
    assert_eq!(response.kvs, expected.kvs);
    assert_eq!(response.count, 3);
}

#[test]
fn step_without_work_does_nothing() {
    let kv = store();
    for request in [abc(), RangeRequest { count_only: true, ..abc() }, RangeRequest { limit: 1, ..abc() }] {
        let mut run = RangeRun::new(&request, kv.mvcc.revision());
        for _ in 0..5 {
            assert_eq!(run.step(&kv.mvcc, &mut 0), None);
        }
        assert!(run.step(&kv.mvcc, &mut 100).is_some());
    }
}

/// A store with 64 equal values of 64 KiB.
fn long_values() -> Kv {
    let mut kv = Kv::new();
    let value = "v".repeat(64 << 10);
    for n in 0..64 {
        kv.put(&format!("{n:02}"), &value);
    }
    kv
}

/// The number of slices of 128 units until `step` returns true.
fn slices_of(mut step: impl FnMut(&mut u32) -> bool) -> usize {
    1 + std::iter::repeat_with(|| step(&mut 128)).take_while(|is_done| !is_done).count()
}

#[test]
fn long_values_count_as_work() {
    let kv = long_values();
    let slices_of_range = |request| {
        let mut run = RangeRun::new(&request, kv.mvcc.revision());
        slices_of(|work| run.step(&kv.mvcc, work).is_some())
    };
    let all = range_of("0", "\0");
    assert_eq!(slices_of_range(all.clone()), 32);
    assert_eq!(slices_of_range(RangeRequest { count_only: true, ..all.clone() }), 1);
    let by_value = RangeRequest { sort_order: SortOrder::Ascend, sort_target: SortTarget::Value, ..all };
    assert!(slices_of_range(by_value) >= 128, "each key enters and leaves the heap in a slice of its own");
    let mut hash = crate::mvcc::HashRun::new(kv.mvcc.revision(), -1);
    assert_eq!(slices_of(|work| hash.step(&kv.mvcc, work).is_some()), 32);
}

#[test]
fn sort_keeps_no_more_keys_than_its_limit() {
    let kv = long_values();
    let newest = RangeRequest {
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Mod,
        limit: 2,
        ..range_of("0", "\0")
    };
    let mut run = RangeRun::new(&newest, kv.mvcc.revision());
    let response = loop {
        assert!(run.held_bytes() < 3 * (64 << 10), "{} bytes", run.held_bytes());
        if let Some(response) = run.step(&kv.mvcc, &mut 1) {
            break response;
        }
    };
    assert_eq!(keys(&response), ["63", "62"]);
}

//! Writes and txns, with one test for each rule. A name like `q13_...` contains the number of a rule in
//! docs/reference/quirks.md.

mod model;

use super::*;
use crate::kv_fixture::*;
use crate::request::ResponseOp;
use crate::request::{
    Compare, CompareResult, CompareTarget, CompareUnion, Header, RangeRequest, RequestOp, TxnResponse,
};

fn inner_revision(op: &ResponseOp) -> i64 {
    let header = match op {
        ResponseOp::Range(range) => range.header,
        ResponseOp::Put(put) => put.header,
        ResponseOp::DeleteRange(delete) => delete.header,
        ResponseOp::Txn(txn) => txn.header,
    };
    assert_eq!(header.raft_term, 0);
    header.revision
}

fn inner_revisions(response: &TxnResponse) -> Vec<i64> {
    response.responses.iter().map(inner_revision).collect()
}

// --- revisions

#[test]
fn q03_delete_of_nothing_keeps_the_revision() {
    let mut kv = Kv::new();
    kv.put("a", "x");
    let response = kv.delete("nokey", "");
    assert_eq!((response.deleted, response.header.revision), (0, 2));
    assert_eq!(kv.history().len(), 1);
    assert_eq!(kv.delete("z", "a").deleted, 0);
    assert_eq!(kv.mvcc.revision(), 2);
}

#[test]
fn q04_put_of_an_equal_value_uses_a_revision() {
    let mut kv = Kv::new();
    assert_eq!((kv.put("a", "1"), kv.put("a", "1")), (2, 3));
    let touched = kv.put_request(put_flags("a", "", 0, true, true)).expect("the key exists");
    assert_eq!(touched.header.revision, 4);
    assert_eq!(kv.get("a").version, 3);
    assert_eq!(kv.history().len(), 3);
}

#[test]
fn txn_uses_one_revision_for_all_its_changes() {
    let mut kv = Kv::new();
    let puts = (0..128).map(|n| put(&format!("{n:03}"), "v")).collect();
    assert_eq!(kv.execute(puts).expect("legal").header, Header { revision: 2, raft_term: 0 });
    let subs: Vec<u32> = kv.history().iter().map(|record| record.1).collect();
    assert_eq!(subs, (0..128).collect::<Vec<_>>());
    let response = kv.delete("\0", "\0");
    assert_eq!((response.deleted, response.header.revision), (128, 3));
}

#[test]
fn txn_that_changes_nothing_keeps_the_revision() {
    let mut kv = Kv::new();
    kv.put("a", "x");
    let nothing = vec![delete("nokey", ""), range("a", ""), nested(vec![], vec![range("a", "")], vec![])];
    let response = kv.execute(nothing).expect("legal");
    assert_eq!((response.header.revision, kv.mvcc.revision()), (2, 2));
    assert_eq!(inner_revisions(&response), [2, 2, 0]);
    assert_eq!(kv.put("a", "y"), 3);
}

#[test]
fn q05_operation_before_the_first_change_reports_the_old_revision() {
    let mut kv = Kv::new();
    kv.put("x", "1");
    let response = kv.execute(vec![
        range("a", ""),
        delete("nokey", ""),
        put("a", "1"),
        delete("nokey", ""),
        range("a", ""),
        nested(vec![], vec![range("a", "")], vec![]),
    ]);
    let response = response.expect("legal");
    assert_eq!(response.header.revision, 3);
    assert_eq!(inner_revisions(&response), [2, 2, 3, 3, 3, 0]);
    let ResponseOp::Txn(inner) = &response.responses[5] else { panic!("expected a nested txn") };
    assert_eq!(inner_revisions(inner), [3]);
}

#[test]
fn q06_range_sees_earlier_changes_of_the_txn() {
    let mut kv = Kv::new();
    let response =
        kv.execute(vec![put("a", "x"), range("a", ""), delete("a", "\0"), range("a", "")]).expect("legal");
    let ResponseOp::Range(after_put) = &response.responses[1] else { panic!("expected a range") };
    assert_eq!((text(&after_put.kvs[0].value).as_str(), after_put.kvs[0].mod_revision), ("x", 2));
    assert_eq!(after_put.header.revision, 2);
    let ResponseOp::Range(after_delete) = &response.responses[3] else { panic!("expected a range") };
    assert_eq!((after_delete.count, after_delete.header.revision), (0, 2));
}

#[test]
fn range_at_an_explicit_revision_sees_the_state_before_the_txn() {
    let mut kv = Kv::new();
    kv.put("a", "old");
    let at = |revision| RequestOp::Range(RangeRequest { revision, ..range_of("a", "") });
    let response = kv.execute(vec![put("a", "new"), at(2), at(0)]).expect("legal");
    let values = response.responses[1..].iter().map(|op| match op {
        ResponseOp::Range(range) => text(&range.kvs[0].value),
        other => panic!("expected a range, not {other:?}"),
    });
    assert_eq!(values.collect::<Vec<_>>(), ["old", "new"]);
    assert_eq!(
        kv.execute(vec![put("a", "x"), at(4)]),
        Err(Status::FutureRev),
        "the revision of the txn itself is in the future"
    );
}

// --- compares

#[test]
fn txn_without_compares_succeeds_and_one_false_compare_is_enough() {
    let mut kv = Kv::new();
    let always = compare("k", CompareResult::Equal, CompareTarget::Version, CompareUnion::Version(0));
    let branches = |compare: Vec<Compare>| TxnRequest {
        compare,
        success: vec![put("s", "1")],
        failure: vec![put("f", "1"), range("f", "")],
    };
    let response = kv.txn(branches(vec![])).expect("legal");
    assert_eq!((response.succeeded, response.responses.len()), (true, 1));
    let response = kv.txn(branches(vec![always.clone(), false_compare(), always])).expect("legal");
    assert_eq!((response.succeeded, response.responses.len()), (false, 2));
    assert_eq!(kv.keys(), ["f", "s"]);
}

#[test]
fn compare_evaluates_the_stored_field_against_the_given_value() {
    let mut kv = Kv::new();
    kv.grant(9);
    kv.put_leased("k", "m", 9);
    kv.put_leased("k", "m", 9);
    let union = |target: CompareTarget, given: i64| match target {
        CompareTarget::Version => CompareUnion::Version(given),
        CompareTarget::Create => CompareUnion::Create(given),
        CompareTarget::Mod => CompareUnion::Mod(given),
        _ => CompareUnion::Lease(given),
    };
    let targets = [
        (CompareTarget::Version, 2),
        (CompareTarget::Create, 2),
        (CompareTarget::Mod, 3),
        (CompareTarget::Lease, 9),
    ];
    let truth = |given: i64, stored: i64| {
        [
            (CompareResult::Equal, stored == given),
            (CompareResult::NotEqual, stored != given),
            (CompareResult::Greater, stored > given),
            (CompareResult::Less, stored < given),
            (CompareResult::Unknown(7), true),
        ]
    };
    for (target, stored) in targets {
        for given in [stored - 1, stored, stored + 1] {
            for (result, expected) in truth(given, stored) {
                assert_eq!(
                    kv.is_true(compare("k", result, target, union(target, given))),
                    expected,
                    "{target:?} {given}"
                );
            }
        }
    }
    for (value, given) in [("l", 0), ("m", 1), ("ma", 2)] {
        for (result, expected) in truth(given, 1) {
            let by_value = compare("k", result, CompareTarget::Value, CompareUnion::Value(bytes(value)));
            assert_eq!(kv.is_true(by_value), expected, "{value} {result:?}");
        }
    }
}

#[test]
fn q09_nested_compares_see_the_state_before_the_txn() {
    let mut kv = Kv::new();
    let absent = compare("a", CompareResult::Equal, CompareTarget::Version, CompareUnion::Version(0));
    let response =
        kv.execute(vec![put("a", "1"), nested(vec![absent], vec![put("b", "1")], vec![])]).expect("legal");
    let ResponseOp::Txn(inner) = &response.responses[1] else { panic!("expected a nested txn") };
    assert!(inner.succeeded);
    assert_eq!(kv.keys(), ["a", "b"]);
}

#[test]
fn q10_compares_with_the_value_of_a_missing_key_are_false() {
    let mut kv = Kv::new();
    let results = [0, 1, 2, 3, 4].map(CompareResult::from);
    for result in results {
        let by_value = compare("nokey", result, CompareTarget::Value, CompareUnion::Value(bytes("x")));
        assert!(!kv.is_true(by_value), "{result:?}");
    }
    for target in [CompareTarget::Version, CompareTarget::Create, CompareTarget::Mod, CompareTarget::Lease] {
        assert!(
            kv.is_true(compare("nokey", CompareResult::Equal, target, CompareUnion::Unset)),
            "{target:?}"
        );
        assert!(!kv.is_true(compare("nokey", CompareResult::NotEqual, target, CompareUnion::Unset)));
    }
}

#[test]
fn q11_empty_range_is_compared_like_a_missing_key() {
    let mut kv = Kv::new();
    kv.put("r", "v");
    let of_range = |key: &str, end: &str, target, union| Compare {
        range_end: bytes(end),
        ..compare(key, CompareResult::Equal, target, union)
    };
    assert!(kv.is_true(of_range("p", "q", CompareTarget::Create, CompareUnion::Create(0))));
    assert!(kv.is_true(of_range("z", "a", CompareTarget::Create, CompareUnion::Create(0))));
    assert!(!kv.is_true(of_range("p", "q", CompareTarget::Value, CompareUnion::Value(bytes("")))));
    assert!(!kv.is_true(of_range("p", "s", CompareTarget::Create, CompareUnion::Create(0))));
    assert!(!kv.is_true(of_range("p", "\0", CompareTarget::Create, CompareUnion::Create(0))));
}

#[test]
fn compare_of_a_range_is_true_if_every_key_satisfies_it() {
    let mut kv = Kv::new();
    for key in ["a", "b", "c", "c"] {
        kv.put(key, "v");
    }
    let once = |end: &str| Compare {
        range_end: bytes(end),
        ..compare("a", CompareResult::Equal, CompareTarget::Version, CompareUnion::Version(1))
    };
    assert!(kv.is_true(once("c")));
    assert!(!kv.is_true(once("d")));
    assert!(!kv.is_true(once("\0")));
    kv.delete("c", "");
    assert!(kv.is_true(once("\0")));
}

#[test]
fn q12_given_value_for_another_target_counts_as_zero() {
    let mut kv = Kv::new();
    let equal = |key: &str, target, union| compare(key, CompareResult::Equal, target, union);
    let value = || CompareUnion::Value(bytes("x"));
    assert!(kv.is_true(equal("nokey", CompareTarget::Mod, value())));
    kv.put("k", "");
    assert!(!kv.is_true(equal("k", CompareTarget::Mod, value())));
    assert!(kv.is_true(equal("k", CompareTarget::Lease, CompareUnion::Version(5))));
    assert!(kv.is_true(equal("k", CompareTarget::Value, CompareUnion::Mod(5))), "empty bytes");
    assert!(kv.is_true(equal("k", CompareTarget::Unknown(8), value())));
    assert!(!kv.is_true(compare("k", CompareResult::NotEqual, CompareTarget::Unknown(8), value())));
}

// --- requests that are refused as a whole

#[test]
fn q13_errors_in_the_other_branch_are_ignored() {
    let mut kv = Kv::new();
    let leased = || RequestOp::Put(put_of("k", "v", 999));
    let request = |success, failure| TxnRequest { compare: vec![false_compare()], success, failure };
    assert!(!kv.txn(request(vec![leased()], vec![])).expect("not taken").succeeded);
    assert_eq!(kv.txn(request(vec![], vec![leased()])), Err(Status::LeaseNotFound));
    let hidden = nested(vec![false_compare()], vec![leased()], vec![put("ok", "v")]);
    assert!(kv.execute(vec![hidden]).is_ok());
    assert_eq!(
        kv.execute(vec![put("a", "v"), nested(vec![false_compare()], vec![], vec![leased()])]),
        Err(Status::LeaseNotFound)
    );
    assert_eq!((kv.keys(), kv.mvcc.revision()), (vec!["ok".to_string()], 2));
}

#[test]
fn refused_txn_changes_nothing() {
    let mut kv = Kv::new();
    for value in ["1", "2", "3", "4"] {
        kv.put("k", value);
    }
    kv.grant(5);
    kv.put_leased("k", "5", 5);
    kv.compact(4);
    let at = |revision| RequestOp::Range(RangeRequest { revision, ..range_of("k", "") });
    let bad = [
        (at(7), Status::FutureRev),
        (at(3), Status::Compacted),
        (at(-1), Status::Compacted),
        (RequestOp::Put(put_of("b", "v", 999)), Status::LeaseNotFound),
        (RequestOp::Put(put_flags("b", "", 0, true, false)), Status::KeyNotFound),
        (RequestOp::Put(put_flags("b", "x", 0, false, true)), Status::KeyNotFound),
        // The lease is checked before the key.
        (RequestOp::Put(put_flags("b", "", 999, true, false)), Status::LeaseNotFound),
    ];
    let before = kv.history();
    for (op, status) in bad {
        let ops = vec![delete("k", ""), put("a", "x"), op];
        assert_eq!(kv.execute(ops.clone()), Err(status), "{ops:?}");
        assert_eq!(
            (kv.mvcc.revision(), kv.history(), kv.keys_of(5)),
            (6, before.clone(), vec!["k".to_string()])
        );
    }
    assert!(kv.execute(vec![at(4), at(6), put("a", "x")]).is_ok());
    // The first error in the order of the operations is returned.
    assert_eq!(kv.execute(vec![at(9), RequestOp::Put(put_of("b", "v", 999))]), Err(Status::FutureRev));
}

#[test]
fn negative_revision_in_a_txn_is_compacted_only_after_a_compaction() {
    let mut kv = Kv::new();
    kv.put("a", "x");
    let at = |revision| vec![RequestOp::Range(RangeRequest { revision, ..range_of("a", "") })];
    assert!(kv.execute(at(-1)).is_ok());
    assert_eq!(kv.execute(at(-2)), Err(Status::Compacted));
    kv.compact(2);
    assert_eq!(kv.execute(at(-1)), Err(Status::Compacted));
    assert_eq!(kv.execute(at(1)), Err(Status::Compacted));
    assert!(kv.execute(at(2)).is_ok());
}

// --- put and deletion in one txn

#[test]
fn q15_delete_all_then_put_starts_a_new_generation() {
    let mut kv = Kv::new();
    kv.put("k", "1");
    kv.put("k", "2");
    let response = kv.execute(vec![delete("\0", "\0"), put("k", "3")]).expect("legal");
    assert_eq!(response.header.revision, 4);
    let new = kv.get("k");
    assert_eq!((new.version, new.create_revision, new.mod_revision), (1, 4, 4));
    assert_eq!(kv.history()[2..], [(4, 0, "k".to_string(), 0), (4, 1, "k".to_string(), 1)]);
}

#[test]
fn put_then_delete_all_removes_the_key_and_continues_its_generation() {
    let mut kv = Kv::new();
    kv.put("k", "1");
    let response = kv.execute(vec![put("k", "2"), delete("\0", "\0")]).expect("legal");
    let ResponseOp::DeleteRange(deleted) = &response.responses[1] else { panic!("expected a delete") };
    assert_eq!((deleted.deleted, text(&deleted.prev_kvs[0].value).as_str()), (1, "2"));
    assert_eq!(kv.history()[1..], [(3, 0, "k".to_string(), 2), (3, 1, "k".to_string(), 0)]);
    assert_eq!(kv.keys(), Vec::<String>::new());
}

#[test]
fn prev_kv_includes_earlier_changes_of_the_txn() {
    let mut kv = Kv::new();
    kv.put("k", "1");
    let with_prev = |value: &str| RequestOp::Put(put_flags("k", value, 0, false, false));
    let response = kv.execute(vec![with_prev("2"), delete("k", "\0")]).expect("legal");
    let ResponseOp::Put(put_response) = &response.responses[0] else { panic!("expected a put") };
    assert_eq!(put_response.prev_kv.as_ref().map(|kv| text(&kv.value)), Some("1".into()));
    let response = kv.execute(vec![delete("k", "\0"), with_prev("3")]).expect("legal");
    let ResponseOp::Put(put_response) = &response.responses[1] else { panic!("expected a put") };
    assert_eq!(put_response.prev_kv, None);
}

/// This request crashes every member of an etcd cluster, again at every restart.
#[test]
fn ignore_options_are_refused_after_a_delete_in_the_same_txn() {
    let mut kv = Kv::new();
    kv.put("k", "1");
    for (ignore_value, ignore_lease) in [(true, false), (false, true), (true, true)] {
        let touch = || RequestOp::Put(put_flags("k", "", 0, ignore_value, ignore_lease));
        let refused = Err(Status::KeyNotFound);
        assert_eq!(kv.execute(vec![delete("\0", "\0"), touch()]), refused);
        assert_eq!(kv.execute(vec![nested(vec![], vec![delete("a", "\0")], vec![]), touch()]), refused);
        assert_eq!(kv.execute(vec![delete("a", "\0"), nested(vec![], vec![touch()], vec![])]), refused);
        assert_eq!((kv.mvcc.revision(), kv.keys()), (2, vec!["k".to_string()]));
    }
    let touch = RequestOp::Put(put_flags("k", "", 0, true, false));
    assert!(kv.execute(vec![delete("l", "\0"), touch.clone()]).is_ok(), "not covered");
    assert!(kv.execute(vec![touch, delete("a", "\0")]).is_ok(), "deleted afterwards");
}

/// The static checks refuse two puts of one key, but applying a txn does not depend on that.
#[test]
fn ignore_options_work_after_a_put_in_the_same_txn() {
    let mut kv = Kv::new();
    let touch = RequestOp::Put(put_flags("k", "", 0, true, false));
    let request = |success| TxnRun::txn(TxnRequest { success, ..Default::default() });
    let run = request(vec![delete("\0", "\0"), put("k", "1"), touch.clone()]);
    assert!(kv.write(run).is_ok());
    assert_eq!(text(&kv.get("k").value), "1");
    let run = request(vec![put("k", "2"), delete("k", ""), touch]);
    assert_eq!(kv.write(run), Err(Status::KeyNotFound));
}

#[test]
fn responses_are_nested_like_the_txns() {
    let mut kv = Kv::new();
    let deep = nested(
        vec![],
        vec![nested(vec![false_compare()], vec![], vec![put("c", "3")]), range("c", "")],
        vec![],
    );
    let response = kv.execute(vec![put("a", "1"), deep, put("b", "2")]).expect("legal");
    let [ResponseOp::Put(_), ResponseOp::Txn(outer), ResponseOp::Put(_)] = &response.responses[..] else {
        panic!("each response has the kind of its operation: {response:?}");
    };
    let [ResponseOp::Txn(inner), ResponseOp::Range(read)] = &outer.responses[..] else {
        panic!("each response has the kind of its operation: {outer:?}");
    };
    assert_eq!((outer.succeeded, inner.succeeded, inner.responses.len(), read.count), (true, false, 1, 1));
    let order: Vec<String> = kv.history().into_iter().map(|record| record.2).collect();
    assert_eq!(order, ["a", "c", "b"]);
}

// --- slices and read-only txns

#[test]
fn compare_of_a_large_range_is_sliced() {
    let mut kv = Kv::new();
    for n in 0..1000 {
        kv.put(&format!("{n:04}"), "v");
    }
    let once = compare("0", CompareResult::Equal, CompareTarget::Version, CompareUnion::Version(1));
    let compare = vec![Compare { range_end: bytes("\0"), ..once }];
    let request = TxnRequest { compare, success: vec![put("x", "v")], failure: vec![] };
    let mut run = TxnRun::txn(request);
    let mut steps = 0;
    while run.step(&mut kv.mvcc, &mut kv.leases, &mut 10).is_none() {
        steps += 1;
    }
    assert!(steps >= 100, "{steps} steps");
    assert_eq!(kv.mvcc.revision(), 1002);
}

#[test]
fn compaction_during_a_read_only_txn_does_not_affect_it() {
    let mut kv = Kv::new();
    kv.put("a", "1");
    kv.put("a", "2");
    let range = RequestOp::Range(RangeRequest { revision: 2, ..range_of("a", "") });
    let request = TxnRequest { success: vec![range], ..TxnRequest::default() };
    let mut run = ReadTxnRun::new(request, &kv.mvcc);
    assert!(run.step(&kv.mvcc, &mut 0).is_none(), "the txn is not complete");
    kv.mvcc.compact(3);
    let response =
        run.step(&kv.mvcc, &mut 100).expect("complete").expect("the branch was chosen before the compaction");
    assert_eq!(inner_revisions(&response), [3]);
}

#[test]
fn read_only_txn_reads_at_its_revision() {
    let mut kv = Kv::new();
    kv.put("a", "1");
    kv.put("a", "2");
    let at = |revision| RequestOp::Range(RangeRequest { revision, ..range_of("a", "") });
    let request = TxnRequest { success: vec![at(0), at(2)], failure: vec![at(9)], ..Default::default() };
    let mut run = ReadTxnRun::new(request.clone(), &kv.mvcc);
    assert_eq!((run.revision(), run.oldest_revision()), (3, 2));
    let response = loop {
        if let Some(response) = run.step(&kv.mvcc, &mut 1) {
            break response.expect("retained");
        }
        kv.put("a", "later");
    };
    assert_eq!((response.header.revision, inner_revisions(&response)), (3, vec![3, 3]));
    let mods = response.responses.iter().map(|op| match op {
        ResponseOp::Range(range) => range.kvs[0].mod_revision,
        other => panic!("expected a range, not {other:?}"),
    });
    assert_eq!(mods.collect::<Vec<_>>(), [3, 2]);
    assert_eq!(kv.execute(vec![at(99)]), Err(Status::FutureRev));
    let response = kv.txn(TxnRequest { compare: vec![false_compare()], ..request });
    assert!(response.is_ok(), "revision 9 exists after the writes above");
}

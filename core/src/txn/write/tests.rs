//! Puts, deletions and revocations, with one test for each rule. A name like `q26_...` contains the number of a rule in
//! docs/reference/quirks.md.

use crate::base::LeaseId;
use crate::kv_fixture::*;
use crate::request::{DeleteRangeRequest, PutRequest, RangeRequest, Response};
use crate::status::Status;
use crate::txn::{TxnRun, complete_deletion};

#[test]
fn q26_ignore_options_require_an_existing_key() {
    let mut kv = Kv::new();
    assert_eq!(kv.put_request(put_flags("new", "", 0, true, false)), Err(Status::KeyNotFound));
    assert_eq!(kv.put_request(put_flags("new", "x", 0, false, true)), Err(Status::KeyNotFound));
    kv.put("k", "x");
    kv.delete("k", "");
    assert_eq!(kv.put_request(put_flags("k", "", 0, true, true)), Err(Status::KeyNotFound));
    assert_eq!(kv.mvcc.revision(), 3);
}

#[test]
fn ignored_value_and_lease_are_kept() {
    let mut kv = Kv::new();
    kv.grant(1);
    kv.grant(2);
    kv.put_leased("k", "x", 1);
    let fields = |kv: &mut Kv| {
        let now = kv.get("k");
        (text(&now.value), now.lease.0, kv.keys_of(1).len(), kv.keys_of(2).len())
    };
    kv.put_request(put_flags("k", "y", 0, false, true)).expect("the key exists");
    assert_eq!(fields(&mut kv), ("y".into(), 1, 1, 0));
    kv.put_request(put_flags("k", "", 2, true, false)).expect("the key exists");
    assert_eq!(fields(&mut kv), ("y".into(), 2, 0, 1));
    kv.put_request(put_flags("k", "", 0, true, true)).expect("the key exists");
    assert_eq!(fields(&mut kv), ("y".into(), 2, 0, 1));
    kv.put_request(put_flags("k", "", 0, true, false)).expect("the key exists");
    assert_eq!(fields(&mut kv), ("y".into(), 0, 0, 0));
}

#[test]
fn put_returns_the_previous_value_only_on_request() {
    let mut kv = Kv::new();
    assert_eq!(kv.put_request(put_flags("k", "1", 0, false, false)).expect("legal").prev_kv, None);
    let before = kv.get("k");
    let response = kv.put_request(put_flags("k", "2", 0, false, false)).expect("legal");
    assert_eq!(response.prev_kv, Some(before));
    let touch = PutRequest { prev_kv: false, ..put_flags("k", "", 0, true, true) };
    assert_eq!(kv.put_request(touch).expect("legal").prev_kv, None);
}

#[test]
fn put_with_an_unknown_lease_is_refused() {
    let mut kv = Kv::new();
    assert_eq!(kv.put_request(put_of("k", "v", 999)), Err(Status::LeaseNotFound));
    assert_eq!(kv.put_request(put_of("k", "v", -1)), Err(Status::LeaseNotFound));
    assert_eq!((kv.mvcc.revision(), kv.keys().len()), (1, 0));
}

#[test]
fn empty_value_is_a_value() {
    let mut kv = Kv::new();
    kv.put("k", "");
    assert_eq!((kv.keys(), kv.get("k").version), (vec!["k".to_string()], 1));
}

#[test]
fn q27_put_without_a_lease_detaches() {
    let mut kv = Kv::new();
    kv.grant(1);
    kv.put_leased("k", "1", 1);
    kv.put("k", "2");
    assert!(kv.keys_of(1).is_empty());
    assert!(!kv.revoke(1));
    assert_eq!((kv.mvcc.revision(), kv.keys()), (3, vec!["k".to_string()]));
}

#[test]
fn put_with_another_lease_moves_the_key() {
    let mut kv = Kv::new();
    kv.grant(1);
    kv.grant(-2);
    kv.put_leased("k", "1", 1);
    kv.put_leased("k", "2", -2);
    assert_eq!((kv.keys_of(1), kv.keys_of(-2)), (vec![], vec!["k".to_string()]));
    kv.put_leased("k", "3", -2);
    assert_eq!(kv.keys_of(-2), ["k"]);
}

#[test]
fn delete_detaches_the_key_and_keeps_the_lease() {
    let mut kv = Kv::new();
    kv.grant(1);
    for key in ["a", "b", "c"] {
        kv.put_leased(key, "v", 1);
    }
    kv.delete("a", "c");
    assert_eq!((kv.keys_of(1), kv.leases.exists(LeaseId(1))), (vec!["c".to_string()], true));
    kv.put("a", "v");
    assert_eq!(kv.keys_of(1), ["c"], "a new generation does not inherit the lease");
}

#[test]
fn revoke_deletes_in_key_order_as_one_revision() {
    let mut kv = Kv::sliced(1, 1);
    kv.grant(1);
    for key in ["c", "a", "b"] {
        kv.put_leased(key, "v", 1);
    }
    kv.put("aa", "v");
    assert!(kv.revoke(1));
    assert_eq!((kv.mvcc.revision(), kv.keys()), (6, vec!["aa".to_string()]));
    let deletes: Vec<(i64, u32, String, i64)> = kv.history().split_off(4);
    let expected = ["a", "b", "c"].iter().zip(0..).map(|(key, sub)| (6, sub, key.to_string(), 0));
    assert_eq!(deletes, expected.collect::<Vec<_>>());
}

#[test]
fn q28_response_contains_all_deleted_keys_in_order() {
    let mut kv = Kv::new();
    for key in ["z", "c", "a", "b"] {
        kv.put(key, key);
    }
    let response = kv.delete("a", "z");
    let deleted: Vec<String> = response.prev_kvs.iter().map(|kv| text(&kv.key)).collect();
    assert_eq!((deleted.concat().as_str(), response.deleted, response.header.revision), ("abc", 3, 6));
    assert_eq!(response.prev_kvs[0].mod_revision, 4);
    let request = DeleteRangeRequest { key: bytes("z"), ..Default::default() };
    let Ok(Response::DeleteRange(without_prev_kv)) = kv.write(TxnRun::delete_range(request)) else {
        panic!("expected a delete response");
    };
    assert_eq!((without_prev_kv.deleted, without_prev_kv.prev_kvs.len()), (1, 0));
}

/// A slice of a network buffer would keep the whole buffer in memory.
#[test]
fn value_is_copied_from_the_request() {
    let mut kv = Kv::new();
    let buffer = bytes("keyvalue");
    let request = PutRequest { key: buffer.slice(..3), value: buffer.slice(3..), ..Default::default() };
    kv.put_request(request).expect("legal");
    let stored = kv.get("key").value;
    assert_eq!(text(&stored), "value");
    let inside = buffer.as_ptr_range().contains(&stored.as_ptr());
    assert!(!inside);
}

/// A deletion of many keys is complete at once for readers, while its previous keys are read in slices.
#[test]
fn large_delete_is_sliced_and_becomes_visible_at_once() {
    let mut kv = Kv::new();
    kv.grant(1);
    for n in 0..5000 {
        kv.put_leased(&format!("{n:04}"), "v", i64::from(n % 2 == 0));
    }
    let before = kv.mvcc.revision();
    let request = DeleteRangeRequest { key: bytes("0"), range_end: bytes("\0"), prev_kv: true };
    let mut run = TxnRun::delete_range(request);
    let mut steps = 0;
    let response = loop {
        steps += 1;
        if let Some(response) = run.step(&mut kv.mvcc, &mut kv.leases, &mut 100) {
            break response;
        }
        complete_deletion(&mut kv.mvcc, &mut kv.leases, &mut 150);
        let counted = kv.range(RangeRequest { count_only: true, ..range_of("\0", "\0") }).expect("legal");
        assert_eq!((counted.count, counted.header.revision), (0, before + 1));
    };
    let Ok(Response::DeleteRange(response)) = response else { panic!("expected a delete response") };
    assert_eq!(
        (response.deleted, response.prev_kvs.len(), response.header.revision),
        (5000, 5000, before + 1)
    );
    assert!(steps >= 50, "5000 keys are read in {steps} steps of 100");
    assert_eq!((kv.keys().len(), kv.keys_of(1).len(), kv.mvcc.revision()), (0, 0, before + 1));
}

#[test]
fn large_delete_without_previous_values_is_visible_before_its_tombstones_are_written() {
    let request = DeleteRangeRequest { key: bytes("01"), range_end: bytes("19"), prev_kv: false };
    let [mut early, mut late] = [u32::MAX, 100].map(|mut work| {
        let mut kv = Kv::new();
        kv.grant(1);
        for n in 0..20_000 {
            kv.put_leased(&format!("{n:05}"), "v", i64::from(n % 500 == 0));
        }
        let response = TxnRun::delete_range(request.clone()).step(&mut kv.mvcc, &mut kv.leases, &mut work);
        assert!(matches!(response, Some(Ok(Response::DeleteRange(response))) if response.deleted == 18_000));
        kv.put("other", "v");
        kv
    });
    for _ in 0..3 {
        assert!(late.mvcc.is_deleting() && !early.mvcc.is_deleting());
        assert_eq!(late.keys(), early.keys());
        assert_eq!(late.keys_of(1), ["00000", "00500", "19000", "19500"]);
        for sub in (0..19_000).step_by(997) {
            assert!(late.mvcc.history(20_002, sub).eq(early.mvcc.history(20_002, sub)), "from {sub}");
        }
        assert!(!complete_deletion(&mut late.mvcc, &mut late.leases, &mut 5000));
    }
    assert_eq!(late.put("18999", "again"), early.put("18999", "again"));
    assert!(!late.mvcc.is_deleting(), "a put in the range completes the deletion");
    assert_eq!((late.history(), late.mvcc.bytes()), (early.history(), early.mvcc.bytes()));
    assert_eq!(late.leases, early.leases);
}

//! Members that spend whole turns on a single entry.

use super::*;
use crate::request::{DeleteRangeRequest, RequestOp, TxnRequest};

/// An entry that takes seconds is followed by more entries than may wait in memory to be applied.
#[test]
fn leader_is_not_replaced_while_a_long_entry_is_applied() {
    let mut cluster = TestCluster::new(3, Limits { work_max: 20, ..Limits::default() });
    let leader = cluster.leader();
    let term = cluster.state(leader).applied_term;
    let put = |key: String| PutRequest { key: key.into(), ..PutRequest::default() };
    for batch in 0..200 {
        let success = (0..128).map(|n| RequestOp::Put(put(format!("a-{batch}-{n}")))).collect();
        cluster.call(leader, Request::Txn(TxnRequest { success, ..TxnRequest::default() })).expect("filled");
    }
    let (key, range_end) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
    cluster.send(leader, Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: true }));
    let puts: Vec<_> =
        (0..9_000).map(|n| cluster.send(leader, Request::Put(put(format!("c-{n}"))))).collect();
    cluster.until("a response to the last put", |cluster| cluster.replies.contains_key(&puts[8_999]));
    assert!(puts.iter().all(|put| cluster.replies[put].is_ok()));
    cluster.converge();
    assert_eq!(cluster.state(leader).applied_term, term, "there was no election");
}

/// The leader later sends the refused entries again, or a snapshot.
#[test]
fn slow_member_limits_its_backlog() {
    let limits = Limits {
        log_tail_bytes_max: 1,
        log_lag_bytes_max: 100_000,
        append_bytes_max: 50_000,
        ..Limits::default()
    };
    let mut cluster = TestCluster::new(3, limits);
    let leader = cluster.leader();
    let slow = cluster.others(leader)[0];
    cluster.limits.work_max = 3;
    let machine = cluster.open(cluster.machines[&slow].disk.clone(), slow, Start::Join, 77);
    cluster.machines.insert(slow, machine);
    let mut backlog_max = 0;
    for n in 0..60_000 {
        let key = format!("k-{}", n % 100).into();
        cluster.send(leader, Request::Put(PutRequest { key, ..PutRequest::default() }));
        if n % 400 == 0 {
            cluster.round();
            backlog_max =
                backlog_max.max(cluster.machines[&slow].driver.node.consensus.output.committed.len());
        }
    }
    assert!((8_000..16_000).contains(&backlog_max), "{backlog_max}");
    cluster.converge();
}

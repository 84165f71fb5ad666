//! Concurrent reads: rounds that they share, and requests that are repeated.

use super::*;

fn reads() -> Reads {
    let mut reads = Reads::default();
    for (waiter, query) in [(1, Query::Members), (2, Query::KeepAlive(LeaseId(7)))] {
        let caller = Caller::Local(WaiterId(waiter));
        reads.linearizable(Read { caller, query, identity: None, deadline: Instant(1_000) });
    }
    reads
}

/// The member that received this request is not the leader.
fn refuse(reads: &mut Reads, number: u64) {
    for question in reads.questions.take(number) {
        match question {
            Question::Round(round) => reads.refuse(round),
            Question::Read(read) => reads.refuse([read]),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn refused_requests_are_repeated_with_the_next_tick() {
    let mut reads = reads();
    let expected =
        [(1, PeerRequest::KeepAlive { id: LeaseId(7), identity: None }), (2, PeerRequest::ReadIndex)];
    assert_eq!(reads.take_requests(), expected);
    refuse(&mut reads, 1);
    refuse(&mut reads, 2);
    assert!(!reads.wants_round());
    reads.on_tick(Instant(10), true, &mut Vec::new());
    assert_eq!(reads.take_requests().len(), 2);
    // These responses are late: the requests have been repeated under other numbers.
    refuse(&mut reads, 1);
    refuse(&mut reads, 2);
    reads.on_tick(Instant(20), true, &mut Vec::new());
    assert!(!reads.wants_round(), "requests in flight are not repeated");
}

#[test]
fn reads_during_a_round_share_the_next_one() {
    let mut reads = reads();
    reads.take_requests();
    for waiter in 3..6 {
        let caller = Caller::Local(WaiterId(waiter));
        reads.linearizable(Read { caller, query: Query::Members, identity: None, deadline: Instant(1_000) });
    }
    assert!(!reads.wants_requests());
    // Requests that only the leader can serve do not wait for a round.
    let caller = Caller::Local(WaiterId(6));
    let query = Query::KeepAlive(LeaseId(8));
    reads.linearizable(Read { caller, query, identity: None, deadline: Instant(1_000) });
    assert_eq!(reads.take_requests(), [(3, PeerRequest::KeepAlive { id: LeaseId(8), identity: None })]);
    reads.on_confirmed(2, LogIndex(1), &mut Vec::new());
    assert_eq!(reads.take_requests(), [(4, PeerRequest::ReadIndex)]);
    // A lost round delays other reads by one tick at most.
    let caller = Caller::Local(WaiterId(7));
    reads.linearizable(Read { caller, query: Query::Members, identity: None, deadline: Instant(1_000) });
    assert!(!reads.wants_requests());
    reads.on_tick(Instant(10), true, &mut Vec::new());
    assert_eq!(reads.take_requests(), [(5, PeerRequest::ReadIndex)]);
}

#[test]
fn response_counts_after_its_request_was_repeated() {
    for answered in [2, 3] {
        let mut reads = reads();
        let first = reads.take_requests();
        for _ in 0..4 {
            assert!(!reads.wants_requests());
            reads.on_tick(Instant(10), true, &mut Vec::new());
        }
        assert_eq!(reads.take_requests(), [first[0].clone(), (3, PeerRequest::ReadIndex)]);
        assert!(!reads.wants_requests());
        reads.on_confirmed(answered, LogIndex(1), &mut Vec::new());
        assert_eq!(reads.confirmed[0].1.len(), 1);
        assert!(matches!(reads.questions.take(1)[..], [Question::Read(_)]));
    }
}

#[test]
fn requests_without_a_response_end_with_their_reads() {
    let mut reads = reads();
    let mut results = Vec::new();
    for now in (100..=1_000).step_by(100) {
        reads.take_requests();
        assert!(results.is_empty());
        reads.on_tick(Instant(now), true, &mut results);
    }
    assert_eq!(results.len(), 2);
    assert!(!reads.questions.any(|_| true));
    assert!(!reads.wants_requests());
}

#[test]
fn requests_are_repeated_at_once_with_a_new_leader() {
    let mut reads = reads();
    reads.take_requests();
    refuse(&mut reads, 1);
    reads.on_leader_changed(&mut Vec::new());
    assert_eq!(reads.take_requests().len(), 2);
}

#[test]
fn reads_without_a_leader_end_with_their_deadline() {
    let mut reads = reads();
    reads.take_requests();
    refuse(&mut reads, 1);
    refuse(&mut reads, 2);
    let mut results = Vec::new();
    reads.on_tick(Instant(1_000), false, &mut results);
    let statuses: Vec<Status> = results
        .iter()
        .map(|(_, result)| match result {
            ReadResult::Done(Err(status)) => *status,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(statuses, [Status::NoLeader, Status::Timeout]);
}

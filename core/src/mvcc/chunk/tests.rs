use super::super::record::ValueRef;
use super::super::slot::{SPAN_MAX, SUB_MAX};
use super::*;
use crate::base::{LeaseId, Revision};

const SIZE: ChunkSize = ChunkSize::SMALL;
const LONG: &[u8] = &[b'v'; 1000];

fn record(main: i64, sub: u32) -> RecordRef<'static> {
    let value = ValueRef::Copied(if main % 3 == 0 { LONG } else { b"v" });
    RecordRef { main, sub, key: b"k", value, create: main, version: 1, lease: LeaseId(main % 2) }
}

fn chunk(revs: &[(i64, u32)]) -> Chunk {
    let mut chunk = Chunk::default();
    revs.iter().for_each(|&(main, sub)| chunk.push(ChunkSize::LARGE, &record(main, sub)));
    chunk
}

#[test]
fn search_finds_every_revision_of_uneven_chunks() {
    let even: Vec<_> = (0..SIZE.records as i64).map(|n| (2 * n + 4, 0)).collect();
    let skewed: Vec<_> = (0..200).map(|n| (n * n * n + 1, 0)).collect();
    let one_main: Vec<_> = (0..300).map(|n| (7, 3 * n)).collect();
    let mixed: Vec<_> = (0..500).map(|n| (n / 60 * 1000 + 5, n as u32 % 60)).collect();
    let late: Vec<_> =
        (0..100).map(|n| (n + if n > 50 { SPAN_MAX - 100 } else { 9 }, n as u32 % 2)).collect();
    let high_subs = vec![(7, 3 * SUB_MAX), (7, 4 * SUB_MAX), (8, SUB_MAX), (9, 0)];
    for revs in [even, skewed, one_main, mixed, late, high_subs] {
        let chunk = chunk(&revs);
        for (at, &(main, sub)) in revs.iter().enumerate() {
            assert_eq!(chunk.position(Rev { main: Revision(main), sub }), at);
            assert_eq!(chunk.position(Rev { main: Revision(main), sub: sub + 1 }), at + 1);
            assert_eq!(chunk.get(Rev { main: Revision(main), sub }), Some(record(main, sub)));
        }
        assert_eq!(chunk.position(Rev { main: Revision(0), sub: 0 }), 0);
        assert_eq!(chunk.position(Rev { main: Revision::MAX, sub: 0 }), revs.len());
    }
}

#[test]
fn chunk_is_full_when_a_distance_would_overflow() {
    let mut front = chunk(&[(5, 0)]);
    assert!(front.has_space(SIZE, &record(5 + SPAN_MAX, 0)));
    assert!(!front.has_space(SIZE, &record(6 + SPAN_MAX, 0)));
    assert!(!front.has_space_for(SIZE, &chunk(&[(7, 0), (6 + SPAN_MAX, 0)])));
    assert!(front.has_space(SIZE, &record(6, SUB_MAX)) && !front.has_space(SIZE, &record(6, SUB_MAX + 1)));
    assert!(!front.has_space_for(SIZE, &chunk(&[(7, SUB_MAX), (7, SUB_MAX + 1), (8, 0)])));
    front.pack(chunk(&[(7, 0), (5 + SPAN_MAX, 0)]));
    assert_eq!(front.get(Rev { main: Revision(5 + SPAN_MAX), sub: 0 }), Some(record(5 + SPAN_MAX, 0)));
}

#[test]
fn chunk_is_full_when_its_bytes_are_used() {
    let mut chunk = Chunk::default();
    let key = vec![b'k'; SIZE.bytes];
    let long = RecordRef { key: &key, ..record(5, 0) };
    chunk.push(SIZE, &long);
    assert!(!chunk.has_space(SIZE, &record(6, 0)) && !chunk.is_small(SIZE));
    assert_eq!(chunk.get(long.rev()), Some(long));

    let mut chunk = Chunk::default();
    let middle = |main: i64| RecordRef { key: &key[..300], ..record(3 * main + 1, 0) };
    let count = (5..).find(|&main| {
        let has_space = chunk.has_space(SIZE, &middle(main));
        has_space.then(|| chunk.push(SIZE, &middle(main)));
        !has_space
    });
    assert!(count > Some(200) && chunk.bytes.len() > SIZE.bytes - 400);
    assert_eq!(chunk.bytes.open().capacity(), SIZE.bytes);
}

#[test]
fn space_of_removed_records_is_freed_by_packing() {
    let mut front = chunk(&[(2, 0), (3, 0), (3, 1), (9, 0)]);
    let shared = LONG.len() as u64;
    let before = front.memory_bytes(2);
    assert!(before > shared);
    assert_eq!(front.remove(Rev { main: Revision(3), sub: 1 }), Some(before));
    assert!(front.shared[1].is_empty());
    assert_eq!(front.remove(Rev { main: Revision(3), sub: 1 }), None);
    assert_eq!(front.get(Rev { main: Revision(3), sub: 1 }), None);
    assert_eq!((front.slots.len(), front.record_count()), (4, 3));
    front.drop_lease(Rev { main: Revision(3), sub: 0 });
    front.pack(chunk(&[(10, 0), (12, 0)]));
    assert_eq!((front.slots.len(), front.slots.capacity()), (5, 5));
    assert_eq!((front.bytes.len(), front.shared.len()), (front.bytes.open().capacity(), 3));
    let detached = RecordRef { lease: LeaseId(0), ..record(3, 0) };
    let expected = [record(2, 0), detached, record(9, 0), record(10, 0), record(12, 0)];
    assert_eq!(front.records_from(Rev::default()).collect::<Vec<_>>(), expected);
}

#[test]
fn closed_chunk_has_its_long_values_in_one_allocation() {
    let mut chunk = chunk(&[(3, 0), (4, 0), (6, 0), (9, 0)]);
    chunk.remove(record(6, 0).rev());
    chunk.close();
    chunk.drop_lease(record(9, 0).rev());

    let records: Vec<_> = chunk.records_from(Rev::default()).collect();
    assert_eq!(records, [record(3, 0), record(4, 0), RecordRef { lease: LeaseId(0), ..record(9, 0) }]);
    assert_eq!(records[0].value.as_ptr_range().end, records[2].value.as_ptr());
    chunk.check();
}

//! Logs that a running etcd produces only rarely. tests/tests/from_etcd.rs uses real ones.

use bytes::Bytes;
use holdfast_core::base::Term;
use holdfast_core::request::Member;
use tempfile::TempDir;

use super::log::kind;
use super::messages::{self, LogRecord, Metadata, SnapshotMark, V2Request};
use super::*;

const RULES: Rules = Rules { lease_ttl_min_s: 2, learners_max: 1 };

type Record = (i64, Vec<u8>);

fn entry_with(index: u64, term: u64, data: Vec<u8>) -> Record {
    (kind::ENTRY, messages::Entry { kind: 0, term, index, data: data.into() }.encode_to_vec())
}

fn entries(indexes: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Record> {
    indexes.map(|index| entry_with(index, term, Vec::new())).collect()
}

fn hard(term: u64, commit: u64) -> Vec<Record> {
    vec![(kind::HARD_STATE, messages::HardState { term, vote: 7, commit }.encode_to_vec())]
}

/// The bytes of a log in one segment, without the zeros at its end.
fn segment(records: &[Vec<Record>]) -> Vec<u8> {
    let first =
        [(kind::CRC, Vec::new()), (kind::METADATA, Metadata { member_id: 7, cluster_id: 9 }.encode_to_vec())];
    let mut crc = 0;
    let mut bytes = Vec::new();
    for (kind, data) in first.into_iter().chain(records.concat()) {
        crc = crc32c::crc32c_append(crc, &data);
        let record = LogRecord { kind, crc, data: data.into() }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let top_byte = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        bytes.extend((top_byte << 56 | record.len() as u64).to_le_bytes());
        bytes.extend(record);
        bytes.resize(bytes.len() + padding, 0);
    }
    bytes
}

fn directory(segment: &[u8]) -> TempDir {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let path = dir.path().join("0000000000000000-0000000000000000.wal");
    fs::write(path, [segment, &[0; 4096]].concat()).expect("it is writable");
    dir
}

/// Describes the tail of a log after a database at this index and term.
fn tail(segment: &[u8], index: u64, term: u64) -> String {
    let dir = directory(segment);
    let database = Backup { index: LogIndex(index), term: Term(term), ..Backup::default() };
    match LogSummary::read(dir.path())
        .and_then(|summary| EtcdTail::read(dir.path(), &summary, &database, RULES))
    {
        Ok(EtcdTail { term, hard, entries }) => {
            let terms: Vec<u64> = entries.iter().map(|entry| entry.term.0).collect();
            format!("{term} then {terms:?}; term {}, vote {}, commit {}", hard.term, hard.vote.0, hard.commit)
        }
        Err(Unusable::DamagedLog { .. }) => "damaged".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn uncommitted_entries_are_kept_and_replaced_ones_are_not() {
    let log = segment(&[entries(1..=6, 2), hard(2, 3), entries(5..=5, 3), hard(3, 4)]);
    assert_eq!(tail(&log, 2, 2), "2 then [2, 2, 3]; term 3, vote 7, commit 4");
    assert_eq!(tail(&log, 5, 3), "3 then []; term 3, vote 7, commit 5");
}

#[test]
fn database_that_is_ahead_of_the_log_replaces_it() {
    let log = segment(&[entries(1..=6, 2), hard(2, 3)]);
    assert_eq!(tail(&log, 5, 2), "2 then [2]; term 2, vote 7, commit 5");
    assert_eq!(tail(&log, 5, 3), "3 then []; term 3, vote 0, commit 5");
    assert_eq!(tail(&log, 9, 2), "2 then []; term 2, vote 7, commit 9");
}

#[test]
fn snapshot_of_a_leader_replaces_a_log_that_differs() {
    let mark = vec![(kind::SNAPSHOT, SnapshotMark { index: 5, term: 3, conf: None }.encode_to_vec())];
    let log = segment(&[entries(1..=8, 2), mark.clone(), hard(3, 5)]);
    assert_eq!(tail(&log, 5, 3), "3 then []; term 3, vote 7, commit 5");
    let log = segment(&[entries(1..=2, 2), mark, entries(6..=7, 3), hard(3, 6)]);
    assert_eq!(tail(&log, 5, 3), "3 then [3, 3]; term 3, vote 7, commit 6");
}

#[test]
fn missing_entries_are_refused() {
    assert_eq!(tail(&segment(&[entries(1..=3, 2), hard(2, 4)]), 2, 2), "its log lacks entry 4");
    assert_eq!(tail(&segment(&[entries(5..=6, 2), hard(2, 2)]), 2, 2), "its log lacks entry 3");
}

#[test]
fn term_of_the_last_entry_counts_if_the_log_ends_before_its_hard_state() {
    let log = segment(&[entries(1..=3, 2), hard(2, 3), entries(4..=4, 3)]);
    assert_eq!(tail(&log, 2, 2), "2 then [2, 3]; term 3, vote 0, commit 3");
}

#[test]
fn falling_terms_are_refused() {
    let log = segment(&[entries(1..=2, 3), entries(3..=3, 2), hard(3, 2)]);
    for applied in [1, 2] {
        assert_eq!(tail(&log, applied, 3), "entry 3 of its log has an earlier term than the one before it");
    }
}

#[test]
fn index_or_term_that_could_overflow_is_refused() {
    for (index, term) in [(u64::MAX, 2), (2, u64::MAX)] {
        let mark = (kind::SNAPSHOT, SnapshotMark { index, term, conf: None }.encode_to_vec());
        for records in [entries(index..=index, term), hard(term, index), vec![mark]] {
            assert_eq!(tail(&segment(&[records]), 1, 2), "damaged");
        }
        let file = tempfile::tempfile().expect("a scratch file");
        let metadata = messages::SnapshotMetadata { conf: None, index, term };
        assert!(matches!(read_received(&file, &metadata, &[]), Err(Unusable::Position)));
    }
}

#[test]
fn torn_last_write_ends_the_log_and_other_damage_is_refused() {
    let whole = segment(&[entries(1..=3, 2), hard(2, 3), vec![entry_with(4, 2, vec![1; 2000])]]);
    let mut torn = whole.clone();
    torn[1024..1536].fill(0);
    assert_eq!(tail(&torn, 2, 2), "2 then [2]; term 2, vote 7, commit 3");
    for offset in [40, 1024] {
        let mut flipped = whole.clone();
        flipped[offset] ^= 4;
        assert_eq!(tail(&flipped, 2, 2), "damaged");
    }
}

#[test]
fn unknown_requests_are_refused() {
    let v2 = |method: &'static str, path: &'static str, value: &'static str| {
        V2Request { method: method.into(), path: path.into(), value: value.into() }.encode_to_vec()
    };
    let translate = |data: Vec<u8>| {
        let entry = messages::Entry { kind: 0, term: 2, index: 5, data: data.into() };
        entry::translate(entry, RULES).map(|entry| entry.data)
    };
    let field_99 = vec![0x9a, 0x06, 0];
    assert_eq!(translate(field_99), Err(UnknownEntry::Unknown));
    assert_eq!(translate(vec![0xff; 9]), Err(UnknownEntry::Unknown));
    assert_eq!(translate(v2("PUT", "/1/key", "v")), Err(UnknownEntry::V2));
    assert_eq!(translate(v2("SYNC", "", "")), Ok(Bytes::new()));
    let later = ClusterVersion { major: 3, minor: 8 };
    assert_eq!(translate(v2("PUT", "/0/version", "3.8.0")), Err(UnknownEntry::Version(later)));
}

#[test]
fn only_versions_from_3_5_to_3_7_are_accepted() {
    let version = |cluster: &str, storage| {
        let records = ClusterRecords { version: Some(cluster.to_owned()), ..ClusterRecords::default() };
        cluster_version(&records, storage).ok().map(|version| version.minor)
    };
    assert_eq!(
        [version("3.5.0", ""), version("3.6.0", "3.7.0"), version("3.0.0", "3.6.0")],
        [5, 6, 6].map(Some)
    );
    assert_eq!([version("3.4.0", ""), version("3.8.0", "3.7.0"), version("3.7.0", "3.8.0")], [None; 3]);
}

/// The log has a snapshot of the voters 7 and 8 at entry 5, and then tries to add a learner 9.
#[test]
fn members_of_the_database_must_be_those_of_raft() {
    let conf = Some(messages::ConfState { voters: vec![7, 8], learners: Vec::new() });
    let mark = vec![(kind::SNAPSHOT, SnapshotMark { index: 5, term: 2, conf }.encode_to_vec())];
    let change = messages::ConfChange { member_id: 9, ..Default::default() }.encode_to_vec();
    let add = messages::Entry { kind: 1, term: 2, index: 6, data: change.into() };
    let dir = directory(&segment(&[mark, vec![(kind::ENTRY, add.encode_to_vec())], hard(2, 6)]));
    let summary = LogSummary::read(dir.path()).expect("it is valid");
    let is_accepted = |listed: &[u64], recorded: Option<&str>| {
        let member = |id: &u64| Member { id: MemberId(*id), is_learner: *id == 9, ..Member::default() };
        let database =
            Backup { index: LogIndex(6), members: listed.iter().map(member).collect(), ..Backup::default() };
        let records = ClusterRecords { conf_state: recorded.map(Vec::from), ..ClusterRecords::default() };
        membership::check(&database, &records, &summary).is_ok()
    };
    let with_learner = Some(r#"{"voters":[7,8],"learners":[9]}"#);
    assert!(is_accepted(&[7, 8, 9], with_learner));
    assert!(!is_accepted(&[7, 8], with_learner), "the list has missed the change");
    for of_a_backup in [None, Some(r#"{"voters":[1,2]}"#), Some(r#"{"voters":[7]}"#)] {
        assert!(is_accepted(&[7, 8], of_a_backup), "the change was refused");
        assert!(!is_accepted(&[3, 7, 8], of_a_backup), "the list has a member that Raft does not have");
    }
}

//! Tests that backups are written and read correctly, and that a file of etcd is read as by etcd.

use std::io::Cursor;

use holdfast_core::base::{Key, LeaseId, LogIndex, MemberId, Term, Value};
use holdfast_core::internal::auth::{AuthBackup, UserBackup};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::request::{Alarm, Member, Permission, PermissionKind, Secret};

use super::write::write;
use super::{HASH_BYTES, Snapshot, SnapshotContents, SnapshotReadError};

/// Saved by etcdctl 3.7.1 from etcd 3.7.1: five keys, one of them deleted, one with a lease; compacted at revision 4;
/// auth enabled.
const ETCD_FILE: &[u8] = include_bytes!("testdata/etcd-3.7.1.db");

fn backup() -> Backup {
    let member = |id, name: &str, is_learner| Member {
        id: MemberId(id),
        name: name.to_owned(),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
        client_urls: if name.is_empty() { vec![] } else { vec!["http://\"x\":2379".to_owned()] },
        is_learner,
    };
    let permission = |kind, key: &'static [u8], range_end: &'static [u8]| Permission {
        kind,
        key: key.into(),
        range_end: range_end.into(),
    };
    let lease =
        |id, remaining_s| LeaseRecord { id: LeaseId(id), ttl_s: 60, remaining_s, granted: LogIndex(0) };
    Backup {
        index: LogIndex(77),
        term: Term(5),
        revision: 9,
        compact_revision: 2,
        members: vec![member(1, "a", false), member(0xf2, "", false), member(u64::MAX, "c", true)],
        removed: vec![MemberId(3), MemberId(4)],
        leases: vec![lease(1, 0), lease(i64::MAX, 12)],
        alarms: vec![(MemberId(1), Alarm::NoSpace), (MemberId(2), Alarm::Corrupt)],
        auth: Some(AuthBackup {
            is_enabled: true,
            revision: 12,
            users: vec![
                UserBackup { name: "ann".into(), no_password: true, ..UserBackup::default() },
                UserBackup {
                    name: "root".into(),
                    password_hash: Secret::new("$2a$hash"),
                    no_password: false,
                    roles: ["r".to_owned(), "root".to_owned()].into(),
                },
            ],
            roles: vec![
                ("r".into(), vec![permission(PermissionKind::Read, b"", b"\0")]),
                ("root".into(), vec![]),
            ],
        }),
    }
}

fn put(main: i64, sub: u32, key: &[u8], value: &'static [u8]) -> Record {
    let (key, value) = (Key::from(key), Value::from_static(value));
    Record { main, sub, key, value, create: main, version: 1, lease: LeaseId(i64::from(sub)) }
}

fn tombstone(main: i64, sub: u32, key: &[u8]) -> Record {
    Record { create: 0, version: 0, lease: LeaseId(0), ..put(main, sub, key, b"") }
}

fn history() -> Vec<Record> {
    vec![put(2, 0, b"a", b"x"), put(4, 0, b"b", b""), tombstone(5, 0, b"a"), put(9, 1, b"\xff", b"y")]
}

fn file(backup: &Backup, history: Vec<Record>) -> Vec<u8> {
    let chunks = history.into_iter().map(|record| vec![record]);
    write(backup, ClusterVersion::OURS, chunks, Cursor::new(Vec::new()))
        .expect("writing to memory cannot fail")
        .0
        .into_inner()
}

fn records(snapshot: &Snapshot<'_, [u8]>) -> Vec<Record> {
    let mut records = Vec::new();
    snapshot
        .for_each_record::<SnapshotReadError>(&mut |record| {
            records.push(record);
            Ok(())
        })
        .expect("the file was read before without an error");
    records
}

#[test]
fn written_backup_is_read() {
    let file = file(&backup(), history());
    let snapshot = Snapshot::read(file.as_slice()).expect("the file is valid");
    assert_eq!(*snapshot.backup(), Backup { removed: vec![], ..backup() });
    assert_eq!(records(&snapshot), history());
    let SnapshotContents { revision, keys, bytes, version, .. } = snapshot.contents().clone();
    assert_eq!((revision, keys, version.as_str()), (9, 2, "3.7.0"));
    assert_eq!(bytes, file.len() as u64);
}

#[test]
fn empty_backup_is_written_and_read() {
    let empty = Backup { revision: 1, compact_revision: -1, ..Backup::default() };
    let file = file(&empty, Vec::new());
    let snapshot = Snapshot::read(file.as_slice()).expect("the file is valid");
    assert_eq!(*snapshot.backup(), empty);
    assert_eq!(snapshot.contents().revision, 0);
    // A reader recognizes a hash after the pages by the length of the file, so the hash must not be a multiple of 512
    // bytes.
    assert_eq!(file.len() % 512, 0);
    assert_ne!(HASH_BYTES % 512, 0);
}

#[test]
fn index_or_term_that_could_overflow_is_refused() {
    for backup in
        [Backup { index: LogIndex(u64::MAX), ..backup() }, Backup { term: Term(u64::MAX), ..backup() }]
    {
        let file = file(&backup, history());
        assert!(matches!(Snapshot::read(file.as_slice()), Err(SnapshotReadError::Record { .. })));
    }
}

/// The expected numbers are the output of `etcdutl snapshot status` for this file.
#[test]
fn file_of_etcd_is_read_as_by_etcd() {
    let snapshot = Snapshot::read(ETCD_FILE).expect("the file is valid");
    let expected = SnapshotContents {
        hash: 3_235_523_936,
        revision: 8,
        keys: 5,
        bytes: 20_480,
        version: "3.7.0".into(),
    };
    assert_eq!(*snapshot.contents(), expected);
    let backup = snapshot.backup();
    assert_eq!((backup.index, backup.term), (LogIndex(22), Term(2)));
    assert_eq!((backup.revision, backup.compact_revision), (8, 4));
    assert_eq!(backup.members[0].peer_urls, ["http://127.0.0.1:32380"]);
    assert_eq!(backup.leases[0].ttl_s, 1_000);
    let auth = backup.auth.as_ref().expect("auth is enabled");
    assert!(auth.is_enabled);
    assert_eq!(auth.users.iter().map(|user| user.name.as_str()).collect::<Vec<_>>(), ["ann", "root"]);
    let records = records(&snapshot);
    assert_eq!(records.len(), 7);
    assert_eq!(records[5], tombstone(7, 0, b"k3"));
    assert_eq!(records[6].lease, backup.leases[0].id);
}

/// `etcdutl snapshot restore --bump-revision` writes a record without a key.
#[test]
fn record_without_a_key_only_raises_the_revision() {
    let file = file(&Backup { revision: 20, compact_revision: 20, ..backup() }, history());
    let snapshot = Snapshot::read(file.as_slice()).expect("the file is valid");
    assert_eq!((snapshot.contents().revision, snapshot.backup().revision), (20, 20));
    assert_eq!(records(&snapshot), history());
}

#[test]
fn skipped_revisions_change_neither_the_number_of_keys_nor_their_hash() {
    let [plain, skipped] = [backup(), Backup { revision: 1_000_000, ..backup() }].map(|backup| {
        let file = file(&backup, history());
        let snapshot = Snapshot::read(file.as_slice()).expect("the file is valid");
        (snapshot.contents().keys, snapshot.history_hash(0).expect("it has a history").hash)
    });
    assert_eq!(plain, skipped);
}

#[test]
fn changed_bytes_of_a_file_cause_no_panic() {
    let mut state = 1_u64;
    let mut draw = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    let mut refused = 0;
    for _ in 0..3_000 {
        let mut damaged = ETCD_FILE.to_vec();
        for _ in 0..=draw(4) {
            let at = 2 * 4096 + draw(damaged.len() - 2 * 4096);
            damaged[at] = draw(256) as u8;
        }
        match Snapshot::read(damaged.as_slice()) {
            Ok(snapshot) => drop(snapshot.for_each_record::<SnapshotReadError>(&mut |_| Ok(()))),
            Err(error) => {
                assert!(!error.to_string().is_empty());
                refused += 1;
            }
        }
    }
    assert!(refused > 150, "{refused} of 3,000");
}

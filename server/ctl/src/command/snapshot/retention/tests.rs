use std::io::Cursor;

use holdfast_core::base::{LeaseId, LogIndex, MemberId, Term};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::request::Member;
use sha2::{Digest as _, Sha256};

use super::*;

/// The backup of a cluster with this history. Each word is an entry of the log: a small letter puts that key, a capital
/// puts it with a lease, `-a` deletes it, and `.` changes no key. `bump` raises the revision as a restore does, and
/// `other` replaces all members.
fn backup_of(history: &str) -> (i64, Vec<u8>) {
    let mut backup = Backup { term: Term(2), revision: 1, compact_revision: -1, ..Backup::default() };
    let mut member = MemberId(1);
    let mut records: Vec<Record> = Vec::new();
    for word in history.split_whitespace() {
        backup.index = LogIndex(backup.index.0 + 1);
        match word {
            "." | "damaged" => {}
            "other" => member = MemberId(2),
            "compact" | "bump" => {
                backup.revision += if word == "bump" { 1_000 } else { 0 };
                backup.compact_revision = backup.revision;
                let all = records.clone();
                records.retain(|record| all.iter().rfind(|last| last.key == record.key) == Some(record));
                records.retain(|record| !record.is_tombstone());
            }
            _ => {
                backup.revision += 1;
                records.push(change(word, backup.revision, &records));
            }
        }
    }
    backup.members = vec![Member { id: member, ..Member::default() }];
    let written = holdfast_etcd_files::backup::write(
        &backup,
        ClusterVersion::OURS,
        [records].into_iter(),
        Cursor::new(Vec::new()),
    );
    let mut bytes = written.expect("memory takes every byte").0.into_inner();
    bytes.extend(Sha256::digest(&bytes));
    if history.ends_with("damaged") {
        bytes[5_000] ^= 1;
    }
    (backup.revision, bytes)
}

fn change(word: &str, main: i64, earlier: &[Record]) -> Record {
    let key = word.trim_start_matches('-').as_bytes().to_vec();
    let last = earlier.iter().rfind(|record| record.key[..] == key[..]).filter(|last| !last.is_tombstone());
    let (create, version) = if word.starts_with('-') {
        (0, 0)
    } else {
        last.map_or((main, 1), |last| (last.create, last.version + 1))
    };
    let lease = LeaseId(word.starts_with(char::is_uppercase).into());
    Record { main, sub: 0, key: key.into(), value: Default::default(), create, version, lease }
}

/// Saves a backup of each history at its hour, and returns the positions of those that remain.
fn remaining(keep: usize, histories: impl IntoIterator<Item = (i64, impl AsRef<str>)>) -> Vec<usize> {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let directory = BackupDirectory::open(scratch.path()).expect("it is there");
    let mut names = Vec::new();
    for (hour, history) in histories {
        let (revision, bytes) = backup_of(history.as_ref());
        let name =
            BackupName::new(chrono::DateTime::from_timestamp(hour * 3_600, 0).expect("a time"), revision);
        fs::write(directory.path_of(name), bytes).expect("scratch is writable");
        names.push(name);
        // The second call must change nothing.
        for _ in 0..2 {
            remove_outdated(&directory, name, keep, |message, fields| println!("{message}: {fields:?}"))
                .expect("scratch is writable");
        }
    }
    (0..names.len()).filter(|at| directory.path_of(names[*at]).exists()).collect()
}

#[test]
fn last_backup_of_each_history_is_kept() {
    for (what, earlier, later, is_kept) in [
        ("nothing has changed", "a b", "a b", false),
        ("keys have changed", "a b c", "a b c a -b d", false),
        ("a compaction", "a b c", "a b c a -b -c compact", false),
        ("the first keys", "", "a b", false),
        ("leases have expired", "A B", "A B -A -B compact", false),
        ("an empty cluster", "a b", "", true),
        ("an empty cluster with a longer log", "a b", ". . . .", true),
        ("an empty cluster has grown to the same revision", "a b", "c d", true),
        ("an empty cluster has grown further", "a b", "c d e f", true),
        ("it has also compacted", "a b", "c c c c compact", true),
        ("it has compacted all that it had at that revision", "a b", "c -c d e compact", true),
        ("it has the same first key", "a b", "a c d e", true),
        ("other members", "a b", "a b other", true),
        ("a restore of an older backup", "a b c", "a . . .", true),
        ("the same, with new writes", "a b c", "a d e f", true),
        ("the same, with a raised revision", "a b c", "a bump . . . .", true),
        ("all keys were deleted", "a b", "a b -a -b", true),
    ] {
        let expected: &[usize] = if is_kept { &[1, 4, 5] } else { &[4, 5] };
        assert_eq!(
            remaining(2, (0..).zip([earlier, earlier, later, later, later, later])),
            expected,
            "{what}"
        );
    }
}

#[test]
fn damaged_backup_replaces_no_other() {
    assert_eq!(remaining(2, (0..).zip(["a", "a b damaged", "", "", ""])), [0, 1, 3, 4]);
    assert_eq!(remaining(2, (0..).zip(["a", "a b damaged", "a b", "a b"])), [2, 3]);
}

#[test]
fn clock_that_is_set_back_neither_keeps_nor_loses_a_backup() {
    let hours = [11, 12, 1, 2, 3];
    assert_eq!(remaining(2, hours.into_iter().zip(["a", "a b", "a b c", "a b c", "a b c d"])), [3, 4]);
    assert_eq!(remaining(2, hours.into_iter().zip(["a", "a b", "", "", ""])), [1, 3, 4]);
}

#[test]
fn only_old_backups_are_removed() {
    for (keep, expected) in [(0, &[0, 1, 2][..]), (3, &[0, 1, 2]), (2, &[1, 2]), (1, &[2])] {
        assert_eq!(remaining(keep, (0..).zip(["a", "a b", "a b c"])), expected, "{keep}");
    }
}

#[test]
fn two_clusters_behind_one_address_each_keep_their_last_backup() {
    assert_eq!(
        remaining(3, (0..).zip(["a", "b other", "a a", "b other b", "a a a", "a a a", "a a a"])),
        [3, 4, 5, 6]
    );
}

#[test]
fn short_lived_keys_do_not_fill_the_disk() {
    let histories = (0..8).map(|hour| (hour, format!("a {}", "-a a ".repeat(hour as usize))));
    assert_eq!(remaining(1, histories), [0, 1, 6, 7]);
}

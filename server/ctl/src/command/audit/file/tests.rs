//! The file of a trail after crashes and rotations.

use std::ops::Range;

use super::*;

fn entries(numbers: Range<i64>) -> Vec<TrailEntry> {
    let entry = |revision: i64| TrailEntry {
        position: format!("p{revision}"),
        revision,
        operation: "put".to_owned(),
        ..TrailEntry::default()
    };
    numbers.map(entry).collect()
}

fn text(numbers: Range<i64>) -> String {
    line::lines(&entries(numbers))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Opens the file, and appends what it lacks of the entries before `end`.
fn resume(path: &Path, end: i64) {
    let mut file = TrailFile::open(path).expect("the file is a trail");
    let next = file.position().strip_prefix('p').map_or(0, |last| last.parse::<i64>().expect("a number") + 1);
    file.append(&entries(next..end)).expect("scratch is writable");
}

/// Leaves the files as a command does that has written `done` entries, and is killed after some bytes of the next two.
fn crash(path: &Path, done: i64, written_bytes: usize) {
    resume(path, done);

    let mut file = TrailFile::open(path).expect("the file is a trail");
    file.bookmark.batch =
        Some(LineBatch { offset: read(path).len() as u64, first_position: format!("p{done}") });
    file.save_bookmark().expect("scratch is writable");
    file.lines.write_all(&text(done..done + 2).as_bytes()[..written_bytes]).expect("scratch is writable");
}

#[test]
fn each_entry_is_written_once_after_a_crash_at_any_byte() {
    for done in [0, 2] {
        for written_bytes in 0..=text(done..done + 2).len() {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let path = scratch.path().join("trail");
            crash(&path, done, written_bytes);

            resume(&path, 6);
            assert_eq!(read(&path), text(0..6), "after {written_bytes} bytes");
        }
    }
}

#[test]
fn rotation_after_a_crash_repeats_no_entry() {
    let line_bytes = text(0..1).len();
    for done in [0, 2] {
        for written_bytes in [0, line_bytes - 1, line_bytes, line_bytes + 3, 2 * line_bytes] {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let path = scratch.path().join("trail.jsonl");
            let rotated = scratch.path().join("trail.jsonl.1");
            crash(&path, done, written_bytes);
            fs::rename(&path, &rotated).expect("scratch is writable");

            resume(&path, 6);
            assert_eq!(read(&rotated) + &read(&path), text(0..6), "after {written_bytes} bytes");
        }
    }
}

#[test]
fn trail_continues_after_its_file_is_renamed_or_truncated() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = scratch.path().join("trail");
    let rotated = scratch.path().join("trail.1");
    let mut file = TrailFile::open(&path).expect("scratch is writable");
    file.append(&entries(0..2)).expect("scratch is writable");

    fs::rename(&path, &rotated).expect("scratch is writable");
    assert!(matches!(TrailFile::open(&path), Err(AuditFileError::Locked(_))));
    file.append(&entries(2..3)).expect("scratch is writable");
    assert_eq!([read(&rotated), read(&path)], [text(0..2), text(2..3)]);

    fs::write(&path, "").expect("scratch is writable");
    file.append(&entries(3..4)).expect("scratch is writable");
    assert_eq!(read(&path), text(3..4));

    drop(file);
    fs::write(&path, "").expect("scratch is writable");
    resume(&path, 6);
    assert_eq!(read(&path), text(4..6));
}

#[test]
fn zeros_of_a_power_failure_are_cut() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = scratch.path().join("trail");
    fs::write(&path, text(0..2) + "{\"pos" + &"\0".repeat(100_000)).expect("scratch is writable");

    resume(&path, 3);
    assert_eq!(read(&path), text(0..3));
}

#[test]
fn foreign_file_is_refused_and_unchanged() {
    let own = text(0..1);
    for content in
        ["notes", "notes\n", "\n", "\0\0", "{\"position\":\"p\"}\n", "notes\n{\"pos", &format!("{own}notes")]
    {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("trail");
        fs::write(&path, content).expect("scratch is writable");

        assert!(matches!(TrailFile::open(&path), Err(AuditFileError::Foreign(_))), "{content:?}");
        assert_eq!(read(&path), content);
        assert!(!bookmark_path(&path).exists());
    }
}

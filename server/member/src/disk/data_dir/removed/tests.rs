use super::*;
use crate::disk::data_dir::DataDir;

const SEGMENT: &str = "0000000000000001.wal";

/// Creates a member with `bytes` in its log. Unless these are 0, it has served clients, and has a wrong `db-size`.
fn create(dir: &Path, log: Option<&Path>, bytes: usize) -> DataDir {
    let directory = DataDir::open(dir, log).expect("the last member was set aside");
    let mut segment = vec![1; bytes];
    segment.resize(10, 0);
    fs::write(directory.wal.join(SEGMENT), segment).expect("scratch is writable");
    if bytes > 0 {
        fs::write(directory.member.join(SIZE_FILE), format!("1 {}", 10 - bytes))
            .expect("scratch is writable");
    }
    directory
}

#[test]
fn latest_and_largest_data_remain() {
    for (sizes, latest, earlier) in [
        (&[9][..], 9, 0),
        (&[9, 1], 1, 9),
        (&[9, 1, 2, 3], 3, 9),
        (&[1, 9, 2], 2, 9),
        (&[9, 5, 0, 0], 5, 9),
        (&[0, 9, 1], 1, 9),
    ] {
        for has_wal_dir in [false, true] {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let dir = scratch.path().join("data");
            let log = scratch.path().join("log");
            for bytes in sizes {
                create(&dir, has_wal_dir.then_some(&log), *bytes).set_aside().expect("scratch is writable");
            }

            assert_eq!(size(&dir.join("removed/member")), latest, "{sizes:?}");
            assert_eq!(size(&dir.join("removed/earlier/member")), earlier, "{sizes:?}");
            assert!(names(&dir.join("removed")).expect("it is readable").len() <= 2);
            assert!(names(&log).expect("it is readable").len() <= 2);
        }
    }
}

#[test]
fn replaced_data_is_kept_even_if_it_is_the_smallest_and_lacks_its_size() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    for bytes in [9, 5, 0] {
        create(scratch.path(), None, bytes).set_aside_for(Cause::Replacement).expect("scratch is writable");
    }

    let latest = fs::read(scratch.path().join("removed/member/wal").join(SEGMENT));
    assert_eq!(latest.expect("it is kept"), [0; 10]);
}

#[test]
fn move_of_a_log_is_finished_after_a_crash() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let dir = scratch.path().join("data");
    let log = scratch.path().join("log");
    let member = create(&dir, Some(&log), 7).member;
    fs::write(log.join("notes"), "").expect("scratch is writable");
    begin(&dir.join("removed"), &member, Some(&log), Cause::Removal).expect("scratch is writable");

    DataDir::finish_setting_aside(&dir).expect("scratch is writable");
    assert_eq!(size(&dir.join("removed/member")), 7);
    assert_eq!(names(&log).expect("it is readable"), ["notes", "removed-1"]);
    assert_eq!(DataDir::inspect(&dir, Some(&log)).expect("it is empty").newest_segment, None);
}

//! Opens directories without a server. `tests/tests/data_dir.rs` starts servers on them.

use super::refusal::remedy;
use super::*;

const SEGMENT: &str = "0000000000000001.wal";

/// All paths in `dir` with their lengths, sorted.
fn listing(dir: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(path) = open.pop() {
        for entry in fs::read_dir(&path).expect("the directory is readable") {
            let entry = entry.expect("the directory is readable");
            let meta = entry.metadata().expect("the file exists");
            if meta.is_dir() {
                open.push(entry.path());
            }
            found.push((entry.path(), if meta.is_dir() { 0 } else { meta.len() }));
        }
    }
    found.sort();
    found
}

#[test]
fn directory_of_real_etcd_is_refused_and_untouched() {
    for file in ["member/snap/db", "member/wal/0000000000000000-0000000000000000.wal"] {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        let path = dir.path().join(file);
        fs::create_dir_all(path.parent().expect("the path has a parent")).expect("the directory is writable");
        fs::write(&path, b"bolt").expect("the directory is writable");
        let before = listing(dir.path());
        let refusal = DataDir::open(dir.path(), None).expect_err("the directory has data of etcd");
        assert!(matches!(refusal, DirectoryRefusal::RealEtcd { .. }), "{refusal}");
        assert!(refusal.to_string().contains("start with --from-etcd"), "{refusal}");
        assert!(refusal.to_string().ends_with("migration.md#move-from-etcd"), "{refusal}");
        assert_eq!(listing(dir.path()), before);
    }
}

#[test]
fn etcd_database_next_to_a_log_is_ignored() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let opened = DataDir::open(dir.path(), None).expect("the directory is empty");
    let database = opened.member.join("snap/db");
    fs::create_dir(opened.member.join("snap")).expect("the directory is writable");
    fs::write(&database, b"bolt").expect("the directory is writable");
    let segment = opened.member.join(wal::segment::segment_file(1));
    drop(opened);
    let refusal = DataDir::open(dir.path(), None).expect_err("there is a database without a log");
    assert!(matches!(refusal, DirectoryRefusal::RealEtcd { .. }), "{refusal}");
    fs::write(segment, b"").expect("the directory is writable");
    DataDir::open(dir.path(), None).expect("the directory has a log of this program");
    assert!(database.exists(), "the database is not removed");
}

#[test]
fn directory_of_an_interrupted_restore_is_not_a_new_member() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let opened = DataDir::open(dir.path(), None).expect("the directory is empty");
    fs::write(opened.member.join("ckpt/0000000000000009.tmp"), b"").expect("the directory is writable");
    drop(opened);
    let refusal = DataDir::open(dir.path(), None).expect_err("the restore has not written its log");
    assert!(matches!(refusal, DirectoryRefusal::MissingLog { .. }), "{refusal}");
}

#[test]
fn second_process_is_refused_until_the_first_ends() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let first = DataDir::open(dir.path(), None).expect("the directory is empty");
    let refusal = DataDir::open(dir.path(), None).expect_err("the first process holds the lock");
    assert!(matches!(refusal, DirectoryRefusal::Locked { .. }), "{refusal}");
    drop(first);
    DataDir::open(dir.path(), None).expect("the lock was released");
}

#[test]
fn log_in_another_directory_is_found_again() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let path = |name: &str| dir.path().join(name);
    let open = |data: &str, wal: Option<&str>| DataDir::open(&path(data), wal.map(path).as_deref());
    let first = open("a", Some("wal")).expect("the directories are empty");
    let refusal = open("b", Some("wal")).expect_err("another member uses this log directory");
    assert!(matches!(refusal, DirectoryRefusal::Locked { .. }), "{refusal}");
    fs::write(first.wal.join(SEGMENT), "frames").expect("the directory is writable");
    assert!(path("wal").join(SEGMENT).exists());
    drop(first);
    // Without the flag, the log is found through the link. Another `--wal-dir` is refused, because the member would
    // then start without its log.
    assert!(open("a", None).expect("the lock was released").wal.join(SEGMENT).exists());
    let refusal = open("a", Some("new")).expect_err("the log is in another directory");
    assert!(matches!(refusal, DirectoryRefusal::OtherLog { .. }), "{refusal}");
    fs::create_dir(path("new")).expect("the refusal has not created it");
    fs::rename(path("wal").join(SEGMENT), path("new").join(SEGMENT)).expect("both directories are writable");
    assert!(open("a", Some("new")).expect("the log was moved").wal.join(SEGMENT).exists());
}

#[test]
fn created_directories_are_private() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let root = dir.path().join("new");
    let opened = DataDir::open(&root, None).expect("the directory is empty");
    for path in [&root, &opened.member, &opened.wal, &opened.member.join("ckpt")] {
        let mode = fs::metadata(path).expect("the directory was created").permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", path.display());
    }
}

#[test]
fn files_of_another_user_are_refused_with_the_remedy() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let denied = io::Error::from(io::ErrorKind::PermissionDenied);
    assert_eq!(remedy(dir.path(), &denied), "", "the directory belongs to this user");
    // Only root can change the owner of a directory.
    if std::os::unix::fs::chown(dir.path(), Some(4242), None).is_ok() {
        let remedy = remedy(&dir.path().join("member/wal"), &denied);
        let path = dir.path().display();
        assert!(remedy.contains(&format!("{path} belongs to user 4242")), "{remedy}");
        assert!(remedy.contains("chown -R"), "{remedy}");
    }
}

#[test]
fn path_of_a_file_is_refused_in_one_line() {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let root = dir.path().join("file");
    fs::write(&root, b"").expect("the directory is writable");
    let refusal = DataDir::open(&root, None).expect_err("the path is a file");
    assert!(!refusal.to_string().contains('\n'), "{refusal}");
    assert!(refusal.to_string().contains(&root.display().to_string()), "{refusal}");
}

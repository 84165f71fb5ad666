//! The directory of scheduled backups, and their names.

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use chrono::{DateTime, NaiveDateTime, Utc};
use holdfast_api::go::system::error_text;
use holdfast_archive::names::TIME_FORMAT;

use crate::exit::Exit;

/// The name of a backup, such as `snapshot-20261224T180000Z-4711.db`. Names sort by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// When the backup began, in whole seconds.
    pub time: DateTime<Utc>,
    pub revision: i64,
}

impl BackupName {
    pub fn new(time: DateTime<Utc>, revision: i64) -> BackupName {
        let time = DateTime::from_timestamp(time.timestamp(), 0).expect("it was a time before");
        BackupName { time, revision }
    }

    /// `None`: the file was not written by this program.
    fn parse(text: &str) -> Option<BackupName> {
        let (time, revision) = text.strip_prefix("snapshot-")?.strip_suffix(".db")?.split_once('-')?;
        let time = NaiveDateTime::parse_from_str(time, TIME_FORMAT).ok()?.and_utc();
        let name = BackupName { time, revision: revision.parse().ok()? };
        // The parsers accept other spellings too, such as a sign.
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot-{}-{}.db", self.time.format(TIME_FORMAT), self.revision)
    }
}

/// A directory that no other process uses for scheduled backups.
#[derive(Debug)]
pub struct BackupDirectory {
    path: PathBuf,
    /// Locked until it is closed.
    _lock: File,
}

impl BackupDirectory {
    /// Errors: the directory does not exist, or another process uses it. It is not created, because backups would end
    /// up on the wrong disk if that of the directory is not mounted.
    pub fn open(path: &Path) -> Result<BackupDirectory, Exit> {
        let shown = path.display();
        let failed = |error| Exit::error(format!("open {shown}: {}", error_text(&error)));
        let directory = File::open(path).map_err(failed)?;
        if !directory.metadata().map_err(failed)?.is_dir() {
            return Err(Exit::error(format!("{shown} is not a directory, as --every needs it")));
        }
        match directory.try_lock() {
            Err(TryLockError::WouldBlock) => {
                Err(Exit::error(format!("another process saves scheduled backups in {shown}")))
            }
            // Some network file systems cannot lock directories.
            Ok(()) | Err(TryLockError::Error(_)) => {
                Ok(BackupDirectory { path: path.to_path_buf(), _lock: directory })
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn path_of(&self, name: BackupName) -> PathBuf {
        self.path.join(name.to_string())
    }

    /// The backups in no particular order. Other files are ignored.
    pub fn backups(&self) -> io::Result<Vec<BackupName>> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().to_str().and_then(BackupName::parse);
            if entry.file_type()?.is_file() {
                backups.extend(name);
            }
        }
        Ok(backups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup at this hour.
    fn backup(hour: u32, revision: i64) -> BackupName {
        let time = format!("2026-12-24T{hour:02}:00:00.9Z");
        BackupName::new(time.parse().expect("a time"), revision)
    }

    #[test]
    fn only_names_of_this_program_are_recognized() {
        let name = "snapshot-20261224T180000Z-4711.db";
        assert_eq!(backup(18, 4711).to_string(), name);
        assert_eq!(BackupName::parse(name), Some(backup(18, 4711)));
        for other in [
            "snapshot-20261224T180000Z-4711.db.part",
            "snapshot-20261224T180000Z-04711.db",
            "snapshot-20261224T180000Z-+4711.db",
            "snapshot-20261324T180000Z-4711.db",
            "snapshot-2026-12-24.db",
            "snapshot.db",
            "etcd-snapshot.db",
        ] {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }

    #[test]
    fn other_files_are_no_backups() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = BackupDirectory::open(scratch.path()).expect("it is there");
        fs::write(directory.path_of(backup(11, 1)), "").expect("scratch is writable");
        fs::write(scratch.path().join("notes.db"), "").expect("scratch is writable");
        fs::create_dir(directory.path_of(backup(8, 1))).expect("scratch is writable");
        assert_eq!(directory.backups().expect("readable"), [backup(11, 1)]);
    }

    #[test]
    fn a_directory_must_exist_and_has_one_user() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let refused = |path: &Path| BackupDirectory::open(path).expect_err("refused").text.expect("a text");
        let first = BackupDirectory::open(scratch.path()).expect("it is there");
        assert!(refused(scratch.path()).starts_with("another process saves scheduled backups in "));
        drop(first);
        BackupDirectory::open(scratch.path()).expect("it is free again");
        assert!(refused(&scratch.path().join("none")).ends_with("none: no such file or directory"));
        fs::write(scratch.path().join("file"), "").expect("scratch is writable");
        assert!(refused(&scratch.path().join("file")).ends_with("is not a directory, as --every needs it"));
    }
}

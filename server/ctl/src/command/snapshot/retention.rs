//! `--keep`: removes an old backup only if an intact later one replaces it.
//!
//! Any other may be the last copy of its data. It gets a file `NAME.keep` with the reason, and no longer counts.

#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_api::go::system::error_text;
use holdfast_archive::fingerprint::{Fingerprint, Succession};
use holdfast_archive::objects::Visit;
use holdfast_core::internal::backup::Backup;
use holdfast_etcd_files::backup::{CheckError, read_checked};

use super::backup_directory::{BackupDirectory, BackupName};

/// Reports a warning with its fields, as `log::warn` does.
type Warn = fn(&str, &[(&str, &str)]);

/// The reasons in `NAME.keep`.
const OTHER_HISTORY: &str =
    "The later backups do not continue this one: the cluster was lost, restored or replaced.";
const EMPTIED: &str = "The next backup has none of the keys of this one.";

/// Limit of the backups that are kept as `EMPTIED`, because a cluster with only short-lived keys causes one each time.
const EMPTIED_MAX: usize = 3;

/// Removes old backups after `saved`, so that `keep` remain (0: all), besides those that nothing replaces.
pub fn remove_outdated(
    directory: &BackupDirectory,
    saved: BackupName,
    keep: usize,
    warn: Warn,
) -> io::Result<()> {
    let Some(others) = keep.checked_sub(1) else { return Ok(()) };
    let mut backups = directory.backups()?;
    // Backups of a later time than `saved` were made before the clock was set back. They count as the oldest, since
    // they would otherwise never be removed.
    backups.sort_by_key(|name| (*name == saved, name.time <= saved.time, *name));
    let is_counted = |at: &usize| backups[*at] != saved && !marker(directory, backups[*at]).exists();
    let counted: Vec<usize> = (0..backups.len()).filter(is_counted).collect();
    for &at in &counted[..counted.len().saturating_sub(others)] {
        let name = backups[at];
        let later = backups[at + 1..].iter().filter(|later| later.time >= name.time || **later == saved);
        let path = directory.path_of(name).display().to_string();
        // One file that cannot be read must not keep all others.
        match remove_or_mark(directory, name, later.copied(), saved) {
            Ok(None) => {}
            Ok(Some(reason)) => warn(
                "an old backup is kept, because it may be the last copy of its data",
                &[("path", &path), ("reason", reason)],
            ),
            Err(error) => {
                warn("cannot remove an old backup", &[("path", &path), ("error", &error_text(&error))])
            }
        }
    }
    limit_emptied(directory, &backups)
}

fn marker(directory: &BackupDirectory, name: BackupName) -> PathBuf {
    directory.path_of(name).with_extension("db.keep")
}

/// Returns the reason if the backup is kept. `later`: the backups that were saved after `name`, in that order.
fn remove_or_mark(
    directory: &BackupDirectory,
    name: BackupName,
    later: impl Iterator<Item = BackupName>,
    saved: BackupName,
) -> io::Result<Option<&'static str>> {
    let path = directory.path_of(name);
    let succession = match unless_damaged(Fingerprint::read(|visit| read(&path, visit)))? {
        Some(fingerprint) => compare(directory, &fingerprint, later)?,
        // Only the name of a damaged file can show that it has newer data, of which a part may be rescued.
        None if name.revision > saved.revision => Succession::OtherHistory,
        None => Succession::Continues,
    };
    let reason = match succession {
        Succession::Continues => return fs::remove_file(path).map(|()| None),
        Succession::Emptied => EMPTIED,
        Succession::OtherHistory | Succession::OtherCluster => OTHER_HISTORY,
    };
    fs::write(marker(directory, name), format!("{reason}\n"))?;
    Ok(Some(reason))
}

/// Compares with the next intact backup of the same cluster. After that one, compactions remove more of the evidence.
fn compare(
    directory: &BackupDirectory,
    fingerprint: &Fingerprint,
    later: impl Iterator<Item = BackupName>,
) -> io::Result<Succession> {
    for name in later {
        match unless_damaged(fingerprint.compare(|visit| read(&directory.path_of(name), visit)))? {
            None | Some(Succession::OtherCluster) => {}
            Some(succession) => return Ok(succession),
        }
    }
    Ok(Succession::OtherCluster)
}

fn read(path: &Path, visit: Visit<'_>) -> Result<Backup, CheckError> {
    Ok(read_checked(&fs::File::open(path)?, visit)?.backup)
}

/// `None`: the file is damaged. Errors: it cannot be read, so its contents are unknown.
fn unless_damaged<T>(read: Result<T, CheckError>) -> io::Result<Option<T>> {
    match read {
        Err(CheckError::NoChecksum | CheckError::WrongChecksum) => Ok(None),
        Err(CheckError::File(error)) => Err(error),
        read => read.map(Some).map_err(io::Error::other),
    }
}

/// Of the backups that are kept as `EMPTIED`, the newest and the largest remain. `backups`: the oldest first.
fn limit_emptied(directory: &BackupDirectory, backups: &[BackupName]) -> io::Result<()> {
    let is_emptied = |name: &BackupName| {
        fs::read_to_string(marker(directory, *name)).is_ok_and(|reason| reason.trim_end() == EMPTIED)
    };
    let mut emptied: Vec<BackupName> = backups.iter().copied().filter(is_emptied).collect();
    emptied.pop();
    // Among files of one size, the oldest is the most likely one to have the data from before an accident.
    emptied.sort_by_cached_key(|name| {
        std::cmp::Reverse(directory.path_of(*name).metadata().map_or(0, |metadata| metadata.len()))
    });
    for name in emptied.into_iter().skip(EMPTIED_MAX - 1) {
        fs::remove_file(marker(directory, name))?;
        fs::remove_file(directory.path_of(name))?;
    }
    Ok(())
}

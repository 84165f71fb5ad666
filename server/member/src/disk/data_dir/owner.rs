//! Finds the data directory that owns a log in a `--wal-dir`, so that a copy of that directory does not write to it.
//!
//! A copy has the same link `member/wal` as the original. So the directory records where it is, in `member/location`.
//! If it is somewhere else at a start, it was copied or moved, and only after a copy does the original still exist.
//!
//! Shape of the file: the inode of `member`, a space, and the path of the data directory.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{DirectoryRefusal, LINK, MEMBER, is_same, segments};

pub(super) const FILE: &str = "location";
const TEMPORARY: &str = "location.tmp";

/// The data directory to which a log belongs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Owner {
    This,
    Other(PathBuf),
    /// This directory was moved from another file system, or is a copy whose original cannot be found.
    Unknown,
}

/// Records the location of the data directory `dir`, unless the record is correct.
pub(super) fn record(dir: &Path) -> io::Result<()> {
    let member = dir.join(MEMBER);
    let inode = fs::metadata(&member)?.ino();
    let path = fs::canonicalize(dir)?;
    if read(dir).is_some_and(|recorded| recorded == (inode, path.clone())) {
        return Ok(());
    }
    let mut file = File::create(member.join(TEMPORARY))?;
    file.write_all(&[format!("{inode} ").as_bytes(), path.as_os_str().as_bytes()].concat())?;
    file.sync_all()?;
    fs::rename(member.join(TEMPORARY), member.join(FILE))
}

fn read(dir: &Path) -> Option<(u64, PathBuf)> {
    let bytes = fs::read(dir.join(MEMBER).join(FILE)).ok()?;
    let (inode, path) = bytes.split_at(bytes.iter().position(|byte| *byte == b' ')?);
    Some((str::from_utf8(inode).ok()?.parse().ok()?, OsStr::from_bytes(&path[1..]).into()))
}

/// Finds the owner of `log`, which the data directory `dir` is about to use or is linked to.
pub(super) fn find(dir: &Path, log: &Path) -> Owner {
    let is_this = |other: &Path| is_same(&other.join(MEMBER), &dir.join(MEMBER));
    let is_rival = |other: &Path| is_rival(other, dir, log);
    let Some((inode, path)) = read(dir) else {
        if is_older(dir, log) {
            return Owner::This;
        }
        let path = fs::canonicalize(dir).unwrap_or_default();
        let original = siblings(&path).find(|other| is_rival(other) && is_older(other, log));
        return original.map_or(Owner::Unknown, Owner::Other);
    };
    if is_rival(&path) {
        return Owner::Other(path);
    }
    let has_inode = |other: &Path| fs::metadata(other.join(MEMBER)).is_ok_and(|found| found.ino() == inode);
    if is_this(&path) || has_inode(dir) {
        return Owner::This;
    }
    // The original may have been renamed.
    siblings(&path).find(|other| has_inode(other) && is_rival(other)).map_or(Owner::Unknown, Owner::Other)
}

/// Refuses a copy whose own files, with the record of their location, have been moved to `aside`.
pub fn check_not_copied(dir: &Path, aside: &Path) -> Result<(), DirectoryRefusal> {
    match (read(aside), fs::canonicalize(dir.join(LINK))) {
        (Some((_, original)), Ok(log)) if is_rival(&original, dir, &log) => {
            Err(DirectoryRefusal::Copy { dir: dir.to_owned(), original, log })
        }
        _ => Ok(()),
    }
}

/// Whether a data directory other than `dir` is linked to this log.
fn is_rival(other: &Path, dir: &Path, log: &Path) -> bool {
    !is_same(&other.join(MEMBER), &dir.join(MEMBER)) && is_same(&other.join(LINK), log)
}

fn siblings(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = path.parent().and_then(|parent| fs::read_dir(parent).ok());
    entries.into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Whether the data directory was created before the files of the log, as the original is and a copy is not. A copy
/// that is older than all of them lacks the checkpoint after which they begin.
fn is_older(dir: &Path, log: &Path) -> bool {
    let segments = segments(log).unwrap_or_default();
    let created = |path: &Path| fs::metadata(path).and_then(|found| found.created()).ok();
    if let Some(member) = created(&dir.join(MEMBER))
        && let Some(oldest) = segments.iter().filter_map(|segment| created(segment)).min()
    {
        return member <= oldest;
    }
    // The file system does not report when files were created. The original has written to the log after it made its
    // link.
    let linked = fs::symlink_metadata(dir.join(LINK)).map(|link| (link.ctime(), link.ctime_nsec()));
    let written = segments.last().and_then(|newest| fs::metadata(newest).ok());
    linked.is_ok_and(|linked| written.is_some_and(|newest| linked <= (newest.mtime(), newest.mtime_nsec())))
}

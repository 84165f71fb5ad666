//! Decides which log a start uses, from the names in the data directory and in the directory of the log. Nothing is
//! changed or locked. ARCHITECTURE.md has the decisions as a table.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use holdfast_core::storage::checkpoint;
use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::wal::watermark;
use holdfast_net::from_etcd;

use super::owner::{self, Owner};
use super::{DirectoryRefusal, LINK, LOCK, MEMBER, is_empty, is_same, log_directory, names, segments};
use crate::journal::{self, SIZE_FILE};

/// The directory of etcd's database in the member directory.
pub const ETCD_SNAPSHOTS: &str = "snap";

/// The log with which a member starts.
#[derive(Debug)]
pub struct ChosenLog {
    /// Its directory, which may not exist yet.
    pub(super) log: PathBuf,
    /// Its last segment; `None` before the first start.
    pub newest_segment: Option<PathBuf>,
}

impl ChosenLog {
    /// `wal_dir`: the value of `--wal-dir`.
    /// Errors: the files belong to etcd or to another data directory, or one of the two directories is missing.
    pub fn of(dir: &Path, wal_dir: Option<&Path>) -> Result<ChosenLog, DirectoryRefusal> {
        let link = dir.join(LINK);
        let log = wal_dir.filter(|wal_dir| !is_same(wal_dir, &link)).unwrap_or(&link).to_owned();
        check_not_etcd(dir, &log)?;
        let newest_segment = segments(&log).map_err(DirectoryRefusal::io("read directory", &log))?.pop();
        if log != link {
            check_change_of_log(dir, &log, newest_segment.as_deref())?;
        }
        match newest_segment {
            None => check_is_new(dir, wal_dir)?,
            Some(_) if log != link || link.is_symlink() => check_owns(dir, &log, wal_dir.is_some())?,
            Some(_) => {}
        }
        Ok(ChosenLog { log, newest_segment })
    }
}

/// Refuses a directory with a log of etcd, or with a database of etcd but without a log of this program.
/// Source: etcd server/storage/datadir: `member/snap/db`, and `member/wal/<seq>-<index>.wal` in 16 hex digits.
fn check_not_etcd(dir: &Path, wal: &Path) -> Result<(), DirectoryRefusal> {
    let refuse = |found: PathBuf| Err(DirectoryRefusal::RealEtcd { dir: dir.to_path_buf(), found });
    let in_log = names(wal).map_err(DirectoryRefusal::io("read directory", wal))?;
    if let Some(name) = in_log.iter().find(|name| from_etcd::is_segment(name)) {
        return refuse(wal.join(name));
    }
    let snap = dir.join(MEMBER).join(ETCD_SNAPSHOTS);
    let is_own = || segments(wal).is_ok_and(|found| !found.is_empty()) || proof_of_data(dir).is_some();
    if is_empty(&snap) || is_own() { Ok(()) } else { refuse(snap) }
}

/// Checks that `--wal-dir` has all that the previous log of the member has. `newest`: its last segment.
fn check_change_of_log(dir: &Path, requested: &Path, newest: Option<&Path>) -> Result<(), DirectoryRefusal> {
    let link = dir.join(LINK);
    // The previous disk may have failed. Recovery still compares the log with the watermark.
    let Some(previous) = segments(&link).unwrap_or_default().pop() else { return Ok(()) };
    // The log of the original may have grown since this directory was copied.
    let is_copy = || link.is_symlink() && owner::find(dir, &link) != Owner::This;
    let is_equal = |newest: &Path| have_same_contents(newest, &previous).unwrap_or(false);
    if newest.is_some_and(|newest| is_copy() || is_equal(newest)) {
        Ok(())
    } else {
        Err(DirectoryRefusal::OtherLog { requested: requested.to_owned(), found: log_directory(dir) })
    }
}

fn have_same_contents(one: &Path, other: &Path) -> io::Result<bool> {
    let open = |path| File::open(path).map(|file| BufReader::with_capacity(1 << 20, file));
    let mut one = open(one)?;
    let mut other = open(other)?;
    loop {
        let left = one.fill_buf()?;
        let right = other.fill_buf()?;
        let len = left.len().min(right.len());
        if len == 0 || left[..len] != right[..len] {
            return Ok(left.is_empty() && right.is_empty());
        }
        one.consume(len);
        other.consume(len);
    }
}

/// Checks that a member without a log has never had one.
fn check_is_new(dir: &Path, wal_dir: Option<&Path>) -> Result<(), DirectoryRefusal> {
    let link = dir.join(LINK);
    let is_dangling = link.is_symlink() && !link.exists();
    let Some(proof) = proof_of_data(dir).or(is_dangling.then_some(link)) else { return Ok(()) };
    let log = wal_dir.map_or_else(|| log_directory(dir), Path::to_owned);
    Err(DirectoryRefusal::MissingLog { dir: dir.to_owned(), log, proof })
}

/// A file that exists only after the member has had a log, or a restore has begun. A first start that has failed leaves
/// none of them.
fn proof_of_data(dir: &Path) -> Option<PathBuf> {
    let member = dir.join(MEMBER);
    let checkpoints = member.join(checkpoint::files::DIR);
    // An interrupted restore leaves only an unfinished checkpoint. A first start there would create an empty cluster.
    let is_checkpoint = |name: &String| is_own_file(&format!("{}/{name}", checkpoint::files::DIR));
    let checkpoint = names(&checkpoints).unwrap_or_default().into_iter().find(is_checkpoint);
    let record =
        [watermark::FILE, SIZE_FILE].into_iter().map(|name| member.join(name)).find(|path| path.exists());
    record.or(checkpoint.map(|name| checkpoints.join(name))).or_else(|| journal::find_revisions(&member))
}

/// Checks that a log outside of the data directory belongs to it. `is_requested`: `--wal-dir` names the log.
fn check_owns(dir: &Path, log: &Path, is_requested: bool) -> Result<(), DirectoryRefusal> {
    let exists = |name: &str| fs::symlink_metadata(dir.join(MEMBER).join(name)).is_ok();
    let path = dir.to_owned();
    let log_path = fs::canonicalize(log).unwrap_or_else(|_| log.to_owned());
    if !dir.join(LINK).is_symlink()
        && ![LOCK, checkpoint::files::DIR, watermark::FILE].into_iter().any(exists)
    {
        return Err(DirectoryRefusal::MissingData { dir: path, log: log_path });
    }
    match owner::find(dir, log) {
        Owner::Other(original) => Err(DirectoryRefusal::Copy { dir: path, original, log: log_path }),
        Owner::Unknown if !is_requested => Err(DirectoryRefusal::CopiedOrMoved { dir: path, log: log_path }),
        Owner::This | Owner::Unknown => Ok(()),
    }
}

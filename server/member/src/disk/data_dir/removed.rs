//! The data of removed members in `DIR/removed`, which is the last copy if their cluster is lost later.
//!
//! Two copies are kept, so that the disk does not fill up. `member` is the latest one that has served clients or was
//! replaced. `earlier/member` is the largest of the others, so the data of a new, empty cluster does not replace it.
//!
//! A log in a `--wal-dir` stays on its disk, in `WAL-DIR/removed-N`, and the copy links to that directory. One rename
//! takes the data away from the member. `finish` does the rest, also after a crash.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::{checkpoint, wal};

use super::{DirectoryRefusal, MEMBER, create_private, names, segments};
use crate::journal::SIZE_FILE;

const EARLIER: &str = "earlier";

/// The name of a copy while it is deleted. A partly deleted one must not look like data.
const DELETED: &str = "deleted";

/// The names of a copy before it has its place: of one that becomes the latest, and of one that only competes by size.
const NEXT_LATEST: &str = "next-latest";
const NEXT_OTHER: &str = "next-other";

/// The link in a copy to the directory into which its log has yet to be moved.
const NEXT_LOG: &str = "wal.next";

/// How the name of a kept log in a `--wal-dir` begins.
pub(super) const LOG_PREFIX: &str = "removed-";

/// Why data is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Removal,
    /// The files may be damaged, so they do not show whether the member has served clients.
    Replacement,
}

/// Takes the directory `member` into `aside`; `finish` must follow. `log`: the absolute path of its `--wal-dir`.
pub(super) fn begin(
    aside: &Path,
    member: &Path,
    log: Option<&Path>,
    cause: Cause,
) -> Result<(), DirectoryRefusal> {
    create_private(aside)?;
    create_private(member)?;

    let link = member.join(NEXT_LOG);
    if link.is_symlink() {
        fs::remove_file(&link).map_err(DirectoryRefusal::io("remove", &link))?;
    }
    if let Some(log) = log {
        let mut paths = (1..).map(|number| log.join(format!("{LOG_PREFIX}{number}")));
        let kept = paths.find(|path| !path.exists()).expect("a directory has finitely many names");
        create_private(&kept)?;
        flush(log)?;
        symlink(kept, &link).map_err(DirectoryRefusal::io("link", &link))?;
    }
    flush(member)?;

    let is_latest = cause == Cause::Replacement || member.join(SIZE_FILE).exists();
    rename(member, &aside.join(if is_latest { NEXT_LATEST } else { NEXT_OTHER }))?;
    flush(aside)?;
    member.parent().map_or(Ok(()), flush)
}

/// Gives the copy that `begin` has taken its log and its place. Does nothing if there is none.
pub(super) fn finish(aside: &Path) -> Result<(), DirectoryRefusal> {
    let Some(name) = [NEXT_LATEST, NEXT_OTHER].into_iter().find(|name| aside.join(name).exists()) else {
        return Ok(());
    };
    let copy = aside.join(name);
    move_log(&copy)?;

    let latest = aside.join(MEMBER);
    if latest.exists() {
        let earlier = aside.join(EARLIER);
        create_private(&earlier)?;
        keep_larger(aside, if name == NEXT_LATEST { &latest } else { &copy }, &earlier.join(MEMBER))?;
        flush(&earlier)?;
    }

    if copy.exists() {
        rename(&copy, &latest)?;
    }
    flush(aside)
}

fn move_log(copy: &Path) -> Result<(), DirectoryRefusal> {
    let next = copy.join(NEXT_LOG);
    let Ok(kept) = fs::read_link(&next) else { return Ok(()) };
    let log = kept.with_file_name("");

    for name in names(&log).map_err(DirectoryRefusal::io("read directory", &log))? {
        if is_own_file(&format!("{}/{name}", wal::segment::DIR)) {
            rename(&log.join(&name), &kept.join(&name))?;
        }
    }
    flush(&kept)?;
    flush(&log)?;

    let link = copy.join(wal::segment::DIR);
    if link.exists() && !link.is_symlink() {
        rename(&link, &link.with_extension("replaced"))?;
    }
    rename(&next, &link)?;
    flush(copy)
}

/// The bytes in the largest checkpoint and in the log. `db-size` is not used, because it has no checksum.
fn size(copy: &Path) -> u64 {
    let len = |path: PathBuf| fs::metadata(path).map_or(0, |found| found.len());
    let directory = copy.join(checkpoint::files::DIR);
    let checkpoints = names(&directory).unwrap_or_default().into_iter().map(|name| len(directory.join(name)));

    let segments = segments(&copy.join(wal::segment::DIR)).unwrap_or_default();
    let log_bytes: u64 =
        segments.into_iter().map(|path| written_bytes(&path).unwrap_or_else(|_| len(path))).sum();
    checkpoints.max().unwrap_or(0) + log_bytes
}

/// The bytes of a segment that are not zero. Its length is the same whatever it contains.
fn written_bytes(segment: &Path) -> io::Result<u64> {
    let mut reader = BufReader::with_capacity(1 << 20, File::open(segment)?);
    let mut count = 0;
    loop {
        let chunk = reader.fill_buf()?;
        let len = chunk.len();
        if len == 0 {
            return Ok(count);
        }
        count += chunk.iter().filter(|byte| **byte != 0).count() as u64;
        reader.consume(len);
    }
}

/// Leaves the larger of the two copies at `kept`, and deletes the other.
fn keep_larger(aside: &Path, other: &Path, kept: &Path) -> Result<(), DirectoryRefusal> {
    if kept.exists() {
        if size(other) <= size(kept) {
            return delete(aside, other);
        }
        delete(aside, kept)?;
    }
    rename(other, kept)
}

fn delete(aside: &Path, copy: &Path) -> Result<(), DirectoryRefusal> {
    let deleted = aside.join(DELETED);
    let remove = |path: &Path| fs::remove_dir_all(path).map_err(DirectoryRefusal::io("remove", path));
    if deleted.exists() {
        remove(&deleted)?;
    }
    rename(copy, &deleted)?;

    // If an operator has deleted a kept log, its name may have gone to that of a later copy.
    let others = [
        aside.join(MEMBER),
        aside.join(EARLIER).join(MEMBER),
        aside.join(NEXT_LATEST),
        aside.join(NEXT_OTHER),
    ];
    if let Some(log) = kept_log(&deleted)
        && others.iter().all(|other| kept_log(other).as_ref() != Some(&log))
    {
        remove(&log)?;
    }
    remove(&deleted)
}

/// The log of a copy, if it is in a `--wal-dir`.
fn kept_log(copy: &Path) -> Option<PathBuf> {
    let log = fs::read_link(copy.join(wal::segment::DIR)).ok()?;
    let number = log.file_name()?.to_str()?.strip_prefix(LOG_PREFIX)?;
    (number.parse::<u64>().is_ok() && log.exists()).then_some(log)
}

fn rename(from: &Path, to: &Path) -> Result<(), DirectoryRefusal> {
    fs::rename(from, to).map_err(DirectoryRefusal::io("rename", from))
}

fn flush(directory: &Path) -> Result<(), DirectoryRefusal> {
    File::open(directory).and_then(|file| file.sync_all()).map_err(DirectoryRefusal::io("flush", directory))
}

//! Gives a member its own copy of the files that it shares with another directory.
//!
//! `cp -l` and `cp -s` copy a directory by linking its files. Segments and the journal are overwritten in place, so a
//! member that started there would change the original too. All other files are replaced as a whole.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tracing::warn;

use super::{DirectoryRefusal, flush_directory};

/// The copy while it is written. It has the name of an incomplete segment, which a later start removes.
const TEMPORARY: &str = "0000000000000000.tmp";

/// Replaces each linked file in `dir` for whose name `is_written` is true by a copy. If the process dies meanwhile,
/// each name still has its contents, and the next start continues.
pub(super) fn unshare(dir: &Path, is_written: impl Fn(&str) -> bool) -> Result<(), DirectoryRefusal> {
    let is_shared = |path: &Path| {
        path.is_file()
            && fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink() || found.nlink() > 1)
    };
    // A directory that cannot be listed is reported where it is needed.
    let names = super::names(dir).unwrap_or_default().into_iter().filter(|name| is_written(name));
    for path in names.map(|name| dir.join(name)).filter(|path| is_shared(path)) {
        warn!(path = %path.display(), "copying a file that is linked to another directory, so that writes do not \
            change that one");
        replace_by_copy(dir, &path).map_err(DirectoryRefusal::io("copy the linked file", &path))?;
    }
    Ok(())
}

fn replace_by_copy(dir: &Path, path: &Path) -> io::Result<()> {
    let copy = dir.join(TEMPORARY);
    // A file that is left from an earlier attempt may be linked too.
    fs::remove_file(&copy).ok();
    let replaced = fs::copy(path, &copy)
        .and_then(|_| File::open(&copy)?.sync_all())
        .and_then(|()| fs::rename(&copy, path));
    if replaced.is_err() {
        // The disk may be full, and the first error is the one to report.
        fs::remove_file(&copy).ok();
    }
    replaced.and_then(|()| flush_directory(dir))
}

//! Reads the journal of a member that is not running. A copy is read, because sled changes the files that it opens.

use std::fs;
use std::panic::{UnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_core::internal::past::Moments;

use super::moment_file::MomentFile;
use super::timeline::StoredTimeline;

/// The path of the journal, if it can be read and contains a revision. Early releases have left no other record that a
/// member has served clients.
pub fn find_revisions(member: &Path) -> Option<PathBuf> {
    let oldest =
        read_copy(member, |db, directory| Ok(MomentFile::open_or_import(db, directory)?.after(i64::MIN)?));
    oldest.ok()?.map(|_| member.join(super::DIR))
}

/// The lines of the timeline in a member directory.
pub fn read_timeline(member: &Path, request: &TimelineRequest) -> sled::Result<String> {
    read_copy(member, |db, directory| StoredTimeline::open(db, directory)?.read(request))
}

fn read_copy<T>(
    member: &Path,
    read: impl FnOnce(&sled::Db, &Path) -> sled::Result<T> + UnwindSafe,
) -> sled::Result<T> {
    let copy = holdfast_api::private_file::temporary_directory("holdfast-journal-")?;
    copy_directory(&member.join(super::DIR), copy.path())?;
    let path = copy.path();
    // sled panics on some kinds of damage.
    let damaged = |_| Err(std::io::Error::other("it is damaged").into());
    catch_unwind(|| read(&sled::open(path)?, path)).unwrap_or_else(damaged)
}

/// Large rows are in a directory of their own.
fn copy_directory(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        if file.file_type()?.is_dir() {
            copy_directory(&file.path(), &to.join(file.file_name()))?;
        } else if file.path().is_file() {
            fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    Ok(())
}

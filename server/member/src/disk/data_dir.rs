//! Locks and creates the data directory.
//!
//! `DIR/member/` (mode 0700) contains `lock`, `wal/` and `ckpt/`. With `--wal-dir`, `wal` is a link, so that a start
//! without the flag finds the log too.
//!
//! `DataDir::inspect` changes nothing, so a start can be refused until `DataDir::prepare`. If etcd is started by
//! mistake with a directory of this program, it stops, but leaves an empty database there. That database is ignored.

mod owner;
mod refusal;
mod removed;
pub(crate) mod repairs;
mod shared_files;
mod survey;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use holdfast_api::replacement;
use holdfast_core::storage::checkpoint;
use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::wal::{self, watermark};
pub(super) use owner::check_not_copied;
pub use refusal::DirectoryRefusal;
pub(crate) use removed::Cause;
pub use survey::ChosenLog;
pub(super) use survey::ETCD_SNAPSHOTS;
use tracing::warn;

use crate::disk::durable::PROBE_FILE;
use crate::host::system::is_disk_full;
use crate::journal::{self, SIZE_FILE};
use crate::logs::List;

/// Paths in the data directory.
pub(crate) const MEMBER: &str = "member";
const REMOVED: &str = "removed";
const LINK: &str = "member/wal";
const NEW_LINK: &str = "member/wal.tmp";

/// The lock file in the member directory.
const LOCK: &str = "lock";

/// Limit for the number of stray files that the warning lists.
const STRAYS_LISTED_MAX: usize = 20;

/// The data directory of this process.
/// Invariant: while this value exists, no other process can open the directory, if it exists.
#[derive(Debug)]
pub struct DataDir {
    /// `DIR/member`.
    pub member: PathBuf,
    /// The directory of the log segments.
    pub wal: PathBuf,
    /// The last segment at the start; `None` if there was no log.
    pub newest_segment: Option<PathBuf>,
    dir: PathBuf,
    member_lock: Option<File>,
    /// Two members with the same `--wal-dir` would write to each other's log.
    log_lock: Option<File>,
    is_prepared: bool,
}

impl DataDir {
    /// Creates the missing directories, and takes the locks. `wal_dir`: the directory of the log, if it is not in
    /// `dir`.
    ///
    /// Errors: those of `inspect` and `prepare`. Files of other programs are never changed.
    pub fn open(dir: &Path, wal_dir: Option<&Path>) -> Result<DataDir, DirectoryRefusal> {
        let mut directory = DataDir::inspect(dir, wal_dir)?;
        directory.prepare()?;
        Ok(directory)
    }

    /// Finds the log, and locks what exists. Nothing is changed.
    /// Errors: those of `ChosenLog::of`, or another process uses the directory.
    pub fn inspect(dir: &Path, wal_dir: Option<&Path>) -> Result<DataDir, DirectoryRefusal> {
        DataDir::lock_and_survey(dir, || ChosenLog::of(dir, wal_dir))
    }

    /// Like `inspect`, for data that is to be set aside. Its log, or everything else, may be missing.
    pub(crate) fn inspect_remains(dir: &Path, wal_dir: Option<&Path>) -> Result<DataDir, DirectoryRefusal> {
        DataDir::lock_and_survey(dir, || match ChosenLog::of(dir, wal_dir) {
            Err(DirectoryRefusal::MissingLog { log, .. } | DirectoryRefusal::MissingData { log, .. }) => {
                Ok(ChosenLog { log, newest_segment: None })
            }
            survey => survey,
        })
    }

    fn lock_and_survey(
        dir: &Path,
        survey: impl FnOnce() -> Result<ChosenLog, DirectoryRefusal>,
    ) -> Result<DataDir, DirectoryRefusal> {
        let member = dir.join(MEMBER);
        let member_lock = lock(dir, &member.join(LOCK), OpenOptions::new().write(true))?;
        let ChosenLog { log: wal, newest_segment } = survey()?;
        let log_lock = lock(&wal, &wal, OpenOptions::new().read(true))?;
        let dir = dir.to_owned();
        Ok(DataDir { member, wal, newest_segment, dir, member_lock, log_lock, is_prepared: false })
    }

    /// Moves the data to `DIR/removed`, which keeps two such copies. The directory is then empty.
    pub fn set_aside(&mut self) -> Result<(), DirectoryRefusal> {
        self.set_aside_for(Cause::Removal)
    }

    pub(crate) fn set_aside_for(&mut self, cause: Cause) -> Result<(), DirectoryRefusal> {
        let aside = self.dir.join(REMOVED);
        let log = fs::canonicalize(&self.wal).ok().filter(|_| self.has_wal_dir());
        // A `--wal-dir` in the member directory moves with it.
        let is_outside =
            |log: &&Path| !fs::canonicalize(&self.member).is_ok_and(|member| log.starts_with(member));
        removed::begin(&aside, &self.member, log.as_deref().filter(is_outside), cause)?;
        removed::finish(&aside)?;
        warn!(path = %aside.display(), "this member was removed; its data is set aside; keep it until the cluster is \
            checked");

        self.log_lock = None;
        *self = DataDir::inspect(&self.dir, log.as_deref())?;
        Ok(())
    }

    /// Completes a `set_aside` in the data directory `dir` that a crash has interrupted.
    pub(crate) fn finish_setting_aside(dir: &Path) -> Result<(), DirectoryRefusal> {
        // A member directory is created only after that, so the segments in its `--wal-dir` are its own.
        if dir.join(MEMBER).exists() { Ok(()) } else { removed::finish(&dir.join(REMOVED)) }
    }

    /// Whether the log has a directory of its own.
    pub(crate) fn has_wal_dir(&self) -> bool {
        self.wal != self.dir.join(LINK) || self.wal.is_symlink()
    }

    /// Creates and locks what is missing, and links the log. Further calls have no effect.
    /// Errors: another process uses the directory, or the file system reports an error.
    pub fn prepare(&mut self) -> Result<(), DirectoryRefusal> {
        if std::mem::replace(&mut self.is_prepared, true) {
            return Ok(());
        }
        let link = self.dir.join(LINK);
        let checkpoints = self.member.join(checkpoint::files::DIR);
        create_private(&self.member)?;
        if self.member_lock.is_none() {
            let path = self.member.join(LOCK);
            self.member_lock =
                lock(&self.dir, &path, OpenOptions::new().create(true).truncate(false).write(true))?;
        }
        for path in [&self.wal, &checkpoints] {
            create_private(path)?;
        }
        if self.log_lock.is_none() {
            self.log_lock = lock(&self.wal, &self.wal, OpenOptions::new().read(true))?;
        }
        for path in [&self.wal, &checkpoints] {
            check_writable(path)?;
        }
        shared_files::unshare(&self.wal, |name| is_own_file(&format!("{}/{name}", wal::segment::DIR)))?;
        shared_files::unshare(&self.member.join(journal::DIR), |_| true)?;
        if self.newest_segment.is_none() {
            // If a power loss removed only one of the two new directories, the next start would be refused.
            flush_parents(&self.dir);
            flush_parents(&self.wal);
        }
        if !is_same(&self.wal, &link) {
            link_log(&self.dir, &self.wal).map_err(DirectoryRefusal::io("link", &link))?;
        }
        self.wal = link;
        if self.wal.is_symlink()
            && let Err(error) = owner::record(&self.dir)
        {
            warn!(%error, "cannot write member/location; a copy of the data directory may not be recognized");
        }
        for path in [&self.dir, &self.member] {
            flush_directory(path).map_err(DirectoryRefusal::io("flush directory", path))?;
        }
        self.warn_of_strays();
        Ok(())
    }

    fn warn_of_strays(&self) {
        let snap = self.member.join(ETCD_SNAPSHOTS);
        if !is_empty(&snap) {
            warn!(path = %snap.display(), "ignoring a database of etcd next to the data of this member; its keys are \
                not served");
        }
        let strays = self.strays();
        let count = strays.len();
        let listed: Vec<_> = strays.iter().take(STRAYS_LISTED_MAX).map(|path| path.display()).collect();
        if count > 0 {
            warn!(count, paths = ?List(&listed), "ignoring files that do not belong to this member; they are left in \
                place");
        }
    }

    /// The files and directories that this program has not created.
    fn strays(&self) -> Vec<PathBuf> {
        let log = fs::canonicalize(&self.wal).unwrap_or_default();
        let leads_to_log = |path: &Path| fs::canonicalize(path).is_ok_and(|path| log.starts_with(path));
        let mut strays = Vec::new();
        for dir in [&self.dir, &self.member, &self.wal, &self.member.join(checkpoint::files::DIR)] {
            let paths = names(dir).unwrap_or_default().into_iter().map(|name| dir.join(name));
            let is_own =
                |path: &Path| path.strip_prefix(&self.dir).is_ok_and(is_own_path) || leads_to_log(path);
            strays.extend(paths.filter(|path| !is_own(path)));
        }
        strays
    }
}

/// Whether this is the name of a directory with earlier data, which no start reads.
pub(super) fn is_set_aside(name: &str) -> bool {
    name == REMOVED
        || [super::from_etcd::ASIDE, super::to_etcd::ASIDE].iter().any(|aside| name.starts_with(aside))
}

/// Whether this program creates this path in the data directory.
fn is_own_path(path: &Path) -> bool {
    let path = path.to_string_lossy();
    if is_set_aside(path.strip_prefix("member/wal/").unwrap_or(&path)) {
        return true;
    }
    let Some(path) = path.strip_prefix("member/") else {
        return matches!(&*path, MEMBER | replacement::FILE | "fixtures");
    };
    let kept = [LOCK, wal::segment::DIR, checkpoint::files::DIR, journal::DIR, ETCD_SNAPSHOTS];
    let replaced = [
        watermark::FILE,
        holdfast_core::storage::ledger::FILE,
        super::ledger_writer::CONSENT_FILE,
        SIZE_FILE,
        owner::FILE,
        super::from_etcd::VERDICT_FILE,
    ];
    is_own_file(path)
        || kept.contains(&path)
        || replaced.contains(&path.strip_suffix(".tmp").unwrap_or(path))
        || path
            .strip_prefix("wal/")
            .is_some_and(|name| name == PROBE_FILE || name.starts_with(removed::LOG_PREFIX))
}

/// The directory in which a start without `--wal-dir` looks for the log of the data directory `dir`. It may not exist.
/// For a copy of a data directory, it may be the log of the original, which `ChosenLog::of` refuses.
pub fn log_directory(dir: &Path) -> PathBuf {
    let link = dir.join(LINK);
    fs::read_link(&link).map_or(link, |target| dir.join(MEMBER).join(target))
}

/// The names in a directory, sorted; none if it does not exist.
pub(super) fn names(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Whether a directory is empty or does not exist.
fn is_empty(dir: &Path) -> bool {
    names(dir).is_ok_and(|names| names.is_empty())
}

/// The paths of the segments in a directory, oldest first.
fn segments(log: &Path) -> io::Result<Vec<PathBuf>> {
    let is_segment =
        |name: &String| name.ends_with(".wal") && is_own_file(&format!("{}/{name}", wal::segment::DIR));
    Ok(names(log)?.into_iter().filter(is_segment).map(|name| log.join(name)).collect())
}

/// Whether both paths lead to the same existing file.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
    id(one).is_some_and(|one| Some(one) == id(other))
}

pub(super) fn create_private(path: &Path) -> Result<(), DirectoryRefusal> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(DirectoryRefusal::io("create directory", path))
}

/// Makes `member/wal` a link to `wal_dir`. If it is a directory with files, that is kept under another name.
pub(super) fn link_log(dir: &Path, wal_dir: &Path) -> io::Result<()> {
    let link = dir.join(LINK);
    let new_link = dir.join(NEW_LINK);
    if new_link.is_symlink() {
        fs::remove_file(&new_link)?;
    }
    symlink(fs::canonicalize(wal_dir)?, &new_link)?;
    if !link.is_symlink() && link.exists() && fs::remove_dir(&link).is_err() {
        let mut unused = (1..).map(|number| link.with_extension(format!("replaced-{number}")));
        fs::rename(&link, unused.find(|path| !path.exists()).expect("a directory has finitely many names"))?;
    }
    fs::rename(new_link, link)
}

/// Locks a file or directory; `None` if it does not exist. `dir`: what the lock protects.
pub(super) fn lock(dir: &Path, path: &Path, options: &OpenOptions) -> Result<Option<File>, DirectoryRefusal> {
    let file = match options.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(DirectoryRefusal::io("open", path))?,
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(DirectoryRefusal::Locked { dir: dir.to_path_buf() }),
        Err(TryLockError::Error(error)) => Err(DirectoryRefusal::io("lock", path)(error)),
    }
}

/// Creates and removes a file, so that a read-only directory is reported at the start, not when the next segment is
/// created. A full disk is accepted, because the existing segments may have free space.
fn check_writable(dir: &Path) -> Result<(), DirectoryRefusal> {
    let path = dir.join(".touch");
    match File::create(&path).and_then(|_| fs::remove_file(&path)) {
        Err(error) if !is_disk_full(&error) => Err(DirectoryRefusal::io("write in", dir)(error)),
        _ => Ok(()),
    }
}

/// Makes the names in a directory durable.
pub(super) fn flush_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes the path of a directory durable.
fn flush_parents(path: &Path) {
    for parent in fs::canonicalize(path).unwrap_or_default().ancestors().skip(1) {
        // A parent that this user cannot read or flush has existed before.
        flush_directory(parent).ok();
    }
}

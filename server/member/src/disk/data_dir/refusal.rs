//! Why a data directory cannot be used, and what an operator can do about it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::logs::manual::{COPIED_FILES, MISSING_DIRECTORY, MOVE_FROM_ETCD};

/// Why a data directory cannot be used. Each text is one line for the operator.
#[derive(Debug, Error)]
pub enum DirectoryRefusal {
    #[error(
        "{} contains data of etcd ({} was found) and is not changed; to convert it, start with --from-etcd; for \
         other ways, see {MOVE_FROM_ETCD}",
        dir.display(), found.display()
    )]
    RealEtcd { dir: PathBuf, found: PathBuf },
    #[error("{} is in use by another process (its lock is held)", dir.display())]
    Locked { dir: PathBuf },
    #[error(
        "--wal-dir is {}, but the log of this member is in {}, and the two differ: use the previous value of the flag, \
         or name a new directory with a copy of that log", requested.display(), found.display()
    )]
    OtherLog { requested: PathBuf, found: PathBuf },
    #[error(
        "the log of this member is missing: {} has no segments, but {} shows that the member has run before; mount the \
         disk of the log, or set --wal-dir to the directory that has it; if the log is lost, see \
         {MISSING_DIRECTORY}",
        log.display(), proof.display()
    )]
    MissingLog { dir: PathBuf, log: PathBuf, proof: PathBuf },
    #[error(
        "the data directory of this member is missing: {log} has a log, but {dir} has no files of a member; mount its \
         disk, or correct --data-dir; if the directory is lost, see {MISSING_DIRECTORY}",
        dir = dir.display(), log = log.display()
    )]
    MissingData { dir: PathBuf, log: PathBuf },
    #[error(
        "{dir} is a copy of {original}, and would write to its log in {log}; copy that directory too, and set \
         --wal-dir to the copy; if {dir} replaces the original, remove the link {original}/member/wal; see \
         {COPIED_FILES}",
        dir = dir.display(), original = original.display(), log = log.display()
    )]
    Copy { dir: PathBuf, original: PathBuf, log: PathBuf },
    #[error(
        "{dir} was copied or moved, and its log in {log} may belong to another data directory; if it is a copy, copy \
         that directory too, and set --wal-dir to the copy; otherwise start once with --wal-dir {log}",
        dir = dir.display(), log = log.display()
    )]
    CopiedOrMoved { dir: PathBuf, log: PathBuf },
    #[error("cannot {what} {}: {error}{}", path.display(), remedy(path, error))]
    Io { what: &'static str, path: PathBuf, error: io::Error },
}

impl DirectoryRefusal {
    /// Returns a function that describes an error of the file system.
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DirectoryRefusal + use<> {
        let path = path.to_owned();
        move |error| DirectoryRefusal::Io { what, path, error }
    }
}

/// What to do about a directory or file of another user; empty for other errors.
pub(super) fn remedy(path: &Path, error: &io::Error) -> String {
    let found = path.ancestors().find_map(|path| Some((path, fs::metadata(path).ok()?.uid())));
    let user = rustix::process::geteuid().as_raw();
    match found {
        Some((path, owner)) if error.kind() == io::ErrorKind::PermissionDenied && owner != user => format!(
            "; {path} belongs to user {owner}, and this server runs as user {user}: run it as that user, or give it \
             the directory with `chown -R {user} {path}`",
            path = path.display()
        ),
        _ => String::new(),
    }
}

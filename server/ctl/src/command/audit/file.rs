//! The file of a trail, which has each change once across crashes and rotations.
//!
//! The last line of the file is where the trail continues. A rotation takes that line away, so the `Bookmark` in
//! `FILE.position` has the position too. The bookmark also has the lock, because it is never replaced.

mod bookmark;
mod tail;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use holdfast_api::go::system::error_text;
use holdfast_api::proto::holdfast::v1::TrailEntry;

use self::bookmark::{Bookmark, LineBatch};
use self::tail::FileTail;
use super::line;
use crate::exit::Exit;

/// The trail has names of keys and users, which only root may read in the cluster.
const MODE: u32 = 0o600;

pub struct TrailFile {
    path: PathBuf,
    lines: File,
    bookmark_file: File,
    /// Invariant: all changes up to its position are on disk, in this file or in a rotated one.
    bookmark: Bookmark,
    /// The last command was interrupted in a write whose lines were not found, perhaps because they are compressed.
    pub may_repeat_lines: bool,
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuditFileError {
    #[error("{}: {}", .0.display(), error_text(.1))]
    Io(PathBuf, io::Error),
    #[error("{} is in use by another audit command", .0.display())]
    Locked(PathBuf),
    #[error("{} was not written by the audit command, and stays as it is; choose another --file", .0.display())]
    Foreign(PathBuf),
}

impl From<AuditFileError> for Exit {
    fn from(error: AuditFileError) -> Exit {
        Exit::error(error)
    }
}

impl TrailFile {
    /// Opens or creates the file, cuts a torn line from its end, and finds the position.
    pub fn open(path: &Path) -> Result<TrailFile, AuditFileError> {
        // A file that is refused gets no bookmark.
        read_tail(&open_lines(path)?, path)?;

        let bookmark_path = bookmark_path(path);
        let mut options = OpenOptions::new();
        let bookmark_file = options.read(true).write(true).create(true).mode(MODE).open(&bookmark_path);
        let bookmark_file = bookmark_file.map_err(failed(&bookmark_path))?;
        lock(&bookmark_file, path)?;

        let (lines, last_position) = take_over(path)?;
        let mut bookmark = match last_position {
            Some(position) => Bookmark { position, batch: None },
            None => bookmark_before_rotation(path, &bookmark_file)?,
        };

        let may_repeat_lines = bookmark.batch.take().is_some();
        let file = TrailFile { path: path.to_owned(), lines, bookmark_file, bookmark, may_repeat_lines };
        file.save_bookmark()?;
        Ok(file)
    }

    /// The position of the last change that was written. Empty: there is none.
    pub fn position(&self) -> &str {
        &self.bookmark.position
    }

    /// The paths of the file and of its bookmark, for a message.
    pub fn names(&self) -> String {
        format!("{} and {}", self.path.display(), bookmark_path(&self.path).display())
    }

    /// Writes entries to the disk. Even without any, it releases a file that has been rotated.
    pub fn append(&mut self, entries: &[TrailEntry]) -> Result<(), AuditFileError> {
        if self.is_rotated().map_err(failed(&self.path))? {
            (self.lines, _) = take_over(&self.path)?;
        }
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };

        let text = line::lines(entries);
        let offset = self.lines.metadata().map_err(failed(&self.path))?.len();
        self.bookmark.batch = Some(LineBatch { offset, first_position: first.position.clone() });
        self.save_bookmark()?;

        self.lines.write_all(text.as_bytes()).map_err(failed(&self.path))?;
        self.lines.sync_data().map_err(failed(&self.path))?;

        self.bookmark = Bookmark { position: last.position.clone(), batch: None };
        self.save_bookmark()
    }

    /// Returns whether the path names another file than the open one, or none.
    fn is_rotated(&self) -> io::Result<bool> {
        let open = self.lines.metadata()?;
        match fs::metadata(&self.path) {
            Ok(named) => Ok((named.dev(), named.ino()) != (open.dev(), open.ino())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn save_bookmark(&self) -> Result<(), AuditFileError> {
        self.bookmark.write(&self.bookmark_file).map_err(failed(&bookmark_path(&self.path)))
    }
}

/// Opens and locks the file, and makes its whole lines durable. Returns it with the position of its last line.
fn take_over(path: &Path) -> Result<(File, Option<String>), AuditFileError> {
    let lines = open_lines(path)?;
    // Another command may have the same file under another name, and so with another bookmark.
    lock(&lines, path)?;

    let tail = read_tail(&lines, path)?;
    tail.cut(&lines).map_err(failed(path))?;
    File::open(directory_of(path)).and_then(|directory| directory.sync_all()).map_err(failed(path))?;
    Ok((lines, tail.position))
}

/// Where the trail continues if its file has no lines. The result has a batch if it is unknown how far that came.
fn bookmark_before_rotation(path: &Path, bookmark_file: &File) -> Result<Bookmark, AuditFileError> {
    let bookmark = Bookmark::read(bookmark_file).map_err(failed(&bookmark_path(path)))?;
    let bookmark = bookmark.ok_or_else(|| AuditFileError::Foreign(bookmark_path(path)))?;

    // If the command has ended while it wrote a batch, only the rotated file shows how far it came.
    let Some((rotated_path, rotated)) = bookmark.batch.as_ref().and_then(|batch| batch.find_beside(path))
    else {
        return Ok(bookmark);
    };
    let tail = read_tail(&rotated, &rotated_path)?;
    tail.cut(&rotated).map_err(failed(&rotated_path))?;
    Ok(Bookmark { position: tail.position.unwrap_or(bookmark.position), batch: None })
}

fn open_lines(path: &Path) -> Result<File, AuditFileError> {
    // A device or a pipe has no last line.
    if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(AuditFileError::Foreign(path.to_owned()));
    }
    OpenOptions::new().read(true).append(true).create(true).mode(MODE).open(path).map_err(failed(path))
}

fn read_tail(file: &File, path: &Path) -> Result<FileTail, AuditFileError> {
    FileTail::read(file).map_err(failed(path))?.ok_or_else(|| AuditFileError::Foreign(path.to_owned()))
}

fn lock(file: &File, path: &Path) -> Result<(), AuditFileError> {
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => AuditFileError::Locked(path.to_owned()),
        TryLockError::Error(error) => AuditFileError::Io(path.to_owned(), error),
    })
}

fn bookmark_path(path: &Path) -> PathBuf {
    path.with_added_extension("position")
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> AuditFileError {
    move |error| AuditFileError::Io(path.to_owned(), error)
}

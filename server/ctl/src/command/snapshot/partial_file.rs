//! A file that gets its name when it is complete.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use holdfast_api::go::system::error_text;

use super::interrupted;
use crate::exit::{CommandResult, Exit};

/// An incomplete file, which is deleted when this is dropped.
pub struct PartialFile {
    path: PathBuf,
    file: File,
}

impl PartialFile {
    /// Creates the file, or empties the one that a killed process has left.
    pub fn create(path: PathBuf) -> Result<PartialFile, Exit> {
        let file = holdfast_api::private_file::create(&path).map_err(|error| {
            let shown = path.display();
            interrupted(format!("could not open {shown} (open {shown}: {})", error_text(&error)))
        })?;
        Ok(PartialFile { path, file })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        (&self.file).write_all(bytes)
    }

    /// Flushes the file to the disk.
    pub fn sync(&self) -> CommandResult {
        let synced = self.file.sync_all();
        synced.map_err(|error| interrupted(format!("could not fsync snapshot: {}", error_text(&error))))
    }

    /// Gives the file its name, and flushes the directory, so that the name survives a crash.
    pub fn rename(self, path: &Path) -> CommandResult {
        fs::rename(&self.path, path).map_err(|error| {
            let from = self.path.display();
            let to = path.display();
            let why = error_text(&error);
            interrupted(format!("could not rename {from} to {to} (rename {from} {to}: {why})"))
        })?;
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory).and_then(|directory| directory.sync_all()).map_err(|error| {
            interrupted(format!("could not fsync {}: {}", directory.display(), error_text(&error)))
        })
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After a success, the file has been renamed.
        fs::remove_file(&self.path).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_file_remains() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("s.db");
        let count = || fs::read_dir(scratch.path()).expect("readable").count();
        let create = || PartialFile::create(scratch.path().join("s.db.part")).expect("a new file");
        let part = create();
        assert_eq!(count(), 1);
        drop(part);
        assert_eq!(count(), 0);
        let part = create();
        part.write(b"all").expect("writable");
        part.rename(&path).expect("renamed");
        assert_eq!(fs::read(&path).expect("there"), b"all");
        assert_eq!(count(), 1);
    }
}

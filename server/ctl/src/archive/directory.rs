//! A store in a directory. A file is written under a random name, and gets its own by a hard link, which fails if that
//! name exists. This also holds on NFS.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::go::system::error_text;
use holdfast_archive::names::GENERATIONS;

use super::store::{ArchiveStore, is_new};
use crate::exit::Exit;

/// The directory of the files that are being written.
const PARTIAL: &str = ".holdfast-partial";

/// A file there that has not grown for this long was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);

pub struct Directory {
    root: PathBuf,
    /// The file system on which the directory was at the start.
    device: u64,
}

impl Directory {
    /// Errors: the directory does not exist. It is not created, because its disk may not be mounted.
    pub fn open(root: &Path) -> Result<Directory, Exit> {
        let metadata = fs::read_dir(root)
            .and_then(|_| root.metadata())
            .map_err(|error| Exit::error(format!("open {}: {}", root.display(), error_text(&error))))?;
        Ok(Directory { root: root.to_owned(), device: metadata.dev() })
    }

    /// Errors: only the mount point is left. Objects that are written there vanish when the file system returns.
    fn mounted_root(&self) -> io::Result<&Path> {
        // A file system that is mounted again may get another number.
        let is_other = self.root.metadata().is_ok_and(|metadata| metadata.dev() != self.device);
        if is_other && !self.root.join(GENERATIONS).is_dir() {
            return Err(io::Error::other("the file system of the archive is no longer mounted"));
        }
        Ok(&self.root)
    }

    fn create_from(&self, path: &str, mut contents: impl Read) -> io::Result<bool> {
        let mut partial = tempfile::NamedTempFile::new_in(self.make_directory(PARTIAL)?)?;
        io::copy(&mut contents, partial.as_file_mut())?;
        partial.as_file().sync_all()?;
        let (directory, _) = path.rsplit_once('/').expect("each object is in a directory");
        let directory = self.make_directory(directory)?;
        let is_created = is_new(fs::hard_link(partial.path(), self.mounted_root()?.join(path)))?;
        // A name that exists may come from an attempt whose flush has failed.
        File::open(directory)?.sync_all()?;
        Ok(is_created)
    }

    fn make_directory(&self, relative: &str) -> io::Result<PathBuf> {
        relative.split('/').try_fold(self.mounted_root()?.to_owned(), |parent, name| {
            if is_new(DirBuilder::new().mode(0o700).create(parent.join(name)))? {
                File::open(&parent)?.sync_all()?;
            }
            Ok(parent.join(name))
        })
    }

    fn remove_abandoned(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.make_directory(PARTIAL)?)? {
            let entry = entry?;
            // A file may be finished or removed by another uploader at any time.
            let age =
                entry.metadata().and_then(|metadata| metadata.modified()).map(|modified| modified.elapsed());
            if matches!(age, Ok(Ok(age)) if age > ABANDONED_AFTER) {
                fs::remove_file(entry.path()).ok();
            }
        }
        Ok(())
    }
}

impl ArchiveStore for Directory {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.mounted_root()?.join(directory)) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.root.is_dir() => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut paths = Vec::new();
        for entry in entries {
            let entry = entry?;
            let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() { paths.extend(self.list(&path)?) } else { paths.push(path) }
        }
        Ok(paths)
    }

    fn read(&self, path: &str) -> io::Result<Bytes> {
        fs::read(self.mounted_root()?.join(path)).map(Bytes::from)
    }

    fn fetch(&self, path: &str, on_part: &dyn Fn(usize)) -> io::Result<File> {
        let file = File::open(self.mounted_root()?.join(path))?;
        on_part(file.metadata()?.len() as usize);
        Ok(file)
    }

    fn create(&self, path: &str, bytes: Bytes) -> io::Result<bool> {
        self.create_from(path, &bytes[..])
    }

    fn upload(&self, path: &str, file: &File) -> io::Result<()> {
        self.remove_abandoned()?;
        self.create_from(path, file).map(drop)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        fs::remove_file(self.mounted_root()?.join(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_mount_point_is_neither_written_nor_taken_for_an_empty_archive() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = Directory { root: scratch.path().to_owned(), device: u64::MAX };
        let link = "generations/1/0000000002";

        assert!(directory.create(link, Bytes::new()).is_err());
        assert!(directory.list(GENERATIONS).is_err());
        assert_eq!(directory.read(link).map_err(|error| error.kind()), Err(ErrorKind::Other));

        fs::create_dir(scratch.path().join(GENERATIONS)).expect("nothing was written");
        assert!(directory.create(link, Bytes::new()).expect("the archive is back"));
    }
}

//! Finds, locks and reads the files of a stopped member, without writing anything.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_core::base::LogIndex;
use holdfast_core::storage::checkpoint::files as checkpoint_files;
use holdfast_core::storage::disk::BLOCK_LEN;
use holdfast_core::storage::wal::{self, FileKind, LayoutConfig};

use super::{FileFault, RescueDamage, RescueError};

/// The directories of a member that is not running.
#[derive(Clone, Debug)]
pub struct StoppedMember {
    /// `DIR/member`.
    pub directory: PathBuf,
    pub log: PathBuf,
    /// The settings with which the log was written. They determine which segments may contain old frames.
    pub layout: LayoutConfig,
}

/// The files of a member, oldest first. Files with other names are ignored.
pub(super) struct Files {
    pub checkpoints: Vec<(LogIndex, PathBuf)>,
    pub segments: Vec<(u64, PathBuf)>,
    /// Files that are prepared for later segments.
    pub spares: Vec<PathBuf>,
    /// No member can start while they are held.
    _locks: [Option<File>; 2],
}

impl StoppedMember {
    /// `directory`: `DIR/member`, or a copy of it. `log`: the directory of the log, if the caller knows it.
    /// `None`: the directory does not belong to a member.
    pub fn find(directory: &Path, log: Option<&Path>) -> Option<StoppedMember> {
        let own_log = directory.join(wal::segment::DIR);
        let has_log = list(&own_log, segment_number).is_ok_and(|segments| !segments.is_empty());
        (has_log || directory.join(checkpoint_files::DIR).is_dir()).then(|| StoppedMember {
            directory: directory.to_path_buf(),
            log: log.map_or(own_log, Path::to_path_buf),
            layout: LayoutConfig::default(),
        })
    }

    /// Locks and lists the files.
    pub(super) fn open(&self) -> Result<Files, RescueError> {
        let locks = [lock(&self.directory.join("lock"), &self.directory)?, lock(&self.log, &self.log)?];
        let checkpoint_index = |name: &str| match checkpoint_files::file_kind(name) {
            checkpoint_files::CheckpointFileKind::Checkpoint { index } => Some(index),
            _ => None,
        };
        let is_spare =
            |name: &str| matches!(wal::file_kind(name), FileKind::Spare { .. } | FileKind::Temporary);
        let spares = list(&self.log, |name| is_spare(name).then_some(()))?;
        Ok(Files {
            checkpoints: list(&self.directory.join(checkpoint_files::DIR), checkpoint_index)?,
            segments: list(&self.log, segment_number)?,
            spares: spares.into_iter().map(|((), path)| path).collect(),
            _locks: locks,
        })
    }
}

fn segment_number(name: &str) -> Option<u64> {
    match wal::file_kind(name) {
        FileKind::Segment { seq } => Some(seq),
        _ => None,
    }
}

/// The files for whose names `key` returns a value, sorted by it. A missing directory has none.
fn list<K: Ord>(directory: &Path, key: impl Fn(&str) -> Option<K>) -> Result<Vec<(K, PathBuf)>, RescueError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(unreadable(directory))?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry.map_err(unreadable(directory))?;
        if let Some(key) = key(&entry.file_name().to_string_lossy())
            && entry.path().is_file()
        {
            files.push((key, entry.path()));
        }
    }
    files.sort();
    Ok(files)
}

/// Takes a shared lock on `path`, which a running member locks exclusively. A copy of `directory` may lack it.
fn lock(path: &Path, directory: &Path) -> Result<Option<File>, RescueError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(unreadable(path))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(RescueError::Locked(directory.to_path_buf())),
        // The file system has no locks, so no member can run on it.
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> RescueError {
    |error| RescueError::Read { path: path.to_path_buf(), error }
}

/// A file on a disk that may have bad sectors.
pub(super) struct DamagedFile<'a> {
    path: &'a Path,
    file: File,
    pub len: u64,
    /// The first block that the disk could not read.
    bad_offset: Option<u64>,
}

impl<'a> DamagedFile<'a> {
    pub fn open(path: &'a Path) -> Result<DamagedFile<'a>, RescueError> {
        let file = File::open(path).map_err(unreadable(path))?;
        let len = file.metadata().map_err(unreadable(path))?.len();
        Ok(DamagedFile { path, file, len, bad_offset: None })
    }

    /// Reads at most `len` bytes. Blocks that the disk cannot read are returned as zeros.
    pub fn read(&mut self, offset: u64, len: u64) -> Result<Bytes, RescueError> {
        let mut bytes = vec![0; len.min(self.len - offset) as usize];
        let read = read_blocks(&mut bytes, offset, |into, offset| self.file.read_exact_at(into, offset));
        self.bad_offset = self.bad_offset.or(read.map_err(unreadable(self.path))?);
        Ok(bytes.into())
    }

    pub fn bad_sector(&self) -> Option<RescueDamage> {
        self.bad_offset.map(|offset| RescueDamage::new(self.path, FileFault::BadSector { offset }))
    }
}

/// Fills `bytes`, block by block if the disk reports an error. Returns the offset of the first block that is left
/// empty.
fn read_blocks(
    bytes: &mut [u8],
    offset: u64,
    read: impl Fn(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<Option<u64>> {
    if read(bytes, offset).is_ok() {
        return Ok(None);
    }
    let mut bad_offset = None;
    for (block, offset) in bytes.chunks_mut(BLOCK_LEN as usize).zip((offset..).step_by(BLOCK_LEN as usize)) {
        match read(block, offset) {
            Err(error) if rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::IO) => {
                block.fill(0);
                bad_offset = bad_offset.or(Some(offset));
            }
            result => result?,
        }
    }
    Ok(bad_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_sector_costs_only_its_block() {
        let failing_with = |errno: rustix::io::Errno| {
            move |into: &mut [u8], offset: u64| {
                into.fill(7);
                let is_bad = (offset..offset + into.len() as u64).contains(&9_000);
                if is_bad { Err(io::Error::from(errno)) } else { Ok(()) }
            }
        };
        let mut bytes = vec![0; 10_000];
        let bad_offset = read_blocks(&mut bytes, 4096, failing_with(rustix::io::Errno::IO));
        assert_eq!(bad_offset.expect("the other blocks are readable"), Some(8192));
        assert_eq!(bytes, [vec![7; 4096], vec![0; 4096], vec![7; 1808]].concat());
        assert!(read_blocks(&mut bytes, 4096, failing_with(rustix::io::Errno::ACCESS)).is_err());
    }
}

//! Writes that are on stable storage when they return.
//!
//! Cost of a batch: one copy into an aligned buffer and one system call (`O_DIRECT|O_DSYNC`), which ext4 turns into one
//! write with a flush. The fallback is a write through the page cache and `fdatasync`.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use bytes::Bytes;

use super::syscall_log::{LoggedFile, SyscallLog};
use crate::host::system::is_disk_full;
use crate::host::system::{self, DIRECT_WRITES};

/// Offsets, lengths and addresses of direct writes are multiples of this.
pub const ALIGNMENT: usize = 4096;

/// Bytes per write when a file is filled with zeros.
const FILL_BYTES: usize = 1 << 20;

/// The file that `FlushMethod::probe` writes.
pub(super) const PROBE_FILE: &str = ".probe";

/// How written bytes reach stable storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMethod {
    /// `O_DIRECT|O_DSYNC`: bypasses the page cache, durable on return. Only Linux has it; elsewhere it is `Sync`.
    Direct,
    /// Through the page cache, then `fdatasync` (`F_FULLFSYNC` on Apple systems).
    Sync,
    /// `--unsafe-no-fsync`: durable whenever the operating system writes its cache.
    Never,
}

impl FlushMethod {
    /// Finds the best method that the file system of `dir` supports. Writes a test file and removes it.
    /// Errors: `dir` cannot be written.
    pub fn probe(dir: &Path) -> io::Result<FlushMethod> {
        if DIRECT_WRITES.is_none() {
            return Ok(FlushMethod::Sync);
        }
        let path = dir.join(PROBE_FILE);
        let result = Self::try_direct(&path);
        // If the open failed, the file may or may not exist.
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        match result {
            Ok(()) => Ok(FlushMethod::Direct),
            // The open succeeded, so the file system supports direct writes. On a full disk, a member can start while
            // its log segments have free space.
            Err(error) if is_disk_full(&error) => Ok(FlushMethod::Direct),
            Err(error) if is_refusal_of_direct(&error) => Ok(FlushMethod::Sync),
            Err(error) => Err(error),
        }
    }

    /// Finds the best method that the file system of an existing segment supports, without a write. Other errors are
    /// reported when the segment is read.
    pub fn probe_segment(segment: &Path) -> FlushMethod {
        let is_refused =
            || read_directly(segment, 0, ALIGNMENT as u64).is_err_and(|error| is_refusal_of_direct(&error));
        // Opening anything else, such as a pipe, could block.
        if DIRECT_WRITES.is_some() && segment.is_file() && !is_refused() {
            FlushMethod::Direct
        } else {
            FlushMethod::Sync
        }
    }

    fn try_direct(path: &Path) -> io::Result<()> {
        let file = FlushMethod::Direct.options().create(true).truncate(true).open(path)?;
        file.write_all_at(AlignedBuffer::zeroed(ALIGNMENT).as_slice(), 0)
    }

    /// Returns the options for opening a file that is written with this method.
    fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.write(true).mode(0o600);
        if let (FlushMethod::Direct, Some(flags)) = (self, DIRECT_WRITES) {
            options.custom_flags(i32::try_from(flags.bits()).expect("open flags are an int"));
        }
        options
    }
}

/// Whether the error means that the file system does not support direct writes, rather than that one failed.
fn is_refusal_of_direct(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// A file of fixed length whose writes are durable when they return.
#[derive(Debug)]
pub struct DurableFile {
    file: LoggedFile,
    flush_method: FlushMethod,
}

impl DurableFile {
    /// Opens an existing file.
    pub fn open(path: &Path, flush_method: FlushMethod, syscall_log: &SyscallLog) -> io::Result<DurableFile> {
        Ok(DurableFile { file: syscall_log.open_file(&flush_method.options(), path, false)?, flush_method })
    }

    /// Must be called after the file was renamed to `to`.
    pub fn renamed(&mut self, to: &Path) {
        self.file.renamed(to);
    }

    /// Writes `bytes` at `offset` and waits until they are durable.
    /// Errors: the write or the flush failed. The contents of this range are then unknown.
    pub fn write(&self, offset: u64, bytes: &AlignedBuffer) -> io::Result<()> {
        self.file.write_all_at(bytes.as_slice(), offset)?;
        match self.flush_method {
            FlushMethod::Direct if DIRECT_WRITES.is_some() => Ok(()),
            FlushMethod::Never => Ok(()),
            FlushMethod::Direct | FlushMethod::Sync => self.file.sync_data(),
        }
    }
}

/// Creates a file of `length` zeros at `path`. Its contents are durable, its name is not.
/// Because the blocks have been written once, later writes need no commit of the file system's journal (2.1-3.5 times
/// faster). Each part is flushed by itself: writes to the log wait while the disk flushes, and with a single flush of
/// 32 MB they waited up to 0.2 s.
pub fn create_zeroed(
    path: &Path,
    length: u64,
    flush_method: FlushMethod,
    syscall_log: &SyscallLog,
) -> io::Result<()> {
    let file = syscall_log.open_file(flush_method.options().create(true).truncate(true), path, true)?;
    let file = DurableFile { file, flush_method };
    let mut zeros = AlignedBuffer::zeroed(FILL_BYTES);
    for offset in (0..length).step_by(FILL_BYTES) {
        zeros.truncate(usize::try_from(length - offset).unwrap_or(FILL_BYTES));
        file.write(offset, &zeros)?;
    }
    if flush_method == FlushMethod::Never {
        return Ok(());
    }
    file.file.sync_all()?;
    if flush_method == FlushMethod::Sync {
        // Drops the zeros from the page cache. If they stayed there in large folios, each small write would dirty a
        // whole folio.
        system::drop_from_cache(file.file.file())?;
    }
    Ok(())
}

/// Reads a part of a file without the page cache, on a file system that supports `FlushMethod::Direct`. `offset` must
/// be a multiple of `ALIGNMENT`.
pub fn read_directly(path: &Path, offset: u64, len: u64) -> io::Result<Bytes> {
    let len = usize::try_from(len).map_err(io::Error::other)?;
    let padded_len = len.next_multiple_of(ALIGNMENT);
    let mut storage = vec![0; padded_len + ALIGNMENT];
    let start = storage.as_ptr().align_offset(ALIGNMENT);
    let file = FlushMethod::Direct.options().write(false).read(true).open(path)?;
    let whole_len = len - len % ALIGNMENT;
    let (whole_blocks, last_block) = storage[start..start + padded_len].split_at_mut(whole_len);
    file.read_exact_at(whole_blocks, offset)?;
    // The file may end inside the last block, which must still be requested as a whole.
    if whole_len < len && file.read_at(last_block, offset + whole_len as u64)? < len - whole_len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Bytes::from(storage).slice(start..start + len))
}

/// Makes the names in a directory durable.
pub fn flush_directory(path: &Path, flush_method: FlushMethod, syscall_log: &SyscallLog) -> io::Result<()> {
    match flush_method {
        FlushMethod::Never => Ok(()),
        FlushMethod::Direct | FlushMethod::Sync => syscall_log.flush_names(path),
    }
}

/// A buffer whose contents are aligned for direct writes.
/// Shape: the contents begin at `start` in `storage`, which has the capacity for them and is therefore never moved.
#[derive(Debug, Default)]
pub struct AlignedBuffer {
    storage: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    fn zeroed(length: usize) -> AlignedBuffer {
        let mut buffer = AlignedBuffer::default();
        buffer.clear_for(length);
        buffer.storage.resize(buffer.start + length, 0);
        buffer
    }

    /// Empties the buffer, and makes space for `length` bytes. The space is not written, so a member near its memory
    /// limit pays only for what it fills.
    fn clear_for(&mut self, length: usize) {
        let needed = length + ALIGNMENT;
        let capacity = self.storage.capacity();
        // What a burst has needed is given back.
        if capacity < needed || capacity > (4 * needed).max(4 * FILL_BYTES) {
            self.storage = Vec::with_capacity(needed.next_power_of_two());
            self.start = self.storage.as_ptr().align_offset(ALIGNMENT);
        }
        self.storage.resize(self.start, 0);
        assert!(self.start + length <= self.storage.capacity());
    }

    fn truncate(&mut self, length: usize) {
        self.storage.truncate(self.start.saturating_add(length));
    }

    /// Replaces the contents with the concatenated `chunks`.
    pub fn fill<'a>(&mut self, chunks: impl Iterator<Item = &'a [u8]> + Clone) {
        self.clear_for(chunks.clone().map(<[u8]>::len).sum());
        chunks.for_each(|chunk| self.storage.extend_from_slice(chunk));
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.storage[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_stays_aligned_while_it_grows() {
        let mut buffer = AlignedBuffer::default();
        for length in [ALIGNMENT, 3 * ALIGNMENT, 1 << 20, ALIGNMENT] {
            let chunk = vec![7; length / 2];
            buffer.fill([&chunk[..], &chunk[..]].into_iter());
            assert_eq!(buffer.as_slice().len(), length);
            assert!(buffer.as_slice().iter().all(|byte| *byte == 7));
            assert_eq!(buffer.as_slice().as_ptr().align_offset(ALIGNMENT), 0);
        }
    }

    #[test]
    fn every_flush_method_writes_the_same_bytes() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        let best = FlushMethod::probe(dir.path()).expect("the directory is writable");
        assert_eq!(
            std::fs::read_dir(dir.path()).expect("the directory is readable").count(),
            0,
            "the test file is removed"
        );
        for flush_method in [best, FlushMethod::Sync, FlushMethod::Never] {
            let path = dir.path().join("file");
            let syscall_log = SyscallLog::default();
            create_zeroed(&path, 3 << 20, flush_method, &syscall_log).expect("the directory is writable");
            let file = DurableFile::open(&path, flush_method, &syscall_log).expect("the file was created");
            let mut buffer = AlignedBuffer::default();
            buffer.fill([&[1; ALIGNMENT][..], &[2; ALIGNMENT][..]].into_iter());
            file.write(ALIGNMENT as u64, &buffer).expect("the directory is writable");
            let bytes = std::fs::read(&path).expect("the file was created");
            assert_eq!(bytes.len(), 3 << 20, "{flush_method:?}");
            assert!(bytes[..ALIGNMENT].iter().all(|byte| *byte == 0), "{flush_method:?}");
            assert_eq!(&bytes[ALIGNMENT..3 * ALIGNMENT], buffer.as_slice(), "{flush_method:?}");
            assert!(bytes[3 * ALIGNMENT..].iter().all(|byte| *byte == 0), "{flush_method:?}");
        }
    }

    #[test]
    fn missing_directory_is_an_error() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        let error = FlushMethod::probe(&dir.path().join("none")).expect_err("the directory is missing");
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}

//! Records the system calls on a member directory, in order. From the record, tests construct the possible contents of
//! the disk after a power loss at any moment (docs/internals/testing.md).
//!
//! All writes go through this module, so that the record contains exactly the calls that were made. When recording is
//! off, a call costs one check of an `Option`.
//!
//! Shape: records of kind (u8), offset (u64) and two byte strings, each after its length (u32); little-endian. The
//! first string is a path in the member directory. `tests/src/power_loss/syscall_log.rs` reads this format.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::host::system::DIRECT_WRITES;

/// What a record describes.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Kind {
    /// An empty file was created.
    Create = 1,
    /// Bytes are about to be written.
    Write = 2,
    /// Zeros are about to be written; the second string contains their number (u64).
    Zeros = 3,
    /// A write has returned. Recorded only for files whose writes are durable on return.
    Written = 4,
    /// A file is about to be flushed; `Flushed`: the flush has returned.
    Flush = 5,
    Flushed = 6,
    /// A file was renamed; the second string is its new name.
    Rename = 7,
    /// A file is about to be removed, if it exists.
    Remove = 8,
    /// A directory is about to be flushed; `FlushedNames`: the flush has returned.
    FlushNames = 9,
    FlushedNames = 10,
}

/// The file to which calls are recorded, if any.
#[derive(Clone, Debug, Default)]
pub struct SyscallLog(Option<Arc<Mutex<File>>>);

impl SyscallLog {
    /// Creates the record, or continues the one of earlier runs.
    /// Errors: the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<SyscallLog> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        Ok(SyscallLog(Some(Arc::new(Mutex::new(file)))))
    }

    /// Number of flushes of files in a record.
    #[cfg(test)]
    pub fn count_flushes(path: &Path) -> usize {
        let record = fs::read(path).expect("the record is readable");
        let mut rest = &record[..];
        let mut flushes = 0;
        while let Some((kind, after)) = rest.split_first() {
            flushes += usize::from(*kind == Kind::Flush as u8);
            rest = &after[8..];
            for _ in 0..2 {
                let (len, text) = rest.split_first_chunk().expect("each record is whole");
                rest = &text[u32::from_le_bytes(*len) as usize..];
            }
        }
        flushes
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Opens a file with these options. `creates`: whether the options create or truncate the file.
    pub fn open_file(&self, options: &OpenOptions, path: &Path, creates: bool) -> io::Result<LoggedFile> {
        let file = options.open(path)?;
        if creates {
            self.record(Kind::Create, path, 0, b"")?;
        }
        let name = if self.is_on() { name_of(path) } else { String::new() };
        let is_durable = self.is_on() && writes_durably(&file)?;
        Ok(LoggedFile { file, syscall_log: self.clone(), name, is_durable })
    }

    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        self.record(Kind::Rename, from, 0, name_of(to).as_bytes())
    }

    /// Removes a file. The record is written before the call, because freeing the blocks of a segment takes long. If
    /// the process is killed meanwhile, the name has been removed already.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        self.record(Kind::Remove, path, 0, b"")?;
        fs::remove_file(path)
    }

    /// Makes the names in a directory durable.
    pub fn flush_names(&self, directory: &Path) -> io::Result<()> {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        self.record_with_name(Kind::FlushNames, &name, 0, b"")?;
        File::open(directory)?.sync_all()?;
        self.record_with_name(Kind::FlushedNames, &name, 0, b"")
    }

    fn record(&self, kind: Kind, path: &Path, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.is_on() { self.record_with_name(kind, &name_of(path), offset, bytes) } else { Ok(()) }
    }

    /// Appends a record with one `write` call, so that only the last record can be incomplete after the process was
    /// killed.
    fn record_with_name(&self, kind: Kind, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Some(file) = &self.0 else { return Ok(()) };
        let mut record = Vec::with_capacity(17 + name.len() + bytes.len());
        record.push(kind as u8);
        record.extend(offset.to_le_bytes());
        for text in [name.as_bytes(), bytes] {
            record.extend(u32::try_from(text.len()).map_err(io::Error::other)?.to_le_bytes());
            record.extend(text);
        }
        file.lock()
            .map_err(|_| io::Error::other("another thread panicked while it wrote the system call log"))?
            .write_all(&record)
    }
}

/// An open file whose calls are recorded.
#[derive(Debug)]
pub struct LoggedFile {
    file: File,
    syscall_log: SyscallLog,
    name: String,
    /// Whether writes are durable when they return.
    is_durable: bool,
}

impl LoggedFile {
    pub fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if self.syscall_log.is_on() {
            if bytes.iter().all(|byte| *byte == 0) {
                self.record(Kind::Zeros, offset, &(bytes.len() as u64).to_le_bytes())?
            } else {
                self.record(Kind::Write, offset, bytes)?
            }
        }
        self.file.write_all_at(bytes, offset)?;
        if self.is_durable { self.record(Kind::Written, offset, b"") } else { Ok(()) }
    }

    pub fn sync_all(&self) -> io::Result<()> {
        self.flush(File::sync_all)
    }

    /// Flushes everything except timestamps.
    pub fn sync_data(&self) -> io::Result<()> {
        self.flush(File::sync_data)
    }

    /// Updates the name in later records. Must be called after the file was renamed to `to`.
    pub fn renamed(&mut self, to: &Path) {
        if self.syscall_log.is_on() {
            self.name = name_of(to);
        }
    }

    fn flush(&self, call: fn(&File) -> io::Result<()>) -> io::Result<()> {
        self.record(Kind::Flush, 0, b"")?;
        call(&self.file)?;
        self.record(Kind::Flushed, 0, b"")
    }

    fn record(&self, kind: Kind, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.syscall_log.record_with_name(kind, &self.name, offset, bytes)
    }

    pub fn file(&self) -> &File {
        &self.file
    }
}

/// Returns whether writes to the file are durable when they return, according to its flags in the operating system.
fn writes_durably(file: &File) -> io::Result<bool> {
    Ok(DIRECT_WRITES.is_some() && rustix::fs::fcntl_getfl(file)?.contains(rustix::fs::OFlags::DSYNC))
}

/// Returns the last two components of a path: the subdirectory of the member directory, and the file in it.
fn name_of(path: &Path) -> String {
    let parent = path.parent().and_then(Path::file_name).unwrap_or_default();
    let name = path.file_name().unwrap_or_default();
    format!("{}/{}", parent.to_string_lossy(), name.to_string_lossy())
}

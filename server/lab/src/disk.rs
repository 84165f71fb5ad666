//! The disk of a member: files in memory or in a directory, which can be slow or full.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::Listed;
use holdfast_member::disk::{Disk, RealDisk};

use super::clock::Pause;

/// Faults of a disk, which remain when the member is restarted.
#[derive(Debug, Default)]
pub struct DiskFaults {
    /// Added to each write.
    delay_ns: AtomicU64,
    is_full: AtomicBool,
}

impl DiskFaults {
    pub fn set_delay(&self, delay: Duration) {
        self.delay_ns.store(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub fn is_slow(&self) -> bool {
        self.delay_ns.load(Ordering::Relaxed) > 0
    }

    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// What is wrong with the disk; empty if nothing is.
    pub fn describe(&self) -> String {
        let delay = Duration::from_nanos(self.delay_ns.load(Ordering::Relaxed));
        let slow = (!delay.is_zero()).then(|| format!("disk slowed by {delay:?}"));
        let full = self.is_full().then(|| "disk full".to_owned());
        slow.into_iter().chain(full).collect::<Vec<_>>().join(", ")
    }
}

/// The files of a member. Clones share them.
#[derive(Clone)]
pub enum Storage {
    Memory(MemoryFiles),
    Directory(RealDisk),
}

/// Files in memory, by path.
#[derive(Clone, Default)]
pub struct MemoryFiles(Arc<Mutex<BTreeMap<String, MemoryFile>>>);

/// A file. Log segments are created with their full length, most of which is never written.
#[derive(Default)]
struct MemoryFile {
    /// The bytes up to the last one that was written. Zeros follow.
    written: Vec<u8>,
    len: u64,
}

/// The disk that one run of a member uses.
#[derive(Clone)]
pub struct LabDisk {
    pub storage: Storage,
    pub faults: Arc<DiskFaults>,
    pub pause: Arc<Pause>,
    /// Whether this run was killed. Its threads may still be running, but their writes have no effect.
    pub is_killed: Arc<AtomicBool>,
}

impl Disk for LabDisk {
    async fn perform(&mut self, op: &DiskOp) -> io::Result<()> {
        self.pause.wait_for_end();
        if matches!(op, DiskOp::Create { .. } | DiskOp::Write { .. }) {
            let delay_ns = self.faults.delay_ns.load(Ordering::Relaxed);
            if delay_ns > 0 {
                tokio::time::sleep(Duration::from_nanos(delay_ns)).await;
            }
            if self.faults.is_full() && !self.is_killed.load(Ordering::Relaxed) {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        if self.is_killed.load(Ordering::Relaxed) {
            return Err(io::Error::other("the member was killed"));
        }
        match &mut self.storage {
            Storage::Memory(files) => files.perform(op),
            Storage::Directory(disk) => disk.perform(op).await,
        }
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        match &self.storage {
            Storage::Memory(files) => Ok(files.list()),
            Storage::Directory(disk) => disk.list(),
        }
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        match &self.storage {
            Storage::Memory(files) => files.read(path, offset, len),
            Storage::Directory(disk) => disk.read(path, offset, len),
        }
    }
}

impl MemoryFiles {
    fn files(&self) -> MutexGuard<'_, BTreeMap<String, MemoryFile>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }

    fn perform(&self, op: &DiskOp) -> io::Result<()> {
        let mut files = self.files();
        match op {
            DiskOp::Create { file, head, len } => {
                let created = MemoryFile { written: head.to_vec(), len: (*len).max(head.len() as u64) };
                files.insert(file.clone(), created);
            }
            DiskOp::Write { file, offset, bytes } => {
                files.get_mut(file).ok_or(ErrorKind::NotFound)?.write(index(*offset)?, bytes);
            }
            DiskOp::Rename { from, to } => {
                let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
                files.insert(to.clone(), file);
            }
            DiskOp::Remove { file } => {
                files.remove(file);
            }
            DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => {}
        }
        Ok(())
    }

    fn list(&self) -> Vec<Listed> {
        self.files().iter().map(|(path, file)| Listed { path: path.clone(), len: file.len }).collect()
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        self.files().get(path).ok_or(ErrorKind::NotFound)?.read(offset, len)
    }
}

impl MemoryFile {
    fn write(&mut self, start: usize, bytes: &[u8]) {
        let end = start + bytes.len();
        self.written.resize(self.written.len().max(end), 0);
        self.written[start..end].copy_from_slice(bytes);
        self.len = self.len.max(end as u64);
    }

    fn read(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        if offset.checked_add(len).is_none_or(|end| end > self.len) {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let written = self.written.get(index(offset)?..).unwrap_or_default();
        let mut bytes = written[..written.len().min(index(len)?)].to_vec();
        bytes.resize(index(len)?, 0);
        Ok(bytes.into())
    }
}

fn index(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_were_not_written_are_zeros() {
        let files = MemoryFiles::default();
        let file = "wal/1".to_owned();
        let create = DiskOp::Create { file: file.clone(), head: Bytes::from_static(b"head"), len: 10 };
        let write = DiskOp::Write { file: file.clone(), offset: 6, bytes: Bytes::from_static(b"x") };
        files.perform(&create).expect("the file is new");
        files.perform(&write).expect("the file exists");
        assert_eq!(files.read(&file, 2, 8).expect("the range exists"), &b"ad\0\0x\0\0\0"[..]);
        assert_eq!(files.read(&file, 8, 2).expect("the range exists"), &b"\0\0"[..]);
        files.read(&file, 8, 3).expect_err("the file has 10 bytes");
    }
}

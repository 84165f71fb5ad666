//! The simulated disk, with the interface that the server uses.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::Listed;
use holdfast_member::disk::Disk;

use crate::clients::trace;
use holdfast_sim::disk::{DiskError, DiskFaults, SimDisk};
use holdfast_sim::rng::{derive, mix};

/// The disk of one machine. Clones are handles to the same disk, one for each writer of the server.
#[derive(Clone)]
pub struct SharedDisk {
    disk: Arc<Mutex<SimDisk>>,
    /// Digest of all operations.
    digest: Arc<AtomicU64>,
}

impl SharedDisk {
    pub fn new(seed: u64, faults: DiskFaults) -> SharedDisk {
        SharedDisk { disk: Arc::new(Mutex::new(SimDisk::new(seed, faults))), digest: Arc::default() }
    }

    /// Replaces the disk by an empty one with the same faults and counts.
    pub fn wipe(&self, seed: u64) {
        let mut disk = self.lock();
        let counts = disk.counts;
        *disk = SimDisk::new(derive(seed, 1), disk.faults.clone());
        disk.counts = counts;
    }

    /// Fills the disk completely, until `free`.
    pub fn fill(&self) {
        let mut disk = self.lock();
        disk.faults.capacity_bytes = disk.used_bytes();
    }

    pub fn free(&self) {
        self.lock().faults.capacity_bytes = u64::MAX;
    }

    pub fn lock(&self) -> MutexGuard<'_, SimDisk> {
        self.disk.lock().expect("no thread panics while it holds the lock")
    }
}

impl SharedDisk {
    /// Equal for two runs with the same operations.
    pub fn digest(&self) -> u64 {
        self.digest.load(Ordering::Relaxed)
    }

    fn record(&self, op: &DiskOp) {
        let (what, bytes): (String, &[u8]) = match op {
            DiskOp::Create { file, head, len } => (format!("create {file} {len}"), head),
            DiskOp::Write { file, offset, bytes } => (format!("write {file} {offset}"), bytes),
            other => (format!("{other:?}"), &[]),
        };
        trace::add_line(|| format!("  disk {:?} {what}", tokio::time::Instant::now()));
        // Frames are padded with zeroes up to the next block.
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        self.digest.store(mix(mix(self.digest(), what.as_bytes()), &bytes[..end]), Ordering::Relaxed);
    }
}

impl Disk for SharedDisk {
    async fn perform(&mut self, op: &DiskOp) -> io::Result<()> {
        self.record(op);
        let begun = self.lock().begin(op).map_err(io_error)?;
        let Some(flush) = begun else { return Ok(()) };
        tokio::time::sleep(Duration::from_nanos(flush.takes_ns)).await;
        self.lock().end(flush).map_err(io_error)
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        let disk = self.lock();
        let entry = |path: &str| Listed { path: path.to_owned(), len: disk.length(path).unwrap_or(0) };
        Ok(disk.names().map(entry).collect())
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        let bytes = self.lock().read(path).ok_or_else(|| io_error(DiskError::NotFound))?;
        let end = offset.checked_add(len).filter(|end| *end <= bytes.len() as u64);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Bytes::from(bytes).slice(offset as usize..end as usize))
    }
}

fn io_error(error: DiskError) -> io::Error {
    match error {
        DiskError::NoSpace => io::ErrorKind::StorageFull.into(),
        DiskError::NotFound => io::ErrorKind::NotFound.into(),
        DiskError::Io => io::Error::other("input/output error"),
    }
}

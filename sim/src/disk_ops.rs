//! Performs planned disk operations on the simulated disk. Each is instant or takes the time of a flush.

use bytes::Bytes;
use holdfast_core::internal::driver::ReliableDisk;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::Listed;

use crate::disk::{DiskError, SimDisk, Sync};

/// An operation in progress. The caller passes it to `end` after `takes_ns`.
#[derive(Debug)]
pub struct Flush {
    pub takes_ns: u64,
    target: FlushTarget,
}

#[derive(Debug)]
enum FlushTarget {
    File(Sync),
    Directory(&'static str),
}

impl SimDisk {
    /// Begins an operation; `None` if it is done at once. If the process is killed, the operation is either done or not
    /// done. A power loss may undo a part of it.
    pub fn begin(&mut self, op: &DiskOp) -> Result<Option<Flush>, DiskError> {
        let flush = |sync: Sync| Flush { takes_ns: sync.takes_ns, target: FlushTarget::File(sync) };
        match op {
            DiskOp::Create { file, head, len } => {
                self.create(file, *len)?;
                self.write(file, 0, head)?;
                self.begin_sync(file).map(|sync| Some(flush(sync)))
            }
            DiskOp::Write { file, offset, bytes } => self.write_shared(file, *offset, bytes).map(|()| None),
            DiskOp::Sync { file } => self.begin_sync(file).map(|sync| Some(flush(sync))),
            DiskOp::Rename { from, to } => self.rename(from, to).map(|()| None),
            DiskOp::SyncDir { dir } => {
                let takes_ns = self.draw_sync_ns();
                Ok(Some(Flush { takes_ns, target: FlushTarget::Directory(dir) }))
            }
            DiskOp::Remove { file } => match self.remove(file) {
                Ok(()) | Err(DiskError::NotFound) => Ok(None),
                Err(error) => Err(error),
            },
        }
    }

    /// Ends an operation that `begin` returned. Errors: the flush failed.
    pub fn end(&mut self, flush: Flush) -> Result<(), DiskError> {
        match flush.target {
            FlushTarget::File(sync) => self.end_sync(sync),
            FlushTarget::Directory(directory) => {
                self.sync_dir(directory);
                Ok(())
            }
        }
    }
}

/// For a disk without faults, whose operations take no time.
impl ReliableDisk for SimDisk {
    fn perform(&mut self, ops: Vec<DiskOp>) {
        for op in &ops {
            let performed = self.begin(op).and_then(|flush| flush.map_or(Ok(()), |flush| self.end(flush)));
            performed.expect("no operation fails");
        }
    }

    fn files(&self) -> Vec<Listed> {
        let listed =
            |path: &str| Listed { path: path.to_owned(), len: self.length(path).expect("it exists") };
        self.names().map(listed).collect()
    }

    fn read_part(&self, path: &str, offset: u64, len: u64) -> Result<Bytes, String> {
        self.read_at(path, offset, len).map(Bytes::from).ok_or_else(|| "no such bytes".to_owned())
    }

    fn len_of(&self, path: &str) -> Option<u64> {
        self.length(path)
    }
}

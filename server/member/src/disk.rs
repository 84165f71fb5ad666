//! Performs the disk operations that the core plans.

#[cfg(not(madsim))]
pub mod data_dir;

pub mod checkpoint_writer;
#[cfg(not(madsim))]
pub mod durable;
#[cfg(not(madsim))]
pub mod from_etcd;
pub mod ledger_writer;
pub(crate) mod log_scrubber;
pub mod log_writer;
pub mod read_ahead;
#[cfg(not(madsim))]
mod real;
#[cfg(not(madsim))]
pub mod rescue;
#[cfg(not(madsim))]
pub mod restore;
mod scrubber;
#[cfg(not(madsim))]
pub mod syscall_log;
#[cfg(test)]
pub mod test_disk;
#[cfg(test)]
mod tests;
#[cfg(not(madsim))]
pub mod to_etcd;
pub mod watermark_writer;

use std::future::Future;
use std::io;

use bytes::Bytes;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::Listed;
#[cfg(not(madsim))]
pub use real::RealDisk;

/// A member directory: the real one, or that of a simulated machine.
/// Clones are handles to the same directory; each writer has its own.
pub trait Disk: Clone + Send + 'static {
    /// Performs one operation. When it returns, the effect is as durable as `DiskOp` specifies.
    /// Errors: the operating system's. The state of everything that the operation covered is then unknown.
    fn perform(&mut self, op: &DiskOp) -> impl Future<Output = io::Result<()>> + Send;

    /// Lists all files in the directories of the log and of checkpoints, also those of other programs.
    fn list(&self) -> io::Result<Vec<Listed>>;

    /// Reads exactly these bytes of a file.
    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes>;

    /// Reads exactly these bytes of a file from the device, and not from a cache, if that is possible.
    fn read_uncached(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        self.read(path, offset, len)
    }
}

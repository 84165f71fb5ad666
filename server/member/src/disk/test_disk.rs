//! A disk in memory for tests, which can be made to fail.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::Listed;
use rustix::io::Errno;
use shuttle::future::yield_now;

use super::Disk;

/// Files in memory. Operations whose name begins with the text in `failing` return its error.
#[derive(Clone, Default)]
pub struct TestDisk(Arc<Mutex<DiskContents>>);

#[derive(Default)]
/// The files, and the operations that fail.
pub struct DiskContents {
    pub files: BTreeMap<String, Vec<u8>>,
    failing: Option<(&'static str, Errno)>,
}

impl TestDisk {
    /// Sets which operations fail, and with which error. `None`: all succeed.
    pub fn fail(&self, failing: Option<(&'static str, Errno)>) {
        self.contents().failing = failing;
    }

    pub fn contents(&self) -> MutexGuard<'_, DiskContents> {
        self.0.lock().expect("no test panics while it uses the disk")
    }

    pub fn names(&self) -> Vec<String> {
        self.contents().files.keys().cloned().collect()
    }
}

impl Disk for TestDisk {
    async fn perform(&mut self, op: &DiskOp) -> io::Result<()> {
        let mut contents = self.contents();
        let name = format!("{op:?}");
        let failing = contents.failing;
        let files = &mut contents.files;
        // If a file cannot be filled completely, it still exists.
        if let DiskOp::Create { file, head, len } = op {
            let mut bytes = head.to_vec();
            bytes.resize(usize::try_from(*len).expect("the files of tests are small"), 0);
            files.insert(file.clone(), bytes);
        }
        if let Some((failing_name, error)) = failing
            && name.starts_with(failing_name)
        {
            return Err(error.into());
        }
        match op {
            DiskOp::Write { file, offset, bytes } => {
                let start = usize::try_from(*offset).expect("the files of tests are small");
                let file = files.get_mut(file).ok_or(ErrorKind::NotFound)?;
                file.resize(file.len().max(start + bytes.len()), 0);
                file[start..start + bytes.len()].copy_from_slice(bytes);
            }
            DiskOp::Rename { from, to } => {
                let bytes = files.remove(from).ok_or(ErrorKind::NotFound)?;
                files.insert(to.clone(), bytes);
            }
            DiskOp::Remove { file } => {
                files.remove(file);
            }
            DiskOp::Create { .. } | DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => {}
        }
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        let contents = self.contents();
        let listed =
            |(path, bytes): (&String, &Vec<u8>)| Listed { path: path.clone(), len: bytes.len() as u64 };
        Ok(contents.files.iter().map(listed).collect())
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        let contents = self.contents();
        if let Some(("Read", error)) = contents.failing {
            return Err(error.into());
        }

        let file = contents.files.get(path).ok_or(ErrorKind::NotFound)?;
        Ok(Bytes::copy_from_slice(&file[offset as usize..(offset + len) as usize]))
    }
}

/// A disk that yields before and after each operation, so that `shuttle` can choose which task runs next.
#[derive(Clone)]
pub struct Interrupted(pub TestDisk);

impl Disk for Interrupted {
    async fn perform(&mut self, op: &DiskOp) -> io::Result<()> {
        yield_now().await;
        let result = self.0.perform(op).await;
        yield_now().await;
        result
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        self.0.list()
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        self.0.read(path, offset, len)
    }
}

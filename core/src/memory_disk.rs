//! A disk in memory without faults, for the core's own tests.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::disk::DiskOp;
use crate::driver::ReliableDisk;
use crate::recover::{Listed, RecoverError, Recovered};
use crate::state::STATE_VERSION;

/// The contents of the files, by path. Operations take effect immediately.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(pub BTreeMap<String, Vec<u8>>);

impl MemoryDisk {
    pub fn perform(&mut self, ops: Vec<DiskOp>) {
        for op in ops {
            match op {
                DiskOp::Create { file, head, len } => {
                    let mut bytes = head.to_vec();
                    bytes.resize(len as usize, 0);
                    self.0.insert(file, bytes);
                }
                DiskOp::Write { file, offset, bytes } => {
                    let at = offset as usize;
                    let file = self.0.get_mut(&file).expect("the file exists");
                    file.resize(file.len().max(at + bytes.len()), 0);
                    file[at..at + bytes.len()].copy_from_slice(&bytes);
                }
                DiskOp::Rename { from, to } => {
                    let bytes = self.0.remove(&from).expect("the file exists");
                    self.0.insert(to, bytes);
                }
                DiskOp::Remove { file } => {
                    self.0.remove(&file);
                }
                DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => {}
            }
        }
    }

    pub fn list(&self) -> Vec<Listed> {
        self.0.iter().map(|(path, bytes)| Listed { path: path.clone(), len: bytes.len() as u64 }).collect()
    }

    pub fn read(&self, path: &str, offset: u64, len: u64) -> Result<Bytes, String> {
        let bytes = self.0.get(path).ok_or("no such file")?;
        Ok(Bytes::copy_from_slice(&bytes[offset as usize..(offset + len) as usize]))
    }

    pub fn recover(&self) -> Result<Recovered, RecoverError<String>> {
        Recovered::read(&self.list(), STATE_VERSION, |path, offset, len| self.read(path, offset, len))
    }
}

impl ReliableDisk for MemoryDisk {
    fn perform(&mut self, ops: Vec<DiskOp>) {
        MemoryDisk::perform(self, ops);
    }

    fn files(&self) -> Vec<Listed> {
        self.list()
    }

    fn read_part(&self, path: &str, offset: u64, len: u64) -> Result<Bytes, String> {
        self.read(path, offset, len)
    }

    fn len_of(&self, path: &str) -> Option<u64> {
        self.0.get(path).map(|bytes| bytes.len() as u64)
    }
}

//! The limits of automatic replacements, and their record in `DIR/removed/repairs`.
//!
//! Shape of the file: a line for each replaced member, with its id in hexadecimal. The time of the last replacement is
//! that of the file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::storage::checkpoint;
use thiserror::Error;

use super::{DataDir, DirectoryRefusal, REMOVED, create_private, names};

const FILE: &str = "repairs";

/// A disk that damages data twice in this time is failing, and further copies would displace the kept ones.
const INTERVAL_MIN: Duration = Duration::from_secs(24 * 60 * 60);

/// Why a damaged member needs an operator.
#[derive(Debug, Error)]
pub enum RepairLimit {
    #[error("this host has had a damaged member replaced within the last day, so its disk may be failing")]
    TooSoon,
    #[error("a second copy of the data needs {needed_bytes} bytes, but {} has only {free_bytes}", path.display())]
    NoSpace { path: PathBuf, needed_bytes: u64, free_bytes: u64 },
}

impl DataDir {
    /// Checks whether the member with this id may be replaced. An interrupted replacement may always continue.
    pub(crate) fn check_repair(&self, member_id: MemberId) -> Result<(), RepairLimit> {
        if self.is_last_repair(member_id) {
            return Ok(());
        }

        let last = fs::metadata(self.repairs_file()).and_then(|found| found.modified());
        if self.repair_count() > 0 && last.is_ok_and(|last| last.elapsed().unwrap_or_default() < INTERVAL_MIN)
        {
            return Err(RepairLimit::TooSoon);
        }
        check_space(&[&self.wal, &self.member.join(checkpoint::files::DIR)])
    }

    pub(crate) fn record_repair(&self, member_id: MemberId) -> Result<(), DirectoryRefusal> {
        if self.is_last_repair(member_id) {
            return Ok(());
        }

        create_private(&self.dir.join(REMOVED))?;
        let path = self.repairs_file();
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(DirectoryRefusal::io("open", &path))?;
        let line = format!("{member_id:x}\n");
        file.write_all(line.as_bytes())
            .and_then(|()| file.sync_all())
            .map_err(DirectoryRefusal::io("write", &path))
    }

    pub(crate) fn repair_count(&self) -> u64 {
        self.repairs().lines().count() as u64
    }

    fn is_last_repair(&self, member_id: MemberId) -> bool {
        self.repairs().lines().next_back().is_some_and(|last| last == format!("{member_id:x}"))
    }

    fn repairs(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.repairs_file()).unwrap_or_default()).into_owned()
    }

    fn repairs_file(&self) -> PathBuf {
        self.dir.join(REMOVED).join(FILE)
    }
}

/// Checks that the files in these directories fit on their file systems a second time.
fn check_space(directories: &[&Path]) -> Result<(), RepairLimit> {
    let mut needed_by_device: BTreeMap<u64, u64> = BTreeMap::new();
    for path in directories {
        let (Ok(directory), Ok(space)) = (fs::metadata(path), rustix::fs::statvfs(*path)) else { continue };
        let files =
            names(path).unwrap_or_default().into_iter().filter_map(|name| fs::metadata(path.join(name)).ok());
        let needed_bytes = needed_by_device.entry(directory.dev()).or_default();
        *needed_bytes += files.map(|file| file.len()).sum::<u64>();

        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        if free_bytes < *needed_bytes {
            return Err(RepairLimit::NoSpace {
                path: path.to_path_buf(),
                needed_bytes: *needed_bytes,
                free_bytes,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn second_member_is_replaced_only_after_a_day() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = DataDir::open(scratch.path(), None).expect("it is empty");
        for _ in 0..2 {
            directory.check_repair(MemberId(1)).expect("it is the first member");
            directory.record_repair(MemberId(1)).expect("scratch is writable");
        }
        assert_eq!(directory.repair_count(), 1);
        assert!(matches!(directory.check_repair(MemberId(2)), Err(RepairLimit::TooSoon)));

        let file = File::open(directory.repairs_file()).expect("it was written");
        file.set_modified(SystemTime::now() - INTERVAL_MIN).expect("scratch is writable");
        directory.check_repair(MemberId(2)).expect("a day has passed");
    }

    #[test]
    fn data_that_does_not_fit_twice_is_not_replaced() {
        const SPARSE_BYTES: u64 = 1 << 40;
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = DataDir::open(scratch.path(), None).expect("it is empty");
        let space = rustix::fs::statvfs(scratch.path()).expect("it exists");
        for number in 0..=space.f_blocks * space.f_frsize / SPARSE_BYTES {
            let file = File::create(directory.wal.join(number.to_string())).expect("scratch is writable");
            file.set_len(SPARSE_BYTES).expect("a sparse file needs no space");
        }

        assert!(matches!(directory.check_repair(MemberId(1)), Err(RepairLimit::NoSpace { .. })));
    }
}

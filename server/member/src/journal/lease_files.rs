//! The entries of the timeline that are about leases. They are most of the journal, and sled would keep them all in
//! memory, so they are in files of their own, of which the oldest is removed.
//!
//! Shape: a line is the number of its row, a space, and the entry. A file is named by the number of its first row.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// In the directory of the journal.
pub const DIR: &str = "leases";

const FILE_BYTES: u64 = 512 << 10;
/// About 100,000 expired leases with their holders.
const FILES_MAX: usize = 64;

pub struct LeaseFiles {
    directory: PathBuf,
    /// Oldest first.
    paths: VecDeque<PathBuf>,
    newest: Option<File>,
    pub file_bytes: u64,
}

/// The contents of a file.
pub struct Rows(String);

impl LeaseFiles {
    pub fn open(journal: &Path) -> io::Result<LeaseFiles> {
        let directory = journal.join(DIR);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let mut paths =
            fs::read_dir(&directory)?.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();

        let mut newest = paths.last().map(|path| open_for_appending(path)).transpose()?;
        // The last run may have ended in the middle of a line.
        newest.iter_mut().try_for_each(|file| file.write_all(b"\n"))?;
        Ok(LeaseFiles { directory, paths: paths.into(), newest, file_bytes: FILE_BYTES })
    }

    /// Adds a row, and returns the rows that it displaces.
    pub fn add(&mut self, number: u64, row: &str) -> io::Result<Option<Rows>> {
        let mut file = match self.newest.take() {
            Some(file) if file.metadata()?.len() < self.file_bytes => file,
            _ => {
                let path = self.directory.join(format!("{number:020}"));
                self.paths.push_back(path.clone());
                open_for_appending(&path)?
            }
        };
        file.write_all(row.lines().map(|line| format!("{number} {line}\n")).collect::<String>().as_bytes())?;
        self.newest = Some(file);

        let is_full = self.paths.len() > FILES_MAX;
        let Some(oldest) = self.paths.pop_front_if(|_| is_full) else { return Ok(None) };
        let rows = Rows::read(&oldest)?;
        fs::remove_file(oldest)?;
        Ok(Some(rows))
    }

    /// Reads one file at a time, oldest first.
    pub fn read(&self) -> impl DoubleEndedIterator<Item = io::Result<Rows>> {
        self.paths.iter().map(|path| Rows::read(path))
    }
}

impl Rows {
    fn read(path: &Path) -> io::Result<Rows> {
        Ok(Rows(String::from_utf8_lossy(&fs::read(path)?).into_owned()))
    }

    /// Each entry with the number of its row.
    pub fn lines(&self) -> impl DoubleEndedIterator<Item = (u64, &str)> {
        let whole = self.0.lines().filter(|line| line.ends_with('}')).filter_map(|line| line.split_once(' '));
        whole.filter_map(|(number, entry)| Some((number.parse().ok()?, entry)))
    }
}

fn open_for_appending(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

//! The position of a trail, in a file of its own.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::directory_of;
use crate::command::audit::line;

/// Shape: one line of JSON. It is shorter than a sector and overwritten in place, so a crash leaves the old or the new
/// one. What follows that line is the rest of a longer one.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Bookmark {
    pub position: String,
    /// The lines after `position` that are being written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<LineBatch>,
}

/// Where some lines begin in the file, and with which one.
#[derive(Debug, Deserialize, Serialize)]
pub struct LineBatch {
    pub offset: u64,
    pub first_position: String,
}

impl Bookmark {
    /// An empty file is the start of the trail. `None`: the file contains something else.
    pub fn read(file: &File) -> io::Result<Option<Bookmark>> {
        match BufReader::new(file).split(b'\n').next() {
            Some(line) => Ok(serde_json::from_slice(&line?).ok()),
            None => Ok(Some(Bookmark::default())),
        }
    }

    pub fn write(&self, file: &File) -> io::Result<()> {
        let line = serde_json::to_string(self)? + "\n";
        file.write_all_at(line.as_bytes(), 0)?;
        file.set_len(line.len() as u64)?;
        file.sync_data()
    }
}

impl LineBatch {
    /// The rotated file in which this batch begins. Its name must begin like that of `path`, as `trail.jsonl.1` and
    /// `trail-20270105.jsonl` do.
    pub fn find_beside(&self, path: &Path) -> Option<(PathBuf, File)> {
        let stem = path.file_stem()?.as_bytes();
        let entries = fs::read_dir(directory_of(path)).ok()?.flatten();
        let mut candidates = entries.filter(|entry| {
            entry.file_name().as_bytes().starts_with(stem) && entry.file_type().is_ok_and(|it| it.is_file())
        });

        candidates.find_map(|entry| {
            let file = OpenOptions::new().read(true).write(true).open(entry.path()).ok()?;
            // A locked file is the current one of another command.
            (self.begins_in(&file) && file.try_lock().is_ok()).then(|| (entry.path(), file))
        })
    }

    fn begins_in(&self, file: &File) -> bool {
        let expected = line::start_of(&self.first_position);
        let mut found = vec![0; expected.len()];
        file.read_exact_at(&mut found, self.offset).is_ok() && found == expected.as_bytes()
    }
}

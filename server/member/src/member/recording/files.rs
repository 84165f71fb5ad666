//! The files `MEMBER-NUMBER.recording`, and which of them a start removes.
//!
//! In a restart loop, the latest runs only repeat the failure. So the run with which such a loop began is kept too.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The latest recordings that are kept, including that of the current run.
const LATEST_MAX: usize = 3;

/// The older recordings that are kept because a restart loop began with them.
const LOOPS_MAX: usize = 2;

/// A shorter run may be part of a restart loop.
const LONG_RUN: Duration = Duration::from_secs(10 * 60);

/// The recordings of one member.
pub struct RecordingFiles {
    directory: PathBuf,
    name: String,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    number: u64,
    is_long: bool,
}

impl RecordingFiles {
    pub fn new(directory: &Path, member_name: &str) -> RecordingFiles {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        RecordingFiles { directory: directory.to_owned(), name: member_name.replace(|c| !is_plain(c), "_") }
    }

    /// Removes outdated recordings, and creates the next one, with the rights of a data directory.
    pub fn create(&self) -> io::Result<(File, PathBuf)> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let runs = self.runs()?;
        let first_failed = fs::read_to_string(self.marker()).ok().and_then(|text| text.parse().ok());
        for number in outdated(&runs, first_failed) {
            fs::remove_file(self.path_of(number))?;
        }
        let number = runs.last().map_or(1, |last| last.number.saturating_add(1));
        let private = || OpenOptions::new().write(true).mode(0o600).clone();
        if first_failed.is_none_or(|first| first >= number) {
            write!(private().create(true).truncate(true).open(self.marker())?, "{number}")?;
        }
        let path = self.path_of(number);
        Ok((private().create_new(true).open(&path)?, path))
    }

    /// Records that the current run has ended without a failure.
    pub fn on_shutdown(&self) {
        // If the file stays, the next failure counts as part of the earlier loop.
        fs::remove_file(self.marker()).ok();
    }

    /// A file with the number of the first run since the last shutdown.
    fn marker(&self) -> PathBuf {
        self.directory.join(format!(".{}.running", self.name))
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{}-{number}.recording", self.name))
    }

    /// Ascending by number.
    fn runs(&self) -> io::Result<Vec<Run>> {
        let run_of = |file: fs::DirEntry| {
            let name = file.file_name();
            let number = name.to_str()?.strip_suffix(".recording")?.rsplit_once('-')?.1.parse().ok()?;
            // Some file systems do not store when a file was created.
            let length = || {
                let metadata = file.metadata().ok()?;
                metadata.modified().ok()?.duration_since(metadata.created().ok()?).ok()
            };
            let is_long = length().is_some_and(|length| length >= LONG_RUN);
            (file.path() == self.path_of(number)).then_some(Run { number, is_long })
        };
        let mut runs: Vec<Run> = fs::read_dir(&self.directory)?.flatten().filter_map(run_of).collect();
        runs.sort_unstable_by_key(|run| run.number);
        Ok(runs)
    }
}

/// The numbers of the recordings that a start removes. `first_failed`: the first run since the last shutdown.
fn outdated(runs: &[Run], first_failed: Option<u64>) -> Vec<u64> {
    let began_loop = |at: &usize| {
        let run = runs[*at];
        let next = runs[at + 1];
        let was_kept_before = next.number != run.number + 1;
        was_kept_before || first_failed == Some(run.number) || (!next.is_long && (run.is_long || *at == 0))
    };
    let old = 0..runs.len().saturating_sub(LATEST_MAX - 1);
    let kept: Vec<usize> = old.clone().rev().filter(began_loop).take(LOOPS_MAX).collect();
    old.filter(|at| !kept.contains(at)).map(|at| runs[at].number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each run: `s` ends with a shutdown, and `f` with a failure. Capitals are long runs.
    #[test]
    fn run_that_began_a_restart_loop_is_kept() {
        for (letters, expected) in [
            ("SSSSSS", &[4, 5, 6][..]),
            ("SSFSSS", &[4, 5, 6]),
            ("SSFffffff", &[3, 7, 8, 9]),
            ("SSSssssss", &[3, 7, 8, 9]),
            ("ffffffff", &[1, 6, 7, 8]),
            ("sssffffff", &[1, 4, 7, 8, 9]),
            ("SFffffSSSS", &[2, 8, 9, 10]),
            ("FffffFffffFffff", &[6, 11, 13, 14, 15]),
        ] {
            let mut runs: Vec<Run> = Vec::new();
            let mut first_failed = None;
            for (number, letter) in (1..).zip(letters.chars()) {
                let removed = outdated(&runs, first_failed);
                runs.retain(|run| !removed.contains(&run.number));
                runs.push(Run { number, is_long: letter.is_uppercase() });
                first_failed = first_failed.or(Some(number)).filter(|_| letter.eq_ignore_ascii_case(&'f'));
            }
            assert_eq!(runs.iter().map(|run| run.number).collect::<Vec<_>>(), expected, "{letters}");
        }
    }
}

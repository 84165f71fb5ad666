//! What is known about the changes of a sample. It is stored, so that an interrupted run can continue.
//!
//! Shape of the file: a line with the numbers of `Progress`, then a line for each `Tally`. Tabs separate the fields.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use super::judge::Finding;
use crate::mutants::MutationError;

/// The state of a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Digest of the sources, and of the options that affect the results.
    pub sources: u64,
    /// The number of seeds that have run.
    pub seeds: u64,
    /// The number of seeds that failed with several changes together, but with none of them alone.
    pub unexplained: u64,
    pub tallies: Vec<Tally>,
}

/// What is known about one change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub switch: usize,
    pub name: String,
    /// Its line after the change.
    pub line: String,
    /// The number of seeds that have reached it.
    pub reached: u64,
    /// The number of those whose traces with and without it were compared.
    pub compared: u64,
    /// The number of those whose traces differed.
    pub changed: u64,
    /// The check that failed with it, and the seed.
    pub found_by: Option<String>,
}

impl Progress {
    /// `None`: the file is missing or damaged, so the sample begins again.
    pub fn read(path: &Path) -> Option<Progress> {
        let text = fs::read_to_string(path).ok()?;
        let mut lines = text.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let [sources, seeds, unexplained] = lines.next()?[..] else { return None };
        let tally = |fields: Vec<&str>| {
            let [switch, reached, compared, changed, found_by, name, line] = fields[..] else { return None };
            Some(Tally {
                switch: switch.parse().ok()?,
                name: name.to_owned(),
                line: line.to_owned(),
                reached: reached.parse().ok()?,
                compared: compared.parse().ok()?,
                changed: changed.parse().ok()?,
                found_by: (!found_by.is_empty()).then(|| found_by.to_owned()),
            })
        };
        Some(Progress {
            sources: sources.parse().ok()?,
            seeds: seeds.parse().ok()?,
            unexplained: unexplained.parse().ok()?,
            tallies: lines.map(tally).collect::<Option<_>>()?,
        })
    }

    /// Replaces the file at once, so that an interruption cannot leave half of the changes.
    pub fn write(&self, path: &Path) -> Result<(), MutationError> {
        let mut text = format!("{}\t{}\t{}\n", self.sources, self.seeds, self.unexplained);
        for Tally { switch, name, line, reached, compared, changed, found_by } in &self.tallies {
            let found_by = found_by.as_deref().unwrap_or_default();
            writeln!(text, "{switch}\t{reached}\t{compared}\t{changed}\t{found_by}\t{name}\t{line}")
                .expect("a string takes everything");
        }
        let new = path.with_extension("new");
        fs::write(&new, text)
            .and_then(|()| fs::rename(&new, path))
            .map_err(|error| MutationError::io(path, error))
    }

    /// Adds the findings of the seed with this number, and prints the failures among them.
    pub fn add(&mut self, number: u64, seed: u64, findings: Vec<Finding>, print: &mut dyn FnMut(&str)) {
        for finding in findings {
            match finding {
                Finding::Reached(at) => self.tallies[at].reached += 1,
                Finding::Compared { at, is_changed } => {
                    self.tallies[at].compared += 1;
                    self.tallies[at].changed += u64::from(is_changed);
                }
                Finding::Found { at, check } => {
                    let tally = &mut self.tallies[at];
                    if tally.found_by.is_none() {
                        print(&format!("found by seed {:<4} {check:24} {}", number + 1, tally.name));
                        tally.found_by = Some(format!("{check} at seed {}, {seed:#018x}", number + 1));
                    }
                }
                Finding::Unexplained { check } => {
                    self.unexplained += 1;
                    print(&format!(
                        "seed {seed:#018x} fails {check} with several changes, but with none alone"
                    ));
                }
                Finding::FailsWithoutChanges { check } => {
                    print(&format!("seed {seed:#018x} fails {check} without any change, and does not count"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_as_written() {
        let folder = tempfile::tempdir().expect("a scratch directory");
        let path = folder.path().join("progress.tsv");
        assert_eq!(Progress::read(&path), None);
        let name = "a.rs:1:2: delete !".to_owned();
        let survivor = Tally { switch: 9, name, reached: 5, compared: 4, changed: 3, ..Tally::default() };
        let found = Tally { found_by: Some("hang".into()), line: "if a {".into(), ..survivor.clone() };
        let progress =
            Progress { sources: u64::MAX, seeds: 50, unexplained: 1, tallies: vec![found, survivor] };
        progress.write(&path).expect("it is writable");
        assert_eq!(Progress::read(&path), Some(progress));
        fs::write(&path, "1\t2\t3\n4\n").expect("it is writable");
        assert_eq!(Progress::read(&path), None);
    }
}

//! Results of mutants on this machine, in a file below `target/`, and the table that is printed from them.
//!
//! The result of a detected mutant is kept, with the commit at which it was detected, until its diff changes or a fresh
//! run is requested: other sources would need other seeds. A mutant that survived is tried again as soon as the sources
//! change, since the change may enable a check to detect it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use holdfast_sim::rng::mix;

use super::MutationError;
use super::patch::Patch;

/// In a printed table, in place of the check that detected the mutant.
pub const UNDETECTED: &str = "**survived**";

/// Identifies a result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub name: String,
    /// Digest of the diff.
    pub diff: u64,
    pub base: u64,
}

/// The result of running seeds with a mutant.
#[derive(Clone, Debug, PartialEq)]
pub struct MutantResult {
    /// Number of seeds, including the failing one.
    pub seeds: u64,
    /// Processor time for the seeds, without the build.
    pub seconds: f64,
    /// The check that failed and its message. `None`: the mutant survived.
    pub killed: Option<(String, String)>,
    /// Digest of the sources without the mutant.
    pub sources: u64,
    pub commit: String,
    /// Date of the commit.
    pub day: String,
}

/// All results, in a file with one line each and fields separated by tabs.
pub struct Results {
    path: PathBuf,
    outcomes: BTreeMap<Key, MutantResult>,
}

impl Key {
    pub fn new(name: &str, diff: &str, base: u64) -> Key {
        Key { name: name.to_owned(), diff: mix(0, diff.as_bytes()), base }
    }
}

impl Results {
    /// Reads the results. A missing file has none. Errors: a line that this tool did not write.
    pub fn read(path: PathBuf) -> Result<Results, MutationError> {
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(MutationError::io(&path, error)),
        };
        let mut outcomes = BTreeMap::new();
        for (at, line) in text.lines().enumerate() {
            let Some((key, outcome)) = parse(line) else {
                let what = format!("line {} is not a result of a mutant; remove it", at + 1);
                return Err(MutationError::File { path, what });
            };
            outcomes.insert(key, outcome);
        }
        Ok(Results { path, outcomes })
    }

    /// The known result, if it is still valid: a mutant that survived must have done so with at least as many seeds,
    /// and in the same sources.
    pub fn reusable(&self, key: &Key, seeds: u64, sources: u64) -> Option<&MutantResult> {
        let is_valid = |outcome: &&MutantResult| match outcome.killed {
            Some(_) => outcome.seeds <= seeds,
            None => outcome.seeds >= seeds && outcome.sources == sources,
        };
        self.outcomes.get(key).filter(is_valid)
    }

    /// The latest result, valid or not.
    pub fn last(&self, key: &Key) -> Option<&MutantResult> {
        self.outcomes.get(key)
    }

    /// Stores a result, also on disk. A mutant has one result for each base seed, so that of an earlier diff is
    /// replaced.
    pub fn record(&mut self, key: Key, outcome: MutantResult) -> Result<(), MutationError> {
        self.outcomes.retain(|other, _| other.name != key.name || other.base != key.base);
        self.outcomes.insert(key, outcome);
        let text: String = self.outcomes.iter().map(|(key, outcome)| line(key, outcome)).collect();
        fs::write(&self.path, text).map_err(|error| MutationError::io(&self.path, error))
    }
}

fn line(key: &Key, outcome: &MutantResult) -> String {
    let Key { name, diff, base } = key;
    let MutantResult { seeds, seconds, killed, sources, commit, day } = outcome;
    let clean = |text: &str| text.replace(['\t', '\n'], " ");
    let (check, message) =
        killed.as_ref().map_or(("-".to_owned(), String::new()), |(c, w)| (clean(c), clean(w)));
    format!(
        "{name}\t{diff:016x}\t{sources:016x}\t{base}\t{seeds}\t{seconds:.1}\t{commit}\t{day}\t{check}\t{message}\n"
    )
}

fn parse(line: &str) -> Option<(Key, MutantResult)> {
    let fields: Vec<&str> = line.split('\t').collect();
    let [name, diff, sources, base, seeds, seconds, commit, day, check, message] = fields[..] else {
        return None;
    };
    let key =
        Key { name: name.to_owned(), diff: u64::from_str_radix(diff, 16).ok()?, base: base.parse().ok()? };
    let killed = (check != "-").then(|| (check.to_owned(), message.to_owned()));
    let seeds = seeds.parse().ok()?;
    let seconds = seconds.parse().ok()?;
    let sources = u64::from_str_radix(sources, 16).ok()?;
    Some((
        key,
        MutantResult { seeds, seconds, killed, sources, commit: commit.to_owned(), day: day.to_owned() },
    ))
}

/// Results of mutants, sorted by name.
pub type Table<'a> = Vec<(&'a Patch, MutantResult)>;

/// The last line of the output.
pub fn summary(table: &Table<'_>) -> String {
    let mut seeds: Vec<u64> = table
        .iter()
        .filter(|(_, outcome)| outcome.killed.is_some())
        .map(|(_, outcome)| outcome.seeds)
        .collect();
    seeds.sort_unstable();
    let median = seeds.get(seeds.len() / 2).copied().unwrap_or(0);
    format!("killed={} of={} median_seeds={median}", seeds.len(), table.len())
}

/// All results as text, with the summary as its last line. `untested`: mutants without a result.
pub fn describe_table(table: &Table<'_>, untested: &[&str]) -> String {
    let mut text =
        "| mutant | what is wrong with it | origin | seeds | seconds | found by | commit |\n".to_owned();
    text += "| --- | --- | --- | ---: | ---: | --- | --- |\n";
    for (patch, outcome) in table {
        let Patch { name, what, origin, .. } = patch;
        let origin = origin.as_deref().unwrap_or_default();
        let MutantResult { seeds, seconds, killed, commit, day, .. } = outcome;
        let check = killed.as_ref().map_or(UNDETECTED, |(check, _)| check.as_str());
        text +=
            &format!("| {name} | {what} | {origin} | {seeds} | {seconds:.1} | {check} | {commit} {day} |\n");
    }
    text += "\n";
    for (patch, _) in table.iter().filter(|(_, outcome)| outcome.killed.is_none()) {
        let why = patch.survives.as_deref().unwrap_or("the reason is not known");
        text += &format!("{} survived: {why}\n", patch.name);
    }
    for name in untested {
        text += &format!("{name} was not tested\n");
    }
    text + &summary(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(killed: bool) -> MutantResult {
        let killed = killed.then(|| ("safety/write".to_owned(), "Put\twas lost".to_owned()));
        let commit = "0123abc".to_owned();
        let day = "2026-11-25".to_owned();
        MutantResult { seeds: 17, seconds: 0.5, killed, sources: 7, commit, day }
    }

    #[test]
    fn written_line_can_be_read() {
        let key = Key::new("B18-x", "diff", 1);
        let (read, read_result) =
            parse(line(&key, &outcome(true)).trim_end_matches('\n')).expect("the line is valid");
        assert_eq!(read, key);
        assert_eq!(read_result.killed, Some(("safety/write".to_owned(), "Put was lost".to_owned())));
        let (_, survivor) =
            parse(line(&key, &outcome(false)).trim_end_matches('\n')).expect("the line is valid");
        assert_eq!(survivor, outcome(false));
    }

    #[test]
    fn undetected_mutant_is_tried_again_with_more_seeds_or_other_sources() {
        let key = Key::new("B18-x", "diff", 1);
        let mut results = Results { path: PathBuf::new(), outcomes: BTreeMap::new() };
        results.outcomes.insert(key.clone(), outcome(false));
        assert!(results.reusable(&key, 17, 7).is_some());
        assert!(results.reusable(&key, 18, 7).is_none());
        assert!(results.reusable(&key, 17, 8).is_none());
    }

    #[test]
    fn result_of_a_found_mutant_is_valid_until_its_diff_changes() {
        let key = Key::new("B18-x", "diff", 1);
        let mut results = Results { path: PathBuf::new(), outcomes: BTreeMap::new() };
        results.outcomes.insert(key.clone(), outcome(true));
        assert!(results.reusable(&key, 18, 8).is_some());
        assert!(results.reusable(&key, 16, 7).is_none());
        assert!(results.reusable(&Key::new("B18-x", "another diff", 1), 18, 7).is_none());
    }

    #[test]
    fn table_lists_mutants_that_were_not_tested() {
        let text = describe_table(&Vec::new(), &["B18-x"]);
        assert!(text.ends_with("\nB18-x was not tested\nkilled=0 of=0 median_seeds=0"), "{text}");
    }
}

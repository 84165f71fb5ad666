//! Published results: files in the repository with the latest result of each mutant, from any machine.
//!
//! `results` stores the results of this machine below `target/`, so that an interrupted run can continue. The files of
//! this module remain when `target/` is deleted. The printed tables use both.
//!
//! Shape: a line of headings, then one line for each result, with fields separated by tabs. The result of a scenario
//! begins with the names of the scenario and the mutant, separated by a space.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::MutationError;
use super::results::MutantResult;

const HEADINGS: &str = "name\tseeds\tseconds\tfound by\tcommit\tday\n";
/// Stands in the field of the check if the mutant survived.
const SURVIVED: &str = "-";

/// Reads results by name. Errors: a line that `write` would not write.
pub fn read(path: &Path) -> Result<BTreeMap<String, MutantResult>, MutationError> {
    let text = fs::read_to_string(path).map_err(|error| MutationError::io(path, error))?;
    let lines = text.lines().enumerate().skip(1);
    let results = lines.map(|(at, line)| {
        let what = || format!("line {}: not a result of a planted bug", at + 1);
        parse(line).ok_or_else(|| MutationError::File { path: path.to_owned(), what: what() })
    });
    results.collect()
}

/// Replaces all results in the file.
pub fn write<'a>(
    path: &Path,
    results: impl Iterator<Item = (String, &'a MutantResult)>,
) -> Result<(), MutationError> {
    let lines = results.map(|(name, outcome)| line(&name, outcome));
    let text: String = std::iter::once(HEADINGS.to_owned()).chain(lines).collect();
    fs::write(path, text).map_err(|error| MutationError::io(path, error))
}

fn line(name: &str, outcome: &MutantResult) -> String {
    let MutantResult { seeds, seconds, killed, commit, day, .. } = outcome;
    let check = killed.as_ref().map_or(SURVIVED, |(check, _)| check.as_str());
    format!("{name}\t{seeds}\t{seconds:.1}\t{check}\t{commit}\t{day}\n")
}

fn parse(line: &str) -> Option<(String, MutantResult)> {
    let fields: Vec<&str> = line.split('\t').collect();
    let [name, seeds, seconds, check, commit, day] = fields[..] else { return None };
    let killed = (check != SURVIVED).then(|| (check.to_owned(), String::new()));
    let seeds = seeds.parse().ok()?;
    let seconds = seconds.parse().ok()?;
    let commit = commit.to_owned();
    let day = day.to_owned();
    Some((name.to_owned(), MutantResult { seeds, seconds, killed, sources: 0, commit, day }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_result_can_be_read() {
        let killed = MutantResult {
            seeds: 17,
            seconds: 0.5,
            killed: Some(("safety/write (auth)".to_owned(), String::new())),
            sources: 0,
            commit: "0123abc+".to_owned(),
            day: "2026-11-25".to_owned(),
        };
        let survived = MutantResult { killed: None, ..killed.clone() };
        for outcome in [killed, survived] {
            let line = line("fast/x B18-x", &outcome);
            assert_eq!(parse(line.trim_end_matches('\n')), Some(("fast/x B18-x".to_owned(), outcome)));
        }
        assert_eq!(parse("B18-x\t17"), None);
    }
}

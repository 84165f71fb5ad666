//! The result of a sample: its survivors, and the share that was found.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::progress::{Progress, Tally};
use crate::mutants::MutationError;

/// Changes that alter nothing that a user, an operator or another member could notice, each as `key` returns it.
pub type NoEffect = BTreeSet<String>;

/// Reads the list of changes without an effect. Errors: a line lacks a field.
pub fn read_no_effect(path: &Path) -> Result<NoEffect, MutationError> {
    let text = fs::read_to_string(path).map_err(|error| MutationError::io(path, error))?;
    parse_no_effect(&text).map_err(|line| MutationError::File {
        path: path.to_owned(),
        what: format!("line {line} needs a change, its changed line and a reason, separated by tabs"),
    })
}

/// Errors: the number of an invalid line.
fn parse_no_effect(text: &str) -> Result<NoEffect, usize> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.starts_with('#'));
    let keys = lines.map(|(at, line)| match line.split('\t').collect::<Vec<_>>()[..] {
        [name, line, reason] if !reason.is_empty() => Ok(key(name, line)),
        _ => Err(at + 1),
    });
    keys.collect()
}

/// Identifies a change without its line and column, which other edits of the file would alter.
fn key(name: &str, line: &str) -> String {
    let (place, description) = name.split_once(": ").unwrap_or_default();
    format!("{}: {description}\t{line}", place.split(':').next().unwrap_or_default())
}

/// Two lines for each survivor, and a last line with the shares.
pub fn describe(progress: &Progress, no_effect: &NoEffect) -> String {
    let has_no_effect = |tally: &Tally| no_effect.contains(&key(&tally.name, &tally.line));
    let class = |tally: &Tally| match tally {
        Tally { found_by: Some(_), .. } => has_no_effect(tally).then_some("listed wrongly"),
        _ if has_no_effect(tally) => Some("no effect"),
        Tally { reached: 0, .. } => Some("not reached"),
        Tally { changed: 0, .. } => Some("no run changed"),
        _ => Some("not checked"),
    };
    let mut listed = Vec::from_iter(progress.tallies.iter().filter_map(|tally| Some((class(tally)?, tally))));
    listed.sort_by_key(|(class, tally)| (*class, &tally.name));
    let lines = listed.iter().map(|(class, Tally { name, line, reached, compared, changed, .. })| {
        format!("{class:15} {name}\n{:15} {line}  [reached={reached} changed={changed}/{compared}]\n", "")
    });
    let count = progress.tallies.len();
    let found = progress.tallies.iter().filter(|tally| tally.found_by.is_some()).count();
    let excluded = listed.iter().filter(|(class, _)| *class == "no effect").count();
    let percent = |all: usize| found as f64 * 100.0 / all.max(1) as f64;
    format!(
        "{}found={found} of={count} no_effect={excluded} raw_share={:.1}% share={:.1}% seeds={} unexplained={}",
        String::from_iter(lines),
        percent(count),
        percent(count - excluded),
        progress.seeds,
        progress.unexplained,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survivors_have_a_class_and_only_those_without_an_effect_are_excluded() {
        let tally = |line: &str, reached, changed, found_by: Option<&str>| Tally {
            name: "a.rs:7:2: delete ! in f".into(),
            line: line.into(),
            reached,
            changed,
            found_by: found_by.map(str::to_owned),
            ..Tally::default()
        };
        let survivors =
            [tally("a", 0, 0, None), tally("b", 9, 0, None), tally("c", 9, 1, None), tally("d", 9, 0, None)];
        let found = [tally("e", 1, 0, Some("hang")), tally("f", 1, 0, Some("hang"))];
        let progress =
            Progress { tallies: [&survivors[..], &found].concat(), seeds: 9, ..Progress::default() };
        let no_effect =
            parse_no_effect("# Why.\na.rs: delete ! in f\td\twhy\na.rs:1:1: delete ! in f\te\twhy\n");
        let report = describe(&progress, &no_effect.expect("the list is valid"));
        let lines = Vec::from_iter(report.lines());
        let classes = lines.chunks_exact(2).map(|pair| (pair[0][..15].trim(), &pair[1][16..17]));
        assert_eq!(
            Vec::from_iter(classes),
            [
                ("listed wrongly", "e"),
                ("no effect", "d"),
                ("no run changed", "b"),
                ("not checked", "c"),
                ("not reached", "a")
            ]
        );
        assert_eq!(lines[10], "found=2 of=6 no_effect=1 raw_share=33.3% share=40.0% seeds=9 unexplained=0");
    }

    #[test]
    fn change_without_an_effect_needs_a_reason() {
        assert_eq!(parse_no_effect("# Why.\na.rs: delete ! in f\td\t\n"), Err(2));
        let committed = holdfast_sim::workspace::workspace().join(super::super::NO_EFFECT);
        read_no_effect(&committed).unwrap_or_else(|error| panic!("{error}"));
    }
}

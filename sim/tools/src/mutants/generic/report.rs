//! Results of generic mutants, for the terminal.

use std::collections::BTreeMap;
use std::path::Path;

use super::points::{AREAS, Point};
use super::suite::STAGES;
use super::{KILLED_SHARE_MIN, kind};
use crate::mutants::results::MutantResult;
use crate::mutants::{MutationError, MutationSummary};

/// Equivalent mutants by name, each with the reason why no test could detect it. Each of them was reviewed.
const EQUIVALENT: &str = "sim/mutants/generic.txt";

pub struct EquivalentMutants(BTreeMap<String, String>);

impl EquivalentMutants {
    pub fn read(workspace: &Path) -> Result<EquivalentMutants, MutationError> {
        let path = workspace.join(EQUIVALENT);
        let text = std::fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))?;
        EquivalentMutants::parse(&text).map_err(|what| MutationError::File { path, what })
    }

    /// Parses names, each followed by its reason on indented lines. Lines that begin with # are comments.
    fn parse(text: &str) -> Result<EquivalentMutants, String> {
        let mut reasons: BTreeMap<String, String> = BTreeMap::new();
        let mut name = None;
        for (at, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
            match (line.starts_with(' '), &name) {
                (false, _) => name = Some(line.trim().to_owned()).filter(|name| !name.is_empty()),
                (true, Some(name)) => {
                    let reason = reasons.entry(name.clone()).or_default();
                    *reason = format!("{reason} {}", line.trim()).trim().to_owned();
                }
                (true, None) => {
                    return Err(format!("line {}: a reason must follow the name of a mutant", at + 1));
                }
            }
        }
        Ok(EquivalentMutants(reasons))
    }

    pub fn reason_of(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }
}

/// A mutant and its result.
pub struct TestedMutant {
    pub point: Point,
    pub outcome: MutantResult,
    /// Why the mutant is equivalent to the original code.
    pub equivalent_reason: Option<String>,
}

impl TestedMutant {
    fn is_killed(&self) -> bool {
        self.outcome.killed.is_some()
    }

    /// Whether the tests are expected to detect it.
    fn must_be_killed(&self) -> bool {
        self.is_killed() || self.equivalent_reason.is_none()
    }
}

/// A line for the terminal.
pub fn describe(point: &Point, outcome: &MutantResult) -> String {
    match &outcome.killed {
        Some((stage, test)) => format!("killed  {}  by {stage}: {test}", position(point)),
        None => format!("survived {}", position(point)),
    }
}

/// The name of the mutant with its current line.
fn position(point: &Point) -> String {
    let Point { name, file, line, .. } = point;
    format!("{file}:{line}{}", name.strip_prefix(file.as_str()).unwrap_or(name))
}

/// `killed= of= equivalent=`
fn summary(tested: &[TestedMutant]) -> String {
    let count =
        |is_selected: fn(&TestedMutant) -> bool| tested.iter().filter(|mutant| is_selected(mutant)).count();
    let (killed, of) = (count(TestedMutant::is_killed), count(TestedMutant::must_be_killed));
    format!("equivalent={} killed={killed} of={of}", tested.len() - of)
}

pub fn summarize(tested: &[TestedMutant]) -> MutationSummary {
    let named = |is_selected: fn(&TestedMutant) -> bool| -> Vec<String> {
        tested.iter().filter(|mutant| is_selected(mutant)).map(|mutant| mutant.point.name.clone()).collect()
    };
    let survivors = named(|mutant| mutant.must_be_killed() && !mutant.is_killed());
    let of = tested.iter().filter(|mutant| mutant.must_be_killed()).count();
    MutationSummary {
        summary: summary(tested),
        too_many_survivors: survivors.len() as f64 > (1.0 - KILLED_SHARE_MIN) * of as f64,
        undetected: survivors,
        unexpectedly_found: named(|mutant| mutant.is_killed() && mutant.equivalent_reason.is_some()),
    }
}

/// A table of what detected the mutants in each part of the core, and lists of those that nothing detected.
pub fn describe_table(tested: &[TestedMutant]) -> String {
    let mut text = "| killed by |".to_owned();
    AREAS.iter().for_each(|(area, _)| text += &format!(" {area} |"));
    text += &format!("\n| --- |{}\n", " ---: |".repeat(AREAS.len()));
    let mut row = |name: &str, is_selected: &dyn Fn(&TestedMutant) -> bool| {
        let of =
            |area| tested.iter().filter(|mutant| mutant.point.area == area && is_selected(mutant)).count();
        let counts: Vec<usize> = (0..AREAS.len()).map(of).collect();
        if counts.iter().any(|count| *count > 0) {
            text += &format!("| {name} |");
            counts.iter().for_each(|count| text += &format!(" {count} |"));
            text += "\n";
        }
    };
    let mut stages: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
    stages.dedup();
    for stage in stages {
        row(stage, &|mutant| kind(&mutant.outcome) == Some(stage));
    }
    row("**no test**", &|mutant| mutant.must_be_killed() && !mutant.is_killed());
    row("no test: equivalent", &|mutant| !mutant.must_be_killed());
    let list = |title: &str, is_selected: &dyn Fn(&TestedMutant) -> bool| {
        let selected = tested.iter().filter(|mutant| is_selected(mutant));
        let lines: String = selected
            .map(|mutant| {
                let reason =
                    mutant.equivalent_reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
                format!("- `{}`{reason}\n", position(&mutant.point))
            })
            .collect();
        if lines.is_empty() { lines } else { format!("\n{title}:\n\n{lines}") }
    };
    let survivors = list("Mutants that survive", &|mutant| mutant.must_be_killed() && !mutant.is_killed());
    let equal = list("Equivalent mutants", &|mutant| !mutant.must_be_killed());
    format!("{text}{survivors}{equal}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_follow_the_names_of_mutants() {
        let text = "# remark\na: replace < with <= in f\n  they are never\n  equal\nb: delete ! in g\n";
        let reasons = EquivalentMutants::parse(text).expect("the file is valid");
        assert_eq!(reasons.reason_of("a: replace < with <= in f").as_deref(), Some("they are never equal"));
        assert_eq!(reasons.reason_of("b: delete ! in g"), None);
        assert!(EquivalentMutants::parse("  of nothing\n").is_err());
    }
}

//! The results of all benchmarks: a file with the value of every run, and the page and the plots made from it.

use std::collections::BTreeMap;
use std::fmt::Write;

mod page;
mod plot;
mod rows;
#[cfg(test)]
mod tests;
mod verdict;

pub const OURS: &str = "holdfast";
pub const ETCD: &str = "etcd";
/// What the machine could do at best, measured with a server that does nothing else.
pub const LIMIT: &str = "limit";
/// An earlier build of Holdfast.
pub const EARLIER: &str = "earlier";

/// Stands in the place of a figure, in the line that has the commit of a benchmark.
const COMMIT: &str = "commit";

/// A figure of a benchmark, for one program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    bench: String,
    figure: String,
    program: String,
}

/// The values of all runs.
#[derive(Debug, Default)]
pub struct Results {
    values: BTreeMap<Key, Vec<f64>>,
    /// The commit at which each benchmark was recorded, if it is known.
    commits: BTreeMap<String, String>,
}

/// The figure of one server divided by that of the other.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Ratio {
    /// Of the medians.
    median: f64,
    /// The lowest and the highest ratio of a pair of runs, one right after the other.
    span: (f64, f64),
}

impl Results {
    /// The file with the results of earlier runs, relative to `docs`.
    pub const FILE: &str = "figures.tsv";

    /// Shape: a line for each figure and program, with the values of all runs: `bench figure program value value...`,
    /// separated by tabs. Then a line `bench commit hash` for each benchmark whose commit is known.
    pub fn parse(text: &str) -> Result<Results, String> {
        let mut results = Results::default();
        for line in text.lines() {
            let mut fields = line.split('\t');
            let mut next = || fields.next().ok_or(format!("a field is missing: {line}"));
            let (bench, figure, program) = (next()?, next()?, next()?);
            if figure == COMMIT {
                results.commits.insert(bench.to_owned(), program.to_owned());
            }
            for value in fields {
                let value = value.parse().map_err(|_| format!("{value} is not a number: {line}"))?;
                results.add(bench, figure, program, value);
            }
        }
        Ok(results)
    }

    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (Key { bench, figure, program }, values) in &self.values {
            write!(text, "{bench}\t{figure}\t{program}").expect("a string");
            values.iter().for_each(|value| write!(text, "\t{value}").expect("a string"));
            text.push('\n');
        }
        for (bench, commit) in &self.commits {
            writeln!(text, "{bench}\t{COMMIT}\t{commit}").expect("a string");
        }
        text
    }

    pub fn stored() -> Results {
        let text = std::fs::read_to_string(page::in_docs(Results::FILE)).unwrap_or_default();
        Results::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", Results::FILE))
    }

    /// Whether the results of a benchmark are those of this commit.
    pub fn has(&self, bench: &str, commit: &str) -> bool {
        self.commits.get(bench).is_some_and(|recorded| recorded == commit)
    }

    /// Adds these results to the stored ones, and writes all files of the report.
    pub fn write_report(self, commit: Option<&str>) {
        let mut results = Results::stored();
        results.update(self, commit);
        for (path, text) in results.files() {
            let path = page::in_docs(path);
            std::fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }

    /// Adds the value of a run as the file stores it, so that the page is the same after the file was read again.
    pub fn add(&mut self, bench: &str, figure: &str, program: &str, value: f64) {
        let [bench, figure, program] = [bench, figure, program].map(str::to_owned);
        self.values.entry(Key { bench, figure, program }).or_default().push(rounded(value));
    }

    /// Replaces the results of all benchmarks that `newer` contains, which were measured at `commit`.
    pub fn update(&mut self, newer: Results, commit: Option<&str>) {
        for Key { bench, .. } in newer.values.keys() {
            self.values.retain(|old, _| old.bench != *bench);
            match commit {
                Some(commit) => self.commits.insert(bench.clone(), commit.to_owned()),
                None => self.commits.remove(bench),
            };
        }
        self.values.extend(newer.values);
    }

    fn values(&self, bench: &str, figure: &str, program: &str) -> &[f64] {
        let [bench, figure, program] = [bench, figure, program].map(str::to_owned);
        self.values.get(&Key { bench, figure, program }).map_or(&[], Vec::as_slice)
    }

    fn median(&self, bench: &str, figure: &str, program: &str) -> Option<f64> {
        let mut values = self.values(bench, figure, program).to_vec();
        values.sort_unstable_by(f64::total_cmp);
        let middle = [values.len().checked_sub(1)? / 2, values.len() / 2];
        Some(middle.into_iter().map(|at| values[at]).sum::<f64>() / 2.0)
    }

    /// Our figure divided by that of another program.
    fn ratio(&self, bench: &str, figure: &str, other: &str) -> Option<Ratio> {
        let median = self.median(bench, figure, OURS)? / self.median(bench, figure, other)?;
        let (ours, theirs) = (self.values(bench, figure, OURS), self.values(bench, figure, other));
        // A count, such as that of elections, can be zero.
        if ours.iter().chain(theirs).any(|value| *value <= 0.0) {
            return None;
        }
        let pairs = ours.iter().zip(theirs);
        let ratios = pairs.map(|(ours, theirs)| ours / theirs);
        let span = ratios.fold((f64::MAX, f64::MIN), |(low, high), ratio| (low.min(ratio), high.max(ratio)));
        Some(Ratio { median, span })
    }

    /// A line for the terminal: the medians of all programs, the ratio to etcd with its span, and the distance to the
    /// limit.
    pub fn line(&self, bench: &str, figure: &str) -> String {
        let mut line = format!("{bench:<10} {figure:<29}");
        for program in [OURS, ETCD, LIMIT, EARLIER] {
            if let Some(median) = self.median(bench, figure, program) {
                write!(line, " {program} {:>9}", number(median)).expect("a string");
            }
        }
        if let Some(Ratio { median, span: (low, high) }) = self.ratio(bench, figure, ETCD) {
            write!(line, "  ratio {median:.2} ({low:.2} to {high:.2})").expect("a string");
        }
        if let (Some(ours), Some(limit)) =
            (self.median(bench, figure, OURS), self.median(bench, figure, LIMIT))
        {
            write!(line, ", {:.2} times the limit", ours / limit).expect("a string");
        }
        if let Some(Ratio { median, span: (low, high) }) = self.ratio(bench, figure, EARLIER) {
            write!(line, ", {median:.2} times the earlier build ({low:.2} to {high:.2})").expect("a string");
        }
        line
    }
}

impl Ratio {
    fn inverse(self) -> Ratio {
        let (low, high) = self.span;
        Ratio { median: 1.0 / self.median, span: (1.0 / high, 1.0 / low) }
    }
}

/// Three digits, or all digits before the point, in groups. Zero has one digit.
fn number(value: f64) -> String {
    let decimals = match value.abs() {
        0.0 => 0,
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    let mut text = format!("{value:.decimals$}");
    let mut at = text.find('.').unwrap_or(text.len());
    while at > 3 {
        at -= 3;
        text.insert(at, ',');
    }
    text
}

/// The value with five digits, which is more than any measurement can repeat.
fn rounded(value: f64) -> f64 {
    format!("{value:.4e}").parse().expect("a number in scientific notation")
}

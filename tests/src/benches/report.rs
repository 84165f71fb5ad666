//! The results of all benchmarks: a file with the value of every run, and the page and the plots made from it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

mod plot;
mod rows;
#[cfg(test)]
mod tests;

use rows::{Goal, INTRODUCTION, Row, SECTIONS, Section};

pub const OURS: &str = "holdfast";
pub const ETCD: &str = "etcd";
/// What the machine could do at best, measured with a server that does nothing else.
pub const LIMIT: &str = "limit";

/// A figure of a benchmark, for one program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    bench: String,
    figure: String,
    program: String,
}

/// The values of all runs.
#[derive(Debug, Default)]
pub struct Results(BTreeMap<Key, Vec<f64>>);

/// Our figure divided by that of etcd.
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
    /// separated by tabs.
    pub fn parse(text: &str) -> Result<Results, String> {
        let mut results = Results::default();
        for line in text.lines() {
            let mut fields = line.split('\t');
            let mut next = || fields.next().ok_or(format!("a field is missing: {line}"));
            let (bench, figure, program) = (next()?, next()?, next()?);
            for value in fields {
                let value = value.parse().map_err(|_| format!("{value} is not a number: {line}"))?;
                results.add(bench, figure, program, value);
            }
        }
        Ok(results)
    }

    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (Key { bench, figure, program }, values) in &self.0 {
            write!(text, "{bench}\t{figure}\t{program}").expect("a string");
            values.iter().for_each(|value| write!(text, "\t{value}").expect("a string"));
            text.push('\n');
        }
        text
    }

    /// Adds the value of a run as the file stores it, so that the page is the same after the file was read again.
    pub fn add(&mut self, bench: &str, figure: &str, program: &str, value: f64) {
        let [bench, figure, program] = [bench, figure, program].map(str::to_owned);
        self.0.entry(Key { bench, figure, program }).or_default().push(rounded(value));
    }

    /// Replaces the results of all benchmarks that `newer` contains.
    pub fn update(&mut self, newer: Results) {
        self.0.retain(|old, _| !newer.0.keys().any(|new| new.bench == old.bench));
        self.0.extend(newer.0);
    }

    fn values(&self, bench: &str, figure: &str, program: &str) -> &[f64] {
        let [bench, figure, program] = [bench, figure, program].map(str::to_owned);
        self.0.get(&Key { bench, figure, program }).map_or(&[], Vec::as_slice)
    }

    fn median(&self, bench: &str, figure: &str, program: &str) -> Option<f64> {
        let mut values = self.values(bench, figure, program).to_vec();
        values.sort_unstable_by(f64::total_cmp);
        let middle = [values.len().checked_sub(1)? / 2, values.len() / 2];
        Some(middle.into_iter().map(|at| values[at]).sum::<f64>() / 2.0)
    }

    fn ratio(&self, bench: &str, figure: &str) -> Option<Ratio> {
        let median = self.median(bench, figure, OURS)? / self.median(bench, figure, ETCD)?;
        let (ours, theirs) = (self.values(bench, figure, OURS), self.values(bench, figure, ETCD));
        // Differences can be negative, and have no meaningful ratio.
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
        for program in [OURS, ETCD, LIMIT] {
            if let Some(median) = self.median(bench, figure, program) {
                write!(line, " {program} {:>9}", number(median)).expect("a string");
            }
        }
        if let Some(Ratio { median, span: (low, high) }) = self.ratio(bench, figure) {
            write!(line, "  ratio {median:.2} ({low:.2} to {high:.2})").expect("a string");
        }
        if let (Some(ours), Some(limit)) =
            (self.median(bench, figure, OURS), self.median(bench, figure, LIMIT))
        {
            write!(line, ", {:.2} times the limit", ours / limit).expect("a string");
        }
        line
    }

    /// All files of the report with their paths, relative to `docs`.
    pub fn files(&self) -> Vec<(PathBuf, String)> {
        let mut page = INTRODUCTION.to_owned();
        let mut files = vec![(PathBuf::from(Results::FILE), self.to_text())];
        for section in SECTIONS {
            let plot = format!("img/figures-{}.svg", section.name);
            write!(page, "\n## {}\n\n![Ratios to etcd]({plot})\n\n", section.title).expect("a string");
            self.table(section, &mut page);
            files.push((plot.into(), plot::plot(self, section)));
        }
        files.push(("figures.md".into(), page));
        files
    }

    fn table(&self, section: &Section, page: &mut String) {
        page.push_str(
            "| | Holdfast | etcd | ratio | goal | limit |\n| --- | --- | --- | --- | --- | --- |\n",
        );
        for row in section.rows {
            let cell = |program| self.median(row.bench, row.figure, program).map_or(String::new(), number);
            let ratio = self.ratio(row.bench, row.figure).map_or(String::new(), |ratio| ratio.to_text());
            let goal = match self.is_missed(row) {
                true => format!("**{}**", row.goal),
                false => row.goal.to_string(),
            };
            let (label, ours, etcd, limit) = (row.label, cell(OURS), cell(ETCD), cell(LIMIT));
            writeln!(page, "| {label} | {ours} | {etcd} | {ratio} | {goal} | {limit} |").expect("a string");
        }
    }

    fn is_missed(&self, row: &Row) -> bool {
        let ours = self.median(row.bench, row.figure, OURS);
        let ratio = self.ratio(row.bench, row.figure).map(|ratio| ratio.median);
        match row.goal {
            Goal::None => false,
            Goal::AtMost(value) => ours.is_some_and(|ours| ours > value),
            Goal::AtLeast(value) => ours.is_some_and(|ours| ours < value),
            Goal::ShareAtMost(share) => ratio.is_some_and(|ratio| ratio > share),
            Goal::TimesAtLeast(times) => ratio.is_some_and(|ratio| ratio < times),
        }
    }
}

impl Ratio {
    fn to_text(self) -> String {
        let Ratio { median, span: (low, high) } = self;
        match low == high {
            true => format!("{median:.2}x"),
            false => format!("{median:.2}x ({low:.2}–{high:.2})"),
        }
    }
}

/// Three digits, or all digits before the point, in groups.
fn number(value: f64) -> String {
    let decimals = match value.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    let text = format!("{value:.decimals$}");
    let (whole, rest) = text.split_at(text.find('.').unwrap_or(text.len()));
    match whole.len() {
        4.. => format!("{},{}{rest}", &whole[..whole.len() - 3], &whole[whole.len() - 3..]),
        _ => text,
    }
}

/// The value with five digits, which is more than any measurement can repeat.
fn rounded(value: f64) -> f64 {
    format!("{value:.4e}").parse().expect("a number in scientific notation")
}

//! The page of figures: for each section a plot, a table, and the methods of its benchmarks.

use std::fmt::{self, Write};
use std::path::{Path, PathBuf};

use super::rows::{Benchmark, OTHER_MEASUREMENTS, Row, SECTIONS, Section};
use super::{ETCD, LIMIT, OURS, Ratio, Results, number, plot};

const COLUMNS_MAX: usize = 120;

/// The generated part of the page begins with these words, in the last paragraph of its method.
const FIRST_WORDS: &str = "\nThe tables show ";

/// How often a benchmark was run, and at which commit, if that is known.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Runs<'a> {
    count: usize,
    commit: Option<&'a str>,
}

impl Results {
    /// All files of the report with their paths, relative to `docs`.
    pub fn files(&self) -> Vec<(PathBuf, String)> {
        let before = std::fs::read_to_string(in_docs("reference/figures.md")).expect("the page exists");
        let position = |text: &str| before.find(text).expect("the page has this text");
        let mut page = before[..position(FIRST_WORDS)].to_owned();

        let usual = self.usual_runs();
        let has_exception = benchmarks().any(|benchmark| self.runs(benchmark) != usual);
        let unless = if has_exception { ", unless the list after a table has others" } else { "" };
        writeln!(page, "{FIRST_WORDS}{usual}{unless}.").expect("a string");

        let mut files = vec![
            (PathBuf::from(Results::FILE), self.to_text()),
            ("img/failover.svg".into(), plot::failover(self)),
        ];
        for section in SECTIONS {
            let plot = format!("img/figures-{}.svg", section.name);
            let table = self.table(section);
            write!(page, "\n## {}\n\n![Ratios to etcd](../{plot})\n\n{table}\n", section.title)
                .expect("a string");
            page.extend(section.benchmarks.iter().map(|benchmark| self.method(benchmark, usual)));
            files.push((plot.into(), plot::plot(self, section)));
        }

        page.push_str(&before[position(OTHER_MEASUREMENTS)..]);
        files.push(("reference/figures.md".into(), page));
        files
    }

    /// The ratio of a row such that under 1, Holdfast is better.
    pub(super) fn cost(&self, row: Row) -> Option<Ratio> {
        let ratio = self.ratio(row.bench, row.figure, ETCD)?;
        Some(if row.is_higher_better() { ratio.inverse() } else { ratio })
    }

    /// The median of a program; empty if it was not measured.
    pub(super) fn cell(&self, row: Row, program: &str) -> String {
        self.median(row.bench, row.figure, program).map_or(String::new(), number)
    }

    fn table(&self, section: &Section) -> String {
        let has_limit = section.rows().any(|row| !self.cell(row, LIMIT).is_empty());
        let line = |cells: [&str; 6]| format!("| {} |\n", cells[..if has_limit { 6 } else { 5 }].join(" | "));
        let mut table = line(["benchmark", "figure", "Holdfast", "etcd", "better", "no-op"]);
        table.push_str(&line(["---"; 6]));
        for benchmark in section.benchmarks {
            for (at, row) in benchmark.rows().enumerate() {
                let name = if at == 0 { benchmark.name } else { "" };
                let [ours, etcd, limit] = [OURS, ETCD, LIMIT].map(|program| self.cell(row, program));
                let better = self.better(row);
                table.push_str(&line([name, row.label, &ours, &etcd, &better, &limit]));
            }
        }
        table
    }

    /// An item of the list after a table. It names the runs only if they are not the `usual` ones.
    fn method(&self, benchmark: &Benchmark, usual: Runs<'_>) -> String {
        let Benchmark { name, method, .. } = benchmark;
        let runs = self.runs(benchmark);
        let exception = if runs == usual { String::new() } else { format!(" ({runs})") };
        list_item(&format!("`{name}`{exception}: {method}"))
    }

    fn runs(&self, benchmark: &Benchmark) -> Runs<'_> {
        let counts = benchmark.rows().map(|row| self.values(row.bench, row.figure, OURS).len());
        Runs {
            count: counts.max().unwrap_or(0),
            commit: self.commits.get(benchmark.name).map(String::as_str),
        }
    }

    /// The runs that most benchmarks have.
    fn usual_runs(&self) -> Runs<'_> {
        let all: Vec<_> = benchmarks().map(|benchmark| self.runs(benchmark)).collect();
        let frequency = |runs: &Runs<'_>| all.iter().filter(|other| *other == runs).count();
        all.iter().copied().max_by_key(frequency).expect("there are benchmarks")
    }
}

impl fmt::Display for Runs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.count == 1 { "run" } else { "runs" };
        match self.commit {
            Some(commit) => write!(f, "{} {noun} at commit `{commit}`", self.count),
            None => write!(f, "{} {noun} at an unknown commit", self.count),
        }
    }
}

fn benchmarks() -> impl Iterator<Item = &'static Benchmark> {
    SECTIONS.iter().flat_map(|section| section.benchmarks)
}

/// An item of a Markdown list, wrapped between words.
fn list_item(text: &str) -> String {
    let mut item = "-".to_owned();
    for word in text.split(' ') {
        let line = item.lines().last().expect("the item is not empty");
        if line.chars().count() + 1 + word.chars().count() > COLUMNS_MAX {
            item.push_str("\n ");
        }
        item.push(' ');
        item.push_str(word);
    }
    item + "\n"
}

pub(super) fn in_docs(path: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(path)
}

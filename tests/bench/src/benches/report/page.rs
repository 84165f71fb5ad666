//! The page of figures: for each section a plot, a table, and the methods of its benchmarks.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use super::rows::{Benchmark, OTHER_MEASUREMENTS, Row, SECTIONS, Section};
use super::{ETCD, LIMIT, OURS, Ratio, Results, number, plot};

const COLUMNS_MAX: usize = 120;

impl Results {
    /// All files of the report with their paths, relative to `docs`.
    pub fn files(&self) -> Vec<(PathBuf, String)> {
        let before = std::fs::read_to_string(in_docs("reference/figures.md")).expect("the page exists");
        let position = |heading: &str| before.find(heading).expect("the page has this heading");
        let mut page = before[..position(&format!("\n## {}\n", SECTIONS[0].title))].to_owned();
        let mut files = vec![
            (PathBuf::from(Results::FILE), self.to_text()),
            ("img/failover.svg".into(), plot::failover(self)),
        ];
        for section in SECTIONS {
            let plot = format!("img/figures-{}.svg", section.name);
            let table = self.table(section);
            write!(page, "\n## {}\n\n![Ratios to etcd](../{plot})\n\n{table}\n", section.title)
                .expect("a string");
            page.extend(section.benchmarks.iter().map(|benchmark| self.method(benchmark)));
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
                let better = self.cost(row).map_or(String::new(), verdict);
                table.push_str(&line([name, row.label, &ours, &etcd, &better, &limit]));
            }
        }
        table
    }

    /// An item of the list after a table.
    fn method(&self, benchmark: &Benchmark) -> String {
        let Benchmark { name, method, .. } = benchmark;
        let runs = match benchmark.rows().map(|row| self.values(name, row.figure, OURS).len()).max() {
            Some(1) => "1 run".to_owned(),
            count => format!("{} runs", count.unwrap_or(0)),
        };
        let commit = self.commits.get(*name).map_or(String::new(), |commit| format!(", `{commit}`"));
        list_item(&format!("`{name}` ({runs}{commit}): {method}"))
    }
}

/// Names the better server, and by which factor it is better.
pub(super) fn verdict(cost: Ratio) -> String {
    let (server, factor) = if cost.median > 1.0 { (ETCD, cost) } else { ("Holdfast", cost.inverse()) };
    let [median, low, high] = [factor.median, factor.span.0, factor.span.1].map(number);
    if median == number(1.0) {
        "neither".to_owned()
    } else if low == high {
        format!("{server}, {median}x")
    } else {
        format!("{server}, {median}x ({low}–{high})")
    }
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

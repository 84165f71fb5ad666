//! `stats`: prints what earlier runs in this working directory covered.

use std::collections::BTreeMap;
use std::process::ExitCode;

use holdfast_sim::marks::Mark;
use holdfast_sim::run::program;

use super::corpus::{self, Totals};
use super::refuse;

#[derive(clap::Args)]
pub struct Stats {
    /// Count only the runs at commits whose hash begins with this text.
    #[arg(long)]
    commit: Option<String>,
}

impl Stats {
    /// Prints a line for each commit, then the faults and marks of all of them. Exit code 2: there are no stored
    /// results.
    pub fn run(&self) -> ExitCode {
        let read = corpus::open().and_then(|corpus| Ok((corpus.totals()?, corpus.failed_runs()?)));
        let (totals, failed_runs) = match read {
            Ok(read) => read,
            Err(why) => return refuse(&why),
        };
        let commit_prefix = self.commit.as_deref().unwrap_or("");
        let totals: BTreeMap<_, _> =
            totals.into_iter().filter(|(commit, _)| commit.starts_with(commit_prefix)).collect();
        let mut all = Totals::new();
        for (commit, sums) in &totals {
            println!("{commit}: {}", line(sums));
            for (name, sum) in sums {
                *all.entry(name.clone()).or_default() += sum;
            }
        }
        let is_mark = |name: &str| name.starts_with("mark ");
        let counts = all.iter().filter(|(name, _)| !is_mark(name));
        let counts: Vec<String> = counts.map(|(name, sum)| format!("{name}={sum}")).collect();
        println!("\ncounts: {}", counts.join(" "));
        println!("marks, rarest first: {}", marks(&all).join(" "));
        for run in failed_runs.iter().filter(|run| run.commit.starts_with(commit_prefix)) {
            println!(
                "failed at {}: {}  {program} replay {}",
                run.commit,
                run.check,
                run.arguments,
                program = program()
            );
        }
        println!("all: {}", line(&all));
        ExitCode::SUCCESS
    }
}

fn sum(sums: &Totals, name: &str) -> u64 {
    sums.get(name).copied().unwrap_or(0)
}

fn line(sums: &Totals) -> String {
    let fields = ["seeds", "failed", "ops", "acknowledged", "faults"];
    let mut fields: Vec<String> = fields.iter().map(|name| format!("{name}={}", sum(sums, name))).collect();
    fields.push(format!("simulated_s={}", sum(sums, "virtual_ns") / 1_000_000_000));
    fields.join(" ")
}

/// How often each mark was hit; those that no run hit have 0.
fn marks(sums: &Totals) -> Vec<String> {
    let hits = |mark: &Mark| sum(sums, &format!("mark {}", mark.name()));
    let mut marks: Vec<(u64, &str)> = Mark::ALL.iter().map(|mark| (hits(mark), mark.name())).collect();
    marks.sort_unstable();
    marks.into_iter().map(|(hits, name)| format!("{name}={hits}")).collect()
}

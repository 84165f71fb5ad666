//! `force-clauses`: the second process of `mutants --checks`.

use std::process::ExitCode;

use holdfast_sim_tools::mutants::{Finding, test_clauses};

#[derive(clap::Args)]
pub struct ForceClauses {
    /// Number of the first condition.
    #[arg(long)]
    from: usize,
    /// Number of all conditions.
    #[arg(long)]
    count: usize,
}

impl ForceClauses {
    pub fn run(&self) -> ExitCode {
        let test = || {
            test_clauses(self.from, self.count, |number, finding| match finding {
                Finding::Noticed(by) => println!("{number}\tnoticed\t{by}"),
                Finding::Missed => println!("{number}\tmissed\t"),
                Finding::Unreached => println!("{number}\tunreached\t"),
            });
        };
        // Nested transactions recurse.
        holdfast_sim::threads::on_threads(1, &test);
        ExitCode::SUCCESS
    }
}

//! `exceptions`: how often each exception to a check was the only excuse.

use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::Instant;

use holdfast_sim::exceptions::Exception;
use holdfast_sim::run::{SeedRunner, Worlds};

use super::{failures, parse_seed};

const FAILURES_MAX: usize = 20;

#[derive(clap::Args)]
pub struct Exceptions {
    /// Number of seeds.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// Number from which the seeds are derived, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    from: u64,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

impl Exceptions {
    pub fn run(&self) -> ExitCode {
        let start = Instant::now();
        let runner = SeedRunner {
            worlds: Worlds::FullMix,
            base: self.from,
            seeds: self.seeds,
            jobs: self.jobs,
            profile: None,
            members: None,
            twice: false,
            failures_max: FAILURES_MAX,
            until: None,
            progress: None,
        };
        let results = runner.run();

        let mut exceptions = Exception::ALL.to_vec();
        exceptions.sort_by_key(|exception| Reverse(results.excuses.of(*exception)));
        println!("How often each exception was the only excuse:");
        for exception in exceptions {
            println!("{:>7}  {}: {}", results.excuses.of(exception), exception.name(), exception.reason());
            println!("         guarantees.md: \"{}\"", exception.guarantee());
        }

        results.failures.iter().for_each(failures::report);
        println!("{}", results.summary(start.elapsed().as_secs_f64()));
        results.failures.first().map_or(ExitCode::SUCCESS, |failure| ExitCode::from(failure.exit_code()))
    }
}

//! Runs mutated inputs against one target, or against all, until one fails or the time is over.
//!
//! `cargo run -r -p holdfast-tests --bin fuzz -- wal --minutes 30`. Inputs that fail are stored in `tests/corpus/`, and
//! `cargo test` runs them again.

#![cfg(not(madsim))]

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use holdfast_tests::fuzz::TARGETS;

#[derive(Parser)]
struct Options {
    /// Target to run (default: all, one after the other)
    target: Option<String>,
    /// Time for each target
    #[arg(long, default_value_t = 3.0)]
    minutes: f64,
    /// Seed of an earlier run, which creates the same inputs again
    #[arg(long)]
    seed: Option<u64>,
    /// Runs only the input in this file
    #[arg(long)]
    replay: Option<PathBuf>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let wanted = |name: &str| options.target.as_deref().is_none_or(|target| target == name);
    let targets: Vec<_> = TARGETS.iter().filter(|target| wanted(target.name)).collect();
    if targets.is_empty() {
        let names: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
        eprintln!("no such target; there are {}", names.join(", "));
        return ExitCode::FAILURE;
    }
    if let Some(path) = &options.replay {
        let input = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for target in targets {
            println!("{}: {}", target.name, (target.run)(&input));
        }
        return ExitCode::SUCCESS;
    }
    let mut failed_count = 0;
    let mut input_count = 0;
    for target in &targets {
        let seed = options.seed.unwrap_or_else(rand::random);
        let (started, within) = (Instant::now(), Duration::from_secs_f64(options.minutes * 60.0));
        // If an input ends the process (out of memory, stack overflow), it is still in this file.
        let last = std::env::temp_dir().join(format!("fuzz-{}-{}", target.name, std::process::id()));
        println!("{}: seed {seed}, last input in {}", target.name, last.display());
        let last_input = fs::File::create(&last).expect("the temporary directory is writable");
        // Overwrites the file in place, because some file systems flush a file that was truncated and written again.
        let keep = |input: &[u8]| {
            let written =
                last_input.write_all_at(input, 0).and_then(|()| last_input.set_len(input.len() as u64));
            written.expect("the temporary directory has space");
        };
        match target.run_for(seed, |_| started.elapsed() < within, keep) {
            Ok(seen) => {
                input_count += seen.inputs;
                println!("{}: {} inputs, {} distinct results", target.name, seen.inputs, seen.results.len())
            }
            Err(finding) => {
                let path = target.corpus().join(format!("{seed:016x}"));
                fs::create_dir_all(target.corpus()).expect("the repository is writable");
                fs::write(&path, &finding.input).expect("the repository is writable");
                println!("{}: {}\n kept in {}", target.name, finding.why, path.display());
                failed_count += 1;
            }
        }
        fs::remove_file(&last).ok();
    }
    println!("targets={} failed={failed_count} inputs={input_count}", targets.len());
    if failed_count == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

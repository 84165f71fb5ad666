//! `check-determinism`: runs the same seeds in this process and in another one. Their traces must be equal.
//!
//! Each run also applies its log a second time, split into other batches, and every digest that a member reported must
//! match that replay (`replay::check_digests`).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Instant;

use holdfast_sim::run::{Worlds, program};

use super::run::Many;
use super::{refuse, scenarios};

#[derive(clap::Args)]
pub struct CheckDeterminism {
    #[command(flatten)]
    many: Many,
    /// Run this build of holdfast-sim as the second process, for example to compare a debug and a release build.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "scenarios")]
    with: Option<PathBuf>,
}

impl CheckDeterminism {
    pub fn run(&self) -> ExitCode {
        if !self.many.scenarios.is_empty() {
            return scenarios::run(&self.many, true);
        }
        match self.with.clone().map_or_else(std::env::current_exe, Ok) {
            Ok(program) => run(&self.many, &program),
            Err(error) => refuse(&format!("this program cannot be found: {error}")),
        }
    }
}

/// Runs the seeds in both processes. Exit code: 13 if two runs differ, else that of the first failure.
fn run(many: &Many, program: &Path) -> ExitCode {
    let start = Instant::now();
    let mut child = match spawn(many, program) {
        Ok(child) => child,
        Err(error) => return refuse(&format!("the other process cannot be started: {error}")),
    };
    // Stays open until the end: the other process exits when it is closed.
    let stdin = child.stdin.take();
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    let reader = std::thread::spawn(move || read_traces(output));
    let results = many.runner(start).run();
    let other_traces = reader.join().expect("a reader of lines does not panic");
    let status = child.wait();
    drop(stdin);
    let code = many.report(&results);
    println!("{}", results.summary(start.elapsed().as_secs_f64()));
    if !status.is_ok_and(|status| status.success()) {
        return refuse("the other process failed");
    }
    // If a process stops after a failure, its threads may have finished other seeds than those of this process.
    let both = results.traces.iter().filter_map(|(seed, own)| Some((*seed, *own, *other_traces.get(seed)?)));
    let mut compared = 0;
    for (seed, own, other) in both {
        compared += 1;
        if own != other {
            show_difference(many, seed, own, other);
            return ExitCode::from(13);
        }
    }
    println!("traces equal in two processes: {compared}");
    if compared == 0 { refuse("no seed was run in both processes") } else { code }
}

/// Runs the seeds in the second process and prints each with the hash of its trace.
pub fn print_traces(many: &Many) -> ExitCode {
    std::thread::spawn(|| {
        // The read returns when the first process has closed the pipe or has ended.
        let _end = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(1);
    });
    for (seed, hash) in many.runner(Instant::now()).run().traces {
        println!("{seed:#x} {hash:#x}");
    }
    ExitCode::SUCCESS
}

fn spawn(many: &Many, program: &Path) -> std::io::Result<Child> {
    let mut command = Command::new(program);
    command.arg("traces").args(["--from", &many.from.to_string(), "--jobs", &many.jobs.to_string()]);
    command.args(["--failures", &many.failures.to_string()]);
    command.args(many.seeds.map(|seeds| format!("--seeds={seeds}")));
    command.args(many.minutes.map(|minutes| format!("--minutes={minutes}")));
    command.args(many.profile.map(|profile| format!("--profile={}", profile.name())));
    command.args(many.members.map(|members| format!("--members={members}")));
    command.args(many.world.and_then(Worlds::name).map(|name| format!("--world={name}")));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}

fn read_traces(lines: impl BufRead) -> BTreeMap<u64, u64> {
    let number = |text: &str| u64::from_str_radix(text.trim_start_matches("0x"), 16).ok();
    let pair = |line: String| {
        let (seed, hash) = line.split_once(' ')?;
        Some((number(seed)?, number(hash)?))
    };
    lines.lines().map_while(Result::ok).filter_map(pair).collect()
}

/// Runs a seed twice more and prints the first line in which the traces differ, if they do.
fn show_difference(many: &Many, seed: u64, own: u64, other: u64) {
    println!(
        "FAIL determinism  seed {seed:#018x} has trace {own:016x} here and {other:016x} in another process"
    );
    let job = many.runner(Instant::now()).job(seed);
    let lines = || job.run_with_lines(true).1;
    let (first, second) = (lines(), lines());
    match first.iter().zip(&second).position(|(a, b)| a != b) {
        Some(index) => println!(" line {index}\n  {}\n  {}", first[index], second[index]),
        None => {
            println!(
                " two more runs in this process have equal lines, so the difference depends on the process"
            )
        }
    }
    println!(" replay   {} replay {}", program(), job.arguments());
}

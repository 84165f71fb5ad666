//! Fuzzing of everything that reads bytes from outside.
//!
//! A target is a function that returns a short description of the result, and panics if the code under test fails.
//! `Mutator` creates inputs by mutating good ones. An input with a new result is mutated further, which reaches deep
//! code without instrumentation. Inputs that fail are stored in `tests/corpus/TARGET/`, and every `cargo test` runs
//! them again.

mod etcd;
mod files;
mod hpack;
mod incidents;
mod links;
mod messages;
mod mutator;
mod outline;
mod requests;
mod texts;
mod x509;

use crate::wait::WITHIN;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mutator::Mutator;

/// Limit for the length of an input.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// Limit for the number of inputs that are mutated further.
const POOL_MAX: usize = 4000;

/// Code that reads bytes from outside.
#[derive(Clone, Copy)]
pub struct Target {
    pub name: &'static str,
    /// Processes an input, and describes the result. Similar results must have the same description.
    pub run: fn(&[u8]) -> String,
    /// Valid inputs to start with.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: &[Target] = &[
    Target { name: "requests", run: requests::run, seeds: requests::seeds },
    Target { name: "json", run: messages::json, seeds: messages::json_seeds },
    Target { name: "jwt", run: messages::jwt, seeds: messages::jwt_seeds },
    Target { name: "peer", run: messages::peer, seeds: messages::peer_seeds },
    Target { name: "wal", run: files::wal, seeds: files::wal_seeds },
    Target { name: "checkpoint", run: files::checkpoint, seeds: files::checkpoint_seeds },
    Target { name: "snapshot", run: files::snapshot, seeds: files::snapshot_seeds },
    Target { name: "links", run: links::run, seeds: links::seeds },
    Target { name: "certificate", run: x509::certificate, seeds: x509::certificate_seeds },
    Target { name: "chain", run: x509::chain, seeds: x509::chain_seeds },
    Target { name: "key", run: x509::key, seeds: x509::key_seeds },
    Target { name: "revocations", run: x509::revocations, seeds: x509::revocations_seeds },
    Target { name: "hpack", run: hpack::run, seeds: hpack::seeds },
    Target { name: "etcd-log", run: etcd::log, seeds: etcd::log_seeds },
    Target { name: "etcd-stream", run: etcd::stream, seeds: etcd::stream_seeds },
    Target { name: "incident", run: incidents::incident, seeds: incidents::incident_seeds },
    Target { name: "recording", run: incidents::recording, seeds: incidents::recording_seeds },
    Target { name: "hello", run: messages::hello, seeds: messages::hello_seeds },
    Target { name: "events", run: messages::events, seeds: messages::events_seeds },
    Target { name: "settings", run: texts::settings, seeds: texts::settings_seeds },
    Target { name: "values", run: texts::values, seeds: texts::values_seeds },
];

/// An input for which a target fails.
#[derive(Debug)]
pub struct Finding {
    pub input: Vec<u8>,
    pub why: String,
}

/// The results of a run.
#[derive(Debug, Default)]
pub struct FuzzProgress {
    pub inputs: u64,
    pub results: BTreeSet<String>,
}

impl Target {
    /// Directory of the stored inputs.
    pub fn corpus(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(self.name)
    }

    /// The stored inputs, with their paths.
    pub fn stored(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let Ok(entries) = std::fs::read_dir(self.corpus()) else { return Vec::new() };
        let paths = entries.map(|entry| entry.expect("a readable directory").path());
        let mut stored: Vec<_> =
            paths.map(|path| (path.clone(), std::fs::read(&path).expect("a readable file"))).collect();
        stored.sort();
        stored
    }

    /// Runs one input.
    /// Errors: the target panicked, or took too long.
    pub fn try_one(&self, input: &[u8]) -> Result<String, Finding> {
        let started = Instant::now();
        let finding = |why: String| Finding { input: input.to_vec(), why };
        match catch_unwind(AssertUnwindSafe(|| (self.run)(input))) {
            Ok(_) if started.elapsed() > WITHIN => Err(finding(format!("it took {:?}", started.elapsed()))),
            Ok(result) => Ok(result),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text =
                    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message");
                Err(finding(text.to_owned()))
            }
        }
    }

    /// Runs the stored inputs, and then mutated ones while `should_continue` returns true. The same seed creates the
    /// same inputs in the same order. `before` receives each input before it runs, for inputs that end the process.
    pub fn run_for(
        &self,
        seed: u64,
        mut should_continue: impl FnMut(&FuzzProgress) -> bool,
        mut before: impl FnMut(&[u8]),
    ) -> Result<FuzzProgress, Finding> {
        let mut pool = (self.seeds)();
        pool.extend(self.stored().into_iter().map(|(_, input)| input));
        let mut progress = FuzzProgress::default();
        for input in &pool {
            before(input);
            progress.results.insert(self.try_one(input)?);
            progress.inputs += 1;
        }
        let mut mutator = Mutator::new(seed);
        while should_continue(&progress) {
            let mut input = mutator.draw(&pool);
            input.truncate(INPUT_BYTES_MAX);
            before(&input);
            let result = self.try_one(&input)?;
            progress.inputs += 1;
            if progress.results.insert(result) && pool.len() < POOL_MAX {
                pool.push(input);
            }
        }
        Ok(progress)
    }
}

/// The text of an error without its numbers.
fn without_numbers(error: impl ToString) -> String {
    error.to_string().chars().filter(|c| c.is_alphabetic() || *c == ' ').take(60).collect()
}

/// The text of an error without its numbers, and without what it quotes from the input.
fn without_quotes(error: impl ToString) -> String {
    without_numbers(error.to_string().split('"').step_by(2).collect::<String>())
}

/// Outside bytes must not add lines to a log, or commands to the output on a terminal.
#[track_caller]
fn assert_printable(text: &str) {
    assert!(!text.contains(char::is_control), "a control character is not escaped: {text:?}");
}

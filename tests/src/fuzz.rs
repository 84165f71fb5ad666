//! Fuzzing of everything that reads bytes from outside.
//!
//! A target is a function that returns a short description of the result, and panics if the code under test fails.
//! `Mutator` creates inputs by mutating good ones. An input with a new result is mutated further, which reaches deep
//! code without instrumentation. Inputs that fail are stored in `tests/corpus/TARGET/`, and every `cargo test` runs
//! them again.

mod files;
mod messages;
mod mutator;
mod requests;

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

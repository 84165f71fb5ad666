//! The results of earlier runs, stored under `target/`: totals of each commit, and failed runs.
//!
//! Nothing depends on them: if the store cannot be opened, there is only a warning.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use holdfast_sim::marks::Mark;
use holdfast_sim::run::{Failure, SeedResults, run_plan, run_small};
use holdfast_sim::small::SmallWorld;
use serde_json::{Value, json};

use super::failures::commit;
use super::{Seed, failures, refuse};

/// Path of the store, relative to the working directory.
const PATH: &str = "target/sim/corpus";
/// Attempts to open the store, with pauses between them. Another process may have it open for some milliseconds.
const TRIES: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);

/// The open store.
pub struct Corpus {
    /// Totals by `COMMIT\0NAME`, 8 bytes, little-endian.
    totals: sled::Tree,
    /// Failures as JSON, by the arguments that identify the run.
    failed: sled::Tree,
}

/// A failed run.
pub struct FailedRun {
    /// The arguments that identify it on the command line.
    pub arguments: String,
    pub check: String,
    pub commit: String,
}

/// Totals of one commit by name.
pub type Totals = BTreeMap<String, u64>;

impl Corpus {
    /// Opens the store, or creates it. Errors: why that is not possible.
    pub fn open(path: &Path) -> Result<Corpus, String> {
        let mut tries = 0;
        let db = loop {
            match sled::open(path) {
                Ok(db) => break db,
                Err(sled::Error::Io(_)) if tries < TRIES => std::thread::sleep(PAUSE),
                Err(error) => return Err(format!("{}: {error}", path.display())),
            }
            tries += 1;
        };
        let tree = |name: &str| db.open_tree(name).map_err(|error| error.to_string());
        Ok(Corpus { totals: tree("totals")?, failed: tree("fallen")? })
    }

    /// Adds the results of a set of runs.
    pub fn add(&self, results: &SeedResults, commit: &str) -> Result<(), String> {
        let marks = Mark::ALL.iter().map(|mark| (format!("mark {}", mark.name()), results.marks.of(*mark)));
        let counts = results.counts.each().into_iter().map(|(name, sum)| (name.to_owned(), sum));
        let runs = [("seeds", results.seeds), ("failed", results.failures.len() as u64)];
        let runs = runs.into_iter().map(|(name, sum)| (name.to_owned(), sum));
        for (name, sum) in runs.chain(counts).chain(marks) {
            let key = format!("{commit}\0{name}");
            let add = |old: Option<&[u8]>| Some((number(old.unwrap_or(&[])) + sum).to_le_bytes().to_vec());
            self.totals.fetch_and_update(key, add).map_err(|error| error.to_string())?;
        }
        for failure in &results.failures {
            self.add_failure(failure, commit)?;
        }
        self.flush()
    }

    fn add_failure(&self, failure: &Failure, commit: &str) -> Result<(), String> {
        let what = json!({ "check": failure.violation.check, "commit": commit });
        let key = failure.arguments.as_bytes();
        self.failed.insert(key, what.to_string().as_bytes()).map_err(|error| error.to_string())?;
        Ok(())
    }

    /// The runs that failed and have not succeeded since.
    pub fn failed_runs(&self) -> Result<Vec<FailedRun>, String> {
        let read = |pair: sled::Result<(sled::IVec, sled::IVec)>| {
            let (key, value) = pair.map_err(|error| error.to_string())?;
            let value: Value = serde_json::from_slice(&value).map_err(|error| error.to_string())?;
            let text = |name: &str| value[name].as_str().unwrap_or("unknown").to_owned();
            let arguments = String::from_utf8_lossy(&key).into_owned();
            Ok(FailedRun { arguments, check: text("check"), commit: text("commit") })
        };
        self.failed.iter().map(read).collect()
    }

    /// Totals by commit.
    pub fn totals(&self) -> Result<BTreeMap<String, Totals>, String> {
        let mut totals: BTreeMap<String, Totals> = BTreeMap::new();
        for pair in &self.totals {
            let (key, value) = pair.map_err(|error| error.to_string())?;
            let key = String::from_utf8_lossy(&key).into_owned();
            let Some((commit, name)) = key.split_once('\0') else { continue };
            totals.entry(commit.to_owned()).or_default().insert(name.to_owned(), number(&value));
        }
        Ok(totals)
    }

    fn remove_failure(&self, failed_run: &FailedRun) -> Result<(), String> {
        self.failed.remove(&failed_run.arguments).map_err(|error| error.to_string())?;
        self.flush()
    }

    fn flush(&self) -> Result<(), String> {
        self.totals.flush().and_then(|_| self.failed.flush()).map_err(|error| error.to_string())?;
        Ok(())
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

/// Opens the store of the working directory.
pub fn open() -> Result<Corpus, String> {
    Corpus::open(Path::new(PATH))
}

/// Stores the results of a set of runs.
pub fn add_results(results: &SeedResults) {
    if let Err(why) = open().and_then(|corpus| corpus.add(results, &commit())) {
        eprintln!("holdfast-sim: the results of these runs are not stored: {why}");
    }
}

/// Repeats the failed runs. Exit code: that of the first that fails again.
pub fn run_failed() -> ExitCode {
    // The store is closed during the runs, so that other processes can use it.
    let failed_runs = match open().and_then(|corpus| corpus.failed_runs()) {
        Ok(failed_runs) => failed_runs,
        Err(why) => return refuse(&why),
    };
    let mut code = 0;
    let mut failed_again = 0;
    for run in &failed_runs {
        match repeat(run) {
            Ok(None) => {
                println!("passes now: {} ({} at {})", run.arguments, run.check, run.commit);
                if let Err(why) = open().and_then(|corpus| corpus.remove_failure(run)) {
                    return refuse(&why);
                }
            }
            Ok(Some(failure)) => {
                failures::report(&failure);
                failed_again += 1;
                code = if code == 0 { failure.exit_code() } else { code };
            }
            Err(why) => println!("cannot be repeated: {} ({why})", run.arguments),
        }
    }
    println!("repeated={} failed={failed_again}", failed_runs.len());
    ExitCode::from(code)
}

/// A run as identified by its arguments.
#[derive(Parser)]
struct Named {
    #[command(flatten)]
    seed: Seed,
    #[arg(long, value_parser = super::parse_small_world)]
    world: Option<SmallWorld>,
}

fn repeat(run: &FailedRun) -> Result<Option<Failure>, String> {
    let (run_arguments, seed) =
        run.arguments.split_once(" --seed ").ok_or("the arguments contain no seed")?;
    // Anything but flags is a path, which may contain spaces.
    let run_arguments: Vec<&str> = if run_arguments.starts_with("--") {
        run_arguments.split(' ').collect()
    } else {
        vec![run_arguments]
    };
    let arguments =
        ["holdfast-sim"].into_iter().chain(run_arguments).chain(["--seed"]).chain(seed.split(' '));
    let named = Named::try_parse_from(arguments).map_err(|error| error.to_string())?;
    let result = match named.world.zip(named.seed.seed) {
        Some((world, seed)) => run_small(world, seed, false).0,
        None => run_plan(named.seed.plan()?, false).0,
    };
    Ok(result.err())
}

#[cfg(test)]
mod tests {
    use holdfast_sim::plan::{Plan, PlantedFault, Profile};

    use super::*;

    #[test]
    fn failed_run_is_stored_and_found_by_its_arguments() {
        let folder = tempfile::tempdir().expect("a scratch directory");
        let corpus = Corpus::open(folder.path()).expect("the store is created");
        let plan =
            Plan { planted: Some(PlantedFault::NeedlessTurns), ..Plan::draw_sized(7, Profile::NoFaults, 3) };
        let failure = run_plan(plan, false).0.expect_err("a check detects needless turns");
        let results = SeedResults { seeds: 3, failures: vec![failure.clone()], ..SeedResults::default() };
        corpus.add(&results, "abc clean").expect("it is written");
        corpus.add(&results, "abc clean").expect("it is written");
        drop(corpus);
        let corpus = Corpus::open(folder.path()).expect("the store exists");
        assert_eq!(corpus.totals().expect("it is read")["abc clean"]["seeds"], 6);
        let failed_runs = corpus.failed_runs().expect("it is read");
        assert_eq!(failed_runs.len(), 1, "a run that fails repeatedly is stored once");
        let failed_again =
            repeat(&failed_runs[0]).expect("the arguments are valid").expect("the run fails again");
        assert_eq!(
            (failed_again.trace_hash, failed_again.violation.check),
            (failure.trace_hash, failure.violation.check)
        );
        corpus.remove_failure(&failed_runs[0]).expect("it is written");
        assert!(corpus.failed_runs().expect("it is read").is_empty());
    }
}

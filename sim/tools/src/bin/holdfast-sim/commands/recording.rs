//! `recording`: runs a real member again with its recorded inputs, and compares each turn.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::ffi::OsStringExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use holdfast_core::base::Instant;
use holdfast_core::request::{RangeRequest, Response};
use holdfast_incident::recording::{RecordedRun, ReplayEnd};
use holdfast_incident::words::printable;
use holdfast_sim::threads::panic_message;
use holdfast_sim::workload::prefix_end;
use holdfast_sim_tools::explain::Bound;

use super::refuse;

/// The exit code for a failed assertion, as in the other commands.
const ASSERTION: u8 = 10;

/// Limits for what is printed of a turn.
const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 200;

#[derive(clap::Args)]
pub struct Recording {
    /// File that a member has written in its --recording-dir.
    file: PathBuf,
    /// Stop after this turn (48100), or this time since the start of the member (12.7s).
    #[arg(long, value_name = "TURN|TIME", value_parser = Bound::parse)]
    until: Option<Bound>,
    /// Print this key as the member has it at the end.
    #[arg(long, value_name = "KEY")]
    get: Option<OsString>,
    /// Print all keys that begin with the one of --get.
    #[arg(long, requires = "get")]
    prefix: bool,
}

type FileReplay = RecordedRun<BufReader<File>>;

impl Recording {
    /// Exit code 0: all turns are identical; 1: one differs; 2: the file cannot be read; 10: an assertion has failed.
    pub fn run(&self) -> ExitCode {
        let refuse_file = |why: &dyn std::fmt::Display| refuse(&format!("{}: {why}", self.file.display()));
        let opened = File::open(&self.file)
            .map_err(Into::into)
            .and_then(|file| RecordedRun::open(BufReader::new(file)));
        let mut replay = match opened {
            Ok(replay) => replay,
            Err(error) => return refuse_file(&error),
        };
        let name = printable(&replay.opening.config.name);
        println!("The recording of {name} contains its keys, values and passwords.");
        let ending = match catch_unwind(AssertUnwindSafe(|| self.advance(&mut replay))) {
            Ok(Ok(ending)) => ending,
            Ok(Err(error)) => return refuse_file(&error),
            Err(panic) => {
                println!("An assertion fails in {}: {}", last_turn(&replay), panic_message(&*panic));
                print_list("inputs", replay.last_turn().0);
                return ExitCode::from(ASSERTION);
            }
        };
        if ending == Some(ReplayEnd::Differs) {
            println!(
                "The first difference is in {}: its effects are not the recorded ones.",
                last_turn(&replay)
            );
            print_list("inputs", replay.last_turn().0);
            print_list("effects in the replay", replay.last_turn().1);
            return ExitCode::FAILURE;
        }
        println!("The replay is identical through {}.", last_turn(&replay));
        match ending {
            Some(ReplayEnd::Full) => println!("The recording ends there, and the member has continued."),
            Some(ReplayEnd::Damaged { offset }) => {
                println!("The file is cut or damaged from byte {offset} on.")
            }
            _ => {}
        }
        self.get.clone().map_or(ExitCode::SUCCESS, |key| self.print_keys(replay, key.into_vec()))
    }

    /// Repeats turns. Returns `None` if it has reached `--until`.
    fn advance(&self, replay: &mut FileReplay) -> io::Result<Option<ReplayEnd>> {
        let (turns, until) = match self.until {
            Some(Bound::Turn(turn)) => (turn, Instant(u64::MAX)),
            Some(Bound::Time(ns)) => (u64::MAX, Instant(ns)),
            None => (u64::MAX, Instant(u64::MAX)),
        };
        while replay.turns() < turns {
            match replay.step(until)? {
                Ok(true) => {}
                Ok(false) => break,
                Err(ending) => return Ok(Some(ending)),
            }
        }
        Ok(None)
    }

    fn print_keys(&self, replay: FileReplay, key: Vec<u8>) -> ExitCode {
        let range_end = if self.prefix { prefix_end(&key) } else { Bytes::new() };
        let key = if key.is_empty() && self.prefix { vec![0] } else { key };
        let range = RangeRequest { key: key.into(), range_end, ..RangeRequest::default() };
        match replay.read(range) {
            Some(Ok(Response::Range(range))) => {
                println!("\nAt revision {}, {} found:", range.header.revision, range.kvs.len());
                for kv in &range.kvs {
                    let text = |bytes| printable(&String::from_utf8_lossy(bytes));
                    println!("{}\n{}", text(&kv.key), text(&kv.value));
                }
                ExitCode::SUCCESS
            }
            Some(Err(status)) => refuse(&format!("the member refuses the read: {}", status.text())),
            _ => refuse("the member does not serve reads at that moment"),
        }
    }
}

fn last_turn(replay: &FileReplay) -> String {
    format!("turn {}, {:.3} s after the start", replay.turns(), replay.now().0 as f64 / 1e9)
}

fn print_list(title: &str, items: &[impl std::fmt::Debug]) {
    println!("Its {title} ({}):", items.len());
    for item in items.iter().take(LINES_MAX) {
        println!("  {:.LINE_CHARS_MAX$}", format!("{item:?}"));
    }
}

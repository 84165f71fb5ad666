//! The command line client of an etcd v3 cluster, and the code that it shares with related programs.
//!
//! Commands, flags, environment variables, output formats, texts and exit codes are those of etcdctl 3.7.4. `cli`
//! parses the command line, `command` has a file for each family of commands, and `client` connects to the cluster.
//! `read` asks its members, `cluster` judges their responses, `output` prints the results, and `go` formats and parses
//! text like Go. A program is a table of commands, which `main` runs.

pub mod archive;
pub mod cli;
mod cluster;
pub mod command;
pub mod console;
mod diagnosis;
pub mod exit;
pub mod go;
pub mod output;
mod read;
mod screen;
pub mod signals;
pub mod terminal;
mod time;
mod undo;
mod unknown;

/// The client of a cluster, from the crate `holdfast-client`.
pub mod client {
    pub use holdfast_client::*;
}

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use cli::parsed_args::ParsedArgs;
use cli::spec::Spec;
use cli::{find, parse, usage};
use exit::{CommandResult, Exit};
pub use holdfast_client::log;
use output::{print, print_error_line};

/// Runs the program with the commands in `root` and the command line of this process.
pub fn main(root: &'static Spec) -> ExitCode {
    let mut words = std::env::args_os();
    let program = words.next().and_then(|path| name(&path)).unwrap_or_else(|| root.name().to_owned());
    end(run(root, program, &words.collect::<Vec<_>>()))
}

/// Prints the error, if there is one. Returns the exit code.
pub fn end(outcome: CommandResult) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(exit) => {
            if let Some(text) = &exit.text {
                print_error_line(&format!("Error: {text}"));
            }
            ExitCode::from(exit.code)
        }
    }
}

/// The name under which the program was started.
fn name(path: &OsString) -> Option<String> {
    Some(Path::new(path).file_name()?.to_string_lossy().into_owned())
}

fn run(root: &'static Spec, program: String, words: &[OsString]) -> CommandResult {
    // Scripts compare the output of `version` with etcd's, so only the flag adds the release.
    if words == ["--version"] {
        run(root, program, &["version".into()])?;
        return print(concat!("Holdfast Version: ", env!("CARGO_PKG_VERSION"), "\n").as_bytes());
    }

    let found = find::find(root, words);
    let path = found.path;
    let refuse = |word: &str| {
        print_error_line(&unknown::error_text(&program, &path, word));
        Err(Exit::silent(1))
    };
    if let Some(word) = found.unknown {
        return refuse(&word);
    }
    let matches = parse::parse(&path, &found.rest).map_err(|why| {
        let advice = unknown::moved_flag(&program, &path, &why);
        print_error_line(&format!("Error: {why}{advice}\n{}", usage::usage(&program, &path)));
        Exit::silent(1)
    })?;
    // An empty word, as from an unset variable of a script, and words after `--` select no command either.
    if path.spec().run.is_none()
        && let Some(word) = matches.get_one::<OsString>(parse::ARGUMENTS)
    {
        return refuse(&word.to_string_lossy());
    }
    let run = path.spec().run.filter(|_| !matches.get_flag("help"));
    let Some(run) = run else { return print(usage::help(&program, &path).as_bytes()) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Exit::error(format!("no runtime: {error}")))?;
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, async {
        let parsed = ParsedArgs::new(program, path, matches);
        match run(&parsed).await {
            Err(exit) => Err(diagnosis::explained(&parsed, exit).await),
            done => done,
        }
    });
    // A thread may be waiting for standard input, which cannot be interrupted.
    runtime.shutdown_background();
    outcome
}

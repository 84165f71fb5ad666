//! `holdfast-madsim`: runs clusters of whole servers under random faults or scenarios, and replays single runs.

use std::process::ExitCode;

#[cfg(madsim)]
mod commands;

#[cfg(madsim)]
fn main() -> ExitCode {
    commands::main()
}

#[cfg(not(madsim))]
fn main() -> ExitCode {
    eprintln!("holdfast-madsim: the simulated machine requires compiler flags that `cargo madsim` sets");
    ExitCode::from(2)
}

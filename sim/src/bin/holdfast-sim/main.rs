//! `holdfast-sim`: runs simulated clusters, and repeats, explains and shrinks failed runs.

#[cfg(not(madsim))]
mod commands;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    commands::main()
}

/// Cargo also builds this program for the tests of ring 2, whose build contains no ring 1.
#[cfg(madsim)]
fn main() {}
